//! One host of the cluster: its namespaces, disk, clock and `dhow` process.

use anyhow::{Context as _, bail};
use dhow_testing::{Dhow, Namespace, Process, output};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use super::disk::Disk;
use super::fault::{DiskFault, Host};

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
    /// The directory of the volumes, if it is a disk of its own. All disk faults then apply to that disk.
    volumes: Option<PathBuf>,
    /// Controls that disk for the running process.
    disk: Option<Disk>,
    /// The arguments of the first start, which a restart repeats as a service manager would.
    args: Vec<String>,
    pub namespace: Namespace,
    host: Host,
    paths: Paths,
}

impl Machine {
    pub(super) fn create(host: Host, paths: &Paths) -> anyhow::Result<Self> {
        let namespace = Namespace::with_mounts()?;
        let machine =
            Self { process: None, volumes: None, disk: None, args: Vec::new(), namespace, host, paths: paths.clone() };
        fs::create_dir(machine.file("data"))?;
        // A killed process leaves files in `/dev/shm`.
        for dir in [machine.file("data"), "/dev/shm".into()] {
            machine.mount_tmpfs(&dir)?;
        }
        machine.set_clock(0)?;
        Ok(machine)
    }

    /// Gives the volumes a disk of their own, before the first start.
    pub(super) fn add_volume_disk(&mut self) -> anyhow::Result<()> {
        fs::create_dir(self.in_data("volumes"))?;
        self.volumes = Some(self.file("data").join("volumes"));
        self.mount_empty_disk()
    }

    pub fn start(&mut self, args: &[&str]) -> anyhow::Result<()> {
        self.args = args.iter().map(|arg| (*arg).to_owned()).collect();
        self.restart()
    }

    pub(super) fn restart(&mut self) -> anyhow::Result<()> {
        let log = File::options().create(true).append(true).open(self.file("log"))?;
        let preload = format!("LD_PRELOAD={}", self.paths.faketime.display());
        let launch = self.dhow().wrapped(["env", &preload]).launch(&self.args, self.file("data"));
        let mut command = launch.flag("--name", self.host.to_string()).command;
        command.env("FAKETIME_TIMESTAMP_FILE", self.file("clock")).env("FAKETIME_CACHE_DURATION", "1");
        // Setting a real clock changes neither the monotonic clock nor the times of existing files.
        command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1").env("NO_FAKE_STAT", "1");
        command.env("HOME", self.file("data")).env("RUST_BACKTRACE", "1");
        command.env("DHOW_LOG", std::env::var_os("DHOW_LOG").unwrap_or_else(|| "info".into()));
        // A stopped process in the run's process group would get SIGHUP when the shell that started the run exits.
        command.process_group(0);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let spawned = match &self.volumes {
            Some(dir) => Disk::spawn(command, dir.clone()).map(|(disk, child)| (Some(disk), child)),
            None => command.spawn().map(|child| (None, child)).map_err(Into::into),
        };
        let (disk, child) = spawned.with_context(|| format!("starting {}", self.host))?;
        (self.process, self.disk) = (Some(child.into()), disk);
        Ok(())
    }

    /// Kills the process, unless it has exited by itself, which is an error.
    pub(super) fn kill(&mut self) -> anyhow::Result<()> {
        self.check_alive()?;
        self.process = None;
        Ok(())
    }

    pub(super) fn shut_down(&mut self) -> anyhow::Result<()> {
        let stopped = self.process.take().map_or(Ok(()), |mut process| process.terminate());
        stopped.with_context(|| format!("stopping {}", self.host))
    }

    pub(super) fn signal(&mut self, signal: i32) -> anyhow::Result<()> {
        self.check_alive()?;
        Ok(self.process.as_mut().context("a signaled process is running")?.signal(signal)?)
    }

    /// Fails if the process has exited without being killed by the run.
    pub(super) fn check_alive(&mut self) -> anyhow::Result<()> {
        let Some(process) = &mut self.process else { return Ok(()) };
        let Some(status) = process.try_wait()? else { return Ok(()) };
        bail!("{} exited unexpectedly ({status}): {}", self.host, self.log().lines().last().unwrap_or_default())
    }

    pub(super) fn set_clock(&self, offset_hours: i32) -> anyhow::Result<()> {
        // The process must never read a partly written file.
        fs::write(self.file("clock.new"), format!("{:+}\n", offset_hours * 3600))?;
        fs::rename(self.file("clock.new"), self.file("clock")).context("setting a clock")
    }

    pub(super) fn fill_disk(&self) -> anyhow::Result<()> {
        let mut filler = File::options().create(true).append(true).open(self.filler())?;
        let block = vec![0; 1 << 20];
        for _ in 0..=DISK_MB {
            match filler.write_all(&block) {
                Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(()),
                written => written.context("filling a disk")?,
            }
        }
        bail!("the disk of {} holds more than {DISK_MB} MB", self.host)
    }

    /// Takes the space that an agent has freed on a full disk of volumes, as the program that has filled it would.
    pub(super) fn keep_disk_full(&self) -> anyhow::Result<()> {
        if self.volumes.is_some() && self.filler().exists() { self.fill_disk() } else { Ok(()) }
    }

    pub(super) fn free_disk(&self) -> anyhow::Result<()> {
        fs::remove_file(self.filler()).context("freeing a disk")
    }

    pub(super) fn set_disk_fault(&self, fault: Option<DiskFault>) -> anyhow::Result<()> {
        self.disk.as_ref().context("the volumes have no disk of their own")?.set(fault)
    }

    /// Hides the disk behind an empty one, until [`Self::unmount_disk`].
    pub(super) fn mount_empty_disk(&self) -> anyhow::Result<()> {
        self.mount_tmpfs(&self.disk_dir())
    }

    pub(super) fn unmount_disk(&self) -> anyhow::Result<()> {
        let mut umount = self.namespace.command("umount");
        output(umount.args(["--no-mtab", "--lazy"]).arg(self.disk_dir()), "").map(drop).context("unmounting a disk")
    }

    pub(super) fn wipe_disk(&self) -> anyhow::Result<()> {
        self.unmount_disk()?;
        self.mount_empty_disk()
    }

    /// Copies the disk at one moment, as a hypervisor's snapshot does.
    pub(super) fn save_image(&mut self) -> anyhow::Result<()> {
        self.signal(libc::SIGSTOP)?;
        self.tar(&["--create", "--sparse", "."]).context("saving the image of a disk")?;
        self.signal(libc::SIGCONT)
    }

    pub(super) fn restore_image(&self) -> anyhow::Result<()> {
        self.wipe_disk()?;
        self.tar(&["--extract"]).context("restoring the image of a disk")
    }

    /// Lists the files on the disk, with their sizes.
    pub(super) fn list_disk(&self) -> anyhow::Result<String> {
        Ok(output(self.namespace.command("ls").arg("-lAR").arg(self.disk_dir()), "")?)
    }

    /// Fills a server's empty data directory from a backup in the run's directory.
    pub(super) fn restore(&self, backup: &str) -> anyhow::Result<()> {
        let mut command = self.dhow().command();
        command.arg("restore").arg(self.paths.dir.join(backup)).arg("--data-dir").arg(self.file("data"));
        output(&mut command, "").map(drop).context("running `dhow restore`")
    }

    pub(super) fn remove_identity(&self) -> anyhow::Result<()> {
        fs::remove_dir_all(self.in_data("identity")).context("removing an agent's identity")
    }

    pub(super) fn empty_file(&self, name: &str) -> anyhow::Result<()> {
        File::options()
            .write(true)
            .truncate(true)
            .open(self.in_data(name))
            .map(drop)
            .with_context(|| format!("emptying `{name}`"))
    }

    /// Reads the log files of the Pods whose names start with `pod`.
    pub(super) fn container_logs(&self, pod: &str) -> BTreeMap<PathBuf, String> {
        let below = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
        let is_wanted = |file: &PathBuf| {
            file.to_string_lossy().contains(&format!("/default_{pod}"))
                && file.extension().is_some_and(|it| it == "log")
        };
        let files = below(self.in_data("logs")).flat_map(below).filter(is_wanted);
        files.filter_map(|file| Some((file.clone(), fs::read_to_string(file).ok()?))).collect()
    }

    /// Returns the text of the files with this name at the top of the machine's volumes.
    pub(super) fn read_in_volumes(&self, name: &str) -> String {
        let volumes = fs::read_dir(self.in_data("volumes")).into_iter().flatten().flatten();
        volumes.filter_map(|volume| fs::read_to_string(volume.path().join(name)).ok()).collect()
    }

    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.file("log")).unwrap_or_default()).into_owned()
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.in_data("dhow.kubeconfig")
    }

    fn dhow(&self) -> Dhow<'_> {
        Dhow::new(&self.paths.binary).inside(&self.namespace)
    }

    fn mount_tmpfs(&self, dir: &Path) -> anyhow::Result<()> {
        let mut mount = self.namespace.command("mount");
        mount.args(["--no-mtab", "-t", "tmpfs", "-o", &format!("size={DISK_MB}m"), "none"]).arg(dir);
        output(&mut mount, "").map(drop).with_context(|| format!("mounting `{}`", dir.display()))
    }

    fn tar(&self, args: &[&str]) -> anyhow::Result<()> {
        let mut tar = self.namespace.command("tar");
        tar.args(["--xattrs", "--file", "/dev/shm/image", "--directory"]).arg(self.disk_dir());
        Ok(output(tar.args(args), "").map(drop)?)
    }

    fn disk_dir(&self) -> PathBuf {
        self.volumes.clone().unwrap_or_else(|| self.file("data"))
    }

    fn filler(&self) -> PathBuf {
        self.in_data(if self.volumes.is_some() { "volumes/.filler" } else { "filler" })
    }

    /// Returns a path by which other mount namespaces reach a file in the data directory.
    fn in_data(&self, name: &str) -> PathBuf {
        format!("/proc/{}/root{}/{name}", self.namespace.pid(), self.file("data").display()).into()
    }

    fn file(&self, extension: &str) -> PathBuf {
        self.paths.dir.join(format!("{}.{extension}", self.host))
    }
}
