//! Drives [`Heartbeat`]: reads the node's state for it, and sends the requests that it asks for.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use dhow_agent::EventKind;
use dhow_agent::eviction::Pressure;
use dhow_agent::heartbeat::{Facts, Fault, Heartbeat, In, Metadata, Out, Start, StoredNodeState, Writes};
use dhow_api::enrollment::refusal::Refusal;
use dhow_client::{ClientError, PatchType};
use dhow_tasks::{Stop, now};
use dhow_types::{Chain, Machine as _, Time};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{Registration, log_failure};
use crate::events::record_node_event;
use crate::last_known::contact::refusal_of;

/// Maximum wait of the first status for a link to a control node, which normally takes milliseconds.
const FIRST_LINK_MAX: Duration = Duration::from_secs(5);
/// Minimum pause before a change starts a round. It bounds the writes that a lagging watch or another writer causes.
const AMEND_MIN: Duration = Duration::from_secs(1);
/// A heartbeat that takes longer has the API server checked. A lease write may wait 3 s for another write's sync.
const HEARTBEAT_SLOW: Duration = Duration::from_secs(5);

type FaultChanges = watch::Receiver<BTreeMap<u64, Fault>>;

impl Registration {
    /// Keeps lease and status up to date until told to stop, and then records the stop. A deleted Node is not created
    /// again: it would lack its cordon and taints. A node that a restore has lost registers again, with `cidrs`.
    pub(crate) async fn keep(mut self, cidrs: &str, stop: Stop) {
        self.send_heartbeats(cidrs, &stop).await;
        if *self.ready.borrow() && *self.heard.borrow() {
            self.report_stop().await;
        }
    }

    /// Returns only at the stop.
    async fn send_heartbeats(&mut self, cidrs: &str, stop: &Stop) -> Option<()> {
        let is_linked = stop.or(self.first_link()).await?;
        let began = Instant::now();
        let clock = || Time::default() + began.elapsed().as_millis() as u64;
        let start = Start {
            wall: now(),
            is_linked,
            address: *self.quic.borrow(),
            new_formats: self.announced_new_formats,
            generation: self.generation(),
            seed: RandomState::new().hash_one(0_u8),
        };
        let mut machine = Heartbeat::new(clock(), start);
        let mut faults = self.faults.subscribe();
        let mut out = Vec::new();
        let mut actions = VecDeque::new();
        machine.wake(clock(), &mut out);
        loop {
            actions.extend(out.drain(..));
            if let Some(action) = actions.pop_front() {
                if let Some(answer) = self.perform(action, cidrs, &mut faults, stop).await? {
                    machine.handle(clock(), answer, &mut out);
                }
                continue;
            }
            let until = machine.next_wake().expect("a heartbeat that awaits no answer pauses");
            let wait = Duration::from_millis(until.ms_since(clock()));
            if stop.or(self.changes(&mut faults).linger(machine.stored(), wait)).await? {
                machine.handle(clock(), In::Changed, &mut out);
            } else {
                machine.wake(clock(), &mut out);
            }
        }
    }

    /// Returns the action's answer, if it has one. The outer `None` means that the stop has interrupted it.
    async fn perform(
        &mut self,
        action: Out,
        cidrs: &str,
        faults: &mut FaultChanges,
        stop: &Stop,
    ) -> Option<Option<In>> {
        Some(match action {
            Out::Check => {
                let generation = self.generation();
                Some(In::Checked { stored: *self.standing.borrow(), generation })
            }
            Out::Register => {
                stop.or(self.register(Some(cidrs))).await?;
                Some(In::Registered { generation: self.generation() })
            }
            Out::Observe => {
                stop.or(self.wait_while_deleted()).await?;
                Some(self.observe())
            }
            Out::Disputed { stored, was_lost } => {
                tracing::info!(standing = ?stored, "the stored status of this node differs, rewriting it");
                if was_lost {
                    self.disconnection.disputed(now());
                }
                None
            }
            Out::ReadFacts => Some(In::Facts(self.facts(faults))),
            Out::Write(writes) => Some(stop.or(self.write(&writes)).await?),
            Out::Record { faults, readiness } => {
                self.record_events(&faults, readiness).await;
                Some(In::Recorded { generation: self.generation() })
            }
            Out::Reported { is_ready } => {
                self.ready.send_replace(is_ready);
                None
            }
        })
    }

    async fn first_link(&mut self) -> bool {
        matches!(tokio::time::timeout(FIRST_LINK_MAX, self.links.wait_for(|up| *up > 0)).await, Ok(Ok(_)))
    }

    fn generation(&self) -> u64 {
        *self.client.generation().borrow()
    }

    fn observe(&mut self) -> In {
        let pressure = *self.pressure.borrow_and_update();
        let links = *self.links.borrow_and_update();
        let stored = *self.standing.borrow_and_update();
        In::Observed { wall: now(), stored, pressure, links }
    }

    fn facts(&mut self, faults: &mut FaultChanges) -> Facts {
        let address = *self.quic.borrow();
        let profile = self.site.profile().borrow().clone();
        let links = *self.links.borrow();
        let pods = self.allocatable_pods.borrow_and_update().unwrap_or(self.first_pods);
        faults.mark_unchanged();
        Facts {
            wall: now(),
            address,
            links,
            profile,
            disconnection: self.disconnection.suffix(),
            images: self.images.changes(),
            pods,
            faults: self.faults.shown(),
            new_formats: self.volumes.allows_new_formats(),
        }
    }

    async fn write(&self, writes: &Writes) -> In {
        match self.checking_server(self.send(writes)).await {
            Ok(server_time) => {
                let offset_ms = server_time.map(|time| now().as_ms() - time.as_ms());
                self.counters.set_clock_offset(offset_ms.unwrap_or(0));
                self.note(Ok(()));
                In::Written { offset_ms }
            }
            Err(err) => {
                self.note(Err(&err));
                log_failure(writes.is_retry, &err, "heartbeat");
                In::Failed { is_unknown: refusal_of(&err) == Some(Refusal::Unknown) }
            }
        }
    }

    /// Sends the requests of a round, and returns the server's time.
    async fn send(&self, writes: &Writes) -> Result<Option<Time>, ClientError> {
        match writes.metadata {
            Some(Metadata::All) => {
                self.patch_metadata().await?;
            }
            Some(Metadata::Annotations) => {
                let patch = json!({"metadata": {"annotations": self.metadata()["annotations"]}});
                self.client.patch(&self.path(), PatchType::Merge, &patch).await?;
            }
            None => {}
        }
        if let Some(status) = &writes.status {
            self.write_status(status).await?;
        }
        self.renew_lease().await
    }

    async fn record_events(&self, faults: &[Fault], readiness: Option<bool>) {
        for fault in faults {
            record_node_event(&self.client, &self.node, EventKind::Warning, fault.reason, &fault.message).await;
        }
        let (kind, reason) = match readiness {
            Some(true) => (EventKind::Normal, "NodeReady"),
            Some(false) => (EventKind::Warning, "NodeNotReady"),
            None => return,
        };
        let message = format!("Node {} status is now: {reason}", self.node);
        record_node_event(&self.client, &self.node, kind, reason, &message).await;
    }

    fn changes<'a>(&'a mut self, faults: &'a mut FaultChanges) -> Changes<'a> {
        let Self { standing, pressure, allocatable_pods, links, .. } = self;
        Changes { standing, pressure, pods: allocatable_pods, links, faults }
    }

    /// Runs `work`, and leaves an API server that has stopped responding to it.
    async fn checking_server<T>(&self, work: impl Future<Output = T>) -> T {
        let check = async {
            loop {
                tokio::time::sleep(HEARTBEAT_SLOW).await;
                self.client.check_server().await;
                // Without a Site, pings reveal a connection that dies later.
                if self.site.profile().borrow().is_none() {
                    return std::future::pending().await;
                }
            }
        };
        tokio::select! {
            done = work => done,
            never = check => never,
        }
    }

    async fn wait_while_deleted(&mut self) {
        // The watch may not have shown a Node yet that was just registered again.
        let exists = self.standing.wait_for(|standing| *standing != StoredNodeState::Unknown);
        if tokio::time::timeout(AMEND_MIN, exists).await.is_ok_and(|found| found.is_ok()) {
            return;
        }
        tracing::error!(node = %self.node, "this node was deleted: restart its agent to register it again");
        self.ready.send_replace(false);
        if self.standing.wait_for(|standing| *standing != StoredNodeState::Unknown).await.is_err() {
            // The feed ended, as it does at the stop.
            std::future::pending::<()>().await;
        }
        // An administrator has created the Node, for example from a saved manifest.
        if let Err(err) = self.patch_metadata().await {
            tracing::warn!(err = %Chain(&err), "updating the Node's address and key failed: restart its agent");
        }
    }
}

/// The changes that end the pause between two heartbeats.
struct Changes<'a> {
    standing: &'a mut watch::Receiver<StoredNodeState>,
    pressure: &'a mut watch::Receiver<Pressure>,
    pods: &'a mut watch::Receiver<Option<u64>>,
    links: &'a mut watch::Receiver<usize>,
    faults: &'a mut FaultChanges,
}

impl Changes<'_> {
    /// Waits for `wait`. After [`AMEND_MIN`], it returns early with `true` if the stored state is no longer `seen`, or
    /// another value changes.
    async fn linger(&mut self, seen: StoredNodeState, wait: Duration) -> bool {
        let Self { standing, pressure, pods, links, faults } = self;
        let least = wait.min(AMEND_MIN);
        tokio::time::sleep(least).await;
        let doubted = async {
            let changed = tokio::select! {
                doubted = standing.wait_for(|standing| *standing != seen) => doubted.is_ok(),
                pressed = pressure.changed() => pressed.is_ok(),
                resized = pods.changed() => resized.is_ok(),
                linked = links.changed() => linked.is_ok(),
                raised = faults.changed() => raised.is_ok(),
            };
            if !changed {
                // The feed ended, as it does at the stop.
                std::future::pending::<()>().await;
            }
        };
        tokio::time::timeout(wait - least, doubted).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_doubt_ends_the_pause_but_not_at_once() {
        const PAUSE: Duration = Duration::from_secs(10);
        let (doubt, mut standing) = watch::channel(StoredNodeState::Ready);
        let (press, mut pressure) = watch::channel(Pressure::default());
        let (_up, mut links) = watch::channel(1);
        let (_resize, mut pods) = watch::channel(None);
        let (_raise, mut faults) = watch::channel(BTreeMap::new());
        let well = StoredNodeState::Ready;
        let mut changes = Changes {
            standing: &mut standing,
            pressure: &mut pressure,
            pods: &mut pods,
            links: &mut links,
            faults: &mut faults,
        };
        let began = tokio::time::Instant::now();
        changes.linger(well, PAUSE).await;
        assert_eq!(began.elapsed(), PAUSE);
        press.send(Pressure { memory: true, disk: false }).unwrap();
        changes.linger(well, PAUSE).await;
        assert_eq!(began.elapsed(), PAUSE + AMEND_MIN);
        doubt.send(StoredNodeState::Unknown).unwrap();
        changes.linger(well, PAUSE).await;
        assert_eq!(began.elapsed(), PAUSE + AMEND_MIN * 2);
    }
}
