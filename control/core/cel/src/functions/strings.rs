//! String functions: searching, splitting, joining and regular expressions.

use super::{Row, printf};
use crate::budget::Budget;
use crate::value::{List, Value, equal};
use crate::{Error, failed, no_overload};
use dhow_api::regexp::{self, Regex};

pub(super) const ROWS: &[Row] = &[
    ("contains", &[".string, string -> bool"], |args, _| match args {
        [Value::String(text), Value::String(part)] => Ok(Value::Bool(text.contains(&**part))),
        _ => Err(no_overload()),
    }),
    ("startsWith", &[".string, string -> bool"], |args, _| match args {
        [Value::String(text), Value::String(begin)] => Ok(Value::Bool(text.starts_with(&**begin))),
        _ => Err(no_overload()),
    }),
    ("endsWith", &[".string, string -> bool"], |args, _| match args {
        [Value::String(text), Value::String(end)] => Ok(Value::Bool(text.ends_with(&**end))),
        _ => Err(no_overload()),
    }),
    ("matches", &["string, string -> bool", ".string, string -> bool"], |args, budget| {
        search(Search::Matches, args, budget)
    }),
    ("find", &[".string, string -> string"], |args, budget| search(Search::Find, args, budget)),
    ("findAll", &[".string, string -> list(string)", ".string, string, int -> list(string)"], |args, budget| {
        search(Search::FindAll, args, budget)
    }),
    ("charAt", &[".string, int -> string"], |args, _| match args {
        [Value::String(text), Value::Int(at)] => {
            let begin = byte_of(text, *at)?;
            Ok(Value::made(text[begin..].chars().take(1).collect::<String>()))
        }
        _ => Err(no_overload()),
    }),
    ("indexOf", &[".string, string -> int", ".string, string, int -> int", ".list(A), A -> int"], |args, budget| {
        match args {
            [Value::String(text), Value::String(part)] => index_of(text, part, 0),
            [Value::String(text), Value::String(part), Value::Int(from)] => index_of(text, part, *from),
            [Value::List(list), item] => position(list, item, 0..list.len(), budget),
            _ => Err(no_overload()),
        }
    }),
    (
        "lastIndexOf",
        &[".string, string -> int", ".string, string, int -> int", ".list(A), A -> int"],
        |args, budget| match args {
            [Value::String(text), Value::String(part)] => last_index_of(text, part, None),
            [Value::String(text), Value::String(part), Value::Int(from)] => last_index_of(text, part, Some(*from)),
            [Value::List(list), item] => position(list, item, (0..list.len()).rev(), budget),
            _ => Err(no_overload()),
        },
    ),
    ("lowerAscii", &[".string -> string"], |args, budget| changed(args, budget, |text| text.to_ascii_lowercase())),
    ("upperAscii", &[".string -> string"], |args, budget| changed(args, budget, |text| text.to_ascii_uppercase())),
    ("trim", &[".string -> string"], |args, budget| changed(args, budget, |text| text.trim().to_owned())),
    ("replace", &[".string, string, string -> string", ".string, string, string, int -> string"], |args, budget| {
        match args {
            [Value::String(text), Value::String(old), Value::String(new)] => replace(text, (old, new), -1, budget),
            [Value::String(text), Value::String(old), Value::String(new), Value::Int(count)] => {
                replace(text, (old, new), *count, budget)
            }
            _ => Err(no_overload()),
        }
    }),
    (
        "split",
        &[".string, string -> list(string)", ".string, string, int -> list(string)"],
        |args, budget| match args {
            [Value::String(text), Value::String(between)] => split(text, between, -1, budget),
            [Value::String(text), Value::String(between), Value::Int(count)] => split(text, between, *count, budget),
            _ => Err(no_overload()),
        },
    ),
    ("substring", &[".string, int -> string", ".string, int, int -> string"], |args, budget| match args {
        [Value::String(text), Value::Int(begin)] => {
            budget.text(text.len())?;
            Ok(Value::made(&text[byte_of(text, *begin)?..]))
        }
        [Value::String(_), Value::Int(begin), Value::Int(end)] if *begin > *end => {
            Err(failed(format!("invalid substring range. start: {begin}, end: {end}")))
        }
        [Value::String(text), Value::Int(begin), Value::Int(end)] => {
            budget.text(text.len())?;
            Ok(Value::made(&text[byte_of(text, *begin)?..byte_of(text, *end)?]))
        }
        _ => Err(no_overload()),
    }),
    ("join", &[".list(string) -> string", ".list(string), string -> string"], |args, budget| match args {
        [Value::List(list)] => join(list, "", budget),
        [Value::List(list), Value::String(between)] => join(list, between, budget),
        _ => Err(no_overload()),
    }),
    ("strings.quote", &["string -> string"], |args, budget| changed(args, budget, printf::quote)),
    ("format", &[".string, list(dyn) -> string"], |args, budget| match args {
        [Value::String(format), Value::List(list)] => printf::format(format, list, budget),
        _ => Err(no_overload()),
    }),
    ("jsonpatch.escapeKey", &["string -> string"], |args, budget| {
        changed(args, budget, |text| text.replace('~', "~0").replace('/', "~1"))
    }),
];

fn changed<'a>(args: &[Value<'a>], budget: &mut Budget, change: impl Fn(&str) -> String) -> Result<Value<'a>, Error> {
    let [Value::String(text)] = args else { return Err(no_overload()) };
    budget.text(text.len())?;
    Ok(Value::made(change(text)))
}

/// The byte at which a character begins; the end is a place too.
fn byte_of(text: &str, at: i64) -> Result<usize, Error> {
    let place =
        usize::try_from(at).ok().and_then(|at| text.char_indices().map(|(byte, _)| byte).chain([text.len()]).nth(at));
    place.ok_or_else(|| failed(format!("index out of range: {at}")))
}

fn index_of<'a>(text: &str, part: &str, from: i64) -> Result<Value<'a>, Error> {
    if part.is_empty() {
        return Ok(Value::Int(from));
    }
    if from < 0 {
        return Err(failed(format!("index out of range: {from}")));
    }
    let Ok(begin) = byte_of(text, from) else { return Ok(Value::Int(-1)) };
    let found = text[begin..].find(part).map(|at| from + text[begin..begin + at].chars().count() as i64);
    Ok(Value::Int(found.unwrap_or(-1)))
}

fn last_index_of<'a>(text: &str, part: &str, from: Option<i64>) -> Result<Value<'a>, Error> {
    if part.is_empty() {
        return Ok(Value::Int(from.unwrap_or_else(|| text.chars().count() as i64)));
    }
    let end = match from {
        None => text.len(),
        Some(from) if from < 0 => return Err(failed(format!("index out of range: {from}"))),
        Some(from) => match byte_of(text, from) {
            Ok(begin) if begin < text.len() => (begin + part.len()).min(text.len()),
            _ => return Ok(Value::Int(-1)),
        },
    };
    let end = (end..=text.len()).find(|end| text.is_char_boundary(*end)).unwrap_or(text.len());
    Ok(Value::Int(text[..end].rfind(part).map_or(-1, |at| text[..at].chars().count() as i64)))
}

fn position<'a>(
    list: &List<'a>,
    item: &Value<'a>,
    mut places: impl Iterator<Item = usize>,
    budget: &mut Budget,
) -> Result<Value<'a>, Error> {
    let found = places.find_map(|at| match list.get(at).and_then(|one| equal(&one, item, budget)) {
        Ok(false) => None,
        Ok(true) => Some(Ok(at as i64)),
        Err(error) => Some(Err(error)),
    });
    Ok(Value::Int(found.unwrap_or(Ok(-1))?))
}

fn replace<'a>(text: &str, (old, new): (&str, &str), count: i64, budget: &mut Budget) -> Result<Value<'a>, Error> {
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    budget.text(text.len() + text.matches(old).take(count).count().saturating_mul(new.len()))?;
    Ok(Value::made(text.replacen(old, new, count)))
}

fn split<'a>(text: &str, between: &str, count: i64, budget: &mut Budget) -> Result<Value<'a>, Error> {
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    budget.text(text.len())?;
    if count == 0 {
        return Ok(Value::list(Vec::new()));
    }
    let parts: Vec<&str> = if between.is_empty() {
        // Into characters, of which the last takes the rest.
        let places = text.char_indices().map(|(at, _)| at).take(count);
        let begins: Vec<usize> = places.collect();
        let ends = begins.iter().skip(1).copied().chain([text.len()]);
        begins.iter().zip(ends).map(|(begin, end)| &text[*begin..end]).collect()
    } else {
        text.splitn(count, between).collect()
    };
    budget.work(parts.len())?;
    Ok(Value::list(parts.into_iter().map(Value::made).collect()))
}

fn join<'a>(list: &List<'a>, between: &str, budget: &mut Budget) -> Result<Value<'a>, Error> {
    let mut joined = String::new();
    for (index, item) in list.items().enumerate() {
        let item = item?;
        let Value::String(text) = &item else { return Err(failed(format!("join: invalid input: {item}"))) };
        budget.text(text.len() + between.len())?;
        if index > 0 {
            joined.push_str(between);
        }
        joined.push_str(text);
    }
    Ok(Value::made(joined))
}

/// Compiles a pattern in the syntax of RE2.
pub(crate) fn pattern(text: &str) -> Result<Regex, Error> {
    regexp::compile(text).map_err(|error| failed(format!("error parsing regexp: {error}")))
}

#[derive(Clone, Copy)]
enum Search {
    Matches,
    Find,
    FindAll,
}

fn search<'a>(search: Search, args: &[Value<'a>], budget: &mut Budget) -> Result<Value<'a>, Error> {
    let Some(Value::String(text)) = args.get(1) else { return Err(no_overload()) };
    look(search, args, budget.pattern(text, pattern)?)
}

/// What `matches`, `find` or `findAll` gives for a pattern that has been read before.
pub(crate) fn with_pattern<'a>(function: &str, args: &[Value<'a>], pattern: &Regex) -> Result<Value<'a>, Error> {
    let search = match function {
        "find" => Search::Find,
        "findAll" => Search::FindAll,
        _ => Search::Matches,
    };
    look(search, args, pattern)
}

fn look<'a>(search: Search, args: &[Value<'a>], pattern: &Regex) -> Result<Value<'a>, Error> {
    let Some(Value::String(text)) = args.first() else { return Err(no_overload()) };
    Ok(match search {
        Search::Matches => Value::Bool(pattern.is_match(text)),
        Search::Find => Value::made(pattern.find_all(text).next().unwrap_or_default()),
        Search::FindAll => {
            let count = match args.get(2) {
                None => usize::MAX,
                Some(Value::Int(count)) => usize::try_from(*count).unwrap_or(usize::MAX),
                Some(_) => return Err(no_overload()),
            };
            Value::list(pattern.find_all(text).take(count).map(Value::made).collect())
        }
    })
}
