//! Applies the rules of a schema to an object.

use super::{Node, Rule, Rules};
use crate::value::Value;
use crate::{CALL_COST_MAX, Error, Scope};
use dhow_api::Tree;
use dhow_api::field::{Fault, Faults, Path};
use std::cell::OnceCell;
use std::rc::Rc;

/// The most that all rules may cost for one object.
const OBJECT_COST_MAX: u64 = 10_000_000;
/// The longest message that an expression may make.
const MESSAGE_BYTES_MAX: usize = 5 << 10;

/// What the rules say of an object.
#[derive(Debug, Default)]
pub struct Verdict {
    /// Why it is refused.
    pub faults: Faults,
    /// Rules that the part of the object broke before already, where it has not changed.
    pub warnings: Vec<String>,
}

impl Rules {
    /// Applies all rules to an object that its schema finds no fault with; `old` is its form before an update.
    pub fn validate(&self, new: &Tree, old: Option<&Tree>) -> Verdict {
        let mut run = Run { left: OBJECT_COST_MAX, verdict: Verdict::default() };
        let origin = old.map(|old| Origin::new(new, old));
        // Being out of budget is in the faults already.
        let _ = run.visit(&self.0, None, new, old, &Beside { same: origin, around: None });
        run.verdict
    }
}

/// The budget is spent: nothing more is looked at.
struct Spent;

struct Run {
    left: u64,
    verdict: Verdict,
}

/// A value and its old form, and whether they are equal once that is asked.
struct Origin<'a> {
    new: &'a Tree,
    old: &'a Tree,
    equal: OnceCell<bool>,
}

impl<'a> Origin<'a> {
    fn new(new: &'a Tree, old: &'a Tree) -> Origin<'a> {
        Origin { new, old, equal: OnceCell::new() }
    }

    fn is_unchanged(&self) -> bool {
        *self.equal.get_or_init(|| self.new == self.old)
    }
}

/// What a value was before: itself, or if that cannot be told, the nearest value around it.
struct Beside<'a> {
    same: Option<Origin<'a>>,
    around: Option<Rc<Origin<'a>>>,
}

impl<'a> Beside<'a> {
    fn is_unchanged(&self) -> bool {
        match (&self.same, &self.around) {
            (Some(same), _) => same.is_unchanged(),
            (None, Some(around)) => around.is_unchanged(),
            (None, None) => false,
        }
    }

    /// The same for a value inside.
    fn inside(&self, new: &'a Tree, old: Option<&'a Tree>) -> Beside<'a> {
        let around = match &self.same {
            Some(same) => Some(Rc::new(Origin::new(same.new, same.old))),
            None => self.around.clone(),
        };
        Beside { same: old.filter(|_| self.same.is_some()).map(|old| Origin::new(new, old)), around }
    }
}

impl Run {
    fn visit<'a>(
        &mut self,
        node: &'a Node,
        path: Option<&Path<'_>>,
        new: &'a Tree,
        old: Option<&'a Tree>,
        beside: &Beside<'a>,
    ) -> Result<(), Spent> {
        if new.is_null() {
            return Ok(());
        }
        self.rules(node, path, new, old, beside)?;
        for of in &node.all_of {
            let beside = Beside { same: None, around: beside.around.clone() };
            self.visit(of, path, new, old, &beside)?;
        }
        match new {
            Tree::Array(items) => {
                let Some(entry) = &node.entries else { return Ok(()) };
                for (index, item) in items.iter().enumerate() {
                    let before = old.and_then(|old| node.entry_like(old, item));
                    let beside = beside.inside(item, before);
                    match path {
                        Some(path) => self.visit(entry, Some(&path.index(index)), item, before, &beside)?,
                        None => self.visit(entry, None, item, before, &beside)?,
                    }
                }
            }
            Tree::Object(fields) => {
                for (name, value) in fields {
                    let is_entry = !node.properties.contains_key(name);
                    let Some(of) = node.properties.get(name).or(node.entries.as_deref()) else { continue };
                    let before = old.and_then(|old| old.get(name));
                    let beside = beside.inside(value, before);
                    match path {
                        Some(path) if is_entry => self.visit(of, Some(&path.key(name)), value, before, &beside)?,
                        Some(path) => self.visit(of, Some(&path.field(name)), value, before, &beside)?,
                        None => self.visit(of, Some(&Path::root(name)), value, before, &beside)?,
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn rules<'a>(
        &mut self,
        node: &'a Node,
        path: Option<&Path<'_>>,
        new: &'a Tree,
        old: Option<&'a Tree>,
        beside: &Beside<'a>,
    ) -> Result<(), Spent> {
        let place = path.map_or_else(|| "<nil>".to_owned(), ToString::to_string);
        let old = old.filter(|old| !old.is_null());
        let value = |tree: &'a Tree| Value::typed(tree, node.decl.as_deref());
        // Whole objects are not shown in what is told of them.
        let is_shown = !matches!(node.type_name.as_str(), "object" | "array");
        for rule in &node.rules {
            let refuse = |words: String| Fault::invalid(&place, node.type_name.as_str(), words);
            let program = match &rule.program {
                None => continue,
                Some(Ok(program)) => program,
                Some(Err(words)) => {
                    self.verdict.faults.push(refuse(format!("rule compile error: {words}")));
                    continue;
                }
            };
            if rule.is_transition && old.is_none() && !rule.optional_old {
                continue;
            }
            let mut scope = Scope::new(&node.env);
            scope.set_outcome(&node.env, "self", value(new));
            let before = old.map(value).transpose();
            scope.set_outcome(
                &node.env,
                "oldSelf",
                match rule.optional_old {
                    true => before.map(|before| Value::Optional(before.map(Rc::new))),
                    false => before.map(|before| before.unwrap_or(Value::Null)),
                },
            );
            let (outcome, cost) = program.run(&scope, CALL_COST_MAX);
            if cost > self.left {
                let words =
                    "validation failed due to running out of cost budget, no further validation rules will be run";
                self.verdict.faults.push(refuse(words.to_owned()));
                return Err(Spent);
            }
            self.left -= cost;
            match outcome {
                Ok(Value::Bool(true)) => continue,
                Ok(_) => {}
                Err(Error::Exceeded) => {
                    let why = Error::Exceeded;
                    let words = format!(
                        "'{why}': no further validation rules will be run due to call cost exceeds limit for rule: {}",
                        rule.words()
                    );
                    self.verdict.faults.push(refuse(words));
                    return Err(Spent);
                }
                Err(why) => {
                    let words = match why == Error::NoOverload {
                        true => format!(
                            "'{why}': call arguments did not match a supported operator, function or macro signature for \
                             rule: {}",
                            rule.words()
                        ),
                        false => format!("{why} evaluating rule: {}", rule.words()),
                    };
                    self.verdict.faults.push(refuse(words));
                    continue;
                }
            }
            let message = self.message(rule, &scope);
            let place = match (place.as_str(), rule.field.as_str()) {
                (place, "") => place.to_owned(),
                ("<nil>", field) => field.to_owned(),
                (place, field) => format!("{place}.{field}"),
            };
            let fault = match rule.reason.as_str() {
                "FieldValueForbidden" => Fault::forbidden(place, message),
                "FieldValueRequired" => Fault::required(place, message),
                "FieldValueDuplicate" => Fault::duplicate(place, new.clone()),
                _ => Fault::invalid(place, new.clone(), message),
            };
            let fault = if is_shown { fault } else { fault.without_value() };
            if !rule.is_transition && beside.is_unchanged() {
                self.verdict.warnings.push(fault.to_string());
            } else {
                self.verdict.faults.push(fault);
            }
        }
        Ok(())
    }

    /// What is said of a broken rule.
    fn message<'a>(&mut self, rule: &'a Rule, scope: &Scope<'a>) -> String {
        let limit = self.left.min(CALL_COST_MAX);
        let made = rule.message_expression.as_ref().map(|program| program.run(scope, limit));
        let made = made.and_then(|(outcome, cost)| {
            self.left = self.left.saturating_sub(cost);
            Some(outcome.ok()?.as_str()?.trim().to_owned())
        });
        let is_fit = |text: &String| !text.is_empty() && text.len() <= MESSAGE_BYTES_MAX && !text.contains('\n');
        made.filter(is_fit).unwrap_or_else(|| match rule.message.is_empty() {
            true => format!("failed rule: {}", rule.text.trim()),
            false => rule.message.trim().to_owned(),
        })
    }
}

impl Node {
    /// The old entry with the same keys.
    fn entry_like<'a>(&self, old: &'a Tree, item: &Tree) -> Option<&'a Tree> {
        if self.keys.is_empty() {
            return None;
        }
        let same = |old: &Tree| self.keys.iter().all(|key| old.get(key) == item.get(key));
        old.as_array()?.iter().find(|old| same(old))
    }
}
