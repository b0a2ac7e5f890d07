//! The CustomResourceDefinition of Sites, which every cluster starts with.

use super::definitions::BuiltIn;
use super::definitions::schema::{Schema, object, set, text};
use dhow_api::Tree;
use dhow_api::site::{GROUP, HEARTBEAT_S, NEVER, RESOURCE, STATUS_S, VERSION};
use serde_json::json;
use std::ops::RangeInclusive;

/// Maximum shared Services of a Site. Each Service is compared with all of them.
const SHARED_MAX: u32 = 256;
/// A CEL expression that accepts durations which cannot overflow.
const IS_DURATION: &str = "self.matches('^([0-9]{1,5}[hms]){1,3}$')";

pub(super) struct Definition;

impl BuiltIn for Definition {
    const REVISION: u32 = 1;

    fn name(&self) -> String {
        RESOURCE.to_owned()
    }

    fn outline(&self) -> Tree {
        let columns = [
            ("Replace Pods After", "string", ".spec.replacePodsAfter"),
            ("Heartbeat", "string", ".spec.heartbeatInterval"),
            ("Status Interval", "string", ".spec.statusInterval"),
            ("Age", "date", ".metadata.creationTimestamp"),
        ];
        let columns = columns.map(|(name, of, path)| json!({"name": name, "type": of, "jsonPath": path}));
        json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": RESOURCE},
            "spec": {
                "group": GROUP, "scope": "Cluster",
                "names": {"kind": "Site", "listKind": "SiteList", "plural": "sites", "singular": "site"},
                "versions": [{
                    "name": VERSION, "served": true, "storage": true, "schema": {"openAPIV3Schema": object().0},
                    "additionalPrinterColumns": columns,
                }],
            },
        })
    }

    fn schemas(&self) -> impl Iterator<Item = Tree> {
        let description = "A Site holds the settings of the nodes whose label dhow.dev/site has its name.";
        std::iter::once(Self::root(description, |root| {
            root.field("spec", spec().default(json!({})), "The settings.")
                .rule("size(self.metadata.name) <= 63", "the name must have at most 63 characters, as a label value")
        }))
    }
}

fn spec() -> Schema {
    let replace = text(32).rule(
        &format!("self == '{NEVER}' || {IS_DURATION}"),
        "must be Never, or a duration in hours, minutes and seconds, such as 90s or 1h30m",
    );
    let service = text(127).rule(
        "self.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?/([*]|[a-z0-9]([-a-z0-9]*[a-z0-9])?)$')",
        "must be NAMESPACE/NAME or NAMESPACE/*",
    );
    object()
        .field(
            "replacePodsAfter",
            replace.default("30m"),
            "The time for which a node may be not ready before its Pods are replaced, or Never.",
        )
        .field("heartbeatInterval", interval(&HEARTBEAT_S).default("25s"), "The time between a node's signs of life.")
        .field(
            "statusInterval",
            interval(&STATUS_S).default("1h"),
            "The time between reports of a Node's status while nothing changes.",
        )
        .field(
            "sharedServices",
            set(service).at_most(SHARED_MAX),
            "Services outside the site that its nodes also learn about, as NAMESPACE/NAME or NAMESPACE/*.",
        )
}

fn interval(valid_s: &RangeInclusive<u64>) -> Schema {
    let (min, max) = (valid_s.start(), valid_s.end());
    text(32).rule(
        &format!("{IS_DURATION} && duration(self) >= duration('{min}s') && duration(self) <= duration('{max}s')"),
        &format!("must be a duration from {min}s to {max}s, such as 90s or 5m"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_definition_has_a_new_revision() {
        let found = crate::leader::definitions::fingerprint(&[Definition]);
        assert_eq!(found, (1, 0xa61b_1898), "increase REVISION, so that existing clusters get the change");
    }
}
