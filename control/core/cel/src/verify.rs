//! Checks that run after type checking: constant arguments, and lists with mixed element types.

use crate::ast::{Call, Expr, Item, Kind, Literal};
use crate::functions::{clauses, pattern};
use crate::issue::Issue;
use crate::types::Type;
use crate::unify::Mapping;
use crate::value::Moment;
use dhow_types::duration_ns;

/// Completes the types of a tree, reads its patterns, and finds the faults of its constants.
pub(crate) fn verify(expr: &mut Expr, mapping: &Mapping, issues: &mut Vec<Issue>) {
    Verifier { mapping, issues }.verify(expr, Within::Anything);
}

struct Verifier<'a> {
    mapping: &'a Mapping,
    issues: &'a mut Vec<Issue>,
}

/// What stands around an expression.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Within {
    Anything,
    /// The arguments of `format`, whose types may differ.
    Format,
}

impl Verifier<'_> {
    fn issue(&mut self, at: u32, message: String) {
        self.issues.push(Issue { at: Some(at), message });
    }

    fn verify(&mut self, expr: &mut Expr, within: Within) {
        expr.ty = self.mapping.substitute(&expr.ty, true);
        match &mut expr.kind {
            Kind::Literal(_) | Kind::Ident { .. } => {}
            Kind::Select(select) => self.verify(&mut select.operand, within),
            Kind::Call(call) => {
                let within = if call.function == "format" { Within::Format } else { within };
                call.target.iter_mut().chain(&mut call.args).for_each(|arg| self.verify(arg, within));
                self.constants(call);
            }
            Kind::Logic { terms, .. } => terms.iter_mut().for_each(|term| self.verify(term, within)),
            Kind::List(items) => {
                items.iter_mut().for_each(|item| self.verify(&mut item.value, within));
                if within == Within::Anything {
                    self.same_types(items.iter().map(|item| (item.value.at, item_type(item))));
                }
            }
            Kind::Map(entries) => {
                for entry in entries.iter_mut() {
                    self.verify(&mut entry.key, within);
                    self.verify(&mut entry.item.value, within);
                }
                if within == Within::Anything {
                    self.same_types(entries.iter().map(|entry| (entry.key.at, &entry.key.ty)));
                    self.same_types(entries.iter().map(|entry| (entry.item.value.at, item_type(&entry.item))));
                }
            }
            Kind::Struct { fields, .. } => {
                fields.iter_mut().for_each(|(_, item)| self.verify(&mut item.value, within));
            }
            Kind::Fold(fold) => {
                let parts = [&mut fold.range, &mut fold.init, &mut fold.condition, &mut fold.step, &mut fold.result];
                parts.into_iter().for_each(|part| self.verify(part, within));
            }
        }
    }

    fn same_types<'t>(&mut self, mut types: impl Iterator<Item = (u32, &'t Type)>) {
        let Some((_, first)) = types.next() else { return };
        if let Some((at, other)) = types.find(|(_, ty)| *ty != first) {
            self.issue(at, format!("expected type '{}' but found '{}'", first.checker_name(), other.checker_name()));
        }
    }

    fn constants(&mut self, call: &mut Call) {
        let arg = |index: usize| match call.args.get(index).map(|arg| (&arg.kind, arg.at)) {
            Some((Kind::Literal(Literal::String(text)), at)) => Some((text.as_str(), at)),
            _ => None,
        };
        match call.function.as_str() {
            "duration" | "timestamp" => {
                let Some((text, at)) = arg(0) else { return };
                let is_read = match call.function.as_str() {
                    "duration" => duration_ns(text).is_some(),
                    _ => text.len() > 10 && Moment::parse(text).is_some(),
                };
                if !is_read {
                    self.issue(at, format!("invalid {} argument", call.function));
                }
            }
            "matches" | "find" | "findAll" => {
                let Some((text, at)) = arg(usize::from(call.target.is_none())) else { return };
                match pattern(text) {
                    Ok(regex) => call.resolved.regex = Some(Box::new(regex)),
                    Err(_) => self.issue(at, format!("invalid {} argument", call.function)),
                }
            }
            "format" => self.format(call),
            _ => {}
        }
    }

    fn format(&mut self, call: &Call) {
        let Some(Kind::Literal(Literal::String(format))) = call.target.as_ref().map(|target| &target.kind) else {
            return;
        };
        let Some((Kind::List(items), at)) = call.args.first().map(|arg| (&arg.kind, arg.at)) else { return };
        let mut bad = None;
        let shown = clauses(format, items.len(), &mut String::new(), |index, clause, _| {
            clause.check(&items[index].value.ty).inspect_err(|_| bad = Some(items[index].value.at))
        });
        // Upstream shows the bracket of the call, which stands before the list.
        let at = at.saturating_sub(1);
        match shown {
            Err(error) => self.issue(bad.unwrap_or(at), error.to_string()),
            Ok(count) if count < items.len() => {
                let given = items.len();
                self.issue(at, format!("too many arguments supplied to string.format (expected {count}, got {given})"));
            }
            Ok(_) => {}
        }
    }
}

fn item_type(item: &Item) -> &Type {
    if item.optional { item.value.ty.unwrapped().0 } else { &item.value.ty }
}
