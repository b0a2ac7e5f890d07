//! Runs `dhow server` and `dhow agent` as separate child processes, so that their memory can be measured separately.
//! Both are killed by process ID.

use crate::cluster::{dhow, run_client, start_node};
use anyhow::{Context as _, bail};
use dhow_client::{Client, Config};
use dhow_testing::{Dhow, Launch, Node};
use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A control node.
pub(crate) struct Control {
    process: Node,
    dir: tempfile::TempDir,
}

impl Control {
    /// Starts one with an empty data directory below `parent`.
    pub(crate) fn start(parent: &Path) -> anyhow::Result<Self> {
        Self::start_with(parent, &[])
    }

    /// The same with more flags.
    pub(crate) fn start_with(parent: &Path, flags: &[&OsStr]) -> anyhow::Result<Self> {
        Self::run_below(parent, "server", flags)
    }

    /// Starts `dhow up`, which also runs the node `dhow-1`.
    pub(crate) fn up(parent: &Path, flags: &[&OsStr]) -> anyhow::Result<Self> {
        Self::run_below(parent, "up", flags)
    }

    fn run_below(parent: &Path, verb: &str, flags: &[&OsStr]) -> anyhow::Result<Self> {
        let dir = tempfile::tempdir_in(parent).context("creating a data directory")?;
        let bind: &[&str] = if flags.contains(&OsStr::new("--bind")) { &[] } else { &["--bind", "127.0.0.1:0"] };
        let process = start_node(&mut dhow()?.launch([verb], dir.path()).args(flags).args(bind))?;
        Ok(Self { process, dir })
    }

    pub(crate) fn url(&self) -> &str {
        self.process.ready()
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.id()
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// An API client with the administrator's certificate.
    pub(crate) fn client(&self) -> anyhow::Result<Client> {
        Ok(Client::new(Config::from_kubeconfig(&self.kubeconfig())?)?)
    }

    /// Runs the command line against the control node and gives what it printed.
    pub(crate) fn dhow(&self, args: &[&str]) -> anyhow::Result<String> {
        run_client(&self.kubeconfig(), args)
    }

    /// Prepares an agent of this control node, with a new token.
    pub(crate) fn agent(&self, dhow: &Dhow<'_>, data: &Path, name: &str) -> anyhow::Result<Launch> {
        let token = self.dhow(&["token", "create", "--agent"])?;
        Ok(dhow.agent(data, self.url()).flag("--name", name).env("DHOW_TOKEN", token))
    }

    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.dir().join("dhow.kubeconfig")
    }
}

/// A node of a control node.
pub(crate) struct Agent {
    process: Node,
    dir: tempfile::TempDir,
    flags: Vec<String>,
}

impl Agent {
    /// Starts one with an empty data directory below `parent`.
    pub(crate) fn start_with(control: &Control, name: &str, parent: &Path, flags: &[&str]) -> anyhow::Result<Self> {
        let dir = tempfile::tempdir_in(parent).context("creating a data directory")?;
        let token = control.dhow(&["token", "create", "--agent"])?;
        let process = Self::process(control, &[&["--token", &token, "--name", name], flags].concat(), dir.path())?;
        Ok(Self { process, dir, flags: flags.iter().map(|flag| (*flag).to_owned()).collect() })
    }

    /// Ends it, does something, and starts it again on its data directory.
    pub(crate) async fn around<T>(
        self,
        control: &Control,
        name: &str,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<(Self, T)> {
        let Self { process, dir, flags } = self;
        drop(process);
        let done = work.await?;
        let args: Vec<&str> = ["--name", name].into_iter().chain(flags.iter().map(String::as_str)).collect();
        let process = Self::process(control, &args, dir.path())?;
        Ok((Self { process, dir, flags }, done))
    }

    fn process(control: &Control, args: &[&str], dir: &Path) -> anyhow::Result<Node> {
        start_node(&mut dhow()?.agent(dir, control.url()).args(args))
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.id()
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn signal(&mut self, signal: i32) -> anyhow::Result<()> {
        self.process.signal(signal).context("sending a signal to an agent")
    }
}

/// Resident memory of a process, in MB of 1,000,000 bytes.
pub(crate) struct Resident {
    pub(crate) now: f64,
    pub(crate) peak: f64,
    /// The same (`Pss`) where a page counts once, however often it is mapped: the data that all containers of an image
    /// begin with is one page in memory, and counts in `now` for each of them.
    pub(crate) once: f64,
    /// Pages that are not a file's.
    pub(crate) own: f64,
}

impl Resident {
    pub(crate) fn of(pid: u32) -> anyhow::Result<Self> {
        let read = |file: &str| fs::read_to_string(format!("/proc/{pid}/{file}")).context("reading a process's memory");
        let (status, maps) = (read("status")?, read("smaps_rollup")?);
        let field = |text: &str, name: &str| -> anyhow::Result<f64> {
            let line = text.lines().find_map(|line| line.strip_prefix(name)).context("a process has memory")?;
            let kib: u64 = line.trim().trim_end_matches(" kB").trim().parse()?;
            Ok((kib * 1024) as f64 / 1e6)
        };
        Ok(Self {
            now: field(&status, "VmRSS:")?,
            peak: field(&status, "VmHWM:")?,
            once: field(&maps, "Pss:")?,
            own: field(&status, "RssAnon:")?,
        })
    }
}

impl std::fmt::Display for Resident {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { now, peak, once, own } = self;
        write!(
            f,
            "{now:.0} MB, at most {peak:.0} MB; {once:.0} MB with shared pages counted once; {own:.0} MB without files"
        )
    }
}

/// CPU time of a process, that of threads which have ended included.
pub(crate) fn cpu(pid: u32) -> anyhow::Result<Duration> {
    let (mut clock, mut time) = (0, libc::timespec { tv_sec: 0, tv_nsec: 0 });
    let pid = i32::try_from(pid).context("the process ID is out of range")?;
    // SAFETY: both calls write to one place of the right type each.
    let failed = unsafe {
        libc::clock_getcpuclockid(pid, &raw mut clock) != 0 || libc::clock_gettime(clock, &raw mut time) != 0
    };
    if failed {
        bail!("the CPU time of process {pid} cannot be read");
    }
    Ok(Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
}

/// Bytes that the files below a directory take on the disk.
pub(crate) fn bytes_below(dir: &Path) -> anyhow::Result<u64> {
    let mut sum = 0;
    for entry in fs::read_dir(dir).with_context(|| format!("reading `{}`", dir.display()))? {
        let entry = entry?;
        // A file that is gone meanwhile takes nothing.
        let Ok(meta) = entry.metadata() else { continue };
        sum += if meta.is_dir() { bytes_below(&entry.path())? } else { meta.blocks() * 512 };
    }
    Ok(sum)
}
