//! Starts a control node: the order of the steps, and the wait for other members.

use super::background::{spawn_background, spawn_links};
use super::clock_wait::{CLOCK_POLL, wait_for_clock};
use super::joining::{self, wanted_ranges};
use super::member_store::{Opened, has_store};
use super::sockets::{self, Sockets};
use super::wiring::{self, Parts, TaskGroups};
use super::{Server, membership_file};
use crate::clock::{now, seed};
use crate::config::Config;
use crate::error::ServerError;
use crate::images::{self, Images};
use crate::leader::{self, Leader, bootstrap};
use crate::membership::ranges::Ranges;
use crate::membership::{follow, hardening, health, kubeconfig, rotation};
use crate::router::serve;
use crate::{acme, controllers, pki, store};
use dhow_tasks::Tasks;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tracing::{info, warn};

/// Maximum wait for the other members, so that this one serves current data. A leader is elected in a second, and a
/// new member gets a snapshot in a few.
const WAIT_FOR_OTHERS: Duration = Duration::from_secs(20);

/// Delay before a starting member serves its status and the list of members, which they may need to
/// find each other.
const ACCEPT_AFTER: Duration = Duration::from_secs(3);

pub(crate) async fn start(config: Config) -> Result<Server, ServerError> {
    if !has_store(&config.data_dir) {
        Ranges::resolve(None, wanted_ranges(&config))?;
    }
    wait_for_clock(&config).await;
    let sockets = sockets::bind(config.bind)?;
    let link_tasks = Tasks::new("links");
    let opened = joining::open(&config, sockets.bound, &link_tasks).await;
    membership_file::record(&config);
    let opened = opened?;
    let replica = opened.replica.clone();
    let started = serve(config, opened, sockets, &link_tasks).await;
    if started.is_err() {
        // The store and its links refer to each other, so dropping them would not close them.
        replica.close().await;
        link_tasks.signal();
    }
    started
}

async fn serve(config: Config, opened: Opened, sockets: Sockets, link_tasks: &Tasks) -> Result<Server, ServerError> {
    let Sockets { listener, udp, bound } = sockets;
    let [tasks, background] = ["api", "controllers"].map(|name| Tasks::with_duties(name, link_tasks.duties().clone()));
    let groups = TaskGroups { requests: &tasks, background: &background, links: link_tasks };
    let is_founding = opened.is_founding;
    let set_aside = opened.set_aside.clone();
    let Parts { app, authority, admin, has_defaults } = wiring::build(&config, opened, udp, bound, groups)?;
    spawn_links(&app, groups);
    let leader = Arc::new(wiring::leader_of(&app, config.outer_services));
    let mut accept = Some(serve::accept(listener, app.clone(), tasks.clone(), tasks.stop_token()));
    let accept_early = async {
        tokio::time::sleep(ACCEPT_AFTER).await;
        // A member without any state cannot tell who may ask.
        if let Some(accept) = accept.take_if(|_| !app.store.replica.state().is_empty()) {
            tasks.spawn("accept", accept);
        }
        std::future::pending().await
    };
    let settled = tokio::select! {
        settled = settle(&leader, &app.images, is_founding) => settled,
        never = accept_early => never,
    };
    let prepared = settled.inspect_err(|_| [&tasks, &background].into_iter().for_each(Tasks::signal))?;
    rotation::adopt_stored(&app.membership)?;
    rotation::renew_if_due(&app.membership, now()).await;
    let request = hardening::Request { hardened: config.hardened, defaults: config.defaults };
    hardening::start(&app.membership, &background, request).await;
    let controllers = dhow_controllers::Config {
        cluster_cidr: app.membership.ranges.cluster_cidr.clone(),
        node_mask: config.node_mask,
        seed: seed()?,
        load_balancer_pool: config.load_balancer_pool,
        gateway_address_pool: config.gateway_address_pool,
        acme_directory: config.acme.map(|acme| acme.directory),
        packs: config.packs_pods,
        ..dhow_controllers::Config::default()
    };
    let kubeconfig = kubeconfig::start(&app.membership, app.holders.clone(), &background, &admin, bound);
    spawn_background(&app, &background);
    if !app.membership.member.witness {
        background.spawn("lead", leader::run(leader, prepared));
        if let Some(authority) = &authority {
            background
                .spawn("certificate renewals", acme::follow_renewal_info(app.admission.clone(), authority.clone()));
        }
        background.spawn("controllers", controllers::run(Arc::new(wiring::executor_of(&app, authority)), controllers));
    }
    app.is_starting.store(false, Ordering::Release);
    accept.into_iter().for_each(|accept| tasks.spawn("accept", accept));
    info!(address = %bound, member = app.membership.member.id, name = app.membership.member.name, "serving the API");
    let ca_pem = app.certs.ca_pem();
    let endpoint = app.endpoint.clone();
    let links = link_tasks.clone();
    Ok(Server { app, bound, admin, ca_pem, kubeconfig, set_aside, has_defaults, endpoint, tasks, background, links })
}

/// Creates the default objects if this member leads, and otherwise waits until it has caught up. Returns the term in
/// which it has created them.
async fn settle(leader: &Arc<Leader>, images: &Images, is_founding: bool) -> Result<Option<u64>, ServerError> {
    let now = *leader.store.role.borrow();
    if store::leads(&now) {
        bootstrap::ensure(leader).await?;
        // The leader's loop reports a failure, and retries.
        bootstrap::ensure_service(leader).await.ok();
        bootstrap::publish(leader, &[(leader.membership.member.clone(), true)]).await?;
        if is_founding {
            images::adopt(images).await;
        }
        return Ok(Some(now.term));
    }
    if leader.membership.member.witness {
        return Ok(None);
    }
    let caught_up = tokio::time::timeout(WAIT_FOR_OTHERS, async {
        while leader.store.replica.barrier().await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    // No link comes up with a certificate from a wrong clock, and only a started member reissues it.
    let wrong_clock = async {
        while leader.store.clock.fault().is_none() && pki::certs::is_valid(&leader.membership.certs.identity()) {
            tokio::time::sleep(CLOCK_POLL).await;
        }
    };
    let in_time = tokio::select! {
        () = wrong_clock => false,
        () = follow::until_removed(&leader.membership) => return Err(leader.membership.removed()),
        failure = leader.store.replica.failed() => return Err(leader.membership.failed(failure)),
        superseded = leader.membership.until_superseded() => return Err(superseded),
        caught_up = caught_up => caught_up.is_ok(),
    };
    if !in_time {
        let why = leader.store.clock.fault().unwrap_or_else(|| health::NO_QUORUM.to_owned());
        warn!(why, "starting out of service; requests fail until that is fixed");
        leader.store.health.outage.send_replace(Some(why));
    }
    Ok(None)
}
