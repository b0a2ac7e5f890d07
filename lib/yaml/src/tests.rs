//! Compares the reader with Kubernetes' converter, and tests its limits and errors.

use super::*;
use serde::Deserialize;
use serde_json::{Value as Tree, json};
use std::collections::BTreeMap;

/// `cases.jsonl` records the output of `sigs.k8s.io/yaml`, which `kubectl` and the API server use.
#[test]
fn texts_mean_what_they_mean_to_kubernetes() {
    for line in include_str!("cases.jsonl").lines() {
        let case: Tree = serde_json::from_str(line).unwrap();
        let text = case["yaml"].as_str().unwrap();
        let first = read(text).map(|documents| documents.into_iter().next().unwrap_or_default());
        assert_eq!(first.as_ref().ok(), case.get("json"), "{text}");
        assert_eq!(document(text).map(|document| document.root.to_tree()), first, "{text}");
    }
}

#[test]
fn the_end_of_a_file_ends_its_last_line() {
    for (text, expected) in [("a: |\n  x", "x\n"), ("a: >\n  x", "x\n"), ("a: |-\n  x", "x"), ("a: |+\n  x\n", "x\n")] {
        for dialect in [Dialect::Kubernetes, Dialect::Compose] {
            assert_eq!(read_as(text, dialect).unwrap(), [json!({"a": expected})], "{text}");
        }
    }
    // The API server adds no line break to a body.
    assert_eq!(document("a: |\n  x").unwrap().root.to_tree(), json!({"a": "x"}));
}

#[test]
fn valid_json_is_read_as_json() {
    for (text, expected) in [
        (r#"{"a": "\ud83d\ude00"}"#, r#"[{"a":"😀"}]"#),
        ("\u{feff}\n\t{\"a\": [2.0, 1e3, 0.5]}\n{\"b\": 1}{}", r#"[{"a":[2,1000,0.5]},{"b":1},{}]"#),
        ("{\"a\": 1}\n---\n{b: yes}", r#"[{"a":1},{"b":true}]"#),
    ] {
        assert_eq!(Tree::from(read(text).unwrap()).to_string(), expected, "{text}");
    }
    assert!(read(r#"{"a": "\ud83d"}"#).is_err());
}

#[test]
fn expensive_texts_are_refused() {
    let open = "[".repeat(1000);
    let deep = "nested more than 128 levels deep";
    let aliasing = "excessive aliasing";
    let nested = |levels: usize, inner: &str| format!("{}{inner}{}", "[".repeat(levels), "]".repeat(levels));
    let doubled: String = (1..40).map(|n| format!("a{n}: &a{n} [*a{0}, *a{0}]\n", n - 1)).collect();
    let keys: String = (0..5_000).map(|n| format!("k{n}: 1,")).collect();
    for (text, expected) in [
        ("[".repeat(3 << 20), Some(deep)),
        (format!("a: b\nc: {}", "{\"]}\": ".repeat(1000)), Some("line 2: the document is nested")),
        ("[ # ]\n".repeat(1000), Some(deep)),
        ("- ".repeat(1000), Some(deep)),
        (nested(128, ""), None),
        (nested(129, ""), Some(deep)),
        (format!("a: &a {}\nb: {}", nested(100, ""), nested(100, "*a")), Some(deep)),
        (format!("{}{{{keys}}}{}", "{<<: ".repeat(120), "}".repeat(120)), Some("more than 500000 keys and values")),
        (format!("a0: &a0 x\n{doubled}"), Some(aliasing)),
        (format!("a: &a [{}]\nb: [{}]", "x,".repeat(10_000), "*a,".repeat(10_000)), Some(aliasing)),
        (format!("a: &a {}\nb: [{}]", "x".repeat(10_000), "*a,".repeat(1_000)), Some(aliasing)),
        ("a: &a [*a]".to_owned(), Some("unknown anchor")),
        ("# a\r%TAG !a! tag:example.test,2026:\n---\na: b".to_owned(), Some("line 2: %TAG directives")),
        (format!("a: '{open}'\nb: |\n  {open}\n  %TAG\nc: x{open} # {open}"), None),
        (format!("a: [{}]", "{b: [1]},".repeat(1000)), None),
    ] {
        let found = read(&text).err().map(|error| error.to_string());
        let is_expected = found.as_ref().map(|found| expected.is_some_and(|expected| found.contains(expected)));
        assert_eq!(is_expected, expected.map(|_| true), "{text:.40}: {found:?}");
    }
}

#[test]
fn a_list_in_a_file_may_have_more_values_than_one_object() {
    let text = format!("items: [{}]", "a,".repeat(500_000));
    assert_eq!(read(&text).unwrap()[0]["items"].as_array().map(Vec::len), Some(500_000));
    let error = document(&text).map(drop).unwrap_err();
    assert!(error.what.contains("more than 500000 keys and values"), "{error}");
}

#[test]
fn an_error_names_its_document_and_line() {
    for (text, document, expected) in [
        ("a: 1\n---\nb: c: d\n", 2, "line 3: mapping values are not allowed in this context"),
        ("a: 1\nb: [", 1, "line 2: did not find expected node content while parsing a flow node"),
        ("a: 'x\n\ny\n", 1, "line 3: found unexpected end of stream while scanning a quoted scalar from line 1"),
        ("a: é\r\nb: \u{1}", 1, "line 2: control characters are not allowed"),
    ] {
        let error = read(text).unwrap_err();
        assert_eq!((error.document, error.to_string().as_str()), (document, expected));
    }
}

#[test]
fn only_a_maps_own_keys_are_duplicates() {
    let text = "a: &a {k: 1}\nb:\n- <<: *a\n  k: 2\n  k: 3\n  k: 4\na: 5";
    let Document { root, duplicates, .. } = document(text).unwrap();
    let found: Vec<_> = duplicates.iter().map(|it| (it.path.as_str(), it.first_line, it.line)).collect();
    assert_eq!(found, [("b[0].k", 4, 5), ("a", 1, 7)]);
    assert_eq!(root.to_tree(), json!({"a": 5, "b": [{"k": 4}]}));
}

#[test]
fn compose_has_its_own_rules() {
    let text = "a: &a {k: 1, m: yes}\nb: {k: 2, <<: *a}\nc: !reset\nd: !override [true]\non: 1";
    let expected = json!({
        "a": {"k": 1, "m": "yes"}, "b": {"k": 2, "m": "yes"}, "c": {"!reset": null}, "d": {"!override": [true]}, "on": 1,
    });
    assert_eq!(read_as(text, Dialect::Compose).unwrap(), [expected]);
    assert_eq!(read_as("a: 1\na: 2", Dialect::Compose).unwrap_err().what, "`a` is already set in line 1");
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Settings {
    names: Vec<String>,
    labels: BTreeMap<String, String>,
    enabled: Option<bool>,
    mode: u16,
    inner: Vec<Settings>,
}

#[test]
fn a_type_gets_scalars_as_written_where_it_has_strings() {
    let text = "<<: {mode: 0644}\nnames: [no, 0123, 1.10]\nlabels: {y: on}\nenabled: yes\ninner:\n---\n";
    let expected = Settings {
        names: ["no", "0123", "1.10"].map(str::to_owned).into(),
        labels: [("y".to_owned(), "on".to_owned())].into(),
        enabled: Some(true),
        mode: 0o644,
        inner: Vec::new(),
    };
    assert_eq!(from_str(text), Ok(expected));
    assert_eq!(from_str("# nothing"), Ok(Settings::default()));
}

#[test]
fn a_wrong_type_is_located_but_not_quoted() {
    for (text, expected) in [
        ("inner:\n- mode: 1\n- mode: secret", "line 3: `mode`: invalid type: string, expected u16"),
        ("inner:\n- {}\n- [secret]", "line 3: invalid type: sequence, expected struct Settings"),
        ("\nsecret", "line 2: invalid type: string, expected struct Settings"),
        ("mode: 1\nname: secret", "line 2: unknown field `name`"),
        ("mode: 1\nmode: 2", "line 2: `mode` is already set in line 1"),
        ("mode: 1\n---\nmode: 2", "line 2: a second document starts here"),
    ] {
        let error = from_str::<Settings>(text).unwrap_err().to_string();
        assert!(error.starts_with(expected) && !error.contains("secret"), "{text}: {error}");
    }
}
