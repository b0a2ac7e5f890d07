//! Attaches routes to Gateway listeners.

use super::read::{From, Gateway, GatewayListener, ListenerProtocol, NO_CLIENT_CERTIFICATES};
use super::route::{BackendRef, Parent, Route, RouteRule, UNSUPPORTED};
use super::status::{Condition, GatewayStatus, ListenerStatus, ParentStatus, Statuses};
use super::{Gateways, RouteKind};
use crate::objects::{HTTP, HTTPS, KeyUse};
use crate::owners::{Usage, User};
use crate::{
    Backend, Budgets, Draft, Host, HostClaim, Kind, ObjectName, Owner, Owners, PortRef, Problem, Protocol, Rule,
    Upstream,
};
use dhow_api::Tree;
use dhow_net_types::ServiceId;
use http::StatusCode;
use std::collections::{BTreeMap, BTreeSet};

/// What else of the cluster the answers depend on.
pub trait ClusterLookup {
    /// Whether a service has a port.
    fn has_port(&self, service: &ObjectName, port: u16) -> bool;
    /// Whether a Secret has a key with its certificate.
    fn has_key(&self, secret: &ObjectName) -> bool;
    /// Whether the nodes listen on a port.
    fn is_open(&self, port: u16) -> bool;
}

/// Believes that all is there: the proxy sees for itself what is not.
pub struct AssumeResolved;

impl ClusterLookup for AssumeResolved {
    fn has_port(&self, _: &ObjectName, _: u16) -> bool {
        true
    }

    fn has_key(&self, _: &ObjectName) -> bool {
        true
    }

    fn is_open(&self, _: u16) -> bool {
        true
    }
}

/// What follows from all objects of the Gateway API.
#[derive(Debug, Default)]
pub struct Resolved {
    /// The ports that are needed, and what is spoken there.
    pub ports: BTreeMap<u16, ListenerProtocol>,
    /// Routes of requests, by port.
    pub drafts: Vec<(u16, Draft)>,
    /// Routes of streams, by port.
    pub streams: Vec<(u16, Draft)>,
    /// Keys of hosts.
    pub(crate) keys: Vec<KeyUse>,
    /// The hosts that objects name and may not use.
    pub(crate) conflicts: Vec<(Kind, ObjectName, Problem)>,
    /// What the objects are told.
    pub statuses: Statuses,
}

/// A listener with what was found out about it.
struct Attachable<'a> {
    gateway: &'a Gateway,
    listener: &'a GatewayListener,
    conditions: Vec<Condition>,
    /// Whether it has a port and routes. Those of a closed listener deny all requests.
    is_served: bool,
    /// The reason that it may not serve its host, or not with its own certificate.
    conflict: Option<Problem>,
    attached: usize,
}

/// The inputs from outside the Gateway API.
#[derive(Clone, Copy)]
struct World<'a> {
    facts: &'a dyn ClusterLookup,
    owners: &'a Owners,
}

/// Protocols that can share a port.
fn family(protocol: ListenerProtocol) -> ListenerProtocol {
    match protocol {
        ListenerProtocol::Tls => ListenerProtocol::Https,
        other => other,
    }
}

impl Gateways {
    /// The hosts that served listeners name, and those of the routes that they admit.
    pub fn claims(&self) -> Vec<HostClaim> {
        let mut claims = Vec::new();
        for gateway in self.gateways.keys().filter_map(|name| self.served(name)) {
            claims.extend(gateway.listeners.iter().map(|listener| gateway.claimant.claim(&listener.host)));
        }
        for route in self.routes.values().filter(|route| route.kind != RouteKind::Tcp && route.cost.check().is_ok()) {
            let mut admitted = BTreeSet::new();
            for (parent, gateway) in route.parents.iter().filter_map(|one| Some((one, self.served(&one.gateway)?))) {
                let meant = gateway.listeners.iter().filter(|listener| is_meant(parent, gateway, listener));
                for listener in meant.filter(|listener| self.lets_in((gateway, listener), route)) {
                    let within = |host: &&Host| listener.host == **host || listener.host.covers(host.key());
                    admitted.extend(route.hosts.iter().filter(within).map(|host| (host, &gateway.name.namespace)));
                }
            }
            for (host, gateway) in admitted {
                claims.push(HostClaim { gateway: Some(gateway.clone()), ..route.claimant.claim(host) });
            }
        }
        claims
    }

    /// Joins all objects.
    pub fn resolve(&self, facts: &dyn ClusterLookup, owners: &Owners) -> Resolved {
        let (world, mut resolved, mut budgets) = (World { facts, owners }, Resolved::default(), Budgets::default());
        let mut gateways: Vec<&Gateway> = self.gateways.keys().filter_map(|name| self.served(name)).collect();
        gateways.sort_by_key(|gateway| gateway.created);
        // These are what Ingresses have.
        let mut families = BTreeMap::from([(HTTP, ListenerProtocol::Http), (HTTPS, ListenerProtocol::Https)]);
        let mut all: Vec<Attachable<'_>> = Vec::new();
        for gateway in gateways {
            let charged = budgets.charge(&gateway.name.namespace, gateway.cost);
            for listener in &gateway.listeners {
                let one = self.examine((gateway, listener), charged.as_ref().err(), &mut families, world);
                resolved.open(&one);
                all.push(one);
            }
        }
        let mut routes: Vec<&Route> = self.routes.values().collect();
        routes.sort_by_key(|route| route.created);
        for route in routes {
            let meant = |parent| all.iter().filter(|one| is_meant(parent, one.gateway, one.listener)).count();
            let listeners = route.parents.iter().map(meant).sum();
            let charged = budgets.charge(&route.name.namespace, route.cost.times(listeners));
            let parents: Vec<ParentStatus> = route
                .parents
                .iter()
                .filter_map(|parent| {
                    self.attach((route, parent), charged.as_ref().err(), &mut all, world, &mut resolved)
                })
                .collect();
            resolved.statuses.routes.push((route.kind, route.name.clone(), parents));
        }
        resolved.statuses.gateways = gateway_statuses(all, facts);
        resolved
    }

    /// Finds out whether a listener can be served.
    fn examine<'a>(
        &self,
        (gateway, listener): (&'a Gateway, &'a GatewayListener),
        over_budget: Option<&Problem>,
        families: &mut BTreeMap<u16, ListenerProtocol>,
        World { facts, owners }: World<'_>,
    ) -> Attachable<'a> {
        let mut accepted = Condition::good("Accepted");
        let mut conflicted = Condition::bad("Conflicted", "NoConflicts", "");
        match (listener.protocol, over_budget) {
            (_, Some(problem)) => accepted = Condition::bad("Accepted", problem.reason, &problem.message),
            (None, _) => accepted = Condition::bad("Accepted", "UnsupportedProtocol", "the protocol is not supported"),
            (Some(protocol), _) => {
                let known = *families.entry(listener.port).or_insert(family(protocol));
                let others =
                    gateway.listeners.iter().filter(|other| other.port == listener.port && other.name != listener.name);
                let mut others = others.filter(|other| other.protocol.is_some());
                if let Some(other) = others.clone().find(|o| o.protocol.map(family) != Some(family(protocol))) {
                    let words = format!("listener `{}` uses another protocol on this port", other.name);
                    conflicted = Condition { holds: true, ..Condition::bad("Conflicted", "ProtocolConflict", words) };
                } else if let Some(other) = others.find(|other| other.host == listener.host) {
                    let words = format!("listener `{}` has the same host and port", other.name);
                    conflicted = Condition { holds: true, ..Condition::bad("Conflicted", "HostnameConflict", words) };
                } else if known != family(protocol) {
                    let words = format!("port {} already uses another protocol", listener.port);
                    accepted = Condition::bad("Accepted", "PortUnavailable", words);
                }
            }
        }
        let mut resolved = self.resolve_keys(gateway, listener, facts);
        let has_keys = resolved.holds || resolved.reason == "InvalidRouteKinds";
        let check = |usage| owners.check(&listener.host, User::of(&gateway.name), usage).err();
        let mut conflict = check(Usage::Path);
        if let Some(problem) = &conflict {
            conflicted =
                Condition { holds: true, ..Condition::bad("Conflicted", "HostnameConflict", &problem.message) };
        } else if let Some(problem) = check(Usage::Certificate).filter(|_| !listener.certificates.is_empty()) {
            // Its routes are still served, with the owner's certificate.
            resolved = Condition::bad("ResolvedRefs", "RefNotPermitted", &problem.message);
            conflict = Some(problem);
        }
        let is_served = accepted.holds && !conflicted.holds && has_keys;
        if listener.is_closed && accepted.holds {
            accepted = Condition::bad("Accepted", UNSUPPORTED, NO_CLIENT_CERTIFICATES);
        }
        let programmed = match (is_served && !listener.is_closed, facts.is_open(listener.port)) {
            (true, true) => Condition::good("Programmed"),
            (true, false) => Condition::bad("Programmed", "Pending", "no node is listening on the port yet"),
            (false, _) => Condition::bad("Programmed", "Invalid", "see the other conditions"),
        };
        let conditions = vec![accepted, programmed, resolved, conflicted];
        Attachable { gateway, listener, conditions, is_served, conflict, attached: 0 }
    }

    fn resolve_keys(&self, gateway: &Gateway, listener: &GatewayListener, facts: &dyn ClusterLookup) -> Condition {
        if listener.protocol == Some(ListenerProtocol::Https) {
            let invalid = |words: String| Condition::bad("ResolvedRefs", "InvalidCertificateRef", words);
            if listener.certificates.is_empty() {
                return invalid("the listener has no certificate reference".to_owned());
            }
            for key in &listener.certificates {
                let from = ("Gateway", &*gateway.name.namespace);
                if key.name.namespace != gateway.name.namespace && !self.permits(from, ("Secret", &key.name)) {
                    let words = format!("no ReferenceGrant allows Gateways to use Secret `{}`", key.name);
                    return Condition::bad("ResolvedRefs", "RefNotPermitted", words);
                }
                if !key.is_secret {
                    return invalid("a certificate reference must be to a Secret".to_owned());
                }
                if !facts.has_key(&key.name) {
                    return invalid(format!("Secret `{}` does not exist or lacks a certificate and key", key.name));
                }
            }
        }
        match listener.has_invalid_kinds {
            true => {
                Condition::bad("ResolvedRefs", "InvalidRouteKinds", "a route kind is not supported for this protocol")
            }
            false => Condition::good("ResolvedRefs"),
        }
    }

    /// Whether a Gateway that is served here may use a Secret, and does.
    pub fn use_key(&self, secret: &ObjectName) -> bool {
        let mut ours = self.gateways.values().filter(|gateway| self.classes.contains_key(&gateway.class));
        ours.any(|gateway| {
            let mut keys = gateway.listeners.iter().flat_map(|listener| &listener.certificates);
            let from = ("Gateway", &*gateway.name.namespace);
            keys.any(|key| key.name == *secret)
                && (secret.namespace == gateway.name.namespace || self.permits(from, ("Secret", secret)))
        })
    }

    fn permits(&self, from: (&str, &str), to: (&str, &ObjectName)) -> bool {
        self.grants.values().any(|grant| grant.allows(from, to))
    }

    /// Attaches a route to the listeners of one parent. `None`: the parent is nobody here.
    fn attach(
        &self,
        (route, parent): (&Route, &Parent),
        over_budget: Option<&Problem>,
        all: &mut [Attachable<'_>],
        World { facts, owners }: World<'_>,
        resolved: &mut Resolved,
    ) -> Option<ParentStatus> {
        if !all.iter().any(|one| parent.is_gateway && one.gateway.name == parent.gateway) {
            return None;
        }
        let status = |conditions| Some(ParentStatus { reference: parent.reference.clone(), conditions });
        if let Some(problem) = over_budget {
            return status(vec![Condition::bad("Accepted", problem.reason, &problem.message)]);
        }
        let refuse = |reason, words: &str| Some(Condition::bad("Accepted", reason, words));
        let mut refusal = refuse("NoMatchingParent", "the Gateway has no such listener");
        let mut taken: Option<Problem> = None;
        for one in all.iter_mut().filter(|one| is_meant(parent, one.gateway, one.listener)) {
            if !self.lets_in((one.gateway, one.listener), route) {
                if refusal.as_ref().is_some_and(|refusal| refusal.reason == "NoMatchingParent") {
                    refusal = refuse("NotAllowedByListeners", "no listener allows this route kind from this namespace");
                }
                continue;
            }
            let (hosts, conflicts) = resolved.usable_hosts(route, one, owners);
            taken = taken.or_else(|| conflicts.first().cloned());
            resolved
                .conflicts
                .extend(conflicts.into_iter().map(|one| (Kind::Route(route.kind), route.name.clone(), one)));
            if hosts.is_empty() {
                refusal = refusal.and_then(|_| match &taken {
                    Some(problem) => refuse(problem.reason, &problem.message),
                    None => refuse("NoMatchingListenerHostname", "no listener matches the route's hostnames"),
                });
                continue;
            }
            refusal = None;
            one.attached += 1;
            if one.is_served {
                let list = match route.kind {
                    RouteKind::Http | RouteKind::Grpc => &mut resolved.drafts,
                    RouteKind::Tls | RouteKind::Tcp => &mut resolved.streams,
                };
                let drafts = hosts.iter().flat_map(|host| self.drafts(route, host, one.gateway));
                let drafts = drafts.map(|draft| if one.listener.is_closed { draft.closed() } else { draft });
                list.extend(drafts.map(|draft| (one.listener.port, draft)));
            }
        }
        let is_all_closed = route.rules.iter().all(|rule| rule.policy.refusal.is_some());
        let fault = route.problems.first();
        let refusal = refusal.or_else(|| refuse(UNSUPPORTED, &fault.filter(|_| is_all_closed)?.message));
        let partly = fault.or(taken.as_ref()).filter(|_| refusal.is_none()).map(|problem| Condition {
            holds: true,
            ..Condition::bad("PartiallyInvalid", problem.reason, &problem.message)
        });
        let accepted = refusal.unwrap_or_else(|| Condition::good("Accepted"));
        status([accepted, self.resolve_backends(route, facts)].into_iter().chain(partly).collect())
    }

    fn lets_in(&self, (gateway, listener): (&Gateway, &GatewayListener), route: &Route) -> bool {
        match &listener.from {
            _ if !listener.kinds.contains(&route.kind) => false,
            From::Same => gateway.name.namespace == route.name.namespace,
            From::All => true,
            From::Nobody => false,
            From::Selected(selector) => {
                let labels = self.namespaces.get(&*route.name.namespace).and_then(Tree::as_object);
                let label = |key: &str| labels.and_then(|labels| labels.get(key)).and_then(Tree::as_str);
                labels.is_some() && selector.matches(label)
            }
        }
    }

    /// Whether all services of a route are there and may be used.
    fn resolve_backends(&self, route: &Route, facts: &dyn ClusterLookup) -> Condition {
        for backend in route.rules.iter().flat_map(|rule| rule.backends.iter().chain(&rule.mirrors)) {
            let name = &backend.service;
            let bad = |reason, words: String| Condition::bad("ResolvedRefs", reason, words);
            if !backend.is_service {
                return bad("InvalidKind", format!("backend `{}` is not a Service", name.name));
            }
            if !self.may_use(route, backend) {
                return bad("RefNotPermitted", format!("no ReferenceGrant allows the route to use Service `{name}`"));
            }
            if !facts.has_port(name, backend.port) {
                return bad(
                    "BackendNotFound",
                    format!("Service `{name}` does not exist or has no port {}", backend.port),
                );
            }
        }
        Condition::good("ResolvedRefs")
    }

    fn may_use(&self, route: &Route, backend: &BackendRef) -> bool {
        let from = (route.kind.name(), &*route.name.namespace);
        backend.service.namespace == route.name.namespace || self.permits(from, ("Service", &backend.service))
    }

    fn drafts(&self, route: &Route, host: &Host, gateway: &Gateway) -> Vec<Draft> {
        let draft = |rule: &RouteRule, (path, conditions): &(_, _)| Draft {
            host: host.clone(),
            one_label: false,
            created: route.claimant.since(host),
            gateway: Some(gateway.name.namespace.clone()),
            is_default: false,
            rule: Rule {
                origin: route.name.clone(),
                path: Clone::clone(path),
                conditions: Clone::clone(conditions),
                policy: rule.policy.clone(),
                backends: rule.backends.iter().map(|backend| self.backend(route, backend)).collect(),
                canaries: Vec::new(),
                mirrors: rule.mirrors.iter().map(|backend| self.backend(route, backend)).collect(),
                missing: StatusCode::INTERNAL_SERVER_ERROR,
                affinity: None,
            },
        };
        route.rules.iter().flat_map(|rule| rule.matches.iter().map(|one| draft(rule, one))).collect()
    }

    /// A service that may not be used becomes one that nobody has: its share of the requests gets an error.
    fn backend(&self, route: &Route, backend: &BackendRef) -> Backend<Upstream> {
        let is_good = backend.is_service && self.may_use(route, backend);
        let service = match is_good {
            true => ServiceId::new(&backend.service.namespace, &backend.service.name),
            false => ServiceId::new("", ""),
        };
        let protocol = if route.kind == RouteKind::Grpc { Protocol::Http2 } else { Protocol::Declared };
        Backend {
            upstream: Upstream { service, port: PortRef::Number(backend.port), protocol, follows_external_name: false },
            weight: backend.weight,
            request: backend.request.clone(),
            response: backend.response.clone(),
        }
    }
}

impl Resolved {
    /// Adds the port and the certificates of a listener.
    fn open(&mut self, Attachable { gateway, listener, is_served, conflict, .. }: &Attachable<'_>) {
        self.conflicts.extend(conflict.iter().map(|problem| (Kind::Gateway, gateway.name.clone(), problem.clone())));
        let Some(protocol) = listener.protocol.filter(|_| *is_served) else { return };
        // A port of HTTPS and TLS has to end the one and pass on the other.
        let spoken = self.ports.entry(listener.port).or_insert(protocol);
        *spoken = (*spoken).min(protocol);
        // Only the references of HTTPS listeners have been checked for a ReferenceGrant.
        let usable = listener.certificates.iter().filter(|_| protocol == ListenerProtocol::Https && conflict.is_none());
        self.keys.extend(usable.map(|key| KeyUse {
            port: listener.port,
            host: listener.host.clone(),
            since: gateway.claimant.since(&listener.host),
            secret: key.name.clone(),
            owner: Owner {
                api_version: "gateway.networking.k8s.io/v1",
                kind: "Gateway",
                name: gateway.name.clone(),
                uid: gateway.uid.clone(),
            },
        }));
    }

    /// The hosts that a route serves on a listener, and the reasons that it may not serve the others.
    fn usable_hosts(&self, route: &Route, one: &Attachable<'_>, owners: &Owners) -> (Vec<Host>, Vec<Problem>) {
        let port = one.listener.port;
        let terminates = port == HTTPS || self.ports.get(&port) == Some(&ListenerProtocol::Https);
        let usage = if route.kind == RouteKind::Tls && terminates { Usage::Passthrough } else { Usage::Path };
        let user = User { namespace: &route.name.namespace, gateway: Some(&one.gateway.name.namespace) };
        let (mut hosts, mut conflicts) = (common_hosts(route, one.listener), Vec::new());
        hosts.retain(|host| owners.check(host, user, usage).map_err(|problem| conflicts.push(problem)).is_ok());
        (hosts, conflicts)
    }
}

/// Whether a parent reference selects a listener.
fn is_meant(parent: &Parent, gateway: &Gateway, listener: &GatewayListener) -> bool {
    parent.is_gateway
        && gateway.name == parent.gateway
        && parent.section.as_ref().is_none_or(|name| *name == listener.name)
        && parent.port.is_none_or(|port| port == listener.port)
}

/// The hosts that both a route and a listener are for.
fn common_hosts(route: &Route, listener: &GatewayListener) -> Vec<Host> {
    if route.hosts.is_empty() || route.kind == RouteKind::Tcp {
        return vec![listener.host.clone()];
    }
    route.hosts.iter().filter_map(|host| host.intersect(&listener.host)).collect()
}

fn gateway_statuses(all: Vec<Attachable<'_>>, facts: &dyn ClusterLookup) -> Vec<(ObjectName, GatewayStatus)> {
    let mut statuses: Vec<(ObjectName, GatewayStatus)> = Vec::new();
    for one in all {
        let Attachable { gateway, listener, conditions, is_served, attached, .. } = one;
        let status = match statuses.last_mut() {
            Some((name, status)) if *name == gateway.name => status,
            _ => {
                let status = GatewayStatus { conditions: Vec::new(), listeners: Vec::new(), ports: Vec::new() };
                statuses.push((gateway.name.clone(), status));
                &mut statuses.last_mut().expect("a status was just pushed").1
            }
        };
        if is_served && !listener.is_closed {
            status.ports.push(listener.port);
        }
        let (name, kinds) = (listener.name.clone(), listener.kinds.clone());
        status.listeners.push(ListenerStatus { name, kinds, attached, conditions });
        let is_open = status.ports.iter().any(|port| facts.is_open(*port));
        let is_whole = status.ports.len() == status.listeners.len();
        let accepted = match (status.ports.is_empty(), is_whole) {
            (true, _) => Condition::bad("Accepted", "ListenersNotValid", "no listener is valid"),
            (false, true) => Condition::good("Accepted"),
            (false, false) => Condition {
                reason: "ListenersNotValid",
                message: "some listeners are not valid".to_owned(),
                ..Condition::good("Accepted")
            },
        };
        let programmed = match (gateway.has_addresses, is_open, status.ports.is_empty()) {
            (true, ..) => Condition::bad(
                "Programmed",
                "AddressNotUsable",
                "Gateways use the nodes' addresses; other addresses are not supported",
            ),
            (_, true, _) => Condition::good("Programmed"),
            (_, false, false) => Condition::bad("Programmed", "Pending", "no node is listening yet"),
            (_, false, true) => Condition::bad("Programmed", "Invalid", "no listener is valid"),
        };
        status.conditions = vec![accepted, programmed];
    }
    statuses
}
