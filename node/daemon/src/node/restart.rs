//! The steps of a restart that precede the ordinary stop.
//!
//! | step | new connections | limit |
//! |---|---|---|
//! | the next binary compiles the programs | are served | the caller's |
//! | slow Pods stop, hooks run, running requests finish, held connections reach their Pods | are served | the grace period |
//! | the last requests finish | wait for the next process | [`LAST_REQUESTS_MAX`] |

use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

use dhow_engine::Container;
use dhow_switch::Waiting;
use futures_util::future::{BoxFuture, join};
use tokio::time::{sleep, timeout};

use super::Node;
use crate::code::compiled;
use crate::pods::runner::{Drain, StopStep};
use crate::update::LAST_REQUESTS_MAX;

/// The time in which connections that were just accepted reach their Pods, and the Ingress proxy closes idle ones.
const ARRIVAL: Duration = Duration::from_millis(300);
/// The interval at which containers and the switch are checked for requests.
const SERVING_CHECK: Duration = Duration::from_millis(10);

impl Node {
    /// For the `dhow` binary: caches the code that `binary`, which runs next, needs for this node's Pods.
    #[doc(hidden)]
    pub fn compile_for<'a>(&'a self, binary: &'a Path) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async {
            compiled::prepare_for(&self.pods.containers.engine, &self.pods.sandboxes.images(), binary).await
        })
    }

    /// For the `dhow` binary: does the slow part of a stop while the node still serves.
    #[doc(hidden)]
    pub fn stop_slow_pods(&self, grace: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let switch = &self.network.switch;
            let slow_pods = async {
                // A starting server looks like a worker until it listens. The other half of the time is for the hooks.
                let _in_time = timeout(grace / 2, self.held_connections_end()).await;
                self.begin_stop_step(StopStep::SlowPods, grace);
                self.pods.drain.subscribe().wait_for(|reached| *reached >= Drain::SlowPodsEnded).await.is_ok()
            };
            let running_requests = async {
                let mut serving = self.serving_containers();
                switch.mark_forwarded_requests();
                while !serving.is_empty() || switch.forwards_marked_requests() {
                    sleep(SERVING_CHECK).await;
                    serving.retain(|container| container.clients().is_serving());
                }
            };
            let all = async {
                join(slow_pods, running_requests).await;
                self.held_connections_end().await;
            };
            if timeout(grace, all).await.is_err() {
                tracing::info!("restarting without waiting any longer for slow Pods and requests");
            }
        })
    }

    /// For the `dhow` binary: stops accepting connections, waits for the last requests, and returns the listening
    /// sockets for the next process. The node must be stopped afterwards.
    #[doc(hidden)]
    pub fn hand_over(&self, grace: Duration) -> BoxFuture<'_, Vec<OwnedFd>> {
        Box::pin(async move {
            let sockets = self.network.switch.hand_over();
            self.begin_stop_step(StopStep::Withdraw, grace);
            let last_requests = async {
                sleep(ARRIVAL).await;
                while self.network.switch.forwards_requests() || !self.serving_containers().is_empty() {
                    sleep(SERVING_CHECK).await;
                }
            };
            if timeout(LAST_REQUESTS_MAX.min(grace), last_requests).await.is_err() {
                tracing::info!("restarting without waiting any longer for the last requests");
            }
            sockets
        })
    }

    /// Waits until no connection waits for a Pod to start.
    async fn held_connections_end(&self) {
        self.network.switch.waiting().wait_for(Waiting::is_empty).await.map(drop).expect("the switch holds the sender");
    }

    fn serving_containers(&self) -> Vec<Container> {
        let running = self.pods.sandboxes.awake().into_iter().flat_map(|pod| pod.running);
        running.map(|(_, running)| running.container).filter(|container| container.clients().is_serving()).collect()
    }
}
