//! Attaches routes to listeners and to Services.

use super::listeners::{Member, Served};
use super::read::{Gateway, GatewayListener, ListenerProtocol};
use super::resolve::{Members, Resolver};
use super::route::{Parent, Route, UNSUPPORTED};
use super::status::{Condition, ParentStatus};
use super::{Gateways, ParentKind};
use crate::frontend::{MeshScope, Place};
use crate::objects::HTTPS;
use crate::owners::{Usage, User};
use crate::rule::Attachment;
use crate::{Draft, Frontend, Host, HostClaim, Kind, PortRef, Problem};
use dhow_net_types::{Proto, ServiceId};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Either the host that an accepted route does not get, if any, or the `Accepted` condition of a refused one.
type Attached = Result<Option<Problem>, Condition>;

impl Gateways {
    /// The hosts that served listeners name, and those of the routes that they admit.
    pub fn claims(&self) -> Vec<HostClaim> {
        let mut claims = Vec::new();
        for (one, gateway) in self.members() {
            let gateway = (one.kind == ParentKind::ListenerSet).then(|| gateway.name.namespace.clone());
            let claim = |host| HostClaim { gateway: gateway.clone(), ..one.claimant.claim(host) };
            claims.extend(one.listeners.iter().map(|listener| claim(&listener.host)));
        }
        for route in self.routes.values().filter(|route| route.kind.has_hosts() && route.cost.check().is_ok()) {
            let mut admitted = BTreeSet::new();
            for parent in &route.parents {
                let object = self.gateways.get(&(parent.kind, parent.name.clone()));
                let Some(object) = object.filter(|one| self.accepting_gateway(one).is_some()) else { continue };
                let meant = object.listeners.iter().filter(|listener| parent.selects(listener));
                for listener in meant.filter(|listener| self.lets_in((object, listener), route)) {
                    let within = |host: &&Host| listener.host == **host || listener.host.covers(host.key());
                    admitted.extend(route.hosts.iter().filter(within).map(|host| (host, &object.name.namespace)));
                }
            }
            for (host, gateway) in admitted {
                claims.push(HostClaim { gateway: Some(gateway.clone()), ..route.claimant.claim(host) });
            }
        }
        claims
    }

    fn lets_in(&self, (object, listener): (&Gateway, &GatewayListener), route: &Route) -> bool {
        listener.kinds.contains(&route.kind) && self.admits(&listener.from, &object.name, &route.name.namespace)
    }
}

impl Parent {
    fn selects(&self, listener: &GatewayListener) -> bool {
        self.section.as_ref().is_none_or(|name| *name == listener.name)
            && self.port.is_none_or(|port| port == listener.port)
    }
}

impl<'a> Resolver<'a> {
    /// Attaches a route to its parents, and returns its status for each one that is served here.
    pub(super) fn attach(&mut self, route: &'a Route, members: &mut Members<'a>) -> Vec<ParentStatus> {
        let copies = |parent: &'a Parent| match members.get(&(parent.kind, &parent.name)) {
            Some(member) => {
                let listeners = member.object.listeners.iter().filter(|listener| parent.selects(listener));
                listeners.count() * member.gateway.addresses.each().len()
            }
            None => usize::from(parent.kind == ParentKind::Service),
        };
        let copies = route.parents.iter().map(copies).sum();
        let charged = self.budgets.charge(&route.name.namespace, route.cost.times(copies));
        let mut statuses = Vec::new();
        for parent in &route.parents {
            let member = members.get_mut(&(parent.kind, &parent.name));
            let is_refused_set = || {
                let set = self.all.gateways.get(&(parent.kind, parent.name.clone()));
                set.is_some_and(|set| self.all.gateway_of(set).is_some())
            };
            let attached = match (member, &charged) {
                (None, _) if parent.kind != ParentKind::Service && !is_refused_set() => continue,
                (_, Err(problem)) => Err(Condition::bad("Accepted", problem.reason, &problem.message)),
                (Some(member), _) => self.attach_to_listeners(route, parent, member),
                (None, _) if parent.kind == ParentKind::Service => self.attach_to_service(route, parent),
                (None, _) => {
                    Err(Condition::bad("Accepted", "NoMatchingParent", "the Gateway does not allow the ListenerSet"))
                }
            };
            let mut conditions = conditions(route, attached);
            conditions.insert(1, self.resolve_backends(route, parent));
            statuses.push(ParentStatus { reference: parent.reference.clone(), conditions });
        }
        statuses
    }

    fn attach_to_listeners(&mut self, route: &'a Route, parent: &Parent, member: &mut Member<'a>) -> Attached {
        let refuse = |reason, words: &str| Some(Condition::bad("Accepted", reason, words));
        let mut refusal = refuse("NoMatchingParent", "the parent has no such listener");
        let mut taken: Option<Problem> = None;
        let object = member.object;
        for (at, listener) in object.listeners.iter().enumerate().filter(|(_, listener)| parent.selects(listener)) {
            if !self.all.lets_in((object, listener), route) {
                if refusal.as_ref().is_some_and(|refusal| refusal.reason == "NoMatchingParent") {
                    refusal = refuse("NotAllowedByListeners", "no listener allows this route kind from this namespace");
                }
                continue;
            }
            let (hosts, conflicts) = self.usable_hosts(route, member, listener);
            taken = taken.or_else(|| conflicts.first().cloned());
            let conflicts = conflicts.into_iter().map(|one| (Kind::Route(route.kind), route.name.clone(), one));
            self.resolved.conflicts.extend(conflicts);
            if hosts.is_empty() {
                refusal = refusal.and_then(|_| match &taken {
                    Some(problem) => refuse(problem.reason, &problem.message),
                    None => refuse("NoMatchingListenerHostname", "no listener matches the route's hostnames"),
                });
                continue;
            }
            refusal = None;
            member.status.listeners[at].attached += 1;
            self.add_drafts((route, parent), &hosts, member, (listener, &member.listeners[at]));
        }
        refusal.map_or(Ok(taken), Err)
    }

    fn add_drafts(
        &mut self,
        (route, parent): (&'a Route, &Parent),
        hosts: &[Host],
        member: &Member<'a>,
        (listener, served): (&GatewayListener, &Served),
    ) {
        let attachment = Arc::new(Attachment {
            namespace: member.object.name.namespace.clone(),
            host: listener.host.clone(),
            siblings: served.siblings.clone(),
        });
        let terminates_tls = listener.protocol == Some(ListenerProtocol::TlsTerminate);
        let through = (route.kind.is_http() || terminates_tls).then_some(member);
        for mut rule in self.rules((route, parent), through) {
            (rule.policy.client_check, rule.policy.terminates_tls) = (served.client_check.clone(), terminates_tls);
            for (host, frontend) in hosts.iter().flat_map(|host| served.frontends.iter().map(move |at| (host, *at))) {
                let draft = Draft {
                    host: host.clone(),
                    one_label: false,
                    created: route.claimant.since(host),
                    gateway: Some(attachment.clone()),
                    is_default: false,
                    rule: rule.clone(),
                };
                match route.kind.is_http() {
                    true => self.resolved.drafts.push((Place::Port(frontend), draft)),
                    false => self.resolved.streams.push((frontend, draft)),
                }
            }
        }
    }

    /// The hosts that a route serves on a listener, and the reasons that it may not serve the others.
    fn usable_hosts(
        &self,
        route: &Route,
        member: &Member<'_>,
        listener: &GatewayListener,
    ) -> (Vec<Host>, Vec<Problem>) {
        let others = self.resolved.ports.get(&Frontend::tcp(listener.port)).map_or(&[][..], Vec::as_slice);
        let has_https =
            listener.port == HTTPS || others.iter().any(|(protocol, _)| *protocol == ListenerProtocol::Https);
        let usage = if route.kind == super::RouteKind::Tls && has_https { Usage::Passthrough } else { Usage::Path };
        let user = User { namespace: &route.name.namespace, gateway: Some(&member.object.name.namespace) };
        let mut hosts = match route.hosts.is_empty() || !route.kind.has_hosts() {
            true => vec![listener.host.clone()],
            false => route.hosts.iter().filter_map(|host| host.intersect(&listener.host)).collect(),
        };
        let check = |host: &Host| {
            self.owners.check(host, user, usage)?;
            self.shared.check((member.gateway, listener), (host, route.claimant.since(host)), user, self.owners)
        };
        let mut conflicts = Vec::new();
        hosts.retain(|host| check(host).map_err(|problem| conflicts.push(problem)).is_ok());
        (hosts, conflicts)
    }

    fn attach_to_service(&mut self, route: &'a Route, parent: &Parent) -> Attached {
        if !route.kind.is_http() {
            return Err(Condition::bad(
                "Accepted",
                UNSUPPORTED,
                "only HTTPRoutes and GRPCRoutes can attach to a Service",
            ));
        }
        let port = parent.port.map(PortRef::Number).or_else(|| parent.section.clone().map(PortRef::Name));
        if !self.facts.has_port(&parent.name, port.as_ref(), Proto::Tcp) || !self.facts.has_cluster_ip(&parent.name) {
            let words = format!("Service `{}` does not exist, has no cluster IP or lacks the port", parent.name);
            return Err(Condition::bad("Accepted", "NoMatchingParent", words));
        }
        let consumer = route.is_consumer_of(parent).then(|| route.name.namespace.clone());
        let scope = MeshScope { service: ServiceId::new(&parent.name.namespace, &parent.name.name), consumer, port };
        for rule in self.rules((route, parent), None) {
            let draft = Draft {
                host: Host::Any,
                one_label: false,
                created: route.created,
                gateway: None,
                is_default: false,
                rule,
            };
            self.resolved.drafts.push((Place::Service(scope.clone()), draft));
        }
        Ok(None)
    }
}

/// The conditions `Accepted` and, if it holds, `PartiallyInvalid`.
fn conditions(route: &Route, attached: Attached) -> Vec<Condition> {
    let is_all_closed = route.rules.iter().all(|rule| rule.policy.refusal.is_some());
    match (attached, route.problems.first()) {
        (Err(refusal), _) => vec![refusal],
        (Ok(_), Some(fault)) if is_all_closed => vec![Condition::bad("Accepted", UNSUPPORTED, &fault.message)],
        (Ok(taken), fault) => {
            let partly =
                fault.or(taken.as_ref()).map(|why| Condition::holding("PartiallyInvalid", why.reason, &why.message));
            [Condition::good("Accepted")].into_iter().chain(partly).collect()
        }
    }
}
