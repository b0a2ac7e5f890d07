//! The Gateway API: Gateways, their ListenerSets, the routes that attach to them or to Services, and BackendTLSPolicies.
//!
//! [`Gateways`] stores the parsed objects. [`Gateways::resolve`] joins them, and returns the input for the routing
//! table and the status conditions of each object.

mod attach;
mod backend_tls;
mod backends;
mod listeners;
mod lookup;
mod ports;
mod read;
mod references;
mod resolve;
mod route;
mod status;

pub use lookup::{AssumeResolved, ClusterLookup};
pub use ports::ATTACHED_SINCE;
pub use read::Addresses;
pub(crate) use read::{Gateway, ListenerProtocol};
pub use resolve::Resolved;
pub use route::Route;
pub use status::{
    Condition, GatewayStatus, ListenerStatus, ParentStatus, Statuses, class_status, policy_status, route_status,
};

use crate::{Kind, ObjectName, Problem};
use backend_tls::TlsPolicy;
use dhow_api::{Tree, meta};
use dhow_net_types::{ISOLATION_LABEL, ISOLATION_STRICT};
use read::From;
use references::Grant;
use std::collections::{BTreeMap, BTreeSet};

/// What a GatewayClass says whose Gateways are served here.
pub const GATEWAY_CONTROLLER: &str = "dhow.dev/gateway";
/// The group of all these kinds.
pub const GROUP: &str = "gateway.networking.k8s.io";
const API_VERSION: &str = "gateway.networking.k8s.io/v1";

/// A kind of route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RouteKind {
    /// Requests.
    Http,
    /// Calls of gRPC.
    Grpc,
    /// TLS connections.
    Tls,
    /// Streams of bytes.
    Tcp,
    /// Datagrams.
    Udp,
}

impl RouteKind {
    /// As objects name it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Http => "HTTPRoute",
            Self::Grpc => "GRPCRoute",
            Self::Tls => "TLSRoute",
            Self::Tcp => "TCPRoute",
            Self::Udp => "UDPRoute",
        }
    }

    fn is_http(self) -> bool {
        matches!(self, Self::Http | Self::Grpc)
    }

    fn has_hosts(self) -> bool {
        !matches!(self, Self::Tcp | Self::Udp)
    }
}

/// The kind of a route's parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ParentKind {
    Gateway,
    ListenerSet,
    Service,
    Other,
}

impl ParentKind {
    fn read(reference: &Tree) -> Self {
        match (reference["group"].as_str().unwrap_or(GROUP), meta::text(reference, "kind")) {
            (GROUP, "" | "Gateway") => Self::Gateway,
            (GROUP, "ListenerSet") => Self::ListenerSet,
            ("" | "core", "Service") => Self::Service,
            _ => Self::Other,
        }
    }

    /// The kind of an object that has listeners.
    pub(crate) fn of(kind: Kind) -> Self {
        if kind == Kind::ListenerSet { Self::ListenerSet } else { Self::Gateway }
    }

    fn object(self) -> Kind {
        if self == Self::ListenerSet { Kind::ListenerSet } else { Kind::Gateway }
    }

    fn name(self) -> &'static str {
        if self == Self::ListenerSet { "ListenerSet" } else { "Gateway" }
    }
}

/// All objects of the Gateway API, as they were read.
#[derive(Debug, Default)]
pub struct Gateways {
    /// The classes that are served here.
    classes: BTreeSet<String>,
    /// Gateways and ListenerSets.
    gateways: BTreeMap<(ParentKind, ObjectName), Gateway>,
    routes: BTreeMap<(RouteKind, ObjectName), Route>,
    grants: BTreeMap<ObjectName, Grant>,
    policies: BTreeMap<ObjectName, TlsPolicy>,
    /// The labels of namespaces, as trees.
    namespaces: BTreeMap<String, Tree>,
}

impl Gateways {
    /// Adds or replaces an object. Kinds of Ingresses are ignored.
    pub fn put(&mut self, kind: Kind, tree: &Tree) {
        let name = ObjectName::new(meta::namespace(tree), meta::name(tree));
        match kind {
            Kind::GatewayClass if meta::text(tree, "spec.controllerName") == GATEWAY_CONTROLLER => {
                self.classes.insert(name.name.to_string());
            }
            Kind::GatewayClass => drop(self.classes.remove(&*name.name)),
            Kind::Gateway | Kind::ListenerSet => {
                self.gateways.insert((ParentKind::of(kind), name), Gateway::read(ParentKind::of(kind), tree));
            }
            Kind::Route(kind) => drop(self.routes.insert((kind, name), Route::read(kind, tree))),
            Kind::ReferenceGrant => drop(self.grants.insert(name, Grant::read(tree))),
            Kind::BackendTlsPolicy => drop(self.policies.insert(name, TlsPolicy::read(tree))),
            Kind::Namespace => {
                let labels = meta::at(tree, "metadata.labels").cloned().unwrap_or_default();
                self.namespaces.insert(name.name.to_string(), labels);
            }
            Kind::IngressClass | Kind::Ingress => {}
        }
    }

    /// Forgets the objects of a kind that do not stay.
    pub fn retain(&mut self, kind: Kind, stays: impl Fn(&ObjectName) -> bool) {
        match kind {
            Kind::GatewayClass => self.classes.retain(|name| stays(&ObjectName::new("", name))),
            Kind::Gateway | Kind::ListenerSet => {
                self.gateways.retain(|(of, name), _| of.object() != kind || stays(name))
            }
            Kind::Route(kind) => self.routes.retain(|(of, name), _| *of != kind || stays(name)),
            Kind::ReferenceGrant => self.grants.retain(|name, _| stays(name)),
            Kind::BackendTlsPolicy => self.policies.retain(|name, _| stays(name)),
            Kind::Namespace => self.namespaces.retain(|name, _| stays(&ObjectName::new("", name))),
            Kind::IngressClass | Kind::Ingress => {}
        }
    }

    /// Replaces the addresses that a Gateway has in its status. `fault` explains a request that was not granted.
    pub fn assign(&mut self, gateway: ObjectName, addresses: Addresses, fault: Option<(&'static str, String)>) {
        if let Some(gateway) = self.gateways.get_mut(&(ParentKind::Gateway, gateway)) {
            gateway.addresses = addresses;
            gateway.address_fault = fault.map(|(reason, words)| Condition::bad("Programmed", reason, words));
        }
    }

    /// Whether a namespace is strictly isolated.
    pub fn is_strict(&self, namespace: &str) -> bool {
        self.namespaces.get(namespace).is_some_and(|labels| labels[ISOLATION_LABEL] == ISOLATION_STRICT)
    }

    /// The problems that a served Gateway, a ListenerSet or a route has regardless of other objects.
    pub(crate) fn problems(&self, kind: Kind, name: &ObjectName) -> &[Problem] {
        match kind {
            Kind::Route(kind) => self.routes.get(&(kind, name.clone())).map_or(&[], |route| &route.problems),
            _ => {
                let one = self.gateways.get(&(ParentKind::of(kind), name.clone()));
                one.filter(|one| self.gateway_of(one).is_some()).map_or(&[], |one| &one.problems)
            }
        }
    }

    /// Whether the Gateways of a class are served.
    pub fn has_class(&self, class: &str) -> bool {
        self.classes.contains(class)
    }

    /// Whether there is no Gateway and no ListenerSet.
    pub fn is_empty(&self) -> bool {
        self.gateways.is_empty()
    }

    /// The Gateway itself, or the one that a ListenerSet names, if its class is served.
    fn gateway_of<'a>(&'a self, one: &'a Gateway) -> Option<&'a Gateway> {
        let gateway = match one.kind {
            ParentKind::Gateway => one,
            _ => self.gateways.get(&(ParentKind::Gateway, one.parent.clone()?))?,
        };
        self.has_class(&gateway.class).then_some(gateway)
    }

    /// The same, if the Gateway allows the ListenerSet.
    fn allowing_gateway<'a>(&'a self, one: &'a Gateway) -> Option<&'a Gateway> {
        self.gateway_of(one).filter(|gateway| {
            one.kind == ParentKind::Gateway || self.admits(&gateway.sets_from, &gateway.name, &one.name.namespace)
        })
    }

    /// The same, once admission has dated the attachment.
    fn accepting_gateway<'a>(&'a self, one: &'a Gateway) -> Option<&'a Gateway> {
        self.allowing_gateway(one).filter(|_| one.attached.is_some())
    }

    /// The served Gateways and the ListenerSets that they allow, each with its Gateway.
    fn members(&self) -> impl Iterator<Item = (&Gateway, &Gateway)> {
        self.gateways.values().filter_map(|one| Some((one, self.accepting_gateway(one)?)))
    }

    /// Whether a setting of the object `of` includes a namespace.
    fn admits(&self, from: &From, of: &ObjectName, namespace: &str) -> bool {
        match from {
            From::Same => *of.namespace == *namespace,
            From::All => true,
            From::Nobody => false,
            From::Selected(selector) => {
                let labels = self.namespaces.get(namespace).and_then(Tree::as_object);
                let label = |key: &str| labels.and_then(|labels| labels.get(key)).and_then(Tree::as_str);
                labels.is_some() && selector.matches(label)
            }
        }
    }
}

#[cfg(test)]
mod tests;
