//! A node's `/stats/summary`, kept as text and indexed by Pod UID. As a tree it would take ten times the memory, and
//! most readers need only a few Pods.

use bytes::Bytes;
use dhow_api::Tree;
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use std::collections::HashMap;
use std::fmt;

/// Maximum text of the node's or one Pod's entry. A Pod needs about 400 bytes for each container. A larger entry is
/// treated as missing.
const ENTRY_BYTES_MAX: usize = 1 << 20;

/// Maximum Pod entries, about twice what a node can run. A summary with more is rejected.
const ENTRIES_MAX: usize = 250_000;

/// The usage of a node and its Pods.
pub(crate) struct Summary {
    node: Tree,
    pods: HashMap<Box<str>, Bytes>,
}

#[derive(Deserialize)]
struct Document<'a> {
    #[serde(borrow)]
    node: Option<&'a RawValue>,
    #[serde(borrow)]
    pods: Option<Entries<'a>>,
}

/// A list of at most [`ENTRIES_MAX`] values.
struct Entries<'a>(Vec<&'a RawValue>);

impl<'de: 'a, 'a> Deserialize<'de> for Entries<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Entries(Vec::new()))
    }
}

impl<'de: 'a, 'a> Visitor<'de> for Entries<'a> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a list of Pods")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<Self, A::Error> {
        while let Some(entry) = list.next_element()? {
            if self.0.len() == ENTRIES_MAX {
                return Err(A::Error::custom(format_args!("more than {ENTRIES_MAX} Pods")));
            }
            self.0.push(entry);
        }
        Ok(self)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodEntry {
    pod_ref: PodRef,
}

#[derive(Deserialize)]
struct PodRef {
    uid: Box<str>,
}

impl Summary {
    pub(crate) fn parse(text: &Bytes) -> Result<Self, serde_json::Error> {
        let Document { node, pods } = serde_json::from_slice(text)?;
        let is_small = |entry: &&str| entry.len() <= ENTRY_BYTES_MAX;
        let node = node.map(RawValue::get).filter(is_small).map(serde_json::from_str).transpose()?.unwrap_or_default();
        let pods = pods.into_iter().flat_map(|pods| pods.0).map(RawValue::get).filter(is_small).filter_map(|entry| {
            let PodEntry { pod_ref } = serde_json::from_str(entry).ok()?;
            Some((pod_ref.uid, text.slice_ref(entry.as_bytes())))
        });
        Ok(Self { node, pods: pods.collect() })
    }

    /// Returns the node's entry, or null.
    pub(crate) fn node(&self) -> &Tree {
        &self.node
    }

    /// Returns the entry of a Pod as JSON.
    pub(crate) fn pod_text(&self, uid: &str) -> Option<&[u8]> {
        self.pods.get(uid).map(|text| &text[..])
    }

    /// Parses the entry of a Pod.
    pub(crate) fn pod(&self, uid: &str) -> Option<Tree> {
        serde_json::from_slice(self.pods.get(uid)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_bad_entry_hides_only_itself() {
        let good = json!({"podRef": {"uid": "good"}, "cpu": {}});
        let large = json!({"podRef": {"uid": "large"}, "x": "x".repeat(ENTRY_BYTES_MAX)});
        let summary = Summary::parse(&json!({"pods": [7, {}, large, good]}).to_string().into()).unwrap();
        assert_eq!((summary.node(), summary.pod("large"), summary.pod("good")), (&Tree::Null, None, Some(good)));
        assert!(Summary::parse(&Bytes::from_static(b"{\"pods\":[")).is_err());
    }

    #[test]
    fn the_number_of_entries_is_limited() {
        let parse = |count: usize| Summary::parse(&format!(r#"{{"pods":[{}0]}}"#, "0,".repeat(count - 1)).into());
        assert!(parse(ENTRIES_MAX).is_ok());
        assert!(parse(ENTRIES_MAX + 1).err().unwrap().to_string().starts_with("more than 250000 Pods"));
    }
}
