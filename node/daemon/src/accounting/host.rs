//! Reads host statistics: CPU time, memory, the file system of the data directory, and this process.

use std::path::Path;

use dhow_agent::eviction::Availability;
use dhow_metrics::cgroup::Groups;

/// A file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FileSystem {
    /// Bytes in all, and bytes that are left to who is not root.
    pub(crate) bytes: Availability,
    /// Files that there may be, and that there may yet be.
    pub(crate) inodes: Availability,
}

/// The file system that a directory lies on.
pub(crate) fn file_system(dir: &Path) -> Option<FileSystem> {
    let stat = rustix::fs::statvfs(dir).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
    let bytes = Availability { capacity: bytes(stat.f_blocks), available: bytes(stat.f_bavail) };
    Some(FileSystem { bytes, inodes: Availability { capacity: stat.f_files, available: stat.f_favail } })
}

/// The device that a directory's file system lies on, as it was mounted: `/dev/sda1`.
pub(crate) fn device(dir: &Path) -> Option<String> {
    let dir = std::fs::canonicalize(dir).ok()?;
    device_of(&std::fs::read_to_string("/proc/self/mounts").ok()?, &dir)
}

fn device_of(mounts: &str, dir: &Path) -> Option<String> {
    let mounts = mounts.lines().filter_map(|line| line.split_once(' '));
    let mounts = mounts.map(|(device, rest)| (device, rest.split(' ').next().unwrap_or_default()));
    let above = mounts.filter(|(_, point)| dir.starts_with(point));
    above.max_by_key(|(_, point)| point.len()).map(|(device, _)| device.to_owned())
}

/// The memory that this process can have, and how much of it is left: the host's, or that of a control group (a service, a
/// container) which this process runs in, if there is less.
pub(crate) fn memory() -> Option<Availability> {
    let host = memory_of(&std::fs::read_to_string("/proc/meminfo").ok()?)?;
    Some(memory_in_groups(host, &Groups::of_this_process()))
}

/// The limit on this process's threads, by its control groups and its user.
pub(crate) fn threads_max() -> Option<usize> {
    let of_user = rustix::process::getrlimit(rustix::process::Resource::Nproc).current;
    let limit = Groups::of_this_process().tasks_max().into_iter().chain(of_user).min()?;
    usize::try_from(limit).ok()
}

fn memory_in_groups(host: Availability, groups: &Groups) -> Availability {
    groups.memory().map_or(host, |group| Availability {
        capacity: host.capacity.min(group.limit),
        available: host.available.min(group.available),
    })
}

/// Returns the CPU that this process can use: the processors that it may run on, or a smaller quota.
pub(crate) fn millicores() -> u64 {
    // `available_parallelism` alone would round a quota to whole processors.
    let allowed = std::fs::read_to_string("/proc/self/status").ok().and_then(|status| allowed_processors(&status));
    let usable = std::thread::available_parallelism().map_or(1, |count| count.get() as u64);
    match Groups::of_this_process().cpu() {
        Some(quota) if quota.millicores / 1000 <= usable => quota.millicores.min(allowed.unwrap_or(usable) * 1000),
        _ => usable * 1000,
    }
}

fn allowed_processors(status: &str) -> Option<u64> {
    let mask = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed:"))?;
    Some(mask.chars().filter_map(|digit| digit.to_digit(16)).map(|bits| u64::from(bits.count_ones())).sum())
}

/// Returns the bytes of the host's memory that no file backs.
pub(crate) fn anonymous_memory() -> Option<u64> {
    kib_line(&std::fs::read_to_string("/proc/meminfo").ok()?, "AnonPages:")
}

fn memory_of(meminfo: &str) -> Option<Availability> {
    Some(Availability { capacity: kib_line(meminfo, "MemTotal:")?, available: kib_line(meminfo, "MemAvailable:")? })
}

/// The bytes of a line such as `MemTotal:  24 kB`.
pub(crate) fn kib_line(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find(|line| line.starts_with(name))?;
    line.split_whitespace().nth(1)?.parse::<u64>().ok()?.checked_mul(1024)
}

/// Returns the ID of this boot of the kernel, or an empty string if it is unknown.
pub(crate) fn boot_id() -> String {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned()
}

/// Returns the CPU time of the control group whose quota limits this process, or else of the host.
pub(crate) fn cpu_ns() -> Option<u64> {
    if let Some(used_ns) = Groups::of_this_process().cpu().and_then(|cpu| cpu.used_ns) {
        return Some(used_ns);
    }
    cpu_of(&std::fs::read_to_string("/proc/stat").ok()?, rustix::param::clock_ticks_per_second())
}

fn cpu_of(stat: &str, ticks_per_s: u64) -> Option<u64> {
    let line = stat.lines().find(|line| line.starts_with("cpu "))?;
    // user, nice, system, idle, iowait, irq, softirq, steal; what guests of a hypervisor had is in user already.
    let ticks: Vec<u64> = line.split_whitespace().skip(1).map_while(|word| word.parse().ok()).collect();
    let worked = |at: usize| ticks.get(at).copied().unwrap_or(0);
    let total = worked(0) + worked(1) + worked(2) + worked(5) + worked(6);
    (ticks.len() >= 4).then(|| (u128::from(total) * 1_000_000_000 / u128::from(ticks_per_s.max(1))) as u64)
}

/// When the host was started, in seconds since 1970.
pub(crate) fn boot_time_s() -> Option<i64> {
    let stat = std::fs::read_to_string("/proc/stat").ok()?;
    stat.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hosts_words_are_understood() {
        let meminfo = "MemTotal:       24 kB\nMemFree: 1 kB\nMemAvailable:   12 kB\n";
        assert_eq!(memory_of(meminfo), Some(Availability { capacity: 24 << 10, available: 12 << 10 }));
        assert_eq!(memory_of("nonsense"), None);
        let stat = "cpu  10 20 30 1000 5 1 2 99 7 0\ncpu0 1 2 3 4\nbtime 17\n";
        assert_eq!(cpu_of(stat, 100), Some(630_000_000));
        assert_eq!(cpu_of("cpu ?", 100), None);
        let mounts = "overlay / overlay rw 0 0\n/dev/sda1 /var ext4 rw 0 0\n/dev/sdb /var ext4 rw 0 0\ntmpfs /var/run tmpfs rw 0 0\n";
        for (dir, device) in [("/var/lib/dhow", "/dev/sdb"), ("/variety", "overlay"), ("/var/run/x", "tmpfs")] {
            assert_eq!(device_of(mounts, Path::new(dir)).as_deref(), Some(device), "{dir}");
        }
    }

    #[test]
    fn a_control_group_may_have_less_memory_than_its_host() {
        let root = tempfile::tempdir().unwrap();
        let group = |path: &str, max: &str, current: &str| {
            let dir = root.path().join(path);
            std::fs::create_dir_all(&dir).unwrap();
            for (name, text) in [("max", max), ("current", current), ("stat", "anon 9\ninactive_file 10\n")] {
                std::fs::write(dir.join(format!("memory.{name}")), text).unwrap();
            }
        };
        group("system", "60\n", "30\n");
        group("system/dhow", "max\n", "20\n");
        let host = Availability { capacity: 100, available: 50 };
        for (groups, capacity, available) in [
            ("0::/system/dhow\n", 60, 40),
            ("4:memory:/elsewhere\n0::/system\n", 60, 40),
            ("0::/\n", 100, 50),
            ("4:memory:/system\n", 100, 50),
            ("", 100, 50),
        ] {
            let found = memory_in_groups(host, &Groups::new(root.path(), groups.to_owned()));
            assert_eq!(found, Availability { capacity, available }, "{groups}");
        }
    }

    #[test]
    fn container_limits_are_found_in_both_cgroup_versions() {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in [
            ("memory/memory.limit_in_bytes", "80"),
            ("memory/memory.usage_in_bytes", "70"),
            ("memory/memory.stat", "inactive_file 1\ntotal_inactive_file 10\ntotal_active_file 20"),
            ("memory/open/memory.limit_in_bytes", "9223372036854771712"),
            ("cpu/cpu.cfs_quota_us", "25000"),
            ("cpu/cpu.cfs_period_us", "50000"),
            ("cpu/open/cpu.cfs_quota_us", "-1"),
            ("cpuacct/cpuacct.usage", "7"),
            ("pod/memory.max", "60"),
            ("pod/memory.current", "60"),
            ("pod/memory.stat", "inactive_file 10\nactive_file 5\nslab_reclaimable 1"),
            ("pod/cpu.max", "150000 100000"),
            ("pod/cpu.stat", "usage_usec 9"),
            ("pod/loose/cpu.max", "400000 100000"),
            ("open/cpu.max", "max 100000"),
            ("pids/open/pids.max", "400"),
            ("pod/pids.max", "300"),
            ("pod/loose/pids.max", "max"),
        ] {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, format!("{text}\n")).unwrap();
        }
        for (membership, memory, cpu) in [
            ("4:memory:/hidden/a\n3:cpuset:/\n2:cpu,cpuacct:/hidden/a\n0::/\n", Some((80, 40)), Some((500, Some(7)))),
            ("4:memory:/open\n2:cpu:/open\n", Some((80, 40)), Some((500, Some(7)))),
            ("0::/pod/loose\n", Some((60, 16)), Some((1500, Some(9000)))),
            ("0::/open\n", None, None),
        ] {
            let groups = Groups::new(root.path(), membership.to_owned());
            assert_eq!(groups.memory().map(|found| (found.limit, found.available)), memory, "{membership}");
            assert_eq!(groups.cpu().map(|found| (found.millicores, found.used_ns)), cpu, "{membership}");
        }
        for (membership, tasks) in [("3:pids:/open", Some(400)), ("0::/pod/loose", Some(300)), ("0::/open", None)] {
            assert_eq!(Groups::new(root.path(), membership.to_owned()).tasks_max(), tasks, "{membership}");
        }
        assert_eq!(allowed_processors("Cpus_allowed:\t1,000000f0\nCpus_allowed_list:\t4-7,32\n"), Some(5));
    }

    #[test]
    fn there_is_a_host() {
        let found = file_system(Path::new("/")).unwrap();
        assert!(found.bytes.capacity >= found.bytes.available);
        assert_eq!(file_system(Path::new("/does/not/exist")), None);
    }
}
