//! Starts and stops `dhow up` as a background process: `dhow up --detach` and `dhow down`.

use crate::verbs::serve::server;
use crate::{output, paths};
use anyhow::{Context as _, bail};
use dhow_files::{Lock, LockError};
use rustix::process::{Pid, Signal, kill_process};
use std::ffi::OsString;
use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The name of the file with the output of a cluster in the background.
const LOG: &str = "dhow.log";

/// The time between two looks at another process.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// How long a cluster may take to stop: containers get 30 s to end by default.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// Which cluster to stop.
#[derive(clap::Args, Default)]
pub(crate) struct Args {
    /// The cluster's data directory [default: $XDG_DATA_HOME/dhow or ~/.local/share/dhow]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

/// Starts this command line again as a process that stays, and returns once the cluster is ready.
pub(crate) async fn start(data_dir: &Path) -> anyhow::Result<()> {
    let (process, text) = spawn(data_dir, std::env::args_os().skip(1)).await?;
    // Without a majority, the process stays up so that the other control nodes can be started.
    let text = if text.contains("not serving yet: ") { text.replace("\nready: ", "\nlistening: ") } else { text };
    output::write_all(text.as_bytes());
    output::line(format!(
        "log: {}\nrunning as process {process}; stop it with `dhow down --data-dir {}`",
        data_dir.join(LOG).display(),
        data_dir.display()
    ));
    Ok(())
}

/// Starts a cluster with these arguments. Returns its process ID and its output once it is ready.
pub(crate) async fn spawn(data_dir: &Path, args: impl IntoIterator<Item = OsString>) -> anyhow::Result<(u32, String)> {
    if let Some(process) = owner(data_dir)? {
        let dir = data_dir.display();
        bail!(
            "a cluster is already running in `{dir}`, as process {process}\nhint: stop it with `dhow down \
            --data-dir {dir}`"
        );
    }
    std::fs::create_dir_all(data_dir).with_context(|| format!("creating the directory `{}`", data_dir.display()))?;
    let path = data_dir.join(LOG);
    let log = File::create(&path).with_context(|| format!("writing `{}`", path.display()))?;
    let program = std::env::current_exe().context("locating the current executable")?;
    let errors = log.try_clone().context("duplicating the log's file descriptor")?;
    let mut command = Command::new(program);
    command.args(args).env(paths::FOREGROUND_ENV, "1");
    command.stdin(Stdio::null()).stdout(log).stderr(errors);
    // A group of its own: the terminal's Ctrl-C is not for it.
    let mut process = command.process_group(0).spawn().context("starting the cluster's process")?;
    loop {
        let text = std::fs::read_to_string(&path).with_context(|| format!("reading `{}`", path.display()))?;
        if text.lines().any(|line| line.starts_with("ready: ")) {
            return Ok((process.id(), text));
        }
        if let Some(status) = process.try_wait().context("checking the cluster's process")? {
            bail!("the cluster did not start ({status}):\n{}", text.trim_end());
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Stops the cluster of a data directory, and returns once it has ended.
pub(crate) async fn stop(args: Args) -> anyhow::Result<()> {
    let data_dir = args.data_dir.map_or_else(paths::data_dir, Ok)?;
    let Some(process) = owner(&data_dir)? else {
        bail!("no cluster is running in `{}`", data_dir.display());
    };
    let number = Pid::from_raw(process).context("the lock has no process ID")?;
    kill_process(number, Signal::TERM).with_context(|| format!("stopping process {process}"))?;
    let deadline = Instant::now() + STOP_TIMEOUT;
    while owner(&data_dir)? == Some(process) {
        if Instant::now() > deadline {
            bail!("process {process} did not exit within {} s", STOP_TIMEOUT.as_secs());
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    output::line(format!("stopped: {}", data_dir.display()));
    Ok(())
}

/// The process that holds the control node's store, if there is one.
pub(crate) fn owner(data_dir: &Path) -> anyhow::Result<Option<i32>> {
    let store = server::state_dir(data_dir).join("store");
    if !store.exists() {
        return Ok(None);
    }
    match Lock::take(&store) {
        Ok(_) => Ok(None),
        Err(LockError::InUse(owner)) => owner.parse().map(Some).context("the lock has no process ID"),
        Err(LockError::Io(err)) => Err(err).with_context(|| format!("reading the lock in `{}`", store.display())),
    }
}
