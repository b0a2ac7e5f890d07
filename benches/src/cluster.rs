//! Runs `dhow up` as a child process, and kills it by its process ID.

use anyhow::{Context as _, bail};
use bytes::Bytes;
use dhow_client::{Client, Config, Method};
use dhow_testing::{Dhow, Launch, Node, output};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

/// Long enough for a node that starts with 100,000 Pods.
const START_TIMEOUT: Duration = Duration::from_secs(600);

/// A running cluster in a directory of its own.
pub(crate) struct Cluster {
    node: Node,
    dir: tempfile::TempDir,
    /// From the start of the process to its `ready:` line.
    pub(crate) ready_after: Duration,
}

impl Cluster {
    /// Starts a cluster with an empty data directory.
    pub(crate) fn start() -> anyhow::Result<Self> {
        Self::start_with(&[])
    }

    /// The same with more flags.
    pub(crate) fn start_with(flags: &[&str]) -> anyhow::Result<Self> {
        let dir = tempfile::tempdir().context("creating a data directory")?;
        let start = Instant::now();
        let node = dhow()?.up(dir.path(), "127.0.0.1:0").args(flags).start_within(START_TIMEOUT, |_| ())?;
        Ok(Self { node, dir, ready_after: start.elapsed() })
    }

    /// An API client with the administrator's certificate.
    pub(crate) fn client(&self) -> anyhow::Result<Client> {
        Ok(Client::new(Config::from_kubeconfig(&self.kubeconfig())?)?)
    }

    /// Runs the command line against the cluster.
    pub(crate) fn dhow(&self, args: &[&str]) -> anyhow::Result<()> {
        run_client(&self.kubeconfig(), args).map(drop)
    }

    /// Resident memory of the process, in KiB.
    pub(crate) fn resident_kib(&self) -> anyhow::Result<u64> {
        resident_kib(self.node.id())
    }

    pub(crate) fn pid(&self) -> u32 {
        self.node.id()
    }

    pub(crate) fn data_dir(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.dir.path().join("dhow.kubeconfig")
    }
}

/// What the items of a list are to add up to, and how long that may take.
pub(crate) struct Sum {
    pub(crate) wanted: u64,
    pub(crate) patience: Duration,
}

/// Looks at a list until its items add up.
pub(crate) async fn until(
    client: &Client,
    path: &str,
    Sum { wanted, patience }: Sum,
    count: impl Fn(&serde_json::Value) -> u64,
) -> anyhow::Result<()> {
    const LOOK_EVERY: Duration = Duration::from_millis(250);
    let begun = Instant::now();
    loop {
        let list = client.get(path).await?;
        let found: u64 = list["items"].as_array().into_iter().flatten().map(&count).sum();
        if found >= wanted {
            return Ok(());
        }
        if begun.elapsed() > patience {
            bail!("{found} of {wanted} at {path} after {patience:?}");
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Creates or replaces nothing but creates: posts one object.
pub(crate) async fn post(client: &Client, path: &str, json: &serde_json::Value) -> anyhow::Result<()> {
    let body = Bytes::from(serde_json::to_vec(json)?);
    let answer = client.request(Method::POST, path, "application/json", Some(("application/json", body))).await?;
    if answer.status.is_success() {
        return Ok(());
    }
    bail!("creating at {path}: {}", String::from_utf8_lossy(&answer.body))
}

/// The workspace.
pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap_or(Path::new("."))
}

/// Resident memory of a process, in KiB.
pub(crate) fn resident_kib(pid: u32) -> anyhow::Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).context("reading the process's status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("a process has resident memory")?;
    line.trim().trim_end_matches(" kB").trim().parse().context("reading VmRSS")
}

/// Starts a node whose log is discarded, and waits until it is ready.
pub(crate) fn start_node(launch: &mut Launch) -> anyhow::Result<Node> {
    launch.command.stderr(Stdio::null());
    Ok(launch.start_within(START_TIMEOUT, |_| ())?)
}

/// Runs a client command in the workspace, and returns its output.
pub(crate) fn run_client(kubeconfig: &Path, args: &[&str]) -> anyhow::Result<String> {
    let printed = output(dhow()?.client(kubeconfig).current_dir(root()).args(args), "");
    Ok(printed.with_context(|| format!("running `dhow {}`", args.join(" ")))?.trim().to_owned())
}

/// Returns the launcher of [`binary`]. Its nodes share no compiled code.
pub(crate) fn dhow() -> anyhow::Result<Dhow<'static>> {
    binary().map(Dhow::new)
}

/// Returns the `dhow` binary that was built with the same profile as this program.
pub(crate) fn binary() -> anyhow::Result<PathBuf> {
    let own = std::env::current_exe().context("locating the current executable")?;
    let dhow = own.with_file_name("dhow");
    if !dhow.exists() {
        let dir = own.parent().and_then(Path::file_name).unwrap_or_default().to_string_lossy();
        let profile = if dir == "debug" { "dev" } else { &dir };
        bail!("`{}` does not exist: run `cargo build --profile {profile}` first", dhow.display());
    }
    Ok(dhow)
}
