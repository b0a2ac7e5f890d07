//! A project from `dhow new`, in the cluster of its test.

use crate::cache::Cache;
use crate::harness::{Cluster, DHOW, eventually, own_address, text};
use crate::tools::{self, LANGUAGES};
use dhow_testing::CommandExt as _;
use serde_json::Value as Json;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;
use tempfile::TempDir;

/// Includes the wait for other tests' builds in Cargo's shared target directory.
pub const COMMAND_TIMEOUT: Duration = Duration::from_secs(600);

/// The surroundings of the projects of one test.
struct Shared {
    cluster: Cluster,
    proxy: SocketAddr,
    data: TempDir,
    parent: TempDir,
    cache: Cache,
}

pub struct Project {
    pub name: String,
    shared: Rc<Shared>,
}

impl Shared {
    fn start(loopback_ports: &[u16]) -> Rc<Self> {
        let cache = Cache::of_this_test();
        let data = tempfile::tempdir().unwrap();
        let proxy = dhow_testing::reserve_address(own_address(data.path())).unwrap();
        let ports = loopback_ports.iter().map(|port| format!("--allow-loopback-port={port}"));
        let flags: Vec<_> = ports.chain([format!("--proxy-bind-address={proxy}")]).collect();
        let cluster = Cluster::start_without_code(data.path(), &flags.iter().map(String::as_str).collect::<Vec<_>>());
        // The tests read a Pod's log, and rely on what its program has in memory.
        cluster.keep_pods_on_quick_code();
        cache.give_code(data.path());
        Rc::new(Self { cluster, proxy, data, parent: cache.work_directory(), cache })
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        // After a failure with quick code, the next run must not pass by starting with optimized code.
        if !std::thread::panicking() {
            self.cache.keep_results(self.data.path());
        }
    }
}

impl Project {
    /// Runs `dhow new NAME OPTIONS`. Returns `None`, and reports the test as skipped, unless it [has](tools::has) its needs.
    #[track_caller]
    pub fn new(name: &str, options: &str, needs: &[&str]) -> Option<Self> {
        Self::created_by(&format!("dhow new {name} {options}"), name, needs)
    }

    /// Like [`Project::new`], with another shell command that creates the directory `name`.
    #[track_caller]
    pub fn created_by(command: &str, name: &str, needs: &[&str]) -> Option<Self> {
        Self::create(command, name, needs, &[])
    }

    /// Like [`Project::new`], in a cluster whose Pods can reach these ports of the machine.
    #[track_caller]
    pub fn with_loopback_ports(name: &str, options: &str, needs: &[&str], ports: &[u16]) -> Option<Self> {
        Self::create(&format!("dhow new {name} {options}"), name, needs, ports)
    }

    /// Like [`Project::new`], for the project `notes` as a release wrote it.
    #[track_caller]
    pub fn released(language: &str, release: &str, needs: &[&str]) -> Option<Self> {
        Self::created_by(&format!("tar -xzf '{LANGUAGES}/{language}/tests/released/{release}.tar.gz'"), "notes", needs)
    }

    /// Lets the build commands that match a regular expression reuse their results. They must write only to their
    /// component's folder. The shell command `inputs` prints what else they depend on, such as the versions of tools.
    pub fn cache_steps(&self, pattern: &str, inputs: &str) {
        // The cache needs GNU's utilities.
        if cfg!(target_os = "linux") && !tools::wants_latest() {
            self.shared.cache.enable_steps(pattern, &self.run(inputs));
        }
    }

    /// Creates another project in `../NAME`, for the same cluster.
    #[track_caller]
    pub fn sibling(&self, name: &str, options: &str) -> Self {
        self.run_in(self.shared.parent.path(), &format!("dhow new {name} {options}"));
        Self { name: name.to_owned(), shared: self.shared.clone() }
    }

    /// Like [`Project::created_by`], in a cluster whose Pods can reach these ports of the machine.
    #[track_caller]
    pub fn create(command: &str, name: &str, needs: &[&str], ports: &[u16]) -> Option<Self> {
        if !tools::has(&[needs, &["curl"]].concat()) {
            return None;
        }
        let project = Self { name: name.to_owned(), shared: Shared::start(ports) };
        project.run_in(project.shared.parent.path(), command);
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
        self.shared.parent.path().join(&self.name).join(file)
    }

    pub fn cluster(&self) -> &Cluster {
        &self.shared.cluster
    }

    /// Gives the code that the cluster's node has compiled so far to a new agent with this data directory.
    pub fn give_code(&self, agent: &Path) {
        self.shared.cache.keep_results(self.shared.data.path());
        self.shared.cache.give_code_to_node(agent);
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

    /// Rolls out a new Pod. It has the label of `dhow dev`, so that it does not wait minutes for optimized code.
    #[track_caller]
    pub fn replace_pod(&self) {
        let (cluster, name) = (self.cluster(), format!("deployment/{}", self.name));
        let mut deployment: Json = serde_json::from_str(&cluster.dhow(&["get", &name, "-o", "json"])).unwrap();
        deployment["metadata"].as_object_mut().unwrap().retain(|key, _| key == "name" || key == "labels");
        deployment["spec"]["template"]["metadata"]["labels"]["dev.dhow.dev/project"] = "test".into();
        cluster.dhow(&["apply", "-f", &cluster.manifest("replacement.json", &deployment.to_string())]);
        self.run(&format!("dhow rollout status {name}"));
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
        let mut shell = tools::shell(command, &[Path::new(DHOW).parent().unwrap(), &Cache::programs()]);
        shell
            .current_dir(directory)
            .env("KUBECONFIG", self.cluster().kubeconfig())
            .env("CARGO_TARGET_DIR", Path::new(env!("CARGO_TARGET_TMPDIR")).join("templates"));
        self.shared.cache.configure(&mut shell);
        shell
    }

    #[track_caller]
    fn run_in(&self, directory: &Path, command: &str) -> String {
        let output = self.shell(directory, command).output_within(COMMAND_TIMEOUT).unwrap();
        assert!(output.status.success(), "`{command}` failed:\n{}{}", text(&output.stdout), text(&output.stderr));
        text(&output.stdout)
    }
}
