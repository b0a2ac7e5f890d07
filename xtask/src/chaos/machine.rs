//! One host of the cluster: its namespaces, disk, clock and `dhow` process.

use anyhow::{Context as _, bail};
use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Stdio;

use super::fault::Host;
use super::namespace::{Namespace, Process, output};

/// Size of a data directory. It uses this much memory only while it is full.
const DISK_MB: u32 = 512;

/// The files that all machines of a run share.
#[derive(Clone)]
pub struct Paths {
    /// Holds the logs, the clock files and the mount points.
    pub dir: PathBuf,
    pub binary: PathBuf,
    pub faketime: PathBuf,
}

pub struct Machine {
    process: Option<Process>,
    /// The arguments of the first start, which a restart repeats as a service manager would.
    args: Vec<String>,
    pub namespace: Namespace,
    host: Host,
    paths: Paths,
}

impl Machine {
    pub(super) fn create(host: Host, paths: &Paths) -> anyhow::Result<Self> {
        let namespace = Namespace::create()?;
        let machine = Self { process: None, args: Vec::new(), namespace, host, paths: paths.clone() };
        fs::create_dir(machine.file("data"))?;
        // A killed process leaves files in `/dev/shm`.
        for dir in [machine.file("data"), "/dev/shm".into()] {
            let mut mount = machine.namespace.command("mount");
            mount.args(["--no-mtab", "-t", "tmpfs", "-o", &format!("size={DISK_MB}m"), "none"]).arg(&dir);
            output(&mut mount, "").with_context(|| format!("mounting `{}`", dir.display()))?;
        }
        machine.set_clock(0)?;
        Ok(machine)
    }

    pub fn start(&mut self, args: &[&str]) -> anyhow::Result<()> {
        self.args = args.iter().map(|arg| (*arg).to_owned()).collect();
        self.restart()
    }

    pub(super) fn restart(&mut self) -> anyhow::Result<()> {
        let log = File::options().create(true).append(true).open(self.file("log"))?;
        let mut command = self.namespace.command("env");
        command.arg(format!("LD_PRELOAD={}", self.paths.faketime.display())).arg(&self.paths.binary);
        command.args(&self.args).args(["--name", &self.host.to_string(), "--data-dir"]).arg(self.file("data"));
        command.env("FAKETIME_TIMESTAMP_FILE", self.file("clock")).env("FAKETIME_CACHE_DURATION", "1");
        // Setting a real clock changes neither the monotonic clock nor the times of existing files.
        command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1").env("NO_FAKE_STAT", "1");
        command.env("HOME", self.file("data")).env("RUST_BACKTRACE", "1");
        command.env("DHOW_LOG", std::env::var_os("DHOW_LOG").unwrap_or_else(|| "info".into()));
        // A stopped process in the run's process group would get SIGHUP when the shell that started the run exits.
        command.process_group(0);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.process = Some(Process(command.spawn().with_context(|| format!("starting {}", self.host))?));
        Ok(())
    }

    /// Kills the process, unless it has exited by itself, which is an error.
    pub(super) fn kill(&mut self) -> anyhow::Result<()> {
        self.check_alive()?;
        self.process = None;
        Ok(())
    }

    pub(super) fn signal(&mut self, name: &str) -> anyhow::Result<()> {
        // The ID of a reaped process may belong to another process.
        self.check_alive()?;
        let pid = self.process.as_ref().context("a signaled process is running")?.0.id();
        output(self.namespace.command("sh").args(["-c", &format!("kill -s {name} {pid}")]), "").map(drop)
    }

    /// Fails if the process has exited without being killed by the run.
    pub(super) fn check_alive(&mut self) -> anyhow::Result<()> {
        let Some(process) = &mut self.process else { return Ok(()) };
        let Some(status) = process.0.try_wait()? else { return Ok(()) };
        bail!("{} exited unexpectedly ({status}): {}", self.host, self.log().lines().last().unwrap_or_default())
    }

    pub(super) fn set_clock(&self, offset_hours: i32) -> anyhow::Result<()> {
        // The process must never read a partly written file.
        fs::write(self.file("clock.new"), format!("{:+}\n", offset_hours * 3600))?;
        fs::rename(self.file("clock.new"), self.file("clock")).context("setting a clock")
    }

    pub(super) fn fill_disk(&self) -> anyhow::Result<()> {
        let mut filler = File::options().create(true).append(true).open(self.in_data("filler"))?;
        let block = vec![0; 1 << 20];
        for _ in 0..=DISK_MB {
            match filler.write_all(&block) {
                Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(()),
                written => written.context("filling a disk")?,
            }
        }
        bail!("the disk of {} holds more than {DISK_MB} MB", self.host)
    }

    pub(super) fn free_disk(&self) -> anyhow::Result<()> {
        fs::remove_file(self.in_data("filler")).context("freeing a disk")
    }

    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.file("log")).unwrap_or_default()).into_owned()
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.in_data("dhow.kubeconfig")
    }

    /// Returns a path by which other mount namespaces reach a file in the data directory.
    fn in_data(&self, name: &str) -> PathBuf {
        format!("/proc/{}/root{}/{name}", self.namespace.pid(), self.file("data").display()).into()
    }

    fn file(&self, extension: &str) -> PathBuf {
        self.paths.dir.join(format!("{}.{extension}", self.host))
    }
}
