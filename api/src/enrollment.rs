//! The labels and taints that a join token or an approval gives to a node.

pub mod approval;
pub mod refusal;
pub mod request;

use crate::{Tree, meta, validate};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;

/// The label with the name under which a device was approved, such as its serial number.
pub const DEVICE_LABEL: &str = "dhow.dev/device";

/// Maximum labels of a token, and maximum taints. The node's record holds them, and every request searches that.
const ENTRIES_MAX: usize = 32;
/// Labels that describe the machine. The agent sets them, and volumes and the scheduler rely on them.
const AGENT_LABELS: [&str; 4] =
    ["kubernetes.io/hostname", "kubernetes.io/os", "kubernetes.io/arch", "dhow.dev/runtime"];
/// The prefix of the taints that the cluster sets.
const STATE_TAINTS: &str = "node.kubernetes.io/";
const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];

/// The labels and taints of a token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Enrollment {
    /// The labels, including that of the site.
    pub labels: BTreeMap<String, String>,
    /// The taints, as in a Node's spec.
    pub taints: Vec<Tree>,
}

/// An invalid label or taint.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid node {what} `{entry}`: {why}")]
pub struct EnrollmentError {
    what: &'static str,
    entry: String,
    why: String,
}

impl Enrollment {
    /// Parses `key=value,…` and `key[=value]:Effect,…`.
    pub fn parse(labels: &str, taints: &str) -> Result<Self, EnrollmentError> {
        let mut parsed = Self::default();
        each("label", labels, |entry| {
            let (key, value) = entry.split_once('=').ok_or("expected KEY=VALUE")?;
            check(key, value)?;
            if AGENT_LABELS.contains(&key) {
                return Err("the agent sets this label".to_owned());
            }
            parsed.labels.insert(key.to_owned(), value.to_owned()).map_or(Ok(()), |_| Err("duplicate key".to_owned()))
        })?;
        each("taint", taints, |entry| {
            let (pair, effect) =
                entry.rsplit_once(':').filter(|(_, effect)| EFFECTS.contains(effect)).ok_or_else(|| {
                    format!("expected KEY[=VALUE]:EFFECT, where the effect is one of {}", EFFECTS.join(", "))
                })?;
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            check(key, value)?;
            if key.starts_with(STATE_TAINTS) {
                return Err("these taints describe a node's state, and the cluster removes them".to_owned());
            }
            let mut taint = json!({"key": key, "value": value, "effect": effect});
            if value.is_empty() {
                meta::remove(&mut taint, "value");
            }
            if parsed.taints.iter().any(|other| is_same(other, &taint)) {
                return Err("duplicate key and effect".to_owned());
            }
            parsed.taints.push(taint);
            Ok(())
        })?;
        Ok(parsed)
    }

    /// Returns what the successor of a Node inherits: all but what describes its machine or its state.
    pub fn of_node(node: &Tree) -> Self {
        let labels = meta::texts(node, "metadata.labels").filter(|(key, _)| !AGENT_LABELS.contains(key));
        let labels = labels.filter(|(key, _)| *key != DEVICE_LABEL);
        let taints =
            meta::list(node, "spec.taints").iter().filter(|it| !meta::text(it, "key").starts_with(STATE_TAINTS));
        Self {
            labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
            taints: taints.cloned().collect(),
        }
    }

    /// Adds labels and taints, in place of those with the same keys, and validates the result.
    pub fn extend(&mut self, other: &Self) -> Result<(), EnrollmentError> {
        self.labels.extend(other.labels.clone());
        // The cluster adds this label, so it does not count toward the limit.
        let device = self.labels.remove_entry(DEVICE_LABEL);
        self.taints.retain(|own| !other.taints.iter().any(|taint| is_same(taint, own)));
        let labels: Vec<String> = self.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let taint =
            |it: &Tree| format!("{}={}:{}", meta::text(it, "key"), meta::text(it, "value"), meta::text(it, "effect"));
        let taints: Vec<String> = self.taints.iter().chain(&other.taints).map(taint).collect();
        *self = Self::parse(&labels.join(","), &taints.join(","))?;
        self.labels.extend(device);
        Ok(())
    }

    /// Returns the name under which the device was approved.
    pub fn device(&self) -> Option<&str> {
        self.labels.get(DEVICE_LABEL).map(String::as_str)
    }

    /// Records the name under which the device is approved, unless it is too long for a label.
    pub fn set_device(&mut self, device: &str) {
        if check(DEVICE_LABEL, device).is_ok() {
            self.labels.insert(DEVICE_LABEL.to_owned(), device.to_owned());
        }
    }

    /// Gives a new Node the labels and taints, in place of those with the same keys.
    pub fn apply(&self, node: &mut Tree) {
        self.labels.iter().for_each(|(key, value)| meta::set_label(node, key, value));
        if !self.taints.is_empty() {
            let own = meta::list(node, "spec.taints").iter();
            let own = own.filter(|own| !self.taints.iter().any(|taint| is_same(taint, own)));
            let taints: Vec<Tree> = own.chain(&self.taints).cloned().collect();
            meta::set(node, "spec.taints", taints);
        }
    }
}

fn each(
    what: &'static str,
    list: &str,
    mut add: impl FnMut(&str) -> Result<(), String>,
) -> Result<(), EnrollmentError> {
    for (index, entry) in list.split_terminator(',').enumerate() {
        let added = if index < ENTRIES_MAX { add(entry) } else { Err(format!("a token has at most {ENTRIES_MAX}")) };
        added.map_err(|why| EnrollmentError { what, entry: entry.to_owned(), why })?;
    }
    Ok(())
}

fn check(key: &str, value: &str) -> Result<(), String> {
    validate::qualified_name(key).into_iter().chain(validate::label_value(value)).next().map_or(Ok(()), Err)
}

fn is_same(a: &Tree, b: &Tree) -> bool {
    ["key", "effect"].iter().all(|field| a.get(field) == b.get(field))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistakes_are_named() {
        let many: String = (0..33).map(|number| format!("k{number}=v,")).collect();
        for (labels, taints, want) in [
            ("role", "", "label `role`: expected KEY=VALUE"),
            ("a=1,a=2", "", "label `a=2`: duplicate key"),
            ("a=b c", "", "label `a=b c`"),
            ("kubernetes.io/hostname=x", "", "the agent sets this label"),
            (many.as_str(), "", "label `k32=v`: a token has at most 32"),
            ("", "edge=true", "taint `edge=true`: expected KEY[=VALUE]:EFFECT"),
            ("", "edge:noschedule", "one of NoSchedule"),
            ("", ":NoSchedule", "taint `:NoSchedule`"),
            ("", "a:NoExecute,a=1:NoExecute", "duplicate key and effect"),
            ("", "node.kubernetes.io/unschedulable:NoSchedule", "the cluster removes them"),
        ] {
            let found = Enrollment::parse(labels, taints).unwrap_err().to_string();
            assert!(found.contains(want), "{found}");
        }
        assert_eq!(Enrollment::parse("", ""), Ok(Enrollment::default()));
    }
}
