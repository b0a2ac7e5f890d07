//! Workload guarantees under failures: leader changes, delayed writes and lost nodes.

use crate::world::{World, condition, serves};
use dhow_api::{Tree, meta};
use dhow_types::Rng;
use serde_json::json;

/// Lets things go wrong for a while, and then come to rest.
fn storm(world: &mut World, seed: u64, mut between: impl FnMut(&mut World, &mut Rng)) {
    let mut rng = Rng::new(seed);
    world.late_writes = true;
    for _ in 0..12 {
        world.stumble(60 + usize::try_from(rng.below(120)).unwrap());
        between(world, &mut rng);
        if rng.chance(1, 2) {
            world.change_leader();
        }
    }
    world.late_writes = false;
    world.pass(60_000);
}

fn stateful_set(replicas: i64) -> Tree {
    json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db", "namespace": "default"},
        "spec": {"replicas": replicas, "serviceName": "db", "selector": {"matchLabels": {"app": "db"}},
            "template": {"metadata": {"labels": {"app": "db"}},
                "spec": {"containers": [{"name": "main", "image": "db:1"}]}}}})
}

#[test]
fn no_two_pods_of_one_ordinal_run_at_a_time() {
    for seed in 0..12 {
        let mut world = World::new(seed, &["n1", "n2", "n3"]);
        // The agents' own account: a name that starts while another pod of that name runs stops the test.
        world.one_at_a_time = true;
        world.create(stateful_set(4));
        storm(&mut world, seed, |world, rng| {
            match rng.below(3) {
                0 => drop(world.dead.insert("n1".to_owned())),
                1 => world.dead.clear(),
                _ => {}
            }
            let image = format!("db:{}", rng.below(3) + 1);
            world.edit("statefulsets.apps", "db", |tree| {
                tree["spec"]["template"]["spec"]["containers"][0]["image"] = image.clone().into();
            });
        });
        world.dead.clear();
        world.pass(120_000);
        let mut names: Vec<String> = world.pods().iter().map(|pod| meta::name(pod).to_owned()).collect();
        names.sort();
        assert_eq!(names, ["db-0", "db-1", "db-2", "db-3"], "seed {seed}");
    }
}

#[test]
#[should_panic(expected = "runs twice")]
fn the_check_of_ordinals_is_awake() {
    let mut world = World::new(1, &["n1", "n2"]);
    world.one_at_a_time = true;
    world.create(stateful_set(1));
    world.settle();
    // As `kubectl delete --force` does it: the pod is forgotten while it runs.
    world.forget("pods", "db-0");
    world.settle();
}

#[test]
fn each_index_of_a_job_succeeds_as_often_as_asked() {
    for seed in 0..12 {
        let mut world = World::new(seed, &["n1", "n2"]);
        world.exit_codes.insert("task:1".into(), 0);
        world.create(
            json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "task", "namespace": "default"},
            "spec": {"completions": 8, "parallelism": 3, "completionMode": "Indexed", "template": {"spec": {
                "restartPolicy": "Never", "containers": [{"name": "main", "image": "task:1"}]}}}}),
        );
        storm(&mut world, seed, |_, _| {});
        let job = world.get("jobs.batch", "default", "task").unwrap();
        assert_eq!(condition(&job, "Complete"), "True", "seed {seed}");
        assert_eq!(job["status"]["completedIndexes"], "0-7");
        let index = |pod: &Tree| meta::annotation(pod, "batch.kubernetes.io/job-completion-index").map(str::to_owned);
        let mut done: Vec<String> = world.succeeded.iter().filter_map(index).collect();
        done.sort();
        assert_eq!(done, ["0", "1", "2", "3", "4", "5", "6", "7"], "seed {seed}: each of them once");
    }
}

/// Evicts a pod as the API does: only if its budget allows one more, which is then used up.
fn evict(world: &mut World, pod: &str) {
    let mut budget = world.get("poddisruptionbudgets.policy", "default", "web").unwrap();
    let allowed = budget["status"]["disruptionsAllowed"].as_i64().unwrap_or(0);
    let is_known = meta::int(&budget, "status.observedGeneration") == Some(meta::generation(&budget));
    if allowed < 1 || !is_known {
        return;
    }
    let at = world.now.to_rfc3339();
    budget["status"]["disruptionsAllowed"] = (allowed - 1).into();
    budget["status"]["disruptedPods"][pod] = at.into();
    world.update_status(budget).unwrap();
    world.delete("pods", "default", pod, dhow_controllers::Propagation::Background);
}

/// Five pods of which four have to serve.
fn budgeted(seed: u64) -> World {
    let mut world = World::new(seed, &["n1", "n2", "n3"]);
    world.create(crate::world::deployment("web", 5, "web:1", json!({})));
    world.create(json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {"minAvailable": 4, "selector": {"matchLabels": {"app": "web"}}}}));
    world.settle();
    world.invariant = Some(|state| {
        let serving = state.list("pods", None).filter(|pod| serves(&pod.tree())).count();
        assert!(serving >= 4, "{serving} pods serve, at least 4 must");
    });
    world
}

#[test]
#[should_panic(expected = "3 pods serve")]
fn the_check_of_budgets_is_awake() {
    let mut world = budgeted(1);
    for pod in world.pods().iter().take(2) {
        world.delete("pods", "default", meta::name(pod), dhow_controllers::Propagation::Background);
    }
}

#[test]
fn no_budget_is_broken_by_a_drain() {
    for seed in 0..12 {
        let mut world = budgeted(seed);
        storm(&mut world, seed, |world, rng| {
            let pods = world.pods();
            let pod = &pods[usize::try_from(rng.below(pods.len() as u64)).unwrap()];
            if !meta::is_deleting(pod) {
                evict(world, meta::name(pod));
            }
        });
    }
}

#[test]
fn a_deployment_has_its_size_after_any_losses() {
    for seed in 0..12 {
        let mut world = World::new(seed, &["n1", "n2", "n3"]);
        world.create(crate::world::deployment("web", 5, "web:1", json!({})));
        world.settle();
        storm(&mut world, seed, |world, rng| {
            let node = ["n1", "n2", "n3"][usize::try_from(rng.below(3)).unwrap()];
            match world.dead.contains(node) {
                true => world.bring_back(node),
                false => world.lose(&[node], rng.chance(3, 4)),
            }
        });
        for node in ["n1", "n2", "n3"] {
            world.bring_back(node);
        }
        world.pass(60_000);
        assert!(world.pods().iter().all(serves), "seed {seed}");
        assert_eq!(world.pods().len(), 5, "seed {seed}");
        let web = world.get("deployments.apps", "default", "web").unwrap();
        assert_eq!(crate::world::numbers(&web), [5, 5, 5, 5], "seed {seed}");
        assert!(world.made.len() < 60, "seed {seed}: {} pods were made", world.made.len());
    }
}
