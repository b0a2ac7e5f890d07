//! Joins all objects of the Gateway API into the input of the routing table and the statuses.

use super::backend_tls::BackendTls;
use super::listeners::{Member, Shared};
use super::status::{Condition, GatewayStatus, Statuses};
use super::{ClusterLookup, Gateway, Gateways, ListenerProtocol, ParentKind, Route};
use crate::frontend::Place;
use crate::objects::KeyUse;
use crate::{Budgets, Draft, Frontend, Host, Kind, ObjectName, Owner, Owners, Problem, Source};
use dhow_net_types::claims::Claims;
use dhow_types::ColdSort;
use std::collections::BTreeMap;

/// The result of [`Gateways::resolve`].
#[derive(Debug, Default)]
pub struct Resolved {
    /// The ports to open, with the protocol and the host of each listener.
    pub(crate) ports: BTreeMap<Frontend, Vec<(ListenerProtocol, Host)>>,
    /// Routes of requests.
    pub(crate) drafts: Vec<(Place, Draft)>,
    /// Routes of connections and of datagrams.
    pub(crate) streams: Vec<(Frontend, Draft)>,
    /// Keys of hosts.
    pub(crate) keys: Vec<KeyUse>,
    /// The certificates that backends are shown.
    pub(crate) client_keys: BTreeMap<ObjectName, Owner>,
    /// The CA certificates that verify clients and backends.
    pub(crate) authorities: BTreeMap<Source, Owner>,
    /// The hosts that objects name and may not use.
    pub(crate) conflicts: Vec<(Kind, ObjectName, Problem)>,
    /// The statuses of all served objects.
    pub statuses: Statuses,
}

/// The state of one [`Gateways::resolve`].
pub(super) struct Resolver<'a> {
    pub(super) all: &'a Gateways,
    pub(super) facts: &'a dyn ClusterLookup,
    pub(super) owners: &'a Owners,
    pub(super) claims: Claims,
    pub(super) budgets: Budgets<'a>,
    pub(super) shared: Shared<'a>,
    pub(super) backend_tls: BackendTls<'a>,
    pub(super) resolved: Resolved,
}

/// The examined Gateways and ListenerSets.
pub(super) type Members<'a> = BTreeMap<(ParentKind, &'a ObjectName), Member<'a>>;

impl Gateways {
    /// Joins all objects.
    pub fn resolve(&self, facts: &dyn ClusterLookup, owners: &Owners) -> Resolved {
        let mut claims = facts.other_claims();
        claims.extend(self.port_claims());
        let mut resolver = Resolver {
            claims,
            all: self,
            facts,
            owners,
            budgets: Budgets::default(),
            shared: Shared::new(self),
            backend_tls: BackendTls::new(self, facts),
            resolved: Resolved::default(),
        };
        let mut all: Vec<(&Gateway, &Gateway)> = self.members().collect();
        // A Gateway comes directly before its ListenerSets.
        all.cold_sort_by_key(|(one, gateway)| (gateway.created, &gateway.name, one.kind, one.created));
        let mut members = Members::new();
        for group in all.chunk_by(|one, other| one.1.name == other.1.name) {
            let examined = resolver.examine(group[0].1, group.iter().map(|(one, _)| *one));
            members.extend(examined.into_iter().map(|member| ((member.object.kind, &member.object.name), member)));
        }
        let mut routes: Vec<&Route> = self.routes.values().collect();
        routes.cold_sort_by_key(|route| route.created);
        for route in routes {
            let parents = resolver.attach(route, &mut members);
            resolver.resolved.statuses.routes.push((route.kind, route.name.clone(), parents));
        }
        let Resolver { backend_tls, mut resolved, .. } = resolver;
        backend_tls.finish(&mut resolved);
        let statuses = members.into_values().map(|one| (one.object.kind.object(), one.object.name.clone(), one.status));
        resolved.statuses.gateways = statuses.chain(self.refused_sets()).collect();
        resolved
    }

    fn refused_sets(&self) -> impl Iterator<Item = (Kind, ObjectName, GatewayStatus)> {
        let is_refused = |one: &&Gateway| self.gateway_of(one).is_some() && self.allowing_gateway(one).is_none();
        self.gateways.values().filter(is_refused).map(|set| {
            let words = "the Gateway's `allowedListeners` do not include this namespace";
            let conditions = ["Accepted", "Programmed"].map(|kind| Condition::bad(kind, "NotAllowed", words)).into();
            (Kind::ListenerSet, set.name.clone(), GatewayStatus { conditions, ..GatewayStatus::default() })
        })
    }
}
