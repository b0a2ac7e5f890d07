//! Runs a real agent in a network namespace of its own, and reads the kernel's counters of its only interface.

use crate::cluster::{dhow, start_node};
use crate::control::Control;
use anyhow::Context as _;
use dhow_testing::{Namespace, Node, ON_FULL_DISKS, output};
use std::process::Command;

/// The addresses of the control nodes, in the namespace of the benchmark.
pub(super) const SERVERS: [&str; 3] = ["10.99.0.1", "10.99.0.2", "10.99.0.3"];
pub(super) const NAME: &str = "device";
const ADDRESS: &str = "10.99.0.100";
/// The interface counts this header too, but a mobile link has none.
const ETHERNET_BYTES: u64 = 14;

/// Both ends have one hardware address, so that they need no ARP. Segmentation offload would hide headers.
const LINK_END: &str = "address 02:00:00:00:00:01 gso_max_segs 1";
const WITHOUT_ARP: &str = "arp off addrgenmode none";

/// Gives the benchmark's namespace the addresses of the control nodes.
pub(super) fn prepare_network() -> anyhow::Result<()> {
    SERVERS.iter().try_for_each(|server| ip(&format!("address add {server}/32 dev lo")))
}

/// Changes the network of the benchmark's own namespace.
fn ip(line: &str) -> anyhow::Result<()> {
    output(Command::new("ip").args(line.split(' ')), "").map(drop).with_context(|| format!("running `ip {line}`"))
}

/// The agent. Its interface disappears with it.
pub(super) struct Device {
    _process: Node,
    namespace: Namespace,
    _dir: tempfile::TempDir,
}

/// IP traffic with its headers.
#[derive(Clone, Copy)]
pub(super) struct Traffic {
    pub(super) received: u64,
    pub(super) sent: u64,
    /// Received packets of TCP, which carries all objects.
    pub(super) segments: u64,
}

impl Traffic {
    pub(super) fn total(self) -> u64 {
        self.received + self.sent
    }
}

impl Device {
    pub(super) fn start(control: &Control, token: &str, dir: tempfile::TempDir) -> anyhow::Result<Self> {
        let namespace = Namespace::create()?;
        ip(&format!("link add device {LINK_END} type veth peer name uplink {LINK_END} netns {}", namespace.pid()))?;
        namespace.run(&format!("ip link set uplink {WITHOUT_ARP}"))?;
        namespace.add_address("uplink", ADDRESS)?;
        ip(&format!("link set device {WITHOUT_ARP}"))?;
        ip("link set device up")?;
        ip(&format!("route add {ADDRESS} dev device"))?;
        let agent = dhow()?.inside(&namespace).agent(dir.path(), control.url());
        let mut agent = agent.args(["--token", token, "--name", NAME]).args(ON_FULL_DISKS);
        Ok(Self { _process: start_node(&mut agent)?, namespace, _dir: dir })
    }

    /// Returns the traffic while `work` runs.
    pub(super) async fn count(&self, work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<Traffic> {
        let before = self.counters()?;
        work.await?;
        let Traffic { received, sent, segments } = self.counters()?;
        Ok(Traffic {
            received: received - before.received,
            sent: sent - before.sent,
            segments: segments - before.segments,
        })
    }

    fn counters(&self) -> anyhow::Result<Traffic> {
        let row = |file: &str, label: &str| -> anyhow::Result<Vec<u64>> {
            let text = std::fs::read_to_string(format!("/proc/{}/net/{file}", self.namespace.pid()))?;
            let row = text.lines().rev().find_map(|line| line.trim().strip_prefix(label));
            Ok(row.context("no such counters")?.split_whitespace().map(|cell| cell.parse().unwrap_or(0)).collect())
        };
        let (interface, tcp) = (row("dev", "uplink:")?, row("snmp", "Tcp:")?);
        let bytes = |at: usize| interface[at] - interface[at + 1] * ETHERNET_BYTES;
        Ok(Traffic { received: bytes(0), sent: bytes(8), segments: tcp[9] })
    }
}
