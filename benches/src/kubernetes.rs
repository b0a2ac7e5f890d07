//! Runs `kube-apiserver` and its own etcd on loopback, for comparison. All processes are killed by process
//! ID.

use crate::store::etcd::{Etcd, free_port};
use anyhow::{Context as _, bail};
use dhow_client::{Client, Config};
use dhow_pki::{Ca, San, Subject, Usage};
use dhow_testing::Process;
use dhow_types::Time;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

/// The token of this program, which may do everything.
pub(crate) const ADMIN: &str = "token-of-admin";
/// How long the peer may take until it is ready.
const TIMEOUT: Duration = Duration::from_secs(60);
const YEAR_MS: u64 = 365 * 24 * 3600 * 1000;

/// A program of the machine: the one that a variable names, or this one.
pub(crate) fn program(variable: &str, name: &str) -> Option<String> {
    let program = std::env::var(variable).unwrap_or_else(|_| name.to_owned());
    let ran = Command::new(&program).arg("--version").stdout(Stdio::null()).stderr(Stdio::null()).status();
    ran.is_ok_and(|status| status.success()).then_some(program)
}

/// Starts a program whose output is discarded.
pub(crate) fn spawn(program: &str, args: &[String]) -> anyhow::Result<Process> {
    Ok(Process::spawn(
        Command::new(program).args(args).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()),
    )?)
}

/// An API server and its etcd.
pub(crate) struct Kubernetes {
    process: Process,
    /// How to reach it, without a credential.
    pub(crate) config: Config,
    etcd: Etcd,
    _dir: tempfile::TempDir,
}

impl Kubernetes {
    /// Starts an API server that knows this program, and the `others` (lines of a `--token-auth-file`), who may do what
    /// roles allow.
    pub(crate) async fn start(etcd: &str, apiserver: &str, others: &str, parent: &Path) -> anyhow::Result<Self> {
        let etcd = Etcd::start(etcd, 1, parent).await?;
        let dir = tempfile::tempdir_in(parent).context("creating a directory for kube-apiserver")?;
        let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
        let now = Time::from_secs(i64::try_from(since_epoch.as_secs())?);
        let ca = Ca::create("benchmark", now)?;
        let subject = Subject { common_name: "kube-apiserver".to_owned(), organizations: Vec::new() };
        let sans = [San::Ip(IpAddr::V4(Ipv4Addr::LOCALHOST))];
        let identity = ca.issue(&subject, &sans, Usage::Server, now, YEAR_MS)?;
        let server = format!("https://127.0.0.1:{}", free_port()?);
        for (file, text) in [
            ("cert.pem", &identity.cert_pem),
            ("key.pem", &identity.key_pem),
            ("tokens.csv", &format!("{ADMIN},admin,1,\"system:masters\"\n{others}")),
        ] {
            std::fs::write(dir.path().join(file), text)?;
        }
        let file = |name: &str| dir.path().join(name).display().to_string();
        let port = server.rsplit(':').next().unwrap_or_default();
        let args = [
            "--bind-address=127.0.0.1".to_owned(),
            "--advertise-address=127.0.0.1".to_owned(),
            "--authorization-mode=RBAC".to_owned(),
            "--service-cluster-ip-range=10.43.0.0/16".to_owned(),
            "--service-account-issuer=https://benchmark".to_owned(),
            format!("--secure-port={port}"),
            format!("--etcd-servers={}", etcd.url()),
            format!("--tls-cert-file={}", file("cert.pem")),
            format!("--tls-private-key-file={}", file("key.pem")),
            format!("--service-account-key-file={}", file("cert.pem")),
            format!("--service-account-signing-key-file={}", file("key.pem")),
            format!("--token-auth-file={}", file("tokens.csv")),
        ];
        let process = spawn(apiserver, &args)?;
        let config = Config {
            server,
            others: Vec::new(),
            ca_pem: Some(ca.cert_pem().to_owned()),
            identity: None,
            token: None,
            namespace: "default".to_owned(),
        };
        let client = Client::new(Config { token: Some(ADMIN.to_owned()), ..config.clone() })?;
        let peer = Self { process, config, etcd, _dir: dir };
        let begun = Instant::now();
        while client.get("/api/v1/namespaces/default").await.is_err() {
            if begun.elapsed() > TIMEOUT {
                bail!("kube-apiserver did not become ready");
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(peer)
    }

    /// Returns the processes of the API server and its etcd.
    pub(crate) fn pids(&self) -> impl Iterator<Item = u32> {
        self.etcd.pids().chain([self.process.id()])
    }
}
