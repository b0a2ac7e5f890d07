//! Authorizes the nodes that serve Ingresses and Gateways to read their TLS keys, CA certificates and password files.

use super::authorize::contains;
use crate::view::{Name, View};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_api::{Tree, meta};
use dhow_net_types::{INGRESS_NODE_LABEL, INGRESS_RESTRICTED_LABEL, INGRESS_RESTRICTED_NAMESPACE, is_ingress_node};
use dhow_routes::gateway::Gateways;
use dhow_routes::{Ingress, IngressClasses, Kind, ObjectName, Source, SourceKind};
use dhow_state::{Key, Object};

const INGRESSES: &str = "ingresses.networking.k8s.io";
const CLASSES: &str = "ingressclasses.networking.k8s.io";

/// The prefixes of password hashes. Those that the proxy cannot verify count too, so that one does not lock out all users.
const HASHES: [&str; 11] =
    ["$apr1$", "$2a$", "$2b$", "$2x$", "$2y$", "{SHA}", "{PLAIN}", "$1$", "$5$", "$6$", "{SSHA}"];

/// The uses that a Secret's type and keys allow.
#[derive(Clone, Copy)]
struct Fitness {
    key: bool,
    passwords: bool,
    authority: bool,
}

/// Whether the node serves an Ingress or a Gateway that uses the Secret. One that does not exist yet may be watched.
pub(super) fn may_read(node: &str, name: Name<'_>, secret: Option<&Object>, view: &dyn View) -> bool {
    if name.name.is_empty() || name.namespace.is_empty() || !serves(node, view) {
        return false;
    }
    let fit = secret.map_or(Fitness { key: true, passwords: true, authority: true }, |secret| fitness(&secret.tree()));
    let quoted = Tree::from(name.name).to_string();
    ingress_names(name, &quoted, fit, view) || gateway_names(&source(SourceKind::Secret, name), fit, view)
}

/// The same for a ConfigMap with CA certificates.
pub(super) fn may_read_config_map(node: &str, name: Name<'_>, map: Option<&Object>, view: &dyn View) -> bool {
    if name.name.is_empty() || name.namespace.is_empty() || !serves(node, view) {
        return false;
    }
    let authority = map.is_none_or(|map| map.part("data").get("ca.crt").is_some());
    gateway_names(&source(SourceKind::ConfigMap, name), Fitness { key: false, passwords: false, authority }, view)
}

fn source(kind: SourceKind, Name { namespace, name }: Name<'_>) -> Source {
    Source { kind, name: ObjectName::new(namespace, name) }
}

/// Returns whether a node may serve Ingresses and Gateways.
pub(crate) fn serves(node: &str, view: &dyn View) -> bool {
    let namespace = view.get(&Key::new("namespaces", "", INGRESS_RESTRICTED_NAMESPACE));
    namespace.is_none_or(|namespace| namespace.index.label(INGRESS_RESTRICTED_LABEL).is_none())
        || view
            .get(&Key::new("nodes", "", node))
            .is_some_and(|node| is_ingress_node(node.index.label(INGRESS_NODE_LABEL)))
}

fn fitness(secret: &Tree) -> Fitness {
    let has = |key: &str| secret["data"].get(key).is_some();
    let is_hash = |(_, encoded): (&str, &str)| {
        let value = STANDARD.decode(encoded).unwrap_or_default();
        HASHES.iter().any(|prefix| value.trim_ascii_start().starts_with(prefix.as_bytes()))
    };
    match meta::text(secret, "type") {
        "kubernetes.io/tls" => Fitness { key: true, passwords: false, authority: has("ca.crt") },
        built_in if built_in.contains("kubernetes.io/") => Fitness { key: false, passwords: false, authority: false },
        _ => Fitness {
            key: has("tls.crt") && has("tls.key"),
            passwords: has("auth") || meta::texts(secret, "data").all(is_hash),
            authority: has("ca.crt"),
        },
    }
}

fn gateway_names(source: &Source, fit: Fitness, view: &dyn View) -> bool {
    let mut gateways = Gateways::default();
    let quoted = Tree::from(&*source.name.name).to_string();
    let mut is_named = false;
    for kind in [Kind::Gateway, Kind::ListenerSet, Kind::BackendTlsPolicy] {
        for object in view.list(&kind.stored()).iter().filter(|one| contains(one.json(), quoted.as_bytes())) {
            let tree = object.tree();
            gateways.put(kind, &tree);
            is_named = true;
            if kind == Kind::ListenerSet {
                let own = meta::namespace(&tree);
                let namespace = meta::at(&tree, "spec.parentRef.namespace").and_then(Tree::as_str).unwrap_or(own);
                let parent =
                    view.get(&Key::new(Kind::Gateway.stored(), namespace, meta::text(&tree, "spec.parentRef.name")));
                parent.iter().for_each(|parent| gateways.put(Kind::Gateway, &parent.tree()));
                view.get(&Key::new("namespaces", "", own))
                    .iter()
                    .for_each(|one| gateways.put(Kind::Namespace, &one.metadata()));
            }
        }
    }
    for kind in [Kind::GatewayClass, Kind::ReferenceGrant].into_iter().filter(|_| is_named) {
        view.list(&kind.stored()).iter().for_each(|object| gateways.put(kind, &object.tree()));
    }
    (fit.key && gateways.uses_key(&source.name)) || (fit.authority && gateways.uses_authority(source))
}

fn ingress_names(Name { namespace, name }: Name<'_>, quoted: &str, fit: Fitness, view: &dyn View) -> bool {
    let ingresses = view.list_in(INGRESSES, namespace).into_iter();
    // The text is searched first: few have the name anywhere. A Secret in an annotation may have its namespace before it.
    let naming = ingresses.filter(|ingress| contains(ingress.json(), &quoted.as_bytes()[1..]));
    let mut naming = naming.map(|ingress| Ingress::read(&ingress.tree())).filter(|ingress| {
        let keys = ingress.certificates.iter().map(|certificate| &certificate.secret);
        let rules = ingress.drafts.iter().map(|draft| &draft.rule.policy);
        let passwords = rules.filter_map(|policy| policy.auth.as_ref()).map(|auth| &auth.secret);
        let authorities = ingress.authorities().map(|source| &source.name).filter(|_| fit.authority);
        keys.chain(ingress.client_keys())
            .filter(|_| fit.key)
            .chain(authorities)
            .chain(passwords.filter(|_| fit.passwords))
            .any(|secret| *secret.name == *name)
    });
    let Some(first) = naming.next() else { return false };
    let classes: Vec<Tree> = view.list(CLASSES).iter().map(|class| class.tree()).collect();
    let classes = IngressClasses::read(&classes);
    classes.have(&first) || naming.any(|ingress| classes.have(&ingress))
}

#[cfg(test)]
mod tests {
    use crate::access::authorize::authorize;
    use crate::access::user::{NODES, User};
    use crate::request::{Query, RequestInfo};
    use dhow_api::Tree;
    use dhow_state::{Expect, HistoryMax, Key, Op, State, Txn};
    use serde_json::json;

    #[test]
    fn a_node_reads_the_secrets_of_the_ingresses_that_it_serves() {
        let mut state = State::new(HistoryMax::default());
        let gateway = |name: &str, class: &str, secret: Tree| {
            let listener = json!({"name": "a", "port": 443, "protocol": "HTTPS", "tls": {"certificateRefs": [secret]}});
            let spec = json!({"gatewayClassName": class, "listeners": [listener]});
            ("gateways.gateway.networking.k8s.io", "a", name.to_owned(), spec)
        };
        let class =
            |name: &str, controller: &str| (super::CLASSES, "", name.to_owned(), json!({"controller": controller}));
        let ingress = |name: &str, class: &str, secret: &str| {
            let spec = json!({"ingressClassName": class, "tls": [{"secretName": secret}], "rules": [{"http": {"paths": [
                {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "s", "port": {"number": 80}}}}]}}]});
            (super::INGRESSES, "a", name.to_owned(), spec)
        };
        let objects = [
            class("dhow", "dhow.dev/ingress"),
            class("nginx", "k8s.io/ingress-nginx"),
            ingress("ours", "dhow", "key"),
            ingress("theirs", "nginx", "other"),
            (
                "gatewayclasses.gateway.networking.k8s.io",
                "",
                "dhow".to_owned(),
                json!({"controllerName": "dhow.dev/gateway"}),
            ),
            gateway("g", "dhow", json!({"name": "gate"})),
            gateway("h", "dhow", json!({"name": "far", "namespace": "b"})),
            gateway("i", "else", json!({"name": "theirs"})),
            gateway("j", "dhow", json!({"kind": "ConfigMap", "name": "plain"})),
            (
                "backendtlspolicies.gateway.networking.k8s.io",
                "a",
                "p".to_owned(),
                json!({"validation": {"caCertificateRefs": [
                    {"kind": "ConfigMap", "name": "ca"}, {"kind": "ConfigMap", "name": "settings"},
                    {"kind": "Secret", "namespace": "b", "name": "foreign"}]}}),
            ),
            ("configmaps", "a", "settings".to_owned(), json!({})),
        ];
        for (at, (resource, namespace, name, spec)) in objects.into_iter().enumerate() {
            let annotations = json!({"nginx.ingress.kubernetes.io/auth-type": "basic",
                "nginx.ingress.kubernetes.io/auth-secret": "a/users"});
            let meta = json!({"name": name, "namespace": namespace, "annotations": annotations});
            let value = json!({"metadata": meta, "spec": spec}).to_string().into();
            let put =
                Op::Put { key: Key::new(resource, namespace, name), value, expect: Expect::Absent, expires: None };
            state.apply(at as u64 + 1, &Txn::one(put)).unwrap();
        }
        let node = User::authenticated("system:node:n1", [NODES.to_owned()]);
        for (method, path, allowed) in [
            ("GET", "namespaces/a/secrets/key", true),
            ("GET", "namespaces/a/secrets?watch=1&fieldSelector=metadata.name%3Dkey", true),
            ("GET", "namespaces/a/secrets/users", true),
            ("GET", "namespaces/a/secrets/other", false),
            ("GET", "namespaces/a/secrets/gate", true),
            ("GET", "namespaces/a/secrets/theirs", false),
            ("GET", "namespaces/b/secrets/far", false),
            ("GET", "namespaces/b/secrets/key", false),
            ("GET", "namespaces/a/secrets/ke", false),
            ("GET", "namespaces/a/configmaps/key", false),
            ("GET", "namespaces/a/configmaps/ca", true),
            ("GET", "namespaces/a/configmaps/plain", false),
            ("GET", "namespaces/a/configmaps/settings", false),
            ("GET", "namespaces/a/secrets/ca", false),
            ("GET", "namespaces/b/secrets/foreign", false),
            ("GET", "namespaces/a/secrets", false),
            ("DELETE", "namespaces/a/secrets/key", false),
        ] {
            let (path, query) = path.split_once('?').unwrap_or((path, ""));
            let info = RequestInfo::parse(method, &format!("/api/v1/{path}"), &Query::parse(query));
            assert_eq!(authorize(&node, &info, &state).is_ok(), allowed, "{method} {path}?{query}");
        }
    }
}
