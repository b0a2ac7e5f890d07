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
        let of = |dir: PathBuf, [limit, usage, prefix]: [&str; 3]| {
            let limit = number(&dir, limit).filter(|limit| *limit < UNLIMITED)?;
            let stat = read(&dir, "memory.stat")?;
            let caches = ["active_file", "inactive_file", "slab_reclaimable"];
            let cached: u64 = caches.iter().filter_map(|name| field(&stat, &format!("{prefix}{name}"))).sum();
            Some(Memory { limit, available: limit.saturating_sub(number(&dir, usage)?.saturating_sub(cached)) })
        };
        let v1 = self.paths("memory").filter_map(|path| {
            of(self.root.join("memory").join(path), ["memory.limit_in_bytes", "memory.usage_in_bytes", "total_"])
        });
        let v2 = self.paths("").filter_map(|path| of(self.root.join(path), ["memory.max", "memory.current", ""]));
        v1.chain(v2).reduce(|a, b| Memory { limit: a.limit.min(b.limit), available: a.available.min(b.available) })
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
