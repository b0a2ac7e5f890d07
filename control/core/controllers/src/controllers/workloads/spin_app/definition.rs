//! The CustomResourceDefinition of `SpinApp`. Kubernetes' own types in it are open objects, which the controller checks.

use dhow_api::Tree;
use serde_json::json;

/// The definition that every cluster starts with. Users may apply SpinKube's over it.
pub fn spin_app_definition() -> Tree {
    let column = |name, kind, path| json!({"name": name, "type": kind, "jsonPath": path});
    let columns = [
        column("Ready", "integer", ".status.readyReplicas"),
        column("Desired", "integer", ".spec.replicas"),
        column("Accepted", "string", ".status.conditions[?(@.type==\"Accepted\")].status"),
        column("Age", "date", ".metadata.creationTimestamp"),
    ];
    let fields = json!({
        "apiVersion": text(), "kind": text(), "metadata": {"type": "object"}, "spec": spec(), "status": open(),
    });
    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": super::APPS},
        "spec": {
            "group": "core.spinkube.dev",
            "names": {"kind": "SpinApp", "listKind": "SpinAppList", "plural": "spinapps", "singular": "spinapp"},
            "scope": "Namespaced",
            "versions": [{
                "name": "v1alpha1", "served": true, "storage": true, "subresources": {"status": {}},
                "additionalPrinterColumns": columns, "schema": {"openAPIV3Schema": object(fields, &["spec"])},
            }],
        },
    })
}

pub(super) fn spec() -> Tree {
    let count = json!({"type": "integer", "format": "int32", "minimum": 0});
    let texts = json!({"type": "object", "additionalProperties": text()});
    let variables = list(object(json!({"name": text(), "value": text(), "valueFrom": open()}), &["name"]));
    let headers = list(object(json!({"name": text(), "value": text()}), &["name", "value"]));
    let probe = json!({
        "httpGet": object(json!({"path": text(), "httpHeaders": headers}), &["path"]),
        "initialDelaySeconds": count, "timeoutSeconds": count, "periodSeconds": count,
        "successThreshold": count, "failureThreshold": count,
    });
    let probe = object(probe, &["httpGet"]);
    let stores = list(object(json!({"name": text(), "type": text(), "options": variables}), &["name", "type"]));
    let runtime = json!({
        "loadFromSecret": text(), "keyValueStores": stores, "sqliteDatabases": stores,
        "llmCompute": object(json!({"type": text(), "options": variables}), &["type"]),
    });
    let fields = json!({
        "image": text(), "imagePullSecrets": list(open()), "executor": text(), "serviceAccountName": text(),
        "replicas": count, "enableAutoscaling": {"type": "boolean"},
        "variables": variables, "components": list(text()), "runtimeConfig": object(runtime, &[]),
        "checks": object(json!({"liveness": probe, "readiness": probe}), &[]),
        "resources": object(json!({"limits": open(), "requests": open()}), &[]), "invocationLimits": texts,
        "volumes": list(open()), "volumeMounts": list(open()),
        "podLabels": texts, "podAnnotations": texts, "deploymentAnnotations": texts, "serviceAnnotations": texts,
    });
    object(fields, &["image"])
}

fn text() -> Tree {
    json!({"type": "string"})
}

fn open() -> Tree {
    json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

fn list(items: Tree) -> Tree {
    json!({"type": "array", "items": items})
}

fn object(properties: Tree, required: &[&str]) -> Tree {
    let mut schema = json!({"type": "object", "properties": properties});
    if !required.is_empty() {
        schema["required"] = json!(required);
    }
    schema
}
