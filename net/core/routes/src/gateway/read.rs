//! Parses Gateways and ReferenceGrants.

use super::{GROUP, RouteKind};
use crate::{Host, ObjectName};
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, meta};
use dhow_types::Time;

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
}

impl Gateway {
    pub(super) fn read(tree: &Tree) -> Self {
        let name = ObjectName::new(meta::namespace(tree), meta::name(tree));
        let listeners = meta::list(tree, "spec.listeners").iter().map(|one| listener(&name, one)).collect();
        Self {
            uid: meta::uid(tree).to_owned(),
            created: meta::creation_timestamp(tree).unwrap_or_default(),
            class: meta::text(tree, "spec.gatewayClassName").to_owned(),
            listeners,
            has_addresses: !meta::list(tree, "spec.addresses").is_empty(),
            name,
        }
    }
}

fn listener(gateway: &ObjectName, tree: &Tree) -> GatewayListener {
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
