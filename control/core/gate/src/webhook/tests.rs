//! Tests of webhook selection, requests and responses. Plain functions stand in for the HTTP calls.

use super::*;
use crate::access::user::User;
use crate::dynamic_admission::review::admission_review;
use crate::options::DeleteOptions;
use crate::request::{Query, RequestInfo, Target};
use crate::write::{self, By, Context, Name, Part, Plan, Reply, ServiceRanges};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dhow_api::kinds::{Kinds, Subresource};
use dhow_api::meta;
use dhow_api::status::ApiError;
use dhow_state::{Expect, HistoryMax, Key, Object, Op, State, Txn};
use dhow_types::{Rng, Time};
use serde_json::json;
use std::sync::Arc;

struct Cluster {
    state: State,
    index: u64,
    dry_run: bool,
}

/// What a test's webhook is asked, and what it answers: a `response` without its UID, or why there is none.
type Hook<'h> = &'h mut dyn FnMut(&str, &Tree) -> Result<Tree, String>;

impl Cluster {
    /// A cluster with a configuration of each kind, whose webhooks have these fields and are otherwise asked about everything.
    fn new(mutating: &[Tree], validating: &[Tree]) -> Cluster {
        let mut cluster = Cluster { state: State::new(HistoryMax::default()), index: 0, dry_run: false };
        let labels = json!({"team": "a", "kubernetes.io/metadata.name": "default"});
        cluster.put("namespaces", "", json!({"metadata": {"name": "default", "labels": labels}}));
        for (resource, webhooks) in CONFIGURATIONS.into_iter().zip([mutating, validating]) {
            let webhooks: Vec<Tree> = webhooks.iter().map(webhook).collect();
            cluster.put(resource, "", json!({"metadata": {"name": "hooks"}, "webhooks": webhooks}));
        }
        cluster
    }

    fn put(&mut self, resource: &str, namespace: &str, tree: Tree) {
        let key = Key::new(resource, namespace, meta::name(&tree));
        let op = Op::Put { key, value: tree.to_string().into(), expect: Expect::Any, expires: None };
        self.index += 1;
        self.state.apply(self.index, &Txn::one(op)).unwrap();
    }

    /// Plans as the server does: a plan that needs an answer is made again with it.
    fn write(
        &mut self,
        mut plan: impl FnMut(&Context<'_>) -> Result<Plan, ApiError>,
        hook: Hook<'_>,
    ) -> Result<Tree, ApiError> {
        let webhooks = Arc::new(Webhooks::read(&self.state));
        let consultation = Consultation::new(
            webhooks.clone(),
            Default::default(),
            Kinds::built_in().clone(),
            User::system("apiserver"),
        );
        let mut rng = Rng::new(1);
        let plan = loop {
            let context = Context {
                view: &self.state,
                now: Time::parse("2026-01-01T12:00:00Z").unwrap(),
                seed: 7,
                services: ServiceRanges::parse("10.43.0.0/16").unwrap(),
                dry_run: self.dry_run,
                by: By::Client("test"),
                user: None,
                webhooks: Some(&consultation),
                conversions: &Default::default(),
            };
            let planned = plan(&context);
            let Some(question) = consultation.take_open() else { break planned? };
            let verdict = self.ask((&webhooks, &consultation.kinds), &question, &mut rng, hook)?;
            consultation.answer(*question, verdict);
        };
        if let Some(txn) = plan.txn {
            self.index += 1;
            let stored: Option<Arc<Object>> = self.state.apply(self.index, &txn).unwrap().objects.into_iter().next();
            if let Reply::Stored | Reply::StoredScale = plan.reply {
                return Ok(stored.unwrap().tree());
            }
        }
        match plan.reply {
            Reply::Object(object) => Ok(object.tree()),
            Reply::Tree(tree) => Ok(tree),
            _ => Ok(Tree::Null),
        }
    }

    fn ask(
        &self,
        (webhooks, kinds): (&Webhooks, &Kinds),
        question: &Question,
        rng: &mut Rng,
        hook: Hook<'_>,
    ) -> Result<Verdict, ApiError> {
        let mut reply = |call: &Call<'_>| {
            let mut response = hook(&call.webhook.name, &call.body["request"])?;
            meta::set_default(&mut response, "uid", call.body["request"]["uid"].clone());
            Ok(json!({"apiVersion": call.body["apiVersion"], "kind": "AdmissionReview", "response": response}))
        };
        let conversions = Default::default();
        if question.phase == Phase::Validate {
            let mut validation = Validation::default();
            for call in Validation::calls(webhooks, kinds, question, &self.state, &conversions, rng)? {
                validation.answered(&call, reply(&call))?;
            }
            return Ok(validation.end());
        }
        let mut mutation = Mutation::new(webhooks, kinds, &conversions, question);
        while let Some(call) = mutation.next(&self.state, rng)? {
            mutation.answered(&call, reply(&call))?;
        }
        Ok(mutation.end())
    }

    fn create(&mut self, resource: &str, tree: Tree, hook: Hook<'_>) -> Result<Tree, ApiError> {
        let kind = Kinds::built_in().by_group_resource(resource).unwrap();
        self.write(|ctx| write::create(ctx, kind, "default", tree.clone()), hook)
    }
}

fn webhook(fields: &Tree) -> Tree {
    let mut webhook = json!({
        "name": "all.example.com",
        "rules": [{"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*/*"]}],
        "admissionReviewVersions": ["v1"],
    });
    for (key, value) in fields.as_object().unwrap() {
        webhook[key] = value.clone();
    }
    webhook
}

fn config_map() -> Tree {
    json!({"metadata": {"name": "c", "labels": {"app": "x"}}, "data": {"a": "1"}})
}

fn patch(ops: Tree) -> Result<Tree, String> {
    Ok(json!({"allowed": true, "patchType": "JSONPatch", "patch": STANDARD.encode(ops.to_string())}))
}

fn allow() -> Result<Tree, String> {
    Ok(json!({"allowed": true}))
}

#[test]
fn rules_and_selectors_say_who_is_called() {
    let rule = |operations: &str, group: &str, version: &str, resource: &str, scope: &str| {
        json!({"rules": [{"operations": [operations], "apiGroups": [group], "apiVersions": [version],
            "resources": [resource], "scope": scope}]})
    };
    let selector = |field: &str, key: &str, value: &str| json!({field: {"matchLabels": {key: value}}});
    let condition =
        |text: &str| json!({"failurePolicy": "Ignore", "matchConditions": [{"name": "c", "expression": text}]});
    let exact = |mut webhook: Tree| {
        webhook["matchPolicy"] = "Exact".into();
        webhook
    };
    for (fields, of_maps, of_events) in [
        (json!({}), true, true),
        (rule("CREATE", "", "v1", "configmaps", "*"), true, false),
        (rule("UPDATE", "", "v1", "configmaps", "*"), false, false),
        (rule("CREATE", "", "v1", "configmaps/*", "*"), true, false),
        (rule("CREATE", "", "v1", "configmaps/status", "*"), false, false),
        (rule("*", "*", "v2", "*", "*"), false, false),
        (rule("*", "*", "*", "*", "Cluster"), false, false),
        (rule("*", "*", "*", "*", "Namespaced"), true, true),
        // The same objects under another name.
        (rule("*", "events.k8s.io", "v1", "events", "*"), false, true),
        (exact(rule("*", "events.k8s.io", "v1", "events", "*")), false, false),
        (exact(rule("*", "", "v1", "events", "*")), false, true),
        (selector("objectSelector", "app", "x"), true, false),
        (selector("objectSelector", "app", "y"), false, false),
        (selector("namespaceSelector", "team", "a"), true, true),
        (selector("namespaceSelector", "team", "b"), false, false),
        (condition("object.metadata.name == 'c' && request.operation == 'CREATE'"), true, false),
        // It cannot be told, which is ignored.
        (condition("object.data.none == 'c'"), false, false),
    ] {
        for (resource, tree, want) in [
            ("configmaps", config_map(), of_maps),
            ("events", json!({"metadata": {"name": "e"}, "involvedObject": {"namespace": "default"}}), of_events),
        ] {
            let mut called = false;
            let mut cluster = Cluster::new(&[], std::slice::from_ref(&fields));
            let created = cluster.create(resource, tree, &mut |_, _| {
                called = true;
                allow()
            });
            created.unwrap();
            assert_eq!(called, want, "{resource}: {fields}");
        }
    }
}

#[test]
fn a_webhook_sees_the_objects_in_the_version_that_its_rules_name() {
    let rules = json!([{"operations": ["*"], "apiGroups": ["events.k8s.io"], "apiVersions": ["v1"],
        "resources": ["events"]}]);
    let mut cluster = Cluster::new(&[json!({"rules": rules})], &[]);
    let event = json!({"metadata": {"name": "e"}, "involvedObject": {"namespace": "default", "name": "p"}});
    let stored = cluster.create("events", event, &mut |_, request| {
        assert_eq!(request["kind"], json!({"group": "events.k8s.io", "version": "v1", "kind": "Event"}));
        assert_eq!(request["requestKind"], json!({"group": "", "version": "v1", "kind": "Event"}));
        assert_eq!(request["object"]["regarding"]["name"], "p");
        patch(json!([{"op": "add", "path": "/note", "value": "hello"}]))
    });
    let stored = stored.unwrap();
    assert_eq!((stored["message"].as_str(), stored["apiVersion"].as_str()), (Some("hello"), Some("v1")));
}

#[test]
fn what_a_webhook_makes_of_an_object_is_defaulted_checked_and_stored() {
    let mut cluster = Cluster::new(&[json!({})], &[json!({"name": "check.example.com"})]);
    let pod = json!({"metadata": {"generateName": "p-"}, "spec": {"containers": [{"name": "a", "image": "a:1"}]}});
    let sidecar = json!([{"op": "add", "path": "/spec/containers/-", "value": {"name": "b", "image": "b"}}]);
    let mut seen = Vec::new();
    let stored = cluster.create("pods", pod.clone(), &mut |name, request| {
        seen.push((name.to_owned(), meta::uid(&request["object"]).is_empty(), meta::text(request, "name").is_empty()));
        if name == "check.example.com" {
            assert_eq!(request["object"]["spec"]["containers"][1]["imagePullPolicy"], "Always");
            return allow();
        }
        patch(sidecar.clone())
    });
    let stored = stored.unwrap();
    assert_eq!(stored["spec"]["containers"][1]["terminationMessagePath"], "/dev/termination-log");
    assert!(meta::name(&stored).starts_with("p-") && !meta::uid(&stored).is_empty());
    // The UID and the name are chosen in between.
    assert_eq!(seen, [("all.example.com".to_owned(), true, true), ("check.example.com".to_owned(), false, false)]);
    let bad = json!([{"op": "replace", "path": "/spec/containers/0/name", "value": "A B"}]);
    let refused = cluster.create("pods", pod, &mut |_, _| patch(bad.clone())).unwrap_err();
    assert_eq!(refused.code, 422, "{refused}");
}

#[test]
fn refusals_read_as_from_kubernetes() {
    let mut cluster = Cluster::new(&[], &[json!({})]);
    for (response, code, message) in [
        (json!({}), 400, "admission webhook \"all.example.com\" denied the request without explanation"),
        (
            json!({"status": {"message": "no", "code": 403, "reason": "Forbidden"}}),
            403,
            "admission webhook \"all.example.com\" denied the request: no",
        ),
        (
            json!({"status": {"reason": "Odd", "code": 200}}),
            400,
            "admission webhook \"all.example.com\" denied the request: Odd",
        ),
    ] {
        let error = cluster.create("configmaps", config_map(), &mut |_, _| Ok(response.clone())).unwrap_err();
        assert_eq!((error.code, error.message.as_str()), (code, message));
    }
}

/// Whatever a webhook does wrong, its policy says what follows.
#[test]
fn a_failure_counts_as_the_policy_says() {
    let patch_of = |ops: Tree| patch(ops).unwrap();
    for (answer, why) in [
        (Err("failed to call webhook: gone".to_owned()), "failed to call webhook: gone"),
        (Ok(json!({"uid": "other", "allowed": true})), "expected response.uid="),
        (Ok(json!({"allowed": "yes"})), "response.allowed"),
        (Ok(json!({"allowed": true, "patch": "e30="})), "response.patch but not response.patchType"),
        (Ok(json!({"allowed": true, "patch": "?", "patchType": "JSONPatch"})), "undecodable patch"),
        (Ok(patch_of(json!([{"op": "remove", "path": "/nothing"}]))), "the patch cannot be applied"),
        (Ok(patch_of(json!([{"op": "add", "path": "/data", "value": 5}]))), "the patch cannot be applied"),
        (Ok(patch_of(json!([{"op": "replace", "path": "/kind", "value": "Secret"}]))), "`kind` may not change"),
        (
            Ok(patch_of(json!([{"op": "replace", "path": "/metadata/namespace", "value": "b"}]))),
            "`metadata.namespace` may not change",
        ),
    ] {
        for policy in ["Fail", "Ignore"] {
            let mut cluster = Cluster::new(&[json!({"failurePolicy": policy})], &[]);
            let created = cluster.create("configmaps", config_map(), &mut |_, _| answer.clone());
            match created {
                Ok(stored) => assert_eq!((policy, &stored["data"]), ("Ignore", &config_map()["data"])),
                Err(error) => {
                    assert_eq!((policy, error.code), ("Fail", 500));
                    assert!(error.message.contains("failed calling webhook \"all.example.com\""), "{error}");
                    assert!(error.message.contains(why), "{error}");
                }
            }
        }
    }
}

#[test]
fn who_wants_to_look_again_does_so_once() {
    let name = |name: &str, policy: &str| json!({"name": name, "reinvocationPolicy": policy});
    let webhooks = [name("one", "IfNeeded"), name("two", "Never"), name("three", "IfNeeded")];
    let mut cluster = Cluster::new(&webhooks, &[]);
    let mut calls = Vec::new();
    let stored = cluster.create("configmaps", config_map(), &mut |name, request| {
        calls.push(name.to_owned());
        let count = meta::map(&request["object"], "data").unwrap().len();
        patch(json!([{"op": "add", "path": format!("/data/{name}-{count}"), "value": ""}]))
    });
    assert_eq!(calls, ["one", "two", "three", "one"]);
    assert_eq!(meta::map(&stored.unwrap(), "data").unwrap().len(), 5);
}

#[test]
fn all_operations_are_asked_about() {
    let mut cluster = Cluster::new(&[], &[json!({})]);
    let deployment = json!({"metadata": {"name": "d"}, "spec": {
        "selector": {"matchLabels": {"a": "b"}},
        "template": {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "a", "image": "a"}]}},
    }});
    let kind = Kinds::built_in().by_group_resource("deployments.apps").unwrap();
    let name = Name { namespace: "default", name: "d" };
    let mut seen = Vec::new();
    let mut hook = |_: &str, request: &Tree| {
        let has = |field: &str| !request[field].is_null();
        let below = meta::text(request, "subResource");
        let kind = meta::text(request, "kind.kind");
        seen.push(format!(
            "{} {kind} {below} {} {}",
            meta::text(request, "operation"),
            has("object"),
            has("oldObject")
        ));
        allow()
    };
    let live = cluster.create("deployments.apps", deployment, &mut hook).unwrap();
    let mut status = live.clone();
    status["status"] = json!({"replicas": 1});
    cluster.write(|ctx| write::update_part(ctx, kind, name, status.clone(), Part::Status), &mut hook).unwrap();
    let scale = json!({"metadata": {"name": "d"}, "spec": {"replicas": 3}});
    cluster.write(|ctx| write::update_scale(ctx, kind, name, &scale), &mut hook).unwrap();
    let options = DeleteOptions::default();
    cluster.write(|ctx| write::delete(ctx, kind, name, &options), &mut hook).unwrap();
    assert_eq!(
        seen,
        [
            "CREATE Deployment  true false",
            "UPDATE Deployment status true true",
            "UPDATE Scale scale true true",
            "DELETE Deployment  false true"
        ]
    );
}

#[test]
fn connections_are_described_by_their_options() {
    let (path, query) = ("/api/v1/namespaces/default/pods/p/exec", "command=ls&command=-l&stdin=true&container=a");
    let query = Query::parse(query);
    let Target::Resource(target) = RequestInfo::parse("POST", path, &query).target else { panic!("a resource") };
    let pods = Kinds::built_in().by_group_resource("pods").unwrap();
    let request = Request::connect(&User::authenticated("jane", []), pods, &target, Subresource::Exec, &query);
    assert_eq!(
        request.object,
        json!({"kind": "PodExecOptions", "apiVersion": "v1", "stdin": true, "container": "a", "command": ["ls", "-l"]})
    );
    let asked = admission_review(&request, pods, &Default::default(), "v1", "u").unwrap();
    assert_eq!((&asked["request"]["operation"], &asked["request"]["subResource"]), (&json!("CONNECT"), &json!("exec")));
}

#[test]
fn webhooks_have_no_say_about_webhooks() {
    let mut cluster = Cluster::new(&[json!({})], &[json!({})]);
    let configuration = json!({"metadata": {"name": "x"}, "webhooks": []});
    let created = cluster.create(CONFIGURATIONS[1], configuration, &mut |_, _| Err("called".to_owned()));
    created.unwrap();
}
