//! Moves a client between the servers of a cluster, and keeps it away from those that a restore has replaced.

use crate::ClientError;
use crate::conn::{Client, Connection};
use crate::dial::{Windows, connect};
use crate::target::Server;
use futures_util::future::BoxFuture;
use http::{HeaderMap, Method};
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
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
    ///
    /// A client with a [`KeepAlive`](crate::KeepAlive) also checks its only server, because its pings would take minutes
    /// to reveal a dead connection. It waits while data arrives: on a slow link, the response may follow an image.
    pub fn check_server(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let silence = self.choice().keep_alive.map(|slow| slow.silence);
            let has_choice = self.server_count() > 1;
            if !has_choice && silence.is_none() {
                return;
            }
            let Ok(connection) = self.connection().await else { return };
            let check = self.is_ready(connection.clone());
            let ready = match silence {
                Some(silence) => unless_silent(check, &connection.received, silence).await,
                None => tokio::time::timeout(CHECK_TIMEOUT, check).await.ok(),
            };
            if has_choice && ready != Some(true) {
                tracing::warn!(server = connection.server.url, "leaving a control node that is not ready");
                self.leave(&connection.server);
            }
            if ready.is_none() {
                connection.task.abort();
            }
        })
    }

    /// Moves to one of the client's servers, if that one is ready.
    pub fn move_to<'a>(&'a self, url: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let choice = self.choice();
            let Some(server) = choice.servers.iter().skip(1).find(|server| server.url == url) else { return };
            let Ok(trial) = connect(server, &choice, Windows::OF_ONE, self.inner.profile.as_deref()).await else {
                return;
            };
            let ready = tokio::time::timeout(CHECK_TIMEOUT, self.is_ready(trial)).await;
            if ready == Ok(true) && self.target_mut().switch_to(server) {
                self.inner.moved.send_replace(());
            }
        })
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

/// Runs `work`, but gives up when `received` has not changed in a period of `silence`.
async fn unless_silent<T>(work: impl Future<Output = T>, received: &AtomicUsize, silence: Duration) -> Option<T> {
    let mut work = pin!(work);
    loop {
        let before = received.load(Ordering::Relaxed);
        let done = tokio::time::timeout(silence, &mut work).await.ok();
        if done.is_some() || received.load(Ordering::Relaxed) == before {
            return done;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_check_outlasts_a_download_but_not_a_silence() {
        for (download_s, expected) in [(100, Some(())), (50, None), (0, None)] {
            let received = AtomicUsize::new(0);
            let response = async {
                for second in 0..100 {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    received.fetch_add(usize::from(second < download_s), Ordering::Relaxed);
                }
            };
            assert_eq!(unless_silent(response, &received, Duration::from_secs(15)).await, expected, "{download_s}");
        }
    }
}
