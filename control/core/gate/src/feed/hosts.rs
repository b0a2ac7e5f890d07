//! Selects the routing objects of other namespaces that decide who may serve the hosts of a site.
//!
//! An object that names the same host as one of the site's is sent whole, because its paths and guards take precedence
//! as everywhere. Of one whose hosts only overlap through a wildcard, the [claim](trim::claim) is enough to find their
//! owner.

use std::collections::{BTreeMap, BTreeSet};

use dhow_api::feed::Line;
use dhow_api::{Tree, meta};
use dhow_routes::gateway::RouteKind;
use dhow_routes::{Host, Ingress, Kind, Summary};
use dhow_state::Key;

use super::view::View;
use super::{Catalog, Entry, NAMESPACES, remove_from, trim};

/// A host name written backwards, so that the names below a wildcard begin with it. Empty for all hosts.
type Reversed = String;

/// The use that an Ingress, Gateway, ListenerSet or route makes of hosts.
pub(super) struct HostUse {
    hosts: BTreeSet<Reversed>,
    /// True if it receives the requests for the names below its wildcards. A listener leaves them to routes.
    has_rules: bool,
    /// The Gateways and ListenerSets on which its claims depend.
    parents: Vec<Key>,
    claim: Line,
}

impl HostUse {
    /// Reads a trimmed object. Returns `None` if it serves no hosts.
    pub(super) fn read(key: &Key, tree: &Tree) -> Option<Self> {
        let kind = Kind::ALL.into_iter().find(|kind| kind.stored() == *key.resource)?;
        let references = meta::list(tree, "spec.parentRefs").iter().chain(meta::at(tree, "spec.parentRef"));
        let parents: Vec<Key> = references.filter_map(|reference| parent(&key.namespace, reference)).collect();
        let hosts = match kind {
            Kind::Ingress => {
                let Ingress { hosts, drafts, .. } = Ingress::read(tree);
                hosts.iter().chain(drafts.iter().map(|draft| &draft.host)).map(reversed).collect()
            }
            Kind::Gateway | Kind::ListenerSet | Kind::Route(RouteKind::Http | RouteKind::Grpc | RouteKind::Tls)
                if kind == Kind::Gateway || !parents.is_empty() =>
            {
                Summary::read(kind, tree).hosts.iter().map(reversed).collect()
            }
            _ => return None,
        };
        let has_rules = !matches!(kind, Kind::Gateway | Kind::ListenerSet);
        Some(Self { hosts, has_rules, parents, claim: trim::claim(kind, tree) })
    }

    fn named(&self) -> impl Iterator<Item = &Reversed> {
        self.hosts.iter().filter(|host| !host.is_empty())
    }
}

fn parent(namespace: &str, reference: &Tree) -> Option<Key> {
    let kind = match meta::text(reference, "kind") {
        "" | "Gateway" => Kind::Gateway,
        "ListenerSet" => Kind::ListenerSet,
        _ => return None,
    };
    let namespace = Some(meta::text(reference, "namespace")).filter(|other| !other.is_empty()).unwrap_or(namespace);
    Some(Key::new(kind.stored(), namespace, meta::text(reference, "name")))
}

fn reversed(host: &Host) -> Reversed {
    match host {
        Host::Exact(text) | Host::Suffix(text) => text.chars().rev().collect(),
        Host::Any => Reversed::new(),
    }
}

/// Returns the wildcards that cover a host, including the host itself if it is one.
fn wildcards_of(host: &str) -> impl Iterator<Item = &str> {
    host.match_indices('.').map(|(at, _)| &host[..=at])
}

/// The objects that name each host.
#[derive(Default)]
pub(super) struct HostIndex(BTreeMap<Reversed, BTreeSet<Key>>);

impl HostIndex {
    pub(super) fn replace(&mut self, key: &Key, old: Option<&HostUse>, new: Option<&HostUse>) {
        for host in old.into_iter().flat_map(HostUse::named) {
            remove_from(&mut self.0, host, |keys| keys.remove(key) && keys.is_empty());
        }
        for host in new.into_iter().flat_map(HostUse::named) {
            self.0.entry(host.clone()).or_default().insert(key.clone());
        }
    }

    fn at<'a>(&'a self, host: &str) -> impl Iterator<Item = &'a Key> + use<'a> {
        self.0.get(host).into_iter().flatten()
    }

    fn below<'a>(&'a self, wildcard: &'a Reversed) -> impl Iterator<Item = &'a Key> {
        let hosts = self.0.range(wildcard.clone()..).take_while(move |(host, _)| host.starts_with(wildcard.as_str()));
        hosts.flat_map(|(_, keys)| keys)
    }
}

/// The hosts and the objects of other namespaces that a site's routing depends on.
#[derive(Default)]
pub(super) struct Dependencies {
    /// The hosts that the site serves, and the wildcards above them.
    hosts: BTreeSet<Reversed>,
    /// The wildcards whose requests the site's rules receive.
    wildcards: BTreeSet<Reversed>,
    /// Includes parents that do not exist.
    objects: BTreeSet<Key>,
}

impl Dependencies {
    /// Returns whether a change of an object matters.
    pub(super) fn include(&self, key: &Key, new: Option<&HostUse>) -> bool {
        let is_covered = |host: &str| wildcards_of(host).chain([""]).any(|wider| self.wildcards.contains(wider));
        let mut hosts = new.into_iter().flat_map(HostUse::named);
        self.objects.contains(key) || hosts.any(|host| self.hosts.contains(host) || is_covered(host))
    }
}

impl Catalog {
    /// Returns the objects outside a view's namespaces that its routing depends on, with their Namespaces.
    pub(super) fn foreign_routes(&self, view: &View) -> (Dependencies, Vec<Line>) {
        let is_foreign = |key: &&Key| !view.has_namespace(&key.namespace);
        let host_use = |key: &Key| Entry::host_use(self.objects.get(key));
        let own = view.scope.iter().filter(|(_, service)| service.is_empty()).flat_map(|id| self.routes(&id.0));
        let mut due: Vec<&HostUse> = own.filter_map(|entry| entry.host_use.as_deref()).collect();
        let mut found = Dependencies::default();
        let mut served = BTreeSet::new();
        let mut whole = BTreeSet::new();
        let mut claims = BTreeSet::new();
        while let Some(object) = due.pop() {
            for host in &object.hosts {
                let is_wildcard = host.is_empty() || host.ends_with('.');
                if object.has_rules && is_wildcard && found.wildcards.insert(host.clone()) {
                    claims.extend(self.hosts.below(host));
                }
                if !served.insert(host) {
                    continue;
                }
                // The site serves these too, with all their hosts.
                due.extend(
                    self.hosts.at(host).filter(is_foreign).filter(|key| whole.insert(*key)).filter_map(host_use),
                );
                for wider in wildcards_of(host).chain([host.as_str()]) {
                    if found.hosts.insert(wider.to_owned()) {
                        claims.extend(self.hosts.at(wider));
                    }
                }
            }
        }
        let mut due: Vec<&Key> = claims.into_iter().collect();
        let mut lines = Vec::new();
        while let Some(key) = due.pop() {
            if !is_foreign(&key) || !found.objects.insert(key.clone()) {
                continue;
            }
            let Some((entry, object)) = self.objects.get(key).zip(host_use(key)) else { continue };
            lines.push(if whole.contains(key) { entry.line.clone() } else { object.claim.clone() });
            lines.extend(self.line(NAMESPACES, "", &key.namespace));
            due.extend(&object.parents);
        }
        (found, lines)
    }
}
