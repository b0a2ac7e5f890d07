//! AgentUpdates: turns the reports of nodes into their progress, and the orders of the waves into requests.

use std::collections::BTreeMap;

use dhow_api::field::{Fault, Faults, Path};
use dhow_api::selector::{self, LabelSelector};
use dhow_api::{Tree, meta};
use dhow_types::Time;

use super::{
    Activity, Controls, Limit, Member, Order, Progress, Record, Rollout, Settings, Status, Window, most_common,
};
use crate::{FIRMWARE_LABEL, Phase, Reason, Report, Request, Version, wire};

/// The name of the kind.
pub const KIND: &str = "AgentUpdate";
/// The resource, as in keys of the state.
pub const RESOURCE: &str = "agentupdates.dhow.dev";
/// The path of the collection.
pub const PATH: &str = "/apis/dhow.dev/v1alpha1/agentupdates";
/// The annotation of a Node that names the AgentUpdate which wrote its request.
pub const OWNER: &str = "dhow.dev/agent-update-owner";
/// The label of a Namespace that says whether its workloads can stop an update.
pub const GATES_LABEL: &str = "dhow.dev/gates-updates";

/// The cause for which a node is skipped that has given up for a fault of its own, and keeps its version.
pub(super) const NO_ROOM: &str = "its disk is full or cannot be written";

/// Returns whether a namespace's workloads can stop an update. By default, those of an isolated tenant cannot.
pub fn gates_updates(label: Option<&str>, is_isolated: bool) -> bool {
    label.map_or(!is_isolated, |value| value != "false")
}

/// The wishes of an AgentUpdate.
#[derive(Clone, Debug)]
pub struct Spec {
    pub version: Version,
    /// The text of the node selector.
    pub scope: String,
    pub trial_seconds: Option<u64>,
    pub settings: Settings,
    pub controls: Controls,
}

impl Spec {
    /// Reads an AgentUpdate, or returns all its faults.
    pub fn of(update: &Tree) -> Result<Self, Faults> {
        let mut faults = Faults::new();
        let text = meta::text(update, "spec.version");
        let version = text.parse::<Version>().ok();
        if version.is_none() {
            faults.push(Fault::invalid("spec.version", text, "must be a version such as 0.4.1 or 0.5.0-rc.1"));
        }
        if let Some(tree) = meta::at(update, "spec.nodeSelector") {
            selector::validate(&Path::root("spec").field("nodeSelector"), tree, &mut faults);
            let keys = tree.as_object().into_iter().flat_map(serde_json::Map::keys);
            for key in keys.filter(|key| !matches!(key.as_str(), "matchLabels" | "matchExpressions")) {
                faults.push(Fault::forbidden(format!("spec.nodeSelector.{key}"), "put labels under matchLabels"));
            }
        }
        let settings = Settings::of_agent_update(update, &mut faults);
        let controls = Controls::of(update, &mut faults);
        let trial_seconds = meta::int(update, "spec.trialSeconds").and_then(|seconds| u64::try_from(seconds).ok());
        let scope = written_selector(update).to_string();
        match version {
            Some(version) if faults.is_empty() => Ok(Self { version, scope, trial_seconds, settings, controls }),
            _ => Err(faults),
        }
    }
}

/// Returns the selector for the nodes of an AgentUpdate. One for Dhow's own releases leaves out nodes with firmware.
pub fn node_selector(update: &Tree) -> LabelSelector {
    let selector = written_selector(update);
    if firmware(update).is_some() { selector } else { selector.without(FIRMWARE_LABEL) }
}

/// Returns the name of the firmware whose versions an AgentUpdate means, unless it means those of Dhow.
pub fn firmware(update: &Tree) -> Option<String> {
    written_selector(update).required().find(|(key, _)| *key == FIRMWARE_LABEL).map(|(_, name)| name.to_owned())
}

fn written_selector(update: &Tree) -> LabelSelector {
    meta::at(update, "spec.nodeSelector").map_or_else(LabelSelector::everything, |tree| {
        LabelSelector::from_tree(tree).unwrap_or_else(|_| LabelSelector::nothing())
    })
}

/// A node of an AgentUpdate. The first fields are those of a [`Member`].
#[derive(Clone, Copy, Debug)]
pub struct Agent<'a> {
    pub name: &'a str,
    pub site: Option<&'a str>,
    pub is_online: bool,
    pub activity: Activity,
    pub heard: Time,
    pub problems: &'a [String],
    pub limits: &'a [Limit],
    /// True if its Site keeps its version.
    pub is_held: bool,
    /// See [`Request::namespaces`].
    pub namespaces: Option<&'a [String]>,
    pub request: Option<&'a Request>,
    pub report: Option<&'a Report>,
}

/// The result of [`plan`].
#[derive(Clone, Debug)]
pub struct Decision {
    pub status: Status,
    /// The request that each agent's Node should have.
    pub requests: Vec<Option<Request>>,
    pub wake: Option<Time>,
}

/// Decides the next step of an AgentUpdate. The status and the requests may be written in any order.
pub fn plan(
    (now, leader_since): (Time, Time),
    spec: &Spec,
    agents: &[Agent<'_>],
    windows: &BTreeMap<&str, &Window>,
    stored: &Record,
) -> Decision {
    let members: Vec<Member<'_>> = agents
        .iter()
        .map(|agent| {
            let Agent { name, site, is_online, heard, problems, limits, .. } = *agent;
            let is_behind = agent.report.is_some_and(|report| is_behind(report, &spec.version));
            let progress = progress(agent, &spec.version, stored).held_if(agent.is_held);
            // The trials explain the stops of its Pods.
            let is_trying = agent.report.is_some_and(|report| is_between_trials(report, &spec.version));
            let activity = if is_trying { Activity::Running } else { agent.activity };
            Member { name, site, is_online, activity, heard, progress, is_behind, problems, limits }
        })
        .collect();
    let revision = spec.version.as_str();
    let reports = agents.iter().filter_map(|agent| agent.report).filter(|report| report.unable.is_none());
    // What nodes claim to run never exempts the wanted version from the first wave.
    let baseline = most_common(reports.map(|report| report.version.as_str())).filter(|version| *version != revision);
    let Spec { scope, settings, controls, .. } = spec;
    let rollout = Rollout { revision, scope, leader_since, baseline, settings, controls, members: &members, windows };
    let super::Decision { status, orders, wake } = super::plan(now, &rollout, stored);
    let requests = agents.iter().zip(&members).zip(orders).map(|((agent, member), order)| {
        let target = agent.report.map_or(&spec.version, |report| target(report, &spec.version, stored));
        // A request without an attempt was never part of a wave, and must not start a download.
        let current = agent.request.filter(|request| request.version == *target && request.attempt != 0).cloned();
        match (&member.progress, order) {
            (Progress::Outdated | Progress::Preparing, Order::Update) => {
                let window = agent.site.and_then(|site| windows.get(site)).filter(|_| !status.record.returns(member));
                Some(Request {
                    switch_until: window.and_then(|window| window.next_change(now)),
                    trial_seconds: spec.trial_seconds,
                    namespaces: agent.namespaces.map(<[String]>::to_vec),
                    ..Request::new(target.clone(), stored.attempt)
                })
            }
            // The download may continue.
            (Progress::Outdated | Progress::Preparing, _) => current.map(|it| Request { may_switch: false, ..it }),
            (Progress::Starting, Order::Wait | Order::Hold)
                if agent.report.is_some_and(|it| it.phase != Phase::Trial) =>
            {
                current.map(|it| Request { may_switch: false, ..it })
            }
            (Progress::Skipped(why), _) if why == NO_ROOM => current,
            // It is held, or its installed binary is newer, so that a request would replace its last failure with a refusal.
            (Progress::Skipped(_), _) if agent.report.is_some_and(|it| it.unable.is_none()) => None,
            // This lets the Node show that it is out of date.
            (Progress::Skipped(_), _) => Some(Request { may_switch: false, ..Request::new(spec.version.clone(), 0) }),
            (Progress::Updated, _) if controls.finalized.as_deref() == Some(revision) => {
                let request = current.unwrap_or_else(|| Request::new(spec.version.clone(), stored.attempt));
                Some(Request { is_final: true, ..request })
            }
            _ => current.map(|it| Request { is_final: false, ..it }),
        }
    });
    let requests = requests.collect();
    Decision { status, requests, wake }
}

/// Returns the version to request. An undo takes a node back to its installed binary if it cannot go further.
fn target<'a>(report: &'a Report, wanted: &'a Version, stored: &Record) -> &'a Version {
    let is_completed = stored.completed.iter().any(|revision| revision == wanted.as_str());
    if is_completed { wanted.max(&report.installed) } else { wanted }
}

/// Returns whether a node has yet to reach a version, rather than to return to it.
fn is_behind(report: &Report, wanted: &Version) -> bool {
    let tries_another = report.phase == Phase::Trial && report.target.as_ref() != Some(wanted);
    report.version < *wanted && report.previous.as_ref() != Some(wanted) && !tries_another
}

fn progress(agent: &Agent<'_>, wanted: &Version, stored: &Record) -> Progress {
    let Some(report) = agent.report else {
        return Progress::Skipped("its agent is too old to update itself".to_owned());
    };
    let version = target(report, wanted, stored);
    let attempt = stored.attempt;
    let failure = report.failure.as_ref().filter(|failure| failure.version == *version);
    // A device that gives up a committed version names the attempt in which it got it.
    let has_relapsed = failure.is_some_and(|it| matches!(it.reason, Reason::CrashLoop | Reason::LostContact))
        && agent.request.zip(failure).is_some_and(|(request, it)| it.ends(&request.version, request.attempt))
        && !stored.accepted.contains(agent.name);
    let is_asked = agent.request.is_some_and(|it| it.version == *version && it.attempt == attempt && it.may_switch);
    match (report.progress(version, attempt), report.unable) {
        // Even with the wanted version, such a node is no evidence that the release works.
        (_, Some(unable)) => Progress::Skipped(unable.explain().to_owned()),
        (wire::Progress::Done, _) if version == wanted => {
            failure.map_or(Progress::Updated, |it| Progress::Failed(it.message.clone()))
        }
        (wire::Progress::Done | wire::Progress::Unable, _) => {
            Progress::Skipped("its installed binary is newer".to_owned())
        }
        (wire::Progress::Failed, _) if failure.is_some_and(|it| it.reason == Reason::Disk) => {
            Progress::Skipped(NO_ROOM.to_owned())
        }
        (progress, _) if progress == wire::Progress::Failed || has_relapsed => {
            Progress::Failed(failure.map(|failure| failure.message.clone()).unwrap_or_default())
        }
        _ if report.phase == Phase::Trial && report.target.as_ref() == Some(version) => Progress::Starting,
        _ if !agent.is_online && is_between_trials(report, version) => Progress::Starting,
        _ if is_asked => Progress::Preparing,
        _ => Progress::Outdated,
    }
}

/// Returns whether a trial ended without a verdict. If the node then goes offline, the version is still a suspect.
fn is_between_trials(report: &Report, version: &Version) -> bool {
    let failure = report.failure.as_ref().filter(|failure| failure.retrying && failure.version == *version);
    failure.is_some_and(|failure| matches!(failure.reason, Reason::NoContact | Reason::Interrupted))
}
