//! The syntax tree, built by the parser and annotated by the type checker.

use crate::functions::Function;
use crate::types::Type;
use dhow_api::regexp::Regex;

/// Deeper trees are refused: each level costs stack when the tree is checked, evaluated and dropped.
pub(crate) const HEIGHT_MAX: u16 = 250;

/// One node.
#[derive(Clone, Debug)]
pub(crate) struct Expr {
    /// Where it stands in the text, in characters.
    pub(crate) at: u32,
    /// How many levels there are, this one included.
    pub(crate) height: u16,
    /// Its type; set by the checker.
    pub(crate) ty: Type,
    pub(crate) kind: Kind,
}

#[derive(Clone, Debug)]
pub(crate) enum Kind {
    Literal(Literal),
    Ident { name: String, slot: Slot },
    Select(Box<Select>),
    Call(Box<Call>),
    Logic { is_or: bool, terms: Vec<Expr> },
    List(Vec<Item>),
    Map(Vec<Entry>),
    Struct { name: String, fields: Vec<(String, Item)> },
    Fold(Box<Fold>),
}

/// A constant.
#[derive(Clone, Debug)]
pub(crate) enum Literal {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    String(String),
    Bytes(Vec<u8>),
    Type(Type),
}

/// Where the value of a name is at run time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Slot {
    /// The checker has not seen it.
    Unknown,
    /// A declared variable.
    Global(u16),
    /// A variable of a comprehension.
    Local(u16),
}

/// `operand.field`
#[derive(Clone, Debug)]
pub(crate) struct Select {
    pub(crate) operand: Expr,
    pub(crate) field: String,
    pub(crate) mode: SelectMode,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SelectMode {
    /// `a.b`
    Get,
    /// `has(a.b)`
    Test,
    /// `a.?b`
    Optional,
}

/// A function, a method or an operator.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) function: String,
    /// What a method is called on.
    pub(crate) target: Option<Expr>,
    pub(crate) args: Vec<Expr>,
    /// What the checker has found.
    pub(crate) resolved: Resolved,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Resolved {
    pub(crate) function: Option<&'static Function>,
    /// The overloads that may apply, by their places.
    pub(crate) overloads: Vec<u16>,
    /// The pattern, if it is a constant.
    pub(crate) regex: Option<Box<Regex>>,
}

/// An entry of a list, or a value in a map or object, that may be left out at run time.
#[derive(Clone, Debug)]
pub(crate) struct Item {
    pub(crate) value: Expr,
    pub(crate) optional: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) key: Expr,
    pub(crate) item: Item,
}

/// A comprehension: `range` is gone through from `init`, by `step`, as long as `condition` holds; `result` is what comes out.
#[derive(Clone, Debug)]
pub(crate) struct Fold {
    pub(crate) range: Expr,
    pub(crate) var: String,
    pub(crate) second: Option<String>,
    pub(crate) accumulator: String,
    pub(crate) init: Expr,
    pub(crate) condition: Expr,
    pub(crate) step: Expr,
    pub(crate) result: Expr,
}

impl Fold {
    /// Whether it only gives a name to a value, as `cel.bind` does.
    pub(crate) fn is_binding(&self) -> bool {
        matches!(&self.range.kind, Kind::List(items) if items.is_empty())
            && matches!(self.condition.kind, Kind::Literal(Literal::Bool(false)))
    }
}

impl Expr {
    pub(crate) fn new(at: u32, kind: Kind) -> Expr {
        let mut height = 0;
        visit(&kind, &mut |child| height = height.max(child.height));
        Expr { at, height: height.saturating_add(1), ty: Type::Error, kind }
    }

    pub(crate) fn call(at: u32, function: &str, args: Vec<Expr>) -> Expr {
        Expr::method(at, function, None, args)
    }

    pub(crate) fn method(at: u32, function: &str, target: Option<Expr>, args: Vec<Expr>) -> Expr {
        let call = Call { function: function.to_owned(), target, args, resolved: Resolved::default() };
        Expr::new(at, Kind::Call(Box::new(call)))
    }

    pub(crate) fn ident(at: u32, name: &str) -> Expr {
        Expr::new(at, Kind::Ident { name: name.to_owned(), slot: Slot::Unknown })
    }

    pub(crate) fn literal(at: u32, literal: Literal) -> Expr {
        Expr::new(at, Kind::Literal(literal))
    }

    /// The dotted name that a chain of fields spells, if it is one.
    pub(crate) fn qualified_name(&self) -> Option<String> {
        match &self.kind {
            Kind::Ident { name, .. } => Some(name.clone()),
            Kind::Select(select) if select.mode == SelectMode::Get => {
                Some(format!("{}.{}", select.operand.qualified_name()?, select.field))
            }
            _ => None,
        }
    }
}

fn visit<'a>(kind: &'a Kind, see: &mut dyn FnMut(&'a Expr)) {
    match kind {
        Kind::Literal(_) | Kind::Ident { .. } => {}
        Kind::Select(select) => see(&select.operand),
        Kind::Call(call) => call.target.iter().chain(&call.args).for_each(see),
        Kind::Logic { terms, .. } => terms.iter().for_each(see),
        Kind::List(items) => items.iter().for_each(|item| see(&item.value)),
        Kind::Map(entries) => entries.iter().for_each(|entry| {
            see(&entry.key);
            see(&entry.item.value);
        }),
        Kind::Struct { fields, .. } => fields.iter().for_each(|(_, item)| see(&item.value)),
        Kind::Fold(fold) => {
            [&fold.range, &fold.init, &fold.condition, &fold.step, &fold.result].into_iter().for_each(see);
        }
    }
}
