//! CEL: the parser, the type checker, the cost estimate and the evaluator.
//!
//! The input is an expression. It can use one object by two names: `object` is dynamic, and `self` has a schema.

use std::sync::{Arc, LazyLock};

use dhow_api::Tree;
use dhow_cel::schema::{Decl, Resource};
use dhow_cel::{Env, Scope, Type, Value};
use serde_json::json;

use crate::Outcome;

/// The cost limit of a run. It is a hundredth of the real one, so that expensive inputs take milliseconds.
const COST_MAX: u64 = 10_000;

static OBJECT: LazyLock<Tree> = LazyLock::new(
    || json!({"i": 7, "f": 0.5, "s": "größe 10", "l": [3, 1, 2], "m": {"x": "y"}, "a": {"b": true}, "n": null}),
);

static SCHEMA: LazyLock<Arc<Decl>> = LazyLock::new(|| {
    let schema = json!({"type": "object", "properties": {
        "i": {"type": "integer"},
        "f": {"type": "number"},
        "s": {"type": "string", "maxLength": 20},
        "l": {"type": "array", "items": {"type": "integer"}},
        "m": {"type": "object", "additionalProperties": {"type": "string"}, "maxProperties": 4},
        "a": {"type": "object", "properties": {"b": {"type": "boolean"}}},
    }});
    Decl::of(&schema, Resource::Part, "selfType").expect("the schema has a type")
});

/// Checks that an evaluation keeps to its cost limit and is deterministic.
pub fn run(input: &[u8]) -> Outcome {
    let Ok(text) = str::from_utf8(input) else { return Outcome::Rejected };
    let mut env = Env::default();
    env.declare("self", SCHEMA.ty().clone());
    env.declare("object", Type::Dyn);
    env.allow_patches();
    let program = match env.compile(text) {
        Ok(program) => program,
        Err(issues) => {
            assert!(!issues.to_string().is_empty(), "a rejection has no message");
            return Outcome::Rejected;
        }
    };
    let estimate = program.estimate(&SCHEMA);
    assert!(estimate.min <= estimate.max, "the estimate is empty: {estimate:?}");

    let mut scope = Scope::new(&env);
    scope.set(&env, "self", Value::of(&OBJECT));
    scope.set(&env, "object", Value::of(&OBJECT));
    let evaluate = || {
        let (result, cost) = program.run(&scope, COST_MAX);
        // Callers use only booleans and strings. Lists share their entries, so printing one has no bound.
        (result.map(|value| (value.as_bool(), value.as_str().map(str::to_owned))), cost)
    };
    let (result, cost) = evaluate();
    assert!(result.is_err() || cost <= COST_MAX, "an evaluation succeeded at a cost of {cost}");
    assert_eq!(evaluate(), (result, cost), "the second evaluation differs");
    Outcome::Parsed
}
