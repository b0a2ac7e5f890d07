//! Checks a table of expressions and their results. `UPDATE_EXPECT=1` regenerates the table.

#![expect(clippy::disallowed_methods, reason = "the table is a file, which this test can write anew")]

use dhow_cel::{Env, Scope, Type, Value};
use serde_json::json;
use std::fmt::Write;

const TABLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/expressions.txt");

/// What an expression gives for the object at the head of the table.
fn outcome(text: &str) -> String {
    let object = json!({
        "a": {"b": {"c": 5}}, "i": 1, "f": 1.5, "k": "b", "n": null, "s": "hello world",
        "l": [1, 2, 3], "m": {"x": "y"}, "d": "2020-01-01T00:00:00Z",
    });
    let mut env = Env::default();
    env.declare("object", Type::Dyn);
    let program = match env.compile(text) {
        Ok(program) => program,
        Err(issues) => return format!("refused: {}", issues.messages().collect::<Vec<_>>().join("; ")),
    };
    let mut scope = Scope::new(&env);
    scope.set(&env, "object", Value::of(&object));
    match program.run(&scope, 1_000_000) {
        (Ok(value), _) => format!("{value}"),
        (Err(error), _) => format!("error: {error}"),
    }
}

#[test]
fn expressions_give_what_the_table_says() {
    let table = std::fs::read_to_string(TABLE).unwrap();
    let (mut found, mut wrong) = (String::new(), Vec::new());
    for line in table.lines() {
        let Some((text, expected)) =
            line.split_once("  =>  ").or_else(|| line.strip_prefix("? ").map(|text| (text, "")))
        else {
            writeln!(found, "{line}").unwrap();
            continue;
        };
        let outcome = outcome(text).replace('\n', "\\n");
        if outcome != expected {
            wrong.push(format!("{text}\n    expected {expected}\n    found    {outcome}"));
        }
        writeln!(found, "{text}  =>  {outcome}").unwrap();
    }
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(TABLE, found).unwrap();
    } else {
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }
}
