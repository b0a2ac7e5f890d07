//! Converts objects between the versions of a kind during one write.

use parking_lot::{Mutex, MutexGuard};

use super::Kind;
use crate::status::ApiError;
use crate::{Tree, meta};

/// The results of the conversion webhook calls of one write.
///
/// Planning does no I/O. A conversion whose result is not known yet fails and is recorded. The caller checks
/// [`take_open`](Self::take_open) before it uses the plan, makes the calls, and plans again.
#[derive(Debug, Default)]
pub struct Conversions(Mutex<Calls>);

#[derive(Debug, Default)]
struct Calls {
    /// Objects, each with its form in another version.
    done: Vec<(Tree, Tree)>,
    /// Objects that wait for a call, each with the wanted version.
    open: Vec<(Kind, Tree)>,
    /// Resources whose webhook has failed. It is not called again, so a write waits for one timeout at most.
    failed: Vec<(String, ApiError)>,
}

impl Conversions {
    /// Converts an object of the kind `from` to the version `to`. Nothing is pruned and no default is added.
    pub fn convert(&self, tree: &Tree, from: &Kind, to: &Kind) -> Result<Tree, ApiError> {
        let api_version = to.api_version();
        if meta::api_version(tree) == api_version {
            return Ok(tree.clone());
        }
        if to.custom().is_some_and(|custom| custom.conversion_webhook().is_some()) {
            return self.look_up(tree, to);
        }
        let mut tree = tree.clone();
        if to.is_custom() {
            meta::set(&mut tree, "apiVersion", api_version);
        } else {
            from.to_stored(&mut tree);
            to.from_stored(&mut tree);
        }
        Ok(tree)
    }

    fn look_up(&self, tree: &Tree, to: &Kind) -> Result<Tree, ApiError> {
        let mut calls = self.calls();
        let api_version = to.api_version();
        let known = calls.done.iter().find(|(old, new)| meta::api_version(new) == api_version && old == tree);
        if let Some((_, converted)) = known {
            return Ok(converted.clone());
        }
        if let Some((_, error)) = calls.failed.iter().find(|(resource, _)| *resource == to.resource()) {
            return Err(error.clone());
        }
        if !calls.open.iter().any(|(kind, open)| kind == to && open == tree) {
            calls.open.push((to.clone(), tree.clone()));
        }
        Err(ApiError::internal("the conversion webhook has not been called yet"))
    }

    /// Takes the objects for the next webhook call, and the version to convert them to.
    pub fn take_open(&self) -> Option<(Kind, Vec<Tree>)> {
        let mut calls = self.calls();
        let to = calls.open.first()?.0.clone();
        let trees = calls.open.extract_if(.., |(kind, _)| *kind == to).map(|(_, tree)| tree).collect();
        Some((to, trees))
    }

    /// Records the result of a webhook call: the converted objects in the order of `trees`, or its failure.
    pub fn answer(&self, to: &Kind, trees: Vec<Tree>, converted: Result<Vec<Tree>, ApiError>) {
        let mut calls = self.calls();
        match converted {
            Ok(converted) => calls.done.extend(trees.into_iter().zip(converted)),
            Err(error) => {
                calls.open.retain(|(kind, _)| kind.resource() != to.resource());
                calls.failed.push((to.resource(), error));
            }
        }
    }

    /// Drops the converted objects, after the stored object that they were derived from has changed.
    pub fn forget(&self) {
        self.calls().done.clear();
    }

    fn calls(&self) -> MutexGuard<'_, Calls> {
        self.0.lock()
    }
}
