//! The course of each scenario, with the checks that apply while it lasts.

use anyhow::{Context as _, ensure};
use clap::ValueEnum as _;
use std::time::{Duration, Instant};

use super::ledger::{self, CLAIM};
use super::{Nodes, Stage, Step, operator, soon};
use crate::event::{Action, Direction, DiskFault, Peers, Protocol, Role, Scenario};
use crate::host::{Host, Target, WORKERS};
use crate::plan::Random;

/// Extra time to notice a node without TCP. It still replicates and serves until its Lease expires.
const LEASE_MARGIN: Duration = Duration::from_secs(30);

/// The number of faults in a flurry, and their lengths: around the time in which a node counts as lost.
const FLURRY_FAULTS: usize = 5;
const FLURRY_HOLDS_S: [u64; 4] = [2, 4, 8, 12];

/// The workers, by their parts in a scenario.
#[derive(Clone, Copy)]
struct Cast {
    target: Host,
    /// The other node in sync.
    partner: Host,
    spare: Host,
}

impl Stage<'_> {
    pub(super) fn run(&mut self, step: Step, Nodes { primary, copy, spare }: Nodes) -> anyhow::Result<()> {
        let (target, partner) = if step.role == Role::Primary { (primary, copy) } else { (copy, primary) };
        let cast = Cast { target, partner, spare };
        match step.scenario {
            Scenario::Flurry => self.flurry(step, target),
            Scenario::Rollback => self.roll_back(target, step.hold),
            Scenario::LateMount => self.without(spare, |stage| stage.mount_late(target, primary)),
            Scenario::Restore => self.restore_after_replacing(target),
            Scenario::RestorePending => self.restore_pending_claim(step.role),
            Scenario::DeleteNode => self.delete_node(target, step.hold),
            Scenario::DeleteLastCopy => self.without(spare, |stage| stage.delete_last_copy(cast, step.hold)),
            Scenario::RemoveNode => self.remove_node(target, step.hold).map(drop),
            Scenario::RemoveLastCopy => self.without(spare, |stage| stage.remove_last_copy(cast, step.hold)),
            Scenario::Drain => self.without(target, |stage| stage.hand_over(target)),
            Scenario::DrainLastCopy => self.without(spare, |stage| stage.drain_last_copy(cast)),
            Scenario::Promote => self.without(spare, |stage| stage.promote_stale_copy(cast)),
            Scenario::NoUdp => self.lose_udp(target),
            other => self.tolerate(&fault(other, target).context("every other scenario is a fault")?, cast),
        }
    }

    /// Keeps a fault until the claim shows it, writes have resumed, and the node's copy has been replaced.
    fn tolerate(&mut self, action: &Action, Cast { target, partner, spare }: Cast) -> anyhow::Result<()> {
        let fault = self.trial.testbed.inject(action)?;
        let started = Instant::now();
        let deadline = if matches!(action, Action::Block { protocol: Protocol::Tcp, .. }) {
            soon() + LEASE_MARGIN
        } else {
            soon()
        };
        let mut check = || {
            self.wait_until("the claim shows the fault", deadline, |status| !status.vouches_for(target))?;
            self.wait_until("a healthy node is the primary", deadline, |status| status.primary != target)?;
            self.wait_for_write(deadline)?;
            self.note(&format!("noticed and writable after {:.1} s", started.elapsed().as_secs_f64()));
            self.wait_until("the faulty copy is replaced", soon(), |status| {
                status.in_sync.contains(&partner) && status.in_sync.contains(&spare) && !status.vouches_for(target)
            })?;
            self.wait_for_write(soon())
        };
        let checked = check();
        fault.heal().and(checked)
    }

    /// The node either returns through a relay over TCP, or its copy is replaced.
    fn lose_udp(&mut self, host: Host) -> anyhow::Result<()> {
        let fault = self.trial.testbed.inject(&Action::Block { host, protocol: Protocol::Udp })?;
        let checked = self.wait_for_write(soon()).and_then(|()| self.settle());
        fault.heal().and(checked.map(drop))
    }

    /// Injects short faults without waiting for recovery, so that they interrupt failovers and rebuilds.
    fn flurry(&mut self, step: Step, target: Host) -> anyhow::Result<()> {
        let (mut random, mut host) = (Random(step.number), target);
        for _ in 0..FLURRY_FAULTS {
            let actions: Vec<Action> = Scenario::value_variants().iter().filter_map(|it| fault(*it, host)).collect();
            let (action, hold) = (&actions[random.below(actions.len())], random.pick(&FLURRY_HOLDS_S));
            self.note(&format!("{action:?} for {hold} s"));
            let fault = self.trial.testbed.inject(action)?;
            self.trial.sleep(Duration::from_secs(hold)).and_then(|()| fault.heal())?;
            host = random.pick(&WORKERS);
        }
        Ok(())
    }

    /// Restarts a node with an earlier image of its volumes, usually before it counts as lost.
    fn roll_back(&mut self, node: Host, age: Duration) -> anyhow::Result<()> {
        self.machine(node).save_volumes()?;
        self.trial.sleep(age)?;
        self.settle()?;
        self.kill(node)?;
        self.note(&format!("{node} restarts with the earlier image"));
        self.machine(node).restore_volumes()?;
        self.machine(node).start()
    }

    /// Runs a node without its disk until it has its role again, and then with the disk.
    fn mount_late(&mut self, node: Host, primary: Host) -> anyhow::Result<()> {
        self.note(&format!("{node} restarts without its disk"));
        self.kill(node)?;
        self.machine(node).unmount_volumes()?;
        self.machine(node).start()?;
        if self.settle()?.primary != primary {
            self.command(&format!("dhow volume move {CLAIM} {primary}"))?;
        }
        self.settle()?;
        self.note(&format!("{node} restarts with its disk"));
        self.kill(node)?;
        self.machine(node).mount_volumes()?;
        self.machine(node).start()
    }

    /// Restores a backup in which a node is in sync that has since been replaced, and still has its stale data.
    fn restore_after_replacing(&mut self, node: Host) -> anyhow::Result<()> {
        let backup = self.back_up()?;
        self.make_stale(node)?;
        self.wait_until("the copy is replaced", soon(), |status| status.in_sync.len() > 1)?;
        self.trial.restore(&backup)?;
        self.machine(node).start()
    }

    /// Restores a backup from before the claim had a volume, and starts its Pod away from the node of this role.
    fn restore_pending_claim(&mut self, role: Role) -> anyhow::Result<()> {
        self.command("dhow scale statefulset/ledger --replicas 0")?;
        self.command(&format!("kubectl delete pvc {CLAIM} --ignore-not-found"))?;
        self.poll(soon(), ledger::check_deleted)?;
        self.rows.give_up(None);
        ledger::create_claim(&self.trial.testbed.api)?;
        let backup = self.back_up()?;
        self.command("dhow scale statefulset/ledger --replicas 1")?;
        let Nodes { primary, copy, spare } = self.settle()?;
        self.trial.restore(&backup)?;
        let avoided = if role == Role::Primary { copy } else { spare };
        self.command(&format!("kubectl cordon {primary} {avoided}"))?;
        self.command("dhow scale statefulset/ledger --replicas 1")?;
        self.wait_until("the claim has a volume", soon(), |_| true)?;
        self.command(&format!("kubectl uncordon {primary} {avoided}")).map(drop)
    }

    fn delete_node(&mut self, node: Host, hold: Duration) -> anyhow::Result<()> {
        self.command(&format!("kubectl delete node {node} --ignore-not-found"))?;
        self.trial.sleep(hold)?;
        self.kill(node)?;
        self.machine(node).start()
    }

    /// Deletes the Node of one copy, and then destroys the other, with the rows that only it has.
    fn delete_last_copy(&mut self, Cast { target, partner, .. }: Cast, hold: Duration) -> anyhow::Result<()> {
        let stale_since = Instant::now();
        self.kill(target)?;
        self.command(&format!("kubectl delete node {target} --ignore-not-found"))?;
        self.trial.sleep(hold)?;
        self.note(&format!("{partner} loses its disk, and {target} returns"));
        self.kill(partner)?;
        self.machine(partner).wipe_volumes()?;
        self.rows.give_up(Some(stale_since));
        self.machine(partner).start()?;
        self.machine(target).start()?;
        self.rescue(target)
    }

    /// Removes a running node and lets it join again. Returns what the removal has printed.
    fn remove_node(&mut self, node: Host, hold: Duration) -> anyhow::Result<String> {
        let printed = self.command(&format!("dhow node remove {node}"))?;
        self.trial.sleep(hold)?;
        self.kill(node)?;
        self.rejoin(node).map(|()| printed)
    }

    fn remove_last_copy(&mut self, Cast { target, partner, .. }: Cast, hold: Duration) -> anyhow::Result<()> {
        self.make_stale(partner)?;
        let printed = self.remove_node(target, hold)?;
        ensure!(printed.contains(CLAIM), "the removal of the last current copy does not name the claim: {printed}");
        self.machine(partner).start()?;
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
            stage.machine(partner).start()?;
            stage.hand_over(target)
        })
    }

    /// Promotes a stale copy, which may lack only the rows that were confirmed without it. Those must be set aside.
    fn promote_stale_copy(&mut self, Cast { target, partner, .. }: Cast) -> anyhow::Result<()> {
        let stale_since = Instant::now();
        self.make_stale(target)?;
        self.kill(partner)?;
        self.rows.give_up(Some(stale_since));
        self.machine(target).start()?;
        self.wait_until("the claim has no current copy", soon(), |status| status.reason == "NoCurrentCopy")?;
        self.promote(target, soon())?;
        self.wait_for_write(soon())?;
        self.machine(partner).start()?;
        self.poll(soon(), |api| {
            ensure!(!operator::set_aside(api, partner)?.is_empty(), "{partner} has not set its newer data aside");
            Ok(())
        })
    }

    /// Kills a node, and waits until a write is confirmed without it.
    fn make_stale(&mut self, node: Host) -> anyhow::Result<()> {
        self.note(&format!("{node} is killed"));
        self.kill(node)?;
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

/// Returns the fault, if the scenario is one that the cluster must handle by itself.
fn fault(scenario: Scenario, host: Host) -> Option<Action> {
    let (target, peers) = (Target::Host(host), Peers::Everybody);
    Some(match scenario {
        Scenario::Kill => Action::Kill { target },
        Scenario::Stop => Action::Stop { target },
        Scenario::CutOff => Action::Partition { host, peers, direction: Direction::Both },
        Scenario::NoInbound => Action::Partition { host, peers, direction: Direction::Inbound },
        Scenario::NoOutbound => Action::Partition { host, peers, direction: Direction::Outbound },
        Scenario::NoTcp => Action::Block { host, protocol: Protocol::Tcp },
        Scenario::NoUdp => Action::Block { host, protocol: Protocol::Udp },
        Scenario::FullDisk => Action::FullDisk { target },
        Scenario::SlowDisk => Action::Disk { host, fault: DiskFault::Slow },
        Scenario::HungDisk => Action::Disk { host, fault: DiskFault::Hung },
        Scenario::HungSyncs => Action::Disk { host, fault: DiskFault::HungSyncs },
        Scenario::FailingWrites => Action::Disk { host, fault: DiskFault::FailingWrites },
        Scenario::FailingSyncs => Action::Disk { host, fault: DiskFault::FailingSyncs },
        _ => return None,
    })
}
