//! The Common Expression Language (CEL), as used by validation rules and admission policies in Kubernetes 1.36.
//!
//! An [`Env`] declares variables and compiles source text to a [`Program`], or reports its errors. A [`Scope`] binds
//! values to the variables, and running the program yields a [`Value`]. The source passes through the parser (`parse`),
//! which expands macros, the type checker (`check`), which resolves types and overloads, and `verify`, which validates
//! constants. `functions` holds the libraries, `estimate` bounds the cost before evaluation, and `budget` aborts an
//! evaluation that exceeds its limit.
//!
//! Two modules build on the language: [`rules`] implements a schema's `x-kubernetes-validations`, and [`admission`] is
//! the environment for admission policies and webhook match conditions.
//!
//! # Invariants
//!
//! * Pure: the same source and values give the same result at the same cost.
//! * The time, memory and stack of an evaluation are bounded by its budget and the height of the tree, for any source.
//! * Values are borrowed from the trees of objects; only values that an expression creates are owned.

pub mod admission;
mod ast;
mod budget;
mod check;
mod cost;
mod estimate;
mod eval;
mod functions;
mod issue;
mod parse;
pub mod rules;
pub mod schema;
mod scope;
mod types;
mod unify;
mod value;
mod verify;

pub use estimate::Bounds;
pub use functions::{Authorizer, Decision, Opaque, Question, Subject};
pub use issue::Issues;
pub use scope::{CALL_COST_MAX, Scope};
pub use types::{Fields, ObjectType, Type};
pub use value::Value;

use std::collections::BTreeSet;

/// Why an evaluation has no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// It would cost too much.
    #[error("operation cancelled: actual cost limit exceeded")]
    Exceeded,
    /// No operator or function takes arguments of these types.
    #[error("no such overload")]
    NoOverload,
    /// Something else does not go together.
    #[error("{0}")]
    Failed(String),
}

fn failed(message: impl Into<String>) -> Error {
    Error::Failed(message.into())
}

fn no_overload() -> Error {
    Error::NoOverload
}

/// The variables that expressions may use.
#[derive(Clone, Debug, Default)]
pub struct Env {
    variables: Vec<(String, Type)>,
    patches: bool,
}

/// An expression that has been checked.
#[derive(Clone, Debug)]
pub struct Program {
    expr: ast::Expr,
    used: BTreeSet<u16>,
}

impl Env {
    /// Declares a variable. Its name may have dots; a name that is there already gets the new type.
    pub fn declare(&mut self, name: &str, ty: Type) {
        match self.variables.iter_mut().find(|(known, _)| known == name) {
            Some((_, known)) => *known = ty,
            None => self.variables.push((name.to_owned(), ty)),
        }
    }

    /// Takes a variable away from what is compiled from now on. Its place stays, so that one scope serves all.
    pub fn hide(&mut self, name: &str) {
        if let Some((known, _)) = self.variables.iter_mut().find(|(known, _)| known == name) {
            known.clear();
        }
    }

    /// Lets expressions build `Object{…}` and `JSONPatch{…}`.
    pub fn allow_patches(&mut self) {
        self.patches = true;
    }

    /// Reads and checks an expression.
    pub fn compile(&self, text: &str) -> Result<Program, Issues> {
        let mut expr = parse::parse(text)?;
        let names = check::Names { variables: &self.variables, patches: self.patches };
        let check::Checked { mapping, mut issues, used } = check::check(&mut expr, names);
        if issues.is_empty() {
            verify::verify(&mut expr, &mapping, &mut issues);
        }
        if issues.is_empty() { Ok(Program { expr, used }) } else { Err(Issues::new(text, issues)) }
    }

    /// Whether a program uses a variable.
    pub fn is_used(&self, program: &Program, name: &str) -> bool {
        program.used.iter().any(|place| self.variables.get(usize::from(*place)).is_some_and(|(known, _)| known == name))
    }
}

impl Program {
    /// The type of what it gives.
    pub fn ty(&self) -> &Type {
        &self.expr.ty
    }

    /// Evaluates it, for so much at most; says what it has cost.
    pub fn run<'a>(&'a self, scope: &Scope<'a>, limit: u64) -> (Result<Value<'a>, Error>, u64) {
        eval::run(&self.expr, scope, limit)
    }

    /// What an evaluation can cost if `self` and `oldSelf` are what a schema says.
    pub fn estimate(&self, decl: &schema::Decl) -> Bounds {
        estimate::estimate(&self.expr, decl)
    }
}
