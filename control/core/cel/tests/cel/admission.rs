//! Tests of match conditions and admission policies.

use dhow_api::Tree;
use dhow_api::field::Path;
use dhow_cel::admission::{Change, Conditions, Denial, Input, Params, Policy};
use dhow_cel::{Authorizer, Decision, Question};
use serde_json::json;

/// Lets anybody read, and nobody else do anything.
struct Readers;

impl Authorizer for Readers {
    fn decide(&self, question: &Question) -> Decision {
        Decision { allowed: question.verb == "get", reason: String::new(), error: None }
    }
}

/// Asks about the creation of a Deployment by Ann.
fn with_input<T>(params: &Tree, ask: impl FnOnce(&Input<'_>) -> T) -> T {
    let object = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "labels": {"a": "b"}},
        "spec": {"replicas": 7}});
    let request = json!({"operation": "CREATE", "name": "web", "namespace": "shop", "subResource": "",
        "resource": {"group": "apps", "version": "v1", "resource": "deployments"},
        "userInfo": {"username": "ann", "groups": ["staff"]}});
    let namespace = json!({"metadata": {"name": "shop", "labels": {"tier": "test"}}});
    ask(&Input {
        object: &object,
        old: &Tree::Null,
        request: &request,
        namespace: &namespace,
        params,
        authorizer: &Readers,
    })
}

fn conditions(expressions: &[&str]) -> Vec<Tree> {
    let named = expressions.iter().enumerate().map(|(i, text)| json!({"name": format!("c{i}"), "expression": *text}));
    named.collect()
}

#[test]
fn conditions_hold_together() {
    for (expressions, holds) in [
        (&[][..], Ok(true)),
        (&["request.userInfo.username == 'ann'", "object.spec.replicas > 5"], Ok(true)),
        (&["request.operation == 'CREATE'", "'admins' in request.userInfo.groups"], Ok(false)),
        (&["oldObject == null"], Ok(true)),
        (&["namespaceObject.metadata.labels.tier == 'test'"], Ok(true)),
        (&["authorizer.group('apps').resource('deployments').check('get').allowed()"], Ok(true)),
        (&["authorizer.requestResource.check('delete').allowed()"], Ok(false)),
        // What is false settles it, whatever else is wrong.
        (&["object.spec.missing == 1", "false"], Ok(false)),
        (
            &["object.spec.missing == 1"],
            Err("expression 'object.spec.missing == 1' resulted in error: no such key: missing"),
        ),
    ] {
        let compiled = Conditions::compile(&conditions(expressions));
        assert_eq!(
            with_input(&Tree::Null, |input| compiled.hold(input)),
            holds.map_err(str::to_owned),
            "{expressions:?}"
        );
    }
}

#[test]
fn faults_of_conditions_name_their_place() {
    let faults = |expression, params| {
        let found = Conditions::check(&Path::root("matchConditions"), &conditions(&[expression]), params);
        found.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
    };
    assert_eq!(faults("params.a == 1", Params::Named), "");
    assert!(faults("params.a == 1", Params::Absent).contains("undeclared reference to 'params'"));
    let text = faults("'a'", Params::Absent);
    assert_eq!(text, r#"matchConditions[0].expression: Invalid value: "'a'": must evaluate to bool but got string"#);
    let text = faults("request.userinfo == null", Params::Absent);
    assert!(text.contains("undefined field 'userinfo'"), "{text}");
}

fn policy(spec: Tree) -> Tree {
    json!({"metadata": {"name": "p"}, "spec": spec})
}

#[test]
fn policies_refuse_and_say_why() {
    let spec = json!({
        "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
        "variables": [
            {"name": "most", "expression": "int(params.data.most)"},
            {"name": "over", "expression": "object.spec.replicas - variables.most"}],
        "validations": [
            {"expression": "variables.over <= 0", "messageExpression": "string(variables.over) + ' too many'"},
            {"expression": "object.metadata.name != 'web'", "message": "not that name", "reason": "Forbidden"},
            {"expression": "has(object.metadata.labels)"},
            {"expression": "object.spec.replicas == 1"}],
        "auditAnnotations": [
            {"key": "replicas", "valueExpression": "string(object.spec.replicas)"},
            {"key": "none", "valueExpression": "null"}]});
    let review = |spec: &Tree, most: &str| {
        let compiled = Policy::compile(&policy(spec.clone()));
        with_input(&json!({"data": {"most": most}}), |input| compiled.review(input))
    };
    assert_eq!(Policy::check(&policy(spec.clone())), []);
    let found = review(&spec, "5");
    let denial =
        |index, message: &str, reason: &str| Denial { index, message: message.to_owned(), reason: reason.to_owned() };
    let expected = [
        denial(0, "2 too many", ""),
        denial(1, "not that name", "Forbidden"),
        denial(3, "failed expression: object.spec.replicas == 1", ""),
    ];
    assert_eq!(found.denials, expected);
    assert_eq!(found.annotations, [("replicas".to_owned(), "7".to_owned())]);
    // A variable without a value counts as a failure, unless failures are ignored.
    let wrong = review(&spec, "x").denials;
    assert_eq!(wrong.len(), 3);
    assert!(wrong[0].message.contains("resulted in error"), "{wrong:?}");
    let mut lenient = spec;
    lenient["failurePolicy"] = "Ignore".into();
    assert_eq!(review(&lenient, "x").denials.len(), 2);
    lenient["matchConditions"] = json!([{"name": "never", "expression": "false"}]);
    assert_eq!(review(&lenient, "5").denials, []);
}

#[test]
fn faults_of_policies_name_their_place() {
    let spec = json!({
        "variables": [{"name": "a", "expression": "variables.b"}, {"name": "b", "expression": "1"}],
        "validations": [{"expression": "variables.b", "messageExpression": "authorizer == null ? 'a' : 'b'"}],
        "auditAnnotations": [{"key": "a", "valueExpression": "1"}],
        "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": "Object{}"}}]});
    let faults = Policy::check(&policy(spec));
    let paths: Vec<&str> = faults.iter().map(|fault| fault.path.as_str()).collect();
    let expected = [
        "spec.variables[0].expression",
        "spec.validations[0].expression",
        "spec.validations[0].messageExpression",
        "spec.auditAnnotations[0].valueExpression",
        "spec.mutations[0].jsonPatch.expression",
    ];
    assert_eq!(paths, expected, "{faults:?}");
}

#[test]
fn mutations_build_configurations_and_patches() {
    let spec = json!({"mutations": [
        {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression":
            "Object{metadata: Object.metadata{labels: {'c': object.metadata.name}}, spec: Object.spec{replicas: 3}}"}},
        {"patchType": "JSONPatch", "jsonPatch": {"expression":
            "[JSONPatch{op: 'add', path: '/metadata/labels/' + jsonpatch.escapeKey('a/b'), value: 'c'},
              JSONPatch{op: 'remove', path: '/spec/replicas'}]"}},
        {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": "Object{spec: Object.other{replicas: 3}}"}}]});
    assert_eq!(Policy::check(&policy(spec.clone())), []);
    let compiled = Policy::compile(&policy(spec));
    with_input(&Tree::Null, |input| {
        let config = json!({"metadata": {"labels": {"c": "web"}}, "spec": {"replicas": 3}});
        assert_eq!(compiled.mutation(0, input), Ok(Change::Apply(config)));
        let operations = json!([{"op": "add", "path": "/metadata/labels/a~1b", "value": "c"}, {"op": "remove", "path": "/spec/replicas"}]);
        assert_eq!(compiled.mutation(1, input), Ok(Change::Patch(operations)));
        assert!(compiled.mutation(2, input).is_err_and(|why| why.contains("unexpected type name")));
    });
}
