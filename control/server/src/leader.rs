//! The leader's duties besides the controllers: it creates the objects that every cluster has, promotes learners that
//! have caught up, publishes the addresses of the API, and reports lost members.

mod alarms;
pub(crate) mod bootstrap;
mod conditions;
mod definitions;
mod ranges;

use crate::access::Access;
use crate::admission::Admission;
use crate::aggregation::{self, Aggregation};
use crate::membership::member::Member;
use crate::membership::members::{self, LAG_MAX};
use crate::membership::{Membership, admit};
use crate::store::Store;
use crate::streams::Streams;
use dhow_store::{MemberChange, Status};
use dhow_types::Chain;
use std::sync::Arc;
use std::time::Duration;
use tracing::{debug, info};

/// How often learners are looked at while there are any.
const LEARNERS_EVERY: Duration = Duration::from_millis(250);

/// How often the others are looked at: who cannot be reached is no endpoint of the API until it can.
const OTHERS_EVERY: Duration = Duration::from_secs(5);

/// How often a member that is alone looks at itself; nothing changes there without an event.
const ALONE_EVERY: Duration = Duration::from_secs(3600);

/// How soon the Service that leads to the API is tried again if it cannot be made. The removal of another one, which is
/// most often what it waits for, is seen at once.
const SERVICE_AGAIN: Duration = Duration::from_secs(10);

/// The parts of the server that the leader's duties touch.
pub(crate) struct Leader {
    pub(crate) store: Arc<Store>,
    pub(crate) access: Arc<Access>,
    pub(crate) streams: Arc<Streams>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) aggregation: Arc<Aggregation>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) outer_services: Option<dhow_net_types::OuterServices>,
}

/// Leads whenever this member does, until told to stop. In the term `prepared`, the cluster's first objects are there
/// already.
pub(crate) async fn run(leader: Arc<Leader>, prepared: Option<u64>) {
    while leader.store.wait_until_leading().await {
        tokio::select! {
            () = leader.store.wait_until_deposed() => debug!("this control node is no longer the leader"),
            () = lead(&leader, prepared) => {}
        }
    }
}

async fn lead(leader: &Arc<Leader>, prepared: Option<u64>) {
    let term = leader.store.role.borrow().term;
    // What a former leader has acknowledged is looked at before anything is decided.
    while prepared != Some(term)
        && let Err(error) = prepare(leader).await
    {
        leader.store.health.note_failure("creating the cluster's default objects", error);
        tokio::time::sleep(LEARNERS_EVERY).await;
    }
    tokio::select! {
        () = keep_members(leader) => {}
        () = alarms::run(leader) => {}
        () = conditions::run(leader) => {}
        () = ranges::keep(leader) => {}
        () = keep_service(leader) => {}
        () = keep_authentication(leader) => {}
        () = aggregation::reconcile(&leader.aggregation) => {}
    }
}

async fn keep_members(leader: &Arc<Leader>) {
    let mut members = leader.membership.members.subscribe();
    let mut ca = leader.membership.certs.ca_changes();
    loop {
        let rest = match look(leader).await {
            Ok(rest) => rest,
            Err(error) => {
                debug!(error, "checking the members failed; retrying");
                LEARNERS_EVERY
            }
        };
        tokio::select! {
            changed = members.changed() => if changed.is_err() { return },
            // The endpoints name the CA.
            changed = ca.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(rest) => {}
        }
    }
}

/// Tells aggregated API servers of every change of the CA.
async fn keep_authentication(leader: &Leader) {
    let mut ca = leader.membership.certs.ca_changes();
    // It may have changed since this term's objects were created.
    if ca.borrow().record.generation > 0 {
        ca.mark_changed();
    }
    while ca.changed().await.is_ok() {
        while let Err(error) = bootstrap::publish_authentication(leader).await {
            leader.store.health.note_failure("publishing the CA for aggregated API servers", &error.message);
            tokio::time::sleep(SERVICE_AGAIN).await;
        }
    }
}

/// Sees to it that there is a Service that leads to the API: somebody may remove it, as `kubectl delete all --all`
/// does, and give its address to another one.
async fn keep_service(leader: &Leader) {
    // The watch begins first, so that no removal is missed.
    while let Ok(mut services) =
        leader.store.replica.watch(dhow_store::Filter::new("services", None), dhow_store::From::Now)
    {
        let fault = bootstrap::ensure_service(leader).await.err();
        let duty = "creating the Service `kubernetes`, by which Pods reach the API,";
        match &fault {
            Some(why) => leader.store.health.note_failure(duty, why),
            None => leader.store.health.duties.clear(duty),
        }
        let removal = async {
            while let Some(dhow_store::WatchItem::Changes(changes)) = services.next().await {
                if changes.iter().any(|change| change.new.is_none()) {
                    break;
                }
            }
        };
        tokio::select! {
            () = removal => {}
            () = tokio::time::sleep(SERVICE_AGAIN), if fault.is_some() => {}
        }
    }
}

async fn prepare(leader: &Arc<Leader>) -> Result<(), String> {
    leader.store.replica.barrier().await.map_err(|error| Chain(&error).to_string())?;
    bootstrap::ensure(leader).await.map_err(|error| error.message)
}

/// Does what there is to do about the members, and tells when to look again.
async fn look(leader: &Leader) -> Result<Duration, String> {
    let status = leader.store.replica.status().await.map_err(|error| Chain(&error).to_string())?;
    let members = leader.membership.known_members();
    bootstrap::publish(leader, &endpoints(leader, &status, &members)).await.map_err(|error| error.message)?;
    for progress in status.progress.iter().filter(|progress| !progress.voter && progress.active) {
        if status.last.index.saturating_sub(progress.matched) > LAG_MAX {
            continue;
        }
        match leader.store.replica.change_members(vec![MemberChange::Promote(progress.member)]).await {
            Ok(_) => {
                info!(member = progress.member, "promoted a control node that has caught up to voter");
                admit::delete_used_tokens(&leader.membership, progress.member).await;
            }
            Err(error) => debug!(member = progress.member, %error, "promoting a learner failed"),
        }
    }
    let known = |id: &u64| status.members.voters.contains(id) || status.members.learners.contains(id);
    if !members.iter().all(|member| known(&member.id)) {
        members::remove_orphans(&leader.membership).await.map_err(|error| error.message)?;
    }
    // As of the status: who has just been let vote is looked at once more, and is an endpoint then.
    let all_vote = members.iter().all(|member| status.members.voters.contains(&member.id));
    Ok(match (all_vote, members.len()) {
        (false, _) => LEARNERS_EVERY,
        (true, 0 | 1) => ALONE_EVERY,
        (true, _) => OTHERS_EVERY,
    })
}

/// The members that serve the API, and whether each can be reached.
fn endpoints(leader: &Leader, status: &Status, members: &[Member]) -> Vec<(Member, bool)> {
    let serving = members.iter().filter(|member| !member.witness && status.members.voters.contains(&member.id));
    let reachable = |id: u64| {
        id == leader.membership.member.id
            || status.progress.iter().any(|progress| progress.member == id && progress.active)
    };
    serving.map(|member| (member.clone(), reachable(member.id))).collect()
}
