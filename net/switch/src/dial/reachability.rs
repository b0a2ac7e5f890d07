//! Keeps connections to Services away from nodes that this one cannot reach.

use crate::switch::Switch;
use dhow_mesh::{Backends, Call, Pick, Reachability};
use std::net::SocketAddr;
use std::time::Duration;

/// The interval at which a pending connect checks whether another endpoint would be better.
const RECHECK: Duration = Duration::from_millis(250);

impl Switch {
    /// Returns the state of the link to an endpoint's node. Hosts outside the cluster count as reachable.
    pub fn reachability(&self, endpoint: SocketAddr) -> Reachability {
        let node = {
            let tables = self.tables();
            match tables.node_of(endpoint.ip()) {
                Some(node) if node == self.node() => return Reachability::Reachable,
                None if !tables.in_pod_range(endpoint.ip()) => return Reachability::Reachable,
                node => node.cloned(),
            }
        };
        match node {
            Some(node) => self.remote().map_or(Reachability::Reachable, |remote| remote.reachability(&node)),
            // After an offline start, the tables may know no nodes at all.
            None if self.pod_at(endpoint.ip()).is_some() => Reachability::Reachable,
            None => Reachability::Unreachable,
        }
    }

    pub(crate) fn pick_for(&self, backends: &Backends, call: &Call<'_>) -> Option<Pick> {
        backends.pick_reachable(call, &mut self.rng(), &|endpoint| self.reachability(endpoint))
    }

    /// Returns whether an endpoint is unreachable while another one, which is not in `tried`, may be reachable.
    pub fn should_leave(&self, backends: &Backends, endpoint: SocketAddr, tried: &[SocketAddr]) -> bool {
        let mut others = backends.endpoints.iter().filter(|other| other.reach.cluster && !tried.contains(&other.addr));
        self.reachability(endpoint) == Reachability::Unreachable
            && others.any(|other| self.reachability(other.addr) != Reachability::Unreachable)
    }

    /// Waits for a connect to an endpoint. Returns `None` as soon as [`Switch::should_leave`] holds.
    pub async fn unless_unreachable<T>(
        &self,
        backends: &Backends,
        endpoint: SocketAddr,
        tried: &[SocketAddr],
        connect: impl Future<Output = T>,
    ) -> Option<T> {
        let mut connect = std::pin::pin!(connect);
        loop {
            match tokio::time::timeout(RECHECK, &mut connect).await {
                Ok(result) => return Some(result),
                Err(_) if self.should_leave(backends, endpoint, tried) => return None,
                Err(_) => {}
            }
        }
    }
}
