//! Machines that have a node's certificate, and that the control nodes refuse. They have no Node of their own.

use crate::findings::Findings;
use crate::report::{Problem, Ref};
use crate::snapshot::Snapshot;
use crate::text::quoted;
use dhow_api::enrollment::refusal::{Refusal, RefusedMachine};
use dhow_api::meta;
use dhow_types::Time;
use serde::Deserialize as _;

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    let machines = cluster.control.iter().flat_map(|status| meta::list(status, "refusedMachines"));
    for machine in machines.filter_map(|machine| RefusedMachine::deserialize(machine).ok()) {
        let object = Ref { kind: "Machine".into(), name: machine.request(), ..Ref::default() };
        found.add_to(object, problem(cluster, &machine).since(Time::parse(&machine.since).ok()));
    }
}

fn problem(cluster: &Snapshot, machine: &RefusedMachine) -> Problem {
    let RefusedMachine { node, last_seen, .. } = machine;
    // An agent that stops is refused only once.
    let keeps_trying = machine.since != *last_seen;
    let (cause, next) = match keeps_trying {
        true => (
            format!("It was still trying at {last_seen}, so it may still run its Pods."),
            "Switch it off. This report ends an hour after its last attempt.",
        ),
        false => (
            "It was told to stop its Pods. Until then it may have written to its volumes.".to_owned(),
            "Take from its disk what you need. This report ends after an hour.",
        ),
    };
    match machine.reason {
        Refusal::Unknown => unknown(cluster, machine),
        Refusal::Replaced => {
            let title = format!("A replaced machine has connected as node {node}");
            Problem::warning("MachineReplaced", title).cause(cause).next(next)
        }
        Refusal::Removed => {
            let of_severity = if keeps_trying { Problem::warning } else { Problem::expected };
            of_severity("MachineRemoved", format!("The removed node {node} has connected")).cause(cause).next(next)
        }
    }
}

fn unknown(cluster: &Snapshot, machine: &RefusedMachine) -> Problem {
    let node = &machine.node;
    let request = quoted(&machine.request());
    let (rival, replace) = match cluster.get("Node", "", node) {
        Some(_) => (" Another machine has that name.", format!(" --replace {}", quoted(node))),
        None => ("", String::new()),
    };
    Problem::error("MachineUnknown", format!("An unknown machine runs as node {node}"))
        .cause(format!(
            "The cluster has no record of its key, as after the restore of an older backup. It keeps running its Pods \
             without the cluster.{rival}"
        ))
        .next(format!(
            "Admit it with `dhow node approve {request}{replace}`, or stop it with `dhow node approve --withdraw \
             {request}`."
        ))
}
