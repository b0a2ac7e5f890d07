//! The bottom layer: the replica, this member's role in consensus, linearizable reads and the write loop.

pub(crate) mod cache;
pub(crate) mod expiry;
pub(crate) mod health;
pub(crate) mod peers;
mod turns;
mod view;
mod write;

pub(crate) use write::{CompletedWrite, ResponseObject, WriteHooks};

use crate::clock::ClockMonitor;
use cache::Cache;
use dhow_api::kinds::Kinds;
use dhow_api::status::ApiError;
use dhow_gate::aggregation::Remotes;
use dhow_gate::options::At;
use dhow_gate::policies::Policies;
use dhow_gate::webhook::Webhooks;
use dhow_gate::write::ServiceRanges;
use dhow_state::{Applied, Prepared, Txn};
use dhow_store::{Replica, Role, RoleStatus, WriteError};
use dhow_tasks::{Shares, Stop, Tasks};
use dhow_types::Revision;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use view::{CachedPolicy, Indexes, PodHints, ReplicaView};

/// The resource of what the cluster as a whole has: who it is, and the key of its CA.
pub(crate) const CLUSTERS: &str = "clusters.dhow.dev";

/// How long a request waits for a leader in all, before its client is told to try again: an election takes a second, a
/// busy machine makes it two, and whoever waits for longer waits for a majority that is not there. Clients try a 503
/// again by themselves. What consensus has taken on by then may use up its own patience of two seconds.
pub(crate) const LEADER_WAIT: Duration = Duration::from_secs(3);

/// The rest between two attempts while there is a leader that does not answer.
const LEADER_REST: Duration = Duration::from_millis(50);

/// Open watches: about twice what 5,000 agents need.
const WATCHES_MAX: usize = 200_000;
/// Those of one caller. Each adds to the work of the replica's thread for every change that it matches.
const CALLER_WATCHES_MAX: usize = 10_000;

/// The replicated state, and the caches that are derived from it alone.
pub(crate) struct Store {
    pub(crate) replica: Replica,
    /// This member's role in consensus.
    pub(crate) role: watch::Receiver<RoleStatus>,
    pub(crate) services: ServiceRanges,
    /// The size of the pool that stored objects share.
    pub(crate) bytes_max: usize,
    policy: CachedPolicy,
    hints: PodHints,
    indexes: Indexes,
    pub(crate) trimmed_nodes: peers::TrimmedNodes,
    turns: turns::Turns,
    /// The registered admission webhooks.
    pub(crate) webhooks: Cache<Webhooks>,
    /// The bound admission policies.
    pub(crate) policies: Cache<Policies>,
    /// The aggregated API servers.
    pub(crate) remotes: Cache<Remotes>,
    pub(crate) clock: ClockMonitor,
    pub(crate) health: health::Health,
    /// The places of open watches.
    pub(crate) watches: Shares,
    /// Ends watches and streams.
    pub(crate) stop: Stop,
    /// Ends the controllers and other background tasks, after the last request.
    pub(crate) background_stop: Stop,
}

impl Store {
    pub(crate) fn new(
        replica: Replica,
        services: ServiceRanges,
        bytes_max: usize,
        clock: ClockMonitor,
        (requests, background): (&Tasks, &Tasks),
    ) -> Store {
        Store {
            role: replica.role(),
            replica,
            services,
            bytes_max,
            policy: CachedPolicy::default(),
            hints: PodHints::default(),
            indexes: Indexes::default(),
            trimmed_nodes: peers::TrimmedNodes::default(),
            turns: turns::Turns::default(),
            webhooks: Cache::default(),
            policies: Cache::default(),
            remotes: Cache::default(),
            clock,
            health: health::Health::new(background.duties().clone()),
            watches: Shares::capped(WATCHES_MAX, CALLER_WATCHES_MAX),
            stop: requests.stop_token(),
            background_stop: background.stop_token(),
        }
    }

    /// The present state, looked at shortly for each question.
    pub(crate) fn view(&self) -> ReplicaView<'_> {
        ReplicaView { replica: &self.replica, policy: &self.policy, hints: &self.hints, indexes: &self.indexes }
    }

    /// The kinds that are served now.
    pub(crate) fn kinds(&self) -> Kinds {
        self.replica.state().kinds().clone()
    }

    /// Refuses to sign a certificate while the clock is in doubt.
    pub(crate) fn check_clock(&self) -> Result<(), ApiError> {
        self.clock
            .doubt()
            .map_or(Ok(()), |why| Err(ApiError::unavailable(format!("no certificate is signed: {why}")).at_once()))
    }

    pub(crate) fn is_leader(&self) -> bool {
        leads(&self.role.borrow())
    }

    /// Waits until somebody leads, but no longer than that.
    pub(crate) async fn wait_for_leader(&self, patience: Duration) {
        let mut role = self.role.clone();
        // Either way, who asks looks for itself.
        let _led = tokio::time::timeout(patience, role.wait_for(|now| now.leader.is_some())).await;
    }

    /// Waits until any member leads, and returns its term; `None` when the server stops instead.
    pub(crate) async fn wait_for_term(&self) -> Option<u64> {
        let mut role = self.role.clone();
        let led = self.background_stop.or(role.wait_for(|now| now.leader.is_some())).await?;
        led.ok().map(|now| now.term)
    }

    /// Waits until this member leads; `false` when the server stops instead.
    pub(crate) async fn wait_until_leading(&self) -> bool {
        let mut role = self.role.clone();
        self.background_stop.or(role.wait_for(leads)).await.is_some_and(|waited| waited.is_ok())
    }

    /// Waits until this member does not lead any more, or the server stops.
    pub(crate) async fn wait_until_deposed(&self) {
        let mut role = self.role.clone();
        // An error means that the store is closed.
        let _ended = self.background_stop.or(role.wait_for(|now| !leads(now))).await;
    }

    /// Waits until what is read here holds every write that was acknowledged by any member. While a leader is elected
    /// it waits; a read may be tried again as often as one likes.
    pub(crate) async fn barrier(&self) -> Result<Revision, ApiError> {
        let end = Instant::now() + LEADER_WAIT;
        loop {
            match self.replica.barrier().await {
                Err(WriteError::NoLeader | WriteError::Lost) => {
                    if !self.is_led_before(end).await {
                        return Err(write_error(WriteError::NoLeader));
                    }
                }
                ended => return ended.map_err(write_error),
            }
        }
    }

    /// Waits until the local state is as recent as a read requires. Only a read of the newest state, or of a revision that
    /// has not arrived here yet, needs a round trip to the leader.
    pub(crate) async fn catch_up(&self, at: At) -> Result<(), ApiError> {
        let enough = match at {
            At::Any => true,
            At::Newest => false,
            At::NotOlderThan(revision) | At::Exact(revision) => self.replica.state().revision() >= revision,
        };
        if !enough {
            self.barrier().await?;
        }
        Ok(())
    }

    /// Whether it is worth the while to try again what failed for want of a leader: somebody leads, in time. Nothing is
    /// tried without one, for consensus would wait for it beyond the end.
    async fn is_led_before(&self, end: Instant) -> bool {
        tokio::time::sleep(LEADER_REST).await;
        self.wait_for_leader(end.saturating_duration_since(Instant::now())).await;
        Instant::now() < end && self.role.borrow().leader.is_some()
    }

    /// Writes what no gate has to plan. While a leader is elected it waits.
    pub(crate) async fn write_raw(&self, txn: Txn) -> Result<Applied, ApiError> {
        let prepared = txn.prepare().map_err(|error| write_error(error.into()))?;
        self.try_write(&prepared, false).await.map_err(write_error)
    }

    async fn try_write(&self, prepared: &Prepared, lazy: bool) -> Result<Applied, WriteError> {
        let end = Instant::now() + LEADER_WAIT;
        loop {
            let written = self.replica.write_prepared(prepared.clone(), lazy).await;
            // Nothing was changed: it is as if it had not been tried.
            if !matches!(written, Err(WriteError::NoLeader)) || !self.is_led_before(end).await {
                return written;
            }
        }
    }
}

/// What a write that was not acknowledged means to the client.
pub(crate) fn write_error(error: WriteError) -> ApiError {
    match error {
        WriteError::TooLarge => ApiError::too_large(dhow_state::OBJECT_BYTES_MAX),
        WriteError::Unreadable(why) => ApiError::bad_request(why.to_string()),
        WriteError::Rejected(rejected) => {
            ApiError::conflict(&rejected.key().resource, &rejected.key().name, &rejected.to_string())
        }
        // It may have happened. Only the client can know whether to do it again, and with `Retry-After` its library would
        // do so without asking.
        WriteError::Lost => ApiError::timeout(&error.to_string(), 1).at_once(),
        WriteError::Unavailable(_) => ApiError::unavailable(error.to_string()).at_once(),
        // It has waited for a leader long enough.
        WriteError::NoLeader => ApiError::unavailable(error.to_string()).at_once(),
        WriteError::Overloaded | WriteError::Change(_) => ApiError::unavailable(error.to_string()),
    }
}

/// Whether this member leads now.
pub(crate) fn leads(role: &dhow_store::RoleStatus) -> bool {
    role.role == Role::Leader
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_told_to_try_again_only_where_nothing_can_have_happened() {
        for (error, retry) in [
            (WriteError::Lost, None),
            (WriteError::NoLeader, None),
            (WriteError::Unavailable("the disk is full".to_owned()), None),
            (WriteError::Overloaded, Some(1)),
        ] {
            let text = error.to_string();
            assert_eq!(write_error(error).retry_after_seconds(), retry, "{text}");
        }
    }
}
