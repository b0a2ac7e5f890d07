//! Reads the limits and usage of the control groups (v1 and v2) that contain this process.

use std::path::{Path, PathBuf};

/// cgroup v1 reports the lack of a memory limit as a number close to `i64::MAX`.
const UNLIMITED: u64 = 1 << 62;

/// The memory of the tightest groups, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    pub limit: u64,
    /// Includes cached files, which the kernel drops before it kills a process.
    pub available: u64,
}

impl Memory {
    /// Reads the memory of the whole machine from the content of `/proc/meminfo`.
    pub fn of_machine(meminfo: &str) -> Option<Self> {
        let bytes = |name: &str| {
            let kib = meminfo.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok());
            kib.map(|kib: u64| kib << 10)
        };
        Some(Self { limit: bytes("MemTotal:")?, available: bytes("MemAvailable:")? })
    }

    /// Returns what a process has that is subject to both.
    #[must_use]
    pub fn min(self, other: Self) -> Self {
        Self { limit: self.limit.min(other.limit), available: self.available.min(other.available) }
    }
}

/// The group with the smallest CPU quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cpu {
    pub millicores: u64,
    pub used_ns: Option<u64>,
}

/// The control groups of a process.
#[derive(Debug)]
pub struct Groups {
    root: PathBuf,
    /// In the format of `/proc/self/cgroup`.
    membership: String,
}

impl Groups {
    pub fn of_this_process() -> Self {
        let membership = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        Self::new(Path::new("/sys/fs/cgroup"), membership)
    }

    /// Takes the directory where the hierarchies are mounted, and the content of `/proc/PID/cgroup`.
    pub fn new(root: &Path, membership: String) -> Self {
        Self { root: root.to_owned(), membership }
    }

    /// Returns `None` if no group limits memory.
    pub fn memory(&self) -> Option<Memory> {
        self.memory_by(&mut read)
    }

    /// Like [`Self::memory`], with a function that reads a file in a group's directory.
    pub fn memory_by(&self, read: &mut dyn FnMut(&Path, &str) -> Option<String>) -> Option<Memory> {
        let of = |(dir, [limit, usage, prefix]): (PathBuf, [&str; 3])| {
            let limit = read(&dir, limit)?.trim().parse().ok().filter(|limit: &u64| *limit < UNLIMITED)?;
            let stat = read(&dir, "memory.stat")?;
            let used = read(&dir, usage)?.trim().parse::<u64>().ok()?;
            let caches = ["active_file", "inactive_file", "slab_reclaimable"];
            let cached: u64 = caches.iter().filter_map(|name| field(&stat, &format!("{prefix}{name}"))).sum();
            Some(Memory { limit, available: limit.saturating_sub(used.saturating_sub(cached)) })
        };
        let v1 = self.paths("memory").map(|path| {
            (self.root.join("memory").join(path), ["memory.limit_in_bytes", "memory.usage_in_bytes", "total_"])
        });
        let v2 = self.paths("").map(|path| (self.root.join(path), ["memory.max", "memory.current", ""]));
        v1.chain(v2).filter_map(of).reduce(Memory::min)
    }

    /// Returns `None` if no group has a quota.
    pub fn cpu(&self) -> Option<Cpu> {
        let millicores = |quota: u64, period: u64| quota.saturating_mul(1000).checked_div(period);
        let v1 = self.paths("cpu").filter_map(|path| {
            let dir = self.root.join("cpu").join(path);
            let millicores = millicores(number(&dir, "cpu.cfs_quota_us")?, number(&dir, "cpu.cfs_period_us")?)?;
            Some(Cpu { millicores, used_ns: number(&self.root.join("cpuacct").join(path), "cpuacct.usage") })
        });
        let v2 = self.paths("").filter_map(|path| {
            let dir = self.root.join(path);
            let max = read(&dir, "cpu.max")?;
            let (quota, period) = max.trim().split_once(' ')?;
            let millicores = millicores(quota.parse().ok()?, period.parse().ok()?)?;
            let used_us = read(&dir, "cpu.stat").and_then(|stat| field(&stat, "usage_usec"));
            Some(Cpu { millicores, used_ns: used_us.map(|us| us.saturating_mul(1000)) })
        });
        v1.chain(v2).min_by_key(|cpu| cpu.millicores)
    }

    /// Returns the lowest limit on processes and threads, or `None` if no group has one.
    pub fn tasks_max(&self) -> Option<u64> {
        let v1 = self.paths("pids").map(|path| self.root.join("pids").join(path));
        let v2 = self.paths("").map(|path| self.root.join(path));
        v1.chain(v2).filter_map(|dir| number(&dir, "pids.max")).min()
    }

    /// Returns the path of the group and of its ancestors, for a v1 controller or, with an empty name, for v2.
    ///
    /// A container without a cgroup namespace sees the host's path but has its own group mounted at the root. Only the
    /// last, empty path exists then.
    fn paths(&self, controller: &str) -> impl Iterator<Item = &Path> {
        let path = self.membership.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            controllers.split(',').any(|name| name == controller).then_some(Path::new(path))
        });
        path.into_iter().flat_map(Path::ancestors)
    }
}

/// The bytes of the machine's memory, or the limit of this process's groups if that is less.
pub fn memory_capacity() -> u64 {
    let info = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let both = Memory::of_machine(&info).into_iter().chain(Groups::of_this_process().memory());
    both.reduce(Memory::min).map_or(UNLIMITED, |memory| memory.limit)
}

fn read(dir: &Path, name: &str) -> Option<String> {
    std::fs::read_to_string(dir.join(name)).ok()
}

/// Returns `None` also for `max` and `-1`, which mean that there is no limit.
fn number(dir: &Path, name: &str) -> Option<u64> {
    read(dir, name)?.trim().parse().ok()
}

fn field(stat: &str, name: &str) -> Option<u64> {
    stat.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}
