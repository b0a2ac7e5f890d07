//! Connects the machines to one bridge, and injects faults into them.

use dhow_testing::Namespace;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::fault::{CLIENT_IP, Fault, FaultKind, Host, Protocol, Route};
use super::machine::{Machine, Paths};

/// Partitions add their rules to this chain.
const FIREWALL: &str = "table ip chaos { chain input { type filter hook input priority filter; }; }\n";

pub struct Testbed {
    machines: BTreeMap<Host, Machine>,
    /// Holds the bridge and the clients.
    pub hub: Arc<Namespace>,
}

impl Testbed {
    /// Creates the network and the disks, and starts no `dhow` process.
    pub fn create(paths: &Paths) -> anyhow::Result<Self> {
        let hub = Namespace::with_bridge(CLIENT_IP)?;
        hub.filter(FIREWALL)?;
        let mut machines = BTreeMap::new();
        for host in Host::all() {
            let machine = Machine::create(host, paths)?;
            hub.plug(&format!("to-{host}"), &machine.namespace, ("eth0", &host.ip()))?;
            machine.namespace.filter(FIREWALL)?;
            machines.insert(host, machine);
        }
        Ok(Self { machines, hub: Arc::new(hub) })
    }

    pub fn machine(&mut self, host: Host) -> &mut Machine {
        self.machines.get_mut(&host).expect("every host has a machine")
    }

    /// Fails if a process has exited without being killed by the run.
    pub(super) fn check_alive(&mut self) -> anyhow::Result<()> {
        self.machines.values_mut().try_for_each(Machine::check_alive)
    }

    /// Checks the processes, and keeps up the faults that would wear off.
    pub(super) fn tend(&mut self) -> anyhow::Result<()> {
        self.machines.values().try_for_each(Machine::keep_disk_full)?;
        self.check_alive()
    }

    pub fn inject(&mut self, fault: Fault) -> anyhow::Result<()> {
        let machine = self.machine(fault.host);
        match fault.kind {
            FaultKind::Kill => machine.kill(),
            FaultKind::Stop => machine.signal(libc::SIGSTOP),
            FaultKind::FullDisk => machine.fill_disk(),
            FaultKind::ClockJump { hours } => machine.set_clock(hours),
            FaultKind::Disk(fault) => machine.set_disk_fault(Some(fault)),
            FaultKind::Partition(..) => self.block(fault, ""),
            FaultKind::Blocked(Protocol::Tcp) => self.block(fault, "ip protocol tcp"),
            FaultKind::Blocked(Protocol::Udp) => self.block(fault, "ip protocol udp"),
        }
    }

    /// Ends a fault; ending one partition ends all of them.
    pub(super) fn heal(&mut self, fault: Fault) -> anyhow::Result<()> {
        let machine = self.machine(fault.host);
        match fault.kind {
            FaultKind::Kill => machine.restart(),
            FaultKind::Stop => machine.signal(libc::SIGCONT),
            FaultKind::FullDisk => machine.free_disk(),
            FaultKind::ClockJump { .. } => machine.set_clock(0),
            FaultKind::Disk(_) => machine.set_disk_fault(None),
            FaultKind::Partition(..) | FaultKind::Blocked(_) => {
                let namespaces = self.machines.values().map(|machine| &machine.namespace);
                namespaces
                    .chain([&*self.hub])
                    .try_for_each(|namespace| Ok(namespace.run("nft flush chain ip chaos input")?))
            }
        }
    }

    /// Drops packets at the receiver, because a rule at the sender would make its `send` calls fail.
    fn block(&self, fault: Fault, filter: &str) -> anyhow::Result<()> {
        fault.blocked_routes().iter().try_for_each(|Route { from, to }| {
            let receiver = self.machines.iter().find(|(host, _)| host.ip() == *to);
            let namespace = receiver.map_or(&*self.hub, |(_, machine)| &machine.namespace);
            Ok(namespace.run(&format!("nft add rule ip chaos input ip saddr {from} ip daddr {to} {filter} drop"))?)
        })
    }
}
