//! The write loop: plans a write with the gate, commits it, and plans again after a conflict.

use super::view::ReplicaView;
use super::write_error;
use crate::clock::{now, seed};
use crate::store::Store;
use dhow_api::Tree;
use dhow_api::index::Index;
use dhow_api::kinds::{Kind, Kinds};
use dhow_api::status::ApiError;
use dhow_gate::rbac::Policy;
use dhow_gate::webhook::Consultation;
use dhow_gate::write::{By, Context, Plan, Reply, View, rejection, scale_of};
use dhow_state::{Key, Object, Txn};
use dhow_store::WriteError;
use dhow_types::Revision;
use std::sync::Arc;

/// How often a write is planned anew because the world moved under it. A patch of an object that hundreds write at
/// once can lose that often; then its client hears of the conflict, as in Kubernetes.
const PLANS_MAX: usize = 12;

/// A write that has been carried out.
pub(crate) struct CompletedWrite {
    pub(crate) code: u16,
    pub(crate) shown: ResponseObject,
    /// Sentences for `Warning` headers.
    pub(crate) warnings: Vec<String>,
    /// The revision, if anything was written.
    pub(crate) revision: Option<Revision>,
}

/// What a finished write shows.
pub(crate) enum ResponseObject {
    Object(Arc<Object>),
    Tree(Tree),
}

impl ResponseObject {
    pub(crate) fn tree(&self) -> Tree {
        match self {
            ResponseObject::Object(object) => object.tree(),
            ResponseObject::Tree(tree) => tree.clone(),
        }
    }
}

/// The steps of one write that call out of the server: admission and conversion webhooks.
///
/// Webhooks are reached through Services and nodes, which depend on the store. This trait keeps the store from
/// depending on them in turn.
pub(crate) trait WriteHooks: Send {
    /// The admission webhooks and policies that the plan consults, if any are registered.
    fn consultation(&self) -> Option<&Consultation>;

    /// Returns a stored object in the API version in which the plan expects it.
    fn old_object(&self, object: Arc<Object>) -> Arc<Object>;

    /// Makes the calls that the last plan was missing. Returns whether there were any, so that it must be planned again.
    fn resolve(&mut self) -> impl Future<Output = Result<bool, ApiError>> + Send;

    /// Converts the objects of a transaction to their storage version.
    fn to_storage(
        &self,
        txn: Txn,
        index: Option<Index>,
    ) -> impl Future<Output = Result<(Txn, Option<Index>), ApiError>> + Send;

    /// Converts the written object to the version of the request.
    fn to_response(&self, object: Arc<Object>) -> impl Future<Output = Result<Arc<Object>, ApiError>> + Send;
}

impl Store {
    /// Plans, writes, and plans again if the world moved in between. What is refused has been judged by all that was
    /// acknowledged before.
    pub(crate) async fn write(
        &self,
        kind: &Kind,
        dry_run: bool,
        mut hooks: impl WriteHooks,
        mut plan: impl FnMut(&Context<'_>) -> Result<Plan, ApiError>,
    ) -> Result<CompletedWrite, ApiError> {
        let (mut plans, mut is_settled) = (0, false);
        let mut moment = (now(), seed()?);
        loop {
            let planned = {
                let view = PlanView { stored: self.view(), hooks: &hooks };
                let (services, by, user) = (self.services, By::Cluster, None);
                let (now, seed) = moment;
                let webhooks = hooks.consultation();
                plan(&Context { view: &view, now, seed, services, dry_run, by, user, webhooks })
            };
            // The plan is repeated with the same time and seed, so it makes the same calls and finds their results.
            if hooks.resolve().await? {
                continue;
            }
            // A refusal, or a write that changes nothing, has no precondition that would show that this member lags.
            let is_unchecked = planned.as_ref().map_or(true, |plan| plan.txn.is_none() && !self.is_leader());
            if is_unchecked && !std::mem::replace(&mut is_settled, true) {
                self.barrier().await?;
                continue;
            }
            let Plan { txn, index, reply, code, mut warnings, lazy } = planned?;
            warnings.extend(hooks.consultation().into_iter().flat_map(Consultation::warnings));
            let Some(txn) = txn else {
                let shown = shown(kind, reply, None)?;
                return Ok(CompletedWrite { code, shown, warnings, revision: None });
            };
            plans += 1;
            let (txn, index) = hooks.to_storage(txn, index).await?;
            let prepared = txn.prepare_with(index).map_err(|rejected| rejection(kind, &rejected))?;
            match self.try_write(&prepared, lazy).await {
                Ok(applied) => {
                    let mut stored = applied.objects.into_iter().next();
                    if let (Some(object), Reply::Stored | Reply::StoredScale) = (&stored, &reply) {
                        stored = Some(hooks.to_response(object.clone()).await?);
                    }
                    let shown = shown(kind, reply, stored)?;
                    self.settle(kind, applied.revision).await;
                    return Ok(CompletedWrite { code, shown, warnings, revision: Some(applied.revision) });
                }
                Err(WriteError::Rejected(rejected)) if plans >= PLANS_MAX => return Err(rejection(kind, &rejected)),
                Err(WriteError::Rejected(_)) => moment = (now(), seed()?),
                Err(error) => return Err(write_error(error)),
            }
        }
    }

    /// Waits until a registration counts that was just written, so that its author can rely on it.
    async fn settle(&self, kind: &Kind, revision: Revision) {
        match kind.group() {
            "admissionregistration.k8s.io" if kind.plural().ends_with("webhookconfigurations") => {
                self.webhooks.until(revision).await;
            }
            "admissionregistration.k8s.io" => self.policies.until(revision).await,
            "apiregistration.k8s.io" => self.remotes.until(revision).await,
            _ => {}
        }
    }
}

fn shown(kind: &Kind, reply: Reply, stored: Option<Arc<Object>>) -> Result<ResponseObject, ApiError> {
    let stored = || stored.ok_or_else(|| ApiError::internal("the store's response does not contain the object"));
    Ok(match reply {
        Reply::Stored => ResponseObject::Object(stored()?),
        Reply::StoredScale => {
            let mut tree = stored()?.tree();
            kind.from_stored(&mut tree);
            ResponseObject::Tree(scale_of(kind, &tree)?)
        }
        Reply::ScaleOf(tree) => ResponseObject::Tree(scale_of(kind, &tree)?),
        Reply::Object(object) => ResponseObject::Object(object),
        Reply::Tree(tree) => ResponseObject::Tree(tree),
    })
}

/// The state as a plan sees it: old objects pass through the hooks.
struct PlanView<'a, H> {
    stored: ReplicaView<'a>,
    hooks: &'a H,
}

impl<H: WriteHooks> View for PlanView<'_, H> {
    fn get(&self, key: &Key) -> Option<Arc<Object>> {
        self.stored.get(key).map(|found| self.hooks.old_object(found))
    }

    fn list(&self, resource: &str) -> Vec<Arc<Object>> {
        self.stored.list(resource)
    }

    fn list_in(&self, resource: &str, namespace: &str) -> Vec<Arc<Object>> {
        self.stored.list_in(resource, namespace)
    }

    fn policy(&self) -> Arc<Policy> {
        self.stored.policy()
    }

    fn kinds(&self) -> Kinds {
        self.stored.kinds()
    }
}
