//! Runs a credential plugin: the `exec` of a kubeconfig's user.

use super::Selected;
use super::credentials::{Credential, bearer};
use super::file::Exec;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_pki::Identity;
use dhow_types::Time;
use serde::Deserialize as _;
use serde_json::{Value as Tree, json};
use std::io::{self, BufReader, IsTerminal as _, Read as _};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant, UNIX_EPOCH};

const API_VERSIONS: [&str; 2] = ["client.authentication.k8s.io/v1", "client.authentication.k8s.io/v1beta1"];
/// The extension of a cluster that is passed to its plugin.
const EXTENSION: &str = "client.authentication.k8s.io/exec";
/// The time after which a plugin is killed. At a terminal, a person may have to log in with a browser.
const ATTENDED_MAX: Duration = Duration::from_secs(300);
const UNATTENDED_MAX: Duration = Duration::from_secs(60);
/// The time after which the user is told what the command waits for.
const NOTICE_AFTER: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(5);
/// Maximum output; a certificate chain with its key has a few kilobytes. Then the pipe is closed.
const OUTPUT_BYTES_MAX: u64 = 1 << 20;

#[derive(PartialEq)]
pub(super) struct Plugin {
    program: PathBuf,
    exec: Exec,
    /// `spec.cluster` of its input.
    cluster: Tree,
}

impl Plugin {
    pub(super) fn new(exec: &Exec, Selected { config, cluster, user_dir, .. }: &Selected) -> Result<Self, String> {
        let command = exec.command.get().ok_or("`exec.command` is missing")?;
        if !API_VERSIONS.contains(&exec.api_version.get().unwrap_or_default()) {
            return Err(format!("`exec.apiVersion` must be {}", API_VERSIONS.join(" or ")));
        }
        if !matches!(exec.interactive_mode.get(), None | Some("Never" | "IfAvailable" | "Always")) {
            return Err("`exec.interactiveMode` must be Never, IfAvailable or Always".to_owned());
        }
        let fields = [
            ("server", json!(config.server)),
            ("tls-server-name", json!(cluster.tls_server_name.get())),
            ("insecure-skip-tls-verify", json!(cluster.insecure_skip_tls_verify)),
            ("certificate-authority-data", json!(config.ca_pem.as_ref().map(|pem| STANDARD.encode(pem)))),
            ("proxy-url", json!(cluster.proxy_url.get())),
            ("config", json!(cluster.extension(EXTENSION))),
        ];
        Ok(Self {
            // A bare name is looked up in PATH.
            program: if command.contains('/') { user_dir.join(command) } else { command.into() },
            exec: exec.clone(),
            cluster: fields.into_iter().filter(|(_, value)| !value.is_null()).collect(),
        })
    }

    /// Blocks until the plugin has ended. An error names it, but never quotes its output, which may be a secret.
    pub(super) fn run(&self) -> Result<Credential, String> {
        self.run_within(if io::stderr().is_terminal() { ATTENDED_MAX } else { UNATTENDED_MAX })
    }

    fn run_within(&self, limit: Duration) -> Result<Credential, String> {
        let output = self.spawn().and_then(|child| self.output(child, limit));
        let credential = output.and_then(|output| self.read(&output));
        credential.map_err(|why| format!("the credential plugin `{}` {why}", self.program.display()))
    }

    fn spawn(&self) -> Result<Child, String> {
        let Exec { api_version, args, env, install_hint, provide_cluster_info, interactive_mode, .. } = &self.exec;
        let is_interactive = interactive_mode.get() != Some("Never") && io::stdin().is_terminal();
        if interactive_mode.get() == Some("Always") && !is_interactive {
            return Err("needs a terminal, because its `interactiveMode` is Always".to_owned());
        }
        let mut input =
            json!({"apiVersion": api_version.get(), "kind": "ExecCredential", "spec": {"interactive": is_interactive}});
        if *provide_cluster_info == Some(true) {
            input["spec"]["cluster"] = self.cluster.clone();
        }
        Command::new(&self.program)
            .args(args.iter().flatten())
            .envs(env.iter().flatten().map(|variable| (&variable.name, variable.value.get().unwrap_or_default())))
            .env("KUBERNETES_EXEC_INFO", input.to_string())
            .stdin(if is_interactive { Stdio::inherit() } else { Stdio::null() })
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|err| {
                let hint = install_hint.get().unwrap_or("install it, or correct `exec.command` in the kubeconfig");
                format!("cannot be started: {err}\nhint: {}", hint.trim())
            })
    }

    fn output(&self, mut child: Child, limit: Duration) -> Result<Tree, String> {
        let mut pipe = BufReader::new(child.stdout.take().expect("it is piped").take(OUTPUT_BYTES_MAX));
        let (sender, parsed) = mpsc::sync_channel(1);
        // The document's end counts and not the pipe's, which a browser that the plugin started may keep open.
        std::thread::spawn(move || {
            drop(sender.send(Tree::deserialize(&mut serde_json::Deserializer::from_reader(&mut pipe))));
            drop(io::copy(&mut pipe, &mut io::sink()));
        });
        let late = || format!("did not finish within {} s: run it by hand to see what it waits for", limit.as_secs());
        let start = Instant::now();
        let mut is_told = false;
        let status = loop {
            if let Some(status) = child.try_wait().map_err(|err| format!("was lost: {err}"))? {
                break status;
            }
            if start.elapsed() >= limit {
                drop(child.kill().and_then(|()| child.wait()));
                return Err(late());
            }
            if start.elapsed() >= NOTICE_AFTER && !std::mem::replace(&mut is_told, true) {
                tracing::warn!(plugin = %self.program.display(), "waiting for the credential plugin");
            }
            std::thread::sleep(POLL);
        };
        if !status.success() {
            return Err(format!("failed ({status})"));
        }
        let parsed = parsed.recv_timeout(limit.saturating_sub(start.elapsed())).map_err(|_| late())?;
        parsed.map_err(|err| format!("did not print an ExecCredential in JSON: {err}"))
    }

    fn read(&self, output: &Tree) -> Result<Credential, String> {
        let version = self.exec.api_version.get().unwrap_or_default();
        if output["apiVersion"] != version || output.get("kind").is_some_and(|kind| kind != "ExecCredential") {
            return Err(format!("did not print an ExecCredential of `{version}`"));
        }
        let field = |name: &str| output["status"][name].as_str().filter(|text| !text.is_empty());
        let identity = match (field("clientCertificateData"), field("clientKeyData"), field("token")) {
            (Some(cert), Some(key), _) => Some(Identity { cert_pem: cert.to_owned(), key_pem: key.to_owned() }),
            (None, None, Some(_)) => None,
            _ => return Err("printed neither a token nor a certificate with its key".to_owned()),
        };
        if identity.is_some()
            && dhow_pki::foreign_client_config(dhow_pki::Trust::Anybody, identity.as_ref(), &[]).is_err()
        {
            return Err("printed an invalid certificate or key".to_owned());
        }
        let expires = field("expirationTimestamp").map(Time::parse).transpose();
        let expires = expires.map_err(|_| "printed an `expirationTimestamp` that is not in RFC 3339")?;
        Ok(Credential {
            authorization: field("token").map(|token| bearer(token).ok_or("printed an invalid token")).transpose()?,
            identity,
            expires: expires.map(|time| UNIX_EPOCH + Duration::from_millis(time.ms_since(Time::from_ms(0)))),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kubeconfig::file::Text;

    #[test]
    fn a_plugin_that_fails_hangs_or_prints_nonsense_is_named() {
        let print = |status: Tree| format!("echo '{}'", json!({"apiVersion": API_VERSIONS[0], "status": status}));
        for (script, seconds, expected) in [
            ("exit 3".to_owned(), 60, "failed (exit status: 3)"),
            ("exec sleep 600".to_owned(), 0, "did not finish within 0 s"),
            ("exec yes".to_owned(), 60, "failed"),
            ("true".to_owned(), 60, "did not print an ExecCredential in JSON"),
            ("echo secret".to_owned(), 60, "did not print an ExecCredential in JSON"),
            ("echo '[\"secret\"]'".to_owned(), 60, "did not print an ExecCredential of"),
            (print(json!({"clientKeyData": "secret"})), 60, "printed neither"),
            (
                print(json!({"clientKeyData": "secret", "clientCertificateData": "a"})),
                60,
                "printed an invalid certificate",
            ),
            (print(json!({"token": "secret\u{7f}"})), 60, "printed an invalid token"),
            (print(json!({"token": "secret", "expirationTimestamp": "soon"})), 60, "printed an `expirationTimestamp`"),
        ] {
            let api_version = Text(Some(API_VERSIONS[0].to_owned()));
            let args = Some(vec!["-c".to_owned(), script]);
            let plugin = Plugin {
                program: "sh".into(),
                exec: Exec { api_version, args, ..Exec::default() },
                cluster: Tree::Null,
            };
            let error = plugin.run_within(Duration::from_secs(seconds)).err().unwrap();
            assert!(error.starts_with(&format!("the credential plugin `sh` {expected}")), "{error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
