//! Runs the peers of the link between nodes: two proxies with mutual TLS between them, as a sidecar mesh has them.
//!
//! The outbound proxy takes the client's plain HTTP. The inbound one passes it to the server. Both verify the other's
//! certificate, use TLS 1.3, keep their upstream connections and write no access log.

use super::hyper_sidecar;
use crate::store::etcd::free_port;
use crate::usage::with_descendants;
use dhow_pki::{Ca, San, Subject, Usage};
use dhow_testing::Process;
use dhow_types::Time;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::SystemTime;

/// The name in the certificate of both proxies.
pub(super) const NAME: &str = "sidecar";
const DAY_MS: u64 = 24 * 3600 * 1000;

#[derive(Clone, Copy)]
pub(super) enum Proxy {
    Nginx,
    Hyper,
}

#[derive(Clone, Copy, serde::Serialize, serde::Deserialize)]
pub(super) enum Direction {
    Outbound,
    Inbound,
}

/// One proxy and its ports on the loopback address. Its working directory has `ca.pem`, `cert.pem` and `key.pem`.
#[derive(Clone, Copy, serde::Serialize, serde::Deserialize)]
pub(super) struct Hop {
    pub(super) direction: Direction,
    pub(super) listen: u16,
    pub(super) upstream: u16,
}

/// Two running proxies.
pub(super) struct Sidecars {
    processes: Vec<Process>,
    dir: tempfile::TempDir,
}

impl Sidecars {
    /// Starts two proxies that lead from the port `entry` to the port `server`. They may not be listening yet.
    pub(super) fn start(proxy: Proxy, entry: u16, server: u16) -> anyhow::Result<Self> {
        let mut sidecars = Self { processes: Vec::new(), dir: tempfile::tempdir()? };
        let (dir, between) = (sidecars.dir.path(), free_port()?);
        write_certificates(dir)?;
        for hop in [
            Hop { direction: Direction::Inbound, listen: between, upstream: server },
            Hop { direction: Direction::Outbound, listen: entry, upstream: between },
        ] {
            let mut command = match proxy {
                Proxy::Nginx => nginx(dir, hop)?,
                Proxy::Hyper => hyper_sidecar::command(hop)?,
            };
            // After SIGKILL, the workers of nginx would keep running.
            let process = Process::spawn(command.current_dir(dir).stdin(Stdio::null()))?.ending_with(libc::SIGTERM);
            sidecars.processes.push(process);
        }
        Ok(sidecars)
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.processes.iter().flat_map(|process| with_descendants(process.id())).collect()
    }
}

fn write_certificates(dir: &Path) -> anyhow::Result<()> {
    let now = Time::from_secs(i64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_secs())?);
    let ca = Ca::create("benchmark", now)?;
    let subject = Subject { common_name: NAME.to_owned(), organizations: Vec::new() };
    let identity = ca.issue(&subject, &[San::Dns(NAME.to_owned())], Usage::Both, now, DAY_MS)?;
    for (file, text) in [("ca.pem", ca.cert_pem()), ("cert.pem", &identity.cert_pem), ("key.pem", &identity.key_pem)] {
        std::fs::write(dir.join(file), text)?;
    }
    Ok(())
}

fn nginx(dir: &Path, Hop { direction, listen, upstream }: Hop) -> anyhow::Result<Command> {
    let (scheme, tls) = match direction {
        Direction::Outbound => (
            "https",
            format!(
                "listen 127.0.0.1:{listen};
                proxy_ssl_protocols TLSv1.3; proxy_ssl_certificate cert.pem; proxy_ssl_certificate_key key.pem;
                proxy_ssl_verify on; proxy_ssl_trusted_certificate ca.pem; proxy_ssl_name {NAME};"
            ),
        ),
        Direction::Inbound => (
            "http",
            format!(
                "listen 127.0.0.1:{listen} ssl;
                ssl_protocols TLSv1.3; ssl_certificate cert.pem; ssl_certificate_key key.pem;
                ssl_verify_client on; ssl_client_certificate ca.pem;"
            ),
        ),
    };
    // On two cores that also run both nodes, a second worker is no faster and needs more processor time.
    // `wrk` ends with requests in flight. Without `proxy_ignore_client_abort`, each round would begin with handshakes.
    let config = format!(
        "worker_processes 1; pid {listen}.pid; error_log stderr crit; daemon off;
        events {{ worker_connections 4096; }}
        http {{
            access_log off;
            client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi;
            scgi_temp_path scgi;
            keepalive_requests 100000000; keepalive_timeout 1h;
            upstream next {{
                server 127.0.0.1:{upstream};
                keepalive 512; keepalive_requests 100000000; keepalive_timeout 1h;
            }}
            server {{
                {tls}
                location / {{
                    proxy_pass {scheme}://next;
                    proxy_http_version 1.1;
                    proxy_ignore_client_abort on;
                    proxy_set_header Connection \"\";
                    proxy_set_header Host $http_host;
                }}
            }}
        }}"
    );
    let file = dir.join(format!("{listen}.conf"));
    std::fs::write(&file, config)?;
    let mut command = Command::new("nginx");
    command.args(["-e", "stderr", "-p"]).arg(dir).arg("-c").arg(file);
    Ok(command)
}
