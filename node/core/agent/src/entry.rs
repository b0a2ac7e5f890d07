//! Chooses the entry point of a container, and reports those that its program or its `command` names in vain.

use dhow_api::kinds::pod_annotations::RUN_BESIDE_HANDLER;

use crate::k8s::{Container, Pod};
use crate::{EventKind, spec};

/// The entry points of a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exports {
    /// `wasi:cli/run` or `_start`, and no handler.
    OnlyCommand,
    /// Handlers, and nothing else that a node can run.
    OnlyHandlers,
    /// An HTTP handler and `wasi:cli/run`, of which an instance can run only one.
    AlsoCommand,
    /// An HTTP handler and `wasi:cli/run` that can share an instance.
    Service,
    /// Only event handlers, and a `wasi:cli/run` that a node never calls.
    EventsAndRun,
}

/// A function that the container names as `FILE#FUNCTION`.
#[derive(Clone, Copy, Debug)]
pub struct Function<'a> {
    pub name: &'a str,
    /// Whether the program exports it, without parameters or results.
    pub is_callable: bool,
}

/// The container's entry point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry<'a> {
    /// The node calls its handlers.
    Serve,
    /// The node calls its HTTP handler and `wasi:cli/run` in one instance.
    ServeAndRun,
    /// The node calls `wasi:cli/run` or `_start`.
    RunCommand,
    /// The node calls the function with this name.
    Call(&'a str),
}

/// An event about a part of a program or a manifest that has no effect.
#[derive(Debug, PartialEq, Eq)]
pub struct Notice {
    pub kind: EventKind,
    pub reason: &'static str,
    pub message: String,
}

impl Notice {
    pub(crate) fn warning(reason: &'static str, message: String) -> Self {
        Self { kind: EventKind::Warning, reason, message }
    }
}

const REBUILD: &str = "build an HTTP handler or a command that exports `wasi:cli/run`, as Python and JavaScript projects \
                       with `[app]` in `dhow.toml` do";
/// The names by which a `command` can mean the ordinary entry point.
pub const ORDINARY: [&str; 2] = ["_start", "run"];

/// Returns the first word of a container's `command` as its program and, if it is `FILE#FUNCTION`, its function.
pub fn named(container: &Container) -> Option<(&str, Option<&str>)> {
    container.command.as_ref()?.first().map(|word| split(word))
}

/// Splits a word of the form `FILE#FUNCTION`, as runwasi does. Unless it follows `.wasm`, a `#` that no name follows is
/// part of the file's name, as in `/opt/c#/tool`.
pub fn split(word: &str) -> (&str, Option<&str>) {
    let is_name = |text: &str| text.starts_with(|c: char| c.is_alphabetic() || c == '_') && !text.contains('/');
    let mut splits = word.match_indices('#').map(|(at, mark)| (&word[..at], &word[at + mark.len()..]));
    match splits.find(|(file, function)| file.ends_with(".wasm") || is_name(function)) {
        Some((file, function)) if !word.contains(char::is_whitespace) => (file, Some(function)),
        _ => (word, None),
    }
}

/// Whether the `command` names the program itself. Manifests for containerd's Wasm shims do, because containerd
/// requires a command.
fn names_program(container: &Container) -> bool {
    named(container).is_some_and(|(file, _)| file == "/" || file.ends_with(".wasm"))
}

/// Chooses the entry point of a container. An error says why it is not started.
pub fn choose<'a>(
    pod: &Pod,
    container: &Container,
    exports: Exports,
    function: Option<Function<'a>>,
) -> Result<(Entry<'a>, Option<Notice>), String> {
    let name = &container.name;
    let must_complete = must_complete(pod, container);
    let can_run = !matches!(exports, Exports::OnlyHandlers | Exports::EventsAndRun);
    let ignored = |why: String| {
        let message = format!("The `command` of container \"{name}\" does not run: {why}");
        Ok((Entry::Serve, Some(Notice::warning("CommandIgnored", message))))
    };
    match function {
        Some(Function { name, is_callable: true }) if name != "_start" => return Ok((Entry::Call(name), None)),
        Some(Function { name, .. }) if !ORDINARY.contains(&name) => {
            return if can_run || must_complete {
                Err(missing_function(name))
            } else {
                ignored(missing_function(name))
            };
        }
        _ => {}
    }
    let asks_for_main = match named(container) {
        None => false,
        // `_start` is also what runwasi calls a handler's entry point.
        Some((_, Some(function))) if can_run || function != "_start" => true,
        Some(_) => must_complete || !names_program(container),
    };
    if exports == Exports::OnlyCommand || (asks_for_main && can_run) {
        return Ok((Entry::RunCommand, None));
    }
    match (asks_for_main, must_complete) {
        (true, true) => Err(format!(
            "the `command` cannot run: the program only serves requests or events, and would never complete; {REBUILD}"
        )),
        (true, false) => ignored(format!("its program only serves requests or events; remove `command`, or {REBUILD}")),
        (false, true) => {
            let remedy = if can_run { "give it a `command`" } else { "build it as a command" };
            let message = format!("Container \"{name}\" serves requests or events, so it never completes; {remedy}");
            Ok((Entry::Serve, Some(Notice::warning("NeverCompletes", message))))
        }
        (false, false) if exports == Exports::Service && spec::says(pod, RUN_BESIDE_HANDLER, "true") => {
            Ok((Entry::ServeAndRun, None))
        }
        (false, false) => Ok((Entry::Serve, unused_run(pod, name, exports))),
    }
}

/// Explains that a program lacks the function that a command names.
pub fn missing_function(name: &str) -> String {
    format!(
        "the program exports no function `{name:.100}` without parameters and results; correct or remove the name \
         after `#` in the command or in the image's `ENTRYPOINT`"
    )
}

/// Reports the `wasi:cli/run` of a program that only serves.
fn unused_run(pod: &Pod, container: &str, exports: Exports) -> Option<Notice> {
    let needs = format!(
        "`{RUN_BESIDE_HANDLER}` needs `wasi:cli/run` and `wasi:http/handler` of WASI 0.3, and no event handler"
    );
    let remedy = match exports {
        _ if spec::says(pod, RUN_BESIDE_HANDLER, "false") => return None,
        Exports::OnlyCommand | Exports::OnlyHandlers => return None,
        Exports::Service => format!(
            "To run it in one instance with the handler, as wasmCloud runs a service, set the Pod annotation \
             `{RUN_BESIDE_HANDLER}` to \"true\". \"false\" turns this event off"
        ),
        Exports::AlsoCommand => format!("`command: [\"/app.wasm#run\"]` runs it instead of the handler. {needs}"),
        Exports::EventsAndRun => needs,
    };
    // Some toolchains add `run` to every program, and projects with `[app]` have it for their Jobs.
    let is_wanted = exports == Exports::Service || spec::says(pod, RUN_BESIDE_HANDLER, "true");
    let kind = if is_wanted { EventKind::Warning } else { EventKind::Normal };
    let message = format!("Container \"{container}\" also exports `wasi:cli/run`, which is not called. {remedy}");
    Some(Notice { kind, reason: "RunNotCalled", message })
}

/// Whether something waits for the container's exit: it is an init container, or belongs to a Job, and is no sidecar.
pub(crate) fn must_complete(pod: &Pod, container: &Container) -> bool {
    let mut inits = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
    if inits.any(|init| init.name == container.name) {
        return container.restart_policy.as_deref() != Some("Always");
    }
    let mut owners = pod.metadata.owner_references.iter().flatten();
    owners.any(|owner| matches!(owner.kind.as_str(), "Job" | "CronJob"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::Exports::{AlsoCommand, EventsAndRun, OnlyCommand, OnlyHandlers, Service};
    use super::*;

    /// The program exports the function `other`. The places `true` and `false` are values of the annotation.
    #[test]
    fn every_entry_point_runs_or_is_reported() {
        for (place, command, exports, expected) in [
            ("ReplicaSet", &[][..], OnlyCommand, "RunCommand"),
            ("ReplicaSet", &[], AlsoCommand, "Serve Normal RunNotCalled"),
            ("ReplicaSet", &[], EventsAndRun, "Serve Normal RunNotCalled"),
            ("ReplicaSet", &[], Service, "Serve Warning RunNotCalled"),
            ("ReplicaSet", &["python", "worker.py"], AlsoCommand, "RunCommand"),
            ("ReplicaSet", &["python"], OnlyHandlers, "Serve Warning CommandIgnored"),
            ("ReplicaSet", &["python"], EventsAndRun, "Serve Warning CommandIgnored"),
            ("ReplicaSet", &["/"], OnlyHandlers, "Serve"),
            ("ReplicaSet", &["/app.wasm"], AlsoCommand, "Serve Normal RunNotCalled"),
            ("ReplicaSet", &["/app.wasm#_start"], OnlyHandlers, "Serve"),
            ("ReplicaSet", &["/app.wasm#_start"], AlsoCommand, "RunCommand"),
            ("ReplicaSet", &["/app.wasm#run"], AlsoCommand, "RunCommand"),
            ("ReplicaSet", &["/app.wasm#run"], Service, "RunCommand"),
            ("ReplicaSet", &["/app.wasm#run"], OnlyHandlers, "Serve Warning CommandIgnored"),
            ("ReplicaSet", &["/app.wasm#other"], OnlyHandlers, "Call(\"other\")"),
            ("ReplicaSet", &["/app.wasm#typo"], OnlyHandlers, "Serve Warning CommandIgnored"),
            ("ReplicaSet", &["/app.wasm#typo"], AlsoCommand, "Refuse"),
            ("true", &[], Service, "ServeAndRun"),
            ("true", &["/app.wasm"], Service, "ServeAndRun"),
            ("true", &["migrate"], Service, "RunCommand"),
            ("true", &[], AlsoCommand, "Serve Warning RunNotCalled"),
            ("true", &[], EventsAndRun, "Serve Warning RunNotCalled"),
            ("true", &[], OnlyHandlers, "Serve"),
            ("false", &[], Service, "Serve"),
            ("Job", &["/app.wasm"], AlsoCommand, "RunCommand"),
            ("Job", &["/app.wasm#other"], OnlyCommand, "Call(\"other\")"),
            ("Job", &["/app.wasm#_start"], OnlyCommand, "RunCommand"),
            ("Job", &["/app.wasm#run"], OnlyCommand, "RunCommand"),
            ("Job", &["/app.wasm#typo"], OnlyCommand, "Refuse"),
            ("Job", &["/app.wasm#"], OnlyCommand, "Refuse"),
            ("Job", &["/opt/c#/tool"], OnlyCommand, "RunCommand"),
            ("Job", &["/opt/c#/app.wasm#other"], OnlyCommand, "Call(\"other\")"),
            ("Job", &["c#"], OnlyCommand, "RunCommand"),
            ("Job", &["job#1"], OnlyCommand, "RunCommand"),
            ("Job", &["app#other"], OnlyCommand, "Call(\"other\")"),
            ("Job", &["/app.wasm#wasi:cli/run"], OnlyCommand, "Refuse"),
            ("Job", &["tool # a comment"], OnlyCommand, "RunCommand"),
            ("Job", &["python"], OnlyHandlers, "Refuse"),
            ("Job", &[], AlsoCommand, "Serve Warning NeverCompletes"),
            ("init", &["python"], OnlyHandlers, "Refuse"),
            ("init", &["python"], AlsoCommand, "RunCommand"),
            ("sidecar", &["proxy"], OnlyHandlers, "Serve Warning CommandIgnored"),
            ("sidecar", &[], OnlyHandlers, "Serve"),
        ] {
            let policy = (place == "sidecar").then_some("Always");
            let container = json!({"name": "c", "command": command, "restartPolicy": policy});
            let (kind, spec) = match place {
                "init" => ("ReplicaSet", json!({"containers": [], "initContainers": [container]})),
                "sidecar" => ("Job", json!({"containers": [], "initContainers": [container]})),
                kind => (kind, json!({"containers": [container]})),
            };
            let owners = json!([{"kind": kind, "name": "o", "uid": "u"}]);
            let metadata = json!({"ownerReferences": owners, "annotations": {RUN_BESIDE_HANDLER: place}});
            let pod: Pod = serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap();
            let container = spec::container(&pod, "c").unwrap();
            let function = named(container).and_then(|(_, function)| function);
            let function = function.map(|name| Function { name, is_callable: name == "other" });
            let found = match choose(&pod, container, exports, function) {
                Ok((entry, None)) => format!("{entry:?}"),
                Ok((entry, Some(notice))) => format!("{entry:?} {:?} {}", notice.kind, notice.reason),
                Err(_) => "Refuse".to_owned(),
            };
            assert_eq!(found, expected, "{place} {command:?} {exports:?}");
        }
    }
}
