//! The ports that administrators let namespaces open on the nodes.

use serde_json::Value;
use std::ops::RangeInclusive;

/// The annotation of [`SETTINGS_NAMESPACE`] with ports and ranges: `25,8000-8999`.
pub const ALLOWED_PORTS: &str = "dhow.dev/allowed-ports";
/// A Namespace that every node knows and saves, also in a Site.
pub const SETTINGS_NAMESPACE: &str = "kube-system";

/// A set of ports. The default has all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowedPorts(Option<Vec<RangeInclusive<u16>>>);

impl AllowedPorts {
    /// Reads the annotation of a Namespace. A malformed entry allows nothing.
    pub fn read(namespace: &Value) -> Self {
        let text = namespace["metadata"]["annotations"][ALLOWED_PORTS].as_str();
        Self(text.map(|text| entries(text).filter_map(range).collect()))
    }

    /// Returns the first malformed entry of the annotation's value.
    pub fn malformed(text: &str) -> Option<&str> {
        entries(text).find(|entry| range(entry).is_none())
    }

    pub(super) fn contains(&self, port: u16) -> bool {
        self.0.as_ref().is_none_or(|ranges| ranges.iter().any(|range| range.contains(&port)))
    }
}

fn entries(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

fn range(entry: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = entry.split_once('-').unwrap_or((entry, entry));
    Some(first.trim().parse().ok()?..=last.trim().parse().ok()?).filter(|range| !range.is_empty())
}
