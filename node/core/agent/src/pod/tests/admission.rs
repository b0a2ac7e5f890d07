//! Tests of Pods that set `nodeName` themselves.

use super::resize::sized;
use super::*;

#[test]
fn a_new_pod_that_names_a_full_node_itself_is_refused() {
    let full = |uid: &str, cpu: &str| {
        let mut sim = Sim::new(pod(json!({"containers": [sized("c", cpu, "64Mi")]})));
        sim.set_other(uid, json!({"containers": [sized("c", "600m", "64Mi")]}));
        sim
    };
    for (cpu, reason) in [("400m", None), ("401m", Some("OutOfcpu"))] {
        let mut sim = full("u2", cpu);
        sim.apply();
        sim.pass(2_000);
        assert_eq!(sim.status()["reason"].as_str(), reason, "{}", sim.status());
    }
    let mut sim = full("u2", "401m");
    sim.apply();
    sim.pass(2_000);
    let wanted = "Pod was rejected: Node didn't have enough resource: cpu, requested: 401, used: 600, capacity: 1000";
    assert_eq!((text(&sim.status()["phase"]), text(&sim.status()["message"])), ("Failed", wanted));
    assert_eq!(sim.wishes(), [""; 0], "nothing was started");
    assert_eq!(sim.status()["containerStatuses"], json!([]), "kubectl would show the state of one of them");
    // The room of a pod that has ended is free before its files are gone.
    let mut sim = full("u2", "401m");
    sim.agent.handle(sim.now, In::Gone(Uid::new("u2")), &mut Vec::new());
    sim.apply();
    sim.pass(2_000);
    assert_eq!(sim.wishes(), ["start c 0"]);
    // The scheduler has looked, and may know better which pods have ended.
    let mut sim = full("u2", "401m");
    sim.pod["status"] = json!({"conditions": [{"type": "PodScheduled", "status": "True"}]});
    sim.apply();
    sim.pass(2_000);
    assert_eq!(sim.wishes(), ["start c 0"]);
    // Its ReplicaSet would make another one, and another.
    let mut sim = full("u2", "401m");
    sim.pod["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "r"}]);
    sim.apply();
    sim.pass(2_000);
    assert_eq!(sim.wishes(), ["start c 0"]);
}

#[test]
fn a_new_pod_is_refused_whose_host_port_another_one_has() {
    let container = |port: Value| json!({"name": "c", "image": "hello:1.0", "ports": [port]});
    let port = |protocol: &str, number: i64, ip: &str| json!({"containerPort": 80, "hostPort": number, "protocol": protocol, "hostIP": ip});
    let of = |kind: &str| json!([{"apiVersion": "apps/v1", "kind": kind, "name": "s", "uid": "s"}]);
    for (port, owners, is_refused) in [
        (port("TCP", 8080, ""), json!([]), true),
        (port("TCP", 8080, "192.0.2.7"), json!([]), true),
        (port("TCP", 8080, "192.0.2.8"), json!([]), false),
        (port("UDP", 8080, ""), json!([]), false),
        (port("TCP", 8081, ""), json!([]), false),
        (port("TCP", 0, ""), json!([]), false),
        // It makes the pod again after a while. A DaemonSet would not wait.
        (port("TCP", 8080, ""), of("StatefulSet"), true),
        (port("TCP", 8080, ""), of("DaemonSet"), false),
    ] {
        let mut sim = Sim::new(pod(json!({"containers": [container(port.clone())]})));
        sim.pod["metadata"]["ownerReferences"] = owners;
        let taken = json!({"containerPort": 1, "hostPort": 8080, "hostIP": "192.0.2.7"});
        sim.set_other("u2", json!({"containers": [container(taken)]}));
        sim.apply();
        sim.pass(2_000);
        let wanted = is_refused.then_some("Pod was rejected: host port 8080/TCP is in use by default/web");
        assert_eq!(sim.status()["message"].as_str(), wanted, "{port}");
        assert_eq!(sim.status()["reason"].as_str(), is_refused.then_some("NodePorts"), "{port}");
    }
}

#[test]
fn a_bound_pod_is_refused_unless_the_own_scheduler_may_have_found_room() {
    for (scheduler, cpu, reason) in [
        ("default-scheduler", "1", None),
        ("default-scheduler", "1000000000000", Some("OutOfcpu")),
        ("other", "400m", None),
        ("other", "401m", Some("OutOfcpu")),
    ] {
        let mut sim = Sim::new(pod(json!({"schedulerName": scheduler, "containers": [sized("c", cpu, "64Mi")]})));
        sim.pod["status"] = json!({"conditions": [{"type": "PodScheduled", "status": "True"}]});
        sim.set_other("u2", json!({"containers": [sized("c", "600m", "64Mi")]}));
        sim.apply();
        sim.pass(2_000);
        assert_eq!(sim.status()["reason"].as_str(), reason, "{scheduler} {cpu}");
    }
}

#[test]
fn a_pod_for_another_operating_system_is_refused() {
    for (os, reason) in [("linux", None), ("windows", Some("PodOSNotSupported"))] {
        let mut sim = Sim::new(pod(json!({"os": {"name": os}, "containers": [sized("c", "1m", "64Mi")]})));
        sim.apply();
        sim.pass(2_000);
        assert_eq!(sim.status()["reason"].as_str(), reason, "{os}");
    }
}
