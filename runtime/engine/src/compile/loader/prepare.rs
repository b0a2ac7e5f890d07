//! Fills the cache for another version of the node, so that its Pods start at once after an update.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::remote::family_of;
use super::{Loader, Source, aborted};
use crate::compile::cache::Cache;
use crate::compile::process::{Compiler, Worker};
use crate::compile::program::LoadError;
use crate::compile::queue::Size;
use crate::compile::remote_compiler;
use crate::compile::target::{Code, CodeSettings, Target};

/// The code that a binary runs on this machine. Other releases read its JSON, so fields may only be added.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CodeNeeds {
    native: Need,
    pulley: Need,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Need {
    settings: CodeSettings,
    /// The last argument of the binary's compiler process.
    target: String,
}

impl CodeNeeds {
    /// The subcommand that prints [`Self::own_json`].
    pub const VERB: &str = "code-settings";

    /// Returns the needs of this binary.
    pub fn own_json() -> String {
        let need = |code: Code| Need { settings: code.settings(), target: Target::here(code).to_string() };
        let own = Self { native: need(Code::Native), pulley: need(Code::Pulley) };
        serde_json::to_string(&own).expect("plain data serializes to JSON")
    }

    fn of(&self, code: Code) -> &Need {
        match code {
            Code::Native => &self.native,
            Code::Pulley => &self.pulley,
        }
    }
}

/// A program whose code for another version is missing.
#[derive(Debug, thiserror::Error)]
#[error("preparing program `{digest}` of namespace `{namespace}` failed")]
pub struct PrepareError {
    digest: String,
    namespace: String,
    source: LoadError,
}

impl Loader {
    pub(crate) async fn prepare(
        self: &Arc<Self>,
        binary: &Path,
        needs: &CodeNeeds,
        digests: &BTreeSet<String>,
    ) -> Result<(), PrepareError> {
        let sources: Vec<Arc<Source>> = self.sources.lock().values().cloned().collect();
        for program in sources {
            let slot = self.slots.lock().get(&program.digest).cloned();
            let is_in_use = slot.is_some_and(|slot| slot.program.try_lock().ok().is_none_or(|one| one.is_in_use()));
            if !is_in_use && !digests.contains(&program.digest) {
                continue;
            }
            // A task, so that a compiler keeps its turn and its file when the caller gives up.
            let task = self.runtime.spawn(self.clone().prepare_one(binary.to_owned(), needs.clone(), program.clone()));
            task.await.unwrap_or_else(|_| Err(aborted(&program.wasm))).map_err(|source| PrepareError {
                digest: program.digest.clone(),
                namespace: program.namespace.clone(),
                source,
            })?;
        }
        Ok(())
    }

    async fn prepare_one(
        self: Arc<Self>,
        binary: PathBuf,
        needs: CodeNeeds,
        source: Arc<Source>,
    ) -> Result<(), LoadError> {
        let _alone = self.preparing.lock().await;
        let settings: Vec<CodeSettings> =
            self.cache.codes().iter().map(|code| needs.of(*code).settings.clone()).collect();
        let usable = settings.clone();
        if self.blocking(&source, move |cache, source| Ok(cache.has(&source.digest, &usable))).await? {
            return Ok(());
        }
        // The file of linked containers goes with the Pod that linked them. The other version links them again.
        let Ok(size) = self.blocking(&source, |_, source| Size::of(&source.wasm)).await else { return Ok(()) };
        let unnamed = self.cache.unnamed("other-version");
        let to = unnamed.clone();
        let family = match self.cache.compiler() {
            Compiler::Remote(remote) => {
                family_of(remote.fetch(source.request(settings, to, remote_compiler::Need::Required)).await)?
            }
            Compiler::Worker(own) => {
                let _turn = self.queue.turn(&source.namespace, size, || {}).await;
                let worker = Worker { program: binary, ..own.clone() };
                let target = needs.of(self.cache.codes()[0]).target.clone();
                self.blocking(&source, move |_, source| worker.compile(&source.wasm, &to, &target)).await?
            }
            _ => return Err(LoadError::NoCompiler),
        };
        let keep = move |cache: &Cache, source: &Source| {
            cache.keep(&unnamed, &source.digest, &needs.of(family.code).settings, family).map(drop)
        };
        self.blocking(&source, keep).await
    }
}
