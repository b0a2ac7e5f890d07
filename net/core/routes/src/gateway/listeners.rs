//! Decides which listeners of a Gateway and its ListenerSets are served.

use super::read::{Addresses, Gateway, GatewayListener, ListenerProtocol};
use super::resolve::Resolver;
use super::status::{Condition, DEDICATED, GatewayStatus, ListenerStatus};
use super::{Gateways, ParentKind};
use crate::objects::{HTTP, HTTPS, KeyUse};
use crate::owners::{Usage, User};
use crate::{ClientCheck, ClientMode, Frontend, Host, HostSet, ObjectName, Owners, Problem};
use dhow_net_types::Proto;
use dhow_types::Time;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Intermediate certificates of a client: as many as the TLS library follows.
const DEPTH_MAX: usize = 6;

/// A Gateway or a ListenerSet that routes can attach to.
pub(super) struct Member<'a> {
    pub(super) object: &'a Gateway,
    /// The object itself, or the Gateway of the ListenerSet.
    pub(super) gateway: &'a Gateway,
    /// In the order of the object's listeners and of their statuses.
    pub(super) listeners: Vec<Served>,
    /// The certificate that backends are shown.
    pub(super) client_key: Option<ObjectName>,
    pub(super) status: GatewayStatus,
}

/// The way in which a listener is served.
#[derive(Default)]
pub(super) struct Served {
    /// Empty if it is not served.
    pub(super) frontends: Vec<Frontend>,
    pub(super) client_check: Option<Arc<ClientCheck>>,
    /// The hosts of all listeners that the Gateway has on this port.
    pub(super) siblings: Arc<HostSet>,
}

type Port = (u16, Proto);

/// The listeners of one Gateway that have no conflict, by port.
type Taken<'a> = BTreeMap<Port, (ListenerProtocol, BTreeMap<&'a Host, &'a str>)>;

/// The use of the nodes' addresses by all Gateways.
pub(super) struct Shared<'a> {
    /// The verification of clients by the first listener of a namespace, port and host. A handshake can only do one.
    checks: BTreeMap<(&'a str, u16, &'a Host), Option<Arc<ClientCheck>>>,
    /// The oldest listener with a host name, by port and [`Host::key`].
    hosts: BTreeMap<(u16, &'a str), (Time, &'a Gateway)>,
}

impl<'a> Shared<'a> {
    pub(super) fn new(all: &'a Gateways) -> Self {
        let mut hosts = BTreeMap::new();
        let sharing = all.members().filter(|(_, gateway)| gateway.addresses == Addresses::Nodes);
        for (one, gateway) in sharing.filter(|(_, gateway)| gateway.refusal.is_none()) {
            for listener in one.listeners.iter().filter(|one| one.host != Host::Any && one.protocol.is_some()) {
                let own = (one.claimant.since(&listener.host), gateway);
                let oldest = hosts.entry((listener.port, listener.host.key())).or_insert(own);
                *oldest = if own.0 < oldest.0 { own } else { *oldest };
            }
        }
        Self { checks: BTreeMap::new(), hosts }
    }

    fn reserve_check(
        &mut self,
        (gateway, listener): (&'a Gateway, &'a GatewayListener),
        check: Option<&Arc<ClientCheck>>,
    ) -> Option<Conflict> {
        if gateway.addresses != Addresses::Nodes || !listener.protocol.is_some_and(ListenerProtocol::terminates_tls) {
            return None;
        }
        let first = self
            .checks
            .entry((&gateway.name.namespace, listener.port, &listener.host))
            .or_insert_with(|| check.cloned());
        let words = "an older Gateway has the same host and port with another validation of clients";
        (first.as_ref() != check).then(|| ("HostnameConflict", words.to_owned()))
    }

    /// Checks that no older Gateway of another namespace has a listener for `host` that is at least as close as
    /// `listener`. Otherwise a Gateway of one's own would bypass that listener's `allowedRoutes`.
    pub(super) fn check(
        &self,
        (gateway, listener): (&Gateway, &GatewayListener),
        (host, since): (&Host, Time),
        user: User<'_>,
        owners: &Owners,
    ) -> Result<(), Problem> {
        let keys = std::iter::once(host.key()).chain(Host::wider_keys(host.key()));
        let mut keys = keys.take_while(|key| key.len() >= listener.host.key().len());
        let closest = keys.find_map(|key| Some((key, self.hosts.get(&(listener.port, key))?)));
        let Some((key, (older, other))) = closest.filter(|_| gateway.addresses == Addresses::Nodes) else {
            return Ok(());
        };
        let is_shared = owners.of(key).is_some_and(|owner| owner.permits(user));
        if other.name.namespace == gateway.name.namespace || *older > since || is_shared {
            return Ok(());
        }
        let words =
            format!("Gateway `{}` has an older listener for host `{host}` on port {}", other.name, listener.port);
        Err(Problem::new("HostTaken", words))
    }
}

impl<'a> Resolver<'a> {
    /// Examines a Gateway, which is the first of `objects`, and its ListenerSets from the oldest to the newest.
    pub(super) fn examine(
        &mut self,
        gateway: &'a Gateway,
        objects: impl Iterator<Item = &'a Gateway>,
    ) -> Vec<Member<'a>> {
        let mut taken = Taken::new();
        let mut members: Vec<Member<'a>> = objects.map(|object| self.member(object, gateway, &mut taken)).collect();
        let siblings: BTreeMap<Port, Arc<HostSet>> = taken
            .iter()
            .map(|(port, (_, hosts))| (*port, Arc::new(hosts.keys().copied().cloned().collect())))
            .collect();
        let key = gateway.client_key.as_ref().map(|key| {
            let checked = self.all.check_key(gateway.referrer(), key, "InvalidClientCertificateRef", self.facts);
            checked.map(|()| key.name.clone())
        });
        let client_key = key.clone().and_then(Result::ok);
        self.resolved.client_keys.extend(client_key.clone().map(|key| (key, gateway.owner())));
        for member in &mut members {
            member.client_key.clone_from(&client_key);
            for served in &mut member.listeners {
                let found = served.frontends.first().and_then(|first| siblings.get(&(first.port, first.proto)));
                served.siblings = found.cloned().unwrap_or_default();
            }
        }
        let sets = members[1..].iter().filter(|set| set.status.conditions[0].holds).count();
        let status = &mut members[0].status;
        status.sets = Some(sets);
        status.conditions.extend(key.map(|key| key.err().unwrap_or_else(|| Condition::good("ResolvedRefs"))));
        if gateway.validations.iter().flat_map(|(_, one)| one).any(|one| one.is_insecure) {
            let words = "clients without a valid certificate are admitted";
            status.conditions.push(Condition::holding("InsecureFrontendValidationMode", "ConfigurationChanged", words));
        }
        if let Addresses::Dedicated(addresses) = &gateway.addresses {
            status.conditions.push(Condition::holding(
                DEDICATED,
                "FromPool",
                "nodes listen on the Gateway's own addresses",
            ));
            status.dedicated = Some(addresses.clone());
        }
        members
    }

    fn member(&mut self, object: &'a Gateway, gateway: &'a Gateway, taken: &mut Taken<'a>) -> Member<'a> {
        let charged = self.budgets.charge(&object.name.namespace, object.cost.times(gateway.addresses.each().len()));
        let refusal = match (&gateway.refusal, object.kind) {
            (Some(refusal), ParentKind::Gateway) => Some(refusal.clone()),
            (Some(_), _) => Some(Condition::bad("Accepted", "ParentNotAccepted", "the Gateway is not accepted")),
            (None, _) => charged.err().map(|problem| Condition::bad("Accepted", problem.reason, problem.message)),
        };
        let denials = self.denials(object, gateway);
        let conflicts =
            if refusal.is_some() { vec![None; object.listeners.len()] } else { conflicts(object, &denials, taken) };
        let mut member =
            Member { object, gateway, listeners: Vec::new(), client_key: None, status: GatewayStatus::default() };
        let mut valid = 0;
        for ((listener, conflict), denial) in object.listeners.iter().zip(conflicts).zip(&denials) {
            let (served, conditions) = self.listener(&member, listener, refusal.as_ref(), conflict, denial.as_deref());
            if conditions[1].holds || conditions[1].reason == "Pending" {
                valid += 1;
                member.status.ports.extend(&served.frontends);
            }
            let name = listener.name.clone();
            let kinds = listener.kinds.clone();
            member.status.listeners.push(ListenerStatus { name, kinds, attached: 0, conditions });
            member.listeners.push(served);
        }
        let is_open = member.status.ports.iter().any(|port| self.facts.open_port(*port).is_some());
        let invalid = if object.kind == ParentKind::Gateway { "Invalid" } else { "ListenersNotValid" };
        let programmed = match (&refusal, &gateway.address_fault) {
            (Some(refusal), _) => Condition::bad("Programmed", "Invalid", &refusal.message),
            (None, Some(fault)) => fault.clone(),
            _ if is_open => Condition::good("Programmed"),
            _ if valid > 0 => Condition::bad("Programmed", "Pending", "no node is listening yet"),
            _ => Condition::bad("Programmed", invalid, "no listener is valid"),
        };
        let accepted = refusal.unwrap_or_else(|| match valid {
            0 => Condition::bad("Accepted", "ListenersNotValid", "no listener is valid"),
            _ if valid == object.listeners.len() => Condition::good("Accepted"),
            _ => Condition::holding("Accepted", "ListenersNotValid", "some listeners are not valid"),
        });
        member.status.conditions = vec![accepted, programmed];
        member
    }

    /// Returns the conditions `Accepted`, `Programmed`, `ResolvedRefs` and `Conflicted`, in this order.
    fn listener(
        &mut self,
        &Member { object, gateway, .. }: &Member<'a>,
        listener: &'a GatewayListener,
        refusal: Option<&Condition>,
        conflict: Option<Conflict>,
        denial: Option<&str>,
    ) -> (Served, Vec<Condition>) {
        let user = User { namespace: &object.name.namespace, gateway: Some(&gateway.name.namespace) };
        let since = object.claimant.since(&listener.host);
        let host_taken = self
            .owners
            .check(&listener.host, user, Usage::Path)
            .err()
            .or_else(|| self.shared.check((gateway, listener), (&listener.host, since), user, self.owners).err());
        let conflict = host_taken.as_ref().map(|why| ("HostnameConflict", why.message.clone())).or(conflict);
        let (client_check, authority_fault) = self.client_check((object, gateway), listener);
        let conflict = conflict.or_else(|| self.shared.reserve_check((gateway, listener), client_check.as_ref()));
        let mut accepted = match (refusal, &conflict) {
            (Some(refusal), _) => refusal.clone(),
            (None, Some((reason, words))) => Condition::bad("Accepted", reason, words),
            (None, None) => accept_port(gateway, listener, denial),
        };
        let key_fault = self.check_keys(object, listener).err();
        let is_served = accepted.holds && key_fault.is_none();
        // The routes of a host whose certificate is another namespace's are still served, with the owner's certificate.
        let foreign_key = self.owners.check(&listener.host, user, Usage::Certificate).err();
        let foreign_key = foreign_key.filter(|_| host_taken.is_none() && !listener.certificates.is_empty());
        if client_check.as_ref().is_some_and(|check| check.authorities.is_empty()) && accepted.holds {
            accepted = Condition::bad("Accepted", "NoValidCACertificate", "no CA certificate can verify clients");
        }
        let foreign_fault =
            foreign_key.as_ref().map(|why| Condition::bad("ResolvedRefs", "RefNotPermitted", &why.message));
        let kind_fault = listener.has_invalid_kinds.then(|| {
            Condition::bad("ResolvedRefs", "InvalidRouteKinds", "a route kind is not supported for this protocol")
        });
        let resolved = foreign_fault.or(key_fault).or(authority_fault).or(kind_fault);
        let mut served = Served { client_check, ..Served::default() };
        if let Some(protocol) = listener.protocol.filter(|_| is_served && gateway.addresses != Addresses::Pending) {
            let frontend = |address| Frontend { address, port: listener.port, proto: protocol.transport() };
            served.frontends = gateway.addresses.each().into_iter().map(frontend).collect();
            // Only the references of listeners that terminate TLS have been checked for a ReferenceGrant.
            self.open(object, (listener, protocol), &served, protocol.terminates_tls() && foreign_key.is_none());
        }
        let problems = host_taken.or(foreign_key).map(|why| (object.kind.object(), object.name.clone(), why));
        self.resolved.conflicts.extend(problems);
        let programmed = match &conflict {
            Some((reason, words)) => Condition::bad("Programmed", reason, words),
            None if is_served && accepted.holds => self.programmed(&served, listener),
            None => Condition::bad("Programmed", "Invalid", "see the other conditions"),
        };
        let conflicted = match conflict {
            Some((reason, words)) => Condition::holding("Conflicted", reason, words),
            None => Condition::bad("Conflicted", "NoConflicts", ""),
        };
        (served, vec![accepted, programmed, resolved.unwrap_or_else(|| Condition::good("ResolvedRefs")), conflicted])
    }

    /// For each listener of an object, the reason that the table of claims does not give it its port.
    fn denials(&self, object: &Gateway, gateway: &Gateway) -> Vec<Option<String>> {
        let mut denials = vec![None; object.listeners.len()];
        for claim in object.port_claims(gateway) {
            if let Err(why) = self.claims.check(&claim, false) {
                denials[claim.index] = Some(why.message(claim.at));
            }
        }
        denials
    }

    fn check_keys(&self, object: &Gateway, listener: &GatewayListener) -> Result<(), Condition> {
        const INVALID: &str = "InvalidCertificateRef";
        if !listener.protocol.is_some_and(ListenerProtocol::terminates_tls) {
            return Ok(());
        }
        if listener.certificates.is_empty() {
            return Err(Condition::bad("ResolvedRefs", INVALID, "the listener has no certificate reference"));
        }
        listener.certificates.iter().try_for_each(|key| self.all.check_key(object.referrer(), key, INVALID, self.facts))
    }

    /// The verification of a listener's clients, and the fault of a reference to a CA.
    fn client_check(
        &mut self,
        (object, gateway): (&Gateway, &Gateway),
        listener: &GatewayListener,
    ) -> (Option<Arc<ClientCheck>>, Option<Condition>) {
        let of_gateway = gateway.validation(listener.port).map(|validation| (gateway, validation));
        let asked = of_gateway.or_else(|| Some((object, listener.validation.as_ref()?)));
        let Some((by, asked)) = asked.filter(|_| listener.protocol.is_some_and(ListenerProtocol::terminates_tls))
        else {
            return (None, None);
        };
        let (authorities, fault) =
            self.all.check_authorities(by.referrer(), &asked.authorities, "InvalidCACertificateKind", self.facts);
        self.resolved.authorities.extend(authorities.iter().map(|source| (source.clone(), by.owner())));
        let mode = if asked.is_insecure { ClientMode::Insecure } else { ClientMode::Required };
        (Some(Arc::new(ClientCheck { authorities, mode, depth_max: DEPTH_MAX, passes_certificate: false })), fault)
    }

    fn open(
        &mut self,
        object: &Gateway,
        (listener, protocol): (&GatewayListener, ListenerProtocol),
        served: &Served,
        has_keys: bool,
    ) {
        for frontend in &served.frontends {
            self.resolved.ports.entry(*frontend).or_default().push((protocol, listener.host.clone()));
            self.resolved.keys.extend(listener.certificates.iter().filter(|_| has_keys).map(|key| KeyUse {
                port: *frontend,
                host: listener.host.clone(),
                since: object.claimant.since(&listener.host),
                secret: Some(key.name.clone()),
                client_check: served.client_check.clone(),
                owner: object.owner(),
            }));
        }
    }

    fn programmed(&self, served: &Served, listener: &GatewayListener) -> Condition {
        match served.frontends.iter().find_map(|frontend| self.facts.open_port(*frontend)) {
            Some(real) if real == listener.port => Condition::good("Programmed"),
            Some(real) => {
                let words = format!("nodes listen on port {real} instead of {}", listener.port);
                Condition::holding("Programmed", "Programmed", words)
            }
            None => {
                let words = "no node is listening yet; if this lasts, the port is in use or no node has the address";
                Condition::bad("Programmed", "Pending", words)
            }
        }
    }
}

/// The `Accepted` condition of a listener without a conflict.
fn accept_port(gateway: &Gateway, listener: &GatewayListener, denial: Option<&str>) -> Condition {
    let Some(protocol) = listener.protocol else {
        return Condition::bad("Accepted", "UnsupportedProtocol", "the protocol is not supported");
    };
    let is_shared = gateway.addresses == Addresses::Nodes && protocol.transport() == Proto::Tcp;
    let denial = match listener.port {
        HTTP if is_shared && protocol != ListenerProtocol::Http => Some("port 80 of the nodes is only for HTTP"),
        HTTPS if is_shared && protocol.family() != ListenerProtocol::Https => {
            Some("port 443 of the nodes is only for HTTPS and TLS")
        }
        _ => denial,
    };
    denial.map_or_else(|| Condition::good("Accepted"), |words| Condition::bad("Accepted", "PortUnavailable", words))
}

/// The reason and the message of a `Conflicted` condition.
type Conflict = (&'static str, String);

/// Finds the conflict of each listener of an object, and adds those without one to `taken`. A listener loses against
/// those of earlier objects. Within one object, both lose. One that is denied its port takes nothing.
fn conflicts<'a>(object: &'a Gateway, denials: &[Option<String>], taken: &mut Taken<'a>) -> Vec<Option<Conflict>> {
    let port = |one: &GatewayListener| Some(((one.port, one.protocol?.transport()), one.protocol?.family()));
    let protocol = |other: &str| ("ProtocolConflict", format!("listener `{other}` uses another protocol on this port"));
    let host = |other: &str| ("HostnameConflict", format!("listener `{other}` has the same host and port"));
    let with_earlier = |one: &GatewayListener| {
        let (port, family) = port(one)?;
        let (known, hosts) = taken.get(&port)?;
        if *known == family {
            hosts.get(&one.host).map(|other| host(other))
        } else {
            hosts.values().next().map(|other| protocol(other))
        }
    };
    let earlier: Vec<Option<Conflict>> = object.listeners.iter().map(with_earlier).collect();
    let mut rest: BTreeMap<Port, Vec<(&GatewayListener, ListenerProtocol)>> = BTreeMap::new();
    for (one, _) in object.listeners.iter().zip(&earlier).filter(|(_, conflict)| conflict.is_none()) {
        port(one).into_iter().for_each(|(port, family)| rest.entry(port).or_default().push((one, family)));
    }
    let within = |one: &GatewayListener| {
        let (port, family) = port(one)?;
        let mut others = rest.get(&port)?.iter().filter(|(other, _)| other.name != one.name);
        let of_protocol = others.clone().find(|(_, of)| *of != family).map(|(other, _)| protocol(&other.name));
        of_protocol.or_else(|| others.find(|(other, _)| other.host == one.host).map(|(other, _)| host(&other.name)))
    };
    let all: Vec<Option<Conflict>> =
        object.listeners.iter().zip(earlier).map(|(one, conflict)| conflict.or_else(|| within(one))).collect();
    for ((one, conflict), denial) in object.listeners.iter().zip(&all).zip(denials) {
        if let Some((port, family)) = port(one).filter(|_| conflict.is_none() && denial.is_none()) {
            taken.entry(port).or_insert_with(|| (family, BTreeMap::new())).1.insert(&one.host, &one.name);
        }
    }
    all
}
