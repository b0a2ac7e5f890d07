//! Requests a scale-up from zero while connections on this node wait for a Service that has no Pods.
//!
//! An event on the Service reports the waiting connections, and the workload's autoscaler acts on it. The event is
//! repeated while they wait, because a newly elected leader has not seen earlier events.

use std::collections::BTreeMap;
use std::time::Duration;

use dhow_api::Tree;
use dhow_client::{Client, PatchType, resource_path};
use dhow_mesh::ServiceId;
use dhow_switch::Switch;
use dhow_tasks::{Stop, now};
use dhow_types::{Chain, NodeName, Time};
use futures_util::future::join_all;
use serde_json::json;
use tokio::time::{Instant, sleep_until};

/// The time between two events about one service.
const REPEAT: Duration = Duration::from_secs(1);
/// What autoscalers look for.
const REASON: &str = "ConnectionWaiting";

/// The event about a service.
struct Call {
    service: ServiceId,
    name: String,
    /// How often it was heard.
    count: u32,
    /// When it was told last, heard or not.
    told: Option<Instant>,
}

/// Tells of all services that connections wait for, until told to stop.
pub(crate) async fn run(switch: Switch, client: Client, node: NodeName, stop: Stop) {
    let mut waiting = switch.waiting();
    let mut calls: BTreeMap<ServiceId, Call> = BTreeMap::new();
    loop {
        let services = waiting.borrow_and_update().clone();
        calls.retain(|service, _| services.contains_key(service));
        let began = Instant::now();
        for service in services.into_keys() {
            calls.entry(service.clone()).or_insert_with(|| Call {
                name: format!("{}.{:x}", service.name, now().as_ms()),
                service,
                count: 0,
                told: None,
            });
        }
        let due = calls.values_mut().filter(|call| call.due().is_none_or(|due| due <= began));
        let told = join_all(due.map(|call| call.tell(&client, &node)));
        if stop.or(told).await.is_none() {
            return;
        }
        let next = calls.values().filter_map(Call::due).min();
        let changed = async {
            tokio::select! {
                changed = waiting.changed() => changed.is_ok(),
                () = sleep_until(next.unwrap_or(began)), if next.is_some() => true,
            }
        };
        if stop.or(changed).await != Some(true) {
            return;
        }
    }
}

impl Call {
    /// When it is to be told again; `None` if it never was.
    fn due(&self) -> Option<Instant> {
        self.told.map(|told| told + REPEAT)
    }

    async fn tell(&mut self, client: &Client, node: &NodeName) {
        let path = |name| resource_path("", "v1", "events", Some(&self.service.namespace), name);
        let count = self.count + 1;
        let at = now();
        let told = if self.count == 0 {
            client.create(&path(None), &event(&self.service, &self.name, node, at)).await
        } else {
            let patch = json!({"count": count, "lastTimestamp": at.to_rfc3339()});
            client.patch(&path(Some(&self.name)), PatchType::Merge, &patch).await
        };
        self.told = Some(Instant::now());
        match told {
            Ok(_) => self.count = count,
            Err(err) => {
                tracing::debug!(err = %Chain(&err), service = %self.service, "requesting a Pod for a Service failed")
            }
        }
    }
}

fn event(service: &ServiceId, name: &str, node: &NodeName, at: Time) -> Tree {
    let at = at.to_rfc3339();
    json!({
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {"name": name, "namespace": &*service.namespace},
        "involvedObject": {
            "kind": "Service", "namespace": &*service.namespace, "name": &*service.name, "apiVersion": "v1",
        },
        "reason": REASON,
        "message": "a connection is waiting for the first Pod",
        "source": {"component": "kubelet", "host": node.as_str()},
        "firstTimestamp": at,
        "lastTimestamp": at,
        "count": 1,
        "type": "Normal",
        "reportingComponent": "kubelet",
        "reportingInstance": node.as_str(),
    })
}
