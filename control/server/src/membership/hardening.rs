//! Turns [hardening](dhow_gate::access::hardening) and the [safe defaults](defaults) on, applies them to what existed
//! before, and reports who cannot enforce them.
//!
//! Every full member does this, because the leader may run an earlier release.

use crate::membership::member::{self, Member};
use crate::membership::{Membership, status};
use crate::pki::certs;
use dhow_api::kinds::Kinds;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_gate::access::defaults;
use dhow_gate::access::hardening::{is_on, node_problems, unlabelled_namespaces};
use dhow_gate::keys;
use dhow_gate::write::{self as plan, Name};
use dhow_net_types::{DEFAULTS_LABEL, HARDENED_LABEL, HARDENED_NAMESPACE};
use dhow_state::{Op, Txn};
use dhow_store::{Filter, From, WatchItem};
use dhow_tasks::Tasks;
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tracing::{info, warn};

/// The minimum time between two rounds, so that a burst of changes causes one.
const REST: Duration = Duration::from_secs(1);
/// The interval at which a hardened cluster's members and nodes are checked.
const CHECK_EVERY: Duration = Duration::from_secs(60);

/// The options `--hardened` and `--defaults`.
#[derive(Default)]
pub(crate) struct Request {
    pub(crate) hardened: bool,
    pub(crate) defaults: Option<String>,
}

/// Applies the options before the member serves or, without a quorum, as soon as it can.
pub(crate) async fn start(membership: &Arc<Membership>, tasks: &Tasks, mut request: Request) {
    let is_requested = request.hardened || request.defaults.is_some();
    if membership.member.witness {
        if is_requested {
            warn!("--hardened and --defaults have no effect on a witness: pass them to a full control node");
        }
        return;
    }
    let is_serving = membership.store.health.outage.borrow().is_none();
    if is_requested && is_serving {
        // The task repeats and reports a failure.
        apply(membership, &mut request).await.ok();
    }
    let membership = membership.clone();
    let stop = tasks.stop_token();
    tasks.spawn("hardening", async move {
        stop.or(follow(&membership, request)).await;
    });
}

/// Returns the problems of a hardened cluster, given each member's report about itself.
pub(crate) fn problems(membership: &Membership, members: &[Member], reports: &[Tree]) -> Vec<String> {
    if !is_on(&membership.store.view()) {
        return Vec::new();
    }
    let old = members.iter().zip(reports).filter(|(_, report)| !report.is_null() && report["hardening"] != true);
    let old = old.map(|(member, _)| format!("control node {} cannot enforce hardening: upgrade it", member.name));
    let version = defaults::of(&membership.store.view());
    let unaware = members.iter().zip(reports).filter(|(_, report)| !report.is_null()).filter_map(|(member, report)| {
        let version =
            version.as_ref().filter(|it| !meta::strings(report, "knownDefaults").any(|known| known == *it))?;
        Some(format!("control node {} cannot enforce the defaults {version}: upgrade it", member.name))
    });
    old.chain(unaware).chain(node_problems(&membership.store.view())).collect()
}

async fn follow(membership: &Membership, mut request: Request) {
    let store = &membership.store;
    let mut logged = Vec::new();
    // The watch begins first, so that no change is missed.
    while let Ok(mut namespaces) = store.replica.watch(Filter::new("namespaces", None), From::Now) {
        let failure = apply(membership, &mut request).await.err();
        let failure = failure.map(|error| format!("applying hardening failed: {}", error.message));
        store.health.report("hardening", failure.clone());
        let is_hardened = is_on(&store.view());
        let members = if is_hardened { membership.others() } else { Vec::new() };
        let reports = join_all(members.iter().map(|member| status::ask(membership, member))).await;
        let mut found = problems(membership, &members, &reports);
        found.extend(failure.clone());
        for problem in found.iter().filter(|problem| !logged.contains(*problem)) {
            warn!(problem, "the hardened cluster needs attention");
        }
        logged = found;
        sleep(REST).await;
        if failure.is_none() {
            tokio::select! {
                () = async { while let Some(WatchItem::Progress(_)) = namespaces.next().await {} } => {}
                () = sleep(CHECK_EVERY), if is_hardened => {}
            }
        }
    }
}

/// Clears the request once the labels are stored, so that an administrator can change them again.
async fn apply(membership: &Membership, request: &mut Request) -> Result<(), ApiError> {
    let labels = [(HARDENED_LABEL, request.hardened.then_some("true")), (DEFAULTS_LABEL, request.defaults.as_deref())];
    for (key, value) in labels.into_iter().filter_map(|(key, value)| Some((key, value?))) {
        update_namespace(membership, HARDENED_NAMESPACE, Some((key, value))).await?;
        info!(key, value, "the cluster has adopted a setting");
    }
    *request = Request::default();
    let ops = if is_on(&membership.store.view()) { witness_revocations(membership) } else { Vec::new() };
    if !ops.is_empty() {
        membership.store.write_raw(Txn { ops }).await?;
        info!("revoked the administrator certificates of witnesses");
    }
    let names = unlabelled_namespaces(&membership.store.view());
    let updates = join_all(names.iter().map(|name| update_namespace(membership, name, None))).await;
    updates.into_iter().filter_map(Result::err).find(|error| error.code != 404).map_or(Ok(()), Err)
}

async fn update_namespace(membership: &Membership, name: &str, label: Option<(&str, &str)>) -> Result<(), ApiError> {
    let kind = Kinds::built_in().by_kind("v1", "Namespace").expect("the kind is built in");
    let name = Name { namespace: "", name };
    let written = membership.admission.write(kind, false, |ctx| {
        let stored = ctx.view.get(&plan::key_of(kind, name));
        let mut tree = stored.ok_or_else(|| ApiError::not_found("namespaces", name.name))?.tree();
        label.inspect(|(key, value)| meta::set_label(&mut tree, key, value));
        plan::update(&ctx.unasked(), kind, name, tree)
    });
    written.await.map(drop)
}

fn witness_revocations(membership: &Membership) -> Vec<Op> {
    let state = membership.store.replica.state();
    let witnesses = member::all(&state).into_iter().filter(|member| member.witness);
    let admin_keys = witnesses.filter_map(|witness| certs::admin_key_of(&state, &witness.name));
    admin_keys.map(|key| keys::revoke_administrator(&key)).filter(|op| state.get(op.key()).is_none()).collect()
}
