//! Detects that this control node cannot serve: it gets no changes from a leader, or its clock is wrong.

use crate::membership::Membership;
use dhow_store::WriteError;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{debug, warn};

/// Interval between health checks in a cluster of several members.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The same for a single member, which checks only its clock.
const CHECK_ALONE_EVERY: Duration = Duration::from_secs(5);

/// The same during an outage, so that watches are accepted again soon after it.
const CHECK_OUTAGE_EVERY: Duration = Duration::from_millis(200);

/// Time without contact that counts as an outage: an election takes up to two seconds.
const STALE_AFTER: Duration = Duration::from_secs(3);

pub(crate) const NO_QUORUM: &str = "this control node cannot reach a majority of the control nodes";

/// Keeps the store's outage up to date, until told to stop.
pub(crate) async fn monitor(membership: Arc<Membership>) {
    let store = &membership.store;
    let monitoring = async {
        let mut current_at = Instant::now();
        let mut leader = store.role.borrow().leader;
        let mut clock = (None, false);
        loop {
            let is_alone = membership.members.borrow().len() < 2;
            let lag = if is_alone || membership.member.witness { None } else { lag(&membership).await };
            if lag.is_none() {
                current_at = Instant::now();
            }
            let fault = store.clock.fault();
            let new_clock = (store.clock.last_step(), fault.is_some());
            if std::mem::replace(&mut clock, new_clock) != new_clock {
                store.health.clock_changed.send_replace(());
            }
            if fault.is_some() && !is_alone && store.is_leader() {
                let handed_over = store.replica.transfer_leadership(None).await;
                debug!(?handed_over, "stepping down because of the clock");
            }
            // An outage, also that of a start without a quorum, lasts until a check passes.
            let was_out = store.health.outage.borrow().is_some();
            let outage = fault.or(lag.filter(|_| was_out || current_at.elapsed() >= STALE_AFTER));
            let is_out = outage.is_some();
            set_outage(&membership, outage);
            leader = log_leader_change(&membership, leader);
            let pause = if is_out {
                CHECK_OUTAGE_EVERY
            } else if is_alone {
                CHECK_ALONE_EVERY
            } else {
                CHECK_EVERY
            };
            tokio::time::sleep(pause).await;
        }
    };
    store.background_stop.or(monitoring).await;
}

/// The reason, if this member cannot catch up with the leader now.
async fn lag(membership: &Membership) -> Option<String> {
    match tokio::time::timeout(STALE_AFTER, membership.store.replica.barrier()).await {
        Ok(Ok(_)) => None,
        Ok(Err(error @ WriteError::Unavailable(_))) => Some(error.to_string()),
        Ok(Err(_)) | Err(_) => Some(NO_QUORUM.to_owned()),
    }
}

fn set_outage(membership: &Membership, outage: Option<String>) {
    membership.store.health.outage.send_if_modified(|known| {
        let has_changed = known.is_some() != outage.is_some();
        match &outage {
            Some(why) if has_changed => warn!(why, "this control node is out of service, and has ended its watches"),
            None if has_changed => warn!("this control node is back in service"),
            _ => {}
        }
        *known = outage;
        has_changed
    });
}

/// Returns the latest known leader.
fn log_leader_change(membership: &Membership, before: Option<u64>) -> Option<u64> {
    let now = membership.store.role.borrow().leader;
    if let (Some(before), Some(now)) = (before, now)
        && before != now
    {
        let name = membership.known_members().into_iter().find(|member| member.id == now).map(|member| member.name);
        warn!(leader = name, "the control nodes have a new leader");
    }
    now.or(before)
}
