//! The Gateway API's CustomResourceDefinitions that every cluster starts with.
//!
//! This file has the table of kinds. [`gateways`], [`routes`], [`filters`] and [`policies`] describe the specs and
//! [`status`] the statuses, with the shared parts in [`common`] and the builder in [`schema`].
//!
//! Invariant: a version or a field that a release honoured stays, because older agents watch those versions and reading
//! an object prunes its unknown fields.

mod common;
mod filters;
mod gateways;
mod policies;
mod routes;
mod status;

use super::definitions::{BuiltIn, schema};
use dhow_api::{Tree, meta};
use dhow_routes::gateway::GROUP;
use schema::{Schema, object};
use serde_json::json;

/// The release of the Gateway API that the definitions describe.
const BUNDLE: &str = "v1.6.3";
/// `retry`, `sessionPersistence`, the `ExternalAuth` filter and the alpha versions are not in the standard channel.
const CHANNEL: &str = "experimental";
/// The review that allowed the project to use a group of Kubernetes.
const APPROVAL: &str = "https://github.com/kubernetes-sigs/gateway-api/pull/4530";

type MakeSchema = fn() -> Schema;

/// One kind.
pub(super) struct Definition {
    kind: &'static str,
    plural: &'static str,
    short: &'static [&'static str],
    description: &'static str,
    is_namespaced: bool,
    /// The name and the spec of each version, the stored one first.
    versions: &'static [(&'static str, MakeSchema)],
    status: Option<MakeSchema>,
    /// The name and the JSONPath of each column before the age.
    columns: &'static [(&'static str, &'static str)],
}

const ACCEPTED: (&str, &str) = ("Accepted", ".status.conditions[?(@.type==\"Accepted\")].status");
const PROGRAMMED: (&str, &str) = ("Programmed", ".status.conditions[?(@.type==\"Programmed\")].status");
const HOSTNAMES: (&str, &str) = ("Hostnames", ".spec.hostnames");

const ROUTE: Definition = Definition {
    kind: "",
    plural: "",
    short: &[],
    description: "",
    is_namespaced: true,
    versions: &[],
    status: Some(status::route),
    columns: &[],
};

pub(super) const DEFINITIONS: [Definition; 10] = [
    Definition {
        kind: "GatewayClass",
        plural: "gatewayclasses",
        short: &["gc"],
        description: "A GatewayClass names the controller that serves a set of Gateways.",
        is_namespaced: false,
        versions: &[("v1", gateways::class), ("v1beta1", gateways::class)],
        status: Some(status::class),
        columns: &[("Controller", ".spec.controllerName"), ACCEPTED],
    },
    Definition {
        kind: "Gateway",
        plural: "gateways",
        short: &["gtw"],
        description: "A Gateway accepts traffic on its listeners and passes it to the attached routes.",
        is_namespaced: true,
        versions: &[("v1", gateways::gateway), ("v1beta1", gateways::gateway)],
        status: Some(status::gateway),
        columns: &[("Class", ".spec.gatewayClassName"), ("Address", ".status.addresses[*].value"), PROGRAMMED],
    },
    Definition {
        kind: "ListenerSet",
        plural: "listenersets",
        short: &["lset"],
        description: "A ListenerSet adds listeners to a Gateway that allows it.",
        is_namespaced: true,
        versions: &[("v1", gateways::listener_set)],
        status: Some(status::listener_set),
        columns: &[ACCEPTED, PROGRAMMED],
    },
    Definition {
        kind: "HTTPRoute",
        plural: "httproutes",
        description: "An HTTPRoute sends HTTP requests to backends by their host, path, headers and query.",
        versions: &[("v1", routes::http), ("v1beta1", routes::http)],
        columns: &[HOSTNAMES],
        ..ROUTE
    },
    Definition {
        kind: "GRPCRoute",
        plural: "grpcroutes",
        description: "A GRPCRoute sends gRPC calls to backends by their host, service, method and metadata.",
        versions: &[("v1", routes::grpc)],
        columns: &[HOSTNAMES],
        ..ROUTE
    },
    Definition {
        kind: "TLSRoute",
        plural: "tlsroutes",
        description: "A TLSRoute sends TLS connections to backends by their server name.",
        versions: &[("v1", routes::tls), ("v1alpha3", routes::tls), ("v1alpha2", routes::tls_v1alpha2)],
        ..ROUTE
    },
    Definition {
        kind: "TCPRoute",
        plural: "tcproutes",
        description: "A TCPRoute sends the connections of a listener to backends.",
        versions: &[("v1", routes::stream), ("v1alpha2", routes::stream_v1alpha2)],
        ..ROUTE
    },
    Definition {
        kind: "UDPRoute",
        plural: "udproutes",
        description: "A UDPRoute sends the datagrams of a listener to backends.",
        versions: &[("v1", routes::stream), ("v1alpha2", routes::stream_v1alpha2)],
        ..ROUTE
    },
    Definition {
        kind: "ReferenceGrant",
        plural: "referencegrants",
        short: &["refgrant"],
        description: "A ReferenceGrant lets objects in other namespaces refer to objects in its own.",
        is_namespaced: true,
        versions: &[("v1beta1", policies::reference_grant), ("v1", policies::reference_grant)],
        status: None,
        columns: &[],
    },
    Definition {
        kind: "BackendTLSPolicy",
        plural: "backendtlspolicies",
        short: &["btlspolicy"],
        description: "A BackendTLSPolicy makes Gateways use TLS for a Service and verify its certificate.",
        is_namespaced: true,
        versions: &[("v1", policies::backend_tls)],
        status: Some(status::policy),
        columns: &[],
    },
];

impl BuiltIn for Definition {
    const REVISION: u32 = 2;

    fn name(&self) -> String {
        format!("{}.{GROUP}", self.plural)
    }

    fn outline(&self) -> Tree {
        let mut tree = json!({
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {
                "name": self.name(),
                "annotations": {
                    "api-approved.kubernetes.io": APPROVAL,
                    "gateway.networking.k8s.io/bundle-version": BUNDLE,
                    "gateway.networking.k8s.io/channel": CHANNEL,
                },
            },
            "spec": {
                "group": GROUP,
                "names": {
                    "kind": self.kind, "listKind": format!("{}List", self.kind), "plural": self.plural,
                    "singular": self.kind.to_lowercase(), "categories": ["gateway-api"],
                },
                "scope": if self.is_namespaced { "Namespaced" } else { "Cluster" },
            },
        });
        if !self.short.is_empty() {
            tree["spec"]["names"]["shortNames"] = self.short.into();
        }
        if self.kind.ends_with("Policy") {
            // Tools such as gwctl find policies by this label.
            tree["metadata"]["labels"] = json!({"gateway.networking.k8s.io/policy": "Direct"});
        }
        tree["spec"]["versions"] = self.versions.iter().map(|(name, _)| self.version(name)).collect();
        tree
    }

    fn schemas(&self) -> impl Iterator<Item = Tree> {
        self.versions.iter().map(|(_, spec)| {
            Self::root(self.description, |root| {
                let root = root.required("spec", spec(), "The desired state.");
                match self.status {
                    Some(status) => root.field("status", status(), "The state that controllers report."),
                    None => root,
                }
            })
        })
    }

    /// Recognizes revision 1. It kept unknown fields at the root, which upstream's definitions never do.
    fn is_untitled_built_in(definition: &Tree, version: &Tree) -> bool {
        meta::annotation(definition, &format!("{GROUP}/bundle-version")) == Some("v1.4.0")
            && meta::truth(version, "schema.openAPIV3Schema.x-kubernetes-preserve-unknown-fields")
    }
}

impl Definition {
    fn version(&self, name: &str) -> Tree {
        let columns = self.columns.iter().map(|(name, path)| json!({"name": name, "type": "string", "jsonPath": path}));
        let age = json!({"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"});
        let mut version = json!({"name": name, "served": true, "storage": name == self.versions[0].0});
        version["schema"]["openAPIV3Schema"] = object().0;
        version["additionalPrinterColumns"] = columns.chain([age]).collect();
        if name.contains("alpha") {
            version["deprecated"] = true.into();
        }
        if self.status.is_some() {
            version["subresources"] = json!({"status": {}});
        }
        version
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_definition_has_a_new_revision() {
        let found = crate::leader::definitions::fingerprint(&DEFINITIONS);
        assert_eq!(found, (2, 0x1402_392b), "increase REVISION, so that existing clusters get the change");
    }
}
