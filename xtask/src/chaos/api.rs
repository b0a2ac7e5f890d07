//! Calls the cluster from the bridge's namespace, with `curl`, `kubectl` and the `dhow` CLI.

use anyhow::{Context as _, ensure};
use dhow_testing::{Namespace, output};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Arc;

use super::fault::Host;
use super::machine::Paths;

pub const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
pub(super) const PODS: &str = "/api/v1/namespaces/default/pods";
pub(super) const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
pub(super) const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/default/deployments/hello-http";
pub(super) const NODES: &str = "/api/v1/nodes";
pub const MEMBERS: &str = "/dhow/v1/members";

/// Time limit of a request. It is short so that a request lost in an election is soon retried.
const REQUEST_TIMEOUT_S: &str = "5";

/// Time limit of a CLI command, which may push an image.
const CLI_TIMEOUT_S: &str = "30";

/// For each credential, its field in a kubeconfig and its option of `curl`.
const CREDENTIALS: [(&str, &str); 3] =
    [("certificate-authority-data", "--cacert"), ("client-certificate-data", "--cert"), ("client-key-data", "--key")];

/// A client that calls one chosen server and never fails over.
#[derive(Clone)]
pub struct Api {
    hub: Arc<Namespace>,
    dir: PathBuf,
    binary: PathBuf,
}

impl Api {
    pub fn new(hub: Arc<Namespace>, paths: &Paths) -> Self {
        Self { hub, dir: paths.dir.clone(), binary: paths.binary.clone() }
    }

    /// Copies the credentials, as an administrator would, so that later faults cannot change them.
    pub fn copy_credentials(&self, kubeconfig: &Path) -> anyhow::Result<()> {
        let text = std::fs::read_to_string(kubeconfig).context("reading the kubeconfig")?;
        for (field, _) in CREDENTIALS {
            let value = text.lines().find_map(|line| line.trim().strip_prefix(field)?.strip_prefix(": "));
            let value = value.with_context(|| format!("the kubeconfig has no `{field}`"))?;
            std::fs::write(self.dir.join(field), output(self.hub.command("base64").arg("-d"), value)?)?;
        }
        Ok(())
    }

    pub fn get(&self, server: Host, path: &str) -> anyhow::Result<Value> {
        self.send(server, "GET", path, None)
    }

    /// Returns the response to a request that the server has acknowledged.
    pub fn send(&self, server: Host, method: &str, path: &str, body: Option<&Value>) -> anyhow::Result<Value> {
        let mut curl = self.curl(&format!("https://{}{path}", server.api_address()));
        curl.args(["--request", method]);
        for (field, option) in CREDENTIALS {
            curl.arg(option).arg(self.dir.join(field));
        }
        if body.is_some() {
            let subtype = if method == "PATCH" { "merge-patch+json" } else { "json" };
            curl.args(["--header", &format!("content-type: application/{subtype}"), "--data-binary", "@-"]);
        }
        let response = successful_body(&mut curl, &body.map(Value::to_string).unwrap_or_default());
        let parsed = response.and_then(|text| Ok(serde_json::from_str(&text)?));
        parsed.with_context(|| format!("{method} {path} on {server}"))
    }

    /// Returns the body of a page that is served without TLS.
    pub(super) fn fetch(&self, url: &str) -> anyhow::Result<String> {
        successful_body(&mut self.curl(url), "").with_context(|| format!("GET {url}"))
    }

    pub fn cli(&self, kubeconfig: &Path, args: &[&str]) -> anyhow::Result<String> {
        output(self.client(kubeconfig).arg(&self.binary).args(args), "")
            .with_context(|| format!("running `dhow {}`", args.join(" ")))
    }

    /// Runs a line of `dhow` or `kubectl` in the run's directory, and returns its output and its warnings.
    pub(super) fn command_line(&self, kubeconfig: &Path, line: &str) -> anyhow::Result<String> {
        let (program, args) = line.split_once(' ').context("the command has no arguments")?;
        let program = if program == "dhow" { &self.binary } else { Path::new(program) };
        let mut command = self.client(kubeconfig);
        command.args(["env", "--chdir"]).arg(&self.dir).arg(program).args(args.split(' '));
        let Output { status, stdout, stderr } = command.output()?;
        let printed = String::from_utf8_lossy(&[stdout, stderr].concat()).trim().to_owned();
        ensure!(status.success(), "running `{line}`: {printed} ({status})");
        Ok(printed)
    }

    /// Returns a command that runs its arguments with a time limit, as a client of the cluster.
    fn client(&self, kubeconfig: &Path) -> Command {
        let mut command = self.hub.command("timeout");
        command.args(["--foreground", "--signal=KILL", CLI_TIMEOUT_S, "setpriv", "--pdeathsig", "KILL", "--"]);
        command.env("KUBECONFIG", kubeconfig).env("HOME", &self.dir);
        command
    }

    fn curl(&self, url: &str) -> Command {
        let mut curl = self.hub.command("curl");
        curl.args(["--disable", "--silent", "--show-error", "--max-time", REQUEST_TIMEOUT_S]);
        curl.args(["--write-out", "\n%{http_code}", url]);
        curl
    }
}

fn successful_body(curl: &mut Command, input: &str) -> anyhow::Result<String> {
    let text = output(curl, input)?;
    let (body, status) = text.rsplit_once('\n').context("`curl` prints the status last")?;
    ensure!(status.starts_with('2'), "status {status}: {:.300}", body.trim());
    Ok(body.to_owned())
}
