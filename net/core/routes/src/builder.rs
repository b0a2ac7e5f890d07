//! Merges the routes of all objects into one table.

use crate::{Canary, Draft, Host, Listener, ObjectName, Rule, Table, Upstream};
use dhow_types::Time;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Takes drafts in any order.
#[derive(Debug, Default)]
pub struct Builder {
    drafts: Vec<(u16, Draft)>,
    canaries: Vec<(u16, Draft)>,
    streams: Vec<(u16, Draft)>,
    listeners: BTreeMap<u16, Listener>,
}

/// A route that another object has already.
#[derive(Clone, Debug, PartialEq, Eq)]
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
    /// Opens a port.
    pub fn listen(&mut self, port: u16, is_tls: bool) -> &mut Listener {
        let listener = self.listeners.entry(port).or_default();
        listener.is_tls = is_tls;
        listener
    }

    /// Adds a route behind some ports. One with canaries and no backends is for the route of the same host and path.
    pub fn add(&mut self, ports: &[u16], draft: &Draft) {
        let is_canary = draft.rule.backends.is_empty() && !draft.rule.canaries.is_empty();
        let list = if is_canary { &mut self.canaries } else { &mut self.drafts };
        list.extend(ports.iter().map(|port| (*port, draft.clone())));
    }

    /// Adds a route for whole connections behind a port.
    pub fn add_stream(&mut self, port: u16, draft: &Draft) {
        self.streams.push((port, draft.clone()));
    }

    /// The table, and the routes that others have already.
    pub fn build(self) -> (Table, Vec<Clash>) {
        let Builder { mut drafts, canaries, mut streams, listeners } = self;
        let age = |(_, draft): &(u16, Draft)| -> (bool, Time, ObjectName) {
            (draft.is_default, draft.created, draft.rule.origin.clone())
        };
        drafts.sort_by_cached_key(age);
        streams.sort_by_cached_key(age);
        let mut table = Table { listeners, ..Table::default() };
        let mut places: BTreeMap<Upstream, usize> = BTreeMap::new();
        let mut place = |upstream: Upstream| {
            let next = places.len();
            *places.entry(upstream).or_insert(next)
        };
        let mut clashes: Vec<Clash> = Vec::new();
        let mut owners: BTreeMap<(u16, Host, String), ObjectName> = BTreeMap::new();
        for (port, mut draft) in drafts {
            if draft.rule.conditions.is_empty() {
                let kind = std::mem::discriminant(&draft.rule.path);
                let key = (port, draft.host.clone(), format!("{kind:?} {}", draft.rule.path.text()));
                let origin = draft.rule.origin.clone();
                if let Some(winner) = owners.insert(key.clone(), origin.clone()) {
                    owners.insert(key, winner.clone());
                    let path = draft.rule.path.text().to_owned();
                    let clash = Clash { loser: origin, winner, host: draft.host, path };
                    // Within one object, or for a default, the first is meant; and once is enough for all ports.
                    if clash.loser != clash.winner && !draft.is_default && !clashes.contains(&clash) {
                        clashes.push(clash);
                    }
                    continue;
                }
            }
            for (_, canary) in canaries.iter().filter(|(other, canary)| {
                *other == port && canary.host == draft.host && canary.rule.path.is_same(&draft.rule.path)
            }) {
                draft.rule.canaries.extend(canary.rule.canaries.iter().cloned());
            }
            let rule = Arc::new(placed(draft.rule, &mut place));
            table.listeners.entry(port).or_default().insert(&draft.host, draft.one_label, rule);
        }
        for (port, draft) in streams {
            let rule = Arc::new(placed(draft.rule, &mut place));
            table.listeners.entry(port).or_default().streams().insert(&draft.host, draft.one_label, rule);
        }
        let mut upstreams: Vec<(usize, Upstream)> = places.into_iter().map(|(upstream, at)| (at, upstream)).collect();
        upstreams.sort_unstable_by_key(|(at, _)| *at);
        table.upstreams = upstreams.into_iter().map(|(_, upstream)| upstream).collect();
        (table, clashes)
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
