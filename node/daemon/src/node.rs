//! The running node: its public interface.

mod own_ports;
mod resources;
mod restart;
mod revocation;
mod start_up;
mod teardown;
mod wiring;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dhow_tasks::Tasks;
use dhow_types::NodeName;
use tokio::sync::watch;

use crate::config::member::Member;
use crate::layout::Layout;
use crate::pods::Pods;
use crate::pods::runner::{Drain, StopStep};
use crate::status::state::NodeWatch;
use crate::update::contact::reaches;
use resources::Network;
use revocation::Revocation;
pub(crate) use start_up::{check, start};
use teardown::Teardown;

/// The longest time that [`Node::stop`] gives a container to exit: the default grace period of a Pod.
pub const SHUTDOWN_GRACE: Duration = Duration::from_secs(30);
/// Added to the grace period: a container gets two seconds even if its hook has used up all of it.
const KILL_WAIT: Duration = Duration::from_secs(3);
/// Timeout for a stopping node's last status writes, in case no control node is reachable.
const STATUS_WAIT: Duration = Duration::from_secs(2);
/// The same at a restart, while new connections wait. The next process writes the rest from the saved exits.
const RESTART_STATUS_WAIT: Duration = Duration::from_millis(400);

/// A running node agent. Call [`stop`](Self::stop) to shut it down in order.
///
/// Dropping it kills the Pods' containers, and blocks for up to 5 s until they have ended and their interfaces have cleaned
/// up. The rest stops in the background. The data directory stays locked until the containers have ended.
#[must_use = "dropping a node stops it; keep it in a variable"]
pub struct Node {
    name: NodeName,
    pods: Arc<Pods>,
    network: Network,
    /// The number of links to control nodes.
    links: watch::Receiver<usize>,
    metrics: Option<SocketAddr>,
    proxy: Option<SocketAddr>,
    /// True while the Node's status says that it is ready.
    ready: watch::Receiver<bool>,
    revocation: Revocation,
    teardown: Teardown,
}

/// The node's tasks, in the order in which they stop.
struct TaskGroups {
    ingress: Tasks,
    /// The Pod loop, and the upkeep of images and volumes.
    pods: Tasks,
    /// The kubelet API and the links to the control nodes.
    serving: Tasks,
    /// Watches, replication, the heartbeat and events.
    background: Tasks,
}

impl TaskGroups {
    fn new() -> Self {
        let duties = dhow_tasks::Duties::default();
        let group = |name| Tasks::with_duties(name, duties.clone());
        let [ingress, pods, serving, background] = ["ingress", "pods", "serving", "background"].map(group);
        Self { ingress, pods, serving, background }
    }
}

impl Node {
    /// Returns the name of the Node object.
    pub fn name(&self) -> &str {
        self.name.as_str()
    }

    /// Returns the local address of the node's QUIC endpoint.
    pub fn quic_addr(&self) -> SocketAddr {
        self.network.endpoint.local_addr()
    }

    /// Waits until the node has registered, has a link to a control node, and has reported itself as ready. There is no
    /// timeout: an offline node runs its saved Pods, but does not become ready. A device that must work offline should
    /// use [`watch`](Self::watch) instead.
    pub async fn ready(&self) {
        if self.ready.clone().wait_for(|ready| *ready).await.is_err() {
            // Its tasks have ended: it never will be.
            std::future::pending::<()>().await;
        }
    }

    /// Waits until the cluster refuses this node for good, as after `dhow node remove`, and returns the reason. The node
    /// keeps running until it is stopped.
    pub async fn revoked(&self) -> String {
        self.revocation.clone().wait().await
    }

    /// Follows the node's link to the cluster and its Pods. It works offline.
    pub fn watch(&self) -> NodeWatch {
        self.pods.states.watch(self.links.clone())
    }

    /// Returns the address of the metrics listener, if the node has one.
    pub fn metrics_addr(&self) -> Option<SocketAddr> {
        self.metrics
    }

    /// Returns the address of the local proxy, if the node has one.
    pub fn proxy_addr(&self) -> Option<SocketAddr> {
        self.proxy
    }

    /// Lets this node's Pods reach these TCP ports of the machine's loopback as `host.dhow.internal`.
    pub fn allow_loopback_ports(&self, ports: &[u16]) {
        self.network.switch.allow_loopback_ports(ports);
    }

    /// For `dhow up`: opens the loopback ports that `dhow dev` and `dhow compose` ask for.
    #[doc(hidden)]
    pub fn route_loopback_ports(&self, routes: dhow_switch::LoopbackRoutes) {
        self.network.switch.route_loopback_ports(routes);
    }

    /// For `dhow doctor`, which isolates and observes the Pods.
    #[doc(hidden)]
    pub fn parts(&self) -> (&dhow_switch::Switch, &dhow_engine::Engine) {
        (&self.network.switch, &self.pods.containers.engine)
    }

    /// Stops the node, and gives containers up to [`SHUTDOWN_GRACE`] to exit. Its Pods resume at the next start.
    pub async fn stop(self) {
        self.stop_containers(SHUTDOWN_GRACE).await;
        self.stop_now().await;
    }

    /// Stops all containers gracefully, with their `preStop` hooks. Each gets its Pod's grace period, limited to
    /// `grace`. The node starts no containers afterwards; call [`stop_now`](Self::stop_now) to finish.
    pub async fn stop_containers(&self, grace: Duration) {
        self.begin_stop_step(StopStep::All, grace);
        let mut drain = self.pods.drain.subscribe();
        let status_wait = if self.network.switch.is_handing_over() { RESTART_STATUS_WAIT } else { STATUS_WAIT };
        for (stage, limit) in [(Drain::ContainersEnded, grace.saturating_add(KILL_WAIT)), (Drain::Done, status_wait)] {
            if tokio::time::timeout(limit, drain.wait_for(|reached| *reached >= stage)).await.is_err() {
                tracing::info!(?stage, "stopping without waiting any longer");
            }
        }
    }

    fn begin_stop_step(&self, step: StopStep, grace: Duration) {
        *self.pods.stop_step.lock() = step;
        self.pods.containers.shutdown.send_replace(Some(grace));
    }

    /// Stops the node, and kills the containers that still run.
    pub async fn stop_now(self) {
        self.teardown.run().await;
    }
}

/// Returns whether a control node is reachable with these credentials.
pub(crate) async fn probe(member: &Member, data_dir: &Path) -> bool {
    let Ok((client, _)) = resources::api_client(member, &Layout::new(data_dir)) else { return false };
    // The first attempt may only find out that its server is gone.
    reaches(&client, &member.name).await || reaches(&client, &member.name).await
}
