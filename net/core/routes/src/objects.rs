//! One node's copy of all objects that configure ingress traffic.

use crate::gateway::{ClusterLookup, Gateways, ListenerProtocol, RouteKind};
use crate::{Builder, Clash, Host, Ingress, IngressClasses, ObjectName, Table};
use dhow_api::{Tree, meta};
use std::collections::{BTreeMap, BTreeSet};

/// The port for plain text, and the one for TLS.
pub(crate) const HTTP: u16 = 80;
pub(crate) const HTTPS: u16 = 443;

/// A kind of object that routes are made of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Says whose Ingresses are whose.
    IngressClass,
    /// Hosts, paths and their services.
    Ingress,
    /// Says whose Gateways are whose.
    GatewayClass,
    /// Ports and hosts that routes attach to.
    Gateway,
    /// Routes.
    Route(RouteKind),
    /// Who may refer to objects of other namespaces.
    ReferenceGrant,
    /// Whose labels some Gateways look at.
    Namespace,
}

impl Kind {
    /// All of them.
    pub const ALL: [Kind; 10] = [
        Kind::IngressClass,
        Kind::Ingress,
        Kind::GatewayClass,
        Kind::Gateway,
        Kind::Route(RouteKind::Http),
        Kind::Route(RouteKind::Grpc),
        Kind::Route(RouteKind::Tls),
        Kind::Route(RouteKind::Tcp),
        Kind::ReferenceGrant,
        Kind::Namespace,
    ];

    /// Its group, version and plural.
    pub fn resource(self) -> (&'static str, &'static str, &'static str) {
        const GROUP: &str = crate::gateway::GROUP;
        match self {
            Kind::IngressClass => ("networking.k8s.io", "v1", "ingressclasses"),
            Kind::Ingress => ("networking.k8s.io", "v1", "ingresses"),
            Kind::GatewayClass => (GROUP, "v1", "gatewayclasses"),
            Kind::Gateway => (GROUP, "v1", "gateways"),
            Kind::Route(RouteKind::Http) => (GROUP, "v1", "httproutes"),
            Kind::Route(RouteKind::Grpc) => (GROUP, "v1", "grpcroutes"),
            Kind::Route(RouteKind::Tls) => (GROUP, "v1alpha2", "tlsroutes"),
            Kind::Route(RouteKind::Tcp) => (GROUP, "v1alpha2", "tcproutes"),
            Kind::ReferenceGrant => (GROUP, "v1beta1", "referencegrants"),
            Kind::Namespace => ("", "v1", "namespaces"),
        }
    }
}

/// Who asks for a Secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// `apiVersion`.
    pub api_version: &'static str,
    /// `kind`.
    pub kind: &'static str,
    /// Which object.
    pub name: ObjectName,
    /// Its UID.
    pub uid: String,
}

/// Takes objects in, and makes a table of them.
#[derive(Debug, Default)]
pub struct Objects {
    classes: BTreeMap<String, Tree>,
    ingresses: BTreeMap<ObjectName, Ingress>,
    gateways: Gateways,
}

/// What follows from all objects.
#[derive(Debug, Default)]
pub struct Built {
    /// The routes.
    pub table: Table,
    /// The Secrets with the keys of hosts, and who asks for each.
    pub keys: BTreeMap<ObjectName, Owner>,
    /// The Secrets with passwords.
    pub passwords: BTreeMap<ObjectName, Owner>,
    /// Routes that do not count.
    pub clashes: Vec<Clash>,
}

impl Objects {
    /// An object is there or has changed.
    pub fn put(&mut self, kind: Kind, tree: &Tree) {
        match kind {
            Kind::IngressClass => drop(self.classes.insert(meta::name(tree).to_owned(), tree.clone())),
            Kind::Ingress => {
                let ingress = Ingress::read(tree);
                self.ingresses.insert(ingress.name.clone(), ingress);
            }
            Kind::GatewayClass => self.gateways.put_class(tree),
            Kind::Gateway => self.gateways.put_gateway(tree),
            Kind::Route(kind) => self.gateways.put_route(kind, tree),
            Kind::ReferenceGrant => self.gateways.put_grant(tree),
            Kind::Namespace => self.gateways.put_namespace(tree),
        }
    }

    /// An object is gone.
    pub fn remove(&mut self, kind: Kind, name: &ObjectName) {
        self.retain(kind, |other| other != name);
    }

    /// Objects of a kind that are not among these are gone.
    pub fn keep(&mut self, kind: Kind, present: &BTreeSet<ObjectName>) {
        self.retain(kind, |name| present.contains(name));
    }

    fn retain(&mut self, kind: Kind, stays: impl Fn(&ObjectName) -> bool) {
        match kind {
            Kind::IngressClass => self.classes.retain(|name, _| stays(&ObjectName::new("", name))),
            Kind::Ingress => self.ingresses.retain(|name, _| stays(name)),
            Kind::GatewayClass => self.gateways.keep_classes(stays),
            Kind::Gateway => self.gateways.keep_gateways(stays),
            Kind::Route(kind) => self.gateways.keep_routes(kind, stays),
            Kind::ReferenceGrant => self.gateways.keep_grants(stays),
            Kind::Namespace => self.gateways.keep_namespaces(stays),
        }
    }

    /// The routes of all objects that are served here.
    pub fn build(&self, facts: &dyn ClusterLookup) -> Built {
        let mut builder = Builder::default();
        let mut built = Built::default();
        self.add_ingresses(&mut builder, &mut built);
        if !self.gateways.is_empty() {
            self.add_gateways(&mut builder, &mut built, facts);
        }
        (built.table, built.clashes) = builder.build();
        built
    }

    fn add_ingresses(&self, builder: &mut Builder, built: &mut Built) {
        let classes = IngressClasses::read(self.classes.values());
        for ingress in self.ingresses.values().filter(|ingress| classes.have(ingress)) {
            builder.listen(HTTP, false);
            let listener = builder.listen(HTTPS, true);
            for certificate in &ingress.certificates {
                let any = [Host::Any];
                let hosts = if certificate.hosts.is_empty() { &any[..] } else { &certificate.hosts };
                listener.certificates.extend(hosts.iter().map(|host| (host.clone(), certificate.secret.clone())));
                built.keys.entry(certificate.secret.clone()).or_insert_with(|| owner(ingress));
            }
            for draft in &ingress.drafts {
                if let Some(auth) = draft.rule.policy.auth.as_ref().filter(|auth| !auth.secret.name.is_empty()) {
                    built.passwords.entry(auth.secret.clone()).or_insert_with(|| owner(ingress));
                }
                builder.add(&[HTTP, HTTPS], draft);
            }
        }
    }

    fn add_gateways(&self, builder: &mut Builder, built: &mut Built, facts: &dyn ClusterLookup) {
        let resolved = self.gateways.resolve(facts);
        for (port, protocol) in &resolved.ports {
            let listener = builder.listen(*port, !matches!(protocol, ListenerProtocol::Http | ListenerProtocol::Tcp));
            listener.is_raw = *protocol == ListenerProtocol::Tcp;
            // That one is the port of Ingresses too.
            listener.is_passthrough = *protocol == ListenerProtocol::Tls && *port != HTTPS;
        }
        for (port, host, secret, gateway) in resolved.keys {
            builder.listen(port, true).certificates.push((host, secret.clone()));
            built.keys.entry(secret).or_insert_with(|| Owner {
                api_version: "gateway.networking.k8s.io/v1",
                kind: "Gateway",
                name: gateway.name,
                uid: gateway.uid,
            });
        }
        resolved.drafts.iter().for_each(|(port, draft)| builder.add(&[*port], draft));
        resolved.streams.iter().for_each(|(port, draft)| builder.add_stream(*port, draft));
    }
}

fn owner(ingress: &Ingress) -> Owner {
    let (name, uid) = (ingress.name.clone(), ingress.uid.clone());
    Owner { api_version: "networking.k8s.io/v1", kind: "Ingress", name, uid }
}
