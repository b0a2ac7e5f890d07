//! The course of each scenario, with the checks that apply while it lasts.

use anyhow::{Context as _, ensure};
use std::time::{Duration, Instant};

use super::{Nodes, Role, Scenario, Stage, Step, operator, soon};
use crate::chaos::fault::{Fault, FaultKind, Host, Protocol};
use crate::chaos::ledger::{self, CLAIM};

/// Extra time to notice a node without TCP. It still replicates and serves until its Lease expires.
const LEASE_MARGIN: Duration = Duration::from_secs(30);

/// The agents, by their parts in a scenario.
#[derive(Clone, Copy)]
struct Cast {
    target: Host,
    /// The other node in sync.
    partner: Host,
    spare: Host,
}

impl Stage<'_> {
    pub(super) fn run(&mut self, step: Step, Nodes { primary, copy, spare }: Nodes) -> anyhow::Result<()> {
        let (target, partner) = if step.target == Role::Primary { (primary, copy) } else { (copy, primary) };
        let cast = Cast { target, partner, spare };
        match step.scenario {
            Scenario::Flurry => self.flurry(step, target),
            Scenario::Rollback => self.roll_back(target, step.hold),
            Scenario::LateMount => self.without(spare, |stage| stage.mount_late(target, primary)),
            Scenario::Restore => self.restore_after_replacing(target),
            Scenario::RestorePending => self.restore_pending_claim(step.target),
            Scenario::DeleteNode => self.delete_node(target, step.hold),
            Scenario::DeleteLastCopy => self.without(spare, |stage| stage.delete_last_copy(cast, step.hold)),
            Scenario::RemoveNode => self.remove_node(target, step.hold).map(drop),
            Scenario::RemoveLastCopy => self.without(spare, |stage| stage.remove_last_copy(cast, step.hold)),
            Scenario::Drain => self.without(target, |stage| stage.hand_over(target)),
            Scenario::DrainLastCopy => self.without(spare, |stage| stage.drain_last_copy(cast)),
            Scenario::Promote => self.without(spare, |stage| stage.promote_stale_copy(cast)),
            other => self.tolerate(other.fault().context("every other scenario is a fault")?, cast),
        }
    }

    /// Keeps a fault until the claim shows it, writes have resumed, and the node's copy has been replaced.
    fn tolerate(&mut self, kind: FaultKind, Cast { target, partner, spare }: Cast) -> anyhow::Result<()> {
        let fault = Fault { host: target, kind };
        self.cluster.testbed.inject(fault)?;
        let started = Instant::now();
        let deadline = if kind == FaultKind::Blocked(Protocol::Tcp) { soon() + LEASE_MARGIN } else { soon() };
        self.wait_until("the claim shows the fault", deadline, |status| !status.vouches_for(target))?;
        self.wait_until("a healthy node is the primary", deadline, |status| status.primary != target)?;
        self.wait_for_write(deadline)?;
        self.note(&format!("noticed and writable after {:.1} s", started.elapsed().as_secs_f64()));
        self.wait_until("the faulty copy is replaced", soon(), |status| {
            status.in_sync.contains(&partner) && status.in_sync.contains(&spare) && !status.vouches_for(target)
        })?;
        self.wait_for_write(soon())?;
        self.note("healed");
        self.cluster.testbed.heal(fault)
    }

    /// Injects short faults without waiting for recovery, so that they interrupt failovers and rebuilds.
    fn flurry(&mut self, step: Step, target: Host) -> anyhow::Result<()> {
        let mut faults = step.flurry();
        faults[0].0.host = target;
        for (fault, hold) in faults {
            self.note(&format!("{fault} for {} s", hold.as_secs()));
            self.cluster.testbed.inject(fault)?;
            self.idle(hold)?;
            self.cluster.testbed.heal(fault)?;
        }
        Ok(())
    }

    /// Restarts a node with an earlier image of its volumes, usually before it counts as lost.
    fn roll_back(&mut self, node: Host, age: Duration) -> anyhow::Result<()> {
        self.machine(node).save_image()?;
        self.idle(age)?;
        self.settle()?;
        self.machine(node).kill()?;
        self.note(&format!("{node} restarts with the earlier image"));
        self.machine(node).restore_image()?;
        self.machine(node).restart()
    }

    /// Runs a node without its disk until it has its role again, and then with the disk.
    fn mount_late(&mut self, node: Host, primary: Host) -> anyhow::Result<()> {
        self.note(&format!("{node} restarts without its disk"));
        self.machine(node).kill()?;
        self.machine(node).mount_empty_disk()?;
        self.machine(node).restart()?;
        if self.settle()?.primary != primary {
            self.command(&format!("dhow volume move {CLAIM} {primary}"))?;
        }
        self.settle()?;
        self.note(&format!("{node} restarts with its disk"));
        self.machine(node).kill()?;
        self.machine(node).unmount_disk()?;
        self.machine(node).restart()
    }

    /// Restores a backup in which a node is in sync that has since been replaced, and still has its stale data.
    fn restore_after_replacing(&mut self, node: Host) -> anyhow::Result<()> {
        self.back_up()?;
        self.make_stale(node)?;
        self.wait_until("the copy is replaced", soon(), |status| status.in_sync.len() > 1)?;
        self.restore()?;
        self.machine(node).restart()
    }

    /// Restores a backup from before the claim had a volume, and starts its Pod away from the node of this role.
    fn restore_pending_claim(&mut self, role: Role) -> anyhow::Result<()> {
        self.command("dhow scale statefulset/ledger --replicas 0")?;
        self.command(&format!("kubectl delete pvc {CLAIM} --ignore-not-found"))?;
        self.cluster.poll(soon(), ledger::check_deleted)?;
        self.load.rows.give_up(None);
        ledger::create_claim(&self.cluster.api)?;
        self.back_up()?;
        self.command("dhow scale statefulset/ledger --replicas 1")?;
        let Nodes { primary, copy, spare } = self.settle()?;
        self.restore()?;
        let avoided = if role == Role::Primary { copy } else { spare };
        self.command(&format!("kubectl cordon {primary} {avoided}"))?;
        self.command("dhow scale statefulset/ledger --replicas 1")?;
        self.wait_until("the claim has a volume", soon(), |_| true)?;
        self.command(&format!("kubectl uncordon {primary} {avoided}")).map(drop)
    }

    fn delete_node(&mut self, node: Host, hold: Duration) -> anyhow::Result<()> {
        self.command(&format!("kubectl delete node {node} --ignore-not-found"))?;
        self.idle(hold)?;
        self.machine(node).kill()?;
        self.machine(node).restart()
    }

    /// Deletes the Node of one copy, and then destroys the other, with the rows that only it has.
    fn delete_last_copy(&mut self, Cast { target, partner, .. }: Cast, hold: Duration) -> anyhow::Result<()> {
        let stale_since = Instant::now();
        self.machine(target).kill()?;
        self.command(&format!("kubectl delete node {target} --ignore-not-found"))?;
        self.idle(hold)?;
        self.note(&format!("{partner} loses its disk, and {target} returns"));
        self.machine(partner).kill()?;
        self.machine(partner).wipe_disk()?;
        self.load.rows.give_up(Some(stale_since));
        self.machine(partner).restart()?;
        self.machine(target).restart()?;
        self.rescue(target)
    }

    /// Removes a running node and lets it join again. Returns what the removal has printed.
    fn remove_node(&mut self, node: Host, hold: Duration) -> anyhow::Result<String> {
        let printed = self.command(&format!("dhow node remove {node}"))?;
        self.idle(hold)?;
        self.machine(node).kill()?;
        self.rejoin(node).map(|()| printed)
    }

    fn remove_last_copy(&mut self, Cast { target, partner, .. }: Cast, hold: Duration) -> anyhow::Result<()> {
        self.make_stale(partner)?;
        let printed = self.remove_node(target, hold)?;
        ensure!(printed.contains(CLAIM), "the removal of the last current copy does not name the claim: {printed}");
        self.machine(partner).restart()?;
        self.rescue(target)
    }

    fn hand_over(&mut self, node: Host) -> anyhow::Result<()> {
        self.drain(node, soon())?;
        self.wait_until("another node is the primary", soon(), |status| status.primary != node)?;
        self.wait_for_write(soon())
    }

    fn drain_last_copy(&mut self, Cast { target, partner, .. }: Cast) -> anyhow::Result<()> {
        self.make_stale(partner)?;
        self.without(target, |stage| {
            ensure!(stage.drain(target, Instant::now()).is_err(), "the drain did not wait for the last current copy");
            stage.machine(partner).restart()?;
            stage.hand_over(target)
        })
    }

    /// Promotes a stale copy, which may lack only the rows that were confirmed without it. Those must be set aside.
    fn promote_stale_copy(&mut self, Cast { target, partner, .. }: Cast) -> anyhow::Result<()> {
        let stale_since = Instant::now();
        self.make_stale(target)?;
        self.machine(partner).kill()?;
        self.load.rows.give_up(Some(stale_since));
        self.machine(target).restart()?;
        self.wait_until("the claim has no current copy", soon(), |status| status.reason == "NoCurrentCopy")?;
        self.promote(target, soon())?;
        self.wait_for_write(soon())?;
        self.machine(partner).restart()?;
        self.cluster.poll(soon(), |api| {
            ensure!(!operator::set_aside(api, partner)?.is_empty(), "{partner} has not set its newer data aside");
            Ok(())
        })
    }

    /// Kills a node, and waits until a write is confirmed without it.
    fn make_stale(&mut self, node: Host) -> anyhow::Result<()> {
        self.note(&format!("{node} is killed"));
        self.machine(node).kill()?;
        self.wait_until("the copy is stale", soon(), |status| !status.in_sync.contains(&node))?;
        self.wait_for_write(soon())
    }

    /// Runs `part` while a node is cordoned, and so gets no Pod and no new copy.
    fn without(&mut self, node: Host, part: impl FnOnce(&mut Self) -> anyhow::Result<()>) -> anyhow::Result<()> {
        self.command(&format!("kubectl cordon {node}"))?;
        part(self)?;
        self.command(&format!("kubectl uncordon {node}")).map(drop)
    }
}
