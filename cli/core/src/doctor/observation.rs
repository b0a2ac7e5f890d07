//! Decides when a Pod in the sandbox has been watched for long enough, and reports what it did.

use super::plan::Run;
use super::{Finding, Level};
use crate::project::rollout::container_statuses;
use dhow_api::meta;
use dhow_languages::sources::regex;
use serde_json::Value as Tree;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

/// The time that a program has to listen, to end or to answer. After it, the result is unknown.
pub const PATIENCE: Duration = Duration::from_secs(30);
/// The time for which a program is watched if nothing else is expected of it.
const WATCH: Duration = Duration::from_secs(5);
/// The items that one line names. An ellipsis stands for the rest.
const ITEMS_MAX: usize = 8;
/// The first and the last lines of an output that are shown, and the characters of each.
const EDGE_LINES: usize = 12;
const LINE_CHARS_MAX: usize = 400;

/// A line of output that complains about a variable. A program gets all variables at once, so no read can be seen.
const COMPLAINT: &str = r"(?i)KeyError|NotPresent|\b(not|be|n't) (set|provided)|missing|required|\bunset|\benv\w* var";
/// Such a line that is not about the cause of a failure, or not about a variable.
const HARMLESS: &str = r"(?i)\b(warn|warning|info|debug|default|disabled|skipping|field)\b";
/// A variable's name in such a line. Without `_`, it could be a log level or an abbreviation.
const VARIABLE: &str = r#"\b([A-Z][A-Z\d]*_[A-Z\d_]+)(?:[^\w=]|$)|(?:KeyError: '|variable\W+|\$)([A-Z]{3,})\b|\b([A-Z]{3,})\W? (?:must be set|(?:is )?not set|env)"#;

/// What a Pod has done so far.
#[derive(Default)]
pub struct Observation {
    /// The Pod with its status.
    pub pod: Tree,
    /// The reason why it has not started, if it was given up.
    pub obstacle: Option<Finding>,
    /// The addresses of its TCP listeners.
    pub listeners: Vec<SocketAddr>,
    pub unreached: BTreeSet<(String, u16)>,
    pub files_in_volumes: BTreeSet<String>,
    pub unsaved_files: BTreeSet<String>,
    /// The port that got a request, and the first bytes of the answer.
    pub answer: Option<(u16, Vec<u8>)>,
    pub output: String,
}

impl Observation {
    /// Whether the start is over, for a program that has run for this long.
    pub fn has_settled(&self, run: &Run, age: Duration) -> bool {
        let (named, listens) = (named_ports(run), |port: &u16| self.listens_on(*port));
        let is_awaited =
            run.is_job || !run.needed_ports.iter().all(listens) || !(named.is_empty() || named.iter().any(listens));
        let is_serving = !run.is_job && !named.is_empty() && named.iter().all(listens);
        let limit = if is_awaited && self.unreached.is_empty() { PATIENCE } else { WATCH };
        is_serving || self.exit().is_some() || age >= limit
    }

    /// The port for the request.
    pub fn port(&self, run: &Run) -> Option<u16> {
        let named = run.probe.iter().map(|probe| &probe.0).chain(&run.needed_ports).chain(&run.ports).copied();
        named.chain(self.listeners.iter().map(SocketAddr::port)).find(|port| self.listens_on(*port))
    }

    /// `settings` are the sandbox's ConfigMaps and Secrets, among other objects.
    pub fn findings(&self, run: &Run, settings: &[Tree]) -> Vec<Finding> {
        if let Some(obstacle) = &self.obstacle {
            return vec![obstacle.clone()];
        }
        let mut findings = self.behavior(run);
        let has_failed = findings.iter().any(|(level, _)| matches!(level, Level::Unchecked | Level::Fails));
        let unreached = self.unreached.iter().filter(|(host, port)| host != "localhost" || !self.listens_on(*port));
        let variables = self.missing_variables(run, settings).into_iter().filter(|_| has_failed);
        let needs = Vec::from_iter(
            [
                list(unreached.map(destination)).map(|all| format!("tried to reach {all}, which the sandbox lacks")),
                list(&run.lacks).map(|all| format!("the sandbox lacks {all}")),
                list(variables).map(|all| format!("its output asks for {all}, which the manifests do not set")),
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
        let advice =
            "These files are lost with the Pod. Keep them in a mounted claim, or in /tmp if they are disposable";
        findings.extend(
            list(&self.unsaved_files).map(|all| (Level::Change, format!("wrote outside volumes: {all}\n{advice}"))),
        );
        if !self.output.trim().is_empty() && (!has_worked || self.exit().is_some()) {
            findings.push((Level::Note, format!("its output:\n{}", excerpt(&self.output))));
        }
        findings
    }

    fn behavior(&self, run: &Run) -> Vec<Finding> {
        if let Some(exit) = self.exit() {
            let (code, message) =
                (&exit["exitCode"], excerpt(meta::text(exit, "message").lines().next().unwrap_or_default()));
            return vec![match meta::text(exit, "reason") {
                "OOMKilled" => (Level::Change, "runs out of memory. Raise `resources.limits.memory`".to_owned()),
                _ if code != 0 => (
                    Level::Fails,
                    format!("exits with code {code}. If it lacks a setting or a file, add that in `k8s`\n{message}"),
                ),
                _ if run.is_job => (Level::Ok, "exits with code 0".to_owned()),
                _ => (
                    Level::Fails,
                    "exits with code 0, and would be restarted. Check its `args`, or make it a Job".to_owned(),
                ),
            }];
        }
        let is_open = |port: &u16| self.listeners.iter().any(|it| it.port() == *port && !it.ip().is_loopback());
        let name = |port| format!("{port}{}", if is_open(&port) { "" } else { " (only on the Pod's loopback)" });
        let ports = BTreeSet::from_iter(self.listeners.iter().map(SocketAddr::port)).into_iter().map(name);
        let is_reachable = run.needed_ports.iter().all(is_open) && named_ports(run).iter().any(is_open);
        // It may open further ports once it has connected.
        let mismatch = if self.unreached.is_empty() { Level::Change } else { Level::Unchecked };
        let state = match (list(ports), list(named_ports(run).iter().filter(|port| !is_open(port)))) {
            _ if run.is_job => (Level::Unchecked, "starts, but has not ended yet".to_owned()),
            (None, None) => (Level::Ok, "keeps running, and listens on no TCP port".to_owned()),
            (None, Some(named)) => (Level::Unchecked, format!("starts, but does not listen on port {named} yet")),
            (Some(ports), None) => (Level::Ok, format!("listens on port {ports}")),
            (Some(ports), Some(named)) => (
                if is_reachable { Level::Note } else { mismatch },
                format!("listens on port {ports}, but the manifests expect port {named} on all addresses"),
            ),
        };
        let answer = self.answer.as_ref().map(|(port, bytes)| {
            let (request, text) = (format!("`GET {}` on port {port}", run.path(*port)), String::from_utf8_lossy(bytes));
            match text.strip_prefix("HTTP/").and_then(|rest| rest.split(' ').nth(1)?.parse::<u16>().ok()) {
                Some(status @ 400..500) if run.probe.as_ref().is_some_and(|probe| probe.0 == *port) => {
                    (Level::Change, format!("answers {request} with {status}, so its readiness probe would fail"))
                }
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

    fn listens_on(&self, port: u16) -> bool {
        self.listeners.iter().any(|address| address.port() == port)
    }

    fn missing_variables(&self, run: &Run, settings: &[Tree]) -> BTreeSet<String> {
        let [complaint, harmless, variable] = [COMPLAINT, HARMLESS, VARIABLE].map(regex);
        let defined: String = settings.iter().chain([&run.pod]).map(Tree::to_string).collect();
        let mut missing = BTreeSet::new();
        for line in self.output.lines().filter(|line| complaint.is_match(line) && !harmless.is_match(line)) {
            let names = variable.captures_iter(line).filter_map(|groups| groups.iter().flatten().last());
            let names = names.map(|name| name.as_str()).filter(|name| !defined.contains(&format!("\"{name}\"")));
            missing.extend(names.map(|name| format!("the variable {name}")));
        }
        // Rust's error does not have the name.
        missing.extend((missing.is_empty() && self.output.contains("NotPresent")).then(|| "a variable".to_owned()));
        missing
    }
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
