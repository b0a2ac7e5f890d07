//! Objects of an older cluster that an upgrade to this release affects, and devices whose upgrade is incomplete.
//! `docs/upgrade.md` has the same list.

use super::control::{release, releases};
use super::{containers, references, workloads};
use crate::findings::Findings;
use crate::report::{Problem, Ref};
use crate::snapshot::Snapshot;
use crate::text::{count, some};
use dhow_api::{Tree, meta, site};
use dhow_fleet::Report;
use dhow_replication::REPLICATED_DRIVER;
use std::collections::BTreeSet;

struct Change {
    /// The first release with the change.
    since: (u32, u32),
    kinds: &'static [&'static str],
    affects: fn(&Snapshot, &Tree) -> bool,
    effect: &'static str,
    next: &'static str,
}

const SERVERS: &[&str] = &["Deployment", "StatefulSet", "DaemonSet"];
const NGINX: &str = "nginx.ingress.kubernetes.io/";
const VOLUME_FEATURES: &str = "dhow.dev/volume-features";
/// The address of the cluster's DNS before 0.4, whatever the Service range.
const OLD_DNS: &str = "10.43.0.10";

const CHANGES: &[Change] = &[
    Change {
        since: (0, 4),
        kinds: SERVERS,
        affects: |_, workload| {
            let reuse = meta::annotation(&workload["spec"]["template"], "dhow.dev/http-reuse");
            let is_probed =
                |one: &Tree| ["livenessProbe", "readinessProbe"].iter().any(|it| one[it]["httpGet"].is_object());
            reuse.is_some_and(|count| count != "1")
                && meta::list(workload, "spec.template.spec.containers").iter().any(is_probed)
        },
        effect: "Probes no longer keep a reused instance, so it loses its memory 15 s after the last client's request.",
        next: "Keep state that must last in a key-value store or a database.",
    },
    Change {
        since: (0, 4),
        kinds: SERVERS,
        affects: |cluster, workload| {
            let api = cluster.get("Service", "default", "kubernetes").map(|api| meta::text(api, "spec.clusterIP"));
            api.is_some_and(|ip| ip != "10.43.0.1")
                && meta::list(workload, "spec.template.spec.dnsConfig.nameservers").contains(&OLD_DNS.into())
        },
        effect: "The cluster's DNS moves from 10.43.0.10 to the tenth address of the Service range.",
        next: "Change the address in `dnsConfig`, and in network policies.",
    },
    Change {
        since: (0, 4),
        kinds: &["Ingress"],
        affects: |_, ingress| {
            let has = |names: &[&str]| {
                names.iter().any(|name| meta::annotation(ingress, &format!("{NGINX}{name}")).is_some())
            };
            has(&["use-regex", "rewrite-target"])
                && has(&[
                    "auth-url",
                    "auth-type",
                    "whitelist-source-range",
                    "allowlist-source-range",
                    "denylist-source-range",
                ])
        },
        effect: "Its plain paths become regular expressions, so its access rules apply to more requests.",
        next: "Check that no public path starts with one of its paths.",
    },
    Change {
        since: (0, 4),
        kinds: &["Service"],
        affects: |cluster, service| {
            let mut listeners = cluster.all("Gateway").flat_map(|gateway| meta::list(gateway, "spec.listeners"));
            let is_own =
                |listener: &Tree| meta::list(service, "spec.ports").iter().any(|one| one["port"] == listener["port"]);
            service["spec"]["type"] == "LoadBalancer" && listeners.any(is_own)
        },
        effect: "A Gateway uses the same port, and the older of the two gets it.",
        next: "Choose another port for one of them.",
    },
    Change {
        since: (0, 4),
        kinds: &["PersistentVolumeClaim"],
        affects: |cluster, claim| {
            let class = cluster.get("StorageClass", "", meta::text(claim, "spec.storageClassName"));
            class.is_some_and(|class| class["parameters"]["enforceSize"] == "true")
        },
        effect: "Directories count toward its enforced size.",
        next: "Expand the claim if it is almost full.",
    },
    Change {
        since: (0, 5),
        kinds: &["DaemonSet"],
        affects: |_, set| has_waves(set),
        effect: "The nodes of a Site update a pause apart, and `helm rollback` no longer skips the waves.",
        next: "After the upgrade, run `dhow rollout restart` once, so that its Pods get their own configuration.",
    },
    Change {
        since: (0, 6),
        kinds: &["Deployment", "StatefulSet", "DaemonSet", "CronJob"],
        affects: |_, workload| {
            meta::list(workloads::template(workload), "spec.volumes").iter().any(|volume| volume["name"] == "default")
        },
        effect: "If it uses SQLite from Python or through `dhow:sqlite`, foreign keys are no longer enforced by default.",
        next: "Before the upgrade, run `PRAGMA foreign_keys = ON` on each connection. Django and Spin applications need no change.",
    },
    Change {
        since: (0, 6),
        kinds: SERVERS,
        affects: |_, workload| {
            let mut variables = containers::specs(workloads::template(workload)).flat_map(|one| meta::list(one, "env"));
            variables.any(|one| matches!(meta::text(one, "value").split_once("://"), Some(("mqtt" | "mqtts", _))))
        },
        effect: "A failing MQTT message holds up later ones for 75 s, and a publisher shares its trigger's connection or resumes its session.",
        next: "Check that the broker can queue 75 s of messages, and that the trigger's client ID may publish.",
    },
    Change {
        since: (0, 6),
        kinds: &["DaemonSet"],
        affects: |_, set| has_waves(set) && references::required(workloads::template(set)).next().is_some(),
        effect: "A change to its ConfigMaps or Secrets replaces its Pods in waves.",
        next: "Give the annotation `dhow.dev/waves: \"false\"` to each object that must reach running Pods at once.",
    },
    Change {
        since: (0, 6),
        kinds: &["DaemonSet", "AgentUpdate"],
        affects: |cluster, rollout| {
            let has_two_without_site =
                cluster.all("Node").filter(|node| site::of_node(node).is_none()).nth(1).is_some();
            has_two_without_site && (meta::kind(rollout) == "AgentUpdate" || has_waves(rollout))
        },
        effect: "The nodes without a Site are updated one at a time, with a pause between them.",
        next: "To go faster, raise the rollout's `nodesPerSite`.",
    },
    Change {
        since: (0, 6),
        kinds: &["PersistentVolumeClaim"],
        affects: |cluster, claim| {
            let class = cluster.get("StorageClass", "", meta::text(claim, "spec.storageClassName"));
            let is_small = |node: &Tree| {
                !meta::annotation(node, VOLUME_FEATURES).unwrap_or_default().split(',').any(|it| it == "replication")
            };
            class.is_some_and(|it| it["provisioner"] == REPLICATED_DRIVER && it["parameters"]["nodeSelector"].is_null())
                && cluster.all("Node").any(is_small)
        },
        effect: "An upgraded small agent can get a copy of it.",
        next: "Taint the devices that must hold no copies.",
    },
    Change {
        since: (0, 6),
        kinds: &["HorizontalPodAutoscaler"],
        affects: |_, scaler| {
            let mut names = meta::list(scaler, "spec.metrics").iter().map(|one| meta::text(one, "pods.metric.name"));
            names.any(|name| matches!(name, "http_requests_per_second" | "http_requests_in_flight"))
        },
        effect: "If its target listens on its own sockets, it begins to scale that target by its requests, down to `minReplicas`.",
        next: "Check its limits. A request to a `hostPort` does not wake a workload from zero.",
    },
];

fn has_waves(set: &Tree) -> bool {
    meta::annotation(set, dhow_fleet::waves::ENABLED).is_some_and(|waves| waves != "false")
}

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    check_starters(cluster, found);
    let Some(oldest) = cluster.control.iter().flat_map(releases).min() else { return };
    let pending = || CHANGES.iter().filter(|change| oldest < change.since);
    let kinds: BTreeSet<&str> = pending().flat_map(|change| change.kinds).copied().collect();
    for kind in kinds {
        for object in cluster.all(kind) {
            let changes = pending().filter(|change| change.kinds.contains(&kind) && (change.affects)(cluster, object));
            let (effects, steps): (Vec<&str>, Vec<&str>) = changes.map(|change| (change.effect, change.next)).unzip();
            if !effects.is_empty() {
                let problem =
                    Problem::expected("UpgradeAffects", "An upgrade to the release of this command affects it");
                found.add(object, problem.cause(effects.join(" ")).next(steps.join(" ")));
            }
        }
    }
}

/// An update does not replace the installed binary, so the node's version alone would suggest that it is protected.
fn check_starters(cluster: &Snapshot, found: &mut Findings) {
    let is_old =
        |report: Report| report.installed < report.version && release(report.installed.as_str()) < Some((0, 5));
    let agents = cluster.all("Node").filter(|node| meta::label(node, dhow_fleet::FIRMWARE_LABEL).is_none());
    let nodes: Vec<&Tree> = agents.filter(|node| Report::of(node).is_some_and(is_old)).collect();
    let Some((first, others)) = nodes.split_first() else { return };
    let number = count(nodes.len(), "node");
    let names = some(nodes.iter().map(|node| meta::name(node)));
    let mut problem = Problem::expected("OldStarter", "The installed binary is older than 0.5")
        .cause(format!("{number} ({names}) cannot go back from an agent update that loses contact after its trial."))
        .next("Install the current release on each machine before the next update.");
    problem.affects.extend(others.iter().map(|node| Ref::of(node)));
    found.add(first, problem);
}
