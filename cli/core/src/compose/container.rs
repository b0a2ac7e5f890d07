//! Converts the keys of a service that describe its process: command, environment, health check and limits.

use super::convert::Context;
use super::load::unset_warnings;
use super::node::Node;
use super::read_text;
use crate::variables::{Interpolator, Variables, literal};
use dhow_api::quantity::Quantity;
use serde_json::{Value as Tree, json};
use std::path::Path;

/// Docker's default for the `interval` and the `timeout` of a health check.
const HEALTH_SECONDS_DEFAULT: u32 = 30;

/// Docker's default for `retries`.
const HEALTH_RETRIES_DEFAULT: i32 = 3;

/// A health check.
pub(super) struct Health {
    /// A readiness probe: like a health check, it restarts nothing.
    pub(super) probe: Tree,
    /// The time after which a container that never passed counts as unhealthy.
    pub(super) deadline_seconds: u64,
}

/// Returns the container without its name, image, ports, mounts and probe. Unset fields are null.
pub(super) fn container(context: &Context<'_>, service: &Node<'_>) -> Tree {
    let variables = environment(context, service).into_iter();
    let pull_policy = service.get("pull_policy").parse("always, never, missing or build", |text| match text {
        "always" => Some(Some("Always")),
        "never" => Some(Some("Never")),
        "missing" | "if_not_present" => Some(Some("IfNotPresent")),
        "build" => Some(None),
        _ => None,
    });
    json!({
        "command": words(&service.get("entrypoint")),
        "args": words(&service.get("command")),
        "workingDir": service.get("working_dir").text(),
        "env": variables.map(|(name, value)| json!({"name": name, "value": literal(&value)})).collect::<Tree>(),
        "imagePullPolicy": pull_policy,
        "resources": resources(service),
        "securityContext": {"readOnlyRootFilesystem": service.get("read_only").flag()},
        "stdin": service.get("stdin_open").flag(),
        "tty": service.get("tty").flag(),
    })
}

/// Converts `healthcheck`, unless it is absent or disabled.
pub(super) fn health(service: &Node<'_>) -> Option<Health> {
    let check = Some(service.get("healthcheck")).filter(Node::is_set)?;
    let seconds = |key| check.get(key).seconds().filter(|seconds| *seconds > 0).unwrap_or(HEALTH_SECONDS_DEFAULT);
    let interval = seconds("interval");
    let timeout = seconds("timeout");
    let retries = check.get("retries").count().filter(|count| *count > 0).unwrap_or(HEALTH_RETRIES_DEFAULT);
    let start_period = check.get("start_period").seconds().unwrap_or(0);
    let test = check.get("test");
    if check.get("disable").flag() == Some(true) {
        return None;
    }
    let words = test.raw().as_str().map_or_else(|| test.texts(), |line| vec!["CMD-SHELL".to_owned(), line.to_owned()]);
    let command = match words.split_first().map(|(kind, rest)| (kind.as_str(), rest)) {
        Some(("NONE", _)) => return None,
        Some(("CMD", rest @ [_, ..])) => rest.to_vec(),
        Some(("CMD-SHELL", rest @ [_, ..])) => [&["sh".to_owned(), "-c".to_owned()], rest].concat(),
        _ => {
            test.error("expected a command line, or a list that starts with CMD, CMD-SHELL or NONE");
            return None;
        }
    };
    let probe = json!({
        "exec": {"command": command},
        "periodSeconds": interval, "timeoutSeconds": timeout, "failureThreshold": retries,
    });
    // The first probe runs at once, and Docker's only after an interval.
    let attempts = (u64::from(retries.unsigned_abs()) + 1).saturating_mul(interval.into());
    Some(Health { probe, deadline_seconds: attempts.saturating_add(u64::from(start_period) + u64::from(timeout)) })
}

fn words(node: &Node<'_>) -> Vec<String> {
    let words = if node.raw().is_string() {
        node.parse("a command line with balanced quotes", split_words).unwrap_or_default()
    } else {
        node.texts()
    };
    words.iter().map(|word| literal(word)).collect()
}

/// Splits a command line like a shell, except that `#` starts no comment.
fn split_words(line: &str) -> Option<Vec<String>> {
    let words = shlex::split(&line.replace('#', "\0"))?;
    Some(words.iter().map(|word| word.replace('\0', "#")).collect())
}

pub(super) fn environment(context: &Context<'_>, service: &Node<'_>) -> Variables {
    let mut own = Variables::new();
    let mut unset = Vec::new();
    for (name, value) in service.get("environment").entries() {
        match value.text().or_else(|| context.project.environment.get(name).cloned()) {
            _ if name.is_empty() || name.contains('=') => value.error("is not a valid variable name"),
            Some(value) => drop(own.insert(name.to_owned(), value)),
            None => unset.push(name),
        }
    }
    // Expressions in env files see the project's variables, and then the service's own.
    let visible = own.clone().into_iter().chain(context.project.environment.clone()).collect();
    let mut files = Interpolator::new(&visible);
    for entry in service.get("env_file").items() {
        let is_required = entry.get("required").flag().unwrap_or(true);
        let is_raw = entry.get("format").parse("raw", |text| (text == "raw").then_some(())).is_some();
        let Some(path) = entry.get("path").required_text() else { continue };
        match read_text(context.read, Path::new(&path)) {
            Ok(Some(text)) if is_raw => files.read_raw_env_file(&text),
            Ok(Some(text)) => files.read_env_file(&text).unwrap_or_else(|err| entry.error(format!("{path}: {err}"))),
            Ok(None) if is_required => entry.error(format!("{path}: no such file")),
            Ok(None) => {}
            Err(err) => entry.error(err),
        }
    }
    unset_warnings(&files).iter().for_each(|warning| service.get("env_file").warn(warning));
    files.defined.into_iter().filter(|(name, _)| !unset.contains(&name.as_str())).chain(own).collect()
}

fn resources(service: &Node<'_>) -> Tree {
    let section = service.get("deploy").get("resources");
    let limits = section.get("limits");
    let reservations = section.get("reservations");
    let cpus = |node: &Node<'_>| {
        let parse =
            |text: &str| Quantity::parse(text).ok().filter(|it| text.parse::<f64>().is_ok() && !it.is_negative());
        node.parse("a number of CPUs such as `0.5`", parse).filter(|cpus| !cpus.is_zero())
    };
    let text = |quantity: Option<Quantity>| quantity.map(|quantity| quantity.to_canonical());
    let either = |nodes: [Node<'_>; 2], read: &dyn Fn(&Node<'_>) -> Option<Quantity>| {
        let [new, old] = [text(read(&nodes[0])), text(read(&nodes[1]))];
        if new.is_some() && old.is_some() && new != old {
            nodes[1].error("differs from the value in `deploy.resources`: set only one");
        }
        new.or(old)
    };
    let cpu_limit = either([limits.get("cpus"), service.get("cpus")], &cpus);
    let memory_limit = either([limits.get("memory"), service.get("mem_limit")], &|node| node.bytes());
    let memory_request = either([reservations.get("memory"), service.get("mem_reservation")], &|node| node.bytes());
    // Kubernetes would reserve the whole limit. Compose reserves nothing unless it is asked to.
    let or_zero = |request: Option<String>, limit: &Option<String>| request.or(limit.as_ref().map(|_| "0".to_owned()));
    json!({
        "requests": {
            "cpu": or_zero(text(cpus(&reservations.get("cpus"))), &cpu_limit),
            "memory": or_zero(memory_request, &memory_limit),
        },
        "limits": {"cpu": cpu_limit, "memory": memory_limit},
    })
}
