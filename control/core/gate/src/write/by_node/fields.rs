//! Lists the fields that agents of all releases write. A new one must be added here before agents can write it.

use super::shape::Field;
use super::shape::Shape::{
    self, Cut, CutList, Fields, Ignored, List, Map, OneOf, OwnName, Parsed, Scalar, Status, Text, Typed, Without,
};
use dhow_api::kinds::CLUSTER_SIGNERS;
use dhow_api::{bucket, site};
use dhow_fleet::restore::{self, Kept};
use dhow_fleet::{REPORT_ANNOTATION, Report};
use dhow_net_types::{INGRESS_PORTS, SERVICE_PORTS};
use dhow_replication::{aside, damaged_snapshots};
use std::net::{IpAddr, SocketAddr};

const KIB: usize = 1 << 10;
/// A time, an amount, an address, a UID or a label's value.
const WORD: Shape = Text(64);
/// A name or a reason. The name of an Event is that of its object with a suffix.
const NAME: Shape = Text(320);
const MESSAGE: Shape = Cut(4 * KIB);
/// Holds a termination message of 4 KiB, or a trap with its stack trace.
const LONG_MESSAGE: Shape = Cut(8 * KIB);
/// The limit of all annotations of an object, for values that grow with tenants' objects.
const ANNOTATION: Shape = Text(256 * KIB);

const TYPE: Field = (&["apiVersion", "kind"], WORD);
const IDENTITY: Field = (&["name", "namespace", "uid", "resourceVersion", "creationTimestamp"], NAME);

pub(super) const NODE: [Field; 4] = [
    TYPE,
    (
        &["metadata"],
        Fields(&[
            (&["name"], OwnName),
            IDENTITY,
            (&["labels"], Map(32 * KIB, node_label)),
            (&["annotations"], Map(usize::MAX, node_annotation)),
        ]),
    ),
    (&["spec"], Fields(&[(&["podCIDR"], WORD), (&["podCIDRs"], List(2, &WORD))])),
    (&["status"], Status(&NODE_STATUS)),
];

fn node_label(key: &str) -> Option<&'static Shape> {
    // Local volumes name their node by this label.
    if key == "kubernetes.io/hostname" { Some(&OwnName) } else { (!is_reserved(key)).then_some(&WORD) }
}

fn node_annotation(key: &str) -> Option<&'static Shape> {
    Some(match key {
        "dhow.dev/quic-address" => &Parsed(64, parse::<SocketAddr>),
        "dhow.dev/key-id" | "dhow.dev/build" | "dhow.dev/compile" => &NAME,
        "dhow.dev/code-settings" => &WORD,
        "dhow.dev/volume-features" => &Text(16 * KIB),
        INGRESS_PORTS | SERVICE_PORTS => &ANNOTATION,
        REPORT_ANNOTATION => &Parsed(Report::BYTES_MAX, |text| Report::parse(text).map(drop)),
        restore::KEPT => &Parsed(restore::BYTES_MAX, |text| Kept::parse(text).map(drop)),
        // 200 copies with the longest names of files.
        aside::ANNOTATION => &Text(128 * KIB),
        damaged_snapshots::ANNOTATION => &Text(damaged_snapshots::BYTES_MAX),
        "dhow.dev/mqtt-sessions" => &Text(64 * KIB),
        _ => return None,
    })
}

fn parse<T: std::str::FromStr<Err: ToString>>(text: &str) -> Result<(), String> {
    text.parse::<T>().map(drop).map_err(|error| error.to_string())
}

pub(super) const NODE_STATUS: Shape = Fields(&[
    (&["capacity", "allocatable"], Map(16 * KIB, |_| Some(&WORD))),
    (&["conditions"], Typed(NODE_CONDITIONS.len(), |name| NODE_CONDITIONS.contains(&name).then_some(&CONDITION))),
    (&["addresses"], Typed(8, node_address)),
    (&["images"], List(64, &Fields(&[(&["names"], CutList(2 * KIB)), (&["sizeBytes"], Scalar)]))),
    (
        &["nodeInfo"],
        Fields(&[
            (&["machineID", "systemUUID", "bootID", "kernelVersion", "osImage", "operatingSystem"], Cut(256)),
            (&["architecture", "containerRuntimeVersion", "kubeletVersion", "kubeProxyVersion"], Cut(256)),
        ]),
    ),
    (&["daemonEndpoints"], Fields(&[(&["kubeletEndpoint"], Fields(&[(&["Port"], Scalar)]))])),
]);

const NODE_CONDITIONS: [&str; 11] = [
    "Ready",
    "MemoryPressure",
    "DiskPressure",
    "PIDPressure",
    "ClockSkew",
    "AddressProblem",
    "DuplicateIdentity",
    "LinkDegraded",
    "MessagesStranded",
    "ImageDamaged",
    "DutyFailing",
];

const CONDITION: Shape = Fields(&[
    (&["type", "lastTransitionTime", "lastProbeTime", "lastHeartbeatTime"], WORD),
    (&["status"], OneOf(&["True", "False", "Unknown"])),
    (&["observedGeneration"], Scalar),
    (&["reason"], NAME),
    (&["message"], MESSAGE),
]);

fn node_address(name: &str) -> Option<&'static Shape> {
    match name {
        "InternalIP" | "ExternalIP" => Some(&Fields(&[(&["type"], WORD), (&["address"], Parsed(64, parse::<IpAddr>))])),
        "Hostname" => Some(&Fields(&[(&["type", "address"], NAME)])),
        _ => None,
    }
}

pub(super) const POD_STATUS: Shape = Fields(&[
    (&["phase"], OneOf(&["Pending", "Running", "Succeeded", "Failed", "Unknown"])),
    (&["conditions"], Typed(POD_CONDITIONS.len(), |name| POD_CONDITIONS.contains(&name).then_some(&CONDITION))),
    (&["hostIP", "podIP", "startTime", "qosClass"], WORD),
    // Agents of 0.1 add each new address of their host to the earlier ones.
    (&["hostIPs", "podIPs"], List(64, &Fields(&[(&["ip"], WORD)]))),
    // The Pod's containers limit these lists.
    (&["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"], List(usize::MAX, &CONTAINER)),
    (&["observedGeneration"], Scalar),
    (&["reason"], NAME),
    (&["message"], LONG_MESSAGE),
    (&["allocatedResources"], AMOUNTS),
    (&["resources"], RESOURCES),
]);

const POD_CONDITIONS: [&str; 19] = [
    "Ready",
    "Initialized",
    "PodScheduled",
    "ContainersReady",
    "PodReadyToStartContainers",
    "AllContainersRestarting",
    "DisruptionTarget",
    "PodResizePending",
    "PodResizeInProgress",
    "dhow.dev/CPUThrottled",
    "dhow.dev/RequestsFailing",
    "dhow.dev/SubscriptionLost",
    "dhow.dev/MessagesSetAside",
    "dhow.dev/FilesOutsideVolumes",
    "dhow.dev/WorkFailing",
    "dhow.dev/ServingUnconfirmed",
    "dhow.dev/QuickCode",
    "dhow.dev/Stuck",
    restore::WITHHELD,
];

const CONTAINER: Shape = Fields(&[
    (&["name", "containerID"], NAME),
    (&["state", "lastState"], Fields(&[(&["running", "waiting", "terminated"], CONTAINER_STATE)])),
    (&["ready", "started", "restartCount"], Scalar),
    (&["image", "imageID"], Cut(KIB)),
    (&["allocatedResources"], AMOUNTS),
    (&["resources"], RESOURCES),
]);

const CONTAINER_STATE: Shape = Fields(&[
    (&["startedAt", "finishedAt"], WORD),
    (&["reason", "containerID"], NAME),
    (&["exitCode"], Scalar),
    (&["message"], LONG_MESSAGE),
]);

const AMOUNTS: Shape = Map(4 * KIB, |_| Some(&WORD));
const RESOURCES: Shape =
    Fields(&[(&["limits", "requests"], AMOUNTS), (&["claims"], List(32, &Fields(&[(&["name", "request"], WORD)])))]);

pub(super) const LEASE: [Field; 3] = [
    TYPE,
    (&["metadata"], Fields(&[(&["name"], OwnName), IDENTITY, (&["ownerReferences"], List(1, &OWN_NODE))])),
    (&["spec"], Fields(&[(&["renewTime"], WORD), (&["leaseDurationSeconds"], Scalar), (&["holderIdentity"], OwnName)])),
];

const OWN_NODE: Shape =
    Fields(&[(&["apiVersion"], OneOf(&["v1"])), (&["kind"], OneOf(&["Node"])), (&["name"], OwnName), (&["uid"], WORD)]);

/// The values of `reportingComponent` in the Events of agents.
pub(super) const COMPONENTS: &[&str] = &["kubelet", "dhow-ingress"];

pub(super) const NEW_EVENT: [Field; 11] = [
    TYPE,
    (&["metadata"], Fields(&[IDENTITY])),
    (&["involvedObject"], Fields(&[TYPE, (&["namespace", "name", "uid", "fieldPath"], NAME)])),
    (&["reason"], NAME),
    (&["message"], MESSAGE),
    (&["type"], OneOf(&["Normal", "Warning"])),
    (&["source"], Fields(&[(&["component"], OneOf(COMPONENTS)), (&["host"], OwnName)])),
    (&["reportingComponent"], OneOf(COMPONENTS)),
    (&["reportingInstance"], OwnName),
    (&["firstTimestamp", "lastTimestamp"], WORD),
    (&["count"], Scalar),
];

pub(super) const REPEATED_EVENT: [Field; 3] =
    [(&["metadata"], Fields(&[IDENTITY])), (&["lastTimestamp"], WORD), (&["count"], Scalar)];

/// An agent releases a deleted volume after it has removed the data.
pub(super) const VOLUME: [Field; 1] =
    [(&["metadata"], Fields(&[IDENTITY, (&["finalizers"], Without("dhow.dev/local-volume"))]))];

pub(super) const BUCKET_KEY: [Field; 3] = [
    TYPE,
    (
        &["metadata"],
        Fields(&[
            IDENTITY,
            (&["labels"], Map(usize::MAX, |key| (key == bucket::BUCKET).then_some(&WORD))),
            (&["annotations"], Map(usize::MAX, |key| (key == bucket::KEY).then_some(&Text(4 * KIB)))),
        ]),
    ),
    // The limit of every ConfigMap is lower.
    (&["binaryData"], Map(usize::MAX, |key| (key == "value").then_some(&Text(2048 * KIB)))),
];

/// A kubelet's request for its own certificate.
pub(super) const SIGNING_REQUEST: [Field; 4] = [
    TYPE,
    (&["metadata"], Fields(&[IDENTITY, (&["generateName"], NAME)])),
    (
        &["spec"],
        Fields(&[
            (&["request"], Text(16 * KIB)),
            (&["signerName"], OneOf(&[CLUSTER_SIGNERS[1], CLUSTER_SIGNERS[2]])),
            (&["usages"], List(8, &WORD)),
            (&["expirationSeconds"], Scalar),
            (&["username", "uid", "groups", "extra"], Ignored),
        ]),
    ),
    (&["status"], Fields(&[])),
];

const POD_OWNER: Shape =
    Fields(&[(&["apiVersion"], OneOf(&["v1"])), (&["kind"], OneOf(&["Pod"])), (&["name", "uid"], NAME)]);

pub(super) const POD_CERTIFICATE_REQUEST: [Field; 4] = [
    TYPE,
    (&["metadata"], Fields(&[IDENTITY, (&["generateName"], NAME), (&["ownerReferences"], List(1, &POD_OWNER))])),
    (
        &["spec"],
        Fields(&[
            (&["signerName"], Text(KIB)),
            (&["podName", "serviceAccountName"], NAME),
            (&["podUID", "serviceAccountUID", "nodeUID"], WORD),
            (&["nodeName"], OwnName),
            (&["maxExpirationSeconds"], Scalar),
            (&["stubPKCS10Request"], Text(16 * KIB)),
            (&["unverifiedUserAnnotations"], Map(512 * KIB, |_| Some(&ANNOTATION))),
        ]),
    ),
    (&["status"], Fields(&[])),
];

/// Labels of Kubernetes that an agent may choose.
const OWN_LABELS: [&str; 12] = [
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/instance-type",
    "node.kubernetes.io/instance-type",
    "kubernetes.io/instance-type",
];

/// Returns whether agents may not set a label. Such labels keep Pods on trusted nodes.
pub(crate) fn is_reserved(key: &str) -> bool {
    let Some((domain, _)) = key.split_once('/') else { return false };
    let is_below = |root: &str| domain.strip_suffix(root).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    let is_own = is_below("kubelet.kubernetes.io") || is_below("node.kubernetes.io") || OWN_LABELS.contains(&key);
    key == site::LABEL || ((is_below("kubernetes.io") || is_below("k8s.io")) && !is_own)
}
