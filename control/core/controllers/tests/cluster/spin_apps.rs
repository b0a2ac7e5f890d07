//! SpinApps: their Deployments, Services and statuses.

use crate::world::{World, condition, deployment, reason};
use dhow_api::{Tree, meta};
use dhow_controllers::{Propagation, spin_app_definition};
use serde_json::json;

const APPS: &str = "spinapps.core.spinkube.dev";
const DEPLOYMENTS: &str = "deployments.apps";

/// A world with these objects, then the SpinApp `web` with these fields.
fn with_app(objects: Vec<Tree>, mut spec: Tree) -> World {
    let mut world = World::new(1, &["n1"]);
    world.create(spin_app_definition());
    objects.into_iter().for_each(|object| world.create(object));
    world.settle();
    spec["image"] = "web:1".into();
    let metadata = json!({"name": "web", "namespace": "default"});
    world.create(
        json!({"apiVersion": "core.spinkube.dev/v1alpha1", "kind": "SpinApp", "metadata": metadata, "spec": spec}),
    );
    world.settle();
    world
}

fn get(world: &World, resource: &str) -> Tree {
    world.get(resource, "default", "web").unwrap_or_default()
}

#[test]
fn an_app_becomes_a_deployment_and_a_service() {
    let secret = json!({"secretKeyRef": {"name": "keys", "key": "llm"}});
    let options = json!([
        {"name": "api_type", "value": "open_ai"}, {"name": "url", "value": "http://llm"},
        {"name": "auth_token", "valueFrom": secret},
    ]);
    let spec = json!({
        "replicas": 2, "executor": "containerd-shim-spin", "serviceAccountName": "default",
        "variables": [{"name": "log_level", "value": "info"}], "imagePullSecrets": [{"name": "pull"}],
        "runtimeConfig": {"llmCompute": {"type": "remote_http", "options": options}},
        "checks": {"readiness": {"httpGet": {"path": "/ready"}}}, "resources": {"limits": {"cpu": "0.5"}},
        "volumes": [{"name": "data", "emptyDir": {}}], "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        "podLabels": {"team": "a"}, "podAnnotations": {"p": "1"},
        "deploymentAnnotations": {"d": "1"}, "serviceAnnotations": {"s": "1"},
    });
    let mut world = with_app(Vec::new(), spec);
    let env = json!([
        {"name": "SPIN_VARIABLE_LOG_LEVEL", "value": "info"}, {"name": "DHOW_LLM_URL", "value": "http://llm"},
        {"name": "DHOW_LLM_API_KEY", "valueFrom": secret},
    ]);
    let template = get(&world, DEPLOYMENTS)["spec"]["template"].clone();
    for (pointer, expected) in [
        ("/metadata/labels/team", json!("a")),
        ("/metadata/annotations/p", json!("1")),
        ("/spec/serviceAccountName", json!("default")),
        ("/spec/imagePullSecrets/0/name", json!("pull")),
        ("/spec/volumes/0/name", json!("data")),
        ("/spec/containers/0/env", env),
        ("/spec/containers/0/resources/limits/cpu", json!("500m")),
        ("/spec/containers/0/volumeMounts/0/mountPath", json!("/data")),
        ("/spec/containers/0/readinessProbe/httpGet/port", json!(80)),
        ("/spec/containers/0/readinessProbe/initialDelaySeconds", json!(10)),
    ] {
        assert_eq!(template.pointer(pointer), Some(&expected), "{pointer}");
    }
    assert_eq!(meta::annotation(&get(&world, "services"), "s"), Some("1"));
    assert_eq!(meta::list(&get(&world, "endpoints")["subsets"][0], "addresses").len(), 2);
    let app = get(&world, APPS);
    assert_eq!((&app["status"]["readyReplicas"], &app["status"]["serviceName"]), (&json!(2), &json!("web")));
    assert_eq!(["Accepted", "Available", "Progressing"].map(|kind| condition(&app, kind)), ["True"; 3]);

    world.edit(APPS, "web", |app| {
        app["spec"]["image"] = "web:2".into();
        app["spec"]["deploymentAnnotations"] = json!({"e": "1"});
    });
    world.delete("services", "default", "web", Propagation::Background);
    world.settle();
    let changed = get(&world, DEPLOYMENTS);
    assert_eq!(changed["spec"]["template"]["spec"]["containers"][0]["image"], "web:2");
    assert_eq!(["d", "e"].map(|name| meta::annotation(&changed, name)), [None, Some("1")]);
    assert!(!get(&world, "services").is_null());

    world.delete(APPS, "default", "web", Propagation::Background);
    world.settle();
    assert!(get(&world, DEPLOYMENTS).is_null() && get(&world, "services").is_null());
}

#[test]
fn replicas_are_left_to_an_autoscaler_if_the_app_says_so() {
    for (spec, expected) in [(json!({"enableAutoscaling": true}), 3), (json!({"replicas": 2}), 2), (json!({}), 1)] {
        let mut world = with_app(Vec::new(), spec);
        world.edit(DEPLOYMENTS, "web", |deployment| deployment["spec"]["replicas"] = 3.into());
        world.edit(APPS, "web", |app| app["spec"]["image"] = "web:2".into());
        world.settle();
        assert_eq!(get(&world, APPS)["status"]["readyReplicas"], expected);
    }
}

#[test]
fn a_redis_store_becomes_a_variable() {
    let secret = json!({"secretKeyRef": {"name": "redis", "key": "url"}});
    let store = json!({"name": "my-cache", "type": "redis", "options": [{"name": "url", "valueFrom": secret}]});
    let world = with_app(Vec::new(), json!({"runtimeConfig": {"keyValueStores": [store]}}));
    let env = &get(&world, DEPLOYMENTS)["spec"]["template"]["spec"]["containers"][0]["env"];
    assert_eq!(*env, json!([{"name": "DHOW_KEYVALUE_URL_MY_CACHE", "valueFrom": secret}]));
}

#[test]
fn what_cannot_be_honored_is_reported_and_nothing_runs() {
    let runtime = |config: Tree| json!({"runtimeConfig": config});
    for (spec, why, part) in [
        (json!({"components": ["a"]}), "UnsupportedField", "spec.components"),
        (json!({"invocationLimits": {"memory": "1Mi"}}), "UnsupportedField", "spec.invocationLimits"),
        (json!({"enableAutoscaling": true, "replicas": 2}), "UnsupportedField", "cannot be combined"),
        (runtime(json!({"loadFromSecret": "a"})), "UnsupportedField", "loadFromSecret"),
        (runtime(json!({"keyValueStores": [{"name": "a", "type": "redis"}]})), "UnsupportedField", "volume named `a`"),
        (runtime(json!({"keyValueStores": vec![json!({"name": "a", "type": "b"}); 100]})), "UnsupportedField", "..."),
        (runtime(json!({"llmCompute": {"type": "remote_http"}})), "UnsupportedField", "open_ai"),
        (json!({"volumes": [{"name": "a", "hostPath": "/"}]}), "InvalidSpec", "hostPath"),
        (json!({"volumes": [{"name": "a", "emptyDirectory": {}}]}), "InvalidSpec", "unknown field"),
        (json!({"volumeMounts": [{"name": "a", "mountPath": "/a"}]}), "InvalidSpec", "volumeMounts"),
    ] {
        let world = with_app(Vec::new(), spec);
        let (app, events) = (get(&world, APPS), world.events(why));
        assert_eq!((condition(&app, "Accepted").as_str(), reason(&app, "Accepted").as_str()), ("False", why));
        assert!(matches!(&events[..], [event] if event.contains(part)), "{part}: {events:?}");
        assert!(get(&world, DEPLOYMENTS).is_null() && get(&world, "services").is_null(), "{part}");
    }
}

#[test]
fn a_deployment_of_somebody_else_is_not_taken_over() {
    let mut world = with_app(vec![deployment("web", 1, "other:1", json!({}))], json!({}));
    assert_eq!(reason(&get(&world, APPS), "Accepted"), "NameConflict");
    assert_eq!(get(&world, DEPLOYMENTS)["spec"]["template"]["spec"]["containers"][0]["image"], "other:1");
    world.delete(DEPLOYMENTS, "default", "web", Propagation::Background);
    world.settle();
    assert_eq!(condition(&get(&world, APPS), "Available"), "True");
}

#[test]
fn apps_are_left_to_the_operator_while_it_is_installed() {
    let webhook = json!({
        "name": "vspinapp.kb.io", "clientConfig": {"url": "https://operator.example"},
        "sideEffects": "None", "admissionReviewVersions": ["v1"],
    });
    let operator = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "operator"}, "webhooks": [webhook],
    });
    let mut world = with_app(vec![operator], json!({}));
    assert!(get(&world, DEPLOYMENTS).is_null() && get(&world, APPS)["status"].is_null());
    let webhooks = "validatingwebhookconfigurations.admissionregistration.k8s.io";
    world.delete(webhooks, "", "operator", Propagation::Background);
    world.settle();
    assert_eq!(condition(&get(&world, APPS), "Available"), "True");
}
