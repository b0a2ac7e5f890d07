//! Tests of writes to `scale`, `resize` and `ephemeralcontainers`.

use super::*;

#[test]
fn a_scale_reads_and_writes_replicas() {
    let mut cluster = Cluster::new();
    let deployment = json!({"metadata": {"name": "d"}, "spec": {
        "replicas": 1,
        "selector": {"matchLabels": {"app": "d", "a": "b"}},
        "template": {"metadata": {"labels": {"app": "d", "a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}},
    }});
    cluster.create("deployments.apps", deployment).unwrap();
    let kind = Kinds::built_in().by_group_resource("deployments.apps").unwrap();
    let name = Name { namespace: "default", name: "d" };
    let body = json!({"spec": {"replicas": 3}});
    let patch = Patch { ty: PatchType::Merge, body: &body, validation: Validation::Strict, of: Part::Main };
    let scale = cluster.run(|ctx| patch_scale(ctx, kind, name, patch)).unwrap();
    assert_eq!(scale["spec"]["replicas"], 3);
    assert_eq!(scale["status"]["selector"], "a=b,app=d");
    let deployment = cluster.get("deployments.apps", "d").unwrap();
    assert_eq!((meta::int(&deployment, "spec.replicas"), meta::generation(&deployment)), (Some(3), 2));
    let body = json!({"spec": {"replicas": -1}});
    let patch = Patch { body: &body, ..patch };
    assert_eq!(
        refusal(cluster.run(|ctx| patch_scale(ctx, kind, name, patch))),
        "422 Invalid Scale.autoscaling \"d\" is invalid: spec.replicas: Invalid value: -1: must be greater than or \
         equal to 0"
    );
}

#[test]
fn resources_change_by_their_own_door() {
    let mut cluster = Cluster::new();
    let amounts = |cpu: &str, memory: &str| json!({"cpu": cpu, "memory": memory});
    let bounded = |name: &str| {
        let resources = json!({"requests": amounts("100m", "16Mi"), "limits": amounts("200m", "32Mi")});
        json!({"name": name, "image": "i:1", "resources": resources})
    };
    let mut sidecar = bounded("s");
    sidecar["restartPolicy"] = json!("Always");
    let spec = json!({"initContainers": [sidecar, bounded("i")], "containers": [bounded("c"), bounded("d")]});
    cluster.create("pods", json!({"metadata": {"name": "p"}, "spec": spec})).unwrap();
    cluster
        .create("pods", json!({"metadata": {"name": "q"}, "spec": {"containers": [{"name": "c", "image": "i:1"}]}}))
        .unwrap();
    let patch = |cluster: &mut Cluster, name: &str, body: Tree| {
        let kind = Kinds::built_in().by_group_resource("pods").unwrap();
        let patch = Patch { ty: PatchType::Strategic, body: &body, validation: Validation::Strict, of: Part::Resize };
        cluster.run(|ctx| super::patch(ctx, kind, Name { namespace: "default", name }, patch))
    };
    let of =
        |list: &str, name: &str, resources: Tree| json!({"spec": {list: [{"name": name, "resources": resources}]}});

    let mut body = of("containers", "d", json!({"requests": {"cpu": "0.15"}, "limits": {"memory": "24Mi"}}));
    // What else is written there does not count.
    body["metadata"] = json!({"labels": {"a": "b"}});
    body["spec"]["activeDeadlineSeconds"] = json!(5);
    body["spec"]["containers"][0]["image"] = json!("other:1");
    let changed = patch(&mut cluster, "p", body).unwrap();
    let resources = json!({"requests": amounts("150m", "16Mi"), "limits": amounts("200m", "24Mi")});
    assert_eq!(changed["spec"]["containers"][1]["resources"], resources);
    assert_eq!((meta::text(&changed["spec"]["containers"][1], "image"), meta::label(&changed, "a")), ("i:1", None));
    assert_eq!((changed["spec"].get("activeDeadlineSeconds"), meta::generation(&changed)), (None, 2));
    patch(&mut cluster, "p", of("initContainers", "s", json!({"limits": {"cpu": "1"}}))).unwrap();

    let equal = json!({"requests": amounts("1", "1Gi"), "limits": amounts("1", "1Gi")});
    for (name, body, fault) in [
        (
            "p",
            of("containers", "c", json!({"requests": {"cpu": "300m"}})),
            "must be less than or equal to cpu limit of 200m",
        ),
        (
            "p",
            of("containers", "c", json!({"limits": {"cpu": null}})),
            "spec.containers[0].resources.limits: Forbidden: resource limits cannot be removed",
        ),
        (
            "p",
            of("containers", "c", json!({"requests": {"ephemeral-storage": "1Gi"}})),
            "spec: Forbidden: only cpu and memory resources are mutable",
        ),
        (
            "p",
            json!({"spec": {"containers": [{"name": "c", "resizePolicy": [{"resourceName": "cpu", "restartPolicy": "NotRequired"}]}]}}),
            "spec: Forbidden: only cpu and memory resources are mutable",
        ),
        (
            "p",
            of("initContainers", "s", json!({"limits": {"ephemeral-storage": "1Gi"}})),
            "spec: Forbidden: only cpu and memory resources for sidecar containers are mutable",
        ),
        (
            "p",
            of("initContainers", "i", json!({"limits": {"cpu": "1"}})),
            "spec: Forbidden: resources for non-sidecar init containers are immutable",
        ),
        ("p", json!({"spec": {"resources": {"requests": {"cpu": "1000"}}}}), "pod-level resources cannot be added"),
        (
            "p",
            of("containers", "new", equal.clone()),
            "spec.containers: Forbidden: containers may not be added or removed on resize",
        ),
        (
            "q",
            of("containers", "c", equal),
            "spec: Invalid value: \"BestEffort\": Pod QOS Class may not change as a result of resizing",
        ),
    ] {
        let error = patch(&mut cluster, name, body).unwrap_err();
        assert!(error.message.contains(fault), "{}", error.message);
    }
    // By the main door they stay.
    let error = cluster.merge("pods", "q", json!({"spec": {"containers": [bounded("c")]}})).unwrap_err();
    assert!(error.message.contains("pod updates may not change fields"), "{}", error.message);
}

#[test]
fn ephemeral_containers_are_added_by_their_own_door_and_stay() {
    let mut cluster = Cluster::new();
    cluster.create("pods", pod("p")).unwrap();
    let patch = |cluster: &mut Cluster, body: Tree| {
        let kind = Kinds::built_in().by_group_resource("pods").unwrap();
        let patch =
            Patch { ty: PatchType::Strategic, body: &body, validation: Validation::Strict, of: Part::Ephemeral };
        cluster.run(|ctx| super::patch(ctx, kind, Name { namespace: "default", name: "p" }, patch))
    };
    let added = |name: &str, image: &str| json!({"spec": {"ephemeralContainers": [{"name": name, "image": image}]}});
    let mut body = added("d", "toolbox:1");
    body["spec"]["activeDeadlineSeconds"] = json!(5);
    body["metadata"] = json!({"labels": {"a": "b"}});
    let changed = patch(&mut cluster, body).unwrap();
    assert_eq!(meta::text(&changed["spec"]["ephemeralContainers"][0], "terminationMessagePolicy"), "File");
    assert_eq!((changed["spec"].get("activeDeadlineSeconds"), meta::label(&changed, "a")), (None, None));
    assert_eq!(meta::generation(&changed), 2);
    patch(&mut cluster, added("e", "toolbox:1")).unwrap();
    let names: Vec<Tree> = meta::list(&cluster.get("pods", "p").unwrap(), "spec.ephemeralContainers")
        .iter()
        .map(|container| container["name"].clone())
        .collect();
    assert_eq!(names.len(), 2, "{names:?}");
    for (body, part) in [
        (added("d", "other:1"), "existing ephemeral containers \\\"d\\\" may not be changed"),
        (json!({"spec": {"ephemeralContainers": [{"name": "d", "$patch": "delete"}]}}), "may not be removed"),
        (added("c", "toolbox:1"), "Duplicate value"),
    ] {
        let error = format!("{:?}", patch(&mut cluster, body).unwrap_err());
        assert!(error.contains(part), "{error}");
    }
    // By the main door nothing of them changes.
    let error = cluster.merge("pods", "p", json!({"spec": {"ephemeralContainers": []}})).unwrap_err();
    assert!(error.message.contains("spec.ephemeralContainers"), "{}", error.message);
    cluster.merge("pods", "p", json!({"metadata": {"labels": {"a": "b"}}})).unwrap();
}

#[test]
fn pod_level_resources_are_resized_within_the_quota() {
    let mut cluster = Cluster::new();
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"requests.cpu": "1"}}});
    cluster.create("resourcequotas", quota).unwrap();
    let mut tree = pod("p");
    tree["spec"]["resources"] = json!({"requests": {"cpu": "200m"}, "limits": {"cpu": "2"}});
    tree["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "100m"}});
    cluster.create("pods", tree).unwrap();
    let mut resize = |resources: Tree| {
        let (kind, body) = (&dhow_api::kinds::POD, json!({"spec": {"resources": resources}}));
        let patch = Patch { ty: PatchType::Merge, body: &body, validation: Validation::Strict, of: Part::Resize };
        cluster.run(|ctx| super::patch(ctx, kind, Name { namespace: "default", name: "p" }, patch))
    };
    let resized = resize(json!({"requests": {"cpu": "500m"}})).unwrap();
    assert_eq!((meta::text(&resized, "spec.resources.requests.cpu"), meta::generation(&resized)), ("500m", 2));
    for (resources, fault) in [
        (Tree::Null, "spec.resources: Forbidden: pod-level resources cannot be removed"),
        (json!({"limits": null}), "spec.resources.limits: Forbidden: pod-level resource limits cannot be removed"),
        (json!({"limits": {"hugepages-2Mi": "2Mi"}}), "only cpu and memory resources are mutable at pod-level"),
        (json!({"requests": {"cpu": "50m"}}), "greater than or equal to aggregate container requests of 100m"),
        (json!({"requests": {"cpu": "2"}, "limits": {"memory": "1Gi"}}), "Pod QOS Class may not change"),
        (
            json!({"requests": {"cpu": "1500m"}}),
            "exceeded quota: q, requested: requests.cpu=1, used: requests.cpu=500m",
        ),
    ] {
        let refused = refusal(resize(resources));
        assert!(refused.contains(fault), "{refused}");
    }
}

#[test]
fn the_resources_of_a_job_can_change_only_while_it_is_suspended() {
    for is_suspended in [true, false] {
        let mut cluster = Cluster::new();
        let job = |cpu: &str| {
            let container = json!({"name": "c", "image": "i", "resources": {"requests": {"cpu": cpu}}});
            let template = json!({"spec": {"restartPolicy": "Never", "containers": [container]}});
            json!({"metadata": {"name": "j"}, "spec": {"suspend": is_suspended, "template": template}})
        };
        cluster.create("jobs.batch", job("1")).unwrap();
        let (kind, body) = (Kinds::built_in().by_group_resource("jobs.batch").unwrap(), job("2"));
        let change = Patch { ty: PatchType::Strategic, body: &body, validation: Validation::Strict, of: Part::Main };
        let changed = cluster.run(|ctx| patch(ctx, kind, Name { namespace: "default", name: "j" }, change));
        assert_eq!(changed.is_ok(), is_suspended);
    }
}
