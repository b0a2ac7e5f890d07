//! Runs `dhow up` as a child process, and kills it by its process ID.

use anyhow::{Context as _, bail};
use bytes::Bytes;
use dhow_client::{Client, Config, Method};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, io::BufRead as _, io::BufReader};

/// A running cluster in a directory of its own.
pub(crate) struct Cluster {
    process: Child,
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
        let mut process = Command::new(binary()?)
            .args(["up", "--bind", "127.0.0.1:0", "--data-dir"])
            .arg(dir.path())
            .args(flags)
            .stdout(Stdio::piped())
            .spawn()
            .context("starting `dhow up`")?;
        let out = BufReader::new(process.stdout.take().context("the output is piped")?);
        let mut cluster = Self { process, dir, ready_after: Duration::ZERO };
        for line in out.lines() {
            if line.context("reading the cluster's output")?.starts_with("ready: ") {
                cluster.ready_after = start.elapsed();
                return Ok(cluster);
            }
        }
        bail!("`dhow up` exited before it was ready")
    }

    /// An API client with the administrator's certificate.
    pub(crate) fn client(&self) -> anyhow::Result<Client> {
        Ok(Client::new(Config::from_kubeconfig(&self.kubeconfig())?)?)
    }

    /// Runs the command line against the cluster.
    pub(crate) fn dhow(&self, args: &[&str]) -> anyhow::Result<()> {
        let status = Command::new(binary()?)
            .current_dir(root())
            .env("KUBECONFIG", self.kubeconfig())
            .args(args)
            .stdout(Stdio::null())
            .status()
            .context("running `dhow`")?;
        if status.success() { Ok(()) } else { bail!("`dhow {}` exited with {status}", args.join(" ")) }
    }

    /// Resident memory of the process, in KiB.
    pub(crate) fn resident_kib(&self) -> anyhow::Result<u64> {
        resident_kib(self.process.id())
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.id()
    }

    pub(crate) fn data_dir(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.dir.path().join("dhow.kubeconfig")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _killed = self.process.kill();
        let _reaped = self.process.wait();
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
