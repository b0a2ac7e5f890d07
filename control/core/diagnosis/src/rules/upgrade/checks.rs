//! Made by `cargo xtask docs` from `docs/changes.yaml`.

use super::{Check, detectors};

#[rustfmt::skip]
pub(super) const CHECKS: &[Check] = &[
    Check {
        since: (0, 4),
        kinds: &["Deployment", "StatefulSet", "DaemonSet"],
        affects: detectors::names_former_dns,
        effect: "The cluster's DNS moves from 10.43.0.10 to the tenth address of the Service range.",
        next: "Change the address in `dnsConfig`, and in network policies.",
    },
    Check {
        since: (0, 4),
        kinds: &["Service"],
        affects: detectors::shares_port_with_gateway,
        effect: "A Gateway uses the same port, and the older of the two gets it.",
        next: "Choose another port for one of them.",
    },
    Check {
        since: (0, 4),
        kinds: &["Ingress"],
        affects: detectors::guards_rewritten_paths,
        effect: "Its plain paths become regular expressions, so its access rules apply to more requests.",
        next: "Check that no public path starts with one of its paths.",
    },
    Check {
        since: (0, 4),
        kinds: &["Deployment", "StatefulSet", "DaemonSet"],
        affects: detectors::reuses_probed_instances,
        effect: "Probes no longer keep a reused instance, so it loses its memory 15 s after the last client's request.",
        next: "Keep state that must last in a key-value store or a database.",
    },
    Check {
        since: (0, 4),
        kinds: &["PersistentVolumeClaim"],
        affects: detectors::has_enforced_size,
        effect: "Directories count toward its enforced size.",
        next: "Expand the claim if it is almost full.",
    },
    Check {
        since: (0, 5),
        kinds: &["DaemonSet"],
        affects: detectors::has_waves,
        effect: "The nodes of a Site update a pause apart, and `helm rollback` no longer skips the waves.",
        next: "After the upgrade, run `dhow rollout restart` once, so that its Pods get their own configuration.",
    },
    Check {
        since: (0, 6),
        kinds: &["DaemonSet"],
        affects: detectors::has_configuration_in_waves,
        effect: "A change to its ConfigMaps or Secrets replaces its Pods in waves.",
        next: "Give the annotation `dhow.dev/waves: \"false\"` to each object that must reach running Pods at once.",
    },
    Check {
        since: (0, 6),
        kinds: &["DaemonSet", "AgentUpdate"],
        affects: detectors::updates_nodes_without_site,
        effect: "The nodes without a Site are updated one at a time, with a pause between them.",
        next: "To go faster, raise the rollout's `nodesPerSite`.",
    },
    Check {
        since: (0, 6),
        kinds: &["PersistentVolumeClaim"],
        affects: detectors::may_reach_small_agent,
        effect: "An upgraded small agent can get a copy of it.",
        next: "Taint the devices that must hold no copies.",
    },
    Check {
        since: (0, 6),
        kinds: &["HorizontalPodAutoscaler"],
        affects: detectors::scales_by_requests,
        effect: "If its target listens on its own sockets, it begins to scale that target by its requests, down to `minReplicas`.",
        next: "Check its limits. A request to a `hostPort` does not wake a workload from zero.",
    },
    Check {
        since: (0, 6),
        kinds: &["Deployment", "StatefulSet", "DaemonSet"],
        affects: detectors::names_mqtt_broker,
        effect: "A failing MQTT message holds up later ones for 75 s, and a publisher shares its trigger's connection or resumes its session.",
        next: "Check that the broker can queue 75 s of messages, and that the trigger's client ID may publish.",
    },
    Check {
        since: (0, 6),
        kinds: &["Deployment", "StatefulSet", "DaemonSet", "CronJob"],
        affects: detectors::has_default_volume,
        effect: "If it uses SQLite from Python or through `dhow:sqlite`, foreign keys are no longer enforced by default.",
        next: "Before the upgrade, run `PRAGMA foreign_keys = ON` on each connection. Django and Spin applications need no change.",
    },
    Check {
        since: (0, 7),
        kinds: &["Deployment", "StatefulSet", "DaemonSet", "CronJob"],
        affects: detectors::names_function,
        effect: "Its `command` names a function after `#`, which is called instead of `main`.",
        next: "Remove the name if `main` must run.",
    },
    Check {
        since: (0, 7),
        kinds: &["Deployment", "StatefulSet", "DaemonSet"],
        affects: detectors::retains_components,
        effect: "Only the components that `SPIN_COMPONENTS_TO_RETAIN` names keep running.",
        next: "Remove the variable if all components must run.",
    },
    Check {
        since: (0, 7),
        kinds: &["Deployment"],
        affects: detectors::has_rollout_steps,
        effect: "A rollout step waits until the new Pods listen, and rolls back if only their work fails.",
        next: "Give a readiness probe to a server that needs more than a minute to listen.",
    },
    Check {
        since: (0, 7),
        kinds: &["DaemonSet"],
        affects: detectors::pulls_tag_in_waves,
        effect: "A restarted or replaced Pod keeps its image when the tag moves.",
        next: "To roll out a new image under the same tag, run `dhow rollout restart`.",
    },
];
