//! The type checker: resolves names, infers the type of each expression, and reports mismatches.

use crate::ast::{Call, Expr, Fold, Item, Kind, Literal, SelectMode, Slot};
use crate::functions::{self, Function};
use crate::issue::Issue;
use crate::types::{Fields, ObjectType, Type};
use crate::unify::{Mapping, general};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Below this number, parameters are letters of signatures.
pub(crate) const PARAM_MIN: u32 = 128;

/// What an expression may speak of.
#[derive(Clone, Copy)]
pub(crate) struct Names<'a> {
    pub(crate) variables: &'a [(String, Type)],
    /// Whether it may build `Object{…}` and `JSONPatch{…}`.
    pub(crate) patches: bool,
}

/// What the checker has found beside the types.
pub(crate) struct Checked {
    pub(crate) mapping: Mapping,
    pub(crate) issues: Vec<Issue>,
    /// The variables that are used, by their places.
    pub(crate) used: BTreeSet<u16>,
}

/// Checks a tree and completes it.
pub(crate) fn check(expr: &mut Expr, names: Names<'_>) -> Checked {
    let found = Checked { mapping: Mapping::default(), issues: Vec::new(), used: BTreeSet::new() };
    let mut checker = Checker { names, locals: Vec::new(), next_param: PARAM_MIN, found };
    checker.check(expr);
    checker.found
}

struct Checker<'a> {
    names: Names<'a>,
    /// The variables of the comprehensions around.
    locals: Vec<(String, Type)>,
    next_param: u32,
    found: Checked,
}

impl Checker<'_> {
    fn issue(&mut self, at: u32, message: String) {
        self.found.issues.push(Issue { at: Some(at), message });
    }

    fn undeclared(&mut self, at: u32, name: &str) -> Type {
        self.issue(at, format!("undeclared reference to '{name}' (in container '')"));
        Type::Error
    }

    fn mismatch(&mut self, at: u32, expected: &Type, found: &Type) {
        self.issue(at, format!("expected type '{}' but found '{}'", expected.checker_name(), found.checker_name()));
    }

    fn fresh(&mut self) -> Type {
        self.next_param += 1;
        Type::Param(self.next_param - 1)
    }

    fn known(&self, ty: &Type) -> Type {
        self.found.mapping.substitute(ty, false)
    }

    fn assign(&mut self, expected: &Type, found: &Type) -> bool {
        self.found.mapping.assign(&[(expected, found)])
    }

    fn check(&mut self, expr: &mut Expr) -> Type {
        let at = expr.at;
        let ty = match &mut expr.kind {
            Kind::Literal(literal) => literal.ty(),
            Kind::Ident { .. } | Kind::Select(_) => self.check_name(expr),
            Kind::Call(call) => self.check_call(at, call),
            Kind::Logic { terms, .. } => {
                for term in terms {
                    let ty = self.check(term);
                    if !self.assign(&ty, &Type::Bool) {
                        self.mismatch(term.at, &Type::Bool, &ty);
                    }
                }
                Type::Bool
            }
            Kind::List(items) => {
                let mut joined = None;
                for item in items {
                    let ty = self.check_item(item);
                    joined = Some(self.join(joined, ty));
                }
                Type::list(joined.unwrap_or_else(|| self.fresh()))
            }
            Kind::Map(entries) => {
                let mut keys = None;
                let mut values = None;
                for entry in entries {
                    let key = self.check(&mut entry.key);
                    let value = self.check_item(&mut entry.item);
                    (keys, values) = (Some(self.join(keys, key)), Some(self.join(values, value)));
                }
                Type::map(keys.unwrap_or_else(|| self.fresh()), values.unwrap_or_else(|| self.fresh()))
            }
            Kind::Struct { name, fields } => self.check_struct(at, name, fields),
            Kind::Fold(fold) => self.check_fold(fold),
        };
        expr.ty = ty.clone();
        ty
    }

    /// The place and type of a declared variable.
    fn variable(&mut self, name: &str) -> Option<(Slot, Type)> {
        let place = self.names.variables.iter().position(|(known, _)| known == name)?;
        let slot = u16::try_from(place).ok()?;
        self.found.used.insert(slot);
        Some((Slot::Global(slot), self.names.variables[place].1.clone()))
    }

    fn check_name(&mut self, expr: &mut Expr) -> Type {
        if let Some(name) = expr.qualified_name() {
            let first = name.split('.').next().unwrap_or_default();
            if let Some(place) = self.locals.iter().rposition(|(known, _)| known == first) {
                if let Kind::Ident { slot, .. } = &mut expr.kind {
                    *slot = Slot::Local(place as u16);
                    return self.locals[place].1.clone();
                }
            } else if let Some((slot, ty)) = self.variable(&name) {
                expr.kind = Kind::Ident { name, slot };
                return ty;
            } else if let Some(ty) = Type::named(&name) {
                expr.kind = Kind::Literal(Literal::Type(ty.clone()));
                return Type::Type(Some(Arc::new(ty)));
            }
            if let Kind::Ident { .. } = &expr.kind {
                return self.undeclared(expr.at, &name);
            }
        }
        let at = expr.at;
        let Kind::Select(select) = &mut expr.kind else { return Type::Error };
        let operand = self.check(&mut select.operand);
        let operand = self.known(&operand);
        let (of, is_optional) = operand.unwrapped();
        let field = match of {
            Type::Map(entry) => entry.1.clone(),
            Type::Object(object) => object.field(&select.field).unwrap_or_else(|| {
                self.issue(at, format!("undefined field '{}'", select.field));
                Type::Error
            }),
            Type::Param(_) => {
                self.assign(&Type::Dyn, of);
                Type::Dyn
            }
            Type::Dyn | Type::Error => Type::Dyn,
            _ => {
                self.issue(at, format!("type '{}' does not support field selection", of.checker_name()));
                Type::Dyn
            }
        };
        match select.mode {
            SelectMode::Test => Type::Bool,
            SelectMode::Get if !is_optional => self.known(&field),
            _ => Type::optional(self.known(&field)),
        }
    }

    fn check_item(&mut self, item: &mut Item) -> Type {
        let ty = self.check(&mut item.value);
        if !item.optional {
            return ty;
        }
        let (inner, is_optional) = ty.unwrapped();
        if !is_optional && !inner.is_dyn() {
            self.mismatch(item.value.at, &Type::optional(inner.clone()), inner);
        }
        inner.clone()
    }

    /// One type for what stands beside each other.
    fn join(&mut self, so_far: Option<Type>, next: Type) -> Type {
        match so_far {
            None => next,
            Some(so_far) if self.assign(&so_far, &next) => general(&so_far, &next).clone(),
            Some(_) => Type::Dyn,
        }
    }

    fn check_struct(&mut self, at: u32, name: &str, fields: &mut [(String, Item)]) -> Type {
        let is_patch = name == "Object" || name == "JSONPatch" || name.starts_with("Object.");
        if !is_patch || !self.names.patches {
            return self.undeclared(at, name);
        }
        let object = ObjectType { name: name.to_owned(), fields: Fields::Any };
        for (field, item) in fields {
            if name == "JSONPatch" && !["op", "path", "from", "value"].contains(&field.as_str()) {
                self.issue(at, format!("undefined field '{field}'"));
            }
            let found = self.check_item(item);
            let expected = object.field(field).unwrap_or(Type::Dyn);
            if !self.assign(&expected, &found) {
                let expected = expected.checker_name();
                let found = found.checker_name();
                let message =
                    format!("expected type of field '{field}' is '{expected}' but provided type is '{found}'");
                self.issue(item.value.at, message);
            }
        }
        Type::Object(Arc::new(object))
    }

    fn check_call(&mut self, at: u32, call: &mut Call) -> Type {
        let mut types: Vec<Type> = call.args.iter_mut().map(|arg| self.check(arg)).collect();
        // A dotted function looks like a method: `sets.contains(a, b)`.
        let prefix = call.target.as_ref().and_then(Expr::qualified_name);
        let dotted = prefix.map(|prefix| format!("{prefix}.{}", call.function));
        if let Some(name) = dotted.filter(|name| functions::find(name).is_some()) {
            (call.function, call.target) = (name, None);
        }
        if let Some(target) = &mut call.target {
            types.insert(0, self.check(target));
        }
        match functions::find(&call.function) {
            Some(function) => self.resolve(at, call, function, &types),
            None => self.undeclared(at, &call.function),
        }
    }

    /// Finds the signatures that fit, and what they give.
    fn resolve(&mut self, at: u32, call: &mut Call, function: &'static Function, types: &[Type]) -> Type {
        let is_method = call.target.is_some();
        let mut result: Option<Type> = None;
        call.resolved.function = Some(function);
        for (place, overload) in function.overloads.iter().enumerate() {
            if overload.is_method != is_method || overload.args.len() != types.len() {
                continue;
            }
            let mut letters = Mapping::default();
            for letter in letters_of(&overload.args, &overload.result) {
                letters.add(letter, self.fresh());
            }
            let args: Vec<Type> = overload.args.iter().map(|arg| letters.substitute(arg, false)).collect();
            let pairs: Vec<(&Type, &Type)> = types.iter().zip(&args).collect();
            if !self.found.mapping.assign(&pairs) {
                continue;
            }
            call.resolved.overloads.push(place as u16);
            let given = self.known(&letters.substitute(&overload.result, false));
            result = Some(match result {
                Some(so_far) if !so_far.is_dyn() && so_far != given => Type::Dyn,
                Some(so_far) => so_far,
                None => given,
            });
        }
        result.unwrap_or_else(|| {
            let words: Vec<String> =
                types.iter().map(|ty| self.found.mapping.substitute(ty, true).checker_name()).collect();
            let (target, args) =
                if is_method { (format!("{}.", words[0]), &words[1..]) } else { (String::new(), &words[..]) };
            let applied = format!("{target}({})", args.join(", "));
            self.issue(at, format!("found no matching overload for '{}' applied to '{applied}'", function.name));
            Type::Error
        })
    }

    fn check_fold(&mut self, fold: &mut Fold) -> Type {
        let range = self.check(&mut fold.range);
        let range = self.known(&range);
        let init = self.check(&mut fold.init);
        let depth = self.locals.len();
        self.locals.push((fold.accumulator.clone(), init.clone()));
        let (first, second) = match &range {
            Type::List(entry) => match fold.second {
                Some(_) => (Type::Int, (**entry).clone()),
                None => ((**entry).clone(), Type::Dyn),
            },
            Type::Map(entry) => (entry.0.clone(), entry.1.clone()),
            Type::Dyn | Type::Error | Type::Param(_) => {
                self.assign(&Type::Dyn, &range);
                (Type::Dyn, Type::Dyn)
            }
            other => {
                let message = format!(
                    "expression of type '{}' cannot be range of a comprehension (must be list, map, or dynamic)",
                    other.checker_name()
                );
                self.issue(fold.range.at, message);
                (Type::Error, Type::Error)
            }
        };
        self.locals.push((fold.var.clone(), first));
        if let Some(name) = &fold.second {
            self.locals.push((name.clone(), second));
        }
        for (part, expected) in [(&mut fold.condition, Type::Bool), (&mut fold.step, init)] {
            let found = self.check(part);
            if !self.assign(&expected, &found) {
                self.mismatch(part.at, &expected, &found);
            }
        }
        self.locals.truncate(depth + 1);
        let result = self.check(&mut fold.result);
        self.locals.truncate(depth);
        self.known(&result)
    }
}

/// The letters of a signature.
fn letters_of(args: &[Type], result: &Type) -> BTreeSet<u32> {
    fn gather(ty: &Type, letters: &mut BTreeSet<u32>) {
        match ty {
            Type::Param(letter) => drop(letters.insert(*letter)),
            Type::List(one) | Type::Optional(one) | Type::Type(Some(one)) => gather(one, letters),
            Type::Map(two) => {
                gather(&two.0, letters);
                gather(&two.1, letters);
            }
            _ => {}
        }
    }
    let mut letters = BTreeSet::new();
    args.iter().chain([result]).for_each(|ty| gather(ty, &mut letters));
    letters
}

impl Literal {
    fn ty(&self) -> Type {
        match self {
            Literal::Null => Type::Null,
            Literal::Bool(_) => Type::Bool,
            Literal::Int(_) => Type::Int,
            Literal::Uint(_) => Type::Uint,
            Literal::Double(_) => Type::Double,
            Literal::String(_) => Type::String,
            Literal::Bytes(_) => Type::Bytes,
            Literal::Type(ty) => Type::Type(Some(Arc::new(ty.clone()))),
        }
    }
}
