//! Asks admission whether it would accept the replacement of an object: a dry run that calls no webhook.

use super::{Context, Reply, create};
use crate::rbac::Policy;
use crate::view::{HostIndex, Locked, PortIndex, View};
use crate::webhook::{Mutation, Phase};
use dhow_api::kinds::{Kind, Kinds};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_state::{Key, Object};
use dhow_types::Rng;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The result of [`rehearse`].
#[derive(Clone, Debug)]
pub enum Rehearsal {
    /// The object as it would be stored, unless a validating webhook refuses it.
    Accepted(Tree),
    Refused(ApiError),
    /// A mutating or conversion webhook would have to be called first, and could change the result.
    Unknown,
}

/// Plans the creation of a Pod or a Job that replaces one of the same controller. Quotas count neither that one, nor
/// those that will end by themselves.
pub fn rehearse(ctx: &Context<'_>, kind: &Kind, tree: &Tree) -> Rehearsal {
    let controller = meta::controller_of(tree).map(|owner| owner.uid).unwrap_or_default();
    let view = Without { view: ctx.view, resource: kind.resource(), controller };
    let ctx = Context { view: &view, dry_run: true, ..*ctx };
    loop {
        let planned = create(&ctx, kind, meta::namespace(tree), tree.clone());
        if ctx.conversions.take_open().is_some() {
            return Rehearsal::Unknown;
        }
        let Some((webhooks, question)) = ctx.webhooks.and_then(|webhooks| Some((webhooks, webhooks.take_open()?)))
        else {
            return match planned.map(|plan| plan.reply) {
                Ok(Reply::Tree(tree)) => Rehearsal::Accepted(tree),
                Ok(_) => Rehearsal::Unknown,
                Err(error) => Rehearsal::Refused(error),
            };
        };
        // Validating webhooks come after every other check.
        if question.phase == Phase::Validate {
            return Rehearsal::Accepted(question.request.object);
        }
        let mut mutation = Mutation::new(&webhooks.webhooks, &webhooks.kinds, ctx.conversions, &question);
        if !matches!(mutation.next(ctx.view, &mut Rng::new(ctx.seed)), Ok(None)) {
            return Rehearsal::Unknown;
        }
        let verdict = mutation.end();
        webhooks.answer(*question, verdict);
    }
}

/// A view in which no name of one resource is taken, and which lists only its [lasting](Self::lasting) objects.
struct Without<'a> {
    view: &'a dyn View,
    resource: String,
    /// The UID of the new object's controller.
    controller: String,
}

impl Without<'_> {
    /// Returns the objects that the new one has to fit beside. Jobs and their Pods only delay it.
    fn lasting(&self, namespace: &str) -> Vec<Arc<Object>> {
        let jobs = self.view.list_in("jobs.batch", namespace);
        let jobs: BTreeSet<&String> = jobs.iter().map(|job| &job.index.uid).collect();
        let ends = |object: &Object| {
            let index = &object.index;
            index.deleting || jobs.contains(&index.uid) || index.owners.iter().any(|owner| jobs.contains(owner))
        };
        let is_replaced = |pod: &Arc<Object>| {
            pod.index.owners.contains(&self.controller)
                && !matches!(pod.part("status.phase").as_str(), Some("Succeeded" | "Failed"))
        };
        let mut objects = self.view.list_in(&self.resource, namespace);
        objects.retain(|object| !ends(object));
        if let Some(replaced) = objects.iter().position(is_replaced) {
            objects.swap_remove(replaced);
        }
        objects
    }
}

impl View for Without<'_> {
    fn get(&self, key: &Key) -> Option<Arc<Object>> {
        self.view.get(key).filter(|_| *key.resource != *self.resource)
    }

    fn list(&self, resource: &str) -> Vec<Arc<Object>> {
        if resource == self.resource { Vec::new() } else { self.view.list(resource) }
    }

    fn list_in(&self, resource: &str, namespace: &str) -> Vec<Arc<Object>> {
        if resource == self.resource { self.lasting(namespace) } else { self.view.list_in(resource, namespace) }
    }

    fn policy(&self) -> Arc<Policy> {
        self.view.policy()
    }

    fn kinds(&self) -> Kinds {
        self.view.kinds()
    }

    fn ports(&self) -> Locked<'_, PortIndex> {
        self.view.ports()
    }

    fn hosts(&self) -> Locked<'_, HostIndex> {
        self.view.hosts()
    }
}
