//! The evaluator.

use crate::ast::{Call, Expr, Fold, Item, Kind, Literal, Select, SelectMode, Slot};
use crate::budget::Budget;
use crate::cost::{self, Cost};
use crate::functions::{field, with_pattern};
use crate::scope::Scope;
use crate::types::Type;
use crate::value::{Map, ObjectLiteral, Value};
use crate::{Error, failed, no_overload};
use std::collections::BTreeMap;
use std::rc::Rc;

type Outcome<'a> = Result<Value<'a>, Error>;

/// One evaluation.
pub(crate) struct Run<'a, 's> {
    scope: &'s Scope<'a>,
    /// The variables of comprehensions. An error is a value here, for a later step may not need it.
    locals: Vec<Outcome<'a>>,
    /// Arguments of the calls that are going on.
    stack: Vec<Value<'a>>,
    budget: Budget,
}

/// Evaluates a checked tree; says what it cost as well.
pub(crate) fn run<'a>(expr: &'a Expr, scope: &Scope<'a>, limit: u64) -> (Outcome<'a>, u64) {
    let mut run = Run { scope, locals: Vec::new(), stack: Vec::new(), budget: Budget::new(limit) };
    let outcome = run.eval(expr);
    (outcome, run.budget.spent())
}

impl<'a> Run<'a, '_> {
    /// Each level of a tree costs a frame of this, so what needs room has a function of its own.
    fn eval(&mut self, expr: &'a Expr) -> Outcome<'a> {
        match &expr.kind {
            Kind::Literal(literal) => Ok(constant(literal)),
            Kind::Ident { name, slot } => self.ident(name, *slot),
            Kind::Select(select) => self.select(select),
            Kind::Call(call) => self.call(expr, call),
            Kind::Logic { is_or, terms } => self.logic(*is_or, terms),
            Kind::List(items) => self.list(expr, items),
            Kind::Map(_) => self.map(expr),
            Kind::Struct { name, fields } => self.object(name, fields),
            Kind::Fold(fold) => self.fold(fold),
        }
    }

    #[inline(never)]
    fn ident(&mut self, name: &'a str, slot: Slot) -> Outcome<'a> {
        self.budget.spend(1)?;
        match slot {
            Slot::Local(place) => self.locals[usize::from(place)].clone(),
            Slot::Global(place) => self.scope.get(usize::from(place), name),
            Slot::Unknown => Err(failed(format!("no such attribute(s): {name}"))),
        }
    }

    #[inline(never)]
    fn select(&mut self, select: &'a Select) -> Outcome<'a> {
        let operand = self.eval(&select.operand)?;
        let name = select.field.as_str();
        self.budget.spend(u64::from(select.mode != SelectMode::Test))?;
        let (of, is_optional) = match &operand {
            Value::Optional(Some(inner)) => (&**inner, true),
            other => (other, false),
        };
        let found = field(of, name)?;
        match (select.mode, found) {
            (SelectMode::Test, found) => Ok(Value::Bool(found.is_some())),
            (SelectMode::Get, Some(found)) if !is_optional => Ok(found),
            (SelectMode::Get, None) if !is_optional && !matches!(operand, Value::Optional(_)) => {
                Err(failed(format!("no such key: {name}")))
            }
            (_, found) => Ok(Value::Optional(found.map(Rc::new))),
        }
    }

    #[inline(never)]
    fn logic(&mut self, is_or: bool, terms: &'a [Expr]) -> Outcome<'a> {
        let mut wrong = None;
        for term in terms {
            match self.eval(term) {
                // One term may settle it, whatever is wrong with the others.
                Ok(Value::Bool(truth)) if truth == is_or => return Ok(Value::Bool(is_or)),
                Ok(Value::Bool(_)) => {}
                Ok(_) => wrong = wrong.or_else(|| Some(no_overload())),
                Err(Error::Exceeded) => return Err(Error::Exceeded),
                Err(error) => wrong = wrong.or(Some(error)),
            }
        }
        wrong.map_or(Ok(Value::Bool(!is_or)), Err)
    }

    #[inline(never)]
    fn call(&mut self, expr: &'a Expr, call: &'a Call) -> Outcome<'a> {
        match (call.function.as_str(), &call.args[..]) {
            ("_?_:_", [condition, yes, no]) => match self.eval(condition)? {
                Value::Bool(truth) => {
                    let chosen = if truth { yes } else { no };
                    // Kubernetes does not count the last step to a value that is only handed on.
                    self.budget.refund(matches!(chosen.kind, Kind::Ident { .. } | Kind::Select(_)));
                    self.eval(chosen)
                }
                _ => Err(no_overload()),
            },
            ("@not_strictly_false", [arg]) => {
                self.budget.spend(1)?;
                match self.eval(arg) {
                    Err(Error::Exceeded) => Err(Error::Exceeded),
                    Ok(Value::Bool(false)) => Ok(Value::Bool(false)),
                    _ => Ok(Value::Bool(true)),
                }
            }
            ("or" | "orValue", [otherwise]) => {
                match (call.target.as_ref().map(|target| self.eval(target)), &call.function[..]) {
                    (Some(Ok(Value::Optional(None))), _) => self.eval(otherwise),
                    (Some(Ok(Value::Optional(Some(value)))), "orValue") => Ok((*value).clone()),
                    (Some(Ok(found @ Value::Optional(_))), _) => Ok(found),
                    (Some(Err(error)), _) => Err(error),
                    _ => Err(no_overload()),
                }
            }
            _ => {
                let base = self.stack.len();
                let outcome = self.apply(expr, call, base);
                self.stack.truncate(base);
                outcome
            }
        }
    }

    /// Calls a function with arguments that are put onto the stack.
    fn apply(&mut self, expr: &'a Expr, call: &'a Call, base: usize) -> Outcome<'a> {
        for (index, arg) in call.target.iter().chain(&call.args).enumerate() {
            let value = match self.accumulator(call, index, arg) {
                Some(value) => value?,
                None => self.eval(arg)?,
            };
            self.stack.push(value);
        }
        let function = call.resolved.function.ok_or_else(no_overload)?;
        let cost = cost::of(call, &self.stack[base..]);
        // What can be expensive is paid for before it is done.
        if let Cost::Fixed(cost) = cost {
            self.budget.spend(cost)?;
        }
        let args = &mut self.stack[base..];
        let value = match &call.resolved.regex {
            Some(regex) => with_pattern(&call.function, args, regex)?,
            // Nothing says of what type the sum of no entries is, but the expression.
            None if call.function == "sum" && args.first().and_then(Value::size) == Some(0) => match expr.ty {
                Type::Uint => Value::Uint(0),
                Type::Double => Value::Double(0.0),
                Type::Duration => Value::Duration(0),
                _ => Value::Int(0),
            },
            None => (function.run)(args, &mut self.budget)?,
        };
        if let Cost::OfResult(factor, beside) = cost {
            self.budget.spend(Cost::of_result(factor, beside, &value))?;
        }
        Ok(value)
    }

    /// Takes what a comprehension has gathered out of its variable, if it is about to be replaced by something longer: so it
    /// grows in its place instead of being copied in each step.
    fn accumulator(&mut self, call: &Call, index: usize, arg: &Expr) -> Option<Outcome<'a>> {
        let Kind::Ident { name, slot: Slot::Local(place) } = &arg.kind else { return None };
        let grows = matches!(call.function.as_str(), "_+_" | "cel.@mapInsert");
        if index > 0 || name != "@result" || !grows {
            return None;
        }
        if let Err(error) = self.budget.spend(1) {
            return Some(Err(error));
        }
        let place = &mut self.locals[usize::from(*place)];
        match place {
            Ok(Value::List(_) | Value::Map(_)) => Some(std::mem::replace(place, Ok(Value::Null))),
            other => Some(other.clone()),
        }
    }

    #[inline(never)]
    fn list(&mut self, expr: &'a Expr, items: &'a [Item]) -> Outcome<'a> {
        let mut list = Vec::with_capacity(items.len());
        for item in items {
            match self.item(item)? {
                Some(value) => list.push(value),
                None => continue,
            }
        }
        self.budget.work(list.len())?;
        self.budget.spend(if cost::is_constant(expr) { 0 } else { cost::LIST })?;
        Ok(Value::list(list))
    }

    /// The value of an entry; nothing if it is an optional one that is absent.
    fn item(&mut self, item: &'a Item) -> Result<Option<Value<'a>>, Error> {
        let value = self.eval(&item.value)?;
        match (item.optional, value) {
            (false, value) => Ok(Some(value)),
            (true, Value::Optional(value)) => Ok(value.map(|value| (*value).clone())),
            (true, value) => Err(failed(format!("cannot initialize optional entry from non-optional value {value}"))),
        }
    }

    #[inline(never)]
    fn map(&mut self, expr: &'a Expr) -> Outcome<'a> {
        let Kind::Map(entries) = &expr.kind else { return Err(no_overload()) };
        let mut map = Map::Made(Rc::new(BTreeMap::new()));
        for entry in entries {
            let key = self.eval(&entry.key)?;
            if let Some(value) = self.item(&entry.item)? {
                map = map.insert(&key, value, &mut self.budget)?;
            }
        }
        self.budget.spend(if cost::is_constant(expr) { 0 } else { cost::MAP })?;
        Ok(Value::Map(map))
    }

    #[inline(never)]
    fn object(&mut self, name: &'a str, fields: &'a [(String, Item)]) -> Outcome<'a> {
        let mut built = Vec::with_capacity(fields.len());
        for (field, item) in fields {
            if let Some(value) = self.item(item)? {
                built.push((field.as_str(), value));
            }
        }
        self.budget.spend(cost::OBJECT)?;
        Ok(Value::Object(Rc::new(ObjectLiteral { name, fields: built })))
    }

    #[inline(never)]
    fn fold(&mut self, fold: &'a Fold) -> Outcome<'a> {
        let range = self.eval(&fold.range)?;
        let init = self.eval(&fold.init);
        let place = self.locals.len();
        self.locals.push(init);
        let outcome = self.steps(fold, &range, place).and_then(|()| self.eval(&fold.result));
        self.locals.truncate(place);
        outcome
    }

    fn steps(&mut self, fold: &'a Fold, range: &Value<'a>, place: usize) -> Result<(), Error> {
        match range {
            Value::List(list) => {
                for index in 0..list.len() {
                    let first = fold.second.is_some().then_some(Ok(Value::Int(index as i64)));
                    if !self.step(fold, place, first, Some(list.get(index)))? {
                        break;
                    }
                }
                Ok(())
            }
            Value::Map(map) => {
                for key in map.keys() {
                    let second =
                        fold.second.is_some().then(|| map.get(&key).and_then(|value| value.ok_or_else(no_overload)));
                    if !self.step(fold, place, Some(Ok(key.value())), second)? {
                        break;
                    }
                }
                Ok(())
            }
            _ => Err(no_overload()),
        }
    }

    /// One round; says whether there may be another.
    fn step(
        &mut self,
        fold: &'a Fold,
        place: usize,
        first: Option<Outcome<'a>>,
        second: Option<Outcome<'a>>,
    ) -> Result<bool, Error> {
        self.budget.work(1)?;
        self.locals.extend(first.into_iter().chain(second));
        let goes_on = match self.eval(&fold.condition) {
            Err(Error::Exceeded) => Err(Error::Exceeded),
            condition => Ok(matches!(condition, Ok(Value::Bool(true)))),
        };
        if goes_on == Ok(true) {
            let next = self.eval(&fold.step);
            if next.as_ref().is_err_and(|error| *error == Error::Exceeded) {
                return Err(Error::Exceeded);
            }
            self.locals[place] = next;
        }
        self.locals.truncate(place + 1);
        goes_on
    }
}

fn constant(literal: &Literal) -> Value<'_> {
    match literal {
        Literal::Null => Value::Null,
        Literal::Bool(truth) => Value::Bool(*truth),
        Literal::Int(int) => Value::Int(*int),
        Literal::Uint(uint) => Value::Uint(*uint),
        Literal::Double(double) => Value::Double(*double),
        Literal::String(text) => Value::text(text),
        Literal::Bytes(bytes) => Value::Bytes(bytes.as_slice().into()),
        Literal::Type(ty) => Value::Type(Rc::new(ty.clone())),
    }
}
