//! One node's copy of all objects that configure ingress traffic.

use crate::frontend::Place;
use crate::gateway::{ClusterLookup, Gateways, ListenerProtocol, RouteKind};
use crate::host_wide::HostWide;
use crate::owners::CHALLENGES;
use crate::table::HostCertificate;
use crate::{
    Budgets, Builder, Clash, ClientCheck, Draft, Frontend, Host, HostClaim, Ingress, IngressClasses, ObjectName,
    Owners, Path, Source, Table,
};
use dhow_api::{Tree, meta};
use dhow_types::{ColdSort, Time};
use std::borrow::Cow;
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
    /// Adds listeners to a Gateway.
    ListenerSet,
    /// Routes.
    Route(RouteKind),
    /// Who may refer to objects of other namespaces.
    ReferenceGrant,
    /// Turns on TLS between Gateways and a Service.
    BackendTlsPolicy,
    /// Has the labels that Gateways select, and the one for strict isolation.
    Namespace,
}

impl Kind {
    /// All of them.
    pub const ALL: [Kind; 13] = [
        Kind::IngressClass,
        Kind::Ingress,
        Kind::GatewayClass,
        Kind::Gateway,
        Kind::ListenerSet,
        Kind::Route(RouteKind::Http),
        Kind::Route(RouteKind::Grpc),
        Kind::Route(RouteKind::Tls),
        Kind::Route(RouteKind::Tcp),
        Kind::Route(RouteKind::Udp),
        Kind::ReferenceGrant,
        Kind::BackendTlsPolicy,
        Kind::Namespace,
    ];

    /// The kinds of the Gateway API that name hosts.
    pub const OF_GATEWAYS: [Kind; 7] = [
        Kind::Gateway,
        Kind::ListenerSet,
        Kind::Route(RouteKind::Http),
        Kind::Route(RouteKind::Grpc),
        Kind::Route(RouteKind::Tls),
        Kind::Route(RouteKind::Tcp),
        Kind::Route(RouteKind::Udp),
    ];

    /// The name under which its objects are stored.
    pub fn stored(self) -> String {
        match self.resource() {
            ("", plural) => plural.to_owned(),
            (group, plural) => format!("{plural}.{group}"),
        }
    }

    /// Its group and plural.
    pub fn resource(self) -> (&'static str, &'static str) {
        const GROUP: &str = crate::gateway::GROUP;
        match self {
            Kind::IngressClass => ("networking.k8s.io", "ingressclasses"),
            Kind::Ingress => ("networking.k8s.io", "ingresses"),
            Kind::GatewayClass => (GROUP, "gatewayclasses"),
            Kind::Gateway => (GROUP, "gateways"),
            Kind::ListenerSet => (GROUP, "listenersets"),
            Kind::Route(RouteKind::Http) => (GROUP, "httproutes"),
            Kind::Route(RouteKind::Grpc) => (GROUP, "grpcroutes"),
            Kind::Route(RouteKind::Tls) => (GROUP, "tlsroutes"),
            Kind::Route(RouteKind::Tcp) => (GROUP, "tcproutes"),
            Kind::Route(RouteKind::Udp) => (GROUP, "udproutes"),
            Kind::ReferenceGrant => (GROUP, "referencegrants"),
            Kind::BackendTlsPolicy => (GROUP, "backendtlspolicies"),
            Kind::Namespace => ("", "namespaces"),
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
    pub(crate) port: Frontend,
    pub(crate) host: Host,
    pub(crate) since: Time,
    pub(crate) secret: Option<ObjectName>,
    pub(crate) client_check: Option<Arc<ClientCheck>>,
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
    /// The objects with CA certificates.
    pub authorities: BTreeMap<Source, Owner>,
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
            _ => self.gateways.put(kind, tree),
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
            _ => self.gateways.retain(kind, stays),
        }
    }

    /// The routes of all objects that are served here.
    pub fn build(&self, facts: &dyn ClusterLookup) -> Built {
        let owners = Arc::new(self.owners());
        let mut parts = Parts { builder: Builder::new(owners.clone()), built: Built::default(), keys: Vec::new() };
        self.add_ingresses(&mut parts, &owners);
        self.add_gateways(&mut parts, &owners, facts);
        let Parts { mut builder, mut built, mut keys } = parts;
        keys.cold_sort_by(|one, other| (one.since, &one.owner.name).cmp(&(other.since, &other.owner.name)));
        for KeyUse { port, host, secret, client_check, owner, .. } in keys {
            let one_label = owner.kind == "Ingress";
            let by = owner.name.clone();
            let certificate = HostCertificate { host, one_label, secret: secret.clone(), client_check, by };
            builder.listen(port, true).certificates.push(certificate);
            if let Some(secret) = secret {
                built.keys.entry(secret).or_insert(owner);
            }
        }
        (built.table, built.clashes) = builder.build();
        built
    }

    /// Only the routes whose parent is a Service, for a node that serves no external clients.
    pub fn build_mesh(&self, facts: &dyn ClusterLookup) -> Built {
        let mut builder = Builder::default();
        let drafts = self.gateways.resolve(facts, &Owners::default()).drafts.into_iter();
        drafts
            .filter(|(place, _)| matches!(place, Place::Service(_)))
            .for_each(|(at, draft)| builder.add_at(at, draft));
        Built { table: builder.build().0, ..Built::default() }
    }

    /// The claims of all listeners to ports.
    pub fn port_claims(&self) -> Vec<dhow_net_types::claims::Claim> {
        self.gateways.port_claims()
    }

    /// The date of the latest claim to a host.
    pub fn latest_host(&self) -> Option<Time> {
        self.claims().iter().map(|claim| claim.since).max()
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
        served.cold_sort_by_key(|ingress| ingress.created);
        served
    }

    fn add_ingresses(&self, Parts { builder, built, keys }: &mut Parts, owners: &Owners) {
        let served = self.served_ingresses();
        let closing = served.iter().filter(|ingress| ingress.closes_hosts());
        let closed: BTreeSet<(&str, &Host)> =
            closing.flat_map(|ingress| ingress.hosts.iter().map(|host| (&*ingress.name.namespace, host))).collect();
        // The oldest check of a host applies to all paths that the namespace has there.
        let mut checks: BTreeMap<(&str, &Host), &Arc<ClientCheck>> = BTreeMap::new();
        for (ingress, check) in served.iter().rev().filter_map(|one| Some((one, one.client_check.as_ref()?))) {
            checks.extend(ingress.drafts.iter().map(|draft| ((&*ingress.name.namespace, &draft.host), check)));
        }
        let host_wide = HostWide::new(&served, owners);
        let classes = IngressClasses::read(self.classes.values());
        let mut budgets = Budgets::default();
        for ingress in &served {
            builder.listen(Frontend::tcp(HTTP), false);
            builder.listen(Frontend::tcp(HTTPS), true);
            let namespace = &*ingress.name.namespace;
            let has_global_guard = classes.guards(ingress).next().is_some();
            if budgets.charge(namespace, ingress.cost).is_err() {
                let guarded = ingress.drafts.iter().filter(|draft| has_global_guard || draft.rule.policy.is_guarded());
                add_over_budget(builder, &host_wide, ingress, guarded);
                continue;
            }
            for certificate in &ingress.certificates {
                let any = [Host::Any];
                let hosts = if certificate.hosts.is_empty() { &any[..] } else { &certificate.hosts };
                let is_usable =
                    |host: &&Host| ingress.certificate_problem(host, owners).is_none_or(|why| !why.is_refusal);
                for host in hosts.iter().filter(is_usable) {
                    let since = ingress.claimant.since(host);
                    let secret = Some(certificate.secret.clone());
                    keys.push(KeyUse {
                        port: Frontend::tcp(HTTPS),
                        host: host.clone(),
                        since,
                        secret,
                        client_check: None,
                        owner: owner(ingress),
                    });
                }
            }
            built.authorities.extend(ingress.authorities().map(|source| (source.clone(), owner(ingress))));
            built.keys.extend(ingress.client_keys().map(|secret| (secret.clone(), owner(ingress))));
            for draft in &ingress.drafts {
                let mut draft = Cow::Borrowed(draft);
                if let Some(check) = checks.get(&(namespace, &draft.host)).copied() {
                    // A path that asks for another check than its host's is never served.
                    draft.to_mut().rule.policy.client_check.get_or_insert_with(|| check.clone());
                    keys.extend(host_wide.names(namespace, &draft.host).map(|host| KeyUse {
                        port: Frontend::tcp(HTTPS),
                        host: host.clone(),
                        since: draft.created,
                        secret: None,
                        client_check: Some(check.clone()),
                        owner: owner(ingress),
                    }));
                }
                if let Some(auth) = draft.rule.policy.auth.as_ref().filter(|auth| !auth.secret.name.is_empty()) {
                    built.passwords.entry(auth.secret.clone()).or_insert_with(|| owner(ingress));
                }
                let is_closed = has_global_guard || closed.contains(&(namespace, &draft.host));
                match draft.rule.canaries.is_empty() && is_closed {
                    true => host_wide.add(builder, ingress, &draft.closed()),
                    false => host_wide.add(builder, ingress, &draft),
                }
            }
        }
    }

    fn add_gateways(&self, Parts { builder, built, keys }: &mut Parts, owners: &Owners, facts: &dyn ClusterLookup) {
        let resolved = self.gateways.resolve(facts, owners);
        for (port, all) in resolved.ports {
            let has = |protocol| all.iter().any(|(of, _)| *of == protocol);
            let is_tls = all.iter().any(|(protocol, _)| protocol.family() == ListenerProtocol::Https);
            let listener = builder.listen(port, is_tls);
            listener.is_raw = has(ListenerProtocol::Tcp);
            // That one is the port of Ingresses too.
            listener.is_passthrough = is_tls && !has(ListenerProtocol::Https) && port != Frontend::tcp(HTTPS);
            if port.address.is_some() && port.port == HTTP && has(ListenerProtocol::Http) {
                self.add_challenges(builder, port);
            }
            builder.listen(port, is_tls).tls_hosts = all.into_iter().filter(|_| is_tls).map(|(_, host)| host).collect();
        }
        keys.extend(resolved.keys);
        built.keys.extend(resolved.client_keys);
        built.authorities.extend(resolved.authorities);
        resolved.drafts.into_iter().for_each(|(place, draft)| builder.add_at(place, draft));
        resolved.streams.into_iter().for_each(|(port, draft)| builder.add_stream(port, draft));
    }

    /// Answers ACME challenges on a Gateway's own address too, because its hosts resolve to that address.
    fn add_challenges(&self, builder: &mut Builder, port: Frontend) {
        let attempts = self.served_ingresses().into_iter().flat_map(|ingress| &ingress.drafts);
        let is_challenge =
            |draft: &&Draft| draft.rule.policy.challenge.is_some() && draft.rule.path.text().starts_with(CHALLENGES);
        attempts.filter(is_challenge).for_each(|draft| builder.add_at(Place::Port(port), draft.clone()));
    }
}

/// Closes the guarded paths of an Ingress that is not served, so that their requests reach no open route.
fn add_over_budget<'a>(
    builder: &mut Builder,
    host_wide: &HostWide<'_>,
    ingress: &Ingress,
    guarded: impl Iterator<Item = &'a Draft>,
) {
    for draft in guarded.filter(|draft| draft.rule.canaries.is_empty()) {
        let mut closed = draft.closed();
        if let Path::Pattern { text, .. } = &draft.rule.path {
            closed.rule.path = Path::superset(text);
        }
        host_wide.add(builder, ingress, &closed);
    }
}

fn owner(ingress: &Ingress) -> Owner {
    let name = ingress.name.clone();
    let uid = ingress.uid.clone();
    Owner { api_version: "networking.k8s.io/v1", kind: "Ingress", name, uid }
}
