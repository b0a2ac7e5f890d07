//! Tests of in-place resizing.

use std::iter;

use super::*;
use crate::pod::resize::{IN_PROGRESS, PENDING, place};

fn resources(cpu: &str, memory: &str) -> Value {
    let amounts = json!({"cpu": cpu, "memory": memory});
    json!({"requests": amounts, "limits": amounts})
}

pub(super) fn sized(name: &str, cpu: &str, memory: &str) -> Value {
    json!({"name": name, "image": "hello:1.0", "resources": resources(cpu, memory)})
}

/// Runs with 100m and 64Mi.
fn running(policy: &Value) -> Sim {
    let mut container = sized("c", "100m", "64Mi");
    container["resizePolicy"] = policy.clone();
    let mut sim = Sim::new(pod(json!({"containers": [container]})));
    sim.apply();
    sim.pass(2_000);
    assert_eq!(sim.wishes(), ["start c 0"]);
    sim
}

impl Sim {
    fn ask(&mut self, cpu: &str, memory: &str) {
        self.change(|pod| {
            pod["metadata"]["generation"] = json!(pod["metadata"]["generation"].as_i64().unwrap() + 1);
            pod["spec"]["containers"][0]["resources"] = resources(cpu, memory);
        });
        self.pass(1_000);
    }

    /// The node has another pod, which is (now) so.
    pub(super) fn set_other(&mut self, uid: &str, spec: Value) {
        let mut object = pod(spec);
        object["metadata"]["uid"] = json!(uid);
        self.feed(In::Pod(Arc::new(serde_json::from_value(object).unwrap())));
    }

    fn remove_other(&mut self, uid: &str) {
        let (uid, message) = (Uid::new(uid), "it could not be set up".to_owned());
        for input in
            [In::Gone(uid.clone()), In::SandboxFailed { uid: uid.clone(), message }, In::SandboxRemoved(uid.clone())]
        {
            self.agent.handle(self.now, input, &mut Vec::new());
        }
    }

    /// What the status says that the container has been granted, and what it has.
    fn has(&self) -> [String; 2] {
        let status = &self.status()["containerStatuses"][0];
        assert_eq!(status["resources"]["requests"], status["resources"]["limits"], "{status}");
        [&status["allocatedResources"], &status["resources"]["limits"]]
            .map(|amounts| format!("{} {}", text(&amounts["cpu"]), text(&amounts["memory"])))
    }
}

#[test]
fn a_container_gets_other_resources_where_it_is_or_is_restarted_for_them() {
    let policy = |cpu: &str, memory: &str| json!([{"resourceName": "cpu", "restartPolicy": cpu}, {"resourceName": "memory", "restartPolicy": memory}]);
    let (stays, restarts) = ("NotRequired", "RestartContainer");
    for (policy, (cpu, memory), is_restarted) in [
        (json!([]), ("200m", "32Mi"), false),
        (policy(stays, stays), ("200m", "32Mi"), false),
        (policy(stays, restarts), ("200m", "64Mi"), false),
        (policy(stays, restarts), ("100m", "128Mi"), true),
        (policy(restarts, stays), ("200m", "64Mi"), true),
    ] {
        let mut sim = running(&policy);
        sim.ask(cpu, memory);
        let wanted = format!("{cpu} {memory}");
        if is_restarted {
            assert_eq!(sim.wishes(), ["stop c 0 30000"], "{policy}");
            assert_eq!((sim.told(IN_PROGRESS).as_deref(), &sim.has()[1][..]), (Some("True - -"), "100m 64Mi"));
            sim.exit("c", 0, 143);
            assert_eq!(sim.wishes(), ["start c 1"], "{policy}");
        } else {
            assert_eq!(sim.wishes(), [format!("resize c 0 {wanted}")], "{policy}");
            assert_eq!(sim.statuses.len(), 2, "one when it ran, and one now");
        }
        sim.pass(1_000);
        assert_eq!(sim.has(), [wanted.clone(), wanted], "{policy}");
        assert_eq!((sim.told(IN_PROGRESS), sim.told(PENDING)), (None, None), "{policy}");
        assert_eq!(sim.status()["observedGeneration"], 2);
        let told = sim.events.iter().filter(|event| event.starts_with("Resize")).map(|event| &event[..15]);
        assert_eq!(told.collect::<Vec<_>>(), ["ResizeStarted: ", "ResizeCompleted"], "{:?}", sim.events);
        // Nothing is left that would write or wake.
        let writes = sim.statuses.len();
        sim.apply();
        sim.pass(600_000);
        assert_eq!((sim.statuses.len(), sim.wishes().len()), (writes, 0), "{policy}");
    }
}

#[test]
fn what_the_node_never_has_is_infeasible_and_changes_nothing() {
    for (cpu, memory, name, requested, capacity) in
        [("2", "64Mi", "cpu", "2000", "1000"), ("100m", "2Gi", "memory", "2147483648", "1073741824")]
    {
        let mut sim = running(&json!([]));
        sim.ask(cpu, memory);
        let message = format!("Node didn't have enough capacity: {name}, requested: {requested}, capacity: {capacity}");
        assert_eq!(sim.told(PENDING), Some(format!("True Infeasible {message}")));
        assert_eq!(sim.has(), ["100m 64Mi"; 2]);
        // It is started again as it was.
        sim.exit("c", 0, 1);
        sim.pass(1_000);
        assert_eq!((sim.wishes(), sim.has()), (vec!["start c 1".to_owned()], ["100m 64Mi"; 2].map(str::to_owned)));
        sim.ask("100m", "64Mi");
        assert_eq!((sim.told(PENDING), sim.wishes().len()), (None, 0));
    }
}

#[test]
fn what_others_have_is_waited_for() {
    let mut sim = running(&json!([]));
    sim.set_other("u2", json!({"containers": [sized("a", "300m", "1Mi"), sized("b", "200m", "1Mi")]}));
    sim.ask("600m", "64Mi");
    let message = "Node didn't have enough resource: cpu, requested: 600, used: 500, capacity: 1000";
    assert_eq!(sim.told(PENDING), Some(format!("True Deferred {message}")));
    sim.pass(60_000);
    assert_eq!((sim.has(), sim.wishes().len()), (["100m 64Mi"; 2].map(str::to_owned), 0));
    // Less than it has is always there.
    sim.ask("50m", "64Mi");
    assert_eq!((sim.told(PENDING), sim.wishes()), (None, vec!["resize c 0 50m 64Mi".to_owned()]));
    sim.ask("600m", "64Mi");
    sim.remove_other("u2");
    sim.pass(10_000);
    assert_eq!((sim.told(PENDING), sim.wishes()), (None, vec!["resize c 0 600m 64Mi".to_owned()]));
    assert_eq!(sim.has(), ["600m 64Mi"; 2]);
}

#[test]
fn pods_wait_by_priority_class_and_time() {
    let places = [
        (5, "BestEffort", 9),
        (0, "Guaranteed", 8),
        (0, "Guaranteed", 9),
        (0, "Burstable", 1),
        (0, "BestEffort", 0),
        (-5, "Guaranteed", 0),
    ]
    .map(|(priority, class, since_s)| {
        let mut pod = pod(json!({"priority": priority}));
        pod["status"] = json!({"qosClass": class});
        place(&serde_json::from_value(pod).unwrap(), Time::from_secs(since_s))
    });
    assert!(places.is_sorted_by(|one, next| one < next), "{places:?}");
}

#[test]
fn room_goes_to_the_first_that_waits() {
    for (priority, is_first) in [(-1, true), (0, true), (1, false)] {
        let other = |cpu: &str| json!({"priority": priority, "containers": [sized("a", cpu, "1Mi")]});
        let mut sim = running(&json!([]));
        sim.set_other("u2", other("100m"));
        sim.set_other("u3", json!({"containers": [sized("a", "700m", "1Mi")]}));
        sim.ask("600m", "64Mi");
        sim.set_other("u2", other("600m"));
        sim.remove_other("u3");
        assert_eq!(sim.wishes().len(), 0);
        sim.pass(10_000);
        assert_eq!(sim.wishes() == ["resize c 0 600m 64Mi"], is_first, "{priority}");
        // What another gives back is there at once.
        sim.set_other("u2", other("100m"));
        assert_eq!((sim.told(PENDING), sim.has()), (None, ["600m 64Mi"; 2].map(str::to_owned)), "{priority}");
    }
}

#[test]
fn others_have_what_the_scheduler_counts_for_them() {
    let one = |cpu: &str| sized("a", cpu, "1Mi");
    let mut sidecar = one("100m");
    sidecar["restartPolicy"] = json!("Always");
    for (more, used) in [
        (json!({"initContainers": [one("600m")]}), None),
        (json!({"initContainers": [one("700m")]}), Some(700)),
        (json!({"initContainers": [sidecar, one("600m")]}), Some(700)),
        (json!({"overhead": {"cpu": "500m"}}), Some(700)),
        (json!({"resources": {"requests": {"cpu": "650m"}}, "initContainers": [one("300m")]}), Some(650)),
    ] {
        let mut spec = json!({"containers": [sized("b", "200m", "1Mi")]});
        spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let mut sim = running(&json!([]));
        sim.set_other("u2", spec);
        sim.ask("400m", "64Mi");
        let message =
            |used| format!("Node didn't have enough resource: cpu, requested: 400, used: {used}, capacity: 1000");
        assert_eq!(sim.told(PENDING), used.map(|used| format!("True Deferred {}", message(used))), "{more}");
    }
}

#[test]
fn a_memory_limit_below_what_is_used_waits_until_it_is_not() {
    let mut sim = running(&json!([]));
    sim.resize = Err(MemoryInUse { limit: 16 << 20, used: 20 << 20 });
    sim.ask("100m", "16Mi");
    let message = "cannot decrease memory limits: attempting to set container \"c\" memory limit (16777216) below \
                   current usage (20971520)";
    assert_eq!(sim.told(IN_PROGRESS), Some(format!("True Error {message}")));
    assert_eq!(sim.has(), ["100m 16Mi", "100m 64Mi"]);
    let writes = sim.statuses.len();
    sim.pass(30_000);
    assert_eq!((sim.statuses.len(), sim.wishes().len()), (writes, 4), "it is tried again, and not told again");
    sim.resize = Ok(());
    sim.pass(11_000);
    assert_eq!((sim.told(IN_PROGRESS), sim.has()), (None, ["100m 16Mi"; 2].map(str::to_owned)));
}

#[test]
fn a_restarted_agent_knows_what_it_had_granted() {
    for (cpu, granted, why) in
        [("200m", "200m 64Mi", None), ("600m", "100m 64Mi", Some("Deferred")), ("2", "100m 64Mi", Some("Infeasible"))]
    {
        let mut sim = running(&json!([]));
        sim.pod["spec"]["containers"][0]["resources"] = resources(cpu, "64Mi");
        let mut sim = Sim::new(sim.pod);
        sim.apply();
        // It hears of its pods one after the other.
        sim.set_other("u2", json!({"containers": [sized("a", "500m", "1Mi")]}));
        sim.pass(2_000);
        let resized = why.is_none().then(|| format!("resize c 1 {granted}"));
        assert_eq!(sim.wishes(), Vec::from_iter(iter::once("start c 1".to_owned()).chain(resized)));
        assert_eq!(sim.has(), [granted; 2]);
        assert_eq!(sim.told(PENDING).as_deref().and_then(|told| told.split(' ').nth(1)), why);
    }
}

/// Runs a container without resources of its own in a Pod with 100m and 64Mi.
fn running_with_pod_resources(policy: &Value) -> Sim {
    let container = json!({"name": "c", "image": "hello:1.0", "resizePolicy": policy});
    let mut sim = Sim::new(pod(json!({"resources": resources("100m", "64Mi"), "containers": [container]})));
    sim.apply();
    sim.pass(2_000);
    assert_eq!(sim.wishes(), ["start c 0"]);
    sim
}

impl Sim {
    fn ask_for_pod(&mut self, cpu: &str, memory: &str) {
        self.change(|pod| {
            pod["metadata"]["generation"] = json!(2);
            pod["spec"]["resources"] = resources(cpu, memory);
        });
        self.pass(1_000);
    }

    /// Returns the allocated Pod-level resources and those in effect.
    fn pod_has(&self) -> [String; 2] {
        [&self.status()["allocatedResources"], &self.status()["resources"]["limits"]]
            .map(|amounts| format!("{} {}", text(&amounts["cpu"]), text(&amounts["memory"])))
    }
}

#[test]
fn pod_level_resources_are_resized() {
    let mut sim = running_with_pod_resources(&json!([]));
    assert_eq!(sim.pod_has(), ["100m 64Mi"; 2]);
    sim.ask_for_pod("200m", "32Mi");
    assert_eq!(sim.wishes(), ["resize c 0 200m 32Mi"]);
    assert_eq!(sim.pod_has(), ["200m 32Mi"; 2]);
    let conditions = sim.status()["conditions"].as_array().unwrap();
    assert!(conditions.len() == 5 && conditions.iter().all(|it| it["observedGeneration"] == 2), "{conditions:?}");

    let mut sim = running_with_pod_resources(&json!([{"resourceName": "memory", "restartPolicy": "RestartContainer"}]));
    sim.ask_for_pod("100m", "32Mi");
    assert_eq!(sim.wishes(), ["stop c 0 30000"]);

    let mut sim = running_with_pod_resources(&json!([]));
    sim.resize = Err(dhow_runtime_contract::MemoryInUse { limit: 32 << 20, used: 40 << 20 });
    sim.ask_for_pod("100m", "32Mi");
    assert_eq!(sim.pod_has(), ["100m 32Mi", "100m 64Mi"]);
    assert!(sim.told(IN_PROGRESS).unwrap().contains("set pod memory limit"));
}

#[test]
fn an_infeasible_pod_level_resize_changes_nothing() {
    let mut sim = running_with_pod_resources(&json!([]));
    sim.ask_for_pod("2", "64Mi");
    let mut restarted = Sim::new(sim.pod.clone());
    restarted.apply();
    restarted.pass(2_000);
    for sim in [sim, restarted] {
        assert!(sim.told(PENDING).unwrap().starts_with("True Infeasible"));
        assert_eq!(sim.pod_has(), ["100m 64Mi"; 2]);
    }
    let mut sim = running(&json!([]));
    sim.ask_for_pod("200m", "128Mi");
    assert!(sim.told(PENDING).unwrap().contains("cannot be added"));
    assert_eq!(sim.wishes(), [""; 0]);
}
