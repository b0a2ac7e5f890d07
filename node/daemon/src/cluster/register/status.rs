//! Builds and writes the status of the Node.

use std::time::Duration;

use dhow_agent::heartbeat::{Conditions, Status};
use dhow_api::Tree;
use dhow_client::{ClientError, Method, refusal};
use dhow_health::start::AGENT_STOPPED;
use dhow_image::Store;
use dhow_tasks::now;
use dhow_types::{Chain, ColdSort, Time, clocks};
use serde_json::json;

use super::{NO_BODY, ONLY_METADATA, OS, Registration, arch};
use crate::accounting::host;
use crate::address::both_addresses;
use crate::status::faults;
use crate::volumes::features;

/// Timeout for recording the agent's stop, which it delays.
const STOP_REPORT_MAX: Duration = Duration::from_secs(1);
/// Maximum images in the status. The largest are listed.
const IMAGES_MAX: usize = 50;

impl Registration {
    /// Changes only the reason of `Ready`. Another status would taint the node and withdraw its addresses, even for a
    /// restart of one second.
    pub(super) async fn report_stop(&self) {
        let ready = json!({
            "type": "Ready", "reason": AGENT_STOPPED, "message": "dhow agent was stopped",
            "lastHeartbeatTime": now().to_rfc3339(),
        });
        match tokio::time::timeout(STOP_REPORT_MAX, self.patch_status(json!({"conditions": [ready]}))).await {
            Ok(Ok(())) => {}
            Ok(Err(err)) => tracing::info!(err = %Chain(&err), "stopping without recording it on the Node"),
            Err(_) => tracing::info!("stopping without recording it on the Node: no control node has answered"),
        }
    }

    pub(super) async fn write_status(&self, status: &Status) -> Result<(), ClientError> {
        let mut tree = self.status(status.conditions, status.pods, now());
        if let Some(conditions) = tree["conditions"].as_array_mut() {
            // Tools expect `Ready` to be the last.
            conditions.splice(..0, faults::patch(&status.faults, now()));
        }
        self.patch_status(tree).await
    }

    async fn patch_status(&self, status: Tree) -> Result<(), ClientError> {
        let path = format!("{}/status{NO_BODY}", self.path());
        let body = Some(("application/strategic-merge-patch+json", json!({"status": status}).to_string().into()));
        let response = self.client.request(Method::PATCH, &path, ONLY_METADATA, body).await?;
        if response.status.is_success() { Ok(()) } else { Err(refusal(response.status.as_u16(), &response.body)) }
    }

    fn status(&self, conditions: Conditions, pods: u64, now: Time) -> Tree {
        let condition = |name: &str, holds: bool, since: Time, (reason, message): (&str, &str)| {
            let status = if holds { "True" } else { "False" };
            json!({
                "type": name, "status": status, "reason": reason, "message": message,
                "lastHeartbeatTime": now.to_rfc3339(), "lastTransitionTime": since.to_rfc3339(),
            })
        };
        let Conditions { is_reachable, ready_since, pressure, memory_since, disk_since, skew_ms, clock_since } =
            conditions;
        let c = &self.capacity;
        let resources = |memory: u64, pods: u64| {
            let mut resources = json!({
                "cpu": if c.cpu_m.is_multiple_of(1000) { (c.cpu_m / 1000).to_string() } else { format!("{}m", c.cpu_m) },
                "memory": format!("{}Ki", memory / 1024),
                "ephemeral-storage": format!("{}Ki", c.storage / 1024),
                "pods": pods.to_string(),
            });
            for (name, count) in &c.extended {
                resources[name] = json!(count.map(|count| count.to_string()));
            }
            resources
        };
        let quic = *self.quic.borrow();
        let ready = ready_words(is_reachable);
        let clock = clock_words(skew_ms);
        let ready = (ready.0, ready.1 + &self.disconnection.suffix());
        let addresses =
            both_addresses(quic.ip()).iter().map(|ip| json!({"type": "InternalIP", "address": ip.to_string()}));
        // The list merges by type, of which two addresses may have one.
        let addresses = [json!({"$patch": "replace"})].into_iter().chain(addresses);
        let addresses: Vec<Tree> =
            addresses.chain([json!({"type": "Hostname", "address": self.node.as_str()})]).collect();
        let runtime = format!("wasmtime://{}{}", dhow_engine::RUNTIME_VERSION, features::RUNTIME_SUFFIX);
        let read = |path: &str| std::fs::read_to_string(path).map(|t| t.trim().to_owned()).unwrap_or_default();
        json!({
            "capacity": resources(c.memory, c.pods.pods),
            "allocatable": resources(c.allocatable_memory(), pods),
            "conditions": [
                condition("MemoryPressure", pressure.memory, memory_since, memory_words(pressure.memory)),
                condition("DiskPressure", pressure.disk, disk_since, disk_words(pressure.disk)),
                condition(
                    "PIDPressure",
                    false,
                    ready_since,
                    ("KubeletHasSufficientPID", "dhow agent has sufficient PID available"),
                ),
                condition("ClockSkew", skew_ms.is_some(), clock_since, (clock.0, &clock.1)),
                condition("Ready", is_reachable, ready_since, (ready.0, &ready.1)),
            ],
            "addresses": addresses,
            "images": node_images(&self.images),
            "nodeInfo": {
                "machineID": read("/etc/machine-id"),
                "systemUUID": read("/etc/machine-id"),
                "bootID": host::boot_id(),
                "kernelVersion": read("/proc/sys/kernel/osrelease"),
                "osImage": "Dhow",
                "containerRuntimeVersion": runtime,
                "kubeletVersion": dhow_metrics::process::git_version(),
                "kubeProxyVersion": "",
                "operatingSystem": OS,
                "architecture": arch(std::env::consts::ARCH),
            },
        })
    }
}

fn ready_words(reachable: bool) -> (&'static str, String) {
    if reachable {
        return ("KubeletReady", "dhow agent is ready".to_owned());
    }
    let why = "the agent has no link to a control node over UDP or TCP: check the firewalls and load balancers";
    ("KubeletNotReady", why.to_owned())
}

fn clock_words(skew_ms: Option<i64>) -> (&'static str, String) {
    match skew_ms.map(clocks::describe) {
        Some(offset) => ("ClockDiffers", format!("the node's clock is {offset} the control node's: check NTP on both")),
        None => ("ClockInSync", "the node's clock agrees with the control node's".to_owned()),
    }
}

fn memory_words(pressed: bool) -> (&'static str, &'static str) {
    match pressed {
        true => ("KubeletHasInsufficientMemory", "dhow agent has insufficient memory available"),
        false => ("KubeletHasSufficientMemory", "dhow agent has sufficient memory available"),
    }
}

fn disk_words(pressed: bool) -> (&'static str, &'static str) {
    match pressed {
        true => ("KubeletHasDiskPressure", "dhow agent has disk pressure"),
        false => ("KubeletHasNoDiskPressure", "dhow agent has no disk pressure"),
    }
}

/// `status.images` of the node.
fn node_images(store: &Store) -> Tree {
    let mut images = store.images();
    images.cold_sort_by(|a, b| b.size.cmp(&a.size).then_with(|| a.names.cmp(&b.names)));
    images.truncate(IMAGES_MAX);
    let told = images.into_iter().map(|image| {
        // As a kubelet: by digest first.
        let (mut names, tags): (Vec<_>, Vec<_>) = image.names.into_iter().partition(|name| name.contains('@'));
        names.extend(tags);
        json!({"names": names, "sizeBytes": image.size})
    });
    told.collect()
}
