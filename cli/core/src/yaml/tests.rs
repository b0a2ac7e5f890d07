//! Compares YAML reading and writing with `kubectl`.

use super::*;

#[test]
fn a_document_is_written_as_kubectl_writes_it() {
    let object: Tree = serde_json::from_str(include_str!("object.json")).unwrap();
    let (found, expected) = (write(&object), include_str!("object.yaml"));
    let pairs = found.lines().zip(expected.lines());
    let differing: Vec<_> = pairs.filter(|(found, expected)| found != expected).collect();
    assert!(differing.is_empty(), "{differing:#?}");
    assert_eq!(found.lines().count(), expected.lines().count());
}

#[test]
fn what_is_written_is_read_back() {
    let object: Tree = serde_json::from_str(include_str!("object.json")).unwrap();
    let strings = object["strings"].as_array().unwrap().iter().map(|text| text.as_str().unwrap());
    // `kubectl` writes the last ones so that they are not read back.
    for text in strings.chain(["del\u{7f}", "\u{2028}", "\u{85}x", "<<"]) {
        for tree in [Tree::from(text), serde_json::json!({"a": [text, {"b": text}]}), serde_json::json!([[text], text])]
        {
            let read: Tree =
                serde_yaml::from_str(&write(&tree)).unwrap_or_else(|err| panic!("{err}: {}", write(&tree)));
            assert_eq!(read, tree, "{}", write(&tree));
        }
    }
}

/// The texts in which our parser, of YAML 1.2, differs from Go's: a tab before the first key, and a quoted text whose next
/// line begins further left than it may.
const OTHER_SYNTAX: [&str; 2] = ["\ta: 1", "a: \"x\ny\""];

#[test]
fn texts_mean_what_they_mean_to_kubectl() {
    let mut differing = Vec::new();
    for line in include_str!("cases.jsonl").lines() {
        let case: Tree = serde_json::from_str(line).unwrap();
        let text = case["yaml"].as_str().unwrap();
        let found = read(text).map(|documents| documents.into_iter().next().unwrap_or_default());
        if found.as_ref().ok() != case.get("json") {
            differing.push(text.to_owned());
        }
    }
    assert_eq!(differing, OTHER_SYNTAX);
}

#[test]
fn a_small_text_cannot_become_large_or_deep() {
    let doubled: String = (1..40).map(|n| format!("a{n}: &a{n} [*a{0}, *a{0}]\n", n - 1)).collect();
    let err = read(&format!("a0: &a0 x\n{doubled}")).unwrap_err();
    assert!(err.what.starts_with("aliases expand to more"), "{err}");
    let err = read(&format!("a: 1\n---\n{}", "[".repeat(100_000))).unwrap_err();
    assert_eq!((err.document, err.line), (2, 3), "{err}");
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
