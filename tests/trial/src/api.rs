//! Calls the cluster from the bridge's namespace: with `curl`, and with the operator's commands.

use anyhow::{Context as _, ensure};
use dhow_testing::{Namespace, Seaweed, output, tool};
use parking_lot::RwLock;
use serde_json::Value;
use std::ffi::OsStr;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::Arc;
use std::time::Duration;

use super::host::{HUB, Host};

pub const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
pub const MEMBERS: &str = "/dhow/v1/members";
pub(super) const PODS: &str = "/api/v1/namespaces/default/pods";
pub(super) const NODES: &str = "/api/v1/nodes";

/// Time limit of a request to the API. It is short so that a request lost in an election is soon retried.
const REQUEST_TIMEOUT_S: &str = "5";
/// Time limit of each step of a request to an application.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(8);
/// Time limit of a command, which may push a release.
const COMMAND_TIMEOUT_S: &str = "90";

/// For each credential, its field in a kubeconfig and its option of `curl`.
const CREDENTIALS: [(&str, &str); 3] =
    [("certificate-authority-data", "--cacert"), ("client-certificate-data", "--cert"), ("client-key-data", "--key")];

/// A client that calls one address: the load balancer, or one control node.
#[derive(Clone)]
pub struct Api {
    hub: Arc<Namespace>,
    dir: PathBuf,
    binary: PathBuf,
    address: String,
    /// The directory with the current kubeconfig and its parts.
    credentials: Arc<RwLock<PathBuf>>,
}

impl Api {
    pub(super) fn new(hub: Arc<Namespace>, dir: &Path, binary: PathBuf) -> Self {
        Self { hub, dir: dir.to_owned(), binary, address: format!("{HUB}:6443"), credentials: Arc::default() }
    }

    #[must_use]
    pub fn at(&self, server: Host) -> Self {
        Self { address: server.api_address(), ..self.clone() }
    }

    /// Copies a control node's kubeconfig, as an administrator would, and points it at the load balancer.
    pub(super) fn copy_credentials(&self, kubeconfig: &Path, server: Host) -> anyhow::Result<()> {
        let text = fs::read_to_string(kubeconfig).with_context(|| format!("reading the kubeconfig of {server}"))?;
        let dir = tempfile::Builder::new().prefix("credentials-").tempdir_in(&self.dir)?;
        for (field, _) in CREDENTIALS {
            let value = text.lines().find_map(|line| line.trim().strip_prefix(field)?.strip_prefix(": "));
            let value = value.with_context(|| format!("the kubeconfig has no `{field}`"))?;
            fs::write(dir.path().join(field), output(self.hub.command("base64").arg("-d"), value)?)?;
        }
        fs::write(dir.path().join("kubeconfig"), text.replace(&server.api_address(), &format!("{HUB}:6443")))?;
        *self.credentials.write() = dir.keep();
        Ok(())
    }

    pub fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.send("GET", path, None)
    }

    /// Returns the response to a request that the server has acknowledged.
    pub fn send(&self, method: &str, path: &str, body: Option<&Value>) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&self.text(method, path, body)?)?)
    }

    pub(super) fn text(&self, method: &str, path: &str, body: Option<&Value>) -> anyhow::Result<String> {
        let mut curl = self.hub.command("curl");
        curl.args(["--disable", "--silent", "--show-error", "--max-time", REQUEST_TIMEOUT_S, "--request", method]);
        curl.args(["--write-out", "\n%{http_code}", &format!("https://{}{path}", self.address)]);
        for (field, option) in CREDENTIALS {
            curl.arg(option).arg(self.credentials.read().join(field));
        }
        if body.is_some() {
            let subtype = if method == "PATCH" { "merge-patch+json" } else { "json" };
            curl.args(["--header", &format!("content-type: application/{subtype}"), "--data-binary", "@-"]);
        }
        let what = || format!("{method} {path} at {}", self.address);
        let text = output(&mut curl, &body.map(Value::to_string).unwrap_or_default()).with_context(what)?;
        let (body, status) = text.rsplit_once('\n').context("`curl` prints the status last")?;
        ensure!(
            status.starts_with('2'),
            "{}: status {status}: {:.300}",
            what(),
            body.split_whitespace().collect::<Vec<_>>().join(" ")
        );
        Ok(body.to_owned())
    }

    /// Runs a line of `dhow`, `kubectl` or `helm` in the run's directory, and returns its output.
    pub(super) fn run(&self, line: &str) -> anyhow::Result<Printed> {
        self.run_wrapped(&[] as &[&str], line.split_whitespace())
    }

    pub(super) fn run_wrapped(
        &self,
        wrapper: &[impl AsRef<OsStr>],
        words: impl IntoIterator<Item = impl AsRef<OsStr>>,
    ) -> anyhow::Result<Printed> {
        let words: Vec<_> = words.into_iter().map(|word| word.as_ref().to_owned()).collect();
        let program = match words[0].to_str() {
            Some("dhow") => self.binary.clone(),
            Some("helm") => helm().into(),
            name => tool(name.unwrap_or_default()).into(),
        };
        let mut command = self.hub.command("timeout");
        command.args(["--foreground", "--signal=KILL", COMMAND_TIMEOUT_S, "setpriv", "--pdeathsig", "KILL", "--"]);
        command.args(wrapper).args(["env", "--chdir"]).arg(&self.dir).arg(program).args(&words[1..]);
        command.env("KUBECONFIG", self.credentials.read().join("kubeconfig")).env("HOME", &self.dir);
        command.env("AWS_ACCESS_KEY_ID", Seaweed::ACCESS_KEY).env("AWS_SECRET_ACCESS_KEY", Seaweed::SECRET_KEY);
        let Output { status, stdout, stderr } = command.output()?;
        let [output, warnings] = [stdout, stderr].map(|bytes| String::from_utf8_lossy(&bytes).trim().to_owned());
        ensure!(
            status.success(),
            "running `{}`: {warnings} {output:.600} ({status})",
            words.join(OsStr::new(" ")).display()
        );
        Ok(Printed { output, warnings })
    }
}

pub(super) struct Printed {
    pub(super) output: String,
    pub(super) warnings: String,
}

/// Returns the Helm 4 that `.ci/install` has installed, or else the name of any Helm on `PATH`.
pub(super) fn helm() -> String {
    Some(tool("helm4")).filter(|path| Path::new(path).is_absolute()).unwrap_or_else(|| "helm".to_owned())
}

/// Posts to an application on a new connection, and returns the body of a successful response. `url` has the form
/// `ADDRESS:PORT/PATH`, and `host` is the name for an Ingress.
pub(super) fn call(from: &Namespace, url: &str, host: &str, body: &str) -> anyhow::Result<String> {
    call_within(CALL_TIMEOUT, from, url, host, body)
}

pub(super) fn call_within(
    timeout: Duration,
    from: &Namespace,
    url: &str,
    host: &str,
    body: &str,
) -> anyhow::Result<String> {
    let (address, path) = url.split_once('/').context("the URL has no path")?;
    let address = address.parse()?;
    let exchange = || {
        let mut stream = TcpStream::connect_timeout(&address, timeout)?;
        stream.set_read_timeout(Some(timeout))?;
        // In HTTP/1.0, the body ends with the connection.
        let request = format!("POST /{path} HTTP/1.0\r\nhost: {host}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(request.as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response).map(|_| response)
    };
    let response = from.enter(exchange)?.with_context(|| format!("calling {url}"))?;
    let (head, body) = response.split_once("\r\n\r\n").with_context(|| format!("{url} closed the connection"))?;
    let status = head.split(' ').nth(1).unwrap_or_default();
    ensure!(status == "200", "{url}: status {status}: {:.300}", body.trim());
    let mut fields = head.lines().filter_map(|line| line.split_once(':'));
    if let Some((_, length)) = fields.find(|(name, _)| name.eq_ignore_ascii_case("content-length")) {
        ensure!(length.trim().parse() == Ok(body.len()), "{url}: the body has {} of{length} bytes", body.len());
    }
    Ok(body.to_owned())
}

pub(super) fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
