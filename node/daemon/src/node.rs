//! The running node: its public interface and the order of its shutdown.

mod own_ports;
mod resources;
mod restart;
mod revocation;
mod start_up;
mod wiring;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dhow_files::Lock;
use dhow_switch::NodePorts;
use dhow_tasks::Tasks;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use crate::config::Config;
use crate::config::options::StartOptions;
use crate::error::NodeError;
use crate::layout::Layout;
use crate::logs::LogConfig;
use crate::pods::Pods;
use crate::pods::runner::{Drain, StopStep};
use crate::state::NodeWatch;
use crate::update::contact::reaches;
use crate::volumes::shares::Shares;
use resources::{ControlPlane, Network};
use revocation::Revocation;

/// The longest time that [`Node::stop`] gives a container to exit: the default grace period of a Pod.
pub const SHUTDOWN_GRACE: Duration = Duration::from_secs(30);
/// Added to the grace period: a container gets two seconds even if its hook has used up all of it.
const KILL_WAIT: Duration = Duration::from_secs(3);
/// Timeout for a stopping node's last status writes, in case no control node is reachable.
const STATUS_WAIT: Duration = Duration::from_secs(2);
/// The same at a restart, while new connections wait. The next process writes the rest from the saved exits.
const RESTART_STATUS_WAIT: Duration = Duration::from_millis(400);
/// How long the tasks of one group may take to end.
const STOP_DEADLINE: Duration = Duration::from_secs(5);

/// A running node agent. Call [`stop`](Self::stop) to shut it down in order.
pub struct Node {
    pods: Arc<Pods>,
    tasks: TaskGroups,
    network: Network,
    /// Keeps its channels open until the tasks that read them have ended.
    control: ControlPlane,
    node_ports: Option<NodePorts>,
    metrics: Option<SocketAddr>,
    proxy: Option<SocketAddr>,
    /// True while the Node's status says that it is ready.
    ready: watch::Receiver<bool>,
    revocation: Revocation,
    /// Keeps other agents out of the data directory until the last task has ended.
    lock: Lock,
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
    /// Starts a node on the current Tokio runtime.
    ///
    /// Returns without waiting for the cluster. The node registers and runs its Pods in the background, and keeps
    /// retrying while no control node is reachable. Use [`ready`](Self::ready) to wait for it.
    ///
    /// # Errors
    ///
    /// Fails if a setting is invalid, or the data directory or a socket cannot be opened.
    pub fn start(config: Config) -> BoxFuture<'static, Result<Node, NodeError>> {
        Self::start_with_logs(config, LogConfig::default())
    }

    /// Starts the agent as [`start`](Self::start) does, and lets it retain or export container logs.
    pub fn start_with_logs(config: Config, logs: LogConfig) -> BoxFuture<'static, Result<Node, NodeError>> {
        Self::start_with_shares(config, logs, Shares::default())
    }

    /// Starts the agent as [`start_with_logs`](Self::start_with_logs) does, and lets it mount volumes from shares.
    pub fn start_with_shares(
        config: Config,
        logs: LogConfig,
        shares: Shares,
    ) -> BoxFuture<'static, Result<Node, NodeError>> {
        Self::start_with(config, StartOptions { logs, shares, ..StartOptions::default() })
    }

    /// Starts the agent as [`start`](Self::start) does, with further options.
    // Boxed, because a future is compiled in the crate that polls it: the caller would compile the whole agent.
    #[inline(never)]
    pub fn start_with(config: Config, options: StartOptions) -> BoxFuture<'static, Result<Node, NodeError>> {
        if !dhow_heap::is_installed() {
            tracing::warn!(
                "handles and buffers do not count toward memory limits; make `dhow_node::Allocator` the global allocator"
            );
        }
        Box::pin(start_up::start(config, options))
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
        self.pods.states.watch(self.control.nodes.links())
    }

    /// Returns the address of the metrics listener, if [`Config::metrics_address`] is set.
    pub fn metrics_addr(&self) -> Option<SocketAddr> {
        self.metrics
    }

    /// Returns the address of the local proxy, if [`Config::proxy_address`] is set.
    pub fn proxy_addr(&self) -> Option<SocketAddr> {
        self.proxy
    }

    /// Lets this node's Pods reach these TCP ports of the machine's loopback as `host.dhow.internal`.
    pub fn allow_loopback_ports(&self, ports: &[u16]) {
        self.network.switch.allow_loopback_ports(ports);
    }

    /// For a starter's probe: returns whether this binary reaches a control node as this node. It starts nothing.
    #[doc(hidden)]
    pub async fn probe(config: &Config) -> bool {
        let Ok((client, _)) = resources::api_client(config, &Layout::new(&config.data_dir)) else { return false };
        // The first attempt may only find out that its server is gone.
        reaches(&client, &config.name).await || reaches(&client, &config.name).await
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
        let Node { pods, tasks, network, node_ports, lock, .. } = self;
        let began = tokio::time::Instant::now();
        let done = |what| tracing::debug!(what, elapsed = ?began.elapsed(), "stopped");
        // Traffic from outside stops first.
        if let Some(node_ports) = node_ports {
            node_ports.stop().await;
        }
        tasks.ingress.stop(STOP_DEADLINE).await;
        done("node ports");
        // The Pod loop ends before the containers, so that it does not report them as exited.
        tasks.pods.stop(STOP_DEADLINE).await;
        done("pods");
        pods.containers.kill_all().await;
        done("containers");
        let (layout, left) = (pods.layout.clone(), pods.sandboxes.known());
        let forget = move || left.iter().for_each(|(uid, pod)| layout.forget_secrets(uid, pod));
        let _done = dhow_tasks::spawn_blocking(forget).await;
        done("secrets");
        tasks.serving.stop(STOP_DEADLINE).await;
        done("serving");
        tasks.background.stop(STOP_DEADLINE).await;
        done("background");
        network.close().await;
        done("network");
        drop(lock);
    }
}
