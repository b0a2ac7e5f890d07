//! Tells the control nodes of this node's MQTT sessions, and passes their decisions on to the Pods that are deleted.

use std::path::{Path, PathBuf};
use std::time::Duration;

use dhow_agent::k8s::Pod;
use dhow_client::{Client, ClientError, PatchType, resource_path};
use dhow_engine::{Container, Departure, SavedSubscriptions};
use dhow_health::mqtt::{self, DEPARTURE, SESSIONS, Session, State};
use dhow_tasks::spawn_blocking;
use dhow_types::{Chain, NodeName, Uid};
use serde_json::json;
use tokio::time::Instant;

use super::stranded::{directories, is_reported};
use crate::containers::Containers;
use crate::sandbox::Sandboxes;

/// The time between scans. A Pod that is deleted before its session is reported waits for this.
const SCAN_EVERY: Duration = Duration::from_secs(5);
/// The wait after a failed report.
const RETRY_AFTER: Duration = Duration::from_secs(30);
/// The end of a grace period that is kept for leaving. A shorter period is halved.
const LEAVING_MAX: Duration = Duration::from_secs(10);

/// Reports each change, and again after each loss of contact, because the control nodes may have been restored.
pub(super) async fn report(containers: &Containers, client: &Client, node: &NodeName) {
    let mut contact = containers.last_known.contact();
    let mut reported = None;
    loop {
        tokio::time::sleep(SCAN_EVERY).await;
        if contact.has_changed().unwrap_or_default() {
            reported = None;
        }
        if contact.borrow_and_update().is_disconnected() {
            continue;
        }
        let Some(json) = current(containers).await.filter(|json| reported.as_ref() != Some(json)) else { continue };
        match send(client, node, &json).await {
            Ok(()) => reported = Some(json),
            Err(err) => {
                tracing::warn!(err = %Chain(&err), "reporting the MQTT sessions failed");
                tokio::time::sleep(RETRY_AFTER).await;
            }
        }
    }
}

/// Whether a Pod's end may have changed a shared subscription.
pub(crate) fn is_leaving(pod: &Pod) -> bool {
    decision(pod).is_some_and(|departure| departure != Departure::Stays)
}

/// Reports the sessions before a Pod that [`is_leaving`] is gone. After a drain, the node may be switched off at once.
pub(crate) async fn report_now(containers: &Containers, client: &Client, node: &NodeName) {
    let Some(json) = current(containers).await else { return };
    if !matches!(tokio::time::timeout(SCAN_EVERY, send(client, node, &json)).await, Ok(Ok(()))) {
        tracing::debug!("reporting the MQTT sessions before a Pod's deletion failed");
    }
}

async fn current(containers: &Containers) -> Option<String> {
    let root = containers.layout.mqtt();
    let sessions = spawn_blocking(move || scan(root)).await.ok()?;
    (!sessions.is_empty()).then(|| mqtt::to_json(sessions))
}

async fn send(client: &Client, node: &NodeName, json: &str) -> Result<(), ClientError> {
    let path = resource_path("", "v1", "nodes", None, Some(node.as_str()));
    let patch = json!({"metadata": {"annotations": {SESSIONS: json}}});
    client.patch(&path, PatchType::Merge, &patch).await.map(drop)
}

/// Blocks.
fn scan(root: PathBuf) -> Vec<Session> {
    let read = |dir: &Path| {
        let SavedSubscriptions { client_id, count, is_shared, saved_ms } = SavedSubscriptions::read(dir)?;
        let mut names = dir.iter().rev().map(|name| name.to_string_lossy().into_owned());
        let [container, workload, kind, namespace] = [names.next()?, names.next()?, names.next()?, names.next()?];
        let state = match is_shared {
            true => State::Shared,
            false if count == 0 || is_reported(dir) => State::Ended,
            false => State::Own,
        };
        Some(Session { id: client_id, namespace, kind, workload, container, state, saved: saved_ms })
    };
    directories(root).iter().filter_map(|dir| read(dir)).collect()
}

/// Tells a container that is about to get the stop request whether its Pod is leaving.
pub(crate) fn begin_departure(pod: &Pod, container: &Container, grace: Duration) {
    if pod.metadata.deletion_timestamp.is_some() {
        let until = Instant::now() + (grace - LEAVING_MAX.min(grace / 2));
        container.depart(decision(pod).unwrap_or(Departure::Undecided { until }));
    }
}

/// Passes a decision on that has arrived since.
pub(crate) fn follow_departure(sandboxes: &Sandboxes, uid: &Uid, pod: &Pod) {
    if let Some(departure) = decision(pod) {
        sandboxes.with(uid, |sandbox| sandbox.running.values().for_each(|it| it.container.depart(departure)));
    }
}

fn decision(pod: &Pod) -> Option<Departure> {
    pod.metadata.deletion_timestamp.as_ref()?;
    Some(match mqtt::Departure::parse(pod.metadata.annotations.as_ref()?.get(DEPARTURE)?)? {
        mqtt::Departure::Kept => Departure::Stays,
        mqtt::Departure::Replaced => Departure::Replaced,
        mqtt::Departure::Removed => Departure::Removed,
    })
}
