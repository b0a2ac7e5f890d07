//! Macros: calls that the parser expands to comprehensions and presence tests.

use crate::ast::{Expr, Fold, Item, Kind, Literal, SelectMode};
use crate::issue::Issue;

/// The name of the value that a comprehension gathers; no text can spell it.
const ACCUMULATOR: &str = "@result";

type Expanded = Result<Expr, Issue>;

fn refuse<T>(at: &Expr, message: &str) -> Result<T, Issue> {
    Err(Issue { at: Some(at.at), message: message.to_owned() })
}

/// A call without a receiver.
pub(super) fn function(at: u32, name: &str, args: Vec<Expr>) -> Expanded {
    if name != "has" || args.len() != 1 {
        return Ok(Expr::call(at, name, args));
    }
    let Some(mut arg) = args.into_iter().next() else { return Ok(Expr::call(at, name, Vec::new())) };
    match &mut arg.kind {
        Kind::Select(select) if select.mode == SelectMode::Get => select.mode = SelectMode::Test,
        _ => return refuse(&arg, "invalid argument to has() macro"),
    }
    Ok(Expr { at, ..arg })
}

/// A call with a receiver.
pub(super) fn method(at: u32, name: &str, target: Expr, args: Vec<Expr>) -> Expanded {
    let make = Maker { at };
    match (name, args.len()) {
        ("all" | "exists" | "exists_one" | "existsOne", 2 | 3) => make.quantifier(name, target, args),
        ("map", 2 | 3) | ("filter", 2) => make.list(name, target, args),
        ("transformList" | "transformMap" | "transformMapEntry", 3 | 4) => make.transform(name, target, args),
        ("optMap" | "optFlatMap", 2) => make.optional(name, target, args),
        ("sortBy", 2) => make.sort_by(target, args),
        ("bind", 3) if matches!(&target.kind, Kind::Ident { name, .. } if name == "cel") => {
            let [name, value, body] = exactly(args);
            let name = ident(&name, "cel.bind() variable names must be simple identifiers")?;
            Ok(make.bind(&name, value, body))
        }
        _ => Ok(Expr::method(at, name, Some(target), args)),
    }
}

/// The arguments, whose number has been looked at.
fn exactly<const N: usize>(args: Vec<Expr>) -> [Expr; N] {
    args.try_into().unwrap_or_else(|args: Vec<Expr>| {
        panic!("a macro is chosen by the number of its arguments, not {}", args.len())
    })
}

fn ident(expr: &Expr, otherwise: &str) -> Result<String, Issue> {
    match &expr.kind {
        Kind::Ident { name, .. } => Ok(name.clone()),
        _ => refuse(expr, otherwise),
    }
}

/// Makes nodes that stand where the macro stands.
struct Maker {
    at: u32,
}

/// The parts of a comprehension beside its range and variables.
struct Steps {
    init: Expr,
    condition: Expr,
    step: Expr,
    result: Expr,
}

impl Maker {
    fn literal(&self, literal: Literal) -> Expr {
        Expr::literal(self.at, literal)
    }

    fn call(&self, function: &str, args: Vec<Expr>) -> Expr {
        Expr::call(self.at, function, args)
    }

    fn so_far(&self) -> Expr {
        Expr::ident(self.at, ACCUMULATOR)
    }

    fn list_of(&self, items: Vec<Expr>) -> Expr {
        let items = items.into_iter().map(|value| Item { value, optional: false });
        Expr::new(self.at, Kind::List(items.collect()))
    }

    fn fold(&self, range: Expr, names: Vec<String>, steps: Steps) -> Expr {
        let mut names = names.into_iter();
        let var = names.next().unwrap_or_default();
        let second = names.next();
        let Steps { init, condition, step, result } = steps;
        let accumulator = ACCUMULATOR.to_owned();
        Expr::new(
            self.at,
            Kind::Fold(Box::new(Fold { range, var, second, accumulator, init, condition, step, result })),
        )
    }

    /// Gives a value a name within an expression.
    fn bind(&self, name: &str, value: Expr, body: Expr) -> Expr {
        let fold = Fold {
            range: self.list_of(Vec::new()),
            var: "#unused".to_owned(),
            second: None,
            accumulator: name.to_owned(),
            init: value,
            condition: self.literal(Literal::Bool(false)),
            step: Expr::ident(self.at, name),
            result: body,
        };
        Expr::new(self.at, Kind::Fold(Box::new(fold)))
    }

    /// Takes the names of the variables from the front of the arguments.
    fn names(&self, args: &mut Vec<Expr>, count: usize, otherwise: &str) -> Result<Vec<String>, Issue> {
        let mut names = Vec::new();
        for arg in args.drain(..count) {
            let name = ident(&arg, otherwise)?;
            if names.contains(&name) {
                return refuse(&arg, &format!("duplicate variable name: {name}"));
            }
            if name == "__result__" {
                return refuse(&arg, "iteration variable overwrites accumulator variable");
            }
            names.push(name);
        }
        Ok(names)
    }

    fn quantifier(&self, name: &str, target: Expr, mut args: Vec<Expr>) -> Expanded {
        let count = args.len() - 1;
        let names = self.names(&mut args, count, "argument must be a simple name")?;
        let [test] = exactly(args);
        let steps = match name {
            "all" => Steps {
                init: self.literal(Literal::Bool(true)),
                condition: self.call("@not_strictly_false", vec![self.so_far()]),
                step: Expr::new(self.at, Kind::Logic { is_or: false, terms: vec![self.so_far(), test] }),
                result: self.so_far(),
            },
            "exists" => Steps {
                init: self.literal(Literal::Bool(false)),
                condition: self.call("@not_strictly_false", vec![self.call("!_", vec![self.so_far()])]),
                step: Expr::new(self.at, Kind::Logic { is_or: true, terms: vec![self.so_far(), test] }),
                result: self.so_far(),
            },
            _ => Steps {
                init: self.literal(Literal::Int(0)),
                condition: self.literal(Literal::Bool(true)),
                step: self.when(Some(test), self.call("_+_", vec![self.so_far(), self.literal(Literal::Int(1))])),
                result: self.call("_==_", vec![self.so_far(), self.literal(Literal::Int(1))]),
            },
        };
        Ok(self.fold(target, names, steps))
    }

    /// Does a step only if something holds.
    fn when(&self, filter: Option<Expr>, step: Expr) -> Expr {
        match filter {
            Some(filter) => self.call("_?_:_", vec![filter, step, self.so_far()]),
            None => step,
        }
    }

    fn gather(&self, init: Expr, filter: Option<Expr>, step: Expr) -> Steps {
        let condition = self.literal(Literal::Bool(true));
        Steps { init, condition, step: self.when(filter, step), result: self.so_far() }
    }

    fn list(&self, name: &str, target: Expr, mut args: Vec<Expr>) -> Expanded {
        let var = args[0].clone();
        let names = self.names(&mut args, 1, "argument is not an identifier")?;
        let last = args.pop().unwrap_or_else(|| var.clone());
        let (filter, made) = if name == "filter" { (Some(last), var) } else { (args.pop(), last) };
        let step = self.call("_+_", vec![self.so_far(), self.list_of(vec![made])]);
        Ok(self.fold(target, names, self.gather(self.list_of(Vec::new()), filter, step)))
    }

    fn transform(&self, name: &str, target: Expr, mut args: Vec<Expr>) -> Expanded {
        let key = args[0].clone();
        let names = self.names(&mut args, 2, "argument must be a simple name")?;
        let made = args.pop().unwrap_or_else(|| key.clone());
        let filter = args.pop();
        let no_entries = Expr::new(self.at, Kind::Map(Vec::new()));
        let (init, step) = match name {
            "transformList" => {
                (self.list_of(Vec::new()), self.call("_+_", vec![self.so_far(), self.list_of(vec![made])]))
            }
            "transformMap" => (no_entries, self.call("cel.@mapInsert", vec![self.so_far(), key, made])),
            _ => (no_entries, self.call("cel.@mapInsert", vec![self.so_far(), made])),
        };
        Ok(self.fold(target, names, self.gather(init, filter, step)))
    }

    fn optional(&self, name: &str, target: Expr, args: Vec<Expr>) -> Expanded {
        let [var, body] = exactly(args);
        let var = ident(&var, &format!("{name}() variable name must be a simple identifier"))?;
        let has_value = Expr::method(self.at, "hasValue", Some(target.clone()), Vec::new());
        let bound = self.bind(&var, Expr::method(self.at, "value", Some(target), Vec::new()), body);
        let some = if name == "optMap" { self.call("optional.of", vec![bound]) } else { bound };
        Ok(self.call("_?_:_", vec![has_value, some, self.call("optional.none", Vec::new())]))
    }

    fn sort_by(&self, target: Expr, args: Vec<Expr>) -> Expanded {
        const INPUT: &str = "@__sortBy_input__";
        let input = Expr::ident(self.at, INPUT);
        let keys = self.list("map", input.clone(), args)?;
        Ok(self.bind(INPUT, target, Expr::method(self.at, "@sortByAssociatedKeys", Some(input), vec![keys])))
    }
}
