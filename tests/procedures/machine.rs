//! Runs control nodes and agents, each with its own address, log and optional clock, and checks what a user would.

use crate::harness::{eventually, launcher, own_address, text};
use dhow_testing::{ChildExt as _, CommandExt as _, Node, ON_FULL_DISKS};
use serde_json::{Value, json};
use std::ffi::OsString;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

/// The image that [`Machine::push_image`] pushes. Its program exits at once.
const IMAGE: &str = "exit:1.0";

/// A `dhow server` or `dhow agent`, which may be stopped. Its log is printed if the test fails.
pub struct Machine {
    pub name: String,
    pub data: PathBuf,
    /// A control node's listen address. Port 0 is replaced when it is ready.
    pub address: SocketAddr,
    /// The options of the next start.
    pub options: Vec<String>,
    pub env: Vec<(&'static str, OsString)>,
    /// A command that the program and its arguments are appended to.
    pub wrapper: Vec<String>,
    is_agent: bool,
    process: Option<Node>,
    /// The offset of the latest process's output in the log.
    log_start: usize,
}

impl Machine {
    /// A control node that has not started yet.
    pub fn server(dir: &Path, name: &str, options: &[&str]) -> Machine {
        let data = dir.join(name);
        Machine {
            name: name.to_owned(),
            address: SocketAddr::new(own_address(&data), 0),
            data,
            options: strings(options),
            env: Vec::new(),
            wrapper: Vec::new(),
            is_agent: false,
            process: None,
            log_start: 0,
        }
    }

    /// An agent of this control node that has not started yet.
    pub fn agent(&self, name: &str) -> Machine {
        let mut agent = Machine::server(self.data.parent().unwrap(), name, &["--server", &self.url()]);
        agent.env.push(("DHOW_TOKEN", self.dhow(&["token", "create", "--agent"]).trim().into()));
        agent.is_agent = true;
        agent
    }

    /// Gives `member` the options that `dhow member add` prints.
    pub fn admit(&self, member: &mut Machine) {
        let command = eventually(|| self.try_dhow(&["member", "add", &member.name]));
        member.options = command.split_whitespace().skip(2).map(str::to_owned).collect();
    }

    pub fn set_options(&mut self, options: &[&str]) {
        self.options = strings(options);
    }

    pub fn url(&self) -> String {
        format!("https://{}", self.address)
    }

    pub fn dir(&self) -> &str {
        self.data.to_str().unwrap()
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.data.join("dhow.kubeconfig")
    }

    pub fn pid(&self) -> u32 {
        self.process.as_ref().unwrap().id()
    }

    /// Starts the process, after killing the previous one.
    pub fn spawn(&mut self) {
        self.kill();
        self.log_start = self.whole_log().len();
        let log = File::options().create(true).append(true).open(self.data.with_extension("log")).unwrap();
        let dhow = launcher().wrapped(&self.wrapper);
        let mut launch = if self.is_agent {
            dhow.launch(["agent"], &self.data).args(ON_FULL_DISKS)
        } else {
            dhow.server(&self.data, self.address)
        };
        if !self.options.iter().any(|option| option == "--name") {
            launch = launch.flag("--name", &self.name);
        }
        // The variables of the user who runs the tests must not reach a server.
        launch.command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
        launch.command.env("DHOW_LOG", "info").envs(self.env.iter().cloned()).stdin(Stdio::null());
        self.process = Some(launch.args(&self.options).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
    }

    #[track_caller]
    pub fn wait_ready(&mut self) {
        let ready = self.logs("\nready: ");
        if !self.is_agent {
            self.address = ready.trim_start_matches("https://").parse().unwrap();
        }
    }

    #[track_caller]
    pub fn start(&mut self) {
        self.spawn();
        self.wait_ready();
    }

    #[track_caller]
    pub fn started(mut self) -> Machine {
        self.start();
        self
    }

    /// Starts a process that must fail by itself, and returns its output.
    #[track_caller]
    pub fn start_and_fail(&mut self) -> String {
        self.spawn();
        self.failure()
    }

    /// Waits until the process fails by itself, and returns its output.
    #[track_caller]
    pub fn failure(&mut self) -> String {
        assert!(!self.process.take().unwrap().wait_in_time().unwrap().success());
        self.log()
    }

    /// Starts the process again whenever it has ended, as a supervisor does.
    pub fn supervise(&mut self) {
        if self.process.as_mut().is_none_or(|process| process.try_wait().unwrap().is_some()) {
            self.spawn();
        }
    }

    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Loses the machine with its disk.
    pub fn destroy(&mut self) {
        self.kill();
        fs::remove_dir_all(&self.data).unwrap();
    }

    fn whole_log(&self) -> Vec<u8> {
        fs::read(self.data.with_extension("log")).unwrap_or_default()
    }

    /// The output of the latest process.
    pub fn log(&self) -> String {
        format!("\n{}", text(&self.whole_log()[self.log_start..]))
    }

    /// Waits until the running process prints `awaited`, and returns the rest of that line.
    #[track_caller]
    pub fn logs(&mut self, awaited: &str) -> String {
        eventually(|| {
            let (status, log) = (self.process.as_mut().unwrap().try_wait().unwrap(), self.log());
            let rest = log.split_once(awaited).and_then(|(_, rest)| rest.split_once('\n'));
            assert!(rest.is_some() || status.is_none(), "{} exited before it printed `{awaited}`", self.name);
            rest.map(|(rest, _)| rest.to_owned()).ok_or_else(|| format!("{} has not printed `{awaited}`", self.name))
        })
    }

    /// Runs a command with this control node's kubeconfig. Returns its standard output, or its error.
    pub fn try_dhow(&self, args: &[&str]) -> Result<String, String> {
        let mut command = launcher().client(self.kubeconfig());
        command.envs(self.env.iter().filter(|(name, _)| name.starts_with("AWS_")).cloned());
        command.args(args).try_run()
    }

    #[track_caller]
    pub fn dhow(&self, args: &[&str]) -> String {
        match self.try_dhow(args) {
            Ok(output) => output,
            Err(error) => panic!("{args:?}: {error}"),
        }
    }

    /// Repeats a command until its output contains `awaited`, and returns that output.
    #[track_caller]
    pub fn shows(&self, args: &[&str], awaited: &str) -> String {
        eventually(|| {
            let output = self.try_dhow(args)?;
            if output.contains(awaited) { Ok(output) } else { Err(format!("no `{awaited}` in: {output}")) }
        })
    }

    /// Waits until exactly these control nodes vote, at their current addresses, and nothing is wrong.
    #[track_caller]
    pub fn is_healthy_with(&self, members: &[&Machine]) {
        eventually(|| self.check_health(members));
    }

    pub fn check_health(&self, members: &[&Machine]) -> Result<(), String> {
        let status = self.try_dhow(&["status"])?;
        let rows: Vec<&str> = status.lines().filter(|line| line.contains(" lag ")).collect();
        let votes = |member: &&Machine| {
            rows.iter().any(|row| row.contains(&format!("{} ", member.url())) && !row.contains("learner"))
        };
        let is_healthy = rows.len() == members.len() && members.iter().all(votes);
        if is_healthy && status.contains("problems: none") { Ok(()) } else { Err(status) }
    }

    #[track_caller]
    pub fn apply(&self, object: &Value) {
        let file = self.data.with_extension("json");
        fs::write(&file, object.to_string()).unwrap();
        eventually(|| self.try_dhow(&["apply", "-f", file.to_str().unwrap()]));
    }

    /// Writes a Secret, which only the right encryption key brings back.
    #[track_caller]
    pub fn write(&self, name: &str) {
        self.apply(
            &json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": {"v": "a2VwdA=="}}),
        );
    }

    /// Checks for what [`Machine::write`] wrote.
    #[track_caller]
    pub fn has(&self, name: &str) {
        self.shows(&["get", "secret", name, "-o", "jsonpath={.data.v}"], "a2VwdA==");
    }

    /// Pushes the image of [`Machine::runs_pod`], with so many bytes of padding that cannot be compressed.
    #[track_caller]
    pub fn push_image(&self, padding_bytes: usize) {
        let mut program = wat::parse_str(r#"(module (memory (export "memory") 1) (func (export "_start")))"#).unwrap();
        // A custom section without a name. Its size is in LEB128.
        let size = |shift: usize| u8::try_from(((padding_bytes + 1) >> shift) & 0x7f).unwrap();
        program.extend([0, size(0) | 0x80, size(7) | 0x80, size(14) | 0x80, size(21), 0]);
        let random =
            std::iter::successors(Some(1_u64), |x| Some(x.wrapping_mul(6_364_136_223_846_793_005) ^ 1 ^ (x >> 33)));
        program.extend(random.flat_map(u64::to_le_bytes).take(padding_bytes));
        let file = self.data.with_extension("wasm");
        fs::write(&file, program).unwrap();
        self.dhow(&["push", file.to_str().unwrap(), IMAGE]);
    }

    /// Runs a new Pod on an agent to its end, which a Node's stored status would not prove possible.
    #[track_caller]
    pub fn runs_pod(&self, name: &str, agent: &Machine) {
        let containers = json!([{"name": "c", "image": IMAGE}]);
        let spec = json!({"nodeName": agent.name, "restartPolicy": "Never", "containers": containers});
        self.apply(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}));
        self.shows(&["get", "pod", name, "-o", "jsonpath={.status}"], "Succeeded");
    }
}

impl Drop for Machine {
    #[allow(clippy::print_stderr, reason = "the test harness captures it")]
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("---- log of {} ----\n{}", self.name, text(&self.whole_log()));
        }
    }
}

pub fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

fn strings(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

/// The control nodes `a`, `b` and `c`, which have not started yet.
pub fn three(dir: &Path) -> [Machine; 3] {
    ["a", "b", "c"].map(|name| Machine::server(dir, name, &[]))
}

/// Starts a cluster on the first control node, and waits until all three vote.
#[track_caller]
pub fn form([mut a, mut b, mut c]: [Machine; 3]) -> [Machine; 3] {
    a.start();
    for member in [&mut b, &mut c] {
        a.admit(member);
        member.start();
        member.options.clear();
    }
    a.is_healthy_with(&[&a, &b, &c]);
    [a, b, c]
}
