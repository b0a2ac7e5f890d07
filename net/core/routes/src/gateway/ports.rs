//! The claims of listeners to ports, and the date from which those of a ListenerSet count.

use super::read::{Addresses, From, Gateway, ListenerProtocol};
use super::{Gateways, ParentKind};
use crate::{Frontend, Kind, ObjectName, Problem};
use dhow_api::{Tree, meta};
use dhow_net_types::claims::{Claim, Claims, Holder, HolderKind, Usage};
use dhow_types::{ColdSort as _, Time};
use std::sync::Arc;

/// Written by admission on a ListenerSet: `never` while its Gateway does not allow it, and afterwards the time from which
/// its ports and hosts count. Without it, a label or an edit of the Gateway would let an old set take them from others.
pub const ATTACHED_SINCE: &str = "dhow.dev/attached-since";
const NEVER: &str = "never";

/// Reads [`ATTACHED_SINCE`]. `None` if the object is not attached.
pub(super) fn attached_since(kind: ParentKind, tree: &Tree) -> Option<Time> {
    let text = meta::annotation(tree, ATTACHED_SINCE).filter(|_| kind == ParentKind::ListenerSet);
    text.map_or(Some(Time::default()), |text| Time::parse(text).ok())
}

impl Gateway {
    /// The claims of its listeners on the addresses of `gateway`. The nodes' ports 80 and 443 are the proxy's own.
    pub(super) fn port_claims(&self, gateway: &Gateway) -> Vec<Claim> {
        let kind = if self.kind == ParentKind::Gateway { HolderKind::Gateway } else { HolderKind::ListenerSet };
        let holder = Arc::new(Holder { kind, namespace: self.name.namespace.clone(), name: self.name.name.clone() });
        let mut claims = Vec::new();
        for (index, listener) in self.listeners.iter().enumerate() {
            let Some(protocol) = listener.protocol else { continue };
            let usage = match protocol.family() {
                ListenerProtocol::Http => Usage::HttpListener,
                ListenerProtocol::Https => Usage::TlsListener,
                _ => Usage::RawListener,
            };
            for address in gateway.addresses.each() {
                let at = Frontend { address, port: listener.port, proto: protocol.transport() };
                let since = self.dates.since(usage, at).max(self.attached.unwrap_or_default());
                claims.extend((!at.is_web()).then(|| Claim { at, usage, since, holder: holder.clone(), index }));
            }
        }
        claims
    }
}

impl Gateways {
    /// The claims of all served listeners, in the order of their objects.
    pub fn port_claims(&self) -> Vec<Claim> {
        self.members().flat_map(|(one, gateway)| one.port_claims(gateway)).collect()
    }

    /// The claims that a Gateway or a ListenerSet would have beside the stored objects.
    pub fn port_claims_of(&self, kind: Kind, tree: &Tree) -> Vec<Claim> {
        let one = Gateway::read(ParentKind::of(kind), tree);
        self.accepting_gateway(&one).map(|gateway| one.port_claims(gateway)).unwrap_or_default()
    }

    /// The value of [`ATTACHED_SINCE`] for a ListenerSet that is written. `date` is called if it becomes attached.
    pub fn attachment(&self, new: &Tree, old: Option<&Tree>, date: impl FnOnce() -> Time) -> Option<String> {
        let set = Gateway::read(ParentKind::ListenerSet, new);
        if self.allowing_gateway(&set).is_none() {
            return Some(NEVER.to_owned());
        }
        let before = Gateway::read(ParentKind::ListenerSet, old?);
        match before.attached.is_some() && before.parent == set.parent {
            true => meta::annotation(old?, ATTACHED_SINCE).map(str::to_owned),
            false => Some(date().to_rfc3339_micro()),
        }
    }

    /// The ListenerSets whose [`ATTACHED_SINCE`] is out of date, the oldest first. Any update of a set corrects it.
    pub fn outdated_sets(&self) -> Vec<&ObjectName> {
        let sets = self.gateways.values().filter(|one| one.kind == ParentKind::ListenerSet);
        let mut sets: Vec<_> =
            sets.filter(|set| self.allowing_gateway(set).is_some() != set.attached.is_some()).collect();
        sets.cold_sort_by_key(|set| set.created);
        sets.into_iter().map(|set| &set.name).collect()
    }

    /// The listeners of an object whose port a Gateway of another namespace has. Admission refuses them instead of letting
    /// them wait, because agents of earlier releases give the port to the older object.
    pub(crate) fn port_problems(&self, kind: Kind, name: &ObjectName) -> Vec<Problem> {
        let object = self.gateways.get(&(ParentKind::of(kind), name.clone())).filter(|one| one.kind.object() == kind);
        let Some((object, gateway)) = object.and_then(|one| Some((one, self.gateway_of(one)?))) else {
            return Vec::new();
        };
        let mut foreign = Claims::default();
        for (one, other) in self.members() {
            if other.addresses == Addresses::Nodes && other.name.namespace != gateway.name.namespace {
                foreign.extend(one.port_claims(other));
            }
        }
        // Sets of other namespaces do not count: they could otherwise block the Gateway.
        let may_attach = |one: &&Gateway| {
            let is_selected = matches!(object.sets_from, From::Selected(_));
            let parent = if is_selected { self.gateway_of(one) } else { self.allowing_gateway(one) };
            one.kind == ParentKind::ListenerSet
                && one.name.namespace == name.namespace
                && parent.is_some_and(|parent| std::ptr::eq(parent, object))
        };
        let problem = |claim: Claim| {
            let first = &foreign.queue(claim.at).next().filter(|first| !first.can_share(&claim))?.holder;
            let words = format!(
                "a {:?} of namespace `{}` uses port {}/{} of the nodes: choose another port in {:?} `{}`",
                first.kind, first.namespace, claim.at.port, claim.at.proto, claim.holder.kind, claim.holder.name
            );
            Some(Problem::refusal("PortUnavailable", words))
        };
        let all = [object].into_iter().chain(self.gateways.values().filter(may_attach));
        all.flat_map(|one| one.port_claims(gateway)).filter_map(problem).collect()
    }
}
