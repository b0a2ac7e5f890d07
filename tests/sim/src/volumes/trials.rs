//! The last phase of a run: a healthy volume meets one lasting fault or one action of an operator, and the production
//! controller must restore its service and its copies. The detection of lost nodes and of bad disks is modeled.

use super::{CONTROL, Checked, Cluster, NODES, index, name};
use crate::Bug;
use dhow_replication::steps::{Health, Site, Situation, next_step};
use dhow_replication::{Content, DIVERGED, In};
use dhow_types::{NodeName, Time};

const COPIES: usize = 2;
/// The time in which the control plane notices a node that does not answer. It is longer than a primary's patience.
const LOST_MS: u64 = 4000;
/// The time in which a node reports a bad disk, or a primary an unreachable copy.
const REPORT_MS: u64 = 12_000;
/// The time by which the volume must be healthy without the faulty node.
const HEALTHY_MS: i64 = 25_000;
const FOREVER: Time = Time::from_secs(10_000);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    CannotReceive,
    CannotSend,
    NoUdp,
    FullDisk,
    /// Also a disk that is too slow.
    HungDisk,
    FailingDisk,
    Drain,
    RemoveNode,
    /// The only other node is deleted, and returns after the primary has lost its disk.
    DeleteNode,
    RollBack,
    /// One member or both lose power while no control node is reachable.
    OfflinePowerCut,
    /// The primary's files are damaged while its agent is stopped.
    DamagedPrimary,
}

const KINDS: [Kind; 12] = [
    Kind::CannotReceive,
    Kind::CannotSend,
    Kind::NoUdp,
    Kind::FullDisk,
    Kind::HungDisk,
    Kind::FailingDisk,
    Kind::Drain,
    Kind::RemoveNode,
    Kind::DeleteNode,
    Kind::RollBack,
    Kind::OfflinePowerCut,
    Kind::DamagedPrimary,
];

#[derive(Clone, Copy, Debug)]
pub(super) struct Trial {
    kind: Kind,
    node: usize,
    since: Time,
    /// True once the node's member has reported a fault.
    has_fault: bool,
}

impl Cluster {
    pub(super) fn run_trial(&mut self) -> Checked {
        self.is_managed = true;
        // No message or fault of the first phase may be left.
        self.pass(super::CALM_AT.shifted(super::faults::OUTAGE_MS_MAX.cast_signed()).ms_since(self.now))?;
        let is_diverged = self.nodes.iter().flat_map(|node| &node.member).any(|it| it.fault() == Some(DIVERGED));
        // The rollback of the only copy also needs an operator's decision.
        if self.is_forked && (is_diverged || self.record.in_sync.is_empty()) {
            self.promote(index(&self.record.primary));
        }
        self.await_health(None)?;
        self.is_forked = false;
        let (kind, primary) = (KINDS[self.rng.below(KINDS.len() as u64) as usize], index(&self.record.primary));
        let copy = self.record.members.iter().map(index).find(|node| *node != primary).expect("it has two copies");
        let node = if kind == Kind::DeleteNode || self.rng.chance(1, 3) { copy } else { primary };
        self.trial = Some(Trial { kind, node, since: self.now, has_fault: false });
        self.trace.note(self.now, format_args!("  trial {kind:?} of n{node}"));
        match kind {
            Kind::CannotReceive => self.cuts.extend((0..=CONTROL).map(|other| ((other, node), FOREVER))),
            Kind::CannotSend => self.cuts.extend((0..=CONTROL).map(|other| ((node, other), FOREVER))),
            Kind::HungDisk | Kind::RemoveNode => self.nodes[node].paused_until = FOREVER,
            Kind::FailingDisk => self.feed(node, In::Degraded(Content::Suspect))?,
            Kind::NoUdp | Kind::FullDisk | Kind::Drain => {}
            Kind::DeleteNode => return self.lose_primary_while_deleted(primary, node),
            Kind::OfflinePowerCut | Kind::DamagedPrimary => return self.stop_primary(kind, primary, copy),
            Kind::RollBack => {
                self.take_image(node);
                self.await_health(None)?;
                self.roll_back(node);
                return self.await_health(None);
            }
        }
        self.await_health(Some(node))
    }

    fn stop_primary(&mut self, kind: Kind, primary: usize, copy: usize) -> Checked {
        // Both members hear of the last record.
        self.pass(2000)?;
        if kind == Kind::OfflinePowerCut || self.rng.chance(1, 2) {
            self.cuts.extend((0..NODES).flat_map(|node| [((node, CONTROL), FOREVER), ((CONTROL, node), FOREVER)]));
        }
        if kind == Kind::OfflinePowerCut {
            let both = [primary, copy];
            both[..1 + self.rng.below(2) as usize].iter().for_each(|node| self.cut_power(*node));
            return self.await_health(None);
        }
        // The copy receives the last changes. The pause outlasts `pass`, which ends with the first event after its time.
        self.nodes[primary].paused_until = self.now.shifted(400);
        self.pass(100)?;
        self.crash(primary);
        for data in self.nodes[primary].data.iter_mut() {
            data.changes.iter_mut().take(1).for_each(|change| *change = u64::MAX);
            (data.fault, data.is_hidden, data.source) = (Some(Content::Damaged), true, None);
        }
        self.await_health(None)
    }

    fn lose_primary_while_deleted(&mut self, primary: usize, copy: usize) -> Checked {
        self.nodes[copy].paused_until = self.now.shifted(6000);
        self.pass(5900)?;
        self.wipe(primary);
        self.pass(2000)?;
        if !self.record.members.contains(&name(copy)) || self.nodes[copy].data.is_none() {
            return Err(format!("the last copy, on the deleted node n{copy}, cannot be promoted"));
        }
        self.trial = None;
        self.promote(copy);
        self.await_health(None)
    }

    fn pass(&mut self, ms: u64) -> Checked {
        self.run_until(self.now + ms, |_| false)
    }

    /// Waits for a new confirmed write, and for the right number of copies in sync, none of them on `faulty`.
    fn await_health(&mut self, faulty: Option<usize>) -> Checked {
        self.fresh_from = self.now;
        let is_healthy = |cluster: &Self| {
            let members = &cluster.record.members;
            cluster.has_recovered()
                && cluster.record.successor.is_none()
                && members.len() == COPIES
                && members.iter().all(|node| Some(index(node)) != faulty)
        };
        self.run_until(self.now.shifted(HEALTHY_MS), is_healthy)?;
        let failure = || format!("one faulty node stops the volume: {:?} {:?}", self.trial, self.record);
        is_healthy(self).then_some(()).ok_or_else(failure)
    }

    pub(super) fn suffers(&self, node: usize, kinds: &[Kind]) -> bool {
        self.trial.is_some_and(|trial| trial.node == node && kinds.contains(&trial.kind))
    }

    /// Takes the production controller's next step.
    pub(super) fn manage(&mut self) {
        if let Some(trial) = self.trial.as_mut().filter(|trial| trial.kind == Kind::NoUdp) {
            trial.has_fault |= self.nodes[trial.node].member.as_ref().is_some_and(|member| member.fault().is_some());
        }
        let sites = self.record.members.iter().map(|node| (node.clone(), self.site(index(node)))).collect();
        let situation = Situation { sites, copies: COPIES, ..Situation::default() };
        let is_free = |node: &usize| self.trial.is_none_or(|it| it.node != *node && it.kind != Kind::DeleteNode);
        let spare =
            |_: &[&NodeName]| (0..NODES).filter(is_free).map(name).find(|node| !self.record.members.contains(node));
        let next = match self.trial {
            Some(Trial { kind: Kind::DeleteNode, node, .. }) if self.bug == Bug::UncheckedRemoval => {
                self.record.remove_member(&name(node)).ok()
            }
            _ => next_step(&self.record, &situation, spare).and_then(|step| step.apply(&self.record).ok()),
        };
        self.store(next);
    }

    fn site(&self, node: usize) -> Site {
        let Some(Trial { kind, since, has_fault, .. }) = self.trial.filter(|trial| trial.node == node) else {
            return Site::default();
        };
        let lasted_ms = self.now.ms_since(since);
        let site = Site { has_fault, is_overdue: lasted_ms >= REPORT_MS, ..Site::default() };
        match kind {
            Kind::CannotReceive | Kind::CannotSend if lasted_ms >= LOST_MS => Site { health: Health::Lost, ..site },
            Kind::NoUdp => Site { is_unreachable: site.is_overdue, ..site },
            Kind::FullDisk | Kind::HungDisk | Kind::FailingDisk => Site { has_fault: site.is_overdue, ..site },
            Kind::Drain => Site { is_draining: true, is_excluded: true, ..site },
            Kind::RemoveNode | Kind::DeleteNode => Site { health: Health::Deleted, ..site },
            Kind::CannotReceive | Kind::CannotSend | Kind::RollBack | Kind::OfflinePowerCut | Kind::DamagedPrimary => {
                site
            }
        }
    }
}
