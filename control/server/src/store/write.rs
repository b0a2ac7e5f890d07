//! The write loop: plans a write with the gate, commits it, and plans again after a conflict.

use super::view::ReplicaView;
use super::write_error;
use crate::clock::{now, seed};
use crate::store::Store;
use dhow_api::Tree;
use dhow_api::index::Index;
use dhow_api::kinds::{Conversions, Kind, Kinds};
use dhow_api::status::ApiError;
use dhow_gate::rbac::Policy;
use dhow_gate::view::{HostIndex, Locked, PortIndex};
use dhow_gate::webhook::Consultation;
use dhow_gate::write::{By, Context, PORT_RESOURCES, Plan, Reply, View, rejection, scale_of};
use dhow_state::{Key, Object, Rejected, Txn};
use dhow_store::WriteError;
use dhow_tasks::{Share, Shares};
use dhow_types::Revision;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::block_in_place;
use tokio::time::Instant;

/// The time after which a write that keeps losing races gives up with a timeout: the limit of a request. Clients without a
/// `resourceVersion` do not expect a conflict, and do not retry one.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum identical rejections in a row. They show that planning again does not help, so the client gets the last one.
const REPEATS_MAX: usize = 12;
/// In a cluster with webhooks, a write that has called none waits this long behind writers that may be calling one.
const WAIT_MAX_WITHOUT_CALLS: Duration = Duration::from_secs(1);

/// The threads for plans of objects that claim ports, of which one object can have thousands.
static PORT_PLANNERS: LazyLock<Shares> = LazyLock::new(|| Shares::new(2));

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

    /// The results of conversion webhooks that the plan looks up.
    fn conversions(&self) -> &Conversions;

    /// Drops the results of earlier calls, because the object that they were about has changed.
    fn forget(&mut self);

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
        namespace: &str,
        kind: &Kind,
        dry_run: bool,
        mut hooks: impl WriteHooks,
        mut plan: impl FnMut(&Context<'_>) -> Result<Plan, ApiError>,
    ) -> Result<CompletedWrite, ApiError> {
        let resource = kind.stored().resource();
        let end = Instant::now() + RETRY_TIMEOUT;
        let mut turn = self.turns.begin();
        let mut pinned = Pinned::default();
        let mut is_settled = false;
        turn.wait_max = hooks.consultation().map(|_| WAIT_MAX_WITHOUT_CALLS);
        let mut last_rejected = None;
        let mut repeats = 0;
        let mut moment = (now(), seed()?);
        loop {
            if Instant::now() >= end {
                return Err(ApiError::timeout("the write kept losing to other writers of the same objects", 1));
            }
            let planned = {
                let thread = own_thread(&resource, namespace).await;
                let view = PlanView {
                    stored: self.view(),
                    hooks: &hooks,
                    resource: &resource,
                    pinned: &pinned,
                    bytes_max: self.bytes_max,
                };
                let services = self.services;
                let by = By::Cluster;
                let user = None;
                let (now, seed) = moment;
                let webhooks = hooks.consultation();
                let conversions = hooks.conversions();
                let ctx = Context { view: &view, now, seed, services, dry_run, by, user, webhooks, conversions };
                if thread.is_some() { run_blocking(&mut plan, &ctx) } else { plan(&ctx) }
            };
            // The plan is repeated with the same time and seed, so it makes the same calls and finds their results.
            if hooks.resolve().await? {
                turn.wait_max = None;
                continue;
            }
            // A refusal, or a write that changes nothing, has no precondition that would show that this member lags.
            let is_unchecked = planned.as_ref().map_or(true, |plan| plan.txn.is_none() && !self.is_leader());
            if is_unchecked && !std::mem::replace(&mut is_settled, true) {
                self.barrier().await?;
                self.unpin(&mut pinned, &mut hooks);
                continue;
            }
            let Plan { txn, index, reply, code, mut warnings, lazy } = planned?;
            warnings.extend(hooks.consultation().into_iter().flat_map(Consultation::warnings));
            let Some(txn) = txn else {
                let shown = shown(kind, reply, None)?;
                return Ok(CompletedWrite { code, shown, warnings, revision: None });
            };
            if let Some(key) = turn.contended(&txn) {
                turn.wait_for(key).await;
                self.unpin(&mut pinned, &mut hooks);
                continue;
            }
            let (txn, index) = hooks.to_storage(txn, index).await?;
            let prepared = txn.prepare_with(index).map_err(|rejected| rejection(kind, &rejected))?;
            let room = self.replica.state().check_room(&prepared, self.bytes_max);
            let name = prepared.txn().ops.first().map_or("", |op| &op.key().name);
            room.map_err(|full| ApiError::refused(&resource, name, &full.to_string()))?;
            match self.try_write(&prepared, lazy && !turn.is_held()).await {
                Ok(applied) => {
                    drop(turn);
                    let mut stored = applied.objects.into_iter().next();
                    if let (Some(object), Reply::Stored | Reply::StoredScale) = (&stored, &reply) {
                        stored = Some(hooks.to_response(object.clone()).await?);
                    }
                    let shown = shown(kind, reply, stored)?;
                    self.settle(kind, applied.revision).await;
                    return Ok(CompletedWrite { code, shown, warnings, revision: Some(applied.revision) });
                }
                Err(WriteError::Rejected(rejected)) => {
                    repeats = if last_rejected.as_ref() == Some(&rejected) { repeats + 1 } else { 1 };
                    if repeats >= REPEATS_MAX {
                        return Err(rejection(kind, &rejected));
                    }
                    // A generated name may be taken. Otherwise the plan stays the same, and needs no new webhook calls.
                    if matches!(rejected, Rejected::Exists { .. }) {
                        moment = (now(), seed()?);
                    }
                    turn.wait_for(rejected.key().clone()).await;
                    self.unpin(&mut pinned, &mut hooks);
                    last_rejected = Some(rejected);
                }
                Err(error) => return Err(write_error(error)),
            }
        }
    }

    /// Lets the next plan read the current objects.
    fn unpin(&self, pinned: &mut Pinned, hooks: &mut impl WriteHooks) {
        let pinned = pinned.take();
        let state = self.replica.state();
        let revision = |object: Option<&Arc<Object>>| object.map(|object| object.revision);
        if pinned.iter().any(|(key, seen)| revision(state.get(key)) != revision(seen.as_ref())) {
            hooks.forget();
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

/// Waits for the right to block a thread, if a plan for this resource can take long enough to delay other requests.
async fn own_thread(resource: &str, namespace: &str) -> Option<Share> {
    if !PORT_RESOURCES.contains(&resource) || Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
        return None;
    }
    Some(PORT_PLANNERS.wait(namespace).await)
}

/// Takes a trait object, so that Tokio's code is not compiled again for each caller.
fn run_blocking<T>(plan: &mut dyn FnMut(&Context<'_>) -> T, ctx: &Context<'_>) -> T {
    block_in_place(|| plan(ctx))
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

/// The objects of the written resource as an attempt first read them.
///
/// The state changes during a plan and during webhook calls. A plan that saw two forms of its object would report a
/// conflict, or call its webhooks again and again. With one form, the race shows only in the commit, which is retried.
type Pinned = RefCell<BTreeMap<Key, Option<Arc<Object>>>>;

/// The state as a plan sees it: old objects pass through the hooks.
struct PlanView<'a, H> {
    stored: ReplicaView<'a>,
    hooks: &'a H,
    resource: &'a str,
    pinned: &'a Pinned,
    bytes_max: usize,
}

impl<H: WriteHooks> View for PlanView<'_, H> {
    fn get(&self, key: &Key) -> Option<Arc<Object>> {
        if *key.resource != *self.resource {
            return self.stored.get(key);
        }
        let found = self.pinned.borrow_mut().entry(key.clone()).or_insert_with(|| self.stored.get(key)).clone();
        found.map(|found| self.hooks.old_object(found))
    }

    fn list(&self, resource: &str) -> Vec<Arc<Object>> {
        self.stored.list(resource)
    }

    fn list_in(&self, resource: &str, namespace: &str) -> Vec<Arc<Object>> {
        self.stored.list_in(resource, namespace)
    }

    fn is_full(&self, namespace: &Arc<str>) -> bool {
        self.stored.replica.state().is_full(namespace, self.bytes_max)
    }

    fn policy(&self) -> Arc<Policy> {
        self.stored.policy()
    }

    fn ports(&self) -> Locked<'_, PortIndex> {
        self.stored.ports()
    }

    fn hosts(&self) -> Locked<'_, HostIndex> {
        self.stored.hosts()
    }

    fn kinds(&self) -> Kinds {
        self.stored.kinds()
    }
}
