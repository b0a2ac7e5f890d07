//! A metrics adapter in a separate process: a HorizontalPodAutoscaler scales by its values.

use crate::rig::{Program, admin, get, request, start, until};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::Method;
use serde_json::json;

const SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const AUTOSCALERS: &str = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers";

#[tokio::test]
async fn an_autoscaler_follows_the_metrics_of_an_adapter() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let client = admin(&server);
    let create = async |path: &str, tree| {
        let (code, told) = request(&client, Method::POST, path, Some(tree)).await;
        assert_eq!(code, 201, "{told}");
    };
    let callers = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
    let callers = get(&client, callers).await["data"]["requestheader-client-ca-file"].clone();
    let Some(program) = Program::start("adapter.py", "adapter.default.svc", callers.as_str()) else { return };
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "adapter"},
        "spec": {"type": "ExternalName", "externalName": "localhost"}});
    create("/api/v1/namespaces/default/services", service).await;
    for (group, version) in [("custom.metrics.k8s.io", "v1beta2"), ("external.metrics.k8s.io", "v1beta1")] {
        let name = format!("{version}.{group}");
        let api = json!({"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": name},
            "spec": {"group": group, "version": version, "groupPriorityMinimum": 100, "versionPriority": 100,
                "caBundle": STANDARD.encode(&program.ca_pem),
                "service": {"namespace": "default", "name": "adapter", "port": program.port}}});
        create(SERVICES, api).await;
        let is_passed = |api: &serde_json::Value| api["status"]["conditions"][0]["reason"] == "Passed";
        until(&client, &format!("{SERVICES}/{name}"), is_passed).await;
    }

    for name in ["follows", "fails"] {
        let labels = json!({"app": name});
        let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
            "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels},
                "spec": {"containers": [{"name": "main", "image": "any:1"}]}}}});
        create(DEPLOYMENTS, deployment).await;
        until(&client, &format!("{DEPLOYMENTS}/{name}"), |found| found["status"]["replicas"] == 1).await;
    }
    let average = |value: &str| json!({"type": "AverageValue", "averageValue": value});
    let shop = json!({"apiVersion": "v1", "kind": "Service", "name": "shop"});
    let orders = json!({"type": "Object",
        "object": {"describedObject": shop, "metric": {"name": "orders"}, "target": average("1")}});
    let jobs = |name: &str| {
        let metric = json!({"name": "queue", "selector": {"matchLabels": {"name": name}}});
        json!({"type": "External", "external": {"metric": metric, "target": average("10")}})
    };
    let scaler = |name: &str, metrics| {
        json!({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": name},
            "spec": {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": name},
                "minReplicas": 1, "maxReplicas": 9, "metrics": metrics}})
    };
    create(AUTOSCALERS, scaler("follows", json!([orders, jobs("jobs")]))).await;
    create(AUTOSCALERS, scaler("fails", json!([jobs("nobody")]))).await;

    let scaled = until(&client, &format!("{DEPLOYMENTS}/follows"), |found| found["spec"]["replicas"] != 1).await;
    assert_eq!(scaled["spec"]["replicas"], 4, "39 jobs, 10 for each pod");
    let told = until(&client, &format!("{AUTOSCALERS}/follows"), |found| found["status"]["desiredReplicas"] == 4).await;
    let current = &told["status"]["currentMetrics"];
    assert_eq!(current[0]["object"]["current"]["averageValue"], "2500m");
    assert_eq!(current[1]["external"]["current"]["averageValue"], "39");
    let is_inactive = |told: &serde_json::Value| {
        let conditions = told["status"]["conditions"].as_array();
        let inactive = |one: &&serde_json::Value| one["type"] == "ScalingActive" && one["status"] == "False";
        conditions.and_then(|all| all.iter().find(inactive)).cloned()
    };
    let told = until(&client, &format!("{AUTOSCALERS}/fails"), |found| is_inactive(found).is_some()).await;
    let condition = is_inactive(&told).unwrap();
    assert_eq!(condition["reason"], "FailedGetExternalMetric");
    let message = condition["message"].as_str().unwrap();
    assert!(message.contains("there is nothing at /apis/external.metrics.k8s.io/v1beta1/"), "{message}");

    // The adapter knows who asks.
    let (code, refused) = request(
        &client,
        Method::GET,
        "/apis/external.metrics.k8s.io/v1beta1/namespaces/default/queue?labelSelector=name%3Djobs",
        None,
    )
    .await;
    assert_eq!((code, &refused["message"]), (403, &json!("kubernetes-admin is not the autoscaler")));
    server.stop().await;
}
