//! The objects that the clients write, built as text to keep the clients' overhead low.

use crate::store::load::value;
use crate::store::{VALUE_BYTES, name};
use dhow_client::{Client, Method};
use serde_json::{Value, json};

pub(super) const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
pub(super) const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
pub(super) const WIDGETS: &str = "/apis/bench.example.com/v1/namespaces/default/widgets";
pub(super) const GADGETS: &str = "/apis/bench.example.com/v1/namespaces/default/gadgets";

const JSON: &str = "application/json";
const APPLY: &str = "application/apply-patch+yaml";

/// Sends a body, and fails if the answer is a refusal.
async fn send(client: &Client, method: Method, path: &str, (media_type, body): (&str, String)) -> anyhow::Result<()> {
    let answer = client.request(method, path, JSON, Some((media_type, body.into()))).await?;
    if answer.status.is_success() {
        return Ok(());
    }
    anyhow::bail!("writing at {path}: {}", String::from_utf8_lossy(&answer.body))
}

/// Creates an object.
pub(super) async fn create(client: &Client, path: &str, body: String) -> anyhow::Result<()> {
    send(client, Method::POST, path, (JSON, body)).await
}

/// An object with nothing but 1 KiB of text: a ConfigMap or a gadget.
pub(super) fn text_object(kind: &str, number: u64, label: &str) -> String {
    let group = if kind == "ConfigMap" { "" } else { "bench.example.com/" };
    let (name, text) = (name(number), value(number, VALUE_BYTES));
    format!(
        r#"{{"apiVersion":"{group}v1","kind":"{kind}","metadata":{{"name":"{name}","labels":{{"bench":"{label}"}}}},"data":{{"v":"{text}"}}}}"#
    )
}

/// Applies a caller's template of pods anew with another value, which is all that changes.
pub(super) async fn apply(client: Client, caller: usize, number: u64) -> anyhow::Result<()> {
    let container = |name: &str, port: u16| {
        format!(
            r#"{{"name":"{name}","image":"web:1.0","env":[{{"name":"A","value":"{number}"}},{{"name":"B","value":"b"}}],"ports":[{{"containerPort":{port}}}],"resources":{{"requests":{{"cpu":"100m","memory":"64Mi"}}}}}}"#
        )
    };
    let (one, other) = (container("web", 80), container("admin", 81));
    let body = format!(
        r#"{{"apiVersion":"v1","kind":"PodTemplate","metadata":{{"name":"template-{caller}"}},"template":{{"metadata":{{"labels":{{"app":"web"}}}},"spec":{{"containers":[{one},{other}]}}}}}}"#
    );
    let path = format!("/api/v1/namespaces/default/podtemplates/template-{caller}?fieldManager=bench&force=true");
    send(&client, Method::PATCH, &path, (APPLY, body)).await
}

/// Where roles or their bindings are.
pub(super) fn roles(namespace: &str, plural: &str) -> String {
    format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{namespace}/{plural}")
}

/// Gives a role, by its kind and name, to a user.
pub(super) fn binding(name: &str, (kind, role): (&str, &str), user: &str) -> String {
    let group = "rbac.authorization.k8s.io";
    let subject = json!({"apiGroup": group, "kind": "User", "name": user});
    let role = json!({"apiGroup": group, "kind": kind, "name": role});
    json!({"metadata": {"name": name}, "roleRef": role, "subjects": [subject]}).to_string()
}

/// An object that the rules of its definition look at.
pub(super) fn widget(number: u64) -> String {
    let item = |item: u64| format!(r#"{{"name":"item-{item}","weight":{}}}"#, (number + item) % 10);
    let (name, items) = (name(number), (0..8).map(item).collect::<Vec<_>>().join(","));
    format!(
        r#"{{"apiVersion":"bench.example.com/v1","kind":"Widget","metadata":{{"name":"{name}"}},"spec":{{"min":0,"max":9,"items":[{items}]}}}}"#
    )
}

fn definition(kind: &str, plural: &str, schema: &Value) -> Value {
    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.bench.example.com")},
        "spec": {
            "group": "bench.example.com",
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural, "singular": kind.to_lowercase(), "listKind": format!("{kind}List")},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}],
        },
    })
}

/// The definition of widgets, whose rules are CEL.
pub(super) fn widgets() -> Value {
    let item = json!({
        "type": "object",
        "required": ["name", "weight"],
        "properties": {"name": {"type": "string", "maxLength": 63}, "weight": {"type": "integer"}},
        "x-kubernetes-validations": [{"rule": "self.name.startsWith('item-') && self.name.matches('^[a-z0-9-]+$')"}],
    });
    let spec = json!({
        "type": "object",
        "required": ["min", "max", "items"],
        "properties": {
            "min": {"type": "integer"},
            "max": {"type": "integer"},
            "items": {"type": "array", "maxItems": 16, "items": item},
        },
        "x-kubernetes-validations": [
            {"rule": "self.min <= self.max", "message": "min is more than max"},
            {"rule": "self.items.all(item, item.weight >= self.min && item.weight <= self.max)"},
        ],
    });
    definition("Widget", "widgets", &json!({"type": "object", "properties": {"spec": spec}}))
}

/// The definition of gadgets, which hold what a ConfigMap does.
pub(super) fn gadgets() -> Value {
    let data = json!({"type": "object", "additionalProperties": {"type": "string"}});
    definition("Gadget", "gadgets", &json!({"type": "object", "properties": {"data": data}}))
}

/// A definition of some 35 KB, as those of Crossplane's provider for AWS are.
pub(super) fn large(number: u64) -> Value {
    let described =
        |what: &str| format!("The {what} of the remote resource, as the provider's own documentation says of it.");
    let group = |group: u64| {
        let fields = (0..10).map(|field| {
            let name = format!("argument{group}{field}");
            (name.clone(), json!({"type": "string", "description": described(&name)}))
        });
        let fields: serde_json::Map<String, Value> = fields.collect();
        json!({"type": "object", "description": described("block"), "properties": fields})
    };
    let block = || {
        let groups: serde_json::Map<String, Value> = (0..8).map(|n| (format!("block{n}"), group(n))).collect();
        json!({"type": "object", "properties": groups})
    };
    let schema = json!({"type": "object", "properties": {
        "spec": {"type": "object", "properties": {"forProvider": block(), "initProvider": block()}},
        "status": {"type": "object", "properties": {"atProvider": block()}},
    }});
    definition(&format!("Remote{number}"), &format!("remote{number}s"), &schema)
}
