//! Decides whether a container with an HTTP or event handler serves, runs its `command`, or is refused.

use crate::k8s::{Container, Pod};

/// The exports of a program besides its handlers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exports {
    /// Nothing that a node can run.
    OnlyHandlers,
    /// `wasi:cli/run`.
    AlsoCommand,
}

/// The container's entry point.
#[derive(Debug, PartialEq, Eq)]
pub enum Entry {
    /// The node calls its handlers.
    Serve,
    /// The same, with a warning: its reason and message.
    ServeWithWarning(&'static str, String),
    /// The node calls `wasi:cli/run`.
    RunCommand,
    /// It is not started, for this reason.
    Refuse(String),
}

/// Chooses the entry point of a container whose program has a handler.
pub fn of_handler(pod: &Pod, container: &Container, exports: Exports) -> Entry {
    let name = &container.name;
    let Some(word) = container.command.iter().flatten().next() else {
        if !must_complete(pod, container) {
            return Entry::Serve;
        }
        let remedy = if exports == Exports::AlsoCommand { "give it a `command`" } else { "build it as a command" };
        let message = format!("Container \"{name}\" serves requests or events, so it never completes; {remedy}");
        return Entry::ServeWithWarning("NeverCompletes", message);
    };
    // Manifests for containerd's Wasm shims name the program itself, because containerd requires a command.
    let names_program = word == "/" || word.ends_with(".wasm");
    match (exports, must_complete(pod, container)) {
        (_, false) if names_program => Entry::Serve,
        (Exports::AlsoCommand, _) => Entry::RunCommand,
        (Exports::OnlyHandlers, true) => Entry::Refuse(format!(
            "the `command` cannot run: the program only serves requests or events, and would never complete; {REBUILD}"
        )),
        (Exports::OnlyHandlers, false) => Entry::ServeWithWarning(
            "CommandIgnored",
            format!(
                "The `command` of container \"{name}\" does not run: its program only serves requests or events; remove \
                 `command`, or {REBUILD}"
            ),
        ),
    }
}

const REBUILD: &str = "build a program that exports `wasi:cli/run`, as Python and JavaScript projects with `[app]` in \
                       `dhow.toml` do";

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

    use super::Exports::{AlsoCommand, OnlyHandlers};
    use super::*;

    #[test]
    fn a_command_runs_or_is_reported() {
        for (place, command, exports, expected) in [
            ("ReplicaSet", &[][..], AlsoCommand, "Serve"),
            ("ReplicaSet", &["python", "worker.py"], AlsoCommand, "RunCommand"),
            ("ReplicaSet", &["python"], OnlyHandlers, "ServeWithWarning(\"CommandIgnored\""),
            ("ReplicaSet", &["/"], OnlyHandlers, "Serve"),
            ("ReplicaSet", &["/app.wasm"], AlsoCommand, "Serve"),
            ("Job", &["/app.wasm"], AlsoCommand, "RunCommand"),
            ("Job", &["python"], OnlyHandlers, "Refuse"),
            ("Job", &[], AlsoCommand, "ServeWithWarning(\"NeverCompletes\""),
            ("init", &["python"], OnlyHandlers, "Refuse"),
            ("init", &["python"], AlsoCommand, "RunCommand"),
            ("sidecar", &["proxy"], OnlyHandlers, "ServeWithWarning(\"CommandIgnored\""),
            ("sidecar", &[], OnlyHandlers, "Serve"),
        ] {
            let policy = (place == "sidecar").then_some("Always");
            let container = json!({"name": "c", "command": command, "restartPolicy": policy});
            let (kind, spec) = match place {
                "init" => ("ReplicaSet", json!({"containers": [], "initContainers": [container]})),
                "sidecar" => ("Job", json!({"containers": [], "initContainers": [container]})),
                kind => (kind, json!({"containers": [container]})),
            };
            let metadata = json!({"ownerReferences": [{"kind": kind, "name": "o", "uid": "u"}]});
            let pod: Pod = serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap();
            let found = format!("{:?}", of_handler(&pod, crate::spec::container(&pod, "c").unwrap(), exports));
            let is_expected = found == expected || (expected != "Serve" && found.starts_with(expected));
            assert!(is_expected, "{place} {command:?} {exports:?}: {found}");
        }
    }
}
