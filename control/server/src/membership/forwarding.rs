//! Keeps the connections over which control nodes use each other's links to nodes.
//!
//! They are tunnels over TCP, so that the tenants' bytes share neither a connection nor its thread with consensus, and
//! earlier releases refuse them in the TLS handshake. Witnesses take no part.

use crate::membership::Membership;
use crate::membership::member::Member;
use crate::membership::members::client_of;
use crate::pki::QUIC_SERVER_NAME;
use crate::protocol::response::BodyError;
use crate::streams::nodes::Nodes;
use dhow_quic::{Connection, Endpoint, TUNNEL_PROTOCOL, Timing};
use dhow_types::{Backoff, Chain};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::debug;

const REDIAL_MAX: Duration = Duration::from_secs(2);
const REDIAL: Backoff = Backoff::new(Duration::from_millis(100), REDIAL_MAX);

/// Connects to each other member until told to stop.
pub(crate) async fn dial_members(membership: Arc<Membership>, nodes: Nodes, endpoint: Endpoint) {
    let mut changes = membership.members.subscribe();
    let mut tasks = JoinSet::new();
    let mut dialed = BTreeSet::new();
    loop {
        for member in membership.others() {
            if !member.witness && dialed.insert(member.id) {
                tasks.spawn(stay_connected(membership.clone(), member.id, nodes.clone(), endpoint.clone()));
            }
        }
        tokio::select! {
            () = membership.store.background_stop.stopped() => return tasks.shutdown().await,
            Some(Ok(id)) = tasks.join_next() => {
                dialed.remove(&id);
            }
            Ok(()) = changes.changed() => {}
        }
    }
}

/// Returns the member's ID when it has left the cluster.
async fn stay_connected(membership: Arc<Membership>, id: u64, nodes: Nodes, endpoint: Endpoint) -> u64 {
    let mut backoff = REDIAL;
    while let Some(member) = membership.others().into_iter().find(|member| member.id == id) {
        let began = Instant::now();
        if let Err(error) = connect(&membership, &member, &nodes, &endpoint).await {
            debug!(member = id, error = %Chain(&*error), "forwarding through a control node is unavailable");
        }
        if began.elapsed() > REDIAL_MAX {
            backoff.reset();
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
    id
}

async fn connect(
    membership: &Membership,
    member: &Member,
    nodes: &Nodes,
    endpoint: &Endpoint,
) -> Result<(), BodyError> {
    let (stream, peer) = client_of(membership, member)?.tunnel(&member.url(), TUNNEL_PROTOCOL).await?;
    let (connection, _tunnel) = endpoint.connect_through(stream, peer, QUIC_SERVER_NAME, Timing::Forwarding).await?;
    if member.key_id.as_ref() != Some(connection.key()) {
        return Err(format!("`{}` responded at {} with another key", connection.peer(), member.address).into());
    }
    tokio::select! {
        () = until_unauthorized(membership, &connection) => Ok(()),
        ended = nodes.use_links_of(&connection) => Ok(ended?),
    }
}

/// Serves a connection that another control node has dialed, for as long as that one is a full member.
pub(crate) async fn serve(membership: Arc<Membership>, nodes: Nodes, connection: Connection) {
    tokio::select! {
        biased;
        () = until_unauthorized(&membership, &connection) => debug!(peer = connection.peer(), "refused to forward"),
        () = membership.store.background_stop.stopped() => {}
        () = nodes.offer_links_to(&connection) => {}
    }
    connection.close();
}

/// Is ready at its first poll if the peer is not authorized.
async fn until_unauthorized(membership: &Membership, connection: &Connection) {
    let is_peer = |member: &Member| !member.witness && member.key_id.as_ref() == Some(connection.key());
    let mut changes = membership.members.subscribe();
    while membership.others().iter().any(is_peer) && changes.changed().await.is_ok() {}
}
