//! Keeps the status of FlowSchemas and ServiceCIDRs up to date (`dhow_gate::conditions`).

use crate::clock::now;
use crate::leader::Leader;
use dhow_api::kinds::Kinds;
use dhow_api::meta;
use dhow_api::status::ApiError;
use dhow_gate::conditions::{self, Update};
use dhow_gate::write::{self as plan, Name};
use dhow_store::{Filter, From, Watch, WatchItem};
use futures_util::future::{join_all, select_all};
use std::time::Duration;

/// The minimum time between two rounds, so that a burst of changes causes one.
const REST: Duration = Duration::from_millis(100);
/// The time until the next round after a failed write, or while a deleted ServiceCIDR waits for its Services.
const RETRY: Duration = Duration::from_secs(5);

/// Runs until the store closes.
pub(super) async fn run(leader: &Leader) {
    let store = &leader.store;
    loop {
        // The watches begin first, so that no change is missed.
        let watches = conditions::SOURCES.map(|resource| store.replica.watch(Filter::new(resource, None), From::Now));
        let Ok(mut watches) = watches.into_iter().collect::<Result<Vec<Watch>, _>>() else { return };
        let updates = conditions::plan_updates(&store.view(), &store.services, now());
        let results = join_all(updates.into_iter().map(|update| write(leader, update))).await;
        let failure = results.into_iter().find_map(Result::err);
        if let Some(error) = &failure {
            tracing::debug!(error = error.message, "updating a FlowSchema or a ServiceCIDR failed; retrying");
        }
        let must_retry = failure.is_some() || conditions::is_waiting(&store.view());
        let changes = watches
            .iter_mut()
            .map(|watch| Box::pin(async move { while let Some(WatchItem::Progress(_)) = watch.next().await {} }));
        tokio::select! {
            _ = select_all(changes) => tokio::time::sleep(REST).await,
            () = tokio::time::sleep(RETRY), if must_retry => {}
        }
    }
}

async fn write(leader: &Leader, (tree, part): Update) -> Result<(), ApiError> {
    let kind = Kinds::built_in().by_kind(meta::api_version(&tree), meta::kind(&tree));
    let kind = kind.ok_or_else(ApiError::no_such_path)?;
    let name = Name { namespace: "", name: meta::name(&tree) };
    leader.admission.write(kind, false, |ctx| plan::update_part(ctx, kind, name, tree.clone(), part)).await.map(drop)
}
