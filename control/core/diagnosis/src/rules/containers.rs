//! Containers that cannot start, have failed, or were restarted.

use crate::report::{Output, Problem, Ref, View};
use crate::snapshot::{Snapshot, message};
use crate::text::{count, quoted, sentence};
use dhow_api::{Tree, meta, site};
use dhow_health::phrase::{Phrase, split_backtrace};
use dhow_health::pull::{self, PullReason};
use dhow_health::start;
use dhow_health::start_reason::StartReason;

const UNSIGNED: &str = "SignatureValidationFailed";
pub(super) const RAISE_MEMORY: &str = "Raise `resources.limits.memory`, or reduce the program's memory use.";
/// The code of a program that exits successfully, and is restarted.
pub(super) const EXITS: &str = "ExitsAndRestarts";
/// How long a crash is reported after its container runs again.
const RESTART_SHOWN_MS: u64 = 5 * 60_000;
/// The exit codes of a container that its node has stopped. An HTTP handler then exits with 0.
const STOPPED: [i64; 3] = [0, 137, 143];
/// How the frames of a language's runtime library begin.
const RUNTIME_FRAMES: [&str; 12] = [
    "std::",
    "core::",
    "alloc::",
    "__",
    "_start",
    "rust_",
    "runtime.",
    "wit_bindgen",
    "wasm function",
    "function ",
    "unknown",
    "…",
];

struct Container<'a> {
    name: &'a str,
    spec: &'a Tree,
    status: &'a Tree,
    /// The Warning events of its Pod.
    events: &'a [&'a Tree],
}

/// Explains a container that has failed or cannot start, from its Pod alone.
pub fn container_failure(pod: &Tree) -> Option<Problem> {
    let problem = failure(pod, &[]).filter(|_| !meta::is_deleting(pod))?;
    Some(Problem { object: Ref::of(pod), pods: vec![meta::name(pod).to_owned()], ..problem })
}

pub(super) fn failure(pod: &Tree, events: &[&Tree]) -> Option<Problem> {
    containers(pod, events).filter_map(|container| container.failure()).min_by_key(|problem| problem.code == EXITS)
}

/// Explains a container that runs again after a recent crash.
pub(super) fn recent_restart(cluster: &Snapshot, pod: &Tree, events: &[&Tree]) -> Option<Problem> {
    containers(pod, events).find_map(|container| {
        let end = meta::at(container.status, "lastState.terminated")?;
        let has_crashed = match meta::text(end, "reason") {
            "AgentStopped" | start::LOST | "Unknown" => false,
            "OOMKilled" | "Evicted" => true,
            _ => !was_stopped(end) || (container.failed_check().is_some() && !start::ended_with_agent(end)),
        };
        let is_over = container.status["state"]["terminated"].is_object();
        (has_crashed && !is_over && cluster.age_ms(end, "finishedAt") < RESTART_SHOWN_MS)
            .then(|| container.crash(end).error_if(false))
    })
}

/// Explains a container that a Site's node has stopped, and starts again.
fn evicted(why: &str) -> Problem {
    Problem::error("Evicted", "Stopped to free memory or disk space")
        .cause(why)
        .next("The node starts it again when there is room. Check the Pod's limits and the node's free resources.")
        .view(View::Events)
}

pub(super) fn node_down() -> Problem {
    Problem::warning("NodeDown", "Its node is down")
        .cause("The node's agent has stopped, or does not respond.")
        .next(
            "Ask the cluster's administrator to start the node again. A Pod whose volume is on that node cannot move.",
        )
        .view(View::Events)
}

/// Returns the init containers and the containers of a Pod or a template.
pub(super) fn specs(pod: &Tree) -> impl Iterator<Item = &Tree> {
    meta::list(pod, "spec.initContainers").iter().chain(meta::list(pod, "spec.containers"))
}

/// Checks whether a Pod declares a port or a readiness probe, so that clients are likely to wait for it.
pub(super) fn is_server(pod: &Tree) -> bool {
    specs(pod).any(|spec| !meta::list(spec, "ports").is_empty() || spec["readinessProbe"].is_object())
}

fn containers<'a>(pod: &'a Tree, events: &'a [&'a Tree]) -> impl Iterator<Item = Container<'a>> {
    let init = meta::list(pod, "status.initContainerStatuses");
    let main = meta::list(pod, "status.containerStatuses");
    // The sidecars of a failed Pod were stopped because of another container.
    let (first, second) = if pod["status"]["phase"] == "Failed" { (main, init) } else { (init, main) };
    first.iter().chain(second).map(move |status| {
        let spec = specs(pod).find(|spec| spec["name"] == status["name"]).unwrap_or(&Tree::Null);
        Container { name: meta::text(status, "name"), spec, status, events }
    })
}

impl Container<'_> {
    fn failure(&self) -> Option<Problem> {
        let waiting = &self.status["state"]["waiting"];
        let end = &self.status["state"]["terminated"];
        let problem = match meta::text(waiting, "reason") {
            "AgentStopped" => node_down(),
            "" if end["reason"] == "AgentStopped" => node_down(),
            "" if meta::int(end, "exitCode").is_some_and(|code| code != 0) => self.crash(end),
            "" | "ContainerCreating" | "PodInitializing" | "RestartingAllContainers" => return None,
            site::WAITING_FOR_SCHEDULE => {
                let last = meta::at(self.status, "lastState.terminated").filter(|end| end["exitCode"] != 0)?;
                Problem { title: "The last run failed".to_owned(), ..self.crash(last) }
            }
            "WaitingForRoom" => evicted(message(waiting)),
            "CrashLoopBackOff" => self.crash(&self.status["lastState"]["terminated"]),
            "CreateContainerConfigError" => Problem::error("InvalidConfiguration", "Its configuration is incomplete")
                .cause(message(waiting))
                .next("Create the missing ConfigMap, Secret or key, or correct the reference to it.")
                .view(View::Yaml),
            reason @ ("ErrImagePull" | "ImagePullBackOff" | "InvalidImageName" | "ErrImageNeverPull" | UNSIGNED) => {
                self.pull_failure(reason, message(waiting))
            }
            _ => cannot_start(message(waiting)),
        };
        Some(problem)
    }

    fn pull_failure(&self, reason: &str, message: &str) -> Problem {
        let (cause, typed) = pull::cause(message);
        let push = format!("`dhow push FILE.wasm {}`", quoted(self.spec["image"].as_str().unwrap_or("NAME:TAG")));
        let next = match (reason, typed) {
            ("InvalidImageName", _) => "Correct the image's name.",
            ("ErrImageNeverPull", _) => "Change `imagePullPolicy` to `IfNotPresent`.",
            (UNSIGNED, _) => "Sign the image with a key that the node trusts.",
            (_, Some(PullReason::NotFound)) => &format!("Correct the image's name, or push it with {push}."),
            (_, Some(PullReason::Unauthorized)) => "Add the registry's credentials to `imagePullSecrets`.",
            (_, Some(PullReason::Unreachable)) => {
                "Check the registry's name and the node's DNS, that the node can reach the registry and trusts its certificate, and the registry's rate limit."
            }
            (_, Some(PullReason::Unusable)) => &format!("Build a valid WebAssembly image, and push it with {push}."),
            (_, Some(PullReason::Disk)) => "Check the disk of the node.",
            (_, None) => {
                &format!("Check the image's name and the node's access to its registry, or push it with {push}.")
            }
        };
        Problem::error("ImagePullFailed", "The image cannot be pulled").cause(cause).next(next).view(View::Yaml)
    }

    fn crash(&self, end: &Tree) -> Problem {
        let name = format!("Container `{}`", self.name);
        let detail = meta::text(end, "message");
        let code = meta::int(end, "exitCode").unwrap_or(0);
        let exit = format!("{name} exited with code {code}");
        let problem = |code, view| Problem::error(code, self.title()).view(view);
        let has_probe = ["livenessProbe", "startupProbe"].iter().any(|probe| self.spec[probe].is_object());
        let back_off = self.events.iter().find(|event| event["reason"] == "BackOff");
        // Only the Pod's events tell whether a probe has stopped the container.
        let is_in_doubt = has_probe && back_off.is_none();
        let problem = if end["reason"] == "ContainerCannotRun" {
            cannot_start(detail)
        } else if end["reason"] == "Evicted" {
            evicted(detail)
        } else if end["reason"] == "OOMKilled" && Phrase::NodeOutOfMemory.begins(detail) {
            problem("OutOfMemory", View::Metrics).cause(format!("{name} was killed because {detail}.")).next(
                "Raise `resources.requests.memory` to what it uses, limit the node's other containers, or add a node.",
            )
        } else if end["reason"] == "OOMKilled" {
            let limit = self.spec["resources"]["limits"]["memory"].as_str().map(|at| format!(" at its limit of {at}"));
            problem("OutOfMemory", View::Metrics)
                .cause(format!("{name} ran out of memory{}", limit.unwrap_or_default()))
                .next(RAISE_MEMORY)
        } else if let Some((code, event, next)) = self.failed_check().filter(|_| was_stopped(end)) {
            problem(code, View::Events).cause(format!("{name} was stopped by its node. {event}")).next(next)
        } else if let Some(trap) = trap(detail) {
            problem("Trapped", View::Program)
                .cause(format!("{name} trapped{trap}"))
                .evidence([exit])
                .next("Find the fault in the stack trace, then deploy a corrected program.")
        } else if code == 0 && !is_in_doubt {
            Problem::error(EXITS, "The program finishes, and is restarted")
                .view(View::Logs)
                .cause(format!(
                    "{name} exits with code 0. Its restart policy starts it again, after a delay that grows to 5 minutes."
                ))
                .next("Run a program that finishes as a Job, or keep it running.")
        } else {
            let (view, next) = match was_stopped(end) {
                true => (View::Events, "The node may have stopped it. Look for a failed liveness probe in the events."),
                false => (View::Logs, "Read its last output, then correct the program or its configuration."),
            };
            problem("ContainerFailed", view)
                .cause(format!("{exit}. {}", sentence(detail.lines().next().unwrap_or_default())))
                .evidence(detail.lines().skip(1))
                .next(next)
        };
        let previous = self.status["state"]["terminated"].is_null();
        let problem =
            problem.since(back_off.and_then(|it| meta::time(it, "firstTimestamp")).or(meta::time(end, "finishedAt")));
        Problem { output: Some(Output { container: self.name.to_owned(), previous }), ..problem }
    }

    fn title(&self) -> String {
        match (meta::int(self.status, "restartCount").unwrap_or(0), &self.status["state"]) {
            (0, state) if state["waiting"].is_null() => "The program failed".to_owned(),
            (restarts, state) if state["running"].is_object() => format!("Restarted {}", count(restarts, "time")),
            (restarts, _) => format!("Crash loop, {}", count(restarts, "restart")),
        }
    }

    /// Returns the code, the event's message and the next step for a probe or a hook that stops the container.
    fn failed_check(&self) -> Option<(&'static str, &str, &'static str)> {
        let field = format!("{{{}}}", self.name);
        let mut own =
            self.events.iter().filter(|event| meta::text(event, "involvedObject.fieldPath").ends_with(&field));
        own.find_map(|event| {
            let (code, next) = stopping_check(event)?;
            Some((code, message(event), next))
        })
    }
}

/// Returns the code and the next step if an event reports a probe or a hook whose failure stops its container.
fn stopping_check(event: &Tree) -> Option<(&'static str, &'static str)> {
    const NO_COMMAND: &str = "An image has one program. Probe it with `httpGet`, `tcpSocket` or `grpc` instead.";
    const PROBES: [(Phrase, &str, &str); 2] = [
        (
            Phrase::LivenessProbeFailed,
            "LivenessProbeFailed",
            "Check that the liveness probe's port and path match the program. If it starts slowly, add a startup probe.",
        ),
        (
            Phrase::StartupProbeFailed,
            "StartupProbeFailed",
            "Check that the startup probe's port and path match the program, or raise its `failureThreshold`.",
        ),
    ];
    if event["reason"] == "FailedPostStartHook" {
        return Some(("HookFailed", "Correct or remove `lifecycle.postStart`."));
    }
    let (_, code, next) = PROBES.into_iter().find(|(phrase, ..)| phrase.is_in(message(event)))?;
    Some((code, if Phrase::NoCommand.is_in(message(event)) { NO_COMMAND } else { next }))
}

fn was_stopped(end: &Tree) -> bool {
    STOPPED.contains(&meta::int(end, "exitCode").unwrap_or(0))
}

fn cannot_start(message: &str) -> Problem {
    let (cause, reason) = StartReason::detach(message);
    let next = match reason {
        Some(StartReason::CompilerLimit) => {
            "Compile it on a larger machine, or raise `--compile-memory` or `--compile-timeout` there. The Pod's own limits have no effect on this."
        }
        Some(StartReason::CompilerStarved) => {
            "Free memory, CPU time or disk space on the machine that compiles it. The node tries again by itself."
        }
        Some(StartReason::MissingImport) => "Check that the nodes provide everything that the program imports.",
        Some(StartReason::PortInUse) => "Give each container of the Pod its own port.",
        None => "Check the container's settings, and its program with `dhow inspect`.",
    };
    Problem::error("CannotStart", "The program cannot start").cause(cause).next(next).view(View::Program)
}

/// Returns the place and the reason of the trap in a termination message, as the end of a sentence.
fn trap(message: &str) -> Option<String> {
    let (reason, frames) = split_backtrace(message);
    if frames.is_empty() && !Phrase::Trap.begins(message) {
        return None;
    }
    let place = frames.into_iter().find_map(|frame| {
        let (name, location) = frame.split_at(frame.rfind(" at ").unwrap_or(frame.len()));
        let is_runtime = RUNTIME_FRAMES.iter().any(|start| name.trim_start_matches('<').starts_with(start));
        (!is_runtime && name != "abort").then(|| format!(" in `{name}`{location}"))
    });
    let reason = reason.trim_start_matches(&format!("{}: ", Phrase::Trap));
    Some(format!("{}: {reason}", place.unwrap_or_default()))
}
