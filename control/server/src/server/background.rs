//! Spawns the tasks that run beside the API.

use super::wiring::TaskGroups;
use crate::access::{fairness, issuers};
use crate::api::feed;
use crate::membership::{addresses, encryption, follow, forwarding, health, heartbeats, peers, renewal, rotation};
use crate::pki::certs::Certs;
use crate::router::App;
use crate::store::{cache, expiry};
use crate::streams::nodes::LinkParts;
use crate::{aggregation, backup, images};
use dhow_gate::aggregation::Remotes;
use dhow_gate::policies::Policies;
use dhow_gate::webhook::Webhooks;
use dhow_tasks::{Stop, Tasks};
use std::sync::Arc;
use tokio::sync::watch;
use tracing::warn;

/// Spawns the tasks that connect this member with nodes and other members. It needs them to catch up.
pub(super) fn spawn_links(app: &App, groups: TaskGroups<'_>) {
    let TaskGroups { background, links: link_tasks, .. } = groups;
    let membership = app.membership.clone();
    let nodes = app.streams.nodes.clone();
    let links = membership.links.clone();
    let forwarded = link_tasks.clone();
    if !membership.member.witness {
        background
            .spawn("forwarding", forwarding::dial_members(membership.clone(), nodes.clone(), app.endpoint.clone()));
    }
    let on_member = move |connection: dhow_quic::Connection| {
        if connection.is_tunneled() {
            forwarded.spawn("forwarding connection", forwarding::serve(membership.clone(), nodes.clone(), connection));
        } else {
            links.accepted(connection);
        }
    };
    let on_heartbeat = heartbeats::handler(app.membership.clone());
    let outage = app.store.health.outage.subscribe();
    let accepting = app.streams.nodes.clone().accept(
        app.endpoint.clone(),
        LinkParts { holders: app.holders.clone(), on_heartbeat, outage },
        on_member,
        link_tasks.clone(),
        link_tasks.stop_token(),
    );
    link_tasks.spawn("node connections", accepting);
    background.spawn("addresses", addresses::search(app.membership.clone()));
    background.spawn("peers", peers::poll(app.membership.clone()));
}

/// Spawns the tasks of a member that has caught up, or has given up waiting.
pub(super) fn spawn_background(app: &App, background: &Tasks) {
    background.spawn("authentication", issuers::follow(app.access.clone()));
    background.spawn("members", follow::follow_members(app.membership.clone()));
    background.spawn(
        "foreign peers",
        warn_of_foreign_peers(app.endpoint.foreign_peers(), app.certs.clone(), app.store.background_stop.clone()),
    );
    background.spawn("health", health::monitor(app.membership.clone()));
    background.spawn("removal", follow::log_removal(app.membership.clone()));
    background.spawn("certificate", renewal::renew_periodically(app.membership.clone()));
    if app.membership.member.witness {
        return;
    }
    background.spawn("priority levels", fairness::follow(app.access.clone()));
    background.spawn("encryption", encryption::follow(app.membership.clone()));
    background.spawn("CA", rotation::follow(app.membership.clone()));

    background.spawn("webhooks", cache::follow::<Webhooks>(app.store.clone()));
    background.spawn("admission policies", cache::follow::<Policies>(app.store.clone()));
    background.spawn("APIServices", cache::follow::<Remotes>(app.store.clone()));
    background.spawn("aggregated servers", aggregation::discover(app.aggregation.clone()));
    background.spawn("feeds", feed::follow(app.feeds.clone()));
    background.spawn("expiry sweep", expiry::sweep(app.store.clone()));
    background.spawn("images", images::follow(app.images.clone()));
    background.spawn("pushed images", images::compiled::prepare_pushed(app.images.clone()));
    background.spawn("image sweep", images::sweep(app.images.clone()));
    background.spawn("backups", backup::schedule::run(app.backups.clone(), app.images.clone(), app.volumes()));
    background.spawn("restore", backup::restore::awaited::run(app.backups.clone(), app.volumes()));
}

/// Warns once when a member or agent of another cluster tries to connect.
async fn warn_of_foreign_peers(mut foreign_peers: watch::Receiver<u64>, certs: Arc<Certs>, stop: Stop) {
    let Some(Ok(_)) = stop.or(foreign_peers.wait_for(|count| *count > 0)).await else { return };
    if certs.ca().record.is_rotated() {
        warn!(
            "a peer with a certificate from another CA is trying to connect: an agent that missed the rotation of the \
             CA renews its certificate by itself; any other peer must rejoin"
        );
    } else {
        warn!(
            "a member or agent of another cluster is trying to connect: to join that cluster, remove the \
             data directory and start with `--join`; if this cluster replaces that one, its agents must \
             rejoin"
        );
    }
}
