//! Other people's programs: HAProxy and PostgreSQL in the cloud, and Mosquitto and Squid in the shops.

use anyhow::Context as _;
use dhow_testing::{Namespace, Server, ServerKind, ServerOptions, output};
use parking_lot::Mutex;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::host::HUB;

/// Follows "A load balancer in front of the control nodes" in the manual.
const HAPROXY: &str = "
listen api
    bind 198.51.100.1:6443
    option redispatch
    option httpchk GET /readyz
    default-server check check-ssl verify none inter 3s fall 2 rise 1
    server control-1 198.51.100.11:6443
    server control-2 198.51.100.12:6443
    server control-3 198.51.100.13:6443
listen web
    bind 198.51.100.1:80
    option redispatch
    default-server check inter 3s fall 2 rise 1
    server worker-1 198.51.100.21:8080
    server worker-2 198.51.100.22:8080
    server worker-3 198.51.100.23:8080";

const POSTGRES: &str = "listen_addresses = '*'\nport = 5432";
const MOSQUITTO: &str = "listener 1883 192.168.1.1\nmax_queued_messages 0\npersistence true";
const SQUID: &str = "http_port 192.168.1.1:3128\nacl api port 6443\nacl balancer dst 198.51.100.1\n\
    http_access allow CONNECT api balancer\nhttp_access deny all";

/// A server that overlapping events can stop.
pub(super) struct Peer {
    /// With the number of events that keep it stopped.
    server: Mutex<(Server, usize)>,
    namespace: Arc<Namespace>,
    log: PathBuf,
}

impl Peer {
    /// `more` is added to its configuration.
    pub(super) fn start(kind: ServerKind, more: &str, namespace: &Arc<Namespace>, log: &Path) -> anyhow::Result<Self> {
        let config = match kind {
            ServerKind::HaProxy => HAPROXY,
            ServerKind::Postgres => POSTGRES,
            ServerKind::Mosquitto => MOSQUITTO,
            ServerKind::Squid => SQUID,
            _ => "",
        };
        let config = format!("{config}\n{more}").leak();
        // The servers do not run as root.
        namespace.enter(|| std::fs::write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0"))??;
        let server = namespace.enter(|| Server::start_with(kind, ServerOptions { tls_name: None, config }))?;
        let server = server.with_context(|| format!("{kind:?} is not installed"))?;
        Ok(Self { server: Mutex::new((server, 0)), namespace: namespace.clone(), log: log.to_owned() })
    }

    pub(super) fn stop(&self) {
        let (server, stops) = &mut *self.server.lock();
        *stops += 1;
        server.stop();
    }

    pub(super) fn restart(&self) -> anyhow::Result<()> {
        let (server, stops) = &mut *self.server.lock();
        *stops -= 1;
        if *stops == 0 {
            save_log(server, &self.log);
            self.namespace.enter(|| server.restart())?;
        }
        Ok(())
    }

    /// Runs a statement on PostgreSQL, and returns one line for each row.
    pub(super) fn query(&self, statement: &str) -> anyhow::Result<String> {
        let mut psql = self.namespace.command(ServerKind::Postgres.find()?.canonicalize()?.with_file_name("psql"));
        psql.arg(format!("postgres://dhow:secret@{HUB}/postgres?connect_timeout=5&sslmode=disable&gssencmode=disable"));
        output(psql.args(["--no-psqlrc", "--no-align", "--tuples-only", "--command", statement]), "")
            .context("running `psql`")
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        save_log(&self.server.get_mut().0, &self.log);
    }
}

fn save_log(server: &Server, file: &Path) {
    let opened = std::fs::File::options().create(true).append(true).open(file);
    // The verdict does not depend on the file.
    let _saved = opened.and_then(|mut file| file.write_all(server.log().as_bytes()));
}
