//! Finds control nodes whose addresses have changed, when there is no quorum that could record the new ones.
//!
//! The candidates come from a member's DNS names, and from the members that are linked or that `--join` names. They need
//! not be trusted, because a link verifies the member's key.

use crate::membership::Membership;
use crate::membership::member::Member;
use crate::membership::members::client_at;
use dhow_outbound::Resolver;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Interval between searches for members without a link.
const SEARCH_EVERY: Duration = Duration::from_secs(2);

/// Timeout of a DNS lookup or a request.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum candidates for one member. All of them are dialed.
const CANDIDATES_MAX: usize = 8;

/// Searches until told to stop.
pub(crate) async fn search(membership: Arc<Membership>) {
    let searching = async {
        let mut members = membership.members.subscribe();
        loop {
            search_once(&membership).await;
            if membership.members.borrow().len() < 2 {
                let _changed = members.changed().await;
            }
            tokio::time::sleep(SEARCH_EVERY).await;
        }
    };
    membership.store.background_stop.or(searching).await;
}

async fn search_once(membership: &Membership) {
    let all = membership.known_members();
    let leader = membership.store.role.borrow().leader;
    // Followers have no link to each other unless they have had an election.
    let is_needed = |member: &Member| leader.is_none() || leader == Some(member.id) || membership.store.is_leader();
    let mut missing = membership.others();
    missing.retain(|member| is_needed(member) && !membership.links.is_linked(member.id));
    if missing.is_empty() {
        return;
    }
    // The only member that both the leader and a follower have found may be another follower.
    let linked = membership.links.linked().into_iter().map(|(_, address)| format!("https://{address}"));
    let urls: BTreeSet<String> = linked.chain(membership.join_url.clone()).collect();
    let reports = join_all(urls.into_iter().map(|url| reported_addresses(membership, url))).await;
    let searches = missing.iter().map(async |member| {
        let reported: BTreeSet<_> = reports.iter().flatten().filter_map(|report| report.get(&member.id)).collect();
        let mut candidates: Vec<SocketAddr> = reported.into_iter().copied().collect();
        for name in own_names(member, &all) {
            let found = tokio::time::timeout(TIMEOUT, Resolver::system().addresses(name)).await;
            candidates
                .extend(found.into_iter().flatten().flatten().map(|ip| SocketAddr::new(ip, member.address.port())));
        }
        candidates.truncate(CANDIDATES_MAX);
        membership.links.set_candidates(member.id, candidates);
    });
    join_all(searches).await;
}

/// The DNS names that only this member has. A shared one is a load balancer's.
fn own_names<'a>(member: &'a Member, all: &'a [Member]) -> impl Iterator<Item = &'a str> {
    let is_shared = |name: &&String| all.iter().any(|other| other.id != member.id && other.names.contains(name));
    let is_dns = |name: &&String| name.parse::<IpAddr>().is_err() && !name.starts_with('*');
    member.names.iter().filter(is_dns).filter(move |name| !is_shared(name)).map(String::as_str)
}

async fn reported_addresses(membership: &Membership, url: String) -> Option<BTreeMap<u64, SocketAddr>> {
    let client = client_at(membership, url).ok()?;
    let records = tokio::time::timeout(TIMEOUT, client.get("/dhow/v1/members/records")).await.ok()?.ok()?;
    let addresses: Vec<(u64, SocketAddr)> = serde_json::from_value(records["addresses"].clone()).ok()?;
    Some(addresses.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_members_own_dns_names_are_looked_up() {
        let member = |id: u64, names: &[&str]| Member {
            names: names.iter().map(ToString::to_string).collect(),
            ..Member::new(id, "m", "192.0.2.1:6443".parse().unwrap())
        };
        let all = [member(1, &["api.test", "one.test", "*.one.test", "192.0.2.9"]), member(2, &["api.test"])];
        assert_eq!(own_names(&all[0], &all).collect::<Vec<_>>(), ["one.test"]);
    }
}
