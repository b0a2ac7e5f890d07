//! Reads host statistics: CPU time, memory, the file system of the data directory, and this process.

use std::path::Path;

use dhow_agent::eviction::Availability;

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
    let group = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    Some(memory_in_groups(host, Path::new("/sys/fs/cgroup"), &group))
}

/// Of cgroup v2 only.
fn memory_in_groups(host: Availability, root: &Path, group: &str) -> Availability {
    let Some(group) = group.lines().find_map(|line| line.strip_prefix("0::/")) else { return host };
    let dir = root.join(group);
    let groups = dir.ancestors().take_while(|dir| dir.starts_with(root)).filter_map(|dir| {
        let read = |name: &str| std::fs::read_to_string(dir.join(name)).ok();
        // Of a group without a limit it is no number.
        let capacity: u64 = read("memory.max")?.trim().parse().ok()?;
        let used: u64 = read("memory.current")?.trim().parse().ok()?;
        let stat = read("memory.stat")?;
        // The kernel takes these back before it refuses anything.
        let files: u64 = stat.lines().find_map(|line| line.strip_prefix("inactive_file "))?.parse().ok()?;
        Some(Availability { capacity, available: capacity.saturating_sub(used.saturating_sub(files)) })
    });
    groups.fold(host, |least, group| Availability {
        capacity: least.capacity.min(group.capacity),
        available: least.available.min(group.available),
    })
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

/// Nanoseconds that the host's processors have worked since it was started.
pub(crate) fn cpu_ns() -> Option<u64> {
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
            assert_eq!(memory_in_groups(host, root.path(), groups), Availability { capacity, available }, "{groups}");
        }
    }

    #[test]
    fn there_is_a_host() {
        let found = file_system(Path::new("/")).unwrap();
        assert!(found.bytes.capacity >= found.bytes.available);
        assert_eq!(file_system(Path::new("/does/not/exist")), None);
    }
}
