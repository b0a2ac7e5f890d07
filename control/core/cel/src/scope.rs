//! Variable bindings during evaluation.

use crate::value::Value;
use crate::{Env, Error, Issues, Program, failed};
use std::cell::{Cell, OnceCell};

/// The values of the variables of an [`Env`].
pub struct Scope<'a> {
    slots: Vec<Slot<'a>>,
    /// What variables have cost that are expressions themselves.
    lazy_cost: Cell<u64>,
}

enum Slot<'a> {
    Absent,
    Value(Result<Value<'a>, Error>),
    /// An expression that is evaluated when it is needed first.
    Expression {
        of: &'a Result<Program, Issues>,
        value: OnceCell<Result<Value<'a>, Error>>,
    },
}

/// What one evaluation may cost.
pub const CALL_COST_MAX: u64 = 1_000_000;

impl<'a> Scope<'a> {
    /// A scope without any values.
    pub fn new(env: &Env) -> Scope<'a> {
        let slots = env.variables.iter().map(|_| Slot::Absent);
        Scope { slots: slots.collect(), lazy_cost: Cell::new(0) }
    }

    fn place(env: &Env, name: &str) -> Option<usize> {
        env.variables.iter().position(|(known, _)| known == name)
    }

    /// Gives a variable its value; one that the environment does not have stays unknown.
    pub fn set(&mut self, env: &Env, name: &str, value: Value<'a>) {
        self.set_outcome(env, name, Ok(value));
    }

    /// Gives a variable its value, or what whoever uses it is told instead.
    pub(crate) fn set_outcome(&mut self, env: &Env, name: &str, value: Result<Value<'a>, Error>) {
        if let Some(place) = Scope::place(env, name) {
            self.slots[place] = Slot::Value(value);
        }
    }

    /// Gives a variable an expression as its value. It may use the variables that were declared before it.
    pub fn set_expression(&mut self, env: &Env, name: &str, of: &'a Result<Program, Issues>) {
        if let Some(place) = Scope::place(env, name) {
            self.slots[place] = Slot::Expression { of, value: OnceCell::new() };
        }
    }

    /// What variables have cost since this was asked last.
    pub fn take_lazy_cost(&self) -> u64 {
        self.lazy_cost.take()
    }

    pub(crate) fn get(&self, place: usize, name: &str) -> Result<Value<'a>, Error> {
        match self.slots.get(place) {
            None | Some(Slot::Absent) => Err(failed(format!("no such attribute(s): {name}"))),
            Some(Slot::Value(value)) => value.clone(),
            Some(Slot::Expression { of, value }) => value.get_or_init(|| self.evaluate(of, name)).clone(),
        }
    }

    fn evaluate(&self, of: &'a Result<Program, Issues>, name: &str) -> Result<Value<'a>, Error> {
        let name = name.strip_prefix("variables.").unwrap_or(name);
        let program = of.as_ref().map_err(|issues| {
            failed(format!("composited variable {name:?} fails to compile: compilation failed: {issues}"))
        })?;
        let (value, cost) = program.run(self, CALL_COST_MAX);
        self.lazy_cost.set(self.lazy_cost.get().saturating_add(cost));
        value.map_err(|error| failed(format!("composited variable {name:?} fails to evaluate: {error}")))
    }
}
