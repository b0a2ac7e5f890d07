//! Tests of CustomResourceDefinitions and custom objects.

use super::*;

/// A definition of Widgets with most of what one can say.
fn widgets() -> Tree {
    json!({
        "metadata": {"name": "widgets.example.com"},
        "spec": {
            "group": "example.com", "scope": "Namespaced",
            "names": {"plural": "widgets", "kind": "Widget", "shortNames": ["wd"]},
            "versions": [
                {
                    "name": "v1", "served": true, "storage": true,
                    "subresources": {
                        "status": {},
                        "scale": {
                            "specReplicasPath": ".spec.count", "statusReplicasPath": ".status.count",
                            "labelSelectorPath": ".status.selector",
                        },
                    },
                    "selectableFields": [{"jsonPath": ".spec.color"}],
                    "schema": {"openAPIV3Schema": {"type": "object", "properties": {
                        "spec": {"type": "object", "required": ["color"], "properties": {
                            "color": {"type": "string", "enum": ["red", "blue"]},
                            "count": {"type": "integer", "minimum": 0},
                            "size": {"type": "string", "default": "m"},
                            "port": {"x-kubernetes-int-or-string": true},
                            "any": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
                            "parts": {
                                "type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
                                "items": {"type": "object", "required": ["name"], "properties": {
                                    "name": {"type": "string"}, "value": {"type": "string"},
                                }},
                            },
                        }},
                        "status": {"type": "object", "properties": {
                            "count": {"type": "integer"}, "selector": {"type": "string"}, "phase": {"type": "string"},
                        }},
                    }}},
                },
                {
                    "name": "v1beta1", "served": true, "storage": false,
                    "schema": {"openAPIV3Schema": {"type": "object", "properties": {
                        "spec": {"type": "object", "properties": {"color": {"type": "string"}}},
                    }}},
                },
            ],
        },
    })
}

fn widget(name: &str, spec: Tree) -> Tree {
    json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": name}, "spec": spec})
}

const WIDGETS: &str = "widgets.example.com";
const DEFINITIONS: &str = dhow_api::kinds::DEFINITIONS;

fn with_widgets() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.create(DEFINITIONS, widgets()).unwrap();
    cluster
}

impl Cluster {
    fn part(&mut self, name: &str, ty: PatchType, body: Tree, of: Part) -> Result<Tree, ApiError> {
        let kinds = self.state.kinds().clone();
        let kind = kinds.by_group_resource(WIDGETS).unwrap();
        let patch = Patch { ty, body: &body, validation: Validation::Strict, of };
        self.run(|ctx| super::patch(ctx, kind, Name { namespace: "default", name }, patch))
    }

    fn apply_widget(&mut self, config: &Tree, manager: &str) -> Result<Tree, ApiError> {
        let kinds = self.state.kinds().clone();
        let kind = kinds.by_kind(meta::api_version(config), "Widget").unwrap();
        let name = Name { namespace: "default", name: meta::name(config) };
        let applied = Apply { config, manager, force: false, of: Part::Main };
        self.run(|ctx| super::apply(ctx, kind, name, applied))
    }
}

#[test]
fn a_definition_is_established_as_soon_as_it_is_written() {
    let cluster = with_widgets();
    let definition = cluster.get(DEFINITIONS, WIDGETS).unwrap();
    let conditions: Vec<String> = meta::list(&definition, "status.conditions")
        .iter()
        .map(|it| format!("{}={} {}", meta::text(it, "type"), meta::text(it, "status"), meta::text(it, "reason")))
        .collect();
    assert_eq!(conditions, ["NamesAccepted=True NoConflicts", "Established=True InitialNamesAccepted"]);
    assert_eq!(definition["status"]["storedVersions"], json!(["v1"]));
    assert_eq!(
        definition["status"]["acceptedNames"],
        json!({"plural": "widgets", "singular": "widget", "shortNames": ["wd"], "kind": "Widget", "listKind": "WidgetList"})
    );
    assert!(cluster.state.kinds().by_resource("example.com", "v1beta1", "widgets").is_some());
}

#[test]
fn names_that_are_taken_are_not_given_twice() {
    let mut cluster = with_widgets();
    let mut other = widgets();
    other["metadata"]["name"] = "gadgets.example.com".into();
    other["spec"]["names"] = json!({"plural": "gadgets", "kind": "Widget", "shortNames": ["wd"]});
    let other = cluster.create(DEFINITIONS, other).unwrap();
    let accepted = &meta::list(&other, "status.conditions")[0];
    assert_eq!((meta::text(accepted, "status"), meta::text(accepted, "reason")), ("False", "ShortNamesConflict"));
    assert!(cluster.state.kinds().by_group_resource("gadgets.example.com").is_none());
}

#[test]
fn objects_are_filled_pruned_and_checked() {
    let mut cluster = with_widgets();
    let spec = json!({"color": "red", "port": "http", "unknown": 1, "any": {"a": {"b": null}}});
    let made = cluster.create(WIDGETS, widget("a", spec)).unwrap();
    assert_eq!(made["spec"], json!({"color": "red", "port": "http", "any": {"a": {"b": null}}, "size": "m"}));
    assert_eq!(made["metadata"]["generation"], 1);
    let cases = [
        (json!({}), "spec.color: Required value"),
        (json!({"color": "green"}), "spec.color: Unsupported value: \"green\": supported values: \"red\", \"blue\""),
        (
            json!({"color": "red", "count": -1}),
            "[spec.count: Invalid value: -1: spec.count in body should be greater than or equal to 0, .spec.count: Invalid \
             value: -1: should be a non-negative integer]",
        ),
        (
            json!({"color": "red", "size": 2}),
            "spec.size: Invalid value: \"integer\": spec.size in body must be of type string: \"integer\"",
        ),
        (
            json!({"color": "red", "parts": [{"name": "a"}, {"name": "a"}]}),
            "spec.parts[1]: Duplicate value: {\"name\":\"a\"}",
        ),
    ];
    for (spec, words) in cases {
        let error = refusal(cluster.create(WIDGETS, widget("b", spec)));
        assert_eq!(error, format!("422 Invalid Widget.example.com \"b\" is invalid: {words}"));
    }
}

#[test]
fn updates_count_generations_and_leave_the_status() {
    let mut cluster = with_widgets();
    let made = cluster.create(WIDGETS, widget("a", json!({"color": "red"}))).unwrap();
    let mut labelled = made.clone();
    labelled["metadata"]["labels"] = json!({"a": "b"});
    labelled["status"] = json!({"phase": "Ready"});
    let labelled = cluster.update(WIDGETS, "a", labelled).unwrap();
    assert_eq!((&labelled["metadata"]["generation"], labelled.get("status")), (&json!(1), None));
    let status = json!({"status": {"phase": "Ready"}, "spec": {"color": "blue"}});
    let ready = cluster.part("a", PatchType::Merge, status, Part::Status).unwrap();
    assert_eq!((&ready["spec"]["color"], &ready["status"]["phase"]), (&json!("red"), &json!("Ready")));
    let blue = cluster.merge(WIDGETS, "a", json!({"spec": {"color": "blue"}})).unwrap();
    assert_eq!((&blue["metadata"]["generation"], &blue["status"]["phase"]), (&json!(2), &json!("Ready")));
    let json_patch = json!([{"op": "replace", "path": "/spec/color", "value": "red"}]);
    assert_eq!(cluster.patch(WIDGETS, "a", PatchType::Json, json_patch).unwrap()["spec"]["color"], "red");
    let refused = cluster.patch(WIDGETS, "a", PatchType::Strategic, json!({}));
    assert_eq!(
        refusal(refused),
        "415 UnsupportedMediaType the body of the request was in an unknown format - accepted media types include: \
         application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml"
    );
    let mut stale = made;
    stale["spec"]["color"] = "blue".into();
    assert_eq!(cluster.update(WIDGETS, "a", stale).unwrap_err().code, 409);
}

#[test]
fn versions_without_a_webhook_differ_in_their_names() {
    let mut cluster = with_widgets();
    let kinds = cluster.state.kinds().clone();
    let beta = kinds.by_resource("example.com", "v1beta1", "widgets").unwrap();
    let tree = json!({"metadata": {"name": "a"}, "spec": {"color": "red", "size": "l"}});
    let made = cluster.run(|ctx| super::create(ctx, beta, "default", tree)).unwrap();
    // The test shows what is stored.
    assert_eq!((&made["apiVersion"], &made["spec"]), (&json!("example.com/v1"), &json!({"color": "red"})));
    let mut shown = made;
    kinds.by_group_resource(WIDGETS).unwrap().from_stored(&mut shown);
    assert_eq!(shown["spec"], json!({"color": "red", "size": "m"}));
    beta.from_stored(&mut shown);
    assert_eq!((&shown["apiVersion"], &shown["spec"]), (&json!("example.com/v1beta1"), &json!({"color": "red"})));
}

#[test]
fn scales_are_where_the_definition_says() {
    let mut cluster = with_widgets();
    cluster.create(WIDGETS, widget("a", json!({"color": "red", "count": 2}))).unwrap();
    cluster.part("a", PatchType::Merge, json!({"status": {"count": 1, "selector": "a=b"}}), Part::Status).unwrap();
    let kinds = cluster.state.kinds().clone();
    let kind = kinds.by_group_resource(WIDGETS).unwrap();
    let name = Name { namespace: "default", name: "a" };
    let body = json!({"spec": {"replicas": 5}});
    let patch = Patch { ty: PatchType::Merge, body: &body, validation: Validation::Strict, of: Part::Main };
    let scale = cluster.run(|ctx| patch_scale(ctx, kind, name, patch)).unwrap();
    assert_eq!((&scale["spec"]["replicas"], &scale["status"]), (&json!(5), &json!({"replicas": 1, "selector": "a=b"})));
    assert_eq!(cluster.get(WIDGETS, "a").unwrap()["spec"]["count"], 5);
}

#[test]
fn entries_of_a_list_are_applied_by_their_keys() {
    let mut cluster = with_widgets();
    let of = |parts: Tree| widget("a", json!({"color": "red", "parts": parts}));
    cluster.apply_widget(&of(json!([{"name": "a", "value": "1"}])), "one").unwrap();
    let both = cluster.apply_widget(&of(json!([{"name": "b", "value": "2"}])), "two").unwrap();
    assert_eq!(both["spec"]["parts"], json!([{"name": "a", "value": "1"}, {"name": "b", "value": "2"}]));
    let conflict = cluster.apply_widget(&of(json!([{"name": "a", "value": "3"}])), "two").unwrap_err();
    assert_eq!(conflict.message, "Apply failed with 1 conflict: conflict with \"one\": .spec.parts[name=\"a\"].value");
    let without = cluster.apply_widget(&widget("a", json!({"color": "red"})), "one").unwrap();
    assert_eq!(without["spec"]["parts"], json!([{"name": "b", "value": "2"}]));
}

#[test]
fn a_definition_that_is_deleted_takes_no_new_objects() {
    let mut cluster = with_widgets();
    cluster.create(WIDGETS, widget("a", json!({"color": "red"}))).unwrap();
    let going = cluster.delete(DEFINITIONS, WIDGETS, &DeleteOptions::default()).unwrap();
    assert_eq!(going["metadata"]["finalizers"], json!(["customresourcecleanup.apiextensions.k8s.io"]));
    assert_eq!(
        refusal(cluster.create(WIDGETS, widget("b", json!({"color": "red"})))),
        "403 Forbidden widgets.example.com \"b\" is forbidden: create not allowed while custom resource definition is \
         terminating"
    );
    cluster.delete(WIDGETS, "a", &DeleteOptions::default()).unwrap();
    assert!(cluster.get(WIDGETS, "a").is_none());
}

#[test]
fn rules_in_cel_judge_objects_and_are_judged_themselves() {
    let with_rule = |rule: &str| {
        let mut definition = widgets();
        let spec = "/spec/versions/0/schema/openAPIV3Schema/properties/spec";
        definition.pointer_mut(spec).unwrap()["x-kubernetes-validations"] =
            json!([{"rule": rule, "message": "the red ones are small"}]);
        definition
    };
    let mut cluster = Cluster::new();
    let refused = refusal(cluster.create(DEFINITIONS, with_rule("self.colour == 'red'")));
    assert!(refused.contains("x-kubernetes-validations[0].rule: Invalid value"), "{refused}");
    cluster.create(DEFINITIONS, with_rule("self.color != 'red' || self.size == 's'")).unwrap();
    cluster.create(WIDGETS, widget("a", json!({"color": "red", "size": "s"}))).unwrap();
    assert_eq!(
        refusal(cluster.merge(WIDGETS, "a", json!({"spec": {"size": "l"}}))),
        "422 Invalid Widget.example.com \"a\" is invalid: spec: Invalid value: the red ones are small"
    );
    let refused = refusal(cluster.create(WIDGETS, widget("b", json!({"size": "l"}))));
    assert!(refused.contains("some validation rules were not checked"), "{refused}");
}
