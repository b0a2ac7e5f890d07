//! Runs a real agent in a network namespace of its own, and reads the kernel's counters of its only interface.

use crate::cluster::binary;
use crate::control::{Control, Process};
use anyhow::{Context as _, ensure};
use std::path::Path;
use std::process::Command;

/// The addresses of the control nodes, in the namespace of the benchmark.
pub(super) const SERVERS: [&str; 3] = ["10.99.0.1", "10.99.0.2", "10.99.0.3"];
pub(super) const NAME: &str = "device";
pub(super) const ADDRESS: &str = "10.99.0.100";
/// The interface counts this header too, but a mobile link has none.
const ETHERNET_BYTES: u64 = 14;

/// Both ends have one hardware address, so that they need no ARP. Segmentation offload would hide headers.
const UPLINK: &str = "
ip link add uplink address 02:00:00:00:00:01 gso_max_segs 1 type veth \
    peer name device address 02:00:00:00:00:01 gso_max_segs 1 netns $PPID
ip link set uplink arp off addrgenmode none
ip address add 10.99.0.100/24 dev uplink
ip link set uplink up
ip link set lo up
nsenter -t $PPID -n sh -ec 'ip link set device arp off addrgenmode none; ip link set device up
    ip route add 10.99.0.100 dev device'
exec \"$@\"";

/// Gives the benchmark's namespace the addresses of the control nodes.
pub(super) fn prepare_network() -> anyhow::Result<()> {
    let addresses = SERVERS.map(|ip| format!("ip address add {ip}/32 dev lo")).join("; ");
    let status = Command::new("sh").args(["-ec", &format!("ip link set lo up; {addresses}")]).status()?;
    ensure!(status.success(), "setting up the network with `ip` failed");
    Ok(())
}

/// The agent. Its interface disappears with it.
pub(super) struct Device {
    process: Process,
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
        Self::start_with(control, token, dir, &binary()?, &[])
    }

    /// The same with another binary and more flags.
    pub(super) fn start_with(
        control: &Control,
        token: &str,
        dir: tempfile::TempDir,
        binary: &Path,
        flags: &[String],
    ) -> anyhow::Result<Self> {
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-ec", UPLINK, "sh"]).arg(binary);
        command.args(["agent", "--server", control.url(), "--token", token, "--name", NAME]).args(flags);
        command.args(["--eviction-hard", "memory.available<1Mi", "--data-dir"]).arg(dir.path());
        Ok(Self { process: Process::start(&mut command)?, _dir: dir })
    }

    pub(super) fn pid(&self) -> u32 {
        self.process.pid()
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
            let text = std::fs::read_to_string(format!("/proc/{}/net/{file}", self.process.pid()))?;
            let row = text.lines().rev().find_map(|line| line.trim().strip_prefix(label));
            Ok(row.context("no such counters")?.split_whitespace().map(|cell| cell.parse().unwrap_or(0)).collect())
        };
        let (interface, tcp) = (row("dev", "uplink:")?, row("snmp", "Tcp:")?);
        let bytes = |at: usize| interface[at] - interface[at + 1] * ETHERNET_BYTES;
        Ok(Traffic { received: bytes(0), sent: bytes(8), segments: tcp[9] })
    }
}
