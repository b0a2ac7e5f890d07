//! A seeded property test: whatever a write accepts can be read back everywhere.
//!
//! `DHOW_TEST_SEED` selects another seed.

use crate::rig::{admin, anywhere, request, start, until};
use crate::trio::{answered, config, created, join, start_patiently};
use dhow_client::Client;
use dhow_server::Server;
use dhow_types::Rng;
use http::Method;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const WRITES: usize = 300;
const THINGS: &str = "/apis/example.test/v1/namespaces/default/things";
const REVISIONS: &str = "/apis/apps/v1/namespaces/default/controllerrevisions";
const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims";
const JSON: &str = "application/json";

/// Nesting around the limits of the store (120) and the parsers (128), less the levels of the objects around a value.
const DEPTHS: [usize; 14] = [0, 1, 2, 3, 30, 60, 110, 113, 114, 117, 118, 119, 121, 126];

/// JSON texts, most of which mean something else, or nothing, to a YAML parser.
const LEAVES: [&str; 16] = [
    "null",
    "{}",
    "[]",
    "-0",
    "1e400",
    "1e-400",
    "18446744073709551616",
    "0.10000000000000000000001",
    r#""yes""#,
    r#""\u0000\u2028\u007f""#,
    r#""\ud800""#,
    r#""\\\"}]{[\\""#,
    r#"{"":{"a":1,"a":[2]}}"#,
    r#"{"metadata":{"resourceVersion":"7"},"$patch":"replace"}"#,
    r#"{"x":null,"$serde_json::private::Number":"x"}"#,
    r#"{"\u0024serde_json::private::RawValue":"{"}"#,
];

fn pick<T: Copy>(rng: &mut Rng, all: &[T]) -> T {
    all[rng.below(all.len() as u64) as usize]
}

/// The text of a map that is nested in maps with the key `a`, and now and then in lists.
fn value(rng: &mut Rng) -> String {
    let (depth, has_lists) = (pick(rng, &DEPTHS), rng.chance(1, 3));
    let wrap =
        |inner: String, is_list: bool| if is_list { format!("[{inner}]") } else { format!(r#"{{"a":{inner}}}"#) };
    let leaf = pick(rng, &LEAVES).to_owned();
    wrap((0..depth).fold(leaf, |inner, _| wrap(inner, has_lists && rng.chance(1, 2))), false)
}

/// An object with this value in a field that has no schema.
fn object(collection: &str, name: &str, value: &str) -> String {
    let mut tree = match collection {
        THINGS => json!({"apiVersion": "example.test/v1", "kind": "Thing", "spec": "VALUE"}),
        REVISIONS => json!({"apiVersion": "apps/v1", "kind": "ControllerRevision", "revision": 1, "data": "VALUE"}),
        _ => json!({"apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim", "spec": {"devices": {
            "config": [{"opaque": {"driver": "example.test", "parameters": "VALUE"}}]}}}),
    };
    tree["metadata"] = json!({"name": name});
    tree.to_string().replace(r#""VALUE""#, value)
}

#[derive(Debug)]
struct Write {
    /// The kind of write, to check that each is accepted at least once.
    way: &'static str,
    method: Method,
    /// Ends in a query.
    path: String,
    media: &'static str,
    body: String,
}

/// The next write, to a new object or to one of `known`.
fn write(rng: &mut Rng, new: &str, known: &BTreeMap<String, Value>) -> Write {
    let paths: Vec<&str> = known.keys().map(String::as_str).collect();
    if paths.is_empty() || rng.chance(1, 3) {
        let collection = pick(rng, &[THINGS, THINGS, THINGS, REVISIONS, CLAIMS]);
        let (way, media) = pick(rng, &[("create", JSON), ("create from YAML", "application/yaml")]);
        let body = object(collection, new, &value(rng));
        return Write { way, method: Method::POST, path: format!("{collection}?fieldManager=test"), media, body };
    }
    let path = pick(rng, &paths);
    let (collection, name) = path.rsplit_once('/').unwrap();
    let whole = object(collection, name, &value(rng));
    let (way, media, body) = match rng.below(6) {
        0 => ("apply", "application/apply-patch+yaml", whole),
        1 => ("merge patch", "application/merge-patch+json", whole),
        2 => {
            let key = pick(rng, &LEAVES).replace('\\', "");
            let body = json!({"metadata": {"annotations": {"a": key}}}).to_string();
            ("strategic patch", "application/strategic-merge-patch+json", if rng.chance(1, 2) { body } else { whole })
        }
        _ => {
            // At the innermost map, so that the depths of the object and the patch add up.
            let mut at = "/spec".to_owned();
            while known[path].pointer(&at).is_some_and(|found| found.get("a").is_some()) {
                at.push_str("/a");
            }
            let (op, value) = (pick(rng, &["add", "replace", "copy"]), value(rng));
            let body = format!(r#"[{{"op":"{op}","from":"/spec","path":"{at}","value":{value}}}]"#);
            ("JSON patch", "application/json-patch+json", body)
        }
    };
    let force = if way == "apply" { "&force=true" } else { "" };
    Write { way, method: Method::PATCH, path: format!("{path}?fieldManager=test{force}"), media, body }
}

/// Lists all objects, by their paths.
async fn list(client: &Client) -> BTreeMap<String, Value> {
    let mut all = BTreeMap::new();
    for collection in [THINGS, REVISIONS, CLAIMS] {
        let list = answered(collection, async || client.get(collection).await).await.unwrap();
        for item in list["items"].as_array().unwrap() {
            all.insert(format!("{collection}/{}", item["metadata"]["name"].as_str().unwrap()), content(item.clone()));
        }
    }
    all
}

/// Items of a list may lack their type, and a write that changes nothing answers with an empty status where none is stored.
fn content(mut object: Value) -> Value {
    object
        .as_object_mut()
        .unwrap()
        .retain(|key, value| key != "apiVersion" && key != "kind" && (key != "status" || *value != json!({})));
    object
}

async fn define_things(server: &Server) {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "things.example.test"},
        "spec": {"group": "example.test", "scope": "Namespaced", "names": {"plural": "things", "kind": "Thing"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}});
    created(server, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).await;
    until(&admin(server), THINGS, |list| list["items"].is_array()).await;
}

/// Makes the writes, each after a dry run, and returns the objects as they were acknowledged.
async fn write_all(client: &Client, seed: u64) -> BTreeMap<String, Value> {
    let (mut rng, mut known) = (Rng::new(seed), BTreeMap::new());
    let (mut accepted, mut too_deep) = (BTreeSet::new(), 0);
    for step in 0..WRITES {
        let write = write(&mut rng, &format!("o{step}"), &known);
        let send = async |path: String| {
            let body = Some((write.media, write.body.clone().into()));
            client.request(write.method.clone(), &path, JSON, body).await.unwrap()
        };
        let (dry, real) = (send(format!("{}&dryRun=All", write.path)).await, send(write.path.clone()).await);
        let text = String::from_utf8_lossy(&real.body);
        assert!(!real.status.is_server_error(), "seed {seed}: {write:?}: {text}");
        assert_eq!(dry.status, real.status, "seed {seed}: the dry run differs: {write:?}: {text}");
        too_deep += usize::from(text.contains("nested more than 120 levels"));
        if real.status.is_success() {
            let object: Value = serde_json::from_str(&text).unwrap_or_else(|_| panic!("seed {seed}: {write:?}"));
            let mut path = write.path.split('?').next().unwrap().to_owned();
            if write.method == Method::POST {
                path = format!("{path}/o{step}");
            }
            known.insert(path, content(object));
            accepted.insert(write.way);
        }
    }
    assert!(accepted.len() == 6 && too_deep > 0, "seed {seed} covers too little: {accepted:?}, {too_deep} too deep");
    known
}

async fn assert_has(server: &Server, expected: &BTreeMap<String, Value>, place: &str) {
    let found = list(&admin(server)).await;
    assert!(found.keys().eq(expected.keys()), "{place}: {:?}", found.keys());
    for (path, object) in expected {
        assert!(found[path] == *object, "{place}: {path} is {}, not {object}", found[path]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn accepted_writes_survive_replication_restart_and_restore() {
    let seed = std::env::var("DHOW_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let [first, second, restored, file] = ["first", "second", "restored", "backup"].map(|name| dir.path().join(name));
    let leader = Server::start(config(&first, "m1", anywhere())).await.unwrap();
    let follower = join(&leader, &second, "m2", false).await.unwrap();
    define_things(&leader).await;
    let client = admin(&leader);
    let expected = write_all(&client, seed).await;
    until(&admin(&follower), THINGS, |list| list["items"].is_array()).await;
    assert_has(&follower, &expected, "on the follower").await;
    std::fs::write(&file, client.request(Method::GET, "/dhow/v1/backup", "*/*", None).await.unwrap().body).unwrap();

    let bind = follower.local_addr();
    follower.stop().await;
    let follower = start_patiently(config(&second, "m2", bind)).await.unwrap();
    assert_has(&follower, &expected, "after a restart").await;
    tokio::join!(leader.stop(), follower.stop());

    dhow_server::restore(&file, &restored, None).unwrap();
    let restored = start(&restored).await;
    assert_has(&restored, &expected, "after a restore").await;
    let client = admin(&restored);
    for collection in [THINGS, REVISIONS, CLAIMS] {
        let (code, answer) = request(&client, Method::DELETE, collection, None).await;
        assert_eq!(code, 200, "{answer}");
    }
    assert_has(&restored, &BTreeMap::new(), "after the deletion").await;
    restored.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reviews_have_a_small_body_limit() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let (client, path) = (admin(&server), "/apis/authentication.k8s.io/v1/selfsubjectreviews");
    for (padding, expected) in [(200 << 10, 201), (300 << 10, 413)] {
        let body = Some(("application/yaml", format!("kind: SelfSubjectReview\n#{}", "x".repeat(padding)).into()));
        assert_eq!(client.request(Method::POST, path, JSON, body).await.unwrap().status, expected);
    }
    server.stop().await;
}
