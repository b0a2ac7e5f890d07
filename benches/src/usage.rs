//! Reads the processor time and context switches of processes, and the machine's packet counters.

use crate::control::cpu;
use anyhow::Context as _;
use std::fs;
use std::ops::Sub;
use std::time::Duration;

/// Counters of a set of processes. Only the difference between two readings means something.
#[derive(Clone, Copy)]
pub(crate) struct Usage {
    pub(crate) cpu: Duration,
    /// Voluntary and involuntary ones, of the threads that exist at the time of the reading.
    pub(crate) switches: u64,
    /// UDP datagrams sent in this network namespace. A batch that is sent with GSO counts once.
    pub(crate) datagrams: u64,
    /// TCP segments sent in this network namespace.
    pub(crate) segments: u64,
}

impl Usage {
    pub(crate) fn of(pids: &[u32]) -> anyhow::Result<Self> {
        let snmp = fs::read_to_string("/proc/net/snmp").context("reading the packet counters")?;
        Ok(Self {
            cpu: cpu_time(pids)?,
            switches: pids.iter().flat_map(|pid| thread_statuses(*pid)).map(|status| switches(&status)).sum(),
            datagrams: counter(&snmp, "Udp:", "OutDatagrams").context("the kernel counts no UDP datagrams")?,
            segments: counter(&snmp, "Tcp:", "OutSegs").context("the kernel counts no TCP segments")?,
        })
    }
}

impl Sub for Usage {
    type Output = Self;

    fn sub(self, earlier: Self) -> Self {
        Self {
            cpu: self.cpu.saturating_sub(earlier.cpu),
            switches: self.switches.saturating_sub(earlier.switches),
            datagrams: self.datagrams.saturating_sub(earlier.datagrams),
            segments: self.segments.saturating_sub(earlier.segments),
        }
    }
}

/// Returns a process and all its descendants.
pub(crate) fn with_descendants(pid: u32) -> Vec<u32> {
    let parent = |pid: u32| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse::<u32>().ok()
    };
    let all = fs::read_dir("/proc").into_iter().flatten().flatten();
    let all = all.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let parents: Vec<(u32, u32)> = all.filter_map(|pid| Some((pid, parent(pid)?))).collect();
    let (mut found, mut next) = (vec![pid], 0);
    while let Some(&current) = found.get(next) {
        found.extend(parents.iter().filter(|(_, parent)| *parent == current).map(|(child, _)| *child));
        next += 1;
    }
    found
}

pub(crate) fn cpu_time(pids: &[u32]) -> anyhow::Result<Duration> {
    pids.iter().map(|pid| cpu(*pid)).sum()
}

/// Waits until these `dhow` processes have had no child for a second, which means that nothing is being compiled.
pub(crate) async fn until_compiled(pids: &[u32]) {
    const POLL: Duration = Duration::from_millis(100);
    const QUIET_POLLS: u32 = 10;
    let mut quiet = 0;
    while quiet < QUIET_POLLS {
        tokio::time::sleep(POLL).await;
        quiet = if pids.iter().all(|pid| with_descendants(*pid).len() == 1) { quiet + 1 } else { 0 };
    }
}

/// Reads the status of each thread. A thread that ends meanwhile is left out.
fn thread_statuses(pid: u32) -> Vec<String> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    threads.filter_map(|thread| fs::read_to_string(thread.path().join("status")).ok()).collect()
}

fn switches(status: &str) -> u64 {
    let counts = status.lines().filter_map(|line| line.split_once("voluntary_ctxt_switches:"));
    counts.filter_map(|(_, count)| count.trim().parse::<u64>().ok()).sum()
}

/// Finds a value in `/proc/net/snmp`, where each protocol has a line of names and a line of values.
fn counter(snmp: &str, protocol: &str, name: &str) -> Option<u64> {
    let mut lines = snmp.lines().filter(|line| line.starts_with(protocol)).map(str::split_whitespace);
    lines.next()?.zip(lines.next()?).find(|(found, _)| *found == name)?.1.parse().ok()
}
