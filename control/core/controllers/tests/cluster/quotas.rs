//! ResourceQuotas.

use crate::world::{World, deployment};
use serde_json::json;

#[test]
fn a_quota_tells_what_is_used() {
    for seed in 0..4 {
        let mut world = World::new(seed, &["n1"]);
        let mut web = deployment("web", 3, "web:1", json!({}));
        web["spec"]["template"]["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "250m"}});
        world.create(web);
        let hard = json!({"pods": "10", "requests.cpu": "2", "services": "5", "count/deployments.apps": "4"});
        world.create(json!({"apiVersion": "v1", "kind": "ResourceQuota",
            "metadata": {"name": "team", "namespace": "default"}, "spec": {"hard": hard}}));
        for (replicas, pods, cpu) in [(3, "3", "750m"), (1, "1", "250m"), (4, "4", "1")] {
            world.edit("deployments.apps", "web", |web| web["spec"]["replicas"] = replicas.into());
            world.settle();
            let status = &world.get("resourcequotas", "default", "team").unwrap()["status"];
            let used = json!({"pods": pods, "requests.cpu": cpu, "services": "0", "count/deployments.apps": "1"});
            assert_eq!((&status["hard"], &status["used"]), (&hard, &used), "seed {seed}");
        }
        world.forget_counts();
        world.settle();
        assert_eq!(world.count("resourcequota-controller", "UpdateStatus"), 0);
    }
}

#[test]
fn under_a_quota_pods_are_created_in_rounds_that_double() {
    let mut world = World::new(1, &["n1"]);
    world.create(json!({"apiVersion": "v1", "kind": "ResourceQuota",
        "metadata": {"name": "team", "namespace": "default"}, "spec": {"hard": {"pods": "0"}}}));
    world.settle();
    world.refuse_pods = Some("exceeded quota".into());
    world.create(deployment("web", 100, "web:1", json!({})));
    world.settle();
    assert!(world.count("replicaset-controller", "Create") < 30);
    world.refuse_pods = None;
    world.pass(60_000);
    assert_eq!(world.pods().len(), 100);
}
