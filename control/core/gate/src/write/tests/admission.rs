//! Tests of the effect of classes and namespace labels on Pods.

use super::*;

#[test]
fn pods_get_the_priority_of_their_class() {
    let mut cluster = Cluster::new();
    cluster.user = Some(User::authenticated("jane", []));
    let classes = [("high", 1000, false), ("usual", 7, true)];
    for (name, value, is_default) in classes {
        let class = json!({"metadata": {"name": name}, "value": value, "globalDefault": is_default});
        cluster.create("priorityclasses.scheduling.k8s.io", class).unwrap();
    }
    for (i, (spec, want)) in [
        (json!({}), Ok((7, "usual"))),
        (json!({"priorityClassName": "high"}), Ok((1000, "high"))),
        (json!({"priorityClassName": "high", "priority": 1000}), Ok((1000, "high"))),
        (json!({"priorityClassName": "system-node-critical"}), Ok((2_000_001_000, "system-node-critical"))),
        (json!({"priorityClassName": "none"}), Err("no PriorityClass with name none was found")),
        (json!({"priority": 8}), Err("the integer value of priority (8) must not be provided in pod spec")),
    ]
    .into_iter()
    .enumerate()
    {
        let mut tree = pod(&format!("p{i}"));
        meta::map_of(&mut tree["spec"]).extend(spec.as_object().unwrap().clone());
        match (cluster.create("pods", tree), want) {
            (Ok(pod), Ok((priority, class))) => {
                let found = (meta::int(&pod, "spec.priority"), meta::text(&pod, "spec.priorityClassName"));
                assert_eq!(found, (Some(priority), class), "{spec}");
                assert_eq!(meta::text(&pod, "spec.preemptionPolicy"), "PreemptLowerPriority");
            }
            (Err(error), Err(want)) => {
                assert!(error.code == 403 && error.message.contains(want), "{spec}: {}", error.message);
            }
            (found, want) => panic!("{spec}: {found:?}, not {want:?}"),
        }
    }
    let second = json!({"metadata": {"name": "other"}, "value": 1, "globalDefault": true});
    assert_eq!(
        refusal(cluster.create("priorityclasses.scheduling.k8s.io", second)),
        "403 Forbidden priorityclasses.scheduling.k8s.io \"other\" is forbidden: PriorityClass usual is already marked as \
         default. Only one default can exist"
    );
    let gone = cluster.delete("priorityclasses.scheduling.k8s.io", "system-node-critical", &DeleteOptions::default());
    assert_eq!(gone.unwrap_err().code, 403);
}

#[test]
fn pods_get_what_their_runtime_costs_and_where_it_is() {
    let mut cluster = Cluster::new();
    cluster.user = Some(User::authenticated("jane", []));
    let toleration = json!({"key": "wasm", "operator": "Exists"});
    let class = json!({
        "metadata": {"name": "small"},
        "handler": "wasmtime",
        "overhead": {"podFixed": {"memory": "8Mi"}},
        "scheduling": {"nodeSelector": {"zone": "a"}, "tolerations": [toleration]},
    });
    cluster.create("runtimeclasses.node.k8s.io", class).unwrap();
    let mut with = |name: &str, spec: Tree| {
        let mut tree = pod(name);
        meta::map_of(&mut tree["spec"]).extend(spec.as_object().unwrap().clone());
        cluster.create("pods", tree)
    };
    let made = with("a", json!({"runtimeClassName": "small", "nodeSelector": {"disk": "fast"}})).unwrap();
    assert_eq!(made["spec"]["overhead"], json!({"memory": "8Mi"}));
    assert_eq!(made["spec"]["nodeSelector"], json!({"disk": "fast", "zone": "a"}));
    assert!(meta::list(&made, "spec.tolerations").contains(&toleration));
    for (spec, want) in [
        (json!({"runtimeClassName": "none"}), "pod rejected: RuntimeClass \"none\" not found"),
        (json!({"runtimeClassName": "small", "nodeSelector": {"zone": "b"}}), "conflict: runtimeClass.scheduling"),
        (json!({"overhead": {"memory": "1Mi"}}), "pod rejected: Pod Overhead set without corresponding RuntimeClass"),
    ] {
        let error = with("b", spec).unwrap_err();
        assert!(error.code == 403 && error.message.contains(want), "{}", error.message);
    }
}

#[test]
fn workloads_from_before_there_were_classes_go_on() {
    let mut cluster = Cluster::new();
    let mut tree = pod("a");
    tree["spec"]["runtimeClassName"] = json!("wasmtime-spin");
    tree["spec"]["priorityClassName"] = json!("high");
    let made = cluster.create("pods", tree).unwrap();
    assert_eq!((&made["spec"]["priorityClassName"], &made["spec"]["priority"]), (&json!("high"), &json!(0)));
}

#[test]
fn a_namespace_takes_only_pods_of_its_level() {
    let mut cluster = Cluster::new();
    cluster.create("pods", pod("before")).unwrap();
    let label = |cluster: &mut Cluster, mode: &str, level: &str| {
        let labels = json!({"pod-security.kubernetes.io/enforce": null, "pod-security.kubernetes.io/warn": null});
        cluster.merge("namespaces", "default", json!({"metadata": {"labels": labels}})).unwrap();
        let body = json!({"metadata": {"labels": {format!("pod-security.kubernetes.io/{mode}"): level}}});
        let kind = Kinds::built_in().by_group_resource("namespaces").unwrap();
        let patch = Patch { ty: PatchType::Merge, body: &body, validation: Validation::Strict, of: Part::Main };
        let name = Name { namespace: "", name: "default" };
        let planned = super::super::patch(&context(&cluster.state), kind, name, patch)?;
        cluster.run(|_| Ok(planned.clone())).map(|_| planned.warnings)
    };
    let create = |cluster: &Cluster, tree: Tree| {
        let kind = Kinds::built_in().by_group_resource("pods").unwrap();
        create(&context(&cluster.state), kind, "default", tree).map(|plan| plan.warnings)
    };
    let mut bad = pod("p");
    bad["spec"]["hostNetwork"] = json!(true);
    assert_eq!(create(&cluster, bad.clone()).unwrap(), Vec::<String>::new());

    assert_eq!(label(&mut cluster, "enforce", "baseline").unwrap(), Vec::<String>::new());
    assert_eq!(
        create(&cluster, bad.clone()).unwrap_err().message,
        "pods \"p\" is forbidden: violates PodSecurity \"baseline:latest\": host namespaces (hostNetwork=true)"
    );
    assert_eq!(create(&cluster, pod("p")).unwrap(), Vec::<String>::new());

    label(&mut cluster, "warn", "baseline").unwrap();
    let want = ["would violate PodSecurity \"baseline:latest\": host namespaces (hostNetwork=true)"];
    assert_eq!(create(&cluster, bad).unwrap(), want);

    let told = label(&mut cluster, "enforce", "restricted").unwrap();
    assert_eq!(
        told[0],
        "existing pods in namespace \"default\" violate the new PodSecurity enforce level \"restricted:latest\""
    );
    assert!(told[1].starts_with("before: allowPrivilegeEscalation != false, unrestricted capabilities"), "{told:?}");
    assert_eq!(
        create(&cluster, pod("p")).unwrap_err().message,
        "pods \"p\" is forbidden: violates PodSecurity \"restricted:latest\": allowPrivilegeEscalation != false \
         (container \"c\" must set securityContext.allowPrivilegeEscalation=false), unrestricted capabilities (container \
         \"c\" must set securityContext.capabilities.drop=[\"ALL\"]), runAsNonRoot != true (pod or container \"c\" must set \
         securityContext.runAsNonRoot=true), seccompProfile (pod or container \"c\" must set \
         securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\")"
    );
    let mut good = pod("p");
    good["spec"]["securityContext"] = json!({"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}});
    let context = json!({"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}});
    good["spec"]["containers"][0]["securityContext"] = context;
    assert_eq!(create(&cluster, good).unwrap(), Vec::<String>::new());
    assert_eq!(label(&mut cluster, "enforce", "nonsense").unwrap_err().code, 422);
}

#[test]
fn a_namespace_uses_no_more_than_its_quota() {
    let mut cluster = Cluster::new();
    let small = |name: &str| {
        let mut tree = pod(name);
        tree["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "400m"}});
        tree
    };
    cluster.create("pods", small("before")).unwrap();
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"requests.cpu": "1", "count/configmaps": "1"}}});
    cluster.create("resourcequotas", quota).unwrap();
    cluster.create("pods", small("a")).unwrap();
    let used = |cluster: &Cluster| cluster.get("resourcequotas", "q").unwrap()["status"]["used"].clone();
    assert_eq!(used(&cluster), json!({"count/configmaps": "0", "requests.cpu": "800m"}));
    assert_eq!(
        refusal(cluster.create("pods", small("b"))),
        "403 Forbidden pods \"b\" is forbidden: exceeded quota: q, requested: requests.cpu=400m, used: requests.cpu=800m, \
         limited: requests.cpu=1"
    );
    assert_eq!(
        refusal(cluster.create("pods", pod("b"))),
        "403 Forbidden pods \"b\" is forbidden: failed quota: q: must specify requests.cpu for: c"
    );
    cluster.delete("pods", "before", &DeleteOptions::default()).unwrap();
    cluster.create("pods", small("b")).unwrap();
    assert_eq!(used(&cluster)["requests.cpu"], "800m");
    cluster.create("configmaps", config_map("a")).unwrap();
    assert_eq!(cluster.create("configmaps", config_map("b")).unwrap_err().code, 403);
    cluster.merge("configmaps", "a", json!({"data": {"a": "2"}})).unwrap();
}

#[test]
fn containers_ask_for_what_their_namespace_wants() {
    let mut cluster = Cluster::new();
    let limits = json!([
        {"type": "Container", "default": {"cpu": "500m"}, "defaultRequest": {"cpu": "100m"}, "max": {"cpu": "1"}},
        {"type": "PersistentVolumeClaim", "min": {"storage": "1Gi"}},
    ]);
    cluster.create("limitranges", json!({"metadata": {"name": "l"}, "spec": {"limits": limits}})).unwrap();
    let made = cluster.create("pods", pod("a")).unwrap();
    assert_eq!(
        made["spec"]["containers"][0]["resources"],
        json!({"requests": {"cpu": "100m"}, "limits": {"cpu": "500m"}})
    );
    assert_eq!(
        meta::annotation(&made, "kubernetes.io/limit-ranger"),
        Some("LimitRanger plugin set: cpu request for container c; cpu limit for container c")
    );
    let mut large = pod("b");
    large["spec"]["containers"][0]["resources"] = json!({"limits": {"cpu": "2"}});
    assert_eq!(
        refusal(cluster.create("pods", large)),
        "403 Forbidden pods \"b\" is forbidden: maximum cpu usage per Container is 1, but limit is 2"
    );
    let claim = json!({"metadata": {"name": "c"}, "spec": {
        "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}},
    }});
    assert_eq!(
        refusal(cluster.create("persistentvolumeclaims", claim)),
        "403 Forbidden persistentvolumeclaims \"c\" is forbidden: minimum storage usage per PersistentVolumeClaim is 1Gi, \
         but request is 1Mi"
    );
}

#[test]
fn nobody_creates_by_a_change_or_for_another_node() {
    let cluster = Cluster::new();
    let jane = User::authenticated("jane", []);
    let node = User::authenticated("system:node:n1", [crate::access::user::NODES.to_owned()]);
    let plan = |user: &User, resource: &str, namespace: &str, name: &str, method: &str| {
        let kind = Kinds::built_in().by_group_resource(resource).unwrap();
        let (api_version, named) = (kind.api_version(), Name { namespace, name });
        let tree = json!({"apiVersion": api_version, "kind": kind.kind(), "metadata": {"name": name}});
        let ctx = context(&cluster.state);
        let ctx = ctx.of(user);
        let planned = match method {
            "POST" => super::super::create(&ctx, kind, namespace, tree),
            "PUT" => super::super::update(&ctx, kind, named, tree),
            _ => apply(&ctx, kind, named, Apply { config: &tree, manager: "m", force: false, of: Part::Main }),
        };
        planned.map_or_else(|error| error.code, |plan| plan.code)
    };
    for (user, resource, namespace, name, method, want) in [
        (&jane, "configmaps", "default", "a", "POST", 201),
        (&jane, "configmaps", "default", "a", "PATCH", 403),
        (&jane, "leases.coordination.k8s.io", "default", "a", "PUT", 403),
        (&node, "nodes", "", "n1", "POST", 201),
        (&node, "nodes", "", "n2", "POST", 403),
        (&node, "leases.coordination.k8s.io", "default", "n2", "POST", 403),
    ] {
        assert_eq!(plan(user, resource, namespace, name, method), want, "{} {method} {resource} {name}", user.name);
    }
}
