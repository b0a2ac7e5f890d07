//! Reports that the API connection of a Site's node keeps ending, as when a load balancer or NAT has a short idle timeout.

use std::time::Duration;

use dhow_api::site::Profile;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::cluster::site;
use crate::status::faults::{Faults, LINK_DEGRADED};

/// Short connections in a row that count as a fault. A rolling restart of five control nodes causes fewer.
const SHORT_MIN: u32 = 6;
/// The heartbeats after which a connection has survived its longest silence, which ends with a ping after 24.
const LASTING_HEARTBEATS: u32 = 30;

/// Raises the fault while it lasts. `connections` changes with each new connection.
pub(crate) async fn report(
    mut connections: watch::Receiver<()>,
    site: watch::Receiver<Option<Profile>>,
    faults: Faults,
) {
    while connections.changed().await.is_ok() {
        let began = Instant::now();
        let mut _fault = None;
        for ended in 1.. {
            let Some(heartbeat) = site.borrow().as_ref().map(site::heartbeat) else { break };
            let lasting = heartbeat * LASTING_HEARTBEATS;
            if !matches!(timeout(lasting, connections.changed()).await, Ok(Ok(()))) {
                break;
            }
            if ended == SHORT_MIN {
                _fault =
                    Some(faults.raise(LINK_DEGRADED, "FrequentReconnects", message(began.elapsed() / ended, lasting)));
            }
        }
    }
}

fn message(every: Duration, lasting: Duration) -> String {
    format!(
        "the connection to the API ends about every {} s, and the reconnections multiply this node's traffic: if the \
         uplink is stable, raise the idle timeout of its load balancer or NAT to {} s",
        every.as_secs().max(1),
        lasting.as_secs()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn only_a_series_of_short_connections_is_a_fault() {
        let profile = Profile::of(&json!({"spec": {"heartbeatInterval": "10s"}}));
        for (site, every_s, connections, is_raised) in [
            (Some(&profile), 50, 7, true),
            (Some(&profile), 50, 6, false),
            (Some(&profile), 301, 20, false),
            (None, 50, 20, false),
        ] {
            let connected = watch::Sender::new(());
            let site = watch::Sender::new(site.cloned());
            let faults = Faults::default();
            let script = async {
                for _ in 0..connections {
                    connected.send_replace(());
                    sleep(Duration::from_secs(every_s)).await;
                }
                let shown = faults.shown();
                assert_eq!(shown.iter().any(|fault| fault.message.contains("every 50 s")), is_raised, "{shown:?}");
                assert_eq!(shown.len(), usize::from(is_raised));
                sleep(Duration::from_secs(300)).await;
                assert_eq!(faults.shown(), []);
            };
            tokio::select! {
                () = report(connected.subscribe(), site.subscribe(), faults.clone()) => unreachable!(),
                () = script => {}
            }
        }
    }
}
