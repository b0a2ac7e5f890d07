//! Real database servers, brokers and proxies, each on a free loopback port and in a temporary directory.
//!
//! PostgreSQL and MariaDB have the user `dhow` with the password `secret`, and the database `postgres` or `dhow`. The
//! brokers accept anonymous clients. To run a server in a network of a test, start it with
//! [`Namespace::enter`](crate::Namespace::enter), and add its addresses to the configuration.

use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use crate::{ChildExt, CommandExt, Missing, require_programs, wait_until};

/// The user and group of the servers when the tests run as root, which PostgreSQL refuses to be.
const NOBODY: u32 = 65_534;
/// Another process can take a free port before the server binds it.
const START_ATTEMPTS_MAX: usize = 3;
/// Runs a server, and sends it the signal `$0` when standard input ends. That also happens when the test process dies.
/// Mosquitto misses a signal that comes just after its start, and each further one postpones Squid's exit, so a server
/// that still runs after ten seconds is killed.
pub(crate) const SUPERVISOR: &str = r#"exec 3<&0
    (read -r _ <&3; kill -s "$0" $$; for _ in $(seq 10); do sleep 1; kill -0 $$ || exit; done; kill -s KILL $$) >/dev/null 2>&1 &
    exec "$@" </dev/null 3<&-"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerKind {
    Postgres,
    MariaDb,
    Redis,
    Mosquitto,
    Nats,
    /// Its port has only statistics.
    HaProxy,
    /// It refuses everything that the configuration does not allow.
    Squid,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct ServerOptions {
    /// Turns on TLS, with a certificate for this name and for 127.0.0.1. The brokers then accept only TLS.
    pub tls_name: Option<&'static str>,
    /// Lines that are added to the server's configuration file.
    pub config: &'static str,
}

/// A running server. Dropping it stops the server and removes its files.
#[derive(Debug)]
pub struct Server {
    kind: ServerKind,
    options: ServerOptions,
    program: PathBuf,
    dir: PathBuf,
    port: u16,
    process: Option<Child>,
}

impl Server {
    /// Starts a server and waits until it is ready. Reports a skip and returns `None` if it is not installed.
    #[track_caller]
    pub fn start(kind: ServerKind) -> Option<Server> {
        Server::start_with(kind, ServerOptions::default())
    }

    #[track_caller]
    pub fn start_with(kind: ServerKind, options: ServerOptions) -> Option<Server> {
        let installer = (kind == ServerKind::MariaDb).then_some("mariadb-install-db");
        let helpers = Vec::from_iter(installer.into_iter().chain(options.tls_name.map(|_| "openssl")));
        let program = match kind.find().and_then(|program| require_programs(&helpers).map(|()| program)) {
            Ok(program) => program,
            Err(missing) => {
                missing.skip();
                return None;
            }
        };
        let mut server = Server { kind, options, program, dir: create_dir(), port: 0, process: None };
        if let Some(name) = options.tls_name {
            server.create_certificates(name);
        }
        server.create_database();
        for _ in 0..START_ATTEMPTS_MAX {
            let listener = TcpListener::bind("127.0.0.1:0").expect("a loopback port is free");
            server.port = listener.local_addr().expect("a listener has an address").port();
            drop(listener);
            if server.spawn() {
                return Some(server);
            }
        }
        panic!("{kind:?} did not start:\n{}", server.log());
    }

    /// The port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The CA that signed the server's certificate, in PEM. It is the only file in its directory.
    pub fn ca_file(&self) -> PathBuf {
        self.dir.join("ca/ca.crt")
    }

    /// The server's output since it last started.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.dir.join("log")).unwrap_or_default()).into_owned()
    }

    /// Stops the server abruptly.
    pub fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.wait_in_time().expect("a child process can be waited for");
        }
    }

    /// Stops the server if it is running, and starts it with the same port and data.
    #[track_caller]
    pub fn restart(&mut self) {
        self.stop();
        assert!(self.spawn(), "{:?} did not restart:\n{}", self.kind, self.log());
    }

    /// Returns whether the server became ready.
    fn spawn(&mut self) -> bool {
        let dir = self.dir.display();
        let config = self.kind.config(&dir.to_string(), self.port, self.options.tls_name.is_some());
        fs::write(self.dir.join("config"), format!("{config}\n{}\n", self.options.config)).expect("it is writable");
        let (signal, flag, ready) = match self.kind {
            // SIGKILL would leave its shared memory and its child processes behind.
            ServerKind::Postgres => ("QUIT", "--config-file=", "ready to accept connections"),
            ServerKind::MariaDb => ("KILL", "--defaults-file=", "ready for connections"),
            ServerKind::Redis => ("KILL", "", "Ready to accept connections"),
            // It saves its sessions when it exits.
            ServerKind::Mosquitto => ("TERM", "-c ", " running"),
            ServerKind::Nats => ("KILL", "-c ", "Server is ready"),
            ServerKind::HaProxy => ("TERM", "-W -db -f ", "Loading success"),
            // It removes its shared memory when it exits.
            ServerKind::Squid => ("TERM", "-N -d1 -f ", "Accepting HTTP Socket connections"),
        };
        let log = File::create(self.dir.join("log")).expect("the directory is writable");
        let mut command = self.command("sh");
        command.args(["-c", SUPERVISOR, signal]).arg(&self.program);
        match flag.strip_suffix(' ') {
            Some(flags) => command.args(flags.split(' ')).arg(format!("{dir}/config")),
            None => command.arg(format!("{flag}{dir}/config")),
        };
        if self.kind == ServerKind::Squid {
            // Its shared memory has this name.
            command.args(["-n", &format!("dhow{}x{}", std::process::id(), self.port)]);
        }
        command.stdin(Stdio::piped()).stdout(log.try_clone().expect("a file can be duplicated")).stderr(log);
        let mut process = command.spawn().expect("`sh` is installed");
        let mut has_exited = false;
        wait_until(&format!("{:?} to start", self.kind), || {
            has_exited = process.try_wait().expect("a child process can be waited for").is_some();
            has_exited || self.log().contains(ready)
        });
        self.process = (!has_exited).then_some(process);
        !has_exited
    }

    fn create_certificates(&self, name: &str) {
        let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2";
        self.run("mkdir", "ca");
        // Python refuses a CA without a key usage.
        let authority = "-subj /CN=test-ca -addext keyUsage=keyCertSign";
        self.run("openssl", &format!("{request} {authority} -keyout ca.key -out ca/ca.crt"));
        let signed = "-CA ca/ca.crt -CAkey ca.key -keyout server.key -out server.crt";
        let extensions = format!("-addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:{name},IP:127.0.0.1");
        self.run("openssl", &format!("{request} -subj /CN={name} {signed} {extensions}"));
    }

    fn create_database(&self) {
        let write = |name: &str, text: &str| fs::write(self.dir.join(name), text).expect("the directory is writable");
        match self.kind {
            ServerKind::Postgres => {
                write("password", "secret");
                let program = fs::canonicalize(&self.program).expect("the program exists").with_file_name("initdb");
                self.run(program, "-D data -U dhow --pwfile password -A scram-sha-256 -E UTF8 --no-locale --no-sync");
                write(
                    "data/pg_hba.conf",
                    "host all all samenet scram-sha-256\nhost all all 127.0.0.1/32 scram-sha-256\n",
                );
            }
            ServerKind::MariaDb => {
                let user = "CREATE USER IF NOT EXISTS dhow IDENTIFIED BY 'secret';\nGRANT ALL ON *.* TO dhow WITH GRANT OPTION;";
                write("init.sql", &format!("CREATE DATABASE IF NOT EXISTS dhow;\n{user}\n"));
                let options =
                    "--skip-test-db --skip-name-resolve --innodb-log-file-size=4M --innodb-flush-method=nosync";
                self.run("mariadb-install-db", &format!("--no-defaults --datadir=./data {options}"));
            }
            _ => {}
        }
    }

    fn run(&self, program: impl AsRef<Path>, args: &str) {
        let mut command = self.command(program);
        let output = command.args(args.split(' ')).output_in_time();
        assert!(output.as_ref().is_ok_and(|output| output.status.success()), "{command:?} failed: {output:?}");
    }

    /// A command that runs in the server's directory, as its owner.
    fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(program.as_ref());
        command.current_dir(&self.dir).env("LC_ALL", "C").env("TMPDIR", &self.dir);
        if owner(&self.dir) == NOBODY {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop();
        fs::remove_dir_all(&self.dir).ok();
    }
}

impl ServerKind {
    /// Returns the path of the server's program.
    pub fn find(self) -> Result<PathBuf, Missing> {
        find(self.program()).ok_or_else(|| Missing::Tool(self.program().to_owned()))
    }

    fn program(self) -> &'static str {
        match self {
            ServerKind::Postgres => "postgres",
            ServerKind::MariaDb => "mariadbd",
            ServerKind::Redis => "redis-server",
            ServerKind::Mosquitto => "mosquitto",
            ServerKind::Nats => "nats-server",
            ServerKind::HaProxy => "haproxy",
            ServerKind::Squid => "squid",
        }
    }

    fn config(self, dir: &str, port: u16, has_tls: bool) -> String {
        let (cert, key) = (format!("{dir}/server.crt"), format!("{dir}/server.key"));
        let (plain, tls) = match self {
            ServerKind::Postgres => (
                format!(
                    "data_directory = '{dir}/data'\nhba_file = '{dir}/data/pg_hba.conf'\n\
                     ident_file = '{dir}/data/pg_ident.conf'\nlisten_addresses = '127.0.0.1'\nport = {port}\n\
                     unix_socket_directories = ''\nfsync = off\nshared_buffers = 16MB\n\
                     dynamic_shared_memory_type = mmap"
                ),
                format!("ssl = on\nssl_cert_file = '{cert}'\nssl_key_file = '{key}'"),
            ),
            ServerKind::MariaDb => (
                format!(
                    "[mysqld]\ndatadir = {dir}/data\nbind-address = 127.0.0.1\nport = {port}\nsocket = {dir}/socket\n\
                     init-file = {dir}/init.sql\nskip-name-resolve\ninnodb-log-file-size = 4M\n\
                     innodb-buffer-pool-size = 16M\ninnodb-flush-method = nosync\ncharacter-set-server = utf8mb4"
                ),
                format!("ssl-cert = {cert}\nssl-key = {key}"),
            ),
            ServerKind::Redis => (
                format!("bind 127.0.0.1\nport {port}\nsave \"\""),
                format!("port 0\ntls-port {port}\ntls-cert-file {cert}\ntls-key-file {key}\ntls-auth-clients no"),
            ),
            ServerKind::Mosquitto => {
                (format!("listener {port} 127.0.0.1\nallow_anonymous true"), format!("certfile {cert}\nkeyfile {key}"))
            }
            ServerKind::Nats => {
                (format!("listen: 127.0.0.1:{port}"), format!("tls {{ cert_file: \"{cert}\", key_file: \"{key}\" }}"))
            }
            ServerKind::HaProxy => (
                format!(
                    "global\nmaxconn 1000\ndefaults\ntimeout connect 2s\ntimeout client 10m\ntimeout server 10m\n\
                     listen statistics\nbind 127.0.0.1:{port}\nmode http\nstats uri /"
                ),
                String::new(),
            ),
            ServerKind::Squid => (
                format!(
                    "http_port 127.0.0.1:{port}\nvisible_hostname proxy\npid_filename none\naccess_log none\n\
                     cache_log /dev/null\ncache_mem 0\npinger_enable off\ndns_nameservers 127.0.0.1\n\
                     max_filedescriptors 1024\nshutdown_lifetime 0 seconds"
                ),
                String::new(),
            ),
        };
        if has_tls { format!("{plain}\n{tls}") } else { plain }
    }
}

/// Searches `PATH`, and the directories where Debian installs servers.
fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let postgres = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let dirs = std::env::split_paths(&path).chain(["/usr/sbin".into()]).chain(postgres.map(|v| v.path().join("bin")));
    dirs.map(|dir| dir.join(program)).find(|file| file.is_file())
}

fn create_dir() -> PathBuf {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    loop {
        let name = format!("dhow-server-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let dir = std::env::temp_dir().join(name);
        match fs::create_dir(&dir) {
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => continue,
            created => created.expect("the temporary directory is writable"),
        }
        if owner(&dir) == 0 {
            chown(&dir, Some(NOBODY), Some(NOBODY)).expect("root can give a directory away");
        }
        return dir;
    }
}

fn owner(path: &Path) -> u32 {
    fs::metadata(path).expect("the directory exists").uid()
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;

    #[test]
    fn a_server_listens_until_it_is_stopped_and_restarts_on_its_port() {
        let Some(mut server) = Server::start(ServerKind::Redis) else { return };
        let (address, dir) = (("127.0.0.1", server.port()), server.dir.clone());
        assert!(TcpStream::connect(address).is_ok());
        server.stop();
        assert!(TcpStream::connect(address).is_err());
        server.restart();
        assert!(TcpStream::connect(address).is_ok());
        drop(server);
        assert!(!dir.exists());
    }
}
