//! Limits a process with a cgroup of version 1, which needs root.

use anyhow::Context as _;
use std::fs;
use std::path::PathBuf;

/// A cgroup below that of this process. It must outlive its members, or it cannot be removed.
pub(crate) struct Group(pub(crate) PathBuf);

impl Group {
    /// Creates a group of a controller, such as `memory`, and writes a limit to one of its files.
    pub(crate) fn create(controller: &str, (file, limit): (&str, u64)) -> anyhow::Result<Self> {
        let groups = fs::read_to_string("/proc/self/cgroup")?;
        let own = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let own =
            own.filter(|(names, _)| names.split(',').any(|name| name == controller)).map(|(_, path)| path).next_back();
        let own = own.with_context(|| format!("cgroup v1 has no {controller} controller here"))?;
        let path = PathBuf::from(format!("/sys/fs/cgroup/{controller}{own}/dhow-bench-{}", std::process::id()));
        fs::create_dir(&path).with_context(|| format!("creating `{}`", path.display()))?;
        let group = Self(path);
        fs::write(group.0.join(file), limit.to_string()).context("setting the limit")?;
        Ok(group)
    }

    pub(crate) fn add(&self, pid: u32) -> anyhow::Result<()> {
        fs::write(self.0.join("cgroup.procs"), pid.to_string()).context("moving a process into its cgroup")
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir(&self.0) {
            println!("note: removing `{}` failed: {error}", self.0.display());
        }
    }
}
