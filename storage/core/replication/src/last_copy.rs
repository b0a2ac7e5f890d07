//! Decides whether a volume would lose data with one node's disk. Drains, node removal and the autoscaler share this.

use std::fmt;

use dhow_types::NodeName;
use serde_json::Value;

use crate::{RECORD_ANNOTATION, REPLICATED_DRIVER, REPORTS_ANNOTATION, Record, Reports, aside};

const LOCAL_DRIVER: &str = "dhow.dev/local";

/// A volume with data on one node, and no current copy on another that is ready. Displays as its claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastCopy {
    /// True if the cluster builds another copy by itself, so that waiting helps.
    pub is_replicated: bool,
    subject: String,
}

impl LastCopy {
    /// Examines a PersistentVolume for `node`. `node_named` looks up a Node object.
    ///
    /// A stale copy counts too: while no current one is available, it may be the newest data that is left.
    pub fn on(node: &str, volume: &Value, node_named: impl Fn(&str) -> Option<Value>) -> Option<Self> {
        let spec = &volume["spec"];
        let annotations = &volume["metadata"]["annotations"];
        if volume["status"]["phase"] == "Released" && spec["persistentVolumeReclaimPolicy"] == "Delete" {
            return None;
        }
        let is_replicated = spec["csi"]["driver"] == REPLICATED_DRIVER;
        let is_last = if is_replicated {
            let record = Record::parse(annotations[RECORD_ANNOTATION].as_str()?).ok()?;
            let reports = Reports::parse(annotations[REPORTS_ANNOTATION].as_str());
            let is_up = |name: &NodeName| node_named(name.as_str()).is_some_and(|node| is_ready(&node));
            is_last_member(&NodeName::new(node), &record, &reports, is_up)
        } else {
            (spec["csi"]["driver"] == LOCAL_DRIVER || spec["local"].is_object()) && is_pinned_to(node, spec)
        };
        is_last.then(|| Self { is_replicated, subject: subject(volume) })
    }

    /// Returns the copies that are set aside on a Node. No other node or backup has them.
    pub fn set_aside_on(node: &Value) -> impl Iterator<Item = Self> + use<> {
        let copies = aside::parse(node["metadata"]["annotations"][aside::ANNOTATION].as_str()).into_iter();
        copies.map(|copy| Self { is_replicated: false, subject: format!("the data set aside as {}", copy.name) })
    }
}

impl fmt::Display for LastCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.subject)
    }
}

fn is_last_member(node: &NodeName, record: &Record, reports: &Reports, is_up: impl Fn(&NodeName) -> bool) -> bool {
    let is_in_doubt = record.restore.is_some() || reports.diverged().any(|diverged| diverged == node);
    let is_silent = |other: &NodeName| reports.of(&record.primary).is_some_and(|report| report.silent.contains(other));
    let is_current =
        |other: &NodeName| other != node && reports.fault(other).is_none() && !is_silent(other) && is_up(other);
    record.members.contains(node) && (is_in_doubt || (record.created && !record.in_sync.iter().any(is_current)))
}

fn is_pinned_to(node: &str, spec: &Value) -> bool {
    let [term] = items(&spec["nodeAffinity"]["required"]["nodeSelectorTerms"]) else { return false };
    items(&term["matchExpressions"])
        .iter()
        .any(|it| it["key"] == "kubernetes.io/hostname" && it["operator"] == "In" && items(&it["values"]) == [node])
}

fn is_ready(node: &Value) -> bool {
    items(&node["status"]["conditions"]).iter().any(|it| it["type"] == "Ready" && it["status"] == "True")
}

fn subject(volume: &Value) -> String {
    let claim = &volume["spec"]["claimRef"];
    match claim["namespace"].as_str().zip(claim["name"].as_str()) {
        Some((namespace, name)) if volume["status"]["phase"] != "Released" => format!("claim {namespace}/{name}"),
        _ => format!("volume {}", volume["metadata"]["name"].as_str().unwrap_or_default()),
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}
