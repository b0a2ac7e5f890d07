//! The Gateway API: Gateways and the routes that attach to them.
//!
//! [`Gateways`] stores the parsed objects. [`Gateways::resolve`] joins them, and returns the input for the routing
//! table and the status conditions of each object.

mod attach;
mod read;
mod route;
mod status;

pub use attach::{AssumeResolved, ClusterLookup, Resolved};
pub use read::{Gateway, GatewayListener, ListenerProtocol, SecretRef};
pub use route::Route;
pub use status::{Condition, GatewayStatus, ListenerStatus, ParentStatus, Statuses, class_status, route_status};

use crate::{Kind, ObjectName, Problem};
use dhow_api::{Tree, meta};
use dhow_net_types::{ISOLATION_LABEL, ISOLATION_STRICT};
use read::Grant;
use std::collections::BTreeMap;

/// What a GatewayClass says whose Gateways are served here.
pub const GATEWAY_CONTROLLER: &str = "dhow.dev/gateway";
/// The group of all these kinds.
pub const GROUP: &str = "gateway.networking.k8s.io";

/// A kind of route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RouteKind {
    /// Requests.
    Http,
    /// Calls of gRPC.
    Grpc,
    /// TLS that is passed through.
    Tls,
    /// Streams of bytes.
    Tcp,
}

impl RouteKind {
    /// As objects name it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Http => "HTTPRoute",
            Self::Grpc => "GRPCRoute",
            Self::Tls => "TLSRoute",
            Self::Tcp => "TCPRoute",
        }
    }
}

/// All objects of the Gateway API, as they were read.
#[derive(Debug, Default)]
pub struct Gateways {
    /// The classes that are served here.
    classes: BTreeMap<String, ()>,
    gateways: BTreeMap<ObjectName, Gateway>,
    routes: BTreeMap<(RouteKind, ObjectName), Route>,
    grants: BTreeMap<ObjectName, Grant>,
    /// The labels of namespaces, as trees.
    namespaces: BTreeMap<String, Tree>,
}

impl Gateways {
    /// A GatewayClass is there or has changed.
    pub fn put_class(&mut self, tree: &Tree) {
        let name = meta::name(tree);
        match meta::text(tree, "spec.controllerName") {
            GATEWAY_CONTROLLER => drop(self.classes.insert(name.to_owned(), ())),
            _ => drop(self.classes.remove(name)),
        }
    }

    /// A Gateway is there or has changed.
    pub fn put_gateway(&mut self, tree: &Tree) {
        let gateway = Gateway::read(tree);
        self.gateways.insert(gateway.name.clone(), gateway);
    }

    /// A route is there or has changed.
    pub fn put_route(&mut self, kind: RouteKind, tree: &Tree) {
        let route = Route::read(kind, tree);
        self.routes.insert((kind, route.name.clone()), route);
    }

    /// A ReferenceGrant is there or has changed.
    pub fn put_grant(&mut self, tree: &Tree) {
        let name = ObjectName::new(meta::namespace(tree), meta::name(tree));
        self.grants.insert(name, Grant::read(tree));
    }

    /// A Namespace is there or has changed.
    pub fn put_namespace(&mut self, tree: &Tree) {
        let labels = meta::at(tree, "metadata.labels").cloned().unwrap_or_default();
        self.namespaces.insert(meta::name(tree).to_owned(), labels);
    }

    /// Whether a namespace is strictly isolated.
    pub fn is_strict(&self, namespace: &str) -> bool {
        self.namespaces.get(namespace).is_some_and(|labels| labels[ISOLATION_LABEL] == ISOLATION_STRICT)
    }

    /// The problems that a served Gateway or a route has regardless of other objects.
    pub(crate) fn problems(&self, kind: Kind, name: &ObjectName) -> &[Problem] {
        match kind {
            Kind::Route(kind) => self.routes.get(&(kind, name.clone())).map_or(&[], |route| &route.problems),
            _ => self.served(name).map_or(&[], |gateway| &gateway.problems),
        }
    }

    /// Whether the Gateways of a class are served.
    pub(crate) fn has_class(&self, class: &str) -> bool {
        self.classes.contains_key(class)
    }

    fn served(&self, name: &ObjectName) -> Option<&Gateway> {
        self.gateways.get(name).filter(|gateway| self.has_class(&gateway.class))
    }

    /// Whether there is no Gateway at all, so that nothing has to be looked at.
    pub fn is_empty(&self) -> bool {
        self.gateways.is_empty()
    }

    /// Forgets the classes that do not stay.
    pub fn keep_classes(&mut self, stays: impl Fn(&ObjectName) -> bool) {
        self.classes.retain(|name, ()| stays(&ObjectName::new("", name)));
    }

    /// Forgets the Gateways that do not stay.
    pub fn keep_gateways(&mut self, stays: impl Fn(&ObjectName) -> bool) {
        self.gateways.retain(|name, _| stays(name));
    }

    /// Forgets the routes of a kind that do not stay.
    pub fn keep_routes(&mut self, kind: RouteKind, stays: impl Fn(&ObjectName) -> bool) {
        self.routes.retain(|(other, name), _| *other != kind || stays(name));
    }

    /// Forgets the grants that do not stay.
    pub fn keep_grants(&mut self, stays: impl Fn(&ObjectName) -> bool) {
        self.grants.retain(|name, _| stays(name));
    }

    /// Forgets the namespaces that do not stay.
    pub fn keep_namespaces(&mut self, stays: impl Fn(&ObjectName) -> bool) {
        self.namespaces.retain(|name, _| stays(&ObjectName::new("", name)));
    }
}

#[cfg(test)]
mod tests;
