//! Groups without kinds in the table: their objects are computed on request and never stored.

use serde_json::json;

use crate::Tree;

/// What nodes and pods use.
pub const METRICS_GROUP: &str = "metrics.k8s.io";
/// Its versions, which have the same fields.
pub const METRICS_VERSIONS: &[&str] = &["v1", "v1beta1"];

/// Whom the server takes somebody for.
pub const AUTHENTICATION_GROUP: &str = "authentication.k8s.io";
/// Its only version.
pub const AUTHENTICATION_VERSION: &str = "v1";

/// What somebody may do.
pub const AUTHORIZATION_GROUP: &str = "authorization.k8s.io";
/// Its only version.
pub const AUTHORIZATION_VERSION: &str = "v1";

/// One such group.
pub(super) struct Group {
    pub(super) name: &'static str,
    /// The preferred one first.
    pub(super) versions: &'static [&'static str],
    resources: &'static [Resource],
    verbs: &'static [&'static str],
}

struct Resource {
    plural: &'static str,
    singular: &'static str,
    kind: &'static str,
    namespaced: bool,
}

const fn of_cluster(plural: &'static str, singular: &'static str, kind: &'static str) -> Resource {
    Resource { plural, singular, kind, namespaced: false }
}

/// All of them.
pub(super) const GROUPS: [Group; 3] = [
    Group {
        name: AUTHENTICATION_GROUP,
        versions: &[AUTHENTICATION_VERSION],
        resources: &[
            of_cluster("selfsubjectreviews", "selfsubjectreview", "SelfSubjectReview"),
            of_cluster("tokenreviews", "tokenreview", "TokenReview"),
        ],
        verbs: &["create"],
    },
    Group {
        name: AUTHORIZATION_GROUP,
        versions: &[AUTHORIZATION_VERSION],
        resources: &[
            Resource {
                plural: "localsubjectaccessreviews",
                singular: "localsubjectaccessreview",
                kind: "LocalSubjectAccessReview",
                namespaced: true,
            },
            of_cluster("selfsubjectaccessreviews", "selfsubjectaccessreview", "SelfSubjectAccessReview"),
            of_cluster("selfsubjectrulesreviews", "selfsubjectrulesreview", "SelfSubjectRulesReview"),
            of_cluster("subjectaccessreviews", "subjectaccessreview", "SubjectAccessReview"),
        ],
        verbs: &["create"],
    },
    Group {
        name: METRICS_GROUP,
        versions: METRICS_VERSIONS,
        resources: &[
            of_cluster("nodes", "", "NodeMetrics"),
            Resource { plural: "pods", singular: "", kind: "PodMetrics", namespaced: true },
        ],
        verbs: &["get", "list"],
    },
];

impl Group {
    fn group_version(&self, version: &str) -> String {
        format!("{}/{version}", self.name)
    }

    /// The number of resources in all its versions.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.resources.len() * self.versions.len()
    }

    /// An entry of `APIGroupList`.
    pub(super) fn body(&self) -> Tree {
        let entry = |version: &&str| json!({"groupVersion": self.group_version(version), "version": version});
        let versions: Vec<Tree> = self.versions.iter().map(entry).collect();
        json!({"name": self.name, "versions": versions, "preferredVersion": versions.first()})
    }

    /// The group's resources, as the plain document names them.
    pub(super) fn resource_list(&self, version: &str) -> Tree {
        let resources = self.resources.iter().map(|resource| {
            json!({
                "name": resource.plural,
                "singularName": resource.singular,
                "namespaced": resource.namespaced,
                "kind": resource.kind,
                "verbs": self.verbs,
            })
        });
        let resources: Vec<Tree> = resources.collect();
        json!({
            "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": self.group_version(version),
            "resources": resources,
        })
    }

    /// The group in an aggregated document.
    pub(super) fn aggregated(&self) -> Tree {
        let versions: Vec<Tree> = self.versions.iter().map(|version| self.aggregated_version(version)).collect();
        json!({"metadata": {"name": self.name, "creationTimestamp": null}, "versions": versions})
    }

    fn aggregated_version(&self, version: &str) -> Tree {
        let resources = self.resources.iter().map(|resource| {
            json!({
                "resource": resource.plural,
                "responseKind": {"group": self.name, "version": version, "kind": resource.kind},
                "scope": if resource.namespaced { "Namespaced" } else { "Cluster" },
                "singularResource": resource.singular,
                "verbs": self.verbs,
            })
        });
        let resources: Vec<Tree> = resources.collect();
        json!({"version": version, "resources": resources, "freshness": "Current"})
    }
}
