//! Merges the routes of all objects into one table.

use crate::frontend::Place;
use crate::owners::Usage;
use crate::{Canary, Claim, Draft, Frontend, Host, Listener, ObjectName, Owners, Rule, Table, Upstream};
use dhow_types::ColdSort as _;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Takes drafts in any order.
#[derive(Debug, Default)]
pub struct Builder {
    drafts: Vec<(Place, Draft)>,
    /// By port, namespace, host and path: a canary only joins a route of its own namespace.
    canaries: BTreeMap<(Place, Arc<str>, Claim), Vec<Canary<Upstream>>>,
    streams: Vec<(Frontend, Draft)>,
    listeners: BTreeMap<Frontend, Listener>,
    owners: Arc<Owners>,
}

/// A route that another object has already.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Clash {
    /// Whose route does not count.
    pub loser: ObjectName,
    /// Whose route does.
    pub winner: ObjectName,
    /// For which host.
    pub host: Host,
    /// For which path.
    pub path: String,
}

impl Builder {
    /// Starts a table whose hosts have these owners.
    pub fn new(owners: Arc<Owners>) -> Self {
        Self { owners, ..Self::default() }
    }

    /// Opens a port.
    pub fn listen(&mut self, port: Frontend, is_tls: bool) -> &mut Listener {
        let listener = self.listeners.entry(port).or_default();
        listener.is_tls = is_tls;
        listener
    }

    /// Adds a route behind some ports. One with canaries and no backends is for the route of the same host and path.
    pub fn add(&mut self, ports: &[u16], draft: &Draft) {
        ports.iter().for_each(|port| self.add_at(Place::Port(Frontend::tcp(*port)), draft.clone()));
    }

    pub(crate) fn add_at(&mut self, place: Place, draft: Draft) {
        if self.owners.check(&draft.host, draft.user(), Usage::Path).is_err() {
            return;
        }
        if draft.rule.backends.is_empty() && !draft.rule.canaries.is_empty() {
            let key = (place, draft.rule.origin.namespace.clone(), Claim::of(&draft));
            self.canaries.entry(key).or_default().extend(draft.rule.canaries);
        } else {
            self.drafts.push((place, draft));
        }
    }

    /// Adds a route for whole connections behind a port.
    pub(crate) fn add_stream(&mut self, port: Frontend, draft: Draft) {
        self.streams.push((port, draft));
    }

    /// The table, and the routes that others have already.
    pub fn build(self) -> (Table, Vec<Clash>) {
        let Builder { mut drafts, mut canaries, mut streams, listeners, owners } = self;
        // A route that is attached to an open and a guarded listener for the same host is guarded.
        let age = |Draft { is_default, created, rule, .. }: &Draft| {
            (
                *is_default,
                *created,
                rule.origin.clone(),
                rule.policy.refusal.is_none() && rule.policy.client_check.is_none(),
            )
        };
        drafts.cold_sort_by_cached_key(|(_, draft)| age(draft));
        streams.cold_sort_by_cached_key(|(_, draft)| age(draft));
        let mut table = Table { listeners, ..Table::default() };
        let mut places: BTreeMap<Upstream, usize> = BTreeMap::new();
        let mut place = |upstream: Upstream| {
            let next = places.len();
            *places.entry(upstream).or_insert(next)
        };
        let mut clashes = BTreeSet::new();
        let mut winners: BTreeMap<(Place, Claim), ObjectName> = BTreeMap::new();
        for (port, mut draft) in drafts {
            let claim = Claim::of(&draft);
            let origin = draft.rule.origin.clone();
            // Routes of different listeners do not hide each other. Of equal ones, the lookup takes the oldest.
            if draft.rule.conditions.is_empty() && draft.gateway.is_none() {
                let key = (port.clone(), claim.clone());
                if let Some(winner) = winners.get(&key) {
                    // Within one object, or for a default, the first is meant.
                    if origin != *winner && !draft.is_default {
                        let winner = winner.clone();
                        let Claim { host, path } = claim;
                        clashes.insert(Clash { loser: origin, winner, host, path: path.1 });
                    }
                    continue;
                }
                winners.insert(key, origin.clone());
                draft
                    .rule
                    .canaries
                    .extend(canaries.remove(&(port.clone(), origin.namespace, claim)).unwrap_or_default());
            }
            let rule = Arc::new(placed(draft.rule, &mut place));
            let listener = match port {
                Place::Port(frontend) => table.listeners.entry(frontend).or_default(),
                Place::Service(scope) => table.mesh.entry(scope).or_default(),
            };
            listener.insert(&draft.host, draft.one_label, draft.gateway, rule);
        }
        for (port, draft) in streams {
            let rule = Arc::new(placed(draft.rule, &mut place));
            table.listeners.entry(port).or_default().streams().insert(
                &draft.host,
                draft.one_label,
                draft.gateway,
                rule,
            );
        }
        table.listeners.values_mut().for_each(|listener| listener.owners = owners.clone());
        let mut upstreams: Vec<(usize, Upstream)> = places.into_iter().map(|(upstream, at)| (at, upstream)).collect();
        upstreams.sort_unstable_by_key(|(at, _)| *at);
        table.upstreams = upstreams.into_iter().map(|(_, upstream)| upstream).collect();
        (table, clashes.into_iter().collect())
    }
}

fn placed(rule: Rule<Upstream>, place: &mut impl FnMut(Upstream) -> usize) -> Rule {
    let Rule { origin, path, conditions, policy, backends, canaries, mirrors, missing, affinity } = rule;
    let canary = |canary: Canary<Upstream>, place: &mut _| {
        let Canary { backend, header, cookie, total } = canary;
        Canary { backend: backend.placed(place), header, cookie, total }
    };
    Rule {
        backends: backends.into_iter().map(|backend| backend.placed(place)).collect(),
        canaries: canaries.into_iter().map(|one| canary(one, place)).collect(),
        mirrors: mirrors.into_iter().map(|backend| backend.placed(place)).collect(),
        origin,
        path,
        conditions,
        policy,
        missing,
        affinity,
    }
}
