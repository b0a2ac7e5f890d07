//! Keeps this control node's list of members and its own record up to date, and detects its removal.

use crate::membership::member::{self, Member};
use crate::membership::{Membership, admit};
use dhow_state::{Expect, Op, Txn};
use dhow_store::{Role, WriteError};
use dhow_types::Chain;
use std::sync::Arc;
use std::time::Duration;
use tracing::{debug, error};

/// Interval at which this member compares its own record with the state when nothing changes.
const RECHECK_EVERY: Duration = Duration::from_secs(3600);

/// The rest before members are read anew, when the watch has ended or, on a witness, when they were asked for.
const FOLLOW_REST: Duration = Duration::from_secs(1);

/// How often a witness, which holds no objects, asks another member for the list if the membership is unchanged.
const WITNESS_ASKS_EVERY: Duration = Duration::from_secs(60);

const SAVING: &str = "saving the list of control nodes";

/// Says it once, and aloud, when this member is none any more.
pub(crate) async fn log_removal(membership: Arc<Membership>) {
    if membership.store.background_stop.or(until_removed(&membership)).await.is_some() {
        error!(
            name = membership.member.name,
            "this control node was removed from its cluster: {}",
            member::AFTER_REMOVAL
        );
    }
}

/// Waits until this member knows that it is none any more.
pub(crate) async fn until_removed(membership: &Membership) {
    if membership.store.role.clone().wait_for(|now| now.role == Role::Removed).await.is_err() {
        // Its store has ended, so that nothing will be known any more.
        std::future::pending().await
    }
}

/// Follows who the members are, on every member: where the others listen, and that this one's own record is true.
pub(crate) async fn follow_members(membership: Arc<Membership>) {
    let stop = membership.store.background_stop.clone();
    stop.or(async {
        loop {
            if membership.member.witness {
                ask_members(&membership).await;
            } else {
                watch_members(&membership).await;
            }
            tokio::time::sleep(FOLLOW_REST).await;
        }
    })
    .await;
}

async fn watch_members(membership: &Membership) {
    let filter = dhow_store::Filter::new(member::MEMBERS, None);
    let Ok(mut watch) = membership.store.replica.watch(filter, dhow_store::From::Now) else { return };
    loop {
        membership.links.add_removed(member::removed(&membership.store.replica.state()));
        take_members(membership, member::all(&membership.store.replica.state()));
        // A record of this member that is not true is tried again as long as it takes.
        let wait = match update_own_record(membership).await {
            Ok(()) => RECHECK_EVERY,
            Err(error) => {
                debug!(%error, "updating this control node's member record failed; retrying");
                FOLLOW_REST
            }
        };
        tokio::select! {
            item = watch.next() => if !matches!(item, Some(dhow_store::WatchItem::Changes(_) | dhow_store::WatchItem::Progress(_))) { return },
            () = tokio::time::sleep(wait) => {}
            () = membership.store.health.duties.until_retry(SAVING) => {}
        }
    }
}

async fn ask_members(membership: &Membership) {
    // The recorded addresses may all be out of date.
    let linked = membership.links.linked().into_iter().map(|(_, address)| format!("https://{address}"));
    for url in linked.chain(membership.others().iter().map(Member::url)) {
        let Ok(client) = crate::membership::members::client_at(membership, url) else { continue };
        let asked = tokio::time::timeout(FOLLOW_REST * 5, client.get("/dhow/v1/members/records")).await;
        let Ok(Ok(answer)) = asked else { continue };
        if let Ok(members) = serde_json::from_value(answer["members"].clone()) {
            membership.links.add_removed(serde_json::from_value(answer["removed"].clone()).unwrap_or_default());
            take_members(membership, members);
            if let Ok(record) = serde_json::from_value(answer["ca"].clone()) {
                let adopted = crate::membership::rotation::adopt(membership, record);
                let adopted = adopted.map_err(|error| Chain(&error).to_string());
                membership.store.health.duties.report(crate::membership::rotation::ADOPTING, adopted);
            }
            // Elapsed or changed: either way it is time to ask again.
            let _changed = tokio::time::timeout(WITNESS_ASKS_EVERY, until_members_differ(membership)).await;
            return;
        }
    }
}

/// Waits until consensus has other members than the list that is known here.
async fn until_members_differ(membership: &Membership) {
    let known: Vec<u64> = membership.known_members().iter().map(|member| member.id).collect();
    while membership.store.replica.status().await.is_ok_and(|status| status.members.ids() == known) {
        tokio::time::sleep(FOLLOW_REST).await;
    }
}

fn take_members(membership: &Membership, members: Vec<Member>) {
    // A member that has nothing yet knows more from its file than from its state.
    if members.is_empty() || !members.iter().any(|member| member.id == membership.member.id) {
        return;
    }
    membership.links.set_members(&members);
    let changed = membership.members.send_if_modified(|known| {
        let changed = *known != members;
        known.clone_from(&members);
        changed
    });
    if changed || membership.store.health.duties.has_failed(SAVING) {
        let saved = membership.save_members(members).map_err(|error| Chain(&error).to_string());
        membership.store.health.duties.report(SAVING, saved);
    }
}

/// Writes this member's record if it says something else than what is so: it may have come back at another address, or
/// as another version.
async fn update_own_record(membership: &Membership) -> Result<(), WriteError> {
    let found = {
        let state = membership.store.replica.state();
        state.get(&membership.member.key()).and_then(|object| Some((member::read(object)?, object.revision)))
    };
    let Some((recorded, revision)) = found else { return Ok(()) };
    if recorded == membership.member {
        return Ok(());
    }
    let mut ops = vec![membership.member.put(Expect::At(revision))];
    let old = recorded.claims();
    let new = membership.member.claims();
    for given_back in old.iter().filter(|what| !new.contains(what)) {
        let key = dhow_gate::write::claims::claim_key(given_back);
        let claim = membership.store.replica.state().get(&key).cloned();
        if let Some(claim) = claim.filter(|claim| admit::is_held_by(&claim.tree(), &membership.member)) {
            ops.push(Op::Delete { key, expect: Expect::At(claim.revision), last: None });
        }
    }
    let holder = membership.member.id.to_string();
    let taken = new.iter().filter(|what| !old.contains(what));
    // Members may have swapped addresses. This one listens there, whichever member's record still names it.
    ops.extend(taken.map(|what| match dhow_gate::write::claims::claim(what, &holder) {
        Op::Put { key, value, expires, .. } => Op::Put { key, value, expires, expect: Expect::Any },
        other => other,
    }));
    membership.store.replica.write(Txn { ops }).await.map(drop)
}
