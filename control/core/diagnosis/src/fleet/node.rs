//! The versions of a node's agent and applications, and the state of its update.

use crate::snapshot::{Snapshot, condition};
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, images, meta};
use dhow_fleet::restore::{Kept, WITHHELD};
use dhow_fleet::waves::{KIND, agents};
use dhow_fleet::{Failure, Phase, Progress, REQUEST_ANNOTATION, Report, Request, Unable, Version, predates_reports};
use dhow_types::ColdSort as _;
use serde::Serialize;
use std::collections::BTreeMap;

/// The keys of a node that are shown.
const KEYS_MAX: usize = 16;

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Node {
    pub name: String,
    pub online: bool,
    pub version: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wanted: Option<Version>,
    pub state: State,
    /// Why the agent neither updates nor restarts on request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unable: Option<&'static str>,
    /// The last renewal of its Lease, in RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_contact: Option<String>,
    /// The last failure, even if its version is no longer wanted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
    /// The fingerprints of the keys that it trusts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub applications: Vec<Application>,
}

/// The Pod of a DaemonSet on a node.
#[derive(Clone, Debug, Serialize)]
pub struct Application {
    /// The DaemonSet, as `NAMESPACE/NAME`.
    pub name: String,
    /// The images of its containers.
    pub version: String,
    /// The digests of those that its node has pulled, by their names.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub digests: BTreeMap<String, String>,
    /// True if it is ready and its work does not fail.
    pub healthy: bool,
    /// True if the node has kept it since a restore, in place of the cluster's Pod.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub kept: bool,
}

impl Application {
    /// Returns its images, each with the start of its digest.
    pub fn exact_version(&self) -> String {
        let exact = |image: &str| match self.digests.get(image).filter(|_| images::is_pinnable(image)) {
            Some(digest) => format!("{image}@{}", images::short(digest)),
            None => image.to_owned(),
        };
        self.version.split('+').map(exact).collect::<Vec<String>>().join("+")
    }

    pub(super) fn by_node(cluster: &Snapshot) -> BTreeMap<String, Vec<Self>> {
        let mut all = BTreeMap::<String, Vec<Self>>::new();
        for set in cluster.all("DaemonSet") {
            for view in cluster.observed.pods_of(set).into_iter().filter(|pod| pod.is_active()) {
                let pod = view.object().tree();
                let names = meta::list(&pod, "spec.containers").iter().map(|container| meta::text(container, "image"));
                let node = meta::text(&pod, "spec.nodeName");
                let keeper = condition(&pod, WITHHELD, "True").and_then(|_| cluster.get("Node", "", node));
                let is_own = |it: &Kept| it.namespace == meta::namespace(set) && it.daemon_set == meta::name(set);
                let kept = keeper.into_iter().flat_map(Kept::of).find(is_own);
                all.entry(node.to_owned()).or_default().push(Self {
                    kept: kept.is_some(),
                    name: format!("{}/{}", meta::namespace(set), meta::name(set)),
                    version: kept.map_or_else(|| names.collect::<Vec<&str>>().join("+"), |kept| kept.images.join("+")),
                    digests: images::pulled(&pod)
                        .map(|(image, digest)| (image.to_owned(), digest.to_owned()))
                        .collect(),
                    healthy: view.is_ready() && dhow_health::work::of_pod(&pod).is_none(),
                });
            }
        }
        all
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum State {
    /// It runs the wanted version, or none is wanted.
    Current,
    /// It runs the wanted version, which has lately exited or hung.
    Crashed,
    /// Its turn has not come, or it is offline.
    Waiting,
    Downloading,
    Staged,
    Trial,
    Retrying,
    Failed,
    /// It is older than wanted, and does not update itself.
    OutOfDate,
    /// Its installed binary is newer than wanted.
    Newer,
}

/// The versions that AgentUpdates want. The oldest AgentUpdate that selects a node decides.
pub(crate) struct WantedVersions(Vec<(LabelSelector, Option<Version>)>);

impl WantedVersions {
    pub(crate) fn of(cluster: &Snapshot) -> Self {
        let mut updates: Vec<&Tree> = cluster.all(KIND).collect();
        updates.cold_sort_by_key(|update| meta::creation_timestamp(update));
        let wish = |update: &Tree| (agents::node_selector(update), meta::text(update, "spec.version").parse().ok());
        Self(updates.into_iter().map(wish).collect())
    }

    pub(crate) fn node(&self, node: &Tree) -> Node {
        let selected = self.0.iter().find(|(selector, _)| selector.matches_tree(node));
        Node::of(node, selected.and_then(|(_, version)| version.clone()))
    }
}

impl Node {
    /// Reads a Node. `wanted` comes from its AgentUpdate, since the Node has no request before its wave.
    pub fn of(node: &Tree, wanted: Option<Version>) -> Self {
        let report = Report::of(node);
        let request: Option<Request> =
            meta::annotation(node, REQUEST_ANNOTATION).and_then(|json| serde_json::from_str(json).ok());
        let wanted = wanted.or_else(|| request.as_ref().map(|request| request.version.clone()));
        let registered = meta::text(node, "status.nodeInfo.kubeletVersion").split_once("+dhow.");
        let (version, unable) = match &report {
            Some(report) => (report.version.as_str(), report.unable.map(Unable::explain)),
            None => {
                let version = registered.map_or("unknown", |(_, version)| version);
                (
                    if predates_reports(node) { "0.3 or older" } else { version },
                    Some("its agent is too old to update itself"),
                )
            }
        };
        let state = match (&wanted, &report) {
            (Some(wanted), Some(report)) => state(report, wanted, request.as_ref()),
            (Some(wanted), None) if wanted.as_str() != version => State::OutOfDate,
            _ => State::Current,
        };
        Self {
            name: meta::name(node).to_owned(),
            online: ["True", "False"].iter().any(|status| condition(node, "Ready", status).is_some()),
            version: version.to_owned(),
            wanted,
            state,
            unable,
            last_contact: None,
            applications: Vec::new(),
            keys: report.iter().flat_map(|report| &report.keys).take(KEYS_MAX).cloned().collect(),
            failure: report.and_then(|report| report.failure),
        }
    }

    /// Returns the failure of the wanted version.
    pub fn current_failure(&self) -> Option<&Failure> {
        self.failure.as_ref().filter(|_| matches!(self.state, State::Failed | State::Retrying | State::Crashed))
    }
}

fn state(report: &Report, wanted: &Version, request: Option<&Request>) -> State {
    let is_retrying = report.failure.as_ref().is_some_and(|failure| failure.retrying && failure.version == *wanted);
    match (report.progress(wanted, request.map_or(0, |request| request.attempt)), report.phase) {
        (Progress::Done, _) if is_retrying => State::Crashed,
        (Progress::Done, _) => State::Current,
        (Progress::Unable, _) if *wanted < report.version => State::Newer,
        (Progress::Unable, _) => State::OutOfDate,
        (Progress::Failed, _) => State::Failed,
        (Progress::Pending, Phase::Trial) => State::Trial,
        (Progress::Pending, Phase::Staged) => State::Staged,
        (Progress::Pending, _) if is_retrying => State::Retrying,
        (Progress::Pending, Phase::Downloading) => State::Downloading,
        (Progress::Pending, _) => State::Waiting,
    }
}
