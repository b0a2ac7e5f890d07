//! Sends the same YAML through `kubectl`, `dhow apply` and the API, and compares the stored objects.

use crate::harness::{Cluster, find_kubectl};
use dhow_client::{Client, Config};
use http::Method;
use serde_json::{Value, json};

/// The start of a ConfigMap. Each case adds its other fields.
const CONFIG_MAP: Kind = Kind {
    path: "/api/v1/namespaces/default/configmaps",
    head: "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: NAME}\n",
    content: "/data",
};

/// The start of a Deployment without Pods. Each case adds the fields of the Pods' `spec`.
const DEPLOYMENT: Kind = Kind {
    path: "/apis/apps/v1/namespaces/default/deployments",
    head: "apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME}
spec:
  replicas: 0
  selector: {matchLabels: &labels {app: shop}}
  template:
    metadata: {labels: *labels}
    spec:
",
    content: "/spec/template/spec",
};

struct Kind {
    path: &'static str,
    head: &'static str,
    /// The part of the object that all ways must agree on.
    content: &'static str,
}

struct Case {
    kind: Kind,
    yaml: &'static str,
    encode: fn(&str) -> Vec<u8>,
    /// Values in the content, by their JSON pointers.
    expected: Value,
}

#[derive(Clone, Copy, Debug)]
enum Way {
    Kubectl,
    Dhow,
    Create,
    ServerSideApply,
}

#[test]
fn the_same_yaml_gives_the_same_object_in_every_way() {
    let Some((kubectl, _)) = find_kubectl() else { return };
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let _entered = runtime.enter();
    let client = Client::new(Config::from_kubeconfig(&cluster.kubeconfig()).unwrap()).unwrap();
    for (index, Case { kind, yaml, encode, expected }) in cases().into_iter().enumerate() {
        let mut first = None;
        for way in [Way::Kubectl, Way::Dhow, Way::Create, Way::ServerSideApply] {
            let name = format!("{way:?}-{index}").to_lowercase();
            let path = format!("{}/{name}", kind.path);
            let bytes = encode(&(kind.head.replace("NAME", &name) + yaml));
            let file = cluster.file("manifest.yaml", &bytes);
            let send = |method: Method, path: &str, media: &str| {
                let path = format!("{path}?fieldManager=test&fieldValidation=Strict");
                let sent = runtime.block_on(client.text(method, &path, Some((media, bytes.clone().into()))));
                sent.unwrap_or_else(|error| panic!("{way:?}: {error}\n{yaml}"));
            };
            match way {
                Way::Kubectl => drop(cluster.ok(&kubectl, &["apply", "-f", &file])),
                Way::Dhow => drop(cluster.dhow(&["apply", "-f", &file])),
                Way::Create => send(Method::POST, kind.path, "application/yaml"),
                Way::ServerSideApply => send(Method::PATCH, &path, "application/apply-patch+yaml"),
            }
            let object = runtime.block_on(client.get(&path)).unwrap();
            let content = object.pointer(kind.content).unwrap();
            for (pointer, value) in expected.as_object().unwrap() {
                assert_eq!(content.pointer(pointer), Some(value), "{way:?}: {pointer}\n{yaml}");
            }
            assert_eq!(content, &*first.get_or_insert_with(|| content.clone()), "{way:?}\n{yaml}");
        }
    }
}

fn cases() -> Vec<Case> {
    let case = |kind, yaml, expected| Case { kind, yaml, encode: |text| text.into(), expected };
    let saved = |encode| Case {
        encode,
        ..case(CONFIG_MAP, "data:\n  a: |\n    é😀\n    b\n", json!({"/a": "é😀\nb\n"}))
    };
    vec![
        case(
            DEPLOYMENT,
            "      containers:
      - &first {name: a, image: 'a:1', resources: {limits: {memory: 64Mi}}}
      - {<<: *first, name: b, image: 'b:1'}",
            json!({"/containers/1/image": "b:1", "/containers/1/resources/limits/memory": "64Mi"}),
        ),
        case(
            CONFIG_MAP,
            "data: {a: before, <<: [{a: first, b: first, c: first}, {b: second, d: second}], c: after}",
            json!({"": {"a": "first", "b": "first", "c": "after", "d": "second"}}),
        ),
        case(
            DEPLOYMENT,
            "      enableServiceLinks: No
      automountServiceAccountToken: off
      containers: [{name: a, image: 'a:1', stdin: y, args: ['yes', !!str on]}]",
            json!({
                "/enableServiceLinks": false, "/automountServiceAccountToken": false,
                "/containers/0/stdin": true, "/containers/0/args": ["yes", "on"],
            }),
        ),
        case(
            DEPLOYMENT,
            "      terminationGracePeriodSeconds: 1_000
      volumes: [{name: v, secret: {secretName: s, defaultMode: 0640}}]
      containers:
      - name: a
        image: a:1
        ports: [{containerPort: 0x50}, {containerPort: 8080.0}]
        resources: {limits: {cpu: .5}}",
            json!({
                "/terminationGracePeriodSeconds": 1000, "/volumes/0/secret/defaultMode": 0o640,
                "/containers/0/ports/0/containerPort": 80, "/containers/0/ports/1/containerPort": 8080,
                "/containers/0/resources/limits/cpu": "500m",
            }),
        ),
        case(CONFIG_MAP, "data: {on: a, 0x10: b, 'no': c}", json!({"": {"true": "a", "16": "b", "no": "c"}})),
        case(
            CONFIG_MAP,
            "data: {date: 2026-01-02, time: 12:30:45, binary: !!binary aGk=}",
            json!({"": {"date": "2026-01-02", "time": "12:30:45", "binary": "hi"}}),
        ),
        // YAML 1.2 requires the second line to be indented.
        case(CONFIG_MAP, "data:\n  a: \"one\ntwo\"#comment\n", json!({"/a": "one two"})),
        saved(|text| format!("\u{feff}{}", text.replace('\n', "\r\n")).into()),
        saved(|text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()),
        saved(|text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect()),
    ]
}
