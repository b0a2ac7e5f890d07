//! Parses Gateways and ReferenceGrants.

use super::{GROUP, RouteKind};
use crate::budget::{ENTRY_BYTES, LISTENER_BYTES};
use crate::owners::Claimant;
use crate::{Cost, Host, ObjectName, Problem};
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, meta};
use dhow_types::Time;

/// The effect of asking for client certificates.
pub(super) const NO_CLIENT_CERTIFICATES: &str = "client certificates cannot be verified: all requests are denied";
/// Fields of a Gateway that have no effect, and what happens instead.
const IGNORED: [(&str, &str); 3] = [
    ("spec.addresses", "the Gateway listens on the nodes' addresses"),
    ("spec.tls.backend", "backends get no client certificate"),
    ("spec.infrastructure.parametersRef", "the parameters are ignored"),
];

/// What a listener speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ListenerProtocol {
    /// HTTP in plain text.
    Http,
    /// HTTP within TLS.
    Https,
    /// TLS that ends at the service.
    Tls,
    /// Any stream.
    Tcp,
}

/// A Secret that a Gateway names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretRef {
    /// Which one.
    pub name: ObjectName,
    /// Whether it is a Secret at all.
    pub is_secret: bool,
}

/// Whose routes may attach.
#[derive(Clone, Debug)]
pub(super) enum From {
    Same,
    All,
    Selected(LabelSelector),
    Nobody,
}

/// One listener of a Gateway.
#[derive(Clone, Debug)]
pub struct GatewayListener {
    /// Its name.
    pub name: String,
    /// The port that clients use.
    pub port: u16,
    /// What it speaks; `None` if that is not known here.
    pub protocol: Option<ListenerProtocol>,
    /// Its hosts.
    pub host: Host,
    /// Its certificates.
    pub certificates: Vec<SecretRef>,
    pub(super) from: From,
    /// The kinds of routes that it takes, and whether it names others that it cannot take.
    pub(super) kinds: Vec<RouteKind>,
    pub(super) has_invalid_kinds: bool,
    /// Whether it requires client certificates, which the proxy cannot verify.
    pub(super) is_closed: bool,
}

/// A Gateway.
#[derive(Clone, Debug)]
pub struct Gateway {
    /// Which one.
    pub name: ObjectName,
    /// Its UID.
    pub uid: String,
    /// When it was made.
    pub created: Time,
    /// Its class.
    pub class: String,
    /// Its listeners.
    pub listeners: Vec<GatewayListener>,
    /// Whether it asks for addresses of its own.
    pub has_addresses: bool,
    pub(crate) cost: Cost,
    pub(super) claimant: Claimant,
    pub(super) problems: Vec<Problem>,
}

impl Gateway {
    pub(crate) fn read(tree: &Tree) -> Self {
        let name = ObjectName::new(meta::namespace(tree), meta::name(tree));
        let given = meta::list(tree, "spec.listeners");
        let listeners: Vec<GatewayListener> = given.iter().map(|one| listener(&name, tree, one)).collect();
        let closed = listeners.iter().filter(|listener| listener.is_closed);
        let closed = closed.map(|listener| format!("listener `{}`: {NO_CLIENT_CERTIFICATES}", listener.name));
        let ignored = IGNORED.iter().filter(|(field, _)| meta::at(tree, field).is_some_and(is_set));
        let ignored = ignored.map(|(field, effect)| format!("`{field}` is not supported: {effect}"));
        let options = given.iter().filter(|one| meta::at(one, "tls.options").is_some_and(is_set));
        let options = options.map(|one| format!("listener `{}`: `tls.options` are ignored", meta::text(one, "name")));
        let problems = closed.chain(ignored).chain(options).map(|message| Problem::new("UnsupportedValue", message));
        // Agents of earlier releases would turn such a port to TLS, for all of its hosts.
        let plain =
            listeners.iter().filter(|one| matches!(one.protocol, Some(ListenerProtocol::Http | ListenerProtocol::Tcp)));
        let plain = plain.filter(|one| !one.certificates.is_empty()).map(|one| {
            Problem::refusal("UnsupportedValue", format!("listener `{}` does not use TLS: remove its `tls`", one.name))
        });
        let bytes = listeners.iter().map(|listener| LISTENER_BYTES + listener.certificates.len() * ENTRY_BYTES).sum();
        Self {
            cost: Cost { patterns: 0, bytes },
            claimant: Claimant::read(tree),
            problems: problems.chain(plain).collect(),
            uid: meta::uid(tree).to_owned(),
            created: meta::creation_timestamp(tree).unwrap_or_default(),
            class: meta::text(tree, "spec.gatewayClassName").to_owned(),
            listeners,
            has_addresses: !meta::list(tree, "spec.addresses").is_empty(),
            name,
        }
    }
}

fn is_set(value: &Tree) -> bool {
    value.as_array().is_some_and(|list| !list.is_empty()) || value.as_object().is_some_and(|map| !map.is_empty())
}

/// Whether a listener admits only clients with a valid certificate.
fn verifies_clients(gateway: &Tree, listener: &Tree) -> bool {
    let mut per_port = meta::list(gateway, "spec.tls.frontend.perPort").iter();
    let of_gateway = match per_port.find(|one| one.get("port") == listener.get("port")) {
        Some(one) => meta::at(one, "tls.validation"),
        None => meta::at(gateway, "spec.tls.frontend.default.validation"),
    };
    // Before version 1.4 of the API, the setting was part of the listener.
    let mut validations = of_gateway.into_iter().chain(meta::at(listener, "tls.frontendValidation"));
    validations.any(|validation| meta::text(validation, "mode") != "AllowInsecureFallback")
}

fn listener(gateway: &ObjectName, whole: &Tree, tree: &Tree) -> GatewayListener {
    let passes_through = meta::text(tree, "tls.mode") == "Passthrough";
    let (protocol, own): (_, &[RouteKind]) = match meta::text(tree, "protocol") {
        "HTTP" => (Some(ListenerProtocol::Http), &[RouteKind::Http, RouteKind::Grpc]),
        "HTTPS" => (Some(ListenerProtocol::Https), &[RouteKind::Http, RouteKind::Grpc]),
        "TLS" if passes_through => (Some(ListenerProtocol::Tls), &[RouteKind::Tls]),
        "TCP" => (Some(ListenerProtocol::Tcp), &[RouteKind::Tcp]),
        _ => (None, &[]),
    };
    let asked = meta::list(tree, "allowedRoutes.kinds");
    let is_kind = |kind: &RouteKind, asked: &Tree| {
        meta::text(asked, "kind") == kind.name() && matches!(meta::text(asked, "group"), "" | GROUP)
    };
    let kinds = own.iter().filter(|kind| asked.is_empty() || asked.iter().any(|one| is_kind(kind, one)));
    let from = match meta::text(tree, "allowedRoutes.namespaces.from") {
        "" | "Same" => From::Same,
        "All" => From::All,
        "Selector" => meta::at(tree, "allowedRoutes.namespaces.selector")
            .and_then(|selector| LabelSelector::from_tree(selector).ok())
            .map_or(From::Nobody, From::Selected),
        _ => From::Nobody,
    };
    let secret = |one: &Tree| SecretRef {
        name: target(&gateway.namespace, one),
        is_secret: matches!(meta::text(one, "kind"), "" | "Secret") && meta::text(one, "group").is_empty(),
    };
    GatewayListener {
        name: meta::text(tree, "name").to_owned(),
        port: meta::int(tree, "port").and_then(|port| u16::try_from(port).ok()).unwrap_or(0),
        protocol,
        host: Host::parse(meta::text(tree, "hostname")),
        certificates: meta::list(tree, "tls.certificateRefs").iter().map(secret).collect(),
        is_closed: protocol == Some(ListenerProtocol::Https) && verifies_clients(whole, tree),
        from,
        kinds: kinds.copied().collect(),
        has_invalid_kinds: asked.iter().any(|asked| !own.iter().any(|kind| is_kind(kind, asked))),
    }
}

/// The object that a reference names; without a namespace one of the referrer's.
pub(super) fn target(namespace: &str, reference: &Tree) -> ObjectName {
    let other = meta::text(reference, "namespace");
    ObjectName::new(if other.is_empty() { namespace } else { other }, meta::text(reference, "name"))
}

/// Who may refer to objects of the grant's namespace.
#[derive(Clone, Debug)]
pub(super) struct Grant {
    namespace: String,
    /// Group, kind and namespace.
    from: Vec<[String; 3]>,
    /// Group, kind and name; all of the kind without a name.
    to: Vec<[String; 3]>,
}

impl Grant {
    pub(super) fn read(tree: &Tree) -> Self {
        let texts = |one: &Tree, fields: [&str; 3]| fields.map(|field| meta::text(one, field).to_owned());
        let all = |path: &str, fields| meta::list(tree, path).iter().map(|one| texts(one, fields)).collect();
        Self {
            namespace: meta::namespace(tree).to_owned(),
            from: all("spec.from", ["group", "kind", "namespace"]),
            to: all("spec.to", ["group", "kind", "name"]),
        }
    }

    /// Whether objects of a kind of the Gateway API in `from` may refer to an object.
    pub(super) fn allows(&self, (kind, from): (&str, &str), (to_kind, to): (&str, &ObjectName)) -> bool {
        *self.namespace == *to.namespace
            && self.from.iter().any(|[group, one, namespace]| group == GROUP && one == kind && namespace == from)
            && self
                .to
                .iter()
                .any(|[group, one, name]| group.is_empty() && one == to_kind && (name.is_empty() || **name == *to.name))
    }
}
