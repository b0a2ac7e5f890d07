//! Estimates the cost of an expression statically, from the size limits in a schema.
//!
//! Dhow must accept and reject the same definitions as Kubernetes, so this follows its estimate step by step, even
//! where it is imprecise.

use crate::ast::{Call, Expr, Fold, Kind, Literal, SelectMode};
use crate::cost::{CHECK, LIST, MAP, OBJECT, PER_CHARACTER, PER_PATTERN, scaled};
use crate::functions::Overload;
use crate::schema::Decl;
use crate::types::Type;

/// The least and the most that something costs, or how small and large it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The least.
    pub min: u64,
    /// The most.
    pub max: u64,
}

const UNKNOWN: Bounds = Bounds { min: 0, max: u64::MAX };
/// What a union begins with.
const NOTHING: Bounds = Bounds { min: u64::MAX, max: 0 };

impl Bounds {
    const fn new(min: u64, max: u64) -> Bounds {
        Bounds { min, max }
    }

    const fn exactly(value: u64) -> Bounds {
        Bounds { min: value, max: value }
    }

    fn plus(self, other: Bounds) -> Bounds {
        Bounds::new(self.min.saturating_add(other.min), self.max.saturating_add(other.max))
    }

    fn times(self, other: Bounds) -> Bounds {
        Bounds::new(self.min.saturating_mul(other.min), self.max.saturating_mul(other.max))
    }

    fn scaled(self, factor: f64) -> Bounds {
        Bounds::new(scaled(self.min, factor), scaled(self.max, factor))
    }

    fn or(self, other: Bounds) -> Bounds {
        Bounds::new(self.min.min(other.min), self.max.max(other.max))
    }
}

/// The bounds of a tree whose `self` and `oldSelf` are what a schema says.
pub(crate) fn estimate(expr: &Expr, root: &Decl) -> Bounds {
    Estimator { root, locals: Vec::new() }.visit(expr).cost
}

/// One step of the way from a variable to a value.
#[derive(Clone, Debug, PartialEq)]
enum Step {
    Name(String),
    /// The entries of a list or the values of a map.
    Entries,
    Keys,
}

type Path = Vec<Step>;

/// What is known of an expression.
#[derive(Clone, Debug)]
struct Node<'e> {
    cost: Bounds,
    size: Option<Bounds>,
    path: Path,
    entries: Option<Entries>,
    /// The number that stands in the text, if it is one.
    int: Option<i64>,
    ty: &'e Type,
}

/// How large the keys and values of a list or map are that an expression makes.
#[derive(Clone, Copy, Debug)]
struct Entries {
    is_list: bool,
    key: Bounds,
    value: Bounds,
}

impl Entries {
    fn or(this: Option<Entries>, other: Option<Entries>) -> Option<Entries> {
        let this = this?;
        let other = other?;
        Some(Entries { key: this.key.or(other.key), value: this.value.or(other.value), ..this })
    }
}

struct Local {
    name: String,
    path: Path,
    size: Option<Bounds>,
    entries: Option<Entries>,
}

struct Estimator<'r> {
    root: &'r Decl,
    locals: Vec<Local>,
}

impl<'r> Estimator<'r> {
    fn visit<'e>(&mut self, expr: &'e Expr) -> Node<'e> {
        let mut node =
            Node { cost: Bounds::exactly(0), size: None, path: Path::new(), entries: None, int: None, ty: &expr.ty };
        match &expr.kind {
            Kind::Literal(literal) => {
                if let Literal::Int(int) = literal {
                    node.int = Some(*int);
                }
                node.size = Some(Bounds::exactly(match literal {
                    Literal::String(text) => text.chars().count() as u64,
                    Literal::Bytes(bytes) => bytes.len() as u64,
                    _ => 1,
                }));
            }
            Kind::Ident { name, .. } => {
                node.cost = Bounds::exactly(1);
                match self.locals.iter().rev().find(|local| local.name == *name) {
                    Some(local) => {
                        (node.path, node.entries) = (local.path.clone(), local.entries);
                        node.size = self.size_of(&node).or(local.size);
                        return node;
                    }
                    None => node.path = vec![Step::Name(name.clone())],
                }
            }
            Kind::Select(select) => {
                let operand = self.visit(&select.operand);
                node.cost = operand.cost;
                if select.mode == SelectMode::Optional {
                    node.cost = node.cost.plus(Bounds::exactly(1));
                } else if select.mode == SelectMode::Get {
                    if matches!(operand.ty, Type::Map(_) | Type::Object(_) | Type::Opaque(_)) {
                        node.cost = node.cost.plus(Bounds::exactly(1));
                    }
                    node.path = operand.path;
                    node.path.push(Step::Name(select.field.clone()));
                }
            }
            Kind::Call(call) => return self.call(expr, call),
            Kind::Logic { terms, .. } => {
                let costs: Vec<Bounds> = terms.iter().map(|term| self.visit(term).cost).collect();
                let all = costs.iter().fold(Bounds::exactly(0), |sum, cost| sum.plus(*cost));
                node.cost = Bounds::new(costs.first().map_or(0, |first| first.min), all.max);
            }
            Kind::List(items) => {
                let values = self.visit_all(items.iter().map(|item| &item.value), &mut node.cost);
                node.cost = node.cost.plus(Bounds::exactly(LIST));
                node.size = Some(Bounds::exactly(items.len() as u64));
                node.entries = Some(Entries { is_list: true, key: Bounds::exactly(1), value: values });
            }
            Kind::Map(entries) => {
                let key = self.visit_all(entries.iter().map(|entry| &entry.key), &mut node.cost);
                let value = self.visit_all(entries.iter().map(|entry| &entry.item.value), &mut node.cost);
                node.cost = node.cost.plus(Bounds::exactly(MAP));
                node.size = Some(Bounds::exactly(entries.len() as u64));
                node.entries = Some(Entries { is_list: false, key, value });
            }
            Kind::Struct { fields, .. } => {
                self.visit_all(fields.iter().map(|(_, item)| &item.value), &mut node.cost);
                node.cost = node.cost.plus(Bounds::exactly(OBJECT));
            }
            Kind::Fold(fold) if fold.is_binding() => return self.binding(expr, fold),
            Kind::Fold(fold) => return self.fold(expr, fold),
        }
        node.size = self.size_of(&node);
        node
    }

    /// Adds the costs of expressions, and gives the bounds of their sizes.
    fn visit_all<'e>(&mut self, exprs: impl Iterator<Item = &'e Expr>, cost: &mut Bounds) -> Bounds {
        let mut sizes = NOTHING;
        for expr in exprs {
            let node = self.visit(expr);
            *cost = cost.plus(node.cost);
            sizes = sizes.or(node.size.unwrap_or(UNKNOWN));
        }
        if sizes == NOTHING { Bounds::exactly(0) } else { sizes }
    }

    /// What the schema says of the value at the end of a path.
    fn declared(&self, path: &[Step]) -> Option<Bounds> {
        let mut decl = self.root;
        for step in path.get(1..)? {
            decl = match step {
                Step::Entries => decl.child(None)?,
                // Keys have no schema of their own, and no limit.
                Step::Keys => return decl.child(None).map(|_| Bounds::exactly(0)),
                Step::Name(name) => decl.child(Some(&crate::schema::unescape(name)?))?,
            };
        }
        Some(Bounds::new(0, decl.size_max))
    }

    fn size_of(&self, node: &Node<'_>) -> Option<Bounds> {
        node.size.or_else(|| self.declared(&node.path)).or_else(|| is_scalar(node.ty).then_some(Bounds::exactly(1)))
    }

    fn call<'e>(&mut self, expr: &'e Expr, call: &'e Call) -> Node<'e> {
        let target = call.target.as_ref().map(|target| self.visit(target));
        let args: Vec<Node<'e>> = call.args.iter().map(|arg| self.visit(arg)).collect();
        let mut node =
            Node { cost: Bounds::exactly(0), size: None, path: Path::new(), entries: None, int: None, ty: &expr.ty };
        if call.function == "dyn"
            && let Some(arg) = args.first()
        {
            node.cost = arg.cost.plus(Bounds::exactly(1));
            (node.size, node.entries) = (arg.size, arg.entries);
            return node;
        }
        let given = args.iter().fold(Bounds::exactly(0), |sum, arg| sum.plus(arg.cost));
        let functions = call.resolved.function.map_or(&[][..], |function| &function.overloads[..]);
        let mut cost = NOTHING;
        for place in &call.resolved.overloads {
            let Some(overload) = functions.get(usize::from(*place)) else { continue };
            let (own, size) = self.overload(&call.function, overload, target.as_ref(), &args);
            cost = cost.or(match call.function.as_str() {
                // Only one of the two is evaluated.
                "_?_:_" => args[0].cost.plus(args[1].cost.or(args[2].cost)),
                _ => own.plus(given),
            });
            node.size = match (node.size, size) {
                (Some(so_far), Some(size)) => Some(so_far.or(size)),
                (so_far, size) => so_far.or(size),
            };
            match call.function.as_str() {
                "_[_]" => {
                    node.size = args[0].entries.map(|entries| entries.value);
                    node.path = args[0].path.clone();
                    node.path.push(Step::Entries);
                }
                "_?_:_" => node.entries = Entries::or(args[1].entries, args[2].entries),
                "_+_" => node.entries = Entries::or(args[0].entries, args[1].entries),
                _ => {}
            }
            node.size = self.size_of(&node);
        }
        node.cost = cost.plus(target.map_or(Bounds::exactly(0), |target| target.cost));
        node
    }

    fn size(&self, node: &Node<'_>) -> Bounds {
        node.size.unwrap_or(UNKNOWN)
    }

    /// The entries of a list: their type, and their size if the schema limits it.
    fn element<'e>(&self, list: &Node<'e>) -> Option<(&'e Type, Bounds)> {
        let ty = match list.ty {
            Type::List(entry) | Type::Optional(entry) => &**entry,
            Type::Map(entry) => &entry.0,
            _ => return None,
        };
        let mut path = list.path.clone();
        path.push(Step::Entries);
        let size = if list.path.is_empty() { None } else { self.declared(&path) };
        Some((ty, size.unwrap_or(UNKNOWN)))
    }

    /// What a function itself costs, and how large its result is.
    fn overload(
        &self,
        name: &str,
        overload: &Overload,
        target: Option<&Node<'_>>,
        args: &[Node<'_>],
    ) -> (Bounds, Option<Bounds>) {
        let one = Bounds::exactly(1);
        let size = |index: usize| args.get(index).map_or(UNKNOWN, |arg| self.size(arg));
        let own = target.map_or(UNKNOWN, |target| self.size(target));
        let text = |size: Bounds| size.scaled(PER_CHARACTER);
        let made = |factor: f64, size: Bounds| (size.scaled(factor).plus(Bounds::exactly(1 + LIST)), Some(size));
        let is_text = matches!(overload.args.first(), Some(Type::String | Type::Bytes));
        match name {
            "check" => (Bounds::exactly(CHECK), None),
            "fieldSelector" | "labelSelector" => {
                let parts = size(0).scaled(0.5).scaled((LIST + OBJECT) as f64);
                (Bounds::exactly(LIST).plus(text(size(0))).plus(parts), None)
            }
            "isSorted" | "sum" | "max" | "min" | "indexOf" | "lastIndexOf" => {
                match target.and_then(|target| self.element(target)) {
                    Some((Type::String | Type::Bytes, element)) => (own.times(one.plus(text(element))), None),
                    Some(_) => (own, None),
                    None => (text(own), None),
                }
            }
            "url" | "jsonpatch.escapeKey" => (text(size(0)), Some(size(0))),
            "lowerAscii" | "upperAscii" | "substring" | "trim" => (text(own), Some(own)),
            "replace" => (own.scaled(2.0 * PER_CHARACTER), Some(replaced(own, size(0), size(1)))),
            "split" => {
                let parts = number(args.get(1)).unwrap_or(own.max);
                (own.scaled(2.0 * PER_CHARACTER), Some(Bounds::new(0, parts)))
            }
            "join" => {
                let element = target.and_then(|target| self.element(target)).map(|(_, size)| size);
                let mut joined = element.map_or(Bounds::exactly(0), |element| own.times(element));
                if !args.is_empty() {
                    let between = Bounds::new(own.min.saturating_sub(1), own.max.saturating_sub(1));
                    joined = joined.plus(size(0).times(between));
                }
                (text(joined), Some(joined))
            }
            "find" | "findAll" => (pattern(own, size(0)), Some(Bounds::new(0, own.max))),
            "matches" if target.is_some() => (pattern(own, size(0)), None),
            "cidr" | "isIP" | "isCIDR" | "quantity" | "isQuantity" | "semver" | "isSemver" => (text(size(0)), None),
            "ip" if target.is_none() => (text(size(0)), None),
            "ip.isCanonical" => (size(0).scaled(2.0 * PER_CHARACTER), None),
            "containsIP" | "containsCIDR" => {
                let address = Bounds::new(4, 16);
                let mut cost = text(address.plus(address));
                if name == "containsCIDR" {
                    cost = cost.plus(text(address)).plus(one);
                }
                let is_given_as_text = overload.args.get(1) == Some(&Type::String);
                (if is_given_as_text { cost.plus(text(size(0))) } else { cost }, None)
            }
            "validate" => (text(size(0)).scaled(128.0 * PER_PATTERN), None),
            "format" => (text(own), None),
            "bytes" if is_text => (text(size(0)), Some(Bounds::new(size(0).min, size(0).max.saturating_mul(4)))),
            "string" if overload.args.first() == Some(&Type::Bytes) => {
                (text(size(0)), Some(Bounds::new(size(0).min / 4, size(0).max)))
            }
            "strings.quote" => {
                let quoted = Bounds::new(size(0).min + 2, size(0).max.saturating_mul(2).saturating_add(2));
                (text(size(0)), Some(quoted))
            }
            "startsWith" | "endsWith" => (text(size(0)), None),
            "@in" if matches!(overload.args.get(1), Some(Type::List(_))) => (size(1), None),
            "contains" => (text(own).times(text(size(0))), None),
            "_?_:_" => (Bounds::exactly(0), Some(size(1).or(size(2)))),
            "_+_" if is_text => {
                let sum = size(0).plus(size(1));
                (text(sum), Some(sum))
            }
            "_+_" if matches!(overload.args.first(), Some(Type::List(_))) => (one, Some(size(0).plus(size(1)))),
            "_==_" if args.len() == 2 && args[0].ty == args[1].ty && matches!(args[0].ty, Type::Opaque(_)) => {
                (one, None)
            }
            "_==_" | "_!=_" => (compared(size(0), size(1)), None),
            "_<_" | "_<=_" | "_>_" | "_>=_" if is_text => (compared(size(0), size(1)), None),
            "slice" => {
                let begin = number(args.first()).unwrap_or(0);
                let end = number(args.get(1)).unwrap_or(own.max);
                made(1.0, Bounds::exactly(end.saturating_sub(begin)))
            }
            "lists.range" => made(1.0, Bounds::exactly(number(args.first()).unwrap_or(u64::MAX))),
            "reverse" => made(1.0, own),
            "flatten" => {
                let depth = if args.is_empty() { 1 } else { number(args.first()).unwrap_or(u64::MAX) };
                made(depth as f64, own)
            }
            "distinct" => made(2.0, own.times(own)),
            "sort" | "@sortByAssociatedKeys" => {
                let keys = if name == "sort" { own } else { size(0) };
                let entry = overload.args.last();
                let is_text = matches!(entry, Some(Type::List(entry)) if matches!(**entry, Type::String | Type::Bytes));
                made(if is_text { 2.0 + PER_CHARACTER } else { 2.0 }, keys.times(keys))
            }
            "sets.contains" | "sets.intersects" => (size(0).times(size(1)).plus(one), None),
            "sets.equivalent" => (size(0).times(size(1)).scaled(2.0).plus(one), None),
            _ => (one, None),
        }
    }

    fn fold<'e>(&mut self, expr: &'e Expr, fold: &'e Fold) -> Node<'e> {
        let range = self.visit(&fold.range);
        let init = self.visit(&fold.init);
        let depth = self.locals.len();
        let path = init.path.clone();
        let size = init.size;
        let entries = init.entries;
        self.locals.push(Local { name: fold.accumulator.clone(), path, size, entries });
        let is_list = range.entries.map_or(matches!(range.ty, Type::List(_)), |entries| entries.is_list);
        let mut add = |name: &str, is_value: bool| {
            let mut path = range.path.clone();
            path.push(if is_value { Step::Entries } else { Step::Keys });
            let size = range.entries.map(|entries| if is_value { entries.value } else { entries.key });
            self.locals.push(Local { name: name.to_owned(), path, size, entries: None });
        };
        match &fold.second {
            Some(second) => {
                add(&fold.var, false);
                add(second, true);
            }
            None => add(&fold.var, is_list),
        }
        let round = self.visit(&fold.condition).cost;
        let step = self.visit(&fold.step);
        self.locals.truncate(depth + 1);
        let result = self.visit(&fold.result);
        self.locals.truncate(depth);
        let count = self.size(&range);
        let mut size = None;
        let mut entries = None;
        match &fold.init.kind {
            Kind::Literal(_) => size = init.size,
            Kind::List(_) | Kind::Map(_) => (size, entries) = (Some(count), step.entries),
            _ => {}
        }
        let rounds = count.times(step.cost.plus(round));
        let cost = range.cost.plus(init.cost).plus(result.cost).plus(rounds);
        let mut node = Node { cost, size, path: Path::new(), entries, int: None, ty: &expr.ty };
        node.size = self.size_of(&node);
        node
    }

    fn binding<'e>(&mut self, expr: &'e Expr, fold: &'e Fold) -> Node<'e> {
        let init = self.visit(&fold.init);
        let depth = self.locals.len();
        let path = init.path.clone();
        let size = init.size;
        let entries = init.entries;
        self.locals.push(Local { name: fold.accumulator.clone(), path, size, entries });
        let result = self.visit(&fold.result);
        self.locals.truncate(depth);
        // The empty range is a list too.
        Node {
            cost: Bounds::exactly(LIST).plus(init.cost).plus(result.cost),
            path: Path::new(),
            int: None,
            ty: &expr.ty,
            ..result
        }
    }
}

fn is_scalar(ty: &Type) -> bool {
    match ty {
        Type::Bool | Type::Double | Type::Duration | Type::Int | Type::Timestamp | Type::Uint => true,
        Type::Optional(inner) => is_scalar(inner),
        _ => false,
    }
}

/// A number that stands in the text.
fn number(node: Option<&Node<'_>>) -> Option<u64> {
    node?.int.map(|int| int.max(0) as u64)
}

fn pattern(text: Bounds, pattern: Bounds) -> Bounds {
    text.plus(Bounds::exactly(1)).scaled(PER_CHARACTER).times(pattern.scaled(PER_PATTERN))
}

/// Comparing goes as far as the shorter one.
fn compared(left: Bounds, right: Bounds) -> Bounds {
    let most = left.max.min(right.max);
    Bounds::new(u64::from(most > 0), most).scaled(PER_CHARACTER)
}

/// How long a text is after some parts of it were replaced.
fn replaced(text: Bounds, old: Bounds, new: Bounds) -> Bounds {
    let divided = |size: u64, by: u64| (size as f64 / by as f64).ceil() as u64;
    let (most, kept_most) = match old.min {
        0 => (text.max.saturating_add(1), text.max),
        _ if new.max <= old.min => (0, text.max),
        shortest => (divided(text.max, shortest), 0),
    };
    let (least, kept_least) = match old.max {
        0 => (text.min.saturating_add(1), text.min),
        _ if old.max <= new.min => (0, text.min),
        longest => (divided(text.min, longest), 0),
    };
    Bounds::new(least, most).times(new).plus(Bounds::new(kept_least, kept_most))
}
