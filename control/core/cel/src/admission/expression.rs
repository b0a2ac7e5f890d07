//! A single compiled admission expression.

use crate::{CALL_COST_MAX, Env, Program, Scope, Type, Value};
use dhow_api::field::{Fault, Path};

/// An expression, ready to be evaluated, or what is wrong with it.
#[derive(Debug)]
pub(super) struct Expression {
    pub(super) text: String,
    program: Result<Program, String>,
}

/// What became of an evaluation.
pub(super) enum Outcome<'a> {
    Value(Value<'a>),
    /// It has no value.
    Failed(String),
    /// Nothing more may be evaluated for this request.
    OutOfBudget(String),
}

impl Expression {
    /// Reads an expression that gives one of these types; any if there are none.
    pub(super) fn compile(env: &Env, text: &str, types: &[Type]) -> Expression {
        let program = env.compile(text).map_err(|issues| format!("compilation failed: {issues}"));
        let program = program.and_then(|program| match types {
            [] => Ok(program),
            types if types.contains(program.ty()) => Ok(program),
            [only] => Err(format!("must evaluate to {only} but got {}", program.ty())),
            types => {
                let names: Vec<String> = types.iter().map(ToString::to_string).collect();
                Err(format!("must evaluate to one of [{}] but got {}", names.join(" "), program.ty()))
            }
        });
        Expression { text: text.to_owned(), program }
    }

    /// What is wrong with it, at the place where it stands.
    pub(super) fn fault(&self, path: &Path<'_>) -> Option<Fault> {
        // That it is missing is told by the rules of its kind.
        let why = self.program.as_ref().err().filter(|_| !self.text.trim().is_empty())?;
        Some(Fault::invalid(path, self.text.as_str(), why.as_str()))
    }

    /// Evaluates it, and takes what it costs from what is left.
    pub(super) fn evaluate<'a>(&'a self, scope: &Scope<'a>, left: &mut u64) -> Outcome<'a> {
        let program = match &self.program {
            Ok(program) => program,
            Err(why) => return Outcome::Failed(format!("compilation error: {why}")),
        };
        let (value, cost) = program.run(scope, CALL_COST_MAX);
        let cost = cost.saturating_add(scope.take_lazy_cost());
        if cost > *left {
            let words = "validation failed due to running out of cost budget, no further validation rules will be run";
            return Outcome::OutOfBudget(words.to_owned());
        }
        *left -= cost;
        match value {
            Ok(value) => Outcome::Value(value),
            Err(error) => Outcome::Failed(format!("expression '{}' resulted in error: {error}", self.text)),
        }
    }
}
