//! One node's copy of all objects that configure ingress traffic.

use crate::gateway::{ClusterLookup, Gateways, ListenerProtocol, RouteKind};
use crate::host_wide::HostWide;
use crate::table::HostCertificate;
use crate::{Budgets, Builder, Clash, Host, HostClaim, Ingress, IngressClasses, ObjectName, Owners, Path, Table};
use dhow_api::{Tree, meta};
use dhow_types::Time;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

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
    /// Has the labels that Gateways select, and the one for strict isolation.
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

    /// The kinds of the Gateway API that name hosts.
    pub const OF_GATEWAYS: [Kind; 5] = [
        Kind::Gateway,
        Kind::Route(RouteKind::Http),
        Kind::Route(RouteKind::Grpc),
        Kind::Route(RouteKind::Tls),
        Kind::Route(RouteKind::Tcp),
    ];

    /// The name under which its objects are stored.
    pub fn stored(self) -> String {
        match self.resource() {
            ("", _, plural) => plural.to_owned(),
            (group, _, plural) => format!("{plural}.{group}"),
        }
    }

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

/// A Secret that an object names for a host.
#[derive(Debug)]
pub(crate) struct KeyUse {
    pub(crate) port: u16,
    pub(crate) host: Host,
    pub(crate) since: Time,
    pub(crate) secret: ObjectName,
    pub(crate) owner: Owner,
}

/// A table under construction.
struct Parts {
    builder: Builder,
    built: Built,
    keys: Vec<KeyUse>,
}

/// Takes objects in, and makes a table of them.
#[derive(Debug, Default)]
pub struct Objects {
    pub(crate) classes: BTreeMap<String, Tree>,
    pub(crate) ingresses: BTreeMap<ObjectName, Ingress>,
    pub(crate) gateways: Gateways,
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
        let owners = Arc::new(self.owners());
        let mut parts = Parts { builder: Builder::new(owners.clone()), built: Built::default(), keys: Vec::new() };
        self.add_ingresses(&mut parts, &owners);
        if !self.gateways.is_empty() {
            self.add_gateways(&mut parts, &owners, facts);
        }
        let Parts { mut builder, mut built, mut keys } = parts;
        keys.sort_by(|one, other| (one.since, &one.owner.name).cmp(&(other.since, &other.owner.name)));
        for KeyUse { port, host, secret, owner, .. } in keys {
            let certificate = HostCertificate { host, secret: secret.clone(), by: owner.name.clone() };
            builder.listen(port, true).certificates.push(certificate);
            built.keys.entry(secret).or_insert(owner);
        }
        (built.table, built.clashes) = builder.build();
        built
    }

    /// The owners of the hosts that the served objects name.
    pub(crate) fn owners(&self) -> Owners {
        Owners::new(&self.claims(), |namespace| self.gateways.is_strict(namespace))
    }

    pub(crate) fn claims(&self) -> Vec<HostClaim> {
        let of_ingresses = self.served_ingresses().into_iter().flat_map(|ingress| &ingress.host_claims);
        of_ingresses.cloned().chain(self.gateways.claims()).collect()
    }

    /// The oldest first.
    pub(crate) fn served_ingresses(&self) -> Vec<&Ingress> {
        let classes = IngressClasses::read(self.classes.values());
        let mut served: Vec<&Ingress> = self.ingresses.values().filter(|ingress| classes.have(ingress)).collect();
        served.sort_by_key(|ingress| ingress.created);
        served
    }

    fn add_ingresses(&self, Parts { builder, built, keys }: &mut Parts, owners: &Owners) {
        let served = self.served_ingresses();
        let closing = served.iter().filter(|ingress| ingress.closes_hosts());
        let closed: BTreeSet<(&str, &Host)> =
            closing.flat_map(|ingress| ingress.hosts.iter().map(|host| (&*ingress.name.namespace, host))).collect();
        let host_wide = HostWide::new(&served, owners);
        let mut budgets = Budgets::default();
        for ingress in &served {
            builder.listen(HTTP, false);
            builder.listen(HTTPS, true);
            let namespace = &*ingress.name.namespace;
            if budgets.charge(namespace, ingress.cost).is_err() {
                add_over_budget(builder, &host_wide, ingress);
                continue;
            }
            for certificate in &ingress.certificates {
                let any = [Host::Any];
                let hosts = if certificate.hosts.is_empty() { &any[..] } else { &certificate.hosts };
                let is_usable =
                    |host: &&Host| ingress.certificate_problem(host, owners).is_none_or(|why| !why.is_refusal);
                for host in hosts.iter().filter(is_usable) {
                    let (since, secret) = (ingress.claimant.since(host), certificate.secret.clone());
                    keys.push(KeyUse { port: HTTPS, host: host.clone(), since, secret, owner: owner(ingress) });
                }
            }
            for draft in &ingress.drafts {
                if let Some(auth) = draft.rule.policy.auth.as_ref().filter(|auth| !auth.secret.name.is_empty()) {
                    built.passwords.entry(auth.secret.clone()).or_insert_with(|| owner(ingress));
                }
                match draft.rule.canaries.is_empty() && closed.contains(&(namespace, &draft.host)) {
                    true => host_wide.add(builder, ingress, &draft.closed()),
                    false => host_wide.add(builder, ingress, draft),
                }
            }
        }
    }

    fn add_gateways(&self, Parts { builder, keys, .. }: &mut Parts, owners: &Owners, facts: &dyn ClusterLookup) {
        let resolved = self.gateways.resolve(facts, owners);
        for (port, protocol) in &resolved.ports {
            let listener = builder.listen(*port, !matches!(protocol, ListenerProtocol::Http | ListenerProtocol::Tcp));
            listener.is_raw = *protocol == ListenerProtocol::Tcp;
            // That one is the port of Ingresses too.
            listener.is_passthrough = *protocol == ListenerProtocol::Tls && *port != HTTPS;
        }
        keys.extend(resolved.keys);
        resolved.drafts.iter().for_each(|(port, draft)| builder.add(&[*port], draft));
        resolved.streams.iter().for_each(|(port, draft)| builder.add_stream(*port, draft));
    }
}

/// Closes the guarded paths of an Ingress that is not served, so that their requests reach no open route.
fn add_over_budget(builder: &mut Builder, host_wide: &HostWide<'_>, ingress: &Ingress) {
    for draft in ingress.drafts.iter().filter(|draft| draft.rule.policy.is_guarded() && draft.rule.canaries.is_empty())
    {
        let mut closed = draft.closed();
        if let Path::Pattern { text, .. } = &draft.rule.path {
            closed.rule.path = Path::superset(text);
        }
        host_wide.add(builder, ingress, &closed);
    }
}

fn owner(ingress: &Ingress) -> Owner {
    let (name, uid) = (ingress.name.clone(), ingress.uid.clone());
    Owner { api_version: "networking.k8s.io/v1", kind: "Ingress", name, uid }
}
