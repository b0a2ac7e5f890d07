//! Runs programs: servers beside their native builds, HTTP handlers, an Ingress, and many idle Pods.

mod dormant;
mod http;
mod ingress;
mod languages;
mod sockets;

use crate::control::{Agent, Control};
use crate::network::NO_EVICTION;
use anyhow::bail;
use dhow_client::{Client, Event, Watcher};
use serde_json::{Value as Tree, json};
use std::path::Path;
use std::time::Duration;

pub(crate) use dormant::measure as dormant;
pub(crate) use ingress::measure as ingress;
pub(crate) use languages::http as languages;
pub(crate) use sockets::measure as sockets;

/// When waiting for pods is given up.
const TIMEOUT: Duration = Duration::from_secs(300);

/// The node of these measurements.
const NODE: &str = "bench";

const PODS: &str = "/api/v1/namespaces/default/pods";

pub(crate) fn median(values: &mut [f64]) -> f64 {
    values.sort_unstable_by(f64::total_cmp);
    values[values.len() / 2]
}

/// A control node with one agent, as two processes.
struct Pair {
    agent: Agent,
    client: Client,
    control: Control,
}

impl Pair {
    async fn start(parent: &Path) -> anyhow::Result<Self> {
        let control = Control::start(parent)?;
        let agent = Agent::start_with(&control, NODE, parent, &[NO_EVICTION])?;
        let client = control.client()?;
        Ok(Self { agent, client, control })
    }
}

fn watch(client: &Client, name: &str) -> Watcher {
    client.watch(&format!("{PODS}?fieldSelector=metadata.name%3D{name}"))
}

/// Waits for an event of one object.
async fn until(watcher: &mut Watcher, mut is_it: impl FnMut(&Event) -> bool) -> anyhow::Result<()> {
    let wait = async {
        loop {
            let event = match watcher.next().await {
                Event::Restarted(list) => list.into_iter().next().map(Event::Applied),
                event => Some(event),
            };
            if event.as_ref().is_some_and(&mut is_it) {
                return;
            }
        }
    };
    if tokio::time::timeout(TIMEOUT, wait).await.is_err() {
        bail!("a pod did not reach the expected state within {TIMEOUT:?}");
    }
    Ok(())
}

/// A pod of one container that is never restarted.
fn pod(name: &str, container: Tree) -> Tree {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {"restartPolicy": "Never", "containers": [container]},
    })
}
