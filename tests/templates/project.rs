//! A project from `dhow new`, in a cluster that concurrent tests of one process share.

use crate::harness::{Cluster, DHOW, eventually, has_programs, own_address, text};
use dhow_testing::{CommandExt as _, skip, tools};
use parking_lot::Mutex;
use serde_json::Value as Json;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tempfile::TempDir;

/// Includes the wait for other tests' builds in Cargo's shared target directory.
pub const COMMAND_TIMEOUT: Duration = Duration::from_secs(600);

/// Weak, so that the last test to finish stops the cluster.
static SHARED: Mutex<Weak<Shared>> = Mutex::new(Weak::new());

struct Shared {
    cluster: Cluster,
    proxy: SocketAddr,
    _data: TempDir,
}

pub struct Project {
    pub name: String,
    parent: Arc<TempDir>,
    shared: Arc<Shared>,
}

impl Shared {
    fn get() -> Arc<Self> {
        let mut weak = SHARED.lock();
        weak.upgrade().unwrap_or_else(|| {
            let shared = Self::start(&[]);
            *weak = Arc::downgrade(&shared);
            shared
        })
    }

    fn start(loopback_ports: &[u16]) -> Arc<Self> {
        let data = tempfile::tempdir().unwrap();
        let proxy = TcpListener::bind((own_address(data.path()), 0)).unwrap().local_addr().unwrap();
        let ports = loopback_ports.iter().map(|port| format!("--allow-loopback-port={port}"));
        let flags: Vec<_> = ports.chain([format!("--proxy-bind-address={proxy}")]).collect();
        let cluster = Cluster::start_without_code(data.path(), &flags.iter().map(String::as_str).collect::<Vec<_>>());
        Arc::new(Self { cluster, proxy, _data: data })
    }
}

impl Project {
    /// Runs `dhow new NAME OPTIONS`. Returns `None`, and reports the test as skipped, if a tool is missing.
    #[track_caller]
    pub fn new(name: &str, options: &str, programs: &[&str]) -> Option<Self> {
        Self::created_by(&format!("dhow new {name} {options}"), name, programs)
    }

    /// Like [`Project::new`], with another shell command that creates the directory `name`.
    #[track_caller]
    pub fn created_by(command: &str, name: &str, programs: &[&str]) -> Option<Self> {
        Self::create(command, name, programs, Shared::get)
    }

    /// Like [`Project::new`], in a cluster of its own whose Pods can reach these ports of the machine.
    #[track_caller]
    pub fn with_loopback_ports(name: &str, options: &str, programs: &[&str], ports: &[u16]) -> Option<Self> {
        Self::create(&format!("dhow new {name} {options}"), name, programs, || Shared::start(ports))
    }

    /// Creates another project in `../NAME`, for the same cluster.
    #[track_caller]
    pub fn sibling(&self, name: &str, options: &str) -> Self {
        self.run_in(self.parent.path(), &format!("dhow new {name} {options}"));
        Self { name: name.to_owned(), parent: self.parent.clone(), shared: self.shared.clone() }
    }

    #[track_caller]
    fn create(command: &str, name: &str, programs: &[&str], cluster: impl FnOnce() -> Arc<Shared>) -> Option<Self> {
        if !tools().join("templates/node_modules/.bin/biome").exists() {
            skip("the templates' tools are not installed: run `.ci/install templates`");
            return None;
        }
        if !has_programs(&["curl"]) || !has_programs(programs) {
            return None;
        }
        let parent = tempfile::Builder::new().prefix("with space").tempdir().unwrap();
        let project = Self { name: name.to_owned(), parent: Arc::new(parent), shared: cluster() };
        project.run_in(project.parent.path(), command);
        Some(project)
    }

    /// Runs a shell command in the project, and returns its standard output. `$TOOLS` is the tools' directory.
    #[track_caller]
    pub fn run(&self, command: &str) -> String {
        self.run_in(&self.path(""), command)
    }

    /// Runs the last command of the README, which is the project's test. Its dependencies must be installed.
    #[track_caller]
    pub fn run_own_tests(&self) -> String {
        let readme = std::fs::read_to_string(self.path("README.md")).unwrap();
        let command = readme.split_once("## Tests").unwrap().1.lines().nth_back(1).unwrap();
        self.run(&format!("{command} 2>&1"))
    }

    #[track_caller]
    pub fn edit(&self, file: &str, from: &str, to: &str) {
        let before = std::fs::read_to_string(self.path(file)).unwrap();
        assert!(before.contains(from), "{file} lacks `{from}`");
        std::fs::write(self.path(file), before.replace(from, to)).unwrap();
    }

    pub fn path(&self, file: &str) -> PathBuf {
        self.parent.path().join(&self.name).join(file)
    }

    pub fn cluster(&self) -> &Cluster {
        &self.shared.cluster
    }

    /// Sends a request to the project's Service with curl, and returns the status and the body.
    #[track_caller]
    pub fn request(&self, path: &str, options: &str) -> (u16, String) {
        let (proxy, name) = (self.shared.proxy, &self.name);
        let answer = self.run(&format!(
            "curl -sS -m 60 --noproxy '' -x {proxy} -w '%{{http_code}}' {options} 'http://{name}.default.svc.cluster.local{path}'"
        ));
        let (body, status) = answer.split_at(answer.len() - 3);
        (status.parse().unwrap(), body.to_owned())
    }

    /// Waits until the Service answers `GET /`, and returns the body.
    #[track_caller]
    pub fn front_page(&self) -> String {
        eventually(|| match self.request("/", "") {
            (200, body) => Ok(body),
            other => Err(format!("{other:?}")),
        })
    }

    /// Waits until a field of an object has a value.
    #[track_caller]
    pub fn wait_for(&self, object: &str, pointer: &str, expected: impl Into<Json>) {
        let expected = expected.into();
        eventually(|| {
            let output = self.cluster().run(DHOW, &["get", object, "-o", "json"]);
            let found: Json = serde_json::from_slice(&output.stdout).map_err(|_| text(&output.stderr))?;
            if found.pointer(pointer) == Some(&expected) { Ok(()) } else { Err(found.to_string()) }
        });
    }

    /// Returns a shell command with the environment of the tests.
    pub fn shell(&self, directory: &Path, command: &str) -> Command {
        let path = std::env::var_os("PATH").unwrap();
        let path = [Path::new(DHOW).parent().unwrap().to_owned()].into_iter().chain(std::env::split_paths(&path));
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", command])
            .current_dir(directory)
            .env("PATH", std::env::join_paths(path).unwrap())
            .env("KUBECONFIG", self.cluster().kubeconfig())
            .env("TOOLS", tools())
            .env("WASI_SDK_PATH", std::env::var_os("WASI_SDK_PATH").unwrap_or_else(|| tools().join("wasi-sdk").into()))
            .env("CARGO_TARGET_DIR", Path::new(env!("CARGO_TARGET_TMPDIR")).join("templates"));
        shell
    }

    #[track_caller]
    fn run_in(&self, directory: &Path, command: &str) -> String {
        let output = self.shell(directory, command).output_within(COMMAND_TIMEOUT).unwrap();
        assert!(output.status.success(), "`{command}` failed:\n{}{}", text(&output.stdout), text(&output.stderr));
        text(&output.stdout)
    }
}
