//! JSONPath templates, and the paths of a CustomResourceDefinition's printer columns.
//!
//! The input is a template or a path. It is evaluated against a fixed object.

use std::sync::LazyLock;

use dhow_api::Tree;
use dhow_api::jsonpath::Template;
use serde_json::json;

use crate::Outcome;

/// The most results that a template may yield for [`OBJECT`], which has about 30 values.
const RESULTS_MAX: usize = 100_000;

static OBJECT: LazyLock<Tree> = LazyLock::new(|| {
    json!({
        "kind": "Pod",
        "metadata": {"name": "größe", "labels": {"a.b/c": "d"}, "empty": {}, "none": null},
        "items": [
            {"name": "a", "port": 80, "load": 0.5, "ready": true, "args": ["x", "y"]},
            {"name": "b", "port": -1, "load": 1e30, "ready": false, "args": [[1, [2, 3]], []]},
        ],
    })
});

/// Checks that the results are bounded, and that the output formats agree.
pub fn run(input: &[u8]) -> Outcome {
    let Ok(text) = str::from_utf8(input) else { return Outcome::Rejected };
    let parsed = if text.contains('{') { Template::parse(text) } else { Template::parse_relaxed(text) };
    let Ok(template) = parsed else { return Outcome::Rejected };
    // The other methods serve the CLI and have no cost limit, so they get only templates that keep to this one.
    let Ok(first) = template.first(&OBJECT) else { return Outcome::Rejected };
    let values = template.values(&OBJECT).expect("a limit only adds errors");
    assert!(values.len() <= RESULTS_MAX, "{} results", values.len());
    assert_eq!(values.first(), first.as_ref());
    assert!(template.text(&OBJECT).is_ok(), "the results cannot be printed");
    let json = template.json(&OBJECT).expect("the results can be printed");
    let lists = serde_json::Deserializer::from_str(&json).into_iter::<Vec<Tree>>();
    assert_eq!(lists.map(|list| list.expect("the output is JSON").len()).sum::<usize>(), values.len());
    Outcome::Parsed
}
