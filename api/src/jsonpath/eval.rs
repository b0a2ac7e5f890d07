//! Evaluates a template against an object.

use super::{Fault, Operator, Segment, Slice, Step, fault};
use serde_json::Value as Tree;
use std::borrow::Cow;
use std::cell::Cell;
use std::cmp::Ordering;

/// What a path has come to: parts of the object, and literals.
pub(super) type Values<'a> = Vec<Cow<'a, Tree>>;

/// Bytes of compared text that count as one visited value.
const TEXT_BYTES_PER_VISIT: usize = 64;

/// The number of values that an evaluation may still visit.
pub(super) struct Budget(Cell<usize>);

impl Budget {
    pub(super) fn new(visits: usize) -> Self {
        Self(Cell::new(visits))
    }

    /// Fails if the budget is exhausted, and from then on.
    fn spend(&self, visits: usize) -> Result<(), Fault> {
        self.0.set(self.0.get().saturating_sub(visits));
        if self.0.get() == 0 { Err(fault!("it visits too many values")) } else { Ok(()) }
    }
}

/// Adds the results of each segment for one object.
pub(super) fn segments<'a>(
    segments: &[Segment],
    object: &'a Tree,
    found: &mut Vec<Values<'a>>,
    budget: &Budget,
) -> Result<(), Fault> {
    within(segments, Cow::Borrowed(object), found, budget)
}

fn within<'a>(
    segments: &[Segment],
    object: Cow<'a, Tree>,
    found: &mut Vec<Values<'a>>,
    budget: &Budget,
) -> Result<(), Fault> {
    budget.spend(1 + segments.len())?;
    for segment in segments {
        match segment {
            Segment::Text(text) => found.push(vec![Cow::Owned(Tree::from(text.as_str()))]),
            Segment::Path(steps) => found.push(follow(steps, vec![object.clone()], budget)?),
            Segment::Range { over, body } => {
                for value in follow(over, vec![object.clone()], budget)? {
                    within(body, value, found, budget)?;
                }
            }
        }
    }
    Ok(())
}

fn follow<'a>(steps: &[Step], from: Values<'a>, budget: &Budget) -> Result<Values<'a>, Fault> {
    steps.iter().try_fold(from, |values, step| take(step, values, budget))
}

fn take<'a>(step: &Step, values: Values<'a>, budget: &Budget) -> Result<Values<'a>, Fault> {
    budget.spend(1 + values.len())?;
    Ok(match step {
        Step::Text(text) => vec![Cow::Owned(Tree::from(text.as_str()))],
        Step::Constant(constant) => values.iter().map(|_| Cow::Owned(constant.clone())).collect(),
        Step::Field(name) => values.into_iter().filter_map(|value| field(value, name)).collect(),
        Step::Wildcard => {
            let mut found = Vec::new();
            for value in values {
                found.extend(children(value, budget)?);
            }
            found
        }
        Step::Recursive => {
            let mut found = Vec::new();
            values.into_iter().try_for_each(|value| descend(value, &mut found, budget))?;
            found
        }
        Step::Slice(slice) => {
            let mut found = Vec::new();
            for value in values.into_iter().filter(|value| !value.is_null()) {
                found.extend(cut(*slice, list(value, budget)?)?);
            }
            found
        }
        Step::Filter { left, compared } => {
            let mut found = Vec::new();
            for value in values {
                for entry in list(value, budget)? {
                    if passes(entry.clone(), left, compared.as_ref(), budget)? {
                        found.push(entry);
                    }
                }
            }
            found
        }
        Step::Union(paths) => {
            let mut found = Vec::new();
            for path in paths {
                found.extend(follow(path, values.clone(), budget)?);
            }
            found
        }
    })
}

fn field<'a>(value: Cow<'a, Tree>, name: &str) -> Option<Cow<'a, Tree>> {
    // Literals have no fields: only what belongs to the object is looked into.
    match value {
        Cow::Borrowed(tree) => tree.as_object()?.get(name).map(Cow::Borrowed),
        Cow::Owned(_) => None,
    }
}

/// The values of a map or list, and the bytes of a text.
fn children<'a>(value: Cow<'a, Tree>, budget: &Budget) -> Result<Values<'a>, Fault> {
    budget.spend(child_count(&value))?;
    Ok(match value {
        Cow::Borrowed(Tree::Object(map)) => map.values().map(Cow::Borrowed).collect(),
        Cow::Borrowed(Tree::Array(list)) => list.iter().map(Cow::Borrowed).collect(),
        value => value.as_str().unwrap_or_default().bytes().map(|byte| Cow::Owned(Tree::from(byte))).collect(),
    })
}

fn child_count(value: &Tree) -> usize {
    match value {
        Tree::Object(map) => map.len(),
        Tree::Array(list) => list.len(),
        other => other.as_str().map_or(0, str::len),
    }
}

/// A value that is not empty, and all such values below it.
fn descend<'a>(value: Cow<'a, Tree>, found: &mut Values<'a>, budget: &Budget) -> Result<(), Fault> {
    if child_count(&value) == 0 {
        return Ok(());
    }
    // The bytes of a text are never results, so they are not visited.
    let below = if value.is_string() { Vec::new() } else { children(value.clone(), budget)? };
    found.push(value);
    below.into_iter().try_for_each(|value| descend(value, found, budget))
}

fn list<'a>(value: Cow<'a, Tree>, budget: &Budget) -> Result<Values<'a>, Fault> {
    match value {
        Cow::Borrowed(Tree::Array(_)) => children(value, budget),
        other => Err(fault!("{} is not a list", kind(&other))),
    }
}

fn kind(tree: &Tree) -> &'static str {
    match tree {
        Tree::Null => "null",
        Tree::Bool(_) => "a truth value",
        Tree::Number(_) => "a number",
        Tree::String(_) => "a text",
        Tree::Array(_) => "a list",
        Tree::Object(_) => "a map",
    }
}

fn cut<'a>(slice: Slice, list: Values<'a>) -> Result<Values<'a>, Fault> {
    let len = i64::try_from(list.len()).unwrap_or(i64::MAX);
    let from_end = |at: i64| if at < 0 { at.saturating_add(len) } else { at };
    let (start, end, step) = match slice {
        Slice::At(at) => (from_end(at), from_end(at).saturating_add(1), 1),
        Slice::Between { start, end, step } => {
            (from_end(start.unwrap_or(0)), end.map_or(len, from_end), step.unwrap_or(1))
        }
    };
    if start == end {
        return Ok(Vec::new());
    }
    if start < 0 || start >= len || end < 0 || end > len {
        let at = if start < 0 || start >= len { start } else { end - 1 };
        return Err(fault!("the list index {at} is out of bounds: the length is {len}"));
    }
    if start >= end {
        return Err(fault!("the first index {start} is greater than the last {end}"));
    }
    if step <= 0 {
        return Err(fault!("a step must be greater than 0, not {step}"));
    }
    // All three are at least 0 here, and none is far beyond the length.
    let [start, end, step] = [start, end, step.min(len)].map(|number| usize::try_from(number).unwrap_or(usize::MAX));
    Ok(list.into_iter().take(end).skip(start).step_by(step).collect())
}

fn passes(
    entry: Cow<'_, Tree>,
    left: &[Step],
    compared: Option<&(Operator, Vec<Step>)>,
    budget: &Budget,
) -> Result<bool, Fault> {
    let results = |path: &[Step]| follow(path, vec![entry.clone()], budget);
    let Some((operator, right)) = compared else {
        // A path that cannot be followed counts as one that leads somewhere, as with `kubectl`.
        let exists = results(left).map_or(true, |found| !found.is_empty());
        // That does not apply to an exhausted budget.
        return budget.spend(1).map(|()| exists);
    };
    let one = |path: &[Step]| {
        let mut found = results(path)?;
        if found.len() > 1 {
            return Err(fault!("a filter compares one value at a time, not {}", found.len()));
        }
        Ok(found.pop())
    };
    let (Some(left), Some(right)) = (one(left)?, one(right)?) else {
        return Ok(false);
    };
    budget.spend(left.as_str().map_or(0, str::len) / TEXT_BYTES_PER_VISIT)?;
    let order = compare(&left, &right)?;
    let holds = match operator {
        Operator::Equal => order == Some(Ordering::Equal),
        Operator::NotEqual => order != Some(Ordering::Equal),
        _ if left.is_boolean() => return Err(fault!("booleans cannot be ordered")),
        Operator::Less => order == Some(Ordering::Less),
        Operator::LessOrEqual => matches!(order, Some(Ordering::Less | Ordering::Equal)),
        Operator::Greater => order == Some(Ordering::Greater),
        Operator::GreaterOrEqual => matches!(order, Some(Ordering::Greater | Ordering::Equal)),
    };
    Ok(holds)
}

/// The order of two values of one type. Whole numbers and others are two types.
fn compare(left: &Tree, right: &Tree) -> Result<Option<Ordering>, Fault> {
    match (left, right) {
        (Tree::String(left), Tree::String(right)) => Ok(Some(left.cmp(right))),
        (Tree::Bool(left), Tree::Bool(right)) => Ok(Some(left.cmp(right))),
        (Tree::Number(a), Tree::Number(b)) => match (a.as_i64(), b.as_i64()) {
            (Some(a), Some(b)) => Ok(Some(a.cmp(&b))),
            (None, None) => Ok(a.as_f64().zip(b.as_f64()).and_then(|(a, b)| a.partial_cmp(&b))),
            _ => Err(fault!("`{a}` and `{b}` cannot be compared: one is an integer, the other is not")),
        },
        _ => Err(fault!("{} cannot be compared with {}", kind(left), kind(right))),
    }
}
