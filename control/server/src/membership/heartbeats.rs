//! Renews the Leases of nodes that send heartbeats on their links, as the nodes of a Site do.
//!
//! Every control node does this for the heartbeats that it receives, so a node needs no link to the leader, and a new
//! leader needs nothing but the Leases.

use crate::clock::now;
use crate::membership::Membership;
use crate::streams::nodes::OnHeartbeat;
use dhow_api::meta;
use dhow_api::status::ApiError;
use dhow_gate::write::{self as plan, Name, key_of};
use dhow_types::Time;
use std::sync::Arc;
use std::time::Duration;
use tracing::debug;

const LEASES: &str = "leases.coordination.k8s.io";
const NAMESPACE: &str = "kube-node-lease";
const RENEW_TIME: &str = "spec.renewTime";

/// Returns the handler of heartbeats.
pub(crate) fn handler(membership: Arc<Membership>) -> OnHeartbeat {
    Arc::new(move |node, interval| {
        let membership = membership.clone();
        Box::pin(async move {
            if let Err(error) = renew(&membership, &node, interval).await {
                debug!(node, error = error.message, "renewing a node's Lease failed");
            }
        })
    })
}

/// Renews a node's Lease, unless another control node has just done so. The node itself creates the Lease.
async fn renew(membership: &Membership, node: &str, interval: Duration) -> Result<(), ApiError> {
    let kind = membership.store.kinds().by_group_resource(LEASES).cloned().ok_or_else(ApiError::no_such_path)?;
    let name = Name { namespace: NAMESPACE, name: node };
    let stored = membership.store.replica.state().get(&key_of(&kind, name)).cloned();
    let mut lease = stored.ok_or_else(|| ApiError::not_found(LEASES, node))?.tree();
    if is_due(Time::parse(meta::text(&lease, RENEW_TIME)).ok(), now(), interval) {
        meta::set(&mut lease, RENEW_TIME, now().to_rfc3339_micro());
        // The tree has its revision, so only one of several control nodes writes.
        membership.admission.write(&kind, false, |ctx| plan::update(ctx, &kind, name, lease.clone())).await?;
    }
    Ok(())
}

/// The stored time may be in the future: the node writes it by its own clock.
fn is_due(renewed: Option<Time>, now: Time, interval: Duration) -> bool {
    renewed.is_none_or(|renewed| Duration::from_millis(renewed.as_ms().abs_diff(now.as_ms())) >= interval / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_renewed_at_most_twice_in_an_interval_whatever_the_nodes_clock() {
        for (renewed_s, expected) in [(Some(100), false), (Some(88), false), (Some(87), true), (Some(9000), true)] {
            let renewed = renewed_s.map(Time::from_secs);
            assert_eq!(is_due(renewed, Time::from_secs(100), Duration::from_secs(25)), expected, "{renewed_s:?}");
        }
        assert!(is_due(None, Time::from_secs(100), Duration::from_secs(25)));
    }
}
