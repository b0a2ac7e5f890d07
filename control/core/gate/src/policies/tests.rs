//! Tests of admission policies. Each case has a policy, its binding and a ConfigMap to create.

use super::Policies;
use crate::access::user::User;
use crate::webhook::Consultation;
use crate::write::{self, By, Context, ServiceRanges};
use dhow_api::kinds::Kinds;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_state::{Expect, HistoryMax, Key, Op, State, Txn};
use dhow_types::Time;
use serde_json::json;
use std::sync::Arc;

struct Cluster {
    state: State,
    index: u64,
}

impl Cluster {
    fn new() -> Cluster {
        let mut cluster = Cluster { state: State::new(HistoryMax::default()), index: 0 };
        cluster.put("namespaces", "", json!({"metadata": {"name": "default", "labels": {"tier": "test"}}}));
        let limits = json!({"metadata": {"name": "limits", "labels": {"for": "policies"}}, "data": {"most": "1"}});
        cluster.put("configmaps", "default", limits);
        cluster
    }

    fn put(&mut self, resource: &str, namespace: &str, tree: Tree) {
        let key = Key::new(resource, namespace, meta::name(&tree));
        let op = Op::Put { key, value: tree.to_string().into(), expect: Expect::Any, expires: None };
        self.index += 1;
        self.state.apply(self.index, &Txn::one(op)).unwrap();
    }

    /// Binds a policy about new ConfigMaps that has these fields otherwise.
    fn bind(&mut self, ty: &str, name: &str, policy: &Tree, binding: &Tree) {
        let rule =
            json!({"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]});
        let mut spec = json!({"matchConstraints": {"resourceRules": [rule]}});
        policy.as_object().unwrap().iter().for_each(|(path, value)| meta::set(&mut spec, path, value.clone()));
        let mut bound = json!({"policyName": name, "validationActions": ["Deny"]});
        binding.as_object().unwrap().iter().for_each(|(path, value)| meta::set(&mut bound, path, value.clone()));
        let resource = |of: &str| format!("{ty}admissionpolic{of}.admissionregistration.k8s.io");
        self.put(&resource("ies"), "", json!({"metadata": {"name": name}, "spec": spec}));
        self.put(&resource("ybindings"), "", json!({"metadata": {"name": "b"}, "spec": bound}));
    }

    /// Gives the object as it would be stored, and the warnings.
    fn create(&self, resource: &str, tree: Tree) -> Result<(Tree, Vec<String>), ApiError> {
        self.consult(resource, tree).map(|(stored, consultation)| (stored, consultation.warnings()))
    }

    fn consult(&self, resource: &str, tree: Tree) -> Result<(Tree, Consultation), ApiError> {
        let policies = Arc::new(Policies::read(&self.state));
        let ann = User::authenticated("ann", ["system:masters".to_owned()]);
        let consultation =
            Consultation::new(Arc::default(), policies, Kinds::built_in().clone(), User::system("apiserver"));
        let ctx = Context {
            view: &self.state,
            now: Time::parse("2026-01-01T12:00:00Z").unwrap(),
            seed: 7,
            services: ServiceRanges::parse("10.43.0.0/16").unwrap(),
            dry_run: false,
            by: By::Client("test"),
            user: Some(&ann),
            webhooks: Some(&consultation),
            conversions: &Default::default(),
        };
        let kind = Kinds::built_in().by_group_resource(resource).unwrap();
        let namespace = if kind.namespaced() { "default" } else { "" };
        let plan = write::create(&ctx, kind, namespace, tree)?;
        let stored = serde_json::from_slice(plan.txn.unwrap().ops[0].value().unwrap()).unwrap();
        Ok((stored, consultation))
    }
}

fn config_map() -> Tree {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "new", "labels": {"a": "b"}},
        "data": {"x": "1", "y": "2"}})
}

#[test]
fn bound_policies_refuse_warn_or_let_pass() {
    let never = json!({"validations": [{"expression": "false", "message": "no"}]});
    let with = |mut policy: Tree, path: &str, value: Tree| {
        policy[path] = value;
        policy
    };
    let denied = |why: &str| Err(format!("ValidatingAdmissionPolicy 'p' with binding 'b' denied request: {why}"));
    let passes = || Ok(String::new());
    let rule = |names: Tree| json!([{"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"], "resourceNames": names}]);
    let limited = json!({
        "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
        "validations": [{"expression": "object.data.size() <= int(params.data.most)", "message": "too much"}]});
    let missing = |action: &str| json!({"paramRef": {"name": "none", "parameterNotFoundAction": action}});
    let none = json!({});
    for (what, policy, binding, expected) in [
        ("a plain policy", never.clone(), none.clone(), denied("no")),
        ("it is bound to others", never.clone(), json!({"policyName": "other"}), passes()),
        (
            "only a warning",
            never.clone(),
            json!({"validationActions": ["Warn"]}),
            Ok("Validation failed for ValidatingAdmissionPolicy 'p' with binding 'b': no".to_owned()),
        ),
        (
            "another operation",
            with(
                never.clone(),
                "matchConstraints.resourceRules",
                json!([{"operations": ["DELETE"],
            "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}]),
            ),
            none.clone(),
            passes(),
        ),
        (
            "an excluded name",
            with(never.clone(), "matchConstraints.excludeResourceRules", rule(json!(["new"]))),
            none.clone(),
            passes(),
        ),
        (
            "another excluded name",
            with(never.clone(), "matchConstraints.excludeResourceRules", rule(json!(["old"]))),
            none.clone(),
            denied("no"),
        ),
        (
            "another namespace",
            never.clone(),
            json!({"matchResources.namespaceSelector": {"matchLabels": {"tier": "live"}}}),
            passes(),
        ),
        (
            "this namespace",
            never.clone(),
            json!({"matchResources.namespaceSelector": {"matchLabels": {"tier": "test"}}}),
            denied("no"),
        ),
        (
            "other objects",
            with(never.clone(), "matchConstraints.objectSelector", json!({"matchLabels": {"a": "c"}})),
            none.clone(),
            passes(),
        ),
        (
            "a condition",
            with(
                never.clone(),
                "matchConditions",
                json!([{"name": "c",
            "expression": "request.userInfo.username != 'ann' || namespaceObject.metadata.labels.tier != 'test'"}]),
            ),
            none.clone(),
            passes(),
        ),
        (
            "a parameter",
            limited.clone(),
            json!({"paramRef": {"name": "limits", "parameterNotFoundAction": "Deny"}}),
            denied("too much"),
        ),
        (
            "selected parameters",
            limited.clone(),
            json!({"paramRef": {"selector": {"matchLabels": {"for": "policies"}},
            "parameterNotFoundAction": "Deny"}}),
            denied("too much"),
        ),
        (
            "no parameter",
            limited.clone(),
            missing("Deny"),
            denied(
                "failed to configure binding: no params found for policy binding with `Deny` parameterNotFoundAction",
            ),
        ),
        ("no parameter, which is fine", limited.clone(), missing("Allow"), passes()),
        (
            "a fault",
            json!({"validations": [{"expression": "object.data.z == '1'"}]}),
            none.clone(),
            denied("expression 'object.data.z == '1'' resulted in error: no such key: z"),
        ),
        (
            "a fault that is ignored",
            json!({"validations": [{"expression": "object.data.z == '1'"}],
            "failurePolicy": "Ignore"}),
            none.clone(),
            passes(),
        ),
        (
            "leave of the user",
            json!({"validations": [{"message": "may not",
            "expression": "!authorizer.group('apps').resource('deployments').check('delete').allowed()"}]}),
            none.clone(),
            denied("may not"),
        ),
    ] {
        let mut cluster = Cluster::new();
        cluster.bind("validating", "p", &policy, &binding);
        let found = cluster.create("configmaps", config_map()).map(|(_, warnings)| warnings.concat());
        let found = found.map_err(|error| error.message.replace("configmaps \"new\" is forbidden: ", ""));
        assert_eq!(found, expected, "{what}");
    }
}

#[test]
fn the_audit_log_hears_of_all_failures() {
    let mut cluster = Cluster::new();
    let never = |message: &str| json!({"expression": "false", "message": message});
    let policy = json!({"validations": [never("one"), never("two")]});
    cluster.bind("validating", "p", &policy, &json!({"validationActions": ["Audit"]}));
    let annotations = cluster.consult("configmaps", config_map()).unwrap().1.annotations();
    let [(key, failures)] = &annotations[..] else { panic!("{annotations:?}") };
    assert_eq!(key, "validation.policy.admission.k8s.io/validation_failure");
    let failures: Tree = serde_json::from_str(failures).unwrap();
    assert_eq!((&failures[0]["message"], &failures[1]["message"]), (&json!("one"), &json!("two")));
}

#[test]
fn a_refusal_has_the_code_of_its_reason() {
    for (reason, code) in [("", 422), ("Forbidden", 403), ("RequestEntityTooLarge", 413)] {
        let mut cluster = Cluster::new();
        let policy = json!({"validations": [{"expression": "false", "reason": reason}]});
        cluster.bind("validating", "p", &policy, &json!({}));
        assert_eq!(cluster.create("configmaps", config_map()).unwrap_err().code, code, "{reason}");
    }
}

#[test]
fn policies_change_objects_one_after_the_other() {
    let apply = |text: &str| json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": text}});
    let patch = |text: &str| json!({"patchType": "JSONPatch", "jsonPatch": {"expression": text}});
    let labels = "Object{metadata: Object.metadata{labels: {'c': object.metadata.labels.a}}}";
    for (mutations, expected) in [
        (vec![apply(labels)], Ok(json!({"a": "b", "c": "b"}))),
        (
            vec![patch("[JSONPatch{op: 'replace', path: '/metadata/labels/a', value: 'z'}]"), apply(labels)],
            Ok(json!({"a": "z", "c": "z"})),
        ),
        (
            vec![patch(
                "[JSONPatch{op: 'test', path: '/metadata/labels/a', value: 'z'},
            JSONPatch{op: 'remove', path: '/metadata/labels/a'}]",
            )],
            Ok(json!({"a": "b"})),
        ),
        (vec![patch("[JSONPatch{op: 'replace', path: '/metadata/name', value: 'z'}]")], Ok(json!({"a": "b"}))),
        (
            vec![patch("[JSONPatch{op: 'replace', path: '/kind', value: 'z'}]")],
            Err("the patch changes the object's identity: `kind` may not change"),
        ),
        (
            vec![apply("Object{metadata: Object.metadata{ownerReferences: object.nothing}}")],
            Err("resulted in error: no such key: nothing"),
        ),
    ] {
        let mut cluster = Cluster::new();
        cluster.bind("mutating", "p", &json!({"mutations": mutations}), &json!({}));
        match (cluster.create("configmaps", config_map()), expected) {
            (Ok((object, _)), Ok(labels)) => assert_eq!(object["metadata"]["labels"], labels, "{mutations:?}"),
            (Err(error), Err(why)) => assert!(error.message.contains(why), "{}", error.message),
            (found, expected) => panic!("{mutations:?}: {found:?}, not {expected:?}"),
        }
    }
}

#[test]
fn who_looks_again_sees_what_others_have_changed_since() {
    let mut cluster = Cluster::new();
    let patch = |text: &str, again: &str| json!({"mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": text}}], "reinvocationPolicy": again});
    let copy =
        "has(object.metadata.labels.late) ? [JSONPatch{op: 'add', path: '/metadata/labels/seen', value: 'yes'}] : []";
    cluster.bind("mutating", "a", &patch(copy, "IfNeeded"), &json!({}));
    let late = "[JSONPatch{op: 'add', path: '/metadata/labels/late', value: 'yes'}]";
    let binding = json!({"metadata": {"name": "c"}, "spec": {"policyName": "z"}});
    cluster.put("mutatingadmissionpolicybindings.admissionregistration.k8s.io", "", binding);
    let rule = json!({"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"]});
    let mut spec = patch(late, "Never");
    spec["matchConstraints"] = json!({"resourceRules": [rule]});
    cluster.put(
        "mutatingadmissionpolicies.admissionregistration.k8s.io",
        "",
        json!({"metadata": {"name": "z"}, "spec": spec}),
    );
    let (object, _) = cluster.create("configmaps", config_map()).unwrap();
    assert_eq!(object["metadata"]["labels"], json!({"a": "b", "late": "yes", "seen": "yes"}));
}

fn policy(validation: &Tree) -> Tree {
    let rule =
        json!({"operations": ["CREATE"], "apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"]});
    json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingAdmissionPolicy", "metadata": {"name": "p"},
        "spec": {"matchConstraints": {"resourceRules": [rule]}, "validations": [validation]}})
}

#[test]
fn expressions_are_checked_when_they_are_written() {
    const POLICIES: &str = "validatingadmissionpolicies.admissionregistration.k8s.io";
    let cluster = Cluster::new();
    let refused = cluster.create(POLICIES, policy(&json!({"expression": "object.spec.replicas + 1"}))).unwrap_err();
    assert_eq!(refused.code, 422);
    let valid = json!({"expression": "object.spec.replicas < 5"});
    let (stored, _) = cluster.create(POLICIES, policy(&valid)).unwrap();
    assert_eq!(stored["status"], json!({"observedGeneration": 1, "typeChecking": {}}));
    let (stored, _) = cluster.create(POLICIES, policy(&json!({"expression": "object.spec.copies < 5"}))).unwrap();
    let warning = &stored["status"]["typeChecking"]["expressionWarnings"][0];
    assert_eq!(warning["fieldRef"], "spec.validations[0].expression");
    let text = warning["warning"].as_str().unwrap();
    assert!(text.starts_with("apps/v1, Kind=Deployment: ") && text.contains("undefined field 'copies'"), "{text}");
}

#[test]
fn a_policy_judges_a_new_object_before_its_resource_version_is_refused() {
    let mut cluster = Cluster::new();
    let mut map = config_map();
    meta::set_resource_version(&mut map, "7");
    assert_eq!(cluster.create("configmaps", map.clone()).unwrap_err().code, 500);
    cluster.bind("validating", "p", &json!({"validations": [{"expression": "false"}]}), &json!({}));
    assert_eq!(cluster.create("configmaps", map).unwrap_err().code, 422);
}
