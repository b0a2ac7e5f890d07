//! Aggregated ClusterRoles and bootstrap tokens.

use crate::world::World;
use dhow_api::{Tree, meta};
use serde_json::json;

fn role(name: &str, to: &str, of: Option<&str>, verbs: &[&str]) -> Tree {
    let rule = |verb: &&str| json!({"apiGroups": [""], "resources": ["pods"], "verbs": [verb]});
    let mut role = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
        "metadata": {"name": name, "labels": {"to": to}}, "rules": verbs.iter().map(rule).collect::<Vec<_>>()});
    if let Some(of) = of {
        role["aggregationRule"] = json!({"clusterRoleSelectors": [{"matchLabels": {"to": of}}]});
    }
    role
}

fn verbs(world: &World, name: &str) -> Vec<String> {
    let role = world.get("clusterroles.rbac.authorization.k8s.io", "", name).unwrap();
    meta::list(&role, "rules").iter().map(|rule| rule["verbs"][0].as_str().unwrap().to_owned()).collect()
}

#[test]
fn sums_of_roles_follow_their_parts() {
    let mut world = World::new(1, &[]);
    world.create(role("all", "nobody", Some("all"), &["stale"]));
    world.create(role("readers", "all", Some("readers"), &[]));
    world.create(role("a", "readers", None, &["get", "list"]));
    world.create(role("b", "readers", None, &["list", "watch"]));
    world.create(role("c", "all", None, &["create"]));
    world.settle();
    assert_eq!(verbs(&world, "readers"), ["get", "list", "watch"]);
    assert_eq!(verbs(&world, "all"), ["create", "get", "list", "watch"], "a sum may be a part");
    world.edit("clusterroles.rbac.authorization.k8s.io", "a", |role| role["metadata"]["labels"] = json!({}));
    world.settle();
    assert_eq!(verbs(&world, "readers"), ["list", "watch"]);
    assert_eq!(verbs(&world, "all"), ["create", "list", "watch"]);
}

#[test]
fn tokens_to_join_by_go_when_they_have_expired() {
    let mut world = World::new(1, &[]);
    world.create(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "kube-system"}}));
    for (name, expiration) in [
        ("for-ever", None),
        ("soon", Some("MjAyNi0wMS0wMVQwMDowMTowMFo=")),
        // "tomorrow"
        ("unreadable", Some("dG9tb3Jyb3c=")),
    ] {
        let data = expiration.map_or_else(|| json!({}), |expiration| json!({"expiration": expiration}));
        world.create(json!({"apiVersion": "v1", "kind": "Secret", "type": "bootstrap.kubernetes.io/token",
            "metadata": {"name": name, "namespace": "kube-system"}, "data": data}));
    }
    let left = |world: &World| -> Vec<String> {
        world.list("secrets").iter().map(|secret| meta::name(secret).to_owned()).collect()
    };
    world.settle();
    assert_eq!(left(&world), ["for-ever", "soon"]);
    world.pass(60_000);
    assert_eq!(left(&world), ["for-ever"]);
}
