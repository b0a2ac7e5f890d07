//! The dates of an object's claims. With its creation time alone, editing an old object would take any port.

use super::{Claim, Claims, Usage};
use crate::Frontend;
use dhow_types::Time;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Written by admission for the claims that are later than their object: `TIME=lb:80 node:30080,TIME=ip:192.0.2.1:53/UDP`.
pub const PORTS_SINCE: &str = "dhow.dev/ports-since";

/// The parsed [`PORTS_SINCE`] of an object.
#[derive(Clone, Debug)]
pub struct Dates {
    created: Time,
    later: BTreeMap<String, Time>,
}

impl Dates {
    /// Reads an object's metadata.
    pub fn read(tree: &Value) -> Self {
        let metadata = &tree["metadata"];
        let groups = metadata["annotations"][PORTS_SINCE].as_str().unwrap_or("").split(',');
        let groups = groups.filter_map(|group| {
            let (time, names) = group.split_once('=')?;
            Some((Time::parse(time).ok()?, names))
        });
        Self {
            created: metadata["creationTimestamp"].as_str().and_then(|at| Time::parse(at).ok()).unwrap_or_default(),
            later: groups.flat_map(|(time, names)| names.split(' ').map(move |name| (name.to_owned(), time))).collect(),
        }
    }

    /// The date of a claim. The annotation can only postpone it.
    pub fn since(&self, usage: Usage, at: Frontend) -> Time {
        self.later.get(&name(usage, at)).map_or(self.created, |since| self.created.max(*since))
    }

    /// The value of [`PORTS_SINCE`] for these claims of the object, if it needs one.
    pub fn annotation(&self, claims: &[Claim]) -> Option<String> {
        let mut groups: BTreeMap<Time, BTreeSet<String>> = BTreeMap::new();
        for claim in claims.iter().filter(|claim| claim.since > self.created) {
            groups.entry(claim.since).or_default().insert(name(claim.usage, claim.at));
        }
        let groups = groups.into_iter().map(|(time, names)| (time.to_rfc3339_micro(), Vec::from_iter(names).join(" ")));
        let groups: Vec<String> = groups.map(|(time, names)| format!("{time}={names}")).collect();
        (!groups.is_empty()).then(|| groups.join(","))
    }

    /// Gives the claims that an object had before their old dates, and returns the indexes of the others.
    pub fn keep(old: &[Claim], new: &mut [Claim]) -> Vec<usize> {
        let kept: BTreeMap<String, Time> = old.iter().map(|one| (name(one.usage, one.at), one.since)).collect();
        let mut added = Vec::new();
        for (index, claim) in new.iter_mut().enumerate() {
            match kept.get(&name(claim.usage, claim.at)) {
                Some(since) => claim.since = *since,
                None => added.push(index),
            }
        }
        added
    }
}

impl Claims {
    /// A date for new claims that is later than those of all rivals, also with a clock that is behind.
    pub fn next_date(&self, added: impl Iterator<Item = Frontend>, now: Time) -> Time {
        let ports: BTreeSet<Frontend> = added.map(|at| Frontend { address: None, ..at }).collect();
        ports.into_iter().filter_map(|at| self.latest(at)).map(|latest| latest + 1).fold(now, Time::max)
    }
}

/// Identifies a claim within its object. Addresses that controllers assign are left out, because they come later.
fn name(usage: Usage, at: Frontend) -> String {
    let tag = match usage {
        Usage::NodePort => "node",
        Usage::HealthCheck => "health",
        Usage::LoadBalancer => "lb",
        Usage::PoolAddress => "pool",
        Usage::ExternalIp => "ip",
        Usage::HttpListener => "http",
        Usage::TlsListener => "tls",
        Usage::RawListener => "raw",
        Usage::HostPort => "host",
    };
    format!("{tag}:{}", Frontend { address: at.address.filter(|_| usage == Usage::ExternalIp), ..at })
}
