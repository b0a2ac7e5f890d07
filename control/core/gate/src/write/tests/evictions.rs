//! Tests of evictions and disruption budgets.

use super::*;

const BUDGETS: &str = "poddisruptionbudgets.policy";

/// A pod that runs, and a budget for it.
fn cluster(ready: &str, status: Tree) -> Cluster {
    let mut cluster = Cluster::new();
    let mut running = pod("p");
    running["metadata"]["labels"] = json!({"app": "web"});
    cluster.create("pods", running).unwrap();
    let status_of_pod = json!({"phase": "Running", "conditions": [{"type": "Ready", "status": ready}]});
    let mut tree = cluster.get("pods", "p").unwrap();
    tree["status"] = status_of_pod;
    tree["spec"]["nodeName"] = "n1".into();
    put(&mut cluster, "pods", &tree);
    let budget = json!({"metadata": {"name": "web", "namespace": "default", "uid": "b", "generation": 2},
        "spec": {"selector": {"matchLabels": {"app": "web"}}}, "status": status});
    put(&mut cluster, BUDGETS, &budget);
    cluster
}

fn put(cluster: &mut Cluster, resource: &str, tree: &Tree) {
    let key = Key::new(resource, "default", meta::name(tree));
    cluster.index += 1;
    let put = Op::Put { key, value: tree.to_string().into(), expect: Expect::Any, expires: None };
    cluster.state.apply(cluster.index, &Txn::one(put)).unwrap();
}

fn budget(cluster: &Cluster) -> Tree {
    cluster.state.get(&Key::new(BUDGETS, "default", "web")).unwrap().tree()
}

fn evict(cluster: &mut Cluster) -> Result<Tree, ApiError> {
    let kind = Kinds::built_in().by_group_resource("pods").unwrap();
    let name = Name { namespace: "default", name: "p" };
    cluster.run(|ctx| super::evict(ctx, kind, name, &json!({"metadata": {"name": "p"}}), &Query::default()))
}

#[test]
fn a_budget_has_the_last_word_on_an_eviction() {
    let counts = |observed: i64, allowed: i64, healthy: i64, desired: i64| {
        json!({"observedGeneration": observed, "disruptionsAllowed": allowed, "currentHealthy": healthy,
            "desiredHealthy": desired})
    };
    for (ready, status, refusal) in [
        ("True", counts(2, 1, 3, 2), None),
        ("True", counts(2, 0, 2, 2), Some("The disruption budget web needs 2 healthy pods and has 2 currently")),
        ("True", counts(1, 1, 3, 2), Some("The disruption budget web is still being processed by the server.")),
        ("False", counts(2, 0, 2, 2), None),
        ("False", counts(2, 0, 1, 2), Some("The disruption budget web needs 2 healthy pods and has 1 currently")),
    ] {
        let mut cluster = cluster(ready, status.clone());
        let before = budget(&cluster);
        match (evict(&mut cluster), refusal) {
            (Ok(_), None) => {
                let pod = cluster.get("pods", "p").unwrap();
                assert!(meta::is_deleting(&pod));
                let conditions = meta::list(&pod, "status.conditions");
                assert!(conditions.iter().any(|it| meta::text(it, "type") == "DisruptionTarget"));
                let after = budget(&cluster);
                // A pod that is not ready costs the budget nothing.
                let left = if ready == "True" { 0 } else { before["status"]["disruptionsAllowed"].as_i64().unwrap() };
                assert_eq!(after["status"]["disruptionsAllowed"], left);
                assert_eq!(after["status"]["disruptedPods"]["p"].is_string(), ready == "True");
            }
            (Err(error), Some(why)) => {
                assert_eq!((error.code, error.details.unwrap().causes[0].message.as_str()), (429, why));
                assert_eq!(budget(&cluster), before);
            }
            (result, _) => panic!("{status}: {result:?}"),
        }
    }
}
