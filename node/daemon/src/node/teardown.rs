//! The order of a node's shutdown. It also takes place when the node is dropped.

use std::sync::Arc;
use std::time::Duration;

use dhow_files::Lock;
use dhow_switch::NodePorts;
use tokio::runtime::Handle;

use super::TaskGroups;
use super::resources::{ControlPlane, Network};
use crate::pods::Pods;

/// The time limit for the tasks of one group to end.
const STOP_DEADLINE: Duration = Duration::from_secs(5);

/// Stops a node, at the latest when it is dropped. It is empty once the node has stopped.
pub(super) struct Teardown(Option<Running>);

/// The parts of a node that must be stopped.
pub(super) struct Running {
    pub(super) pods: Arc<Pods>,
    pub(super) tasks: TaskGroups,
    pub(super) network: Network,
    /// Keeps its channels open until the tasks that read them have ended.
    pub(super) _control: ControlPlane,
    pub(super) node_ports: Option<NodePorts>,
    pub(super) runtime: Handle,
    /// Keeps other agents out of the data directory until the last task and the last container have ended.
    pub(super) lock: Arc<Lock>,
}

impl Teardown {
    pub(super) fn new(running: Running) -> Self {
        Self(Some(running))
    }

    /// If this future is dropped, the rest happens in the background.
    pub(super) async fn run(mut self) {
        if let Some(running) = &mut self.0 {
            running.stop().await;
        }
        self.0 = None;
    }
}

impl Drop for Teardown {
    fn drop(&mut self) {
        let Some(mut running) = self.0.take() else { return };
        // The node's runtime may be ending too, so the containers and the lock must not depend on it.
        running.tasks.pods.signal();
        running.pods.containers.engine.close(Box::new(running.lock.clone()));
        running.runtime.clone().spawn(dhow_tasks::boxed(async move { running.stop().await }));
    }
}

impl Running {
    /// Each step can be repeated.
    async fn stop(&mut self) {
        let Self { pods, tasks, network, node_ports, .. } = self;
        let began = tokio::time::Instant::now();
        let done = |what| tracing::debug!(what, elapsed = ?began.elapsed(), "stopped");
        // Traffic from outside stops first.
        if let Some(node_ports) = node_ports.take() {
            node_ports.stop().await;
        }
        tasks.ingress.stop(STOP_DEADLINE).await;
        done("node ports");
        // The Pod loop ends before the containers, so that it does not report them as exited.
        tasks.pods.stop(STOP_DEADLINE).await;
        done("pods");
        pods.containers.kill_all().await;
        done("containers");
        let layout = pods.layout.clone();
        let left = pods.sandboxes.known();
        let forget = move || left.iter().for_each(|(uid, pod)| layout.forget_secrets(uid, pod));
        let _done = dhow_tasks::spawn_blocking(forget).await;
        done("secrets");
        tasks.serving.stop(STOP_DEADLINE).await;
        done("serving");
        tasks.background.stop(STOP_DEADLINE).await;
        done("background");
        network.clone().close().await;
        done("network");
    }
}
