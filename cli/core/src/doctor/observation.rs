//! Decides when a Pod in the sandbox has been watched for long enough, and reports what it did.

use super::plan::Run;
use super::{Finding, Level, folders};
use crate::project::rollout::container_statuses;
use crate::project::start::Start;
use dhow_api::meta;
use dhow_languages::sources::regex;
use serde_json::Value as Tree;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

/// The time that a program has to answer, and for which it may wait before it listens or ends.
pub const PATIENCE: Duration = Duration::from_secs(30);
/// The time for which a program must have waited if nothing else is expected of it. A shorter pause, as for a timer or
/// a lookup, may be a part of its start.
const WAITING_MIN: Duration = Duration::from_secs(5);
/// The same for a program that has opened all its ports.
const SERVING_MIN: Duration = Duration::from_secs(2);
/// The processor time and the elapsed time after which a start is given up, and the result is unknown.
const LOADING_CPU_MAX: Duration = Duration::from_secs(60);
const LOADING_MAX: Duration = Duration::from_secs(600);
/// The first port that the node gives to a listener which asks for any.
const EPHEMERAL_PORT_MIN: u16 = 32_768;
/// The exit codes that the node gives to a program which it has ended, as after a trap.
const SIGNAL_CODES: std::ops::RangeInclusive<i64> = 128..=159;
/// The items that one line names. An ellipsis stands for the rest.
const ITEMS_MAX: usize = 8;
/// The first and the last lines of an output that are shown, and the characters of each.
const EDGE_LINES: usize = 12;
const LINE_CHARS_MAX: usize = 400;

/// What a Pod has done so far.
#[derive(Default)]
pub struct Observation {
    /// The Pod with its status.
    pub pod: Tree,
    /// The reason why it has not started, if it was given up.
    pub obstacle: Option<Finding>,
    pub start: Start,
    /// The addresses of its TCP listeners.
    pub listeners: Vec<SocketAddr>,
    pub unreached: BTreeSet<(String, u16)>,
    pub files_in_volumes: BTreeSet<String>,
    pub unsaved_files: BTreeSet<String>,
    /// The port that got a request, and the first bytes of the answer.
    pub answer: Option<(u16, Vec<u8>)>,
    /// The node has answered for a handler that trapped or gave no response.
    pub has_fault: bool,
    pub output: String,
}

impl Observation {
    /// Whether the start is over, or has been given up.
    pub fn has_settled(&self, run: &Run) -> bool {
        let latest = self.start.latest();
        self.has_started(run) || latest.cpu >= LOADING_CPU_MAX || latest.age >= LOADING_MAX
    }

    fn has_started(&self, run: &Run) -> bool {
        let named = named_ports(run);
        let listens = |port: &u16| self.listens_on(*port);
        let is_awaited =
            run.is_job || !run.needed_ports.iter().all(listens) || !(named.is_empty() || named.iter().any(listens));
        let is_serving = !run.is_job && !named.is_empty() && named.iter().all(listens);
        let time = match is_serving {
            true => SERVING_MIN,
            false if is_awaited && self.unreached.is_empty() => PATIENCE,
            false => WAITING_MIN,
        };
        self.exit().is_some() || (is_serving && run.is_handler()) || self.start.has_waited(time)
    }

    /// The fixed ports that other Pods could reach, and that the manifests do not name, in ascending order.
    pub(super) fn undeclared_ports(&self, run: &Run) -> Vec<u16> {
        let open = self.listeners.iter().filter(|address| !address.ip().is_loopback()).map(SocketAddr::port);
        let fixed = BTreeSet::from_iter(open.filter(|port| *port < EPHEMERAL_PORT_MIN && !run.is_job));
        fixed.difference(&named_ports(run)).copied().collect()
    }

    /// The folders at which a claim would keep the unsaved files.
    pub(super) fn unsaved_folders<'a>(&'a self, run: &'a Run) -> impl Iterator<Item = &'a str> {
        self.lost_files(run).filter_map(|file| mount_for(file, run))
    }

    fn lost_files<'a>(&'a self, run: &'a Run) -> impl Iterator<Item = &'a str> {
        self.unsaved_files.iter().map(String::as_str).filter(|file| !folders::is_disposable(file, packed(run)))
    }

    /// The port for the request.
    pub fn port(&self, run: &Run) -> Option<u16> {
        let named = run.probe.iter().map(|probe| &probe.0).chain(&run.needed_ports).chain(&run.ports).copied();
        named.chain(self.listeners.iter().map(SocketAddr::port)).find(|port| self.listens_on(*port))
    }

    pub fn findings(&self, run: &Run) -> Vec<Finding> {
        if let Some(obstacle) = &self.obstacle {
            return vec![obstacle.clone()];
        }
        let mut findings = self.behavior(run);
        let has_failed = findings.iter().any(|(level, _)| matches!(level, Level::Unchecked | Level::Fails));
        let unreached = self.unreached.iter().filter(|(host, port)| host != "localhost" || !self.listens_on(*port));
        let needs = Vec::from_iter(
            [
                list(unreached.map(destination)).map(|all| format!("tried to reach {all}, which the sandbox lacks")),
                list(&run.lacks).map(|all| format!("the sandbox lacks {all}")),
            ]
            .into_iter()
            .flatten(),
        );
        // What the sandbox lacks may be the only reason for a failure.
        for (level, _) in findings.iter_mut().filter(|(level, _)| *level == Level::Fails && !needs.is_empty()) {
            *level = Level::Unchecked;
        }
        let has_worked = !has_failed && (self.answer.is_some() || self.exit().is_some());
        findings.extend(needs.into_iter().map(|text| (if has_worked { Level::Note } else { Level::Unchecked }, text)));
        findings.extend(list(&self.files_in_volumes).map(|all| (Level::Ok, format!("wrote in volumes: {all}"))));
        findings.extend(self.losses(run));
        if !self.output.trim().is_empty() && (!has_worked || self.exit().is_some()) {
            findings.push((Level::Note, format!("its output:\n{}", excerpt(&self.output))));
        }
        findings
    }

    fn losses(&self, run: &Run) -> Vec<Finding> {
        let (mountable, others): (Vec<_>, Vec<_>) =
            self.lost_files(run).partition(|file| mount_for(file, run).is_some());
        let mounts = list(BTreeSet::from_iter(self.unsaved_folders(run))).unwrap_or_default();
        let to_mount = format!("Mount a claim at {mounts}");
        let to_move = "Their folders belong to the program or the system, so give them a folder of their own";
        let describe = |(files, advice): (Vec<&str>, &str)| {
            let advice = format!("These files are lost with the Pod. {advice}, or use /tmp if they are disposable");
            Some((Level::Change, format!("wrote outside volumes: {}\n{advice}", list(files)?)))
        };
        let temporary = list(self.unsaved_files.iter().filter(|file| folders::is_disposable(file, packed(run))));
        let temporary = temporary.map(|all| (Level::Note, format!("wrote files that end with the Pod: {all}")));
        [(mountable, to_mount.as_str()), (others, to_move)].into_iter().filter_map(describe).chain(temporary).collect()
    }

    /// A program that ends by itself may only lack its configuration, which its exit does not tell from a fault.
    fn ending(exit: &Tree, run: &Run) -> Finding {
        let code = meta::int(exit, "exitCode").unwrap_or_default();
        let message = excerpt(meta::text(exit, "message").lines().next().unwrap_or_default());
        match meta::text(exit, "reason") {
            "OOMKilled" => (Level::Change, "runs out of memory. Raise `resources.limits.memory`".to_owned()),
            _ if SIGNAL_CODES.contains(&code) => (Level::Fails, format!("crashes with code {code}\n{message}")),
            _ if code != 0 => (
                Level::Unchecked,
                format!(
                    "exits by itself with code {code}. If its output asks for a setting or a file, add that in `k8s`"
                ),
            ),
            _ if run.is_job => (Level::Ok, "exits with code 0".to_owned()),
            _ => (
                Level::Unchecked,
                "exits with code 0, and would be restarted. Check its `args`, or make it a Job".to_owned(),
            ),
        }
    }

    fn behavior(&self, run: &Run) -> Vec<Finding> {
        if let Some(exit) = self.exit() {
            return vec![Self::ending(exit, run)];
        }
        let is_open = |port: &u16| self.listeners.iter().any(|it| it.port() == *port && !it.ip().is_loopback());
        let name = |port| format!("{port}{}", if is_open(&port) { "" } else { " (only on the Pod's loopback)" });
        let ports = BTreeSet::from_iter(self.listeners.iter().map(SocketAddr::port)).into_iter().map(name);
        let is_reachable = run.needed_ports.iter().all(is_open) && named_ports(run).iter().any(is_open);
        // It may open further ports once it has connected.
        let mismatch = if self.unreached.is_empty() { Level::Change } else { Level::Unchecked };
        let state = match (list(ports), list(named_ports(run).iter().filter(|port| !is_open(port)))) {
            _ if run.is_job => (Level::Unchecked, "starts, but has not ended yet".to_owned()),
            (None, _) if !self.has_started(run) => {
                let seconds = self.start.latest().cpu.as_secs();
                (Level::Unchecked, format!("has computed for {seconds} s without waiting, so it may still be loading"))
            }
            (None, None) => (Level::Ok, "keeps running, and listens on no TCP port".to_owned()),
            (None, Some(named)) => (Level::Unchecked, format!("starts, but does not listen on port {named} yet")),
            (Some(ports), None) => (Level::Ok, format!("listens on port {ports}")),
            (Some(ports), Some(named)) => (
                if is_reachable { Level::Note } else { mismatch },
                format!("listens on port {ports}, but the manifests expect port {named} on all addresses"),
            ),
        };
        let answer = self.answer.as_ref().map(|(port, bytes)| {
            let request = format!("`GET {}` on port {port}", run.path(*port));
            let text = String::from_utf8_lossy(bytes);
            match text.strip_prefix("HTTP/").and_then(|rest| rest.split(' ').nth(1)?.parse::<u16>().ok()) {
                Some(status @ 400..500) if run.probe.as_ref().is_some_and(|probe| probe.0 == *port) => {
                    (Level::Change, format!("answers {request} with {status}, so its readiness probe would fail"))
                }
                Some(status @ 500..) if run.is_handler() && !self.has_fault => (
                    Level::Unchecked,
                    format!("answers {request} with {status}. If its output asks for a setting, add that in `k8s`"),
                ),
                Some(status) => {
                    (if status < 500 { Level::Ok } else { Level::Fails }, format!("answers {request} with {status}"))
                }
                None if text.is_empty() => (Level::Unchecked, format!("does not answer {request}")),
                None => (Level::Ok, format!("answers on port {port}, in another protocol than HTTP/1")),
            }
        });
        [state].into_iter().chain(answer).collect()
    }

    /// The end of a container that has failed, or else of the whole Pod.
    fn exit(&self) -> Option<&Tree> {
        let mut exits = container_statuses(&self.pod).filter_map(|status| status["state"].get("terminated"));
        exits.find(|exit| (exit["exitCode"] == 0) == (self.pod["status"]["phase"] == "Succeeded"))
    }

    pub(super) fn listens_on(&self, port: u16) -> bool {
        self.listeners.iter().any(|address| address.port() == port)
    }
}

fn mount_for<'a>(file: &'a str, run: &Run) -> Option<&'a str> {
    folders::mount_for(file, packed(run))
}

fn packed(run: &Run) -> &[String] {
    run.program.as_ref().map_or(&[], |program| &program.packed)
}

fn named_ports(run: &Run) -> BTreeSet<u16> {
    run.ports.iter().chain(&run.needed_ports).copied().collect()
}

fn destination((host, port): &(String, u16)) -> String {
    let service = match port {
        1883 | 8883 => "an MQTT broker at ",
        3306 => "a MySQL database at ",
        5432 => "a PostgreSQL database at ",
        6379 => "a Redis database at ",
        27017 => "a MongoDB database at ",
        _ => "",
    };
    format!("{service}{host}:{port}{}", if host == "localhost" { " (the Pod itself)" } else { "" })
}

fn list(items: impl IntoIterator<Item = impl ToString>) -> Option<String> {
    let shown = (0..=ITEMS_MAX).zip(items).map(|(at, it)| if at < ITEMS_MAX { it.to_string() } else { "…".to_owned() });
    shown.reduce(|all, next| format!("{all}, {next}"))
}

/// Go prints the cause of a crash first, and Python last. Colors and the frames of Wasm backtraces are left out.
fn excerpt(output: &str) -> String {
    let plain = regex(r"\x1b\[[\d;]*m|\n +\d+: .*(\n +at .*)?").replace_all(output.trim(), "");
    let mut lines: Vec<String> = plain.lines().map(|line| line.chars().take(LINE_CHARS_MAX).collect()).collect();
    if lines.len() > 2 * EDGE_LINES {
        lines.splice(EDGE_LINES..lines.len() - EDGE_LINES, ["…".to_owned()]);
    }
    lines.join("\n")
}
