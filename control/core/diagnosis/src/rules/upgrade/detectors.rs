//! Tells whether a change between releases affects an object. `docs/changes.yaml` names each function.

use crate::rules::{containers, references, workloads};
use crate::snapshot::Snapshot;
use dhow_api::{Tree, meta, site};
use dhow_replication::REPLICATED_DRIVER;

const NGINX: &str = "nginx.ingress.kubernetes.io/";
const VOLUME_FEATURES: &str = "dhow.dev/volume-features";
/// The address of the cluster's DNS before 0.4, whatever the Service range.
const OLD_DNS: &str = "10.43.0.10";

pub(super) fn reuses_probed_instances(_: &Snapshot, workload: &Tree) -> bool {
    let reuse = meta::annotation(&workload["spec"]["template"], "dhow.dev/http-reuse");
    let is_probed = |one: &Tree| ["livenessProbe", "readinessProbe"].iter().any(|it| one[it]["httpGet"].is_object());
    reuse.is_some_and(|count| count != "1")
        && meta::list(workload, "spec.template.spec.containers").iter().any(is_probed)
}

pub(super) fn names_former_dns(cluster: &Snapshot, workload: &Tree) -> bool {
    let api = cluster.get("Service", "default", "kubernetes").map(|api| meta::text(api, "spec.clusterIP"));
    api.is_some_and(|ip| ip != "10.43.0.1")
        && meta::list(workload, "spec.template.spec.dnsConfig.nameservers").contains(&OLD_DNS.into())
}

pub(super) fn guards_rewritten_paths(_: &Snapshot, ingress: &Tree) -> bool {
    let has = |names: &[&str]| names.iter().any(|name| meta::annotation(ingress, &format!("{NGINX}{name}")).is_some());
    has(&["use-regex", "rewrite-target"])
        && has(&["auth-url", "auth-type", "whitelist-source-range", "allowlist-source-range", "denylist-source-range"])
}

pub(super) fn shares_port_with_gateway(cluster: &Snapshot, service: &Tree) -> bool {
    let mut listeners = cluster.all("Gateway").flat_map(|gateway| meta::list(gateway, "spec.listeners"));
    let is_own = |listener: &Tree| meta::list(service, "spec.ports").iter().any(|one| one["port"] == listener["port"]);
    service["spec"]["type"] == "LoadBalancer" && listeners.any(is_own)
}

pub(super) fn has_enforced_size(cluster: &Snapshot, claim: &Tree) -> bool {
    class_of(cluster, claim).is_some_and(|class| class["parameters"]["enforceSize"] == "true")
}

pub(super) fn has_waves(_: &Snapshot, set: &Tree) -> bool {
    meta::annotation(set, dhow_fleet::waves::ENABLED).is_some_and(|waves| waves != "false")
}

pub(super) fn has_default_volume(_: &Snapshot, workload: &Tree) -> bool {
    meta::list(workloads::template(workload), "spec.volumes").iter().any(|volume| volume["name"] == "default")
}

pub(super) fn names_mqtt_broker(_: &Snapshot, workload: &Tree) -> bool {
    variables(workload).any(|one| matches!(meta::text(one, "value").split_once("://"), Some(("mqtt" | "mqtts", _))))
}

pub(super) fn has_configuration_in_waves(cluster: &Snapshot, set: &Tree) -> bool {
    has_waves(cluster, set) && references::required(workloads::template(set)).next().is_some()
}

pub(super) fn updates_nodes_without_site(cluster: &Snapshot, rollout: &Tree) -> bool {
    let has_two_without_site = cluster.all("Node").filter(|node| site::of_node(node).is_none()).nth(1).is_some();
    has_two_without_site && (meta::kind(rollout) == "AgentUpdate" || has_waves(cluster, rollout))
}

pub(super) fn may_reach_small_agent(cluster: &Snapshot, claim: &Tree) -> bool {
    let is_unrestricted =
        |class: &Tree| class["provisioner"] == REPLICATED_DRIVER && class["parameters"]["nodeSelector"].is_null();
    let is_small = |node: &Tree| {
        !meta::annotation(node, VOLUME_FEATURES).unwrap_or_default().split(',').any(|it| it == "replication")
    };
    class_of(cluster, claim).is_some_and(is_unrestricted) && cluster.all("Node").any(is_small)
}

pub(super) fn scales_by_requests(_: &Snapshot, scaler: &Tree) -> bool {
    let mut names = meta::list(scaler, "spec.metrics").iter().map(|one| meta::text(one, "pods.metric.name"));
    names.any(|name| matches!(name, "http_requests_per_second" | "http_requests_in_flight"))
}

/// `_start` and `run` name `main`, which earlier releases ran too.
pub(super) fn names_function(_: &Snapshot, workload: &Tree) -> bool {
    let files = specs(workload).filter_map(|one| one["command"][0].as_str());
    let mut functions = files.filter_map(|file| file.split_once(".wasm#"));
    functions.any(|(_, function)| !matches!(function, "_start" | "run"))
}

pub(super) fn retains_components(_: &Snapshot, workload: &Tree) -> bool {
    let has_value = |one: &Tree| !meta::text(one, "value").is_empty() || one["valueFrom"].is_object();
    variables(workload).any(|one| one["name"] == "SPIN_COMPONENTS_TO_RETAIN" && has_value(one))
}

pub(super) fn has_rollout_steps(_: &Snapshot, deployment: &Tree) -> bool {
    meta::annotation(deployment, "dhow.dev/rollout-steps").is_some()
}

pub(super) fn pulls_tag_in_waves(cluster: &Snapshot, set: &Tree) -> bool {
    let follows_tag = |one: &Tree| {
        let image = meta::text(one, "image");
        one["imagePullPolicy"] == "Always" && !image.contains('@') && !image.starts_with("file://")
    };
    has_waves(cluster, set) && specs(set).any(follows_tag)
}

fn class_of<'a>(cluster: &'a Snapshot, claim: &Tree) -> Option<&'a Tree> {
    cluster.get("StorageClass", "", meta::text(claim, "spec.storageClassName"))
}

fn specs(workload: &Tree) -> impl Iterator<Item = &Tree> {
    containers::specs(workloads::template(workload))
}

fn variables(workload: &Tree) -> impl Iterator<Item = &Tree> {
    specs(workload).flat_map(|one| meta::list(one, "env"))
}
