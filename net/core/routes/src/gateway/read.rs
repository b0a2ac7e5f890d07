//! Parses Gateways and ListenerSets.

use super::references::{Referrer, SourceRef, target};
use super::route::UNSUPPORTED;
use super::status::{Condition, DEDICATED};
use super::{GROUP, ParentKind, RouteKind};
use crate::budget::{ENTRY_BYTES, LISTENER_BYTES};
use crate::owners::Claimant;
use crate::{Cost, Host, ObjectName, Owner, Problem};
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, meta};
use dhow_net_types::Proto;
use dhow_net_types::claims::Dates;
use dhow_types::Time;
use std::net::IpAddr;

/// Addresses of a Gateway, as in the Gateway API's definitions. Further ones are ignored.
pub(super) const ADDRESSES_MAX: usize = 16;

/// The protocol of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ListenerProtocol {
    Http,
    Https,
    /// TLS that the node terminates, and that carries any protocol.
    TlsTerminate,
    /// TLS that the backend terminates.
    TlsPassthrough,
    Tcp,
    Udp,
}

impl ListenerProtocol {
    /// Protocols of one family can share a port.
    pub(crate) fn family(self) -> Self {
        if matches!(self, Self::TlsTerminate | Self::TlsPassthrough) { Self::Https } else { self }
    }

    pub(super) fn transport(self) -> Proto {
        if self == Self::Udp { Proto::Udp } else { Proto::Tcp }
    }

    pub(super) fn terminates_tls(self) -> bool {
        matches!(self, Self::Https | Self::TlsTerminate)
    }
}

/// The namespaces whose routes or ListenerSets may attach.
#[derive(Clone, Debug)]
pub(super) enum From {
    Same,
    All,
    Selected(LabelSelector),
    Nobody,
}

impl From {
    fn read(tree: &Tree, path: &str, default: Self) -> Self {
        match meta::text(tree, &format!("{path}.namespaces.from")) {
            "" => default,
            "Same" => Self::Same,
            "All" => Self::All,
            "Selector" => meta::at(tree, &format!("{path}.namespaces.selector"))
                .and_then(|selector| LabelSelector::from_tree(selector).ok())
                .map_or(Self::Nobody, Self::Selected),
            _ => Self::Nobody,
        }
    }
}

/// One listener of a Gateway or a ListenerSet.
#[derive(Clone, Debug)]
pub(crate) struct GatewayListener {
    pub(super) name: String,
    pub(super) port: u16,
    /// `None` if it is not supported.
    pub(super) protocol: Option<ListenerProtocol>,
    pub(crate) host: Host,
    pub(super) certificates: Vec<SourceRef>,
    pub(super) from: From,
    /// The kinds of routes that it takes, and whether it names others that it cannot take.
    pub(super) kinds: Vec<RouteKind>,
    pub(super) has_invalid_kinds: bool,
    /// Before version 1.4 of the API, the verification of clients was a setting of the listener.
    pub(super) validation: Option<Validation>,
}

/// The verification of clients that a Gateway asks for.
#[derive(Clone, Debug)]
pub(super) struct Validation {
    pub(super) authorities: Vec<SourceRef>,
    pub(super) is_insecure: bool,
}

impl Validation {
    fn read(namespace: &str, tree: &Tree, path: &str) -> Option<Self> {
        let tree = meta::at(tree, path).filter(|tree| tree.is_object())?;
        let authorities = meta::list(tree, "caCertificateRefs").iter().map(|one| SourceRef::read(namespace, one));
        Some(Self {
            authorities: authorities.collect(),
            is_insecure: meta::text(tree, "mode") == "AllowInsecureFallback",
        })
    }
}

/// The addresses on which a Gateway is served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Addresses {
    /// Unknown until the controller has written the status.
    Pending,
    /// Those of the nodes.
    Nodes,
    /// Addresses that no other Gateway has.
    Dedicated(Vec<IpAddr>),
}

impl Addresses {
    /// Reads the addresses in a Gateway's status.
    pub fn of(gateway: &Tree) -> Self {
        let conditions = meta::list(gateway, "status.conditions");
        let has =
            |kind: &str, status: &str| conditions.iter().any(|one| one["type"] == kind && one["status"] == status);
        if has(DEDICATED, "True") {
            let all = meta::list(gateway, "status.addresses").iter().take(ADDRESSES_MAX);
            return Self::Dedicated(all.filter_map(|one| meta::text(one, "value").parse().ok()).collect());
        }
        if has("Accepted", "Unknown") { Self::Pending } else { Self::Nodes }
    }

    /// The entries of `spec.addresses` that are IP addresses. An empty one asks for any address.
    pub fn requested(gateway: &Tree) -> impl Iterator<Item = &str> {
        let all = meta::list(gateway, "spec.addresses").iter().take(ADDRESSES_MAX);
        all.filter(|one| is_ip(one)).map(|one| meta::text(one, "value"))
    }

    /// The `address` of each frontend.
    pub(super) fn each(&self) -> Vec<Option<IpAddr>> {
        match self {
            Self::Pending | Self::Nodes => vec![None],
            Self::Dedicated(all) => all.iter().copied().map(Some).collect(),
        }
    }
}

fn is_ip(address: &Tree) -> bool {
    matches!(meta::text(address, "type"), "" | "IPAddress")
}

/// A Gateway, or a ListenerSet, which adds listeners to one.
#[derive(Clone, Debug)]
pub(crate) struct Gateway {
    pub(super) name: ObjectName,
    pub(super) kind: ParentKind,
    uid: String,
    pub(super) created: Time,
    /// Empty for a ListenerSet.
    pub(crate) class: String,
    /// The Gateway of a ListenerSet.
    pub(super) parent: Option<ObjectName>,
    pub(crate) listeners: Vec<GatewayListener>,
    pub(super) sets_from: From,
    /// By port; the default has none.
    pub(super) validations: Vec<(Option<u16>, Option<Validation>)>,
    /// The certificate that backends are shown.
    pub(super) client_key: Option<SourceRef>,
    pub(super) addresses: Addresses,
    /// The `Programmed` condition, if a requested address is missing.
    pub(super) address_fault: Option<Condition>,
    /// The `Accepted` condition, if the whole Gateway is refused.
    pub(super) refusal: Option<Condition>,
    pub(crate) cost: Cost,
    pub(super) claimant: Claimant,
    pub(super) dates: Dates,
    /// The earliest date of its claims. `None` for a ListenerSet that is not attached.
    pub(super) attached: Option<Time>,
    pub(super) problems: Vec<Problem>,
}

impl Gateway {
    pub(crate) fn read(kind: ParentKind, tree: &Tree) -> Self {
        let name = ObjectName::new(meta::namespace(tree), meta::name(tree));
        let namespace = &*name.namespace;
        let given = meta::list(tree, "spec.listeners");
        let listeners: Vec<GatewayListener> = given.iter().map(|one| listener(namespace, one)).collect();
        let refusal = refusal(tree);
        let mut problems: Vec<Problem> = refusal.iter().map(|why| Problem::new(UNSUPPORTED, &why.message)).collect();
        for (listener, given) in listeners.iter().zip(given) {
            let name = &listener.name;
            if meta::at(given, "tls.options").and_then(Tree::as_object).is_some_and(|all| !all.is_empty()) {
                problems.push(Problem::new(UNSUPPORTED, format!("listener `{name}`: `tls.options` are ignored")));
            }
            // Agents of earlier releases would turn such a port to TLS, for all of its hosts.
            let is_plain = listener.protocol.is_some_and(|protocol| protocol.family() != ListenerProtocol::Https);
            if is_plain && !listener.certificates.is_empty() {
                let words = format!("listener `{name}` does not use TLS: remove its `tls`");
                problems.push(Problem::refusal(UNSUPPORTED, words));
            }
        }
        let per_port = meta::list(tree, "spec.tls.frontend.perPort").iter();
        let per_port = per_port.map(|one| (Some(port(one)), Validation::read(namespace, one, "tls.validation")));
        let default = (None, Validation::read(namespace, tree, "spec.tls.frontend.default.validation"));
        let parent = meta::at(tree, "spec.parentRef").filter(|one| ParentKind::read(one) == ParentKind::Gateway);
        let bytes = listeners.iter().map(|listener| LISTENER_BYTES + listener.certificates.len() * ENTRY_BYTES).sum();
        let attached = super::ports::attached_since(kind, tree);
        Self {
            kind,
            uid: meta::uid(tree).to_owned(),
            created: meta::creation_timestamp(tree).unwrap_or_default(),
            class: meta::text(tree, "spec.gatewayClassName").to_owned(),
            parent: parent.map(|parent| target(namespace, parent)),
            listeners,
            sets_from: From::read(tree, "spec.allowedListeners", From::Nobody),
            validations: per_port.chain([default]).collect(),
            client_key: meta::at(tree, "spec.tls.backend.clientCertificateRef")
                .map(|key| SourceRef::read(namespace, key)),
            addresses: Addresses::of(tree),
            address_fault: None,
            refusal,
            cost: Cost { patterns: 0, bytes },
            claimant: Claimant::read(tree).not_before(attached.unwrap_or_default()),
            dates: Dates::read(tree),
            attached,
            problems,
            name,
        }
    }

    /// The verification of the clients of a port.
    pub(super) fn validation(&self, port: u16) -> Option<&Validation> {
        self.validations.iter().find(|(of, _)| of.is_none_or(|of| of == port))?.1.as_ref()
    }

    pub(super) fn referrer(&self) -> Referrer<'_> {
        Referrer { kind: self.kind.name(), namespace: &self.name.namespace }
    }

    pub(super) fn owner(&self) -> Owner {
        Owner {
            api_version: super::API_VERSION,
            kind: self.kind.name(),
            name: self.name.clone(),
            uid: self.uid.clone(),
        }
    }
}

fn refusal(gateway: &Tree) -> Option<Condition> {
    if let Some(other) = meta::list(gateway, "spec.addresses").iter().find(|one| !is_ip(one)) {
        let words = format!("addresses of type `{}` are not supported: use `IPAddress`", meta::text(other, "type"));
        return Some(Condition::bad("Accepted", "UnsupportedAddress", words));
    }
    let words = "`spec.infrastructure.parametersRef` is not supported: remove it";
    meta::at(gateway, "spec.infrastructure.parametersRef")
        .map(|_| Condition::bad("Accepted", "InvalidParameters", words))
}

fn port(tree: &Tree) -> u16 {
    meta::int(tree, "port").and_then(|port| u16::try_from(port).ok()).unwrap_or(0)
}

fn listener(namespace: &str, tree: &Tree) -> GatewayListener {
    let passes_through = meta::text(tree, "tls.mode") == "Passthrough";
    let (protocol, own): (_, &[RouteKind]) = match meta::text(tree, "protocol") {
        "HTTP" => (Some(ListenerProtocol::Http), &[RouteKind::Http, RouteKind::Grpc]),
        "HTTPS" => (Some(ListenerProtocol::Https), &[RouteKind::Http, RouteKind::Grpc]),
        "TLS" if passes_through => (Some(ListenerProtocol::TlsPassthrough), &[RouteKind::Tls]),
        "TLS" => (Some(ListenerProtocol::TlsTerminate), &[RouteKind::Tls]),
        "TCP" => (Some(ListenerProtocol::Tcp), &[RouteKind::Tcp]),
        "UDP" => (Some(ListenerProtocol::Udp), &[RouteKind::Udp]),
        _ => (None, &[]),
    };
    let asked = meta::list(tree, "allowedRoutes.kinds");
    let is_kind = |kind: &RouteKind, asked: &Tree| {
        meta::text(asked, "kind") == kind.name() && matches!(meta::text(asked, "group"), "" | GROUP)
    };
    let kinds = own.iter().filter(|kind| asked.is_empty() || asked.iter().any(|one| is_kind(kind, one)));
    let certificates = meta::list(tree, "tls.certificateRefs").iter().map(|one| SourceRef::read(namespace, one));
    let has_hosts = !matches!(protocol, Some(ListenerProtocol::Tcp | ListenerProtocol::Udp));
    GatewayListener {
        name: meta::text(tree, "name").to_owned(),
        port: port(tree),
        protocol,
        host: if has_hosts { Host::parse(meta::text(tree, "hostname")) } else { Host::Any },
        certificates: certificates.collect(),
        from: From::read(tree, "allowedRoutes", From::Same),
        kinds: kinds.copied().collect(),
        has_invalid_kinds: asked.iter().any(|asked| !own.iter().any(|kind| is_kind(kind, asked))),
        validation: Validation::read(namespace, tree, "tls.frontendValidation"),
    }
}
