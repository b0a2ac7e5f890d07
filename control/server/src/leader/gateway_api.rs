//! The Gateway API's CustomResourceDefinitions that every cluster starts with, with minimal schemas that catch
//! mistakes.
//!
//! Users may apply the upstream definitions over them with `kubectl`. These use the same field manager, so that causes
//! no conflict.

use dhow_api::Tree;
use dhow_routes::gateway::GROUP;
use serde_json::json;

/// By whom the definitions are applied.
pub(crate) const MANAGER: &str = "kubectl";
/// The release whose objects are understood.
const BUNDLE: &str = "v1.4.0";
/// Where the project was allowed to use a group of Kubernetes.
const APPROVAL: &str = "https://github.com/kubernetes-sigs/gateway-api/pull/3328";

/// One kind.
struct Definition {
    kind: &'static str,
    plural: &'static str,
    short: &'static [&'static str],
    /// The stored version first.
    versions: &'static [&'static str],
    is_experimental: bool,
    is_namespaced: bool,
    has_status: bool,
    columns: &'static [(&'static str, &'static str)],
    spec: fn() -> Tree,
}

const ROUTE: Definition = Definition {
    kind: "",
    plural: "",
    short: &[],
    versions: &["v1"],
    is_experimental: false,
    is_namespaced: true,
    has_status: true,
    columns: &[("Hostnames", ".spec.hostnames")],
    spec: || json!({}),
};

const DEFINITIONS: [Definition; 7] = [
    Definition {
        kind: "GatewayClass",
        plural: "gatewayclasses",
        short: &["gc"],
        versions: &["v1", "v1beta1"],
        is_namespaced: false,
        columns: &[
            ("Controller", ".spec.controllerName"),
            ("Accepted", ".status.conditions[?(@.type==\"Accepted\")].status"),
        ],
        spec: || {
            object(
                json!({"controllerName": text(), "description": text(), "parametersRef": any()}),
                &["controllerName"],
            )
        },
        ..ROUTE
    },
    Definition {
        kind: "Gateway",
        plural: "gateways",
        short: &["gtw"],
        versions: &["v1", "v1beta1"],
        columns: &[
            ("Class", ".spec.gatewayClassName"),
            ("Address", ".status.addresses[*].value"),
            ("Programmed", ".status.conditions[?(@.type==\"Programmed\")].status"),
        ],
        spec: gateway,
        ..ROUTE
    },
    Definition { kind: "HTTPRoute", plural: "httproutes", versions: &["v1", "v1beta1"], spec: http_route, ..ROUTE },
    Definition { kind: "GRPCRoute", plural: "grpcroutes", spec: grpc_route, ..ROUTE },
    Definition {
        kind: "ReferenceGrant",
        plural: "referencegrants",
        short: &["refgrant"],
        versions: &["v1beta1"],
        has_status: false,
        columns: &[],
        spec: || {
            let from =
                object(json!({"group": text(), "kind": text(), "namespace": text()}), &["group", "kind", "namespace"]);
            let to = object(json!({"group": text(), "kind": text(), "name": text()}), &["group", "kind"]);
            object(json!({"from": list(from), "to": list(to)}), &["from", "to"])
        },
        ..ROUTE
    },
    Definition {
        kind: "TLSRoute",
        plural: "tlsroutes",
        versions: &["v1alpha3", "v1alpha2"],
        is_experimental: true,
        columns: &[],
        spec: || route(object(json!({"name": text(), "backendRefs": list(backend())}), &[])),
        ..ROUTE
    },
    Definition {
        kind: "TCPRoute",
        plural: "tcproutes",
        versions: &["v1alpha2"],
        is_experimental: true,
        columns: &[],
        spec: || route(object(json!({"name": text(), "backendRefs": list(backend())}), &[])),
        ..ROUTE
    },
];

/// The definitions, each a CustomResourceDefinition.
pub(crate) fn definitions() -> impl Iterator<Item = Tree> {
    DEFINITIONS.iter().map(Definition::tree)
}

impl Definition {
    fn tree(&self) -> Tree {
        let columns = self.columns.iter().map(|(name, path)| json!({"name": name, "type": "string", "jsonPath": path}));
        let age = json!({"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"});
        let columns: Vec<Tree> = columns.chain([age]).collect();
        let mut schema =
            object(json!({"apiVersion": text(), "kind": text(), "metadata": {"type": "object"}}), &["spec"]);
        schema["properties"]["spec"] = (self.spec)();
        if self.has_status {
            schema["properties"]["status"] = any();
        }
        let version = |(at, name): (usize, &&str)| {
            let mut version = json!({
                "name": name, "served": true, "storage": at == 0, "additionalPrinterColumns": columns,
                "schema": {"openAPIV3Schema": schema},
            });
            if self.has_status {
                version["subresources"] = json!({"status": {}});
            }
            version
        };
        let mut names = json!({
            "kind": self.kind, "listKind": format!("{}List", self.kind), "plural": self.plural,
            "singular": self.kind.to_lowercase(), "categories": ["gateway-api"],
        });
        if !self.short.is_empty() {
            names["shortNames"] = json!(self.short);
        }
        json!({
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {
                "name": format!("{}.{GROUP}", self.plural),
                "annotations": {
                    "api-approved.kubernetes.io": APPROVAL,
                    "gateway.networking.k8s.io/bundle-version": BUNDLE,
                    "gateway.networking.k8s.io/channel": if self.is_experimental { "experimental" } else { "standard" },
                },
            },
            "spec": {
                "group": GROUP,
                "names": names,
                "scope": if self.is_namespaced { "Namespaced" } else { "Cluster" },
                "versions": self.versions.iter().enumerate().map(version).collect::<Vec<_>>(),
            },
        })
    }
}

fn text() -> Tree {
    json!({"type": "string"})
}

fn one_of(values: &[&str]) -> Tree {
    json!({"type": "string", "enum": values})
}

fn number(least: i64, most: i64) -> Tree {
    json!({"type": "integer", "format": "int32", "minimum": least, "maximum": most})
}

fn port() -> Tree {
    number(1, 65_535)
}

/// An object with whatever fields.
fn any() -> Tree {
    json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

fn list(items: Tree) -> Tree {
    json!({"type": "array", "items": items})
}

/// An object whose other fields are kept: later releases have more of them.
fn object(properties: Tree, required: &[&str]) -> Tree {
    let mut schema = any();
    schema["properties"] = properties;
    if !required.is_empty() {
        schema["required"] = json!(required);
    }
    schema
}

fn gateway() -> Tree {
    let reference = object(json!({"group": text(), "kind": text(), "name": text(), "namespace": text()}), &["name"]);
    let tls = object(
        json!({"mode": one_of(&["Terminate", "Passthrough"]), "certificateRefs": list(reference), "options": any()}),
        &[],
    );
    let namespaces = object(json!({"from": one_of(&["All", "Selector", "Same", "None"]), "selector": any()}), &[]);
    let kind = object(json!({"group": text(), "kind": text()}), &["kind"]);
    let allowed = object(json!({"namespaces": namespaces, "kinds": list(kind)}), &[]);
    let listener = object(
        json!({"name": text(), "hostname": text(), "port": port(), "protocol": text(), "tls": tls, "allowedRoutes": allowed}),
        &["name", "port", "protocol"],
    );
    let mut listeners = list(listener);
    listeners["minItems"] = json!(1);
    listeners["maxItems"] = json!(64);
    listeners["x-kubernetes-list-type"] = json!("map");
    listeners["x-kubernetes-list-map-keys"] = json!(["name"]);
    let address = object(json!({"type": text(), "value": text()}), &[]);
    object(
        json!({"gatewayClassName": text(), "listeners": listeners, "addresses": list(address)}),
        &["gatewayClassName", "listeners"],
    )
}

/// The spec of a route with such rules.
fn route(rule: Tree) -> Tree {
    let parent = object(
        json!({"group": text(), "kind": text(), "namespace": text(), "name": text(), "sectionName": text(), "port": port()}),
        &["name"],
    );
    object(json!({"parentRefs": list(parent), "hostnames": list(text()), "rules": list(rule)}), &[])
}

fn backend() -> Tree {
    let fields = json!({"group": text(), "kind": text(), "name": text(), "namespace": text(), "port": port(),
        "weight": number(0, 1_000_000), "filters": list(filter())});
    object(fields, &["name"])
}

fn filter() -> Tree {
    object(json!({"type": text()}), &["type"])
}

fn value(types: &[&str]) -> Tree {
    object(json!({"type": one_of(types), "name": text(), "value": text()}), &["name", "value"])
}

fn http_route() -> Tree {
    const TEXTS: &[&str] = &["Exact", "RegularExpression"];
    let path = object(
        json!({"type": one_of(&["Exact", "PathPrefix", "RegularExpression"]), "value": {"type": "string", "maxLength": 1024}}),
        &[],
    );
    let methods = one_of(&["GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"]);
    let matching = object(
        json!({"path": path, "headers": list(value(TEXTS)), "queryParams": list(value(TEXTS)), "method": methods}),
        &[],
    );
    let times = object(json!({"request": text(), "backendRequest": text()}), &[]);
    let retry =
        object(json!({"codes": list(number(400, 599)), "attempts": {"type": "integer"}, "backoff": text()}), &[]);
    route(object(
        json!({"name": text(), "matches": list(matching), "filters": list(filter()), "backendRefs": list(backend()),
            "timeouts": times, "retry": retry}),
        &[],
    ))
}

fn grpc_route() -> Tree {
    const TEXTS: &[&str] = &["Exact", "RegularExpression"];
    let method = object(json!({"type": one_of(TEXTS), "service": text(), "method": text()}), &[]);
    let matching = object(json!({"method": method, "headers": list(value(TEXTS))}), &[]);
    route(object(
        json!({"name": text(), "matches": list(matching), "filters": list(filter()), "backendRefs": list(backend())}),
        &[],
    ))
}
