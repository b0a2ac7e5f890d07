//! Whether workloads could start again, and the removal of the images that they use.

use crate::rig::{admin, get, push, request, start, until, with_token};
use crate::trio::Trio;
use dhow_client::Client;
use http::Method;
use serde_json::{Value, json};
use std::fs::File;
use std::path::Path;
use std::time::{Duration, SystemTime};

const STARTABLE: &str = "/dhow/v1/startable?namespace=default";
const CORE: &str = "/api/v1/namespaces/default";
const ADMISSION: &str = "/apis/admissionregistration.k8s.io/v1";

/// Creates a workload of each kind with the same Pod, and waits for the Pods.
async fn deploy_all(admin: &Client) -> usize {
    let container = json!({"name": "c", "image": "web:1", "resources": {"limits": {"memory": "64Mi"}}});
    let pod = json!({"serviceAccountName": "app", "priorityClassName": "high", "containers": [container]});
    let serving = |name: &str| json!({"selector": {"matchLabels": {"app": name}}, "template": {"metadata": {"labels": {"app": name}}, "spec": pod}});
    let mut stateful = serving("statefulsets");
    stateful["template"]["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    stateful["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": claim}]);
    let mut job = json!({"template": {"spec": pod}});
    job["template"]["spec"]["restartPolicy"] = "Never".into();
    let all = [
        ("apps", "deployments", serving("deployments")),
        ("apps", "daemonsets", serving("daemonsets")),
        ("apps", "statefulsets", stateful),
        ("batch", "cronjobs", json!({"schedule": "0 0 29 2 *", "jobTemplate": {"spec": job}})),
        ("batch", "jobs", job),
    ];
    for (group, plural, spec) in &all {
        let path = format!("/apis/{group}/v1/namespaces/default/{plural}");
        admin.create(&path, &json!({"metadata": {"name": plural}, "spec": spec})).await.unwrap();
    }
    until(admin, &format!("{CORE}/pods"), |pods| pods["items"].as_array().unwrap().len() == 3).await;
    all.len()
}

/// Waits until a number of workloads, and no others, have an obstacle whose text contains some words.
async fn expect(client: &Client, count: usize, words: &str) {
    until(client, STARTABLE, |answer| {
        let workloads = answer["workloads"].as_object().unwrap();
        workloads.len() == count && workloads.values().all(|it| it.to_string().contains(words))
    })
    .await;
}

/// Creates an object, and returns its path.
async fn add(admin: &Client, collection: &str, mut object: Value) -> String {
    object["metadata"] = json!({"name": object["metadata"]["name"].as_str().unwrap_or("x")});
    admin.create(collection, &object).await.unwrap();
    format!("{collection}/{}", object["metadata"]["name"].as_str().unwrap())
}

/// Returns a client with a built-in role in the namespace `default`.
async fn member(server: &dhow_server::Server, role: &str) -> Client {
    let admin = admin(server);
    let account = add(&admin, &format!("{CORE}/serviceaccounts"), json!({"metadata": {"name": role}})).await;
    let binding = json!({"metadata": {"name": role},
        "subjects": [{"kind": "ServiceAccount", "name": role, "namespace": "default"}],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role}});
    add(&admin, "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings", binding).await;
    let token = admin.create(&format!("{account}/token"), &json!({"spec": {}})).await.unwrap();
    let client = with_token(server, token["status"]["token"].as_str().unwrap());
    until(&client, STARTABLE, |answer| answer["workloads"].is_object()).await;
    client
}

#[tokio::test]
async fn admission_and_the_registry_say_whether_a_workload_could_start_again() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let admin = admin(&server);
    push(&admin, "web", "1", b"layer").await;
    let account = add(&admin, &format!("{CORE}/serviceaccounts"), json!({"metadata": {"name": "app"}})).await;
    let class = json!({"metadata": {"name": "high"}, "value": 1000});
    let class = add(&admin, "/apis/scheduling.k8s.io/v1/priorityclasses", class).await;
    let all = deploy_all(&admin).await;
    let viewer = member(&server, "view").await;
    assert_eq!(request(&viewer, Method::GET, "/dhow/v1/startable", None).await.0, 403);

    // None of these stops a replacement, so each of the obstacles below must be the only one.
    admin.delete(&class, None).await.unwrap();
    let full = json!({"pods": "3", "limits.memory": "192Mi", "count/jobs.batch": "1"});
    add(&admin, &format!("{CORE}/resourcequotas"), json!({"metadata": {"name": "full"}, "spec": {"hard": full}})).await;
    let rules = json!([{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}]);
    let webhook = json!({"webhooks": [{"name": "absent.example.com", "rules": rules, "sideEffects": "None",
        "admissionReviewVersions": ["v1"], "clientConfig": {"service": {"namespace": "default", "name": "absent"}}}]});
    add(&admin, &format!("{ADMISSION}/validatingwebhookconfigurations"), webhook.clone()).await;
    for (name, expression) in [("controllers", "request.userInfo.username.endsWith('-controller')"), ("none", "false")]
    {
        let spec = json!({"matchConstraints": {"resourceRules": rules}, "validations": [{"expression": expression}]});
        let policy = json!({"metadata": {"name": name}, "spec": spec});
        add(&admin, &format!("{ADMISSION}/validatingadmissionpolicies"), policy).await;
    }
    let bindings = format!("{ADMISSION}/validatingadmissionpolicybindings");
    let bind = |name| json!({"metadata": {"name": name}, "spec": {"policyName": name, "validationActions": ["Deny"]}});
    add(&admin, &bindings, bind("controllers")).await;

    let range = json!({"spec": {"limits": [{"type": "Container", "max": {"memory": "32Mi"}}]}});
    let quotas = format!("{CORE}/resourcequotas");
    for (collection, object, words) in [
        (format!("{CORE}/limitranges"), range, "maximum memory usage"),
        (quotas.clone(), json!({"spec": {"hard": {"limits.cpu": "1"}}}), "must specify limits.cpu"),
        (quotas.clone(), json!({"spec": {"hard": {"limits.memory": "32Mi"}}}), "exceeded quota: x"),
        (quotas.clone(), json!({"spec": {"hard": {"limits.memory": "100Mi"}}}), "limited: limits.memory=100Mi"),
        (bindings, bind("none"), "ValidatingAdmissionPolicy 'none'"),
    ] {
        let path = add(&admin, &collection, object).await;
        expect(&viewer, all, words).await;
        admin.delete(&path, None).await.unwrap();
        expect(&viewer, 0, "").await;
    }
    // The Deployment and the StatefulSet fill this quota, and can still replace their Pods.
    let path = add(&admin, &quotas, json!({"spec": {"hard": {"pods": "2"}}})).await;
    expect(&viewer, all - 2, "used: pods=2, limited: pods=2").await;
    admin.delete(&path, None).await.unwrap();
    for (level, count) in [("restricted", all), ("privileged", 0)] {
        let labels = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": level}}});
        assert_eq!(request(&admin, Method::PATCH, CORE, Some(labels)).await.0, 200);
        expect(&viewer, count, "PodSecurity").await;
    }
    admin.text(Method::DELETE, "/v2/web/manifests/1", None).await.unwrap();
    expect(&viewer, all, r#""refusal":null,"missingImages":["web:1"]"#).await;
    // A mutating webhook could replace the image, so only the workloads that have Pods are judged.
    add(&admin, &format!("{ADMISSION}/mutatingwebhookconfigurations"), webhook).await;
    expect(&viewer, 3, r#""refusal":null,"missingImages":["web:1"]"#).await;
    admin.delete(&account, None).await.unwrap();
    expect(&viewer, all, "service account default/app").await;
    server.stop().await;
}

/// Makes the tags of a repository two hours old on a member's disk.
fn age_tags(dir: &Path, repository: &str) {
    for tag in std::fs::read_dir(dir.join("registry/repositories").join(repository).join("_tags")).unwrap() {
        File::open(tag.unwrap().path()).unwrap().set_modified(SystemTime::now() - Duration::from_secs(7200)).unwrap();
    }
}

async fn removal_warning(client: &Client, reference: &str) -> String {
    let path = format!("/v2/default/app/manifests/{reference}");
    let answer = client.request(Method::DELETE, &path, "*/*", None).await.unwrap();
    assert_eq!(answer.status, 202);
    answer.headers.get("warning").map_or("", |value| value.to_str().unwrap()).to_owned()
}

#[tokio::test]
async fn only_old_images_that_nothing_names_are_removed_as_unused() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let admin = admin(&server);
    let mut digests = std::collections::BTreeMap::new();
    for tag in ["unused", "again", "latest", "digest", "volume", "cron", "old", "new", "hidden", "sha256-00.sig"] {
        digests.insert(tag, push(&admin, "default/app", tag, tag.as_bytes()).await);
    }
    let chart = json!({"config": {"mediaType": "application/vnd.cncf.helm.config.v1+json"}}).to_string();
    let chart = Some(("application/vnd.oci.image.manifest.v1+json", chart.into()));
    assert_eq!(admin.request(Method::PUT, "/v2/default/app/manifests/chart", "*/*", chart).await.unwrap().status, 201);
    for repository in ["shared", "kube-system/dhow-release"] {
        push(&admin, repository, "1", b"layer").await;
    }

    let pod = |image: &str| json!({"containers": [{"name": "c", "image": image}], "restartPolicy": "Always"});
    let mut mounting = pod(&format!("default/app@{}", digests["digest"]));
    mounting["initContainers"] = json!([{"name": "i", "image": "default/app"}]);
    mounting["volumes"] = json!([{"name": "v", "image": {"reference": "default/app:volume"}}]);
    add(&admin, &format!("{CORE}/pods"), json!({"spec": mounting})).await;
    let mut run = pod("default/app:cron");
    run["restartPolicy"] = "Never".into();
    let cron = json!({"spec": {"schedule": "0 0 29 2 *", "jobTemplate": {"spec": {"template": {"spec": run}}}}});
    add(&admin, "/apis/batch/v1/namespaces/default/cronjobs", cron).await;
    let set = |image: &str| {
        let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": pod(image)});
        json!({"spec": {"replicas": 0, "selector": {"matchLabels": {"a": "b"}}, "template": template}})
    };
    let stateful = add(&admin, "/apis/apps/v1/namespaces/default/statefulsets", set("default/app:old")).await;
    until(&admin, &stateful, |set| set["status"]["updateRevision"].is_string()).await;
    assert_eq!(request(&admin, Method::PATCH, &stateful, Some(set("default/app:new"))).await.0, 200);
    add(&admin, "/apis/apps/v1/namespaces/kube-system/deployments", set("default/app:hidden")).await;

    let strict = json!({"metadata": {"labels": {"dhow.dev/isolation": "strict"}}});
    assert_eq!(request(&admin, Method::PATCH, CORE, Some(strict)).await.0, 200);
    let own = "/dhow/v1/images/default?unused=true";
    let editor = member(&server, "edit").await;
    assert_eq!(editor.delete(own, None).await.unwrap(), json!({"removed": [], "recent": 2}));
    for repository in ["default/app", "shared", "kube-system/dhow-release"] {
        age_tags(dir.path(), repository);
    }
    push(&admin, "default/app", "again", b"again").await;
    assert_eq!(request(&member(&server, "view").await, Method::DELETE, own, None).await.0, 403);
    assert_eq!(request(&admin, Method::DELETE, "/dhow/v1/images", None).await.0, 405);
    assert_eq!(editor.delete(own, None).await.unwrap(), json!({"removed": ["default/app:unused"], "recent": 1}));
    assert_eq!(admin.delete("/dhow/v1/images?unused=true", None).await.unwrap()["removed"], json!(["shared:1"]));
    until(&admin, "/v2/default/app/tags/list", |list| !list.to_string().contains("unused")).await;

    for (reference, words) in [
        ("new", "is used by StatefulSet default/x;"),
        ("old", "is used by an earlier revision of StatefulSet default/x;"),
        (digests["cron"].as_str(), "is used by CronJob default/x;"),
        ("hidden", "is used by 1 other object;"),
    ] {
        let warning = removal_warning(&editor, reference).await;
        assert!(warning.contains(words), "{reference}: {warning}");
    }
    assert_eq!(removal_warning(&editor, "again").await, "");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_digest_is_missing_only_if_no_member_has_it() {
    let trio = Trio::start().await;
    let first = admin(trio.server(0));
    let pushed = push(&first, "web", "1", b"layer").await;
    let absent = format!("sha256:{}", "0".repeat(64));
    let container = |name: &str, digest: &str| json!({"name": name, "image": format!("web:1@{digest}")});
    let pod = json!({"restartPolicy": "Never", "containers": [container("a", &pushed), container("b", &absent)]});
    let cron = json!({"spec": {"schedule": "0 0 29 2 *", "jobTemplate": {"spec": {"template": {"spec": pod}}}}});
    add(&first, "/apis/batch/v1/namespaces/default/cronjobs", cron).await;
    for at in [2, 1, 0] {
        expect(&admin(trio.server(at)), 1, &format!(r#""missingImages":["web:1@{absent}"]"#)).await;
    }
    assert_eq!(get(&first, STARTABLE).await["unchecked"], json!([]));
    trio.stop().await;
}
