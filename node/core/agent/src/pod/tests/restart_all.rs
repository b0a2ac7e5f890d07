//! Tests of restarting all containers of a Pod.

use super::*;

/// A pod whose container `c` restarts all others when it exits with 42.
fn restarting() -> Value {
    let rule = json!({"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [42]}});
    pod(json!({
        "restartPolicy": "Never",
        "initContainers": [{"name": "i", "image": "i"}, {"name": "s", "image": "i", "restartPolicy": "Always"}],
        "containers": [
            {"name": "c", "image": "i", "restartPolicy": "Never", "restartPolicyRules": [rule]},
            {"name": "d", "image": "i", "lifecycle": {"preStop": exec(&["cool"])}},
            {"name": "e", "image": "i"},
        ],
    }))
}

const ALL: [&str; 4] = ["start s", "start c", "start d", "start e"];

fn all(attempt: u32) -> [String; 4] {
    ALL.map(|start| format!("{start} {attempt}"))
}

#[test]
fn a_rule_restarts_all_containers_from_the_first_on() {
    let mut sim = Sim::new(restarting());
    sim.apply();
    sim.exit("i", 0, 0);
    assert_eq!(sim.wishes()[1..], all(0));
    sim.exit("e", 0, 0);
    sim.exit("c", 0, 42);
    assert_eq!(sim.wishes(), ["stop s 0 0", "stop d 0 0"], "without a hook");
    assert_eq!(sim.condition("AllContainersRestarting"), "True -");
    assert_eq!(text(&sim.status()["phase"]), "Running");
    sim.exit("d", 0, 137);
    assert_eq!(sim.wishes(), [""; 0]);
    sim.exit("s", 0, 137);
    assert_eq!(sim.wishes(), ["start i 1"]);
    assert_eq!(sim.condition("AllContainersRestarting"), "False -");
    assert!(sim.condition("Initialized").starts_with("False"));
    sim.exit("i", 1, 0);
    assert_eq!(sim.wishes(), all(1), "also who had done its work");
    sim.pass(1_000);
    let counts =
        ["initContainerStatuses", "containerStatuses"].map(|list| sim.status()[list][1]["restartCount"].clone());
    assert_eq!(counts, [1, 1]);

    // Who does it again and again has to wait, and another end is the pod's.
    for (container, code) in [("c", 42), ("s", 137), ("d", 137), ("e", 137)] {
        sim.exit(container, 1, code);
    }
    sim.wishes();
    sim.pass(9_000);
    assert_eq!(sim.wishes(), [""; 0]);
    sim.pass(1_000);
    assert_eq!(sim.wishes(), ["start i 2"]);
    sim.exit("i", 2, 42);
    sim.pass(1_000);
    assert_eq!(sim.wishes(), ["tear down Logs"]);
    assert_eq!(text(&sim.status()["phase"]), "Failed");
}

#[test]
fn an_agent_that_starts_again_goes_on_with_it() {
    let mut first = Sim::new(restarting());
    first.apply();
    first.exit("i", 0, 0);
    first.exit("e", 0, 0);
    first.exit("c", 0, 42);
    let mut sim = Sim::new(first.pod);
    sim.now = first.now;
    sim.apply();
    assert_eq!(sim.wishes(), ["start i 1"]);
    sim.exit("i", 1, 0);
    assert_eq!(sim.wishes(), all(1));
    assert_eq!(sim.condition("AllContainersRestarting"), "False -");
}

#[test]
fn a_pod_that_is_deleted_meanwhile_does_not_begin_anew() {
    let mut sim = Sim::new(restarting());
    sim.apply();
    sim.exit("i", 0, 0);
    sim.exit("c", 0, 42);
    sim.wishes();
    sim.delete(30);
    for container in ["s", "d", "e"] {
        sim.exit(container, 0, 137);
    }
    assert_eq!(sim.wishes(), ["tear down Nothing", "delete"]);
}
