//! List functions: aggregates, set operations and sequence operations.

use super::Row;
use crate::budget::Budget;
use crate::value::{List, Value, compare, equal};
use crate::{Error, failed, no_overload};
use dhow_types::ColdSort as _;
use std::cmp::Ordering;

pub(super) const ROWS: &[Row] = &[
    (
        "isSorted",
        &[
            ".list(int) -> bool",
            ".list(uint) -> bool",
            ".list(double) -> bool",
            ".list(bool) -> bool",
            ".list(duration) -> bool",
            ".list(timestamp) -> bool",
            ".list(string) -> bool",
            ".list(bytes) -> bool",
        ],
        |args, _| {
            let items = all(&args[0])?;
            for pair in items.windows(2) {
                if compare(&pair[0], &pair[1])? == Ordering::Greater {
                    return Ok(Value::Bool(false));
                }
            }
            Ok(Value::Bool(true))
        },
    ),
    (
        "sum",
        &[".list(int) -> int", ".list(uint) -> uint", ".list(double) -> double", ".list(duration) -> duration"],
        |args, budget| {
            let add = super::find("_+_").map(|function| function.run).ok_or_else(no_overload)?;
            let mut items = all(&args[0])?.into_iter();
            let Some(mut sum) = items.next() else { return Ok(Value::Int(0)) };
            for item in items {
                sum = add(&mut [sum, item], budget)?;
            }
            Ok(sum)
        },
    ),
    ("max", EXTREME, |args, _| extreme(&args[0], Ordering::Greater, "max")),
    ("min", EXTREME, |args, _| extreme(&args[0], Ordering::Less, "min")),
    ("slice", &[".list(T), int, int -> list(T)"], |args, budget| match args {
        [Value::List(list), Value::Int(begin), Value::Int(end)] => {
            let wrong = |why: &str| Err(failed(format!("cannot slice({begin}, {end}), {why}")));
            let (Ok(from), Ok(to)) = (usize::try_from(*begin), usize::try_from(*end)) else {
                return wrong("negative indexes not supported");
            };
            if from > to {
                return wrong("start index must be less than or equal to end index");
            }
            if to > list.len() {
                return wrong(&format!("list is length {}", list.len()));
            }
            budget.work(to - from)?;
            Ok(Value::list((from..to).map(|at| list.get(at)).collect::<Result<_, _>>()?))
        }
        _ => Err(no_overload()),
    }),
    ("flatten", &[".list(list(T)) -> list(T)", ".list(dyn), int -> list(dyn)"], |args, budget| {
        let depth = match args.get(1) {
            None => 1,
            Some(Value::Int(depth)) if *depth >= 0 => *depth,
            _ => return Err(failed("level must be non-negative")),
        };
        let mut flat = Vec::new();
        flatten(&args[0], depth, &mut flat, budget)?;
        Ok(Value::list(flat))
    }),
    (
        "sort",
        &[
            ".list(int) -> list(int)",
            ".list(uint) -> list(uint)",
            ".list(double) -> list(double)",
            ".list(bool) -> list(bool)",
            ".list(duration) -> list(duration)",
            ".list(timestamp) -> list(timestamp)",
            ".list(string) -> list(string)",
            ".list(bytes) -> list(bytes)",
        ],
        |args, budget| sort(&args[0], &args[0], budget),
    ),
    (
        "@sortByAssociatedKeys",
        &[
            ".list(T), list(int) -> list(T)",
            ".list(T), list(uint) -> list(T)",
            ".list(T), list(double) -> list(T)",
            ".list(T), list(bool) -> list(T)",
            ".list(T), list(duration) -> list(T)",
            ".list(T), list(timestamp) -> list(T)",
            ".list(T), list(string) -> list(T)",
            ".list(T), list(bytes) -> list(T)",
        ],
        |args, budget| sort(&args[0], &args[1], budget),
    ),
    ("lists.range", &["int -> list(int)"], |args, budget| match args {
        [Value::Int(end)] => {
            budget.work(usize::try_from(*end).unwrap_or(0))?;
            Ok(Value::list((0..*end).map(Value::Int).collect()))
        }
        _ => Err(no_overload()),
    }),
    ("reverse", &[".list(T) -> list(T)"], |args, budget| {
        let mut items = all(&args[0])?;
        budget.work(items.len())?;
        items.reverse();
        Ok(Value::list(items))
    }),
    ("distinct", &[".list(T) -> list(T)"], |args, budget| {
        let mut found: Vec<Value<'_>> = Vec::new();
        'items: for item in all(&args[0])? {
            for one in &found {
                if equal(one, &item, budget)? {
                    continue 'items;
                }
            }
            found.push(item);
        }
        Ok(Value::list(found))
    }),
    ("sets.contains", SETS, |args, budget| Ok(Value::Bool(contains(&args[0], &args[1], budget)?))),
    ("sets.equivalent", SETS, |args, budget| {
        Ok(Value::Bool(contains(&args[0], &args[1], budget)? && contains(&args[1], &args[0], budget)?))
    }),
    ("sets.intersects", SETS, |args, budget| {
        let right = list(&args[1])?;
        for item in list(&args[0])?.items() {
            if right.contains(&item?, budget)? {
                return Ok(Value::Bool(true));
            }
        }
        Ok(Value::Bool(false))
    }),
    ("cel.@mapInsert", &["map(K, V), K, V -> map(K, V)", "map(K, V), map(K, V) -> map(K, V)"], |args, budget| {
        let Value::Map(mut map) = std::mem::replace(&mut args[0], Value::Null) else { return Err(no_overload()) };
        match args {
            [_, key, value] => map = map.insert(key, std::mem::replace(value, Value::Null), budget)?,
            [_, Value::Map(more)] => {
                for key in more.keys() {
                    if let Some(value) = more.get(&key)? {
                        map = map.insert(&key.value(), value, budget)?;
                    }
                }
            }
            _ => return Err(no_overload()),
        }
        Ok(Value::Map(map))
    }),
];

const EXTREME: &[&str] = &[
    ".list(int) -> int",
    ".list(uint) -> uint",
    ".list(double) -> double",
    ".list(bool) -> bool",
    ".list(duration) -> duration",
    ".list(timestamp) -> timestamp",
    ".list(string) -> string",
    ".list(bytes) -> bytes",
];

const SETS: &[&str] = &["list(T), list(T) -> bool"];

fn list<'v, 'a>(value: &'v Value<'a>) -> Result<&'v List<'a>, Error> {
    match value {
        Value::List(list) => Ok(list),
        _ => Err(no_overload()),
    }
}

fn all<'a>(value: &Value<'a>) -> Result<Vec<Value<'a>>, Error> {
    list(value)?.items().collect()
}

/// The entry that is in this order to all others; the first of equal ones.
fn extreme<'a>(value: &Value<'a>, wanted: Ordering, name: &str) -> Result<Value<'a>, Error> {
    let mut items = all(value)?.into_iter();
    let mut found = items.next().ok_or_else(|| failed(format!("{name} called on empty list")))?;
    for item in items {
        if compare(&item, &found)? == wanted {
            found = item;
        }
    }
    Ok(found)
}

fn flatten<'a>(value: &Value<'a>, depth: i64, flat: &mut Vec<Value<'a>>, budget: &mut Budget) -> Result<(), Error> {
    for item in list(value)?.items() {
        let item = item?;
        budget.work(1)?;
        if depth > 0 && matches!(item, Value::List(_)) {
            flatten(&item, depth - 1, flat, budget)?;
        } else {
            flat.push(item);
        }
    }
    Ok(())
}

/// The entries of a list in the order of their keys.
fn sort<'a>(value: &Value<'a>, keys: &Value<'a>, budget: &mut Budget) -> Result<Value<'a>, Error> {
    let items = all(value)?;
    let keys = all(keys)?;
    budget.work(items.len())?;
    let mut pairs: Vec<(Value<'a>, Value<'a>)> = keys.into_iter().zip(items).collect();
    let mut wrong = None;
    pairs.cold_sort_by(|(left, _), (right, _)| {
        compare(left, right).unwrap_or_else(|error| {
            wrong = Some(error);
            Ordering::Equal
        })
    });
    match wrong {
        Some(_) => Err(failed("list elements must have the same type")),
        None => Ok(Value::list(pairs.into_iter().map(|(_, item)| item).collect())),
    }
}

/// Whether all of the second list are in the first.
fn contains<'a>(left: &Value<'a>, right: &Value<'a>, budget: &mut Budget) -> Result<bool, Error> {
    let left = list(left)?;
    for item in list(right)?.items() {
        if !left.contains(&item?, budget)? {
            return Ok(false);
        }
    }
    Ok(true)
}
