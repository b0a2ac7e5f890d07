//! Judges an object that is about to be stored, against the stored objects that name the same hosts.

use crate::gateway::{AssumeResolved, Gateway, ParentKind, Route};
use crate::owners::{Claimant, HOSTS_SINCE};
use crate::{Cost, GlobalGuard, Host, HostSet, Ingress, IngressClasses, Kind, ObjectName, Objects, Problem};
use dhow_api::{Tree, meta};
use dhow_types::Time;
use std::collections::BTreeMap;

/// An Ingress, a Gateway or a route, judged without other objects.
#[derive(Debug, Default)]
pub struct Summary {
    /// The hosts that it names; [`Host::Any`] for a part that names none.
    pub hosts: HostSet,
    /// Its cost, assuming one listener for each parent of a route.
    pub cost: Cost,
    /// The hosts that it can own, unlike those of a canary.
    claimed: HostSet,
    class: Option<String>,
}

impl Summary {
    /// Parses an object.
    pub fn read(kind: Kind, tree: &Tree) -> Self {
        let (hosts, cost, class): (HostSet, _, _) = match kind {
            Kind::Ingress => {
                let Ingress { hosts, host_claims, cost, class, .. } = Ingress::read(tree);
                return Self { hosts, cost, claimed: host_claims.into_iter().map(|claim| claim.host).collect(), class };
            }
            Kind::Gateway | Kind::ListenerSet => {
                let Gateway { listeners, cost, class, .. } = Gateway::read(ParentKind::of(kind), tree);
                (listeners.into_iter().map(|listener| listener.host).collect(), cost, Some(class))
            }
            Kind::Route(kind) => {
                let route = Route::read(kind, tree);
                let any = route.hosts.is_empty().then_some(Host::Any);
                let cost = route.cost.times(route.parent_count());
                (route.hosts.into_iter().chain(any).collect(), cost, None)
            }
            _ => return Self::default(),
        };
        Self { claimed: hosts.clone(), hosts, cost, class }
    }

    /// Whether it claims a host that its earlier form did not.
    pub fn adds_hosts(&self, old: &Self) -> bool {
        self.claimed.iter().any(|host| *host != Host::Any && (self.class != old.class || !old.claimed.contains(host)))
    }
}

impl Objects {
    /// Stores an object, and returns its problems. One that is not served has only those of its size.
    pub fn review(&mut self, kind: Kind, tree: &Tree) -> Vec<Problem> {
        self.put(kind, tree);
        let name = ObjectName::new(meta::namespace(tree), meta::name(tree));
        let owners = self.owners();
        let Some(ingress) = self.ingresses.get(&name).filter(|_| kind == Kind::Ingress) else {
            let conflicts = self.gateways.resolve(&AssumeResolved, &owners).conflicts.into_iter();
            let own = conflicts.filter(|(of, by, _)| (*of, by) == (kind, &name)).map(|(.., problem)| problem);
            return self
                .gateways
                .problems(kind, &name)
                .iter()
                .cloned()
                .chain(own)
                .chain(self.gateways.port_problems(kind, &name))
                .collect();
        };
        let mut problems = ingress.problems.clone();
        let classes = IngressClasses::read(self.classes.values());
        if classes.have(ingress) {
            problems.splice(..0, classes.guards(ingress).map(GlobalGuard::problem));
            problems.extend(ingress.conflicts(&self.served_ingresses(), &owners));
        } else {
            problems.retain(|problem| problem.is_refusal);
        }
        problems
    }

    /// Sets the annotation that dates the hosts of `new`, whatever the client wrote there. A host that is added gets a
    /// later time than all claims of other namespaces, also within one second and with a clock that is behind.
    pub fn date_hosts(&self, kind: Kind, new: &mut Tree, old: Option<&Tree>, now: Time) {
        let summary = Summary::read(kind, new);
        let kept = old.map(|old| (Summary::read(kind, old), Claimant::read(old)));
        // Another class may be served where the old one was not, which makes all hosts new.
        let was_served = old.is_some_and(|old| self.serves_class(kind, old));
        let kept = kept.filter(|(before, _)| was_served || before.class == summary.class);
        // The newest foreign claim of each key, and the newest at or below each wildcard.
        let claims = self.claims();
        let mut at = BTreeMap::new();
        let mut below = BTreeMap::new();
        let foreign = claims.iter().filter(|claim| *claim.by.namespace != *meta::namespace(new));
        for claim in foreign {
            let raise = |newest: &mut Time| *newest = claim.since.max(*newest);
            raise(at.entry(claim.host.key()).or_insert(claim.since));
            Host::wider_keys(claim.host.key()).for_each(|key| raise(below.entry(key).or_insert(claim.since)));
        }
        let created = meta::creation_timestamp(new).unwrap_or_default();
        let entry = |host: &Host| {
            let since = match &kept {
                Some((before, claimant)) if before.claimed.contains(host) => claimant.since(host),
                _ => {
                    let keys = std::iter::once(host.key()).chain(Host::wider_keys(host.key()));
                    let newest = *keys.filter_map(|key| at.get(key)).chain(below.get(host.key())).max()?;
                    if newest < created { created } else { now.max(newest + 1) }
                }
            };
            (since > created).then(|| format!("{host}={}", since.to_rfc3339_micro()))
        };
        let entries: Vec<String> =
            summary.claimed.iter().filter(|host| **host != Host::Any).filter_map(entry).collect();
        if !entries.is_empty() {
            meta::set_annotation(new, HOSTS_SINCE, &entries.join(","));
        } else if let Some(annotations) = meta::at_mut(new, "metadata.annotations").and_then(Tree::as_object_mut) {
            annotations.remove(HOSTS_SINCE);
        }
    }

    fn serves_class(&self, kind: Kind, tree: &Tree) -> bool {
        match kind {
            Kind::Ingress => IngressClasses::read(self.classes.values()).have(&Ingress::read(tree)),
            _ => self.gateways.has_class(meta::text(tree, "spec.gatewayClassName")),
        }
    }
}
