//! Resolves the backends of routes.

use super::listeners::Member;
use super::references::Referrer;
use super::resolve::Resolver;
use super::route::{BackendRef, Parent, Route};
use super::{Condition, RouteKind};
use crate::{Backend, PortRef, Protocol, Rule, Upstream, UpstreamTls};
use dhow_net_types::ServiceId;
use http::StatusCode;

impl<'a> Resolver<'a> {
    /// The `ResolvedRefs` condition of a route.
    pub(super) fn resolve_backends(&self, route: &Route, parent: &Parent) -> Condition {
        for backend in route.rules.iter().flat_map(|rule| rule.backends.iter().chain(&rule.mirrors)) {
            let name = &backend.service;
            let port = backend.port;
            let proto = protocol(route.kind).transport();
            let (reason, words) = if !backend.is_service {
                ("InvalidKind", format!("backend `{}` is not a Service", name.name))
            } else if !self.may_use((route, parent), backend) {
                ("RefNotPermitted", format!("no ReferenceGrant allows the route to use Service `{name}`"))
            } else if self.facts.is_external_name(name) {
                ("InvalidKind", format!("Service `{name}` is of type ExternalName, which routes cannot use"))
            } else if !self.facts.has_port(name, Some(&PortRef::Number(port)), proto) {
                ("BackendNotFound", format!("Service `{name}` does not exist or has no {proto} port {port}"))
            } else {
                continue;
            };
            return Condition::bad("ResolvedRefs", reason, words);
        }
        Condition::good("ResolvedRefs")
    }

    /// A consumer's route needs no grant: it only redirects its own Pods, which could call the backend themselves.
    fn may_use(&self, (route, parent): (&Route, &Parent), backend: &BackendRef) -> bool {
        let from = Referrer { kind: route.kind.name(), namespace: &route.name.namespace };
        route.is_consumer_of(parent) || self.all.permits(from, "Service", &backend.service)
    }

    /// A rule for each match of a route. The backends get the TLS settings of the Gateway `through`.
    pub(super) fn rules(
        &mut self,
        (route, parent): (&Route, &Parent),
        through: Option<&Member<'a>>,
    ) -> Vec<Rule<Upstream>> {
        let mut rules = Vec::new();
        for rule in &route.rules {
            let mut resolve = |all: &[BackendRef]| -> Vec<Backend<Upstream>> {
                all.iter().map(|backend| self.backend((route, parent), backend, through)).collect()
            };
            let backends = resolve(&rule.backends);
            let mirrors = resolve(&rule.mirrors);
            rules.extend(rule.matches.iter().map(|(path, conditions)| Rule {
                conditions: conditions.clone(),
                backends: backends.clone(),
                mirrors: mirrors.clone(),
                affinity: rule.affinity.clone(),
                ..Rule::new(route.name.clone(), path.clone(), rule.policy.clone(), StatusCode::INTERNAL_SERVER_ERROR)
            }));
        }
        rules
    }

    /// A Service that may not be used becomes one that does not exist: its share of the requests gets an error.
    fn backend(
        &mut self,
        (route, parent): (&Route, &Parent),
        backend: &BackendRef,
        through: Option<&Member<'a>>,
    ) -> Backend<Upstream> {
        let is_good = backend.is_service && self.may_use((route, parent), backend);
        let service = match is_good {
            true => ServiceId::new(&backend.service.namespace, &backend.service.name),
            false => ServiceId::new("", ""),
        };
        let tls = through.filter(|_| is_good).map(|member| UpstreamTls {
            checks: self.backend_tls.checks(&backend.service, &member.gateway.name),
            client_key: member.client_key.clone(),
        });
        let port = PortRef::Number(backend.port);
        let protocol = protocol(route.kind);
        Backend {
            upstream: Upstream { service, port, protocol, tls: tls.unwrap_or_default(), follows_external_name: false },
            weight: backend.weight,
            request: backend.request.clone(),
            response: backend.response.clone(),
        }
    }
}

fn protocol(kind: RouteKind) -> Protocol {
    match kind {
        RouteKind::Http => Protocol::Declared,
        RouteKind::Grpc => Protocol::Http2,
        RouteKind::Tls | RouteKind::Tcp => Protocol::Tcp,
        RouteKind::Udp => Protocol::Udp,
    }
}
