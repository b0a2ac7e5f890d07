//! Tests of pruning, defaulting and validation with structural schemas.

use serde_json::json;

use super::*;
use crate::field::Faults;

fn structural(schema: Tree) -> Structural {
    Structural::new("ex.io/v1".to_owned(), "Foo".to_owned(), Reader::default().node(&schema))
}

fn foo() -> Structural {
    structural(json!({"type": "object", "properties": {
        "spec": {"type": "object", "required": ["color"], "properties": {
            "color": {"type": "string", "enum": ["red", "blue"], "default": "red"},
            "replicas": {"type": "integer", "format": "int32", "minimum": 0, "maximum": 5, "default": 1},
            "ratio": {"type": "number", "exclusiveMinimum": true, "minimum": 0},
            "port": {"x-kubernetes-int-or-string": true},
            "name": {"type": "string", "maxLength": 3, "pattern": "^[a-z]+$"},
            "at": {"type": "string", "format": "date-time"},
            "note": {"type": "string", "nullable": true},
            "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true, "properties": {
                "known": {"type": "object", "properties": {"a": {"type": "integer"}}},
            }},
            "labels": {"type": "object", "additionalProperties": {"type": "string"}},
            "list": {"type": "array", "maxItems": 3, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
                "items": {"type": "object", "required": ["name"], "properties": {
                    "name": {"type": "string"}, "v": {"type": "integer", "default": 7},
                }}},
            "set": {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string"}},
            "template": {"type": "object", "x-kubernetes-embedded-resource": true,
                "x-kubernetes-preserve-unknown-fields": true},
            "one": {"type": "object", "properties": {"a": {"type": "string"}, "b": {"type": "string"}},
                "oneOf": [{"required": ["a"]}, {"required": ["b"]}]},
        }},
        "status": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
    }}))
}

#[test]
fn objects_lose_what_is_unknown_and_get_what_is_missing() {
    let foo = foo();
    for (spec, settled, unknown) in [
        (json!({}), json!({"color": "red", "replicas": 1}), vec![]),
        (json!({"bogus": 1, "color": null}), json!({"color": "red", "replicas": 1}), vec!["spec.bogus"]),
        (json!({"note": null, "name": null}), json!({"note": null, "color": "red", "replicas": 1}), vec![]),
        (
            json!({"replicas": 2, "color": "x", "list": [{"name": "a", "z": 1}]}),
            json!({"replicas": 2, "color": "x", "list": [{"name": "a", "v": 7}]}),
            vec!["spec.list[0].z"],
        ),
        (
            json!({"color": "x", "replicas": 1, "free": {"any": {"b": 1}, "known": {"a": 1, "b": 2}}}),
            json!({"color": "x", "replicas": 1, "free": {"any": {"b": 1}, "known": {"a": 1}}}),
            vec!["spec.free.known.b"],
        ),
        (
            json!({"color": "x", "replicas": 1, "template": {
                "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "creationTimestamp": null, "x": 1}, "spec": {"y": 1}}}),
            json!({"color": "x", "replicas": 1, "template": {
                "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": {"y": 1}}}),
            vec!["spec.template.metadata.x"],
        ),
    ] {
        let mut tree = json!({"apiVersion": "ex.io/v1", "kind": "Foo", "metadata": {"name": "a"}, "spec": spec, "status": {"x": 1}});
        let mut found = Vec::new();
        foo.settle(&mut tree, &mut found);
        foo.fill(&mut tree);
        assert_eq!(
            (&tree["spec"], found),
            (&settled, unknown.into_iter().map(str::to_owned).collect::<Vec<_>>()),
            "{spec}"
        );
        assert_eq!((&tree["status"], &tree["metadata"]), (&json!({"x": 1}), &json!({"name": "a"})));
    }
}

fn told(value: &Tree, old: Option<&Tree>) -> Vec<String> {
    let mut faults = Faults::new();
    let foo = foo();
    super::faults(value, foo.root(), old, None, &mut faults);
    faults.iter().map(ToString::to_string).collect()
}

#[test]
fn faults_are_told_as_upstream_tells_them() {
    for (field, value, wanted) in [
        ("color", json!("green"), "spec.color: Unsupported value: \"green\": supported values: \"red\", \"blue\""),
        (
            "replicas",
            json!("x"),
            "spec.replicas: Invalid value: \"string\": spec.replicas in body must be of type integer: \"string\"",
        ),
        (
            "replicas",
            json!(6),
            "spec.replicas: Invalid value: 6: spec.replicas in body should be less than or equal to 5",
        ),
        (
            "replicas",
            json!(-1),
            "spec.replicas: Invalid value: -1: spec.replicas in body should be greater than or equal to 0",
        ),
        ("replicas", json!(2.0), ""),
        (
            "replicas",
            json!(true),
            "spec.replicas: Invalid value: \"\": spec.replicas in body must be of type int32: \"\"",
        ),
        (
            "replicas",
            Tree::Null,
            "spec.replicas: Invalid value: \"null\": spec.replicas in body must be of type integer: \"null\"",
        ),
        ("ratio", json!(0), "spec.ratio: Invalid value: 0: spec.ratio in body should be greater than 0"),
        ("ratio", json!(0.5), ""),
        ("port", json!("http"), ""),
        ("port", json!(80), ""),
        (
            "port",
            json!([]),
            "spec.port: Invalid value: \"array\": spec.port in body must be of type integer,string: \"array\"",
        ),
        ("name", json!("abcd"), "spec.name: Too long: may not be more than 3 bytes"),
        ("name", json!("A"), "spec.name: Invalid value: \"A\": spec.name in body should match '^[a-z]+$'"),
        ("at", json!("2026-01-02T15:04:05.5+01:00"), ""),
        (
            "at",
            json!("today"),
            "spec.at: Invalid value: \"today\": spec.at in body must be of type date-time: \"today\"",
        ),
        (
            "labels",
            json!({"a": 1}),
            "spec.labels.a: Invalid value: \"integer\": spec.labels.a in body must be of type string: \"integer\"",
        ),
        ("list", json!([{}]), "spec.list[0].name: Required value"),
        ("list", json!([{"name": "a"}, {"name": "a"}]), "spec.list[1]: Duplicate value: {\"name\":\"a\"}"),
        ("list", json!([1, 2, 3, 4]), "spec.list: Too many: 4: must have at most 3 items"),
        ("set", json!(["a", "b", "a"]), "spec.set[2]: Duplicate value: \"a\""),
        ("template", json!({"kind": ""}), "spec.template.apiVersion: Required value"),
        ("one", json!({"a": "x"}), ""),
        (
            "one",
            json!({"a": "x", "b": "y"}),
            "<nil>: Invalid value: \"\": \"spec.one\" must validate one and only one schema (oneOf). Found 2 valid alternatives",
        ),
    ] {
        let mut tree = json!({"spec": {"color": "red"}});
        tree["spec"][field] = value.clone();
        let found = told(&tree, None);
        if wanted.is_empty() {
            assert!(found.is_empty(), "{field} {value}: {found:?}");
        } else {
            assert!(found.iter().any(|found| found == wanted), "{field} {value}: {found:?}");
        }
        // What was there before is left alone.
        assert_eq!(told(&tree, Some(&tree)).iter().filter(|found| !found.contains("template")).count(), 0, "{field}");
    }
    assert_eq!(told(&json!({"spec": {}}), None), ["spec.color: Required value"]);
}

#[test]
fn entries_of_a_list_are_compared_with_those_of_the_same_keys() {
    let foo = |entries: Vec<Tree>| json!({"spec": {"color": "red", "list": entries}});
    let old = foo(vec![json!({"name": "a", "v": "x"}), json!({"name": "b"})]);
    let new = foo(vec![json!({"name": "b"}), json!({"name": "a", "v": "x"})]);
    assert!(told(&new, Some(&old)).is_empty(), "what was wrong before may stay, wherever it stands");
    let new = foo(vec![json!({"name": "b", "v": "x"}), json!({"name": "a", "v": "x"})]);
    let words = "spec.list[0].v: Invalid value: \"string\": spec.list[0].v in body must be of type integer: \"string\"";
    assert_eq!(told(&new, Some(&old)), [words]);
    // If each were looked for in the whole list, this would take minutes.
    let many = foo((0..60_000).map(|n| json!({"name": n.to_string()})).collect());
    assert!(told(&many, Some(&many)).is_empty());
}

#[test]
fn formats_mean_what_they_mean_upstream() {
    for (format, good, bad) in [
        (
            "date-time",
            &["2026-01-02T15:04:05Z", "2026-01-02t15:04:05.123-08:00"][..],
            &["2026-01-02", "2026-13-02T15:04:05Z"][..],
        ),
        ("date", &["2026-01-02"], &["2026-1-2", "x"]),
        ("duration", &["1h", "22 ns", "3 days", "0"], &["1", "x", ""]),
        ("ipv4", &["10.0.0.1"], &["10.0.0", "::1"]),
        ("ipv6", &["::1"], &["10.0.0.1"]),
        ("cidr", &["10.0.0.0/8", "fd00::/8"], &["10.0.0.0"]),
        ("uri", &["https://a.b/c", "/a", "urn:x"], &["a b", "a"]),
        ("email", &["a@b.c", "Ann <a@b.c>"], &["a", "a@", "@b"]),
        ("hostname", &["a", "a.example.com", "1a.de"], &["-a", "a..b", ""]),
        ("byte", &["YQ=="], &["!"]),
        ("uuid", &["7794f3a7-9f83-46dc-a0ef-ad1afbd76f24"], &["7794f3a7"]),
        ("uuid4", &["7794f3a7-9f83-46dc-a0ef-ad1afbd76f24"], &["7794f3a7-9f83-36dc-a0ef-ad1afbd76f24"]),
        ("mac", &["00:00:5e:00:53:01", "0000.5e00.5301"], &["00:00"]),
        ("hexcolor", &["#FFF", "a0b0c0"], &["#ff"]),
        ("isbn", &["0321751043", "978-0321751041"], &["0321751044"]),
        ("creditcard", &["4111 1111 1111 1111"], &["4111111111111112"]),
        ("k8s-short-name", &["a-b"], &["a.b", "A"]),
        ("whatever", &["x", ""], &[]),
    ] {
        for text in good {
            assert!(formats::is_match(format, text), "{format}: {text}");
        }
        for text in bad {
            assert!(!formats::is_match(format, text), "{format}: {text}");
        }
    }
}

#[test]
fn equal_parts_are_kept_once() {
    let port = json!({"type": "object", "properties": {"port": {"type": "integer", "description": "one"}}});
    let mut other = port.clone();
    other["properties"]["port"]["description"] = "another".into();
    let node = Reader::default().node(&json!({"type": "object", "properties": {"a": port, "b": other}}));
    let [(_, a), (_, b)] = &node.fields[..] else { panic!("two fields") };
    assert_eq!(a, b);
}
