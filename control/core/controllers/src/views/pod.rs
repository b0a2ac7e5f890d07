//! The view of a Pod. It is parsed directly from the stored bytes, because Pods are numerous.

use super::neighbours::{Neighbours, neighbours};
use super::read;
use super::resources::{HostPort, Resources};
use dhow_api::Tree;
use dhow_api::kinds::pod_requests::{Amounts, effective};
use dhow_health::clients::{self, Doubt};
use dhow_health::{Health, code, restore, work};
use dhow_state::Object;
use dhow_types::{NodeName, Time};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

/// Kept on a pod until its job has counted it.
pub(crate) const TRACKING_FINALIZER: &str = "batch.kubernetes.io/job-tracking";

/// The condition of a Pod that has written files which end with it.
const OUTSIDE_VOLUMES: &str = "dhow.dev/FilesOutsideVolumes";

/// The `schedulerName` of pods that are to fill few nodes.
const PACKING: &str = "packing-scheduler";

/// The phase of a pod.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    #[default]
    Pending,
    Unknown,
    Running,
    Succeeded,
    Failed,
}

impl Phase {
    /// No container runs and none will.
    pub(crate) fn is_terminal(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed)
    }
}

/// The state of a Pod with a server that lacks optimized code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Code {
    /// Its node delays its start until it has optimized code.
    Awaited,
    /// It runs quick code, and its node has no other.
    Quick,
    /// It runs quick code, although its node has optimized code.
    Outdated,
}

impl Code {
    fn of_reason(reason: &str) -> Self {
        match reason {
            code::WAITING => Self::Awaited,
            code::RESTART_NEEDED => Self::Outdated,
            _ => Self::Quick,
        }
    }
}

/// A named port of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NamedPort {
    pub(crate) name: String,
    pub(crate) port: u16,
    pub(crate) protocol: String,
}

/// A pod.
#[derive(Clone, Debug)]
pub(crate) struct Pod {
    pub(crate) object: Arc<Object>,
    /// The UID of the managing owner.
    pub(crate) controller: Option<String>,
    pub(crate) created: Time,
    pub(crate) generation: Option<i64>,
    pub(crate) node: Option<NodeName>,
    pub(crate) phase: Phase,
    /// Since when the condition `Ready` is true.
    pub(crate) ready_since: Option<Time>,
    /// Whether it was ready in a restored backup, and its node has neither reported nor been lost since.
    is_unconfirmed: bool,
    /// Whether its node reports that most of its recent work fails.
    pub(crate) is_failing: bool,
    /// Whether its node runs a Pod from before a restore in its place.
    pub(crate) is_withheld: bool,
    /// The reason for which its node cannot confirm that clients are served.
    pub(crate) doubt: Option<Doubt>,
    /// Its node's report while it lacks optimized code.
    pub(crate) code: Option<Code>,
    /// The name of the Pod on quick code that it was created to replace.
    pub(crate) replaces: Option<Box<str>>,
    /// Whether it has written files outside its volumes.
    pub(crate) has_own_files: bool,
    /// Whether the condition `PodScheduled` is false with reason `Unschedulable`, and the message it has.
    pub(crate) unschedulable: Option<String>,
    /// Whether that condition describes an earlier generation.
    pub(crate) has_stale_verdict: bool,
    pub(crate) ip: Option<String>,
    /// Its address of the other family, if it has one.
    pub(crate) second_ip: Option<String>,
    pub(crate) hostname: Option<String>,
    pub(crate) subdomain: Option<String>,
    pub(crate) restarts: i64,
    pub(crate) priority: i64,
    pub(crate) deletion_cost: i32,
    /// Whether our scheduler places it: the scheduler's name is one of ours and no gate is closed.
    pub(crate) ours_to_schedule: bool,
    /// Whether it asks for the scheduler that fills few nodes.
    pub(crate) packs: bool,
    pub(crate) requests: Resources,
    pub(crate) ports: Vec<NamedPort>,
    /// The number of its containers that declare a TCP port.
    pub(crate) servers: usize,
    /// The node that is being made free for it.
    pub(crate) nominated: Option<String>,
    /// Whether it may have pods of lower priority evicted.
    pub(crate) preempts: bool,
    /// Its rules about the pods near it.
    pub(crate) neighbours: Option<Arc<Neighbours>>,
    /// A hash of the text of these rules.
    neighbours_text: u64,
    /// When its containers ended, if it has ended.
    pub(crate) finished: Option<Time>,
    /// Whether any finalizer keeps it.
    pub(crate) has_finalizers: bool,
    /// Whether its job has yet to count it.
    pub(crate) is_tracked: bool,
    /// The names of the claims that its volumes use.
    pub(crate) claims: Vec<String>,
    /// The claims of its generic ephemeral volumes, which are also in `claims`.
    pub(crate) ephemeral_claims: Vec<String>,
}

impl Pod {
    pub(crate) fn uid(&self) -> &str {
        &self.object.index.uid
    }

    pub(crate) fn ready(&self) -> bool {
        self.ready_since.is_some()
    }

    /// Whether only a restart would give it optimized code.
    pub(crate) fn needs_restart(&self) -> bool {
        self.code == Some(Code::Outdated)
    }

    /// Whether it gets requests. A restore must not interrupt those between nodes that have kept running.
    pub(crate) fn serves(&self) -> bool {
        self.ready() || self.is_unconfirmed
    }

    /// Its address of a family (`IPv4`, `IPv6`).
    pub(crate) fn ip_of(&self, family: &str) -> Option<&str> {
        let is_wanted = |ip: &&String| ip.contains(':') == (family == "IPv6");
        self.ip.iter().chain(&self.second_ip).find(is_wanted).map(String::as_str)
    }

    pub(crate) fn deleting(&self) -> bool {
        self.object.index.deleting
    }

    /// Counts for its owner: neither ended nor on its way out.
    pub(crate) fn active(&self) -> bool {
        !self.phase.is_terminal() && !self.deleting()
    }

    /// Whether it is being deleted and has not ended.
    pub(crate) fn terminating(&self) -> bool {
        self.deleting() && !self.phase.is_terminal()
    }

    /// Ready for at least `min_ready_s`.
    pub(crate) fn available(&self, min_ready_s: i64, now: Time) -> bool {
        self.ready_since.is_some_and(|since| {
            min_ready_s <= 0 || now.ms_since(since) >= u64::try_from(min_ready_s).unwrap_or(0).saturating_mul(1000)
        })
    }

    pub(crate) fn label(&self, key: &str) -> Option<&str> {
        self.object.index.label(key)
    }
}

impl Pod {
    pub(super) fn read(object: &Arc<Object>) -> Self {
        Self::read_after(object, None)
    }

    /// The same with the former view of this pod, or of another one of its name.
    pub(super) fn read_after(object: &Arc<Object>, old: Option<&Self>) -> Self {
        let json: PodJson<'_> = read(object);
        let time = |text: &Option<Text<'_>>| text.as_ref().and_then(|text| Time::parse(&text.0).ok());
        let created = time(&json.metadata.creation_timestamp).unwrap_or_default();
        let conditions = json.status.conditions.unwrap_or_default();
        let is = |text: &Text<'_>, wanted: &str| text.0 == wanted;
        let has_reason =
            |it: &ConditionJson<'_>, wanted: &str| it.reason.as_ref().is_some_and(|reason| is(reason, wanted));
        let ready = conditions.iter().find(|condition| is(&condition.kind, "Ready") && is(&condition.status, "True"));
        let ready_since = ready.map(|condition| time(&condition.last_transition_time).unwrap_or(created));
        let code = conditions.iter().find(|it| is(&it.kind, code::CONDITION) && is(&it.status, "True"));
        let code = code.and_then(|it| Some(Code::of_reason(&it.reason.as_ref()?.0)));
        let has_own_files = conditions.iter().any(|it| is(&it.kind, OUTSIDE_VOLUMES) && is(&it.status, "True"));
        let is_withheld = conditions.iter().any(|it| is(&it.kind, dhow_fleet::restore::WITHHELD));
        let is_failing = conditions.iter().any(|it| {
            is(&it.kind, work::CONDITION)
                && is(&it.status, "True")
                && it.reason.as_ref().is_some_and(|reason| work::of_reason(&reason.0).1 == Health::Failing)
        });
        let doubt = conditions.iter().find(|it| is(&it.kind, clients::CONDITION) && is(&it.status, "True"));
        let doubt = doubt.and_then(|it| Doubt::of_reason(&it.reason.as_ref()?.0));
        let not_ready = conditions.iter().find(|it| is(&it.kind, "Ready") && is(&it.status, "False"));
        let is_unconfirmed = not_ready.is_some_and(|condition| has_reason(condition, restore::UNCONFIRMED));
        let stopped = not_ready.and_then(|condition| time(&condition.last_transition_time));
        let phase = match json.status.phase.as_ref().map_or("", |text| &*text.0) {
            "Running" => Phase::Running,
            "Succeeded" => Phase::Succeeded,
            "Failed" => Phase::Failed,
            "Unknown" => Phase::Unknown,
            _ => Phase::Pending,
        };
        let ended = last_finish(json.status.container_statuses.as_deref()).or(stopped).unwrap_or(created);
        let granted = Granted {
            is_final: conditions.iter().any(|it| is(&it.kind, "PodResizePending") && has_reason(it, "Infeasible")),
            statuses: &[json.status.container_statuses.as_deref(), json.status.init_container_statuses.as_deref()],
            whole: json.status.allocated_resources.as_ref(),
        };
        let unschedulable = conditions.into_iter().find(|condition| {
            is(&condition.kind, "PodScheduled")
                && is(&condition.status, "False")
                && has_reason(condition, "Unschedulable")
        });
        let requests = pod_requests(&json.spec, &granted);
        let neighbours_text = json.spec.neighbours_text();
        let same = |old: &&Self| {
            old.neighbours_text == neighbours_text
                && old.object.index.labels == object.index.labels
                && old.object.key.namespace == object.key.namespace
        };
        let neighbours = match old.filter(same) {
            Some(old) => old.neighbours.clone(),
            None => json.spec.neighbours(object).map(Arc::new),
        };
        let containers = json.spec.containers.unwrap_or_default();
        let init = json.spec.init_containers.unwrap_or_default();
        let sidecars = init.iter().filter(|container| container.restart_policy.as_deref() == Some("Always"));
        let lasting = containers.iter().chain(sidecars);
        let is_tcp = |port: &PortJson| port.protocol.as_deref().is_none_or(|protocol| protocol == "TCP");
        let servers = lasting.clone().filter(|container| container.ports.iter().flatten().any(is_tcp)).count();
        let ports = lasting
            .flat_map(|container| container.ports.iter().flatten())
            .filter_map(|port| {
                Some(NamedPort {
                    name: port.name.clone().filter(|name| !name.is_empty())?,
                    port: port.container_port,
                    protocol: port.protocol.clone().unwrap_or_else(|| "TCP".into()),
                })
            })
            .collect();
        let volumes = json.spec.volumes.unwrap_or_default();
        let finalizers = json.metadata.finalizers.unwrap_or_default();
        let annotations = json.metadata.annotations.unwrap_or_default();
        let scheduler = json.spec.scheduler_name.unwrap_or_default().0;
        Pod {
            object: Arc::clone(object),
            controller: controller(json.metadata.owner_references),
            created,
            generation: json.metadata.generation,
            node: json.spec.node_name.filter(|name| !name.is_empty()).map(NodeName::new),
            phase,
            ready_since,
            is_unconfirmed,
            is_failing,
            is_withheld,
            doubt,
            servers,
            code,
            replaces: annotations.replaces.map(|name| name.0.into()),
            has_own_files,
            has_stale_verdict: unschedulable
                .as_ref()
                .is_some_and(|it| it.observed_generation < json.metadata.generation),
            unschedulable: unschedulable.map(|condition| condition.message.unwrap_or_default().0.into_owned()),
            second_ip: json.status.pod_ips.into_iter().flatten().nth(1).map(|entry| entry.ip),
            ip: json.status.pod_ip.filter(|ip| !ip.is_empty()),
            hostname: json.spec.hostname.filter(|name| !name.is_empty()),
            subdomain: json.spec.subdomain.filter(|name| !name.is_empty()),
            restarts: json
                .status
                .container_statuses
                .iter()
                .flatten()
                .map(|status| status.restart_count)
                .max()
                .unwrap_or(0),
            priority: json.spec.priority.unwrap_or(0),
            deletion_cost: annotations.deletion_cost.and_then(|cost| cost.0.parse().ok()).unwrap_or(0),
            packs: scheduler == PACKING,
            ours_to_schedule: matches!(&*scheduler, "" | "default-scheduler" | PACKING)
                && json.spec.scheduling_gates.is_none_or(|gates| gates.is_empty()),
            requests,
            ports,
            nominated: json.status.nominated_node_name.filter(|name| !name.is_empty()),
            preempts: json.spec.preemption_policy.as_deref() != Some("Never"),
            neighbours,
            neighbours_text,
            finished: (phase.is_terminal() || object.index.deleting).then_some(ended),
            has_finalizers: !finalizers.is_empty(),
            is_tracked: finalizers.iter().any(|finalizer| finalizer.0 == TRACKING_FINALIZER),
            claims: claims(&object.key.name, &volumes, |_| true),
            ephemeral_claims: claims(&object.key.name, &volumes, |volume| volume.ephemeral.is_some()),
        }
    }
}

/// When the last container ended, if all have.
fn last_finish(statuses: Option<&[ContainerStatusJson]>) -> Option<Time> {
    let finish = |status: &ContainerStatusJson| {
        let ended = status.state.as_ref()?.terminated.as_ref()?;
        Time::parse(ended.finished_at.as_deref()?).ok()
    };
    let times: Option<Vec<Time>> = statuses?.iter().map(finish).collect();
    times?.into_iter().max()
}

/// The resource requests of a pod. Requests of the pod as a whole replace the sum of its containers.
fn pod_requests(spec: &PodSpecJson<'_>, granted: &Granted<'_>) -> Resources {
    let inits = spec.init_containers.iter().flatten();
    let inits = inits.map(|container| (container.restart_policy.as_deref(), granted.or_asked(container)));
    let mains = spec.containers.iter().flatten().map(|container| granted.or_asked(container));
    let mut sum = effective(inits, mains);
    if let Some(whole) = spec.resources.as_ref().and_then(|resources| resources.requests.as_ref()) {
        let amounts = Resources::parse(whole);
        sum.cpu_m = if whole.contains_key("cpu") { amounts.cpu_m } else { sum.cpu_m };
        sum.memory = if whole.contains_key("memory") { amounts.memory } else { sum.memory };
    }
    if let Some(overhead) = &spec.overhead {
        sum.add(&Resources::parse(overhead));
    }
    if let Some(whole) = granted.whole.map(Resources::parse) {
        let taken = |asked: i64, allocated: i64| if granted.is_final { allocated } else { asked.max(allocated) };
        (sum.cpu_m, sum.memory) = (taken(sum.cpu_m, whole.cpu_m), taken(sum.memory, whole.memory));
    }
    sum.host_ports = host_ports(spec).map(|port| (port, 1)).collect();
    sum
}

/// The ports of the host that a pod has as long as it lives: those of init containers that end are not among them.
fn host_ports(spec: &PodSpecJson<'_>) -> impl Iterator<Item = HostPort> {
    let sidecars = spec.init_containers.iter().flatten().filter(|one| one.restart_policy.as_deref() == Some("Always"));
    let ports = spec.containers.iter().flatten().chain(sidecars).flat_map(|container| container.ports.iter().flatten());
    ports.filter(|port| port.host_port != 0).map(|port| HostPort {
        protocol: port.protocol.clone().unwrap_or_else(|| "TCP".into()),
        number: port.host_port,
        ip: port.host_ip.clone().filter(|ip| !matches!(ip.as_str(), "" | "0.0.0.0" | "::")),
    })
}

/// The resources that the node has allocated to the containers.
struct Granted<'a> {
    /// They ask for what the node can never grant.
    is_final: bool,
    statuses: &'a [Option<&'a [ContainerStatusJson]>],
    /// The allocation of a Pod with Pod-level resources, including its overhead.
    whole: Option<&'a BTreeMap<String, Tree>>,
}

impl Granted<'_> {
    /// Returns the greater of the requested and the allocated resources of a container. They differ while
    /// a resize is not through.
    fn or_asked(&self, container: &ContainerJson) -> Resources {
        let mut statuses = self.statuses.iter().copied().flatten().flatten();
        let status = statuses.find(|status| status.allocated_resources.is_some() && status.name == container.name);
        let Some(granted) = status.and_then(|status| status.allocated_resources.as_ref()) else {
            return container.requests();
        };
        let mut granted = Resources::parse(granted);
        if !self.is_final {
            granted.at_least(&container.requests());
        }
        granted
    }
}

/// A claim that is made for the pod alone has a name that follows from the pod's.
fn claims(pod: &str, volumes: &[VolumeJson], wanted: impl Fn(&VolumeJson) -> bool) -> Vec<String> {
    let one = |volume: &VolumeJson| match (&volume.persistent_volume_claim, &volume.ephemeral) {
        (Some(claim), _) => Some(claim.claim_name.clone()),
        (None, Some(_)) => Some(format!("{pod}-{}", volume.name)),
        (None, None) => None,
    };
    volumes.iter().filter(|volume| wanted(volume)).filter_map(one).collect()
}

fn controller(owners: Option<Vec<OwnerJson<'_>>>) -> Option<String> {
    owners?.into_iter().find(|owner| owner.controller == Some(true)).map(|owner| owner.uid.0.into_owned())
}

/// A text that is only looked at: it is a copy if it has escapes, which is rare.
#[derive(Default, Deserialize)]
#[serde(transparent)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodJson<'a> {
    #[serde(borrow)]
    metadata: MetaJson<'a>,
    #[serde(borrow)]
    spec: PodSpecJson<'a>,
    #[serde(borrow)]
    status: PodStatusJson<'a>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct MetaJson<'a> {
    #[serde(borrow)]
    creation_timestamp: Option<Text<'a>>,
    generation: Option<i64>,
    #[serde(borrow)]
    owner_references: Option<Vec<OwnerJson<'a>>>,
    #[serde(borrow)]
    annotations: Option<AnnotationsJson<'a>>,
    #[serde(borrow)]
    finalizers: Option<Vec<Text<'a>>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct AnnotationsJson<'a> {
    #[serde(borrow, rename = "controller.kubernetes.io/pod-deletion-cost")]
    deletion_cost: Option<Text<'a>>,
    #[serde(borrow, rename = "dhow.dev/replaces")]
    replaces: Option<Text<'a>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct OwnerJson<'a> {
    #[serde(borrow)]
    uid: Text<'a>,
    controller: Option<bool>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodSpecJson<'a> {
    node_name: Option<String>,
    #[serde(borrow)]
    scheduler_name: Option<Text<'a>>,
    scheduling_gates: Option<Vec<Tree>>,
    priority: Option<i64>,
    preemption_policy: Option<String>,
    #[serde(borrow)]
    affinity: Option<&'a RawValue>,
    #[serde(borrow)]
    topology_spread_constraints: Option<&'a RawValue>,
    hostname: Option<String>,
    subdomain: Option<String>,
    containers: Option<Vec<ContainerJson>>,
    init_containers: Option<Vec<ContainerJson>>,
    overhead: Option<BTreeMap<String, Tree>>,
    resources: Option<ResourcesJson>,
    volumes: Option<Vec<VolumeJson>>,
}

impl PodSpecJson<'_> {
    /// The rules about other pods. To read them takes longer than to read all the rest.
    fn neighbours(&self, object: &Object) -> Option<Neighbours> {
        let affinity: Option<Tree> = self.affinity.and_then(|text| serde_json::from_str(text.get()).ok());
        let spread =
            self.topology_spread_constraints.and_then(|text| serde_json::from_str::<Vec<Tree>>(text.get()).ok());
        neighbours(object, affinity.as_ref(), &spread.unwrap_or_default())
    }

    fn neighbours_text(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        [self.affinity, self.topology_spread_constraints].map(|text| text.map(RawValue::get)).hash(&mut hasher);
        hasher.finish()
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct VolumeJson {
    name: String,
    persistent_volume_claim: Option<ClaimJson>,
    ephemeral: Option<serde::de::IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ClaimJson {
    claim_name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ContainerJson {
    name: String,
    restart_policy: Option<String>,
    resources: Option<ResourcesJson>,
    ports: Option<Vec<PortJson>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ResourcesJson {
    requests: Option<BTreeMap<String, Tree>>,
    limits: Option<BTreeMap<String, Tree>>,
}

impl ContainerJson {
    /// Returns the requests; a limit without a request counts as one.
    fn requests(&self) -> Resources {
        let Some(resources) = &self.resources else { return Resources::default() };
        let mut amounts = resources.limits.clone().unwrap_or_default();
        amounts.extend(resources.requests.clone().unwrap_or_default());
        Resources::parse(&amounts)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PortJson {
    name: Option<String>,
    container_port: u16,
    host_port: u16,
    #[serde(rename = "hostIP")]
    host_ip: Option<String>,
    protocol: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodStatusJson<'a> {
    #[serde(borrow)]
    phase: Option<Text<'a>>,
    #[serde(rename = "podIP")]
    pod_ip: Option<String>,
    #[serde(rename = "podIPs")]
    pod_ips: Option<Vec<IpJson>>,
    #[serde(borrow)]
    conditions: Option<Vec<ConditionJson<'a>>>,
    nominated_node_name: Option<String>,
    allocated_resources: Option<BTreeMap<String, Tree>>,
    container_statuses: Option<Vec<ContainerStatusJson>>,
    init_container_statuses: Option<Vec<ContainerStatusJson>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct IpJson {
    ip: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ConditionJson<'a> {
    #[serde(borrow, rename = "type")]
    kind: Text<'a>,
    #[serde(borrow)]
    status: Text<'a>,
    #[serde(borrow)]
    reason: Option<Text<'a>>,
    #[serde(borrow)]
    message: Option<Text<'a>>,
    #[serde(borrow)]
    last_transition_time: Option<Text<'a>>,
    observed_generation: Option<i64>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ContainerStatusJson {
    name: String,
    restart_count: i64,
    allocated_resources: Option<BTreeMap<String, Tree>>,
    state: Option<StateJson>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StateJson {
    terminated: Option<TerminatedJson>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct TerminatedJson {
    finished_at: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_state::Key;
    use dhow_types::Revision;
    use serde_json::json;

    #[test]
    fn a_pod_needs_the_greater_of_init_and_main_containers() {
        let container = |cpu: &str, policy: Option<&str>| ContainerJson {
            name: String::new(),
            restart_policy: policy.map(str::to_owned),
            resources: Some(ResourcesJson {
                requests: Some(BTreeMap::from([("cpu".into(), json!(cpu))])),
                limits: Some(BTreeMap::from([("memory".into(), json!("1Ki"))])),
            }),
            ports: None,
        };
        let granted = Granted { whole: None, is_final: false, statuses: &[] };
        let mut spec = PodSpecJson {
            containers: Some(vec![container("100m", None), container("200m", None)]),
            init_containers: Some(vec![container("50m", Some("Always")), container("1", None)]),
            ..PodSpecJson::default()
        };
        let need = pod_requests(&spec, &granted);
        assert_eq!((need.cpu_m, need.memory), (1050, 3072));
        let requests = Some(BTreeMap::from([("cpu".into(), json!("3"))]));
        spec.resources = Some(ResourcesJson { requests, limits: None });
        let need = pod_requests(&spec, &granted);
        assert_eq!((need.cpu_m, need.memory), (3000, 3072));
    }

    #[test]
    fn a_pod_takes_the_greater_of_what_it_asks_for_and_what_it_was_granted() {
        for (asked, granted, reason, cpu_m) in [
            ("200m", None, None, 250),
            ("200m", Some("100m"), None, 250),
            ("200m", Some("100m"), Some("Deferred"), 250),
            ("200m", Some("100m"), Some("Infeasible"), 150),
            ("100m", Some("200m"), None, 250),
        ] {
            let amounts = |cpu: &str| json!({"requests": {"cpu": cpu}});
            let value = json!({
                "metadata": {"name": "p", "namespace": "default"},
                "spec": {"containers": [
                    {"name": "a", "resources": amounts("50m")},
                    {"name": "b", "resources": amounts(asked)},
                ]},
                "status": {
                    "containerStatuses": [{"name": "b", "allocatedResources": granted.map(|cpu| json!({"cpu": cpu}))}],
                    "conditions": reason.map(|reason| json!([{"type": "PodResizePending", "reason": reason}])),
                },
            });
            let mut whole = value.clone();
            whole["spec"] = json!({"resources": amounts(asked), "overhead": {"cpu": "50m"}});
            whole["status"]["allocatedResources"] = json!(granted.map(|cpu| json!({"cpu": cpu.replace("00", "50")})));
            for value in [value, whole] {
                let key = Key::new("pods", "default", "p");
                let object = Object::restore(key, Revision(1), value.to_string().into()).unwrap();
                assert_eq!(Pod::read(&Arc::new(object)).requests.cpu_m, cpu_m, "{value}");
            }
        }
    }
}
