//! Moves a client between the servers of a cluster, and keeps it away from those that a restore has replaced.

use crate::ClientError;
use crate::conn::{Client, Connection};
use crate::dial::{Windows, connect, timeout_for};
use crate::target::Server;
use http::{HeaderMap, Method};
use std::time::Duration;
use tokio::sync::watch;

/// The response header with the cluster's generation, which grows with every restore. It is absent before the first.
pub const GENERATION_HEADER: &str = "dhow-generation";

/// Timeout of a server's readiness check. On a slower link, the client moves needlessly, which is harmless.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

impl Client {
    /// The URL of the server that requests go to.
    pub fn current_server(&self) -> String {
        self.choice().servers[0].url.clone()
    }

    /// The number of servers to choose from.
    pub fn server_count(&self) -> usize {
        self.choice().servers.len()
    }

    /// Moves on to the next server, if there is one.
    pub fn fail_over(&self) {
        self.leave(&self.choice().servers[0]);
    }

    pub(crate) fn leave(&self, server: &Server) {
        if self.target_mut().fail_over(server) {
            self.inner.moved.send_replace(());
        }
    }

    /// Leaves the current server unless it is ready. If it does not respond, the requests that wait for it fail.
    pub async fn check_server(&self) {
        if self.server_count() < 2 {
            return;
        }
        let Ok(connection) = self.connection().await else { return };
        let ready = tokio::time::timeout(CHECK_TIMEOUT, self.is_ready(connection.clone())).await;
        if ready != Ok(true) {
            tracing::warn!(server = connection.server.url, "leaving a control node that is not ready");
            self.leave(&connection.server);
        }
        if ready.is_err() {
            connection.task.abort();
        }
    }

    /// Moves to one of the client's servers, if that one is ready.
    pub async fn move_to(&self, url: &str) {
        let choice = self.choice();
        let Some(server) = choice.servers.iter().skip(1).find(|server| server.url == url) else { return };
        let settings = (timeout_for(&choice), Windows::OF_ONE, choice.keep_alive);
        let Ok((sender, task)) = connect(server, choice.tls.clone(), settings).await else { return };
        let trial = Connection { sender, task, server: server.clone(), version: choice.version };
        let ready = tokio::time::timeout(CHECK_TIMEOUT, self.is_ready(trial)).await;
        if ready == Ok(true) && self.target_mut().switch_to(server) {
            self.inner.moved.send_replace(());
        }
    }

    async fn is_ready(&self, connection: Connection) -> bool {
        let response = self.send(connection, Method::GET, "/readyz", "*/*", None).await;
        // A refused certificate is no reason to move: every server would refuse it.
        response.is_ok_and(|response| !response.status().is_server_error())
    }

    /// Refuses the servers of earlier generations from now on.
    pub fn require_generation(&self, generation: u64) {
        self.inner.generation.send_if_modified(|highest| {
            let is_higher = generation > *highest;
            *highest = generation.max(*highest);
            is_higher
        });
    }

    /// The highest generation that a server has reported.
    pub fn generation(&self) -> watch::Receiver<u64> {
        self.inner.generation.subscribe()
    }

    pub(crate) fn check_generation(&self, server: &Server, headers: &HeaderMap) -> Result<(), ClientError> {
        let reported = headers.get(GENERATION_HEADER).and_then(|value| value.to_str().ok()?.parse().ok()).unwrap_or(0);
        let highest = *self.inner.generation.borrow();
        if reported < highest {
            self.leave(server);
            return Err(ClientError::Superseded { server: server.url.clone() });
        }
        if reported > highest {
            self.require_generation(reported);
        }
        Ok(())
    }
}
