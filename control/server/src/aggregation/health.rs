//! Reconciles APIServices on the leader: registers the local API groups, and reports the availability of aggregated
//! servers in their status.

use super::discovery;
use crate::aggregation::Aggregation;
use crate::clock::now;
use dhow_api::kinds::API_SERVICE;
use dhow_api::status::{ApiError, Reason};
use dhow_api::{Tree, meta};
use dhow_gate::aggregation::{self, API_SERVICES, Health, Remote, Remotes};
use dhow_gate::options::DeleteOptions;
use dhow_gate::write::{self as plan, Name, Part};
use dhow_state::Key;
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{debug, info};

/// How often servers are looked at: while all are well, and while one is not.
const WELL_EVERY: Duration = Duration::from_secs(30);
const ILL_EVERY: Duration = Duration::from_secs(2);
/// How often a server is asked before it counts as ill: a busy one may answer late, and requests to it would be refused.
const ATTEMPTS: u32 = 3;

/// Keeps the APIServices until this member leads no more.
pub(crate) async fn reconcile(aggregation: &Aggregation) {
    let mut remotes = aggregation.store.remotes.subscribe();
    let mut looked_at = Arc::<Remotes>::default();
    let mut next = Instant::now();
    loop {
        let now = remotes.borrow_and_update().1.clone();
        let registered = register(aggregation).await;
        if let Err(error) = &registered {
            debug!(%error, "updating the local APIServices failed; retrying");
        }
        // What is written below changes the APIServices too, which is no reason to look again.
        if Instant::now() >= next || !now.has_servers_of(&looked_at) {
            let looks = join_all(now.all().iter().map(|remote| look(aggregation, remote))).await;
            next = Instant::now() + if looks.into_iter().all(|well| well) { WELL_EVERY } else { ILL_EVERY };
            looked_at = Arc::clone(&now);
        }
        let again = if registered.is_ok() { next } else { next.min(Instant::now() + ILL_EVERY) };
        tokio::select! {
            changed = remotes.changed() => if changed.is_err() { return },
            () = tokio::time::sleep_until(again), if registered.is_err() || !now.all().is_empty() => {}
        }
    }
}

/// Makes the APIServices of what this server serves, and removes those of what it served once.
async fn register(aggregation: &Aggregation) -> Result<(), ApiError> {
    let wanted = aggregation::local_services(&aggregation.store.kinds());
    let found: Vec<Tree> =
        aggregation.store.replica.state().list(API_SERVICES, None).map(|service| service.tree()).collect();
    let is_there = |wanted: &Tree| found.iter().any(|found| meta::name(found) == meta::name(wanted));
    let missing = wanted.iter().filter(|wanted| !is_there(wanted)).map(|service| async move {
        let created = aggregation
            .admission
            .write(&API_SERVICE, false, |ctx| plan::create(&ctx.unasked(), &API_SERVICE, "", service.clone()));
        match created.await {
            Err(error) if error.reason != Reason::AlreadyExists => Err(error),
            _ => Ok(()),
        }
    });
    futures_util::future::try_join_all(missing).await?;
    for stale in found.iter().filter(|service| aggregation::is_stale(service, &wanted)) {
        let name = Name { namespace: "", name: meta::name(stale) };
        let options = DeleteOptions { uid: Some(meta::uid(stale).to_owned()), ..DeleteOptions::default() };
        aggregation
            .admission
            .write(&API_SERVICE, false, |ctx| plan::delete(&ctx.unasked(), &API_SERVICE, name, &options))
            .await?;
    }
    Ok(())
}

/// Looks at one server and says how it was found; `false` if it cannot serve.
async fn look(aggregation: &Aggregation, remote: &Remote) -> bool {
    let fault = aggregation::find_fault(&aggregation.store.view(), remote);
    let health = match fault {
        Some(fault) => fault,
        None => match ask(aggregation, remote).await {
            Ok(_) => Health { is_available: true, reason: "Passed", message: "all checks passed".to_owned() },
            Err(why) => {
                let (namespace, name, port) = &remote.service;
                let url = format!("https://{name}.{namespace}.svc:{port}{}", remote.path());
                Health::fault("FailedDiscoveryCheck", format!("failing or missing response from {url}: {why}"))
            }
        },
    };
    if let Err(error) = tell(aggregation, remote, &health).await {
        debug!(%error, service = remote.name, "updating the status of an APIService failed");
    }
    health.is_available
}

async fn ask(aggregation: &Aggregation, remote: &Remote) -> Result<(), String> {
    let mut last = Ok(());
    for _ in 0..ATTEMPTS {
        last = discovery::get(aggregation, remote, &remote.path()).await.map(drop);
        if last.is_ok() {
            break;
        }
    }
    last
}

async fn tell(aggregation: &Aggregation, remote: &Remote, health: &Health) -> Result<(), ApiError> {
    let Some(service) =
        aggregation.store.replica.state().get(&Key::new(API_SERVICES, "", remote.name.as_str())).cloned()
    else {
        return Ok(());
    };
    let mut tree = service.tree();
    let Some(status) = aggregation::status(&tree, health, &now().to_rfc3339()) else { return Ok(()) };
    meta::set(&mut tree, "status", status);
    let name = Name { namespace: "", name: &remote.name };
    aggregation
        .admission
        .write(&API_SERVICE, false, |ctx| {
            plan::update_part(&ctx.unasked(), &API_SERVICE, name, tree.clone(), Part::Status)
        })
        .await?;
    info!(
        service = remote.name,
        available = health.is_available,
        why = health.message,
        "updated the status of an APIService"
    );
    Ok(())
}
