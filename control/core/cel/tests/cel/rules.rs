//! Tests of schema rules: validating objects, and rejecting invalid rules in a definition.

use dhow_api::field::Path;
use dhow_cel::rules::{Rules, check};
use serde_json::{Value as Tree, json};

/// A schema with a field of each sort, and one rule for the whole object.
fn schema(rule: Tree) -> Tree {
    json!({"type": "object", "x-kubernetes-validations": [rule], "properties": {
        "a": {"type": "integer"},
        "s": {"type": "string"},
        "l": {"type": "array", "items": {"type": "string"}},
        "few": {"type": "array", "maxItems": 10, "items": {"type": "string", "maxLength": 10}},
        "keyed": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"],
            "items": {"type": "object", "required": ["k"], "properties": {"k": {"type": "string"}, "v": {"type": "integer"}}}},
        "set": {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string"}},
        "odd": {"type": "object", "properties": {"namespace": {"type": "string"}, "a-b": {"type": "string"}}},
        "t": {"type": "string", "format": "date-time"},
        "m": {"type": "object", "additionalProperties": {"type": "string"}},
        "port": {"x-kubernetes-int-or-string": true},
    }})
}

fn faults(schema: &Tree, new: Tree, old: Option<Tree>) -> Vec<String> {
    let rules = Rules::compile(schema).expect("the schema has a rule");
    rules.validate(&new, old.as_ref()).faults.iter().map(ToString::to_string).collect()
}

#[test]
fn objects_are_refused_in_the_words_of_the_rule() {
    let long = "a".repeat(6000);
    let cases = [
        (json!({"rule": "self.a > 5"}), json!({"a": 3}), "<nil>: Invalid value: failed rule: self.a > 5"),
        (json!({"rule": "self.a > 5", "message": " small "}), json!({"a": 3}), "<nil>: Invalid value: small"),
        (
            json!({"rule": "self.a > 5", "messageExpression": "'got ' + string(self.a)"}),
            json!({"a": 3}),
            "<nil>: Invalid value: got 3",
        ),
        (
            json!({"rule": "self.a > 5", "messageExpression": "''", "message": "m"}),
            json!({"a": 3}),
            "<nil>: Invalid value: m",
        ),
        (
            json!({"rule": "self.a > 5", "messageExpression": "self.s", "message": "m"}),
            json!({"a": 3, "s": long}),
            "<nil>: Invalid value: m",
        ),
        (
            json!({"rule": "self.a > 5", "reason": "FieldValueForbidden", "fieldPath": ".a", "message": "m"}),
            json!({"a": 3}),
            "a: Forbidden: m",
        ),
        (
            json!({"rule": "false", "reason": "FieldValueRequired", "fieldPath": ".odd['a-b']", "message": "m"}),
            json!({"a": 3}),
            "odd.a-b: Required value: m",
        ),
        (
            json!({"rule": "self.a / 0 == 1"}),
            json!({"a": 3}),
            "<nil>: Invalid value: \"object\": division by zero evaluating rule: self.a / 0 == 1",
        ),
        (
            json!({"rule": "self.s == 'a'"}),
            json!({"a": 3}),
            "<nil>: Invalid value: \"object\": no such key: s evaluating rule: self.s == 'a'",
        ),
        (
            json!({"rule": "self.odd.__namespace__ == 'x'", "message": "m"}),
            json!({"odd": {"namespace": "y"}}),
            "<nil>: Invalid value: m",
        ),
        (
            json!({"rule": "self.odd.namespace == 'x'", "message": "m"}),
            json!({"odd": {"namespace": "y"}}),
            "<nil>: Invalid value: m",
        ),
        (
            json!({"rule": "self.odd.a__dash__b == 'x'", "message": "m"}),
            json!({"odd": {"a-b": "y"}}),
            "<nil>: Invalid value: m",
        ),
        (json!({"rule": "self.odd.a__dash__b == 'x'", "message": "m"}), json!({"odd": {"a-b": "x"}}), ""),
        (
            json!({"rule": "self.t < timestamp('2020-01-01T00:00:00Z')", "message": "m"}),
            json!({"t": "2021-01-01T00:00:00Z"}),
            "<nil>: Invalid value: m",
        ),
        (json!({"rule": "self.port == 5 || self.port == 'a'"}), json!({"port": 5}), ""),
        (json!({"rule": "self.port == 5 || self.port == 'a'"}), json!({"port": "a"}), ""),
        (json!({"rule": "!has(self.a)"}), json!({"a": null}), ""),
        (json!({"rule": "self.few.all(x, x.startsWith('a'))"}), json!({"few": ["a", "ab"]}), ""),
        (json!({"rule": "self.m.all(k, self.m[k] == k)"}), json!({"m": {"x": "x"}}), ""),
    ];
    for (rule, object, expected) in cases {
        assert_eq!(faults(&schema(rule.clone()), object, None).join("; "), expected, "{rule}");
    }
}

#[test]
fn transitions_look_at_the_old_value_if_there_is_one() {
    let grows = json!({"rule": "self.a >= oldSelf.a"});
    let new_only = json!({"rule": "!oldSelf.hasValue()", "optionalOldSelf": true});
    let same = json!({"rule": "self.keyed == oldSelf.keyed && self.set == oldSelf.set"});
    let cases = [
        (&grows, json!({"a": 1}), None, true),
        (&grows, json!({"a": 1}), Some(json!({"a": 2})), false),
        (&grows, json!({"a": 2}), Some(json!({"a": 2})), true),
        (&new_only, json!({"a": 2}), None, true),
        (&new_only, json!({"a": 2}), Some(json!({"a": 3})), false),
        // The order of keyed lists and sets says nothing.
        (
            &same,
            json!({"keyed": [{"k": "a", "v": 1}, {"k": "b", "v": 2}], "set": ["a", "b"]}),
            Some(json!({"keyed": [{"k": "b", "v": 2}, {"k": "a", "v": 1}], "set": ["b", "a"]})),
            true,
        ),
    ];
    for (rule, new, old, fits) in cases {
        assert_eq!(faults(&schema(rule.clone()), new.clone(), old).is_empty(), fits, "{rule} {new}");
    }
}

#[test]
fn rules_inside_name_their_place_and_find_the_old_entry() {
    let above = json!([{"rule": "self > 3"}]);
    let schema = json!({"type": "object", "properties": {
        "x": {"type": "object", "properties": {"y": {"type": "integer", "x-kubernetes-validations": above}}},
        "l": {"type": "array", "items": {"type": "integer", "x-kubernetes-validations": above}},
        "m": {"type": "object", "additionalProperties": {"type": "integer", "x-kubernetes-validations": above}},
        "keyed": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"], "items": {
            "type": "object", "properties": {"k": {"type": "string"}, "v": {"type": "integer",
                "x-kubernetes-validations": [{"rule": "self >= oldSelf", "message": "shrinks"}]}}}},
    }});
    let found = faults(&schema, json!({"x": {"y": 1}, "l": [5, 2], "m": {"k": 1}}), None);
    let expected = [
        "x.y: Invalid value: 1: failed rule: self > 3",
        "l[1]: Invalid value: 2: failed rule: self > 3",
        "m[k]: Invalid value: 1: failed rule: self > 3",
    ];
    assert_eq!(found, expected);
    let old = json!({"keyed": [{"k": "a", "v": 1}, {"k": "b", "v": 2}]});
    let found = faults(&schema, json!({"keyed": [{"k": "b", "v": 1}, {"k": "a", "v": 1}]}), Some(old));
    assert_eq!(found, ["keyed[0].v: Invalid value: 1: shrinks"]);
}

#[test]
fn what_was_wrong_before_only_warns_where_nothing_changed() {
    let schema = json!({"type": "object", "properties": {
        "a": {"type": "integer", "x-kubernetes-validations": [{"rule": "self > 3"}]},
        "b": {"type": "integer"},
    }});
    let rules = Rules::compile(&schema).unwrap();
    let verdict = rules.validate(&json!({"a": 1, "b": 2}), Some(&json!({"a": 1, "b": 1})));
    assert_eq!((verdict.faults.len(), verdict.warnings.len()), (0, 1));
    let verdict = rules.validate(&json!({"a": 2, "b": 2}), Some(&json!({"a": 1, "b": 2})));
    assert_eq!((verdict.faults.len(), verdict.warnings.len()), (1, 0));
}

#[test]
fn definitions_with_rules_that_cannot_be_read_or_paid_for_are_refused() {
    const HINT: &str = "(try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and \
                        strings are declared)";
    let cases = [
        (json!({"rule": "self.a > 5"}), String::new()),
        (json!({"rule": "self.few.all(x, self.few.all(y, x == y))"}), String::new()),
        (
            json!({"rule": "self.l.all(x, self.l.all(y, x == y))"}),
            format!("rule: Forbidden: estimated rule cost exceeds budget by factor of more than 100x {HINT}"),
        ),
        (json!({"rule": "self.zz > 5"}), "undefined field 'zz'\\n | self.zz > 5\\n | ....^".to_owned()),
        (json!({"rule": "self.a"}), "cel expression must evaluate to a bool".to_owned()),
        (
            json!({"rule": "self.a > 1", "messageExpression": "1"}),
            "messageExpression must evaluate to a string".to_owned(),
        ),
        (
            json!({"rule": "self.a > 1", "optionalOldSelf": true}),
            "optionalOldSelf: Invalid value: true: may not be set if oldSelf is not used in rule".to_owned(),
        ),
    ];
    for (rule, expected) in cases {
        let found: Vec<String> =
            check(&Path::root("schema"), &schema(rule.clone())).iter().map(ToString::to_string).collect();
        let found = found.join("; ").replace('\n', "\\n");
        assert!(found.contains(&expected) && found.is_empty() == expected.is_empty(), "{rule}: {found}");
    }
    let transition = json!([{"rule": "self == oldSelf"}]);
    let list = json!({"type": "object", "properties": {
        "l": {"type": "array", "maxItems": 2, "items": {"type": "string", "maxLength": 2, "x-kubernetes-validations": transition}},
    }});
    let found = check(&Path::root("schema"), &list);
    let words = "oldSelf cannot be used on the uncorrelatable portion of the schema within schema.properties[l]";
    assert_eq!(found.iter().map(|fault| fault.detail.as_str()).collect::<Vec<_>>(), [words]);
}
