//! Validates an object, with the messages of upstream's validator, `go-openapi`.
//!
//! If all alternatives of an `anyOf` or `oneOf` fail, the errors of the best match are reported: the one for which the
//! most checks ran.
//!
//! Values that an update leaves unchanged are not rejected, so a stricter schema does not block updates to existing
//! objects.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use super::{Additional, Keywords, ListType, Node, Shared, ValueType, embedded, formats, lists, numbers};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, goform};

/// More faults than this are not looked for; an answer names fewer.
const FAULTS_MAX: usize = 1000;

/// Finds the faults of a value. `path` is nothing for a whole object; `old` is the value before, if there was one.
pub(crate) fn faults(value: &Tree, node: &Node, old: Option<&Tree>, path: Option<&Path<'_>>, faults: &mut Faults) {
    let found = check(value, node, old, At { value: path, relative: None }, path.is_none());
    let mut seen = BTreeSet::new();
    faults.extend(found.faults.into_iter().filter(|fault| seen.insert(fault.to_string())));
    embedded::check(value, node, path, path.is_none(), faults);
    let mut repeated = Faults::new();
    lists::check(value, node, path, &mut repeated);
    if !repeated.is_empty() {
        // Lists that had such entries before may go on having them.
        let mut before = Faults::new();
        old.inspect(|old| lists::check(old, node, path, &mut before));
        faults.extend(repeated.into_iter().filter(|_| before.is_empty()));
    }
}

/// What came of a check.
#[derive(Default)]
struct Outcome {
    faults: Faults,
    /// How many checks were made.
    checks: usize,
}

impl Outcome {
    fn add(&mut self, other: Outcome) {
        self.checks += other.checks;
        let room = FAULTS_MAX.saturating_sub(self.faults.len());
        self.faults.extend(other.faults.into_iter().take(room));
    }

    fn fault(&mut self, fault: Fault) {
        if self.faults.len() < FAULTS_MAX {
            self.faults.push(fault);
        }
    }

    fn is_valid(&self) -> bool {
        self.faults.is_empty()
    }
}

/// Where a value stands: in the object, and in what is validated by itself (a status), which the sentences speak of.
#[derive(Clone, Copy)]
struct At<'a> {
    value: Option<&'a Path<'a>>,
    relative: Option<&'a Path<'a>>,
}

impl At<'_> {
    /// In sentences.
    fn named(&self) -> String {
        self.relative.map_or_else(String::new, Path::to_string)
    }

    /// In the field of a fault.
    fn place(&self) -> String {
        self.value.map_or_else(|| NOWHERE.to_owned(), Path::to_string)
    }

    fn invalid(&self, value: impl Into<Tree>, words: &str) -> Fault {
        Fault::invalid(self.place(), value, format!("{} in body {words}", self.named()))
    }

    /// A value of another type than the schema's.
    fn untyped(&self, expected: &str, found: &str) -> Fault {
        let detail = format!("{} in body must be of type {expected}: {}", self.named(), crate::field::quote(found));
        Fault::type_invalid(self.place(), found, detail)
    }

    /// A fault that upstream tells without its place.
    fn plain(&self, words: &str) -> Fault {
        Fault::invalid(NOWHERE, "", format!("{} {words}", crate::field::quote(&self.named())))
    }
}

/// How Go writes that there is no path.
const NOWHERE: &str = "<nil>";

fn check(value: &Tree, node: &Node, old: Option<&Tree>, at: At<'_>, is_root: bool) -> Outcome {
    let mut found = check_anew(value, node, old, at, is_root);
    if !found.is_valid() && old == Some(value) {
        found.faults.clear();
    }
    found
}

fn check_anew(value: &Tree, node: &Node, old: Option<&Tree>, at: At<'_>, is_root: bool) -> Outcome {
    let mut found = Outcome::default();
    let more = node.more.as_deref();
    if value.is_null() {
        let types = types_of(node);
        if types.is_empty() || node.nullable {
            found.checks += 1;
        } else {
            found.fault(at.untyped(&types.join(","), "null"));
        }
        check_values(value, more, at, &mut found);
        return found;
    }
    check_type(value, node, at, &mut found);
    if let Some(more) = more {
        check_alternatives(value, more, at, &mut found);
        match value {
            Tree::String(text) => check_text(text, more, at, &mut found),
            Tree::Number(number) => numbers::check(number, node, more, &mut |kind, words| {
                found.faults.push(match kind {
                    numbers::ErrorWording::There => at.invalid(value.clone(), &words),
                    numbers::ErrorWording::Plainly => Fault::invalid(NOWHERE, "", format!("{words} in {}", at.named())),
                });
            }),
            _ => {}
        }
    }
    found.checks += 2;
    match value {
        Tree::Array(list) => check_list(list, node, old, at, &mut found),
        Tree::Object(_) => check_object(value, node, old, at, is_root, &mut found),
        _ => found.checks += 1,
    }
    check_values(value, more, at, &mut found);
    found.checks += 1;
    found
}

fn types_of(node: &Node) -> Vec<&'static str> {
    if node.is_int_or_string {
        return vec!["integer", "string"];
    }
    node.ty.map(ValueType::as_str).into_iter().collect()
}

fn check_type(value: &Tree, node: &Node, at: At<'_>, found: &mut Outcome) {
    let types = types_of(node);
    if types.is_empty() {
        return;
    }
    let actual = match value {
        Tree::Null => "null",
        Tree::Bool(_) => "boolean",
        Tree::String(_) => "string",
        Tree::Array(_) => "array",
        Tree::Object(_) => "object",
        Tree::Number(number) if number.as_i64().is_some() || number.as_u64().is_some() => "integer",
        Tree::Number(_) => "number",
    };
    let is_whole = || value.as_f64().is_some_and(|value| value.fract() == 0.0);
    let fits = types.contains(&actual)
        || (actual == "number" && types.contains(&"integer") && is_whole())
        || (actual == "integer" && types.contains(&"number"));
    if fits {
        found.checks += 1;
        return;
    }
    let format = node.more.as_ref().and_then(|more| more.format.as_deref());
    match (format, actual) {
        // Formats are told in the place of types, except for texts and lists.
        (Some(format), "boolean" | "object") => found.fault(at.untyped(format, "")),
        (Some(format), "integer") => found.fault(at.untyped(format, "int64")),
        (Some(format), "number") => found.fault(at.untyped(format, "float64")),
        _ => found.fault(at.untyped(&types.join(","), actual)),
    }
}

fn check_text(text: &str, more: &Keywords, at: At<'_>, found: &mut Outcome) {
    let length = || text.chars().count() as u64;
    if let Some(max) = more.max_length.filter(|max| length() > *max) {
        found.fault(Fault::too_long(at.place(), usize::try_from(max).unwrap_or(usize::MAX)));
    } else if let Some(min) = more.min_length.filter(|min| length() < *min) {
        found.fault(at.invalid(text, &format!("should be at least {min} chars long")));
    } else if let Some(pattern) = more.pattern.as_ref().filter(|pattern| !pattern.is_match(text)) {
        found.fault(at.invalid(text, &format!("should match '{}'", pattern.as_str())));
    }
    if let Some(format) = more.format.as_deref().filter(|format| !formats::is_match(format, text)) {
        found.fault(at.untyped(format, text));
    }
}

fn check_values(value: &Tree, more: Option<&Keywords>, at: At<'_>, found: &mut Outcome) {
    let Some(more) = more.filter(|more| !more.values.is_empty()) else { return };
    if !value.is_null() && more.values.iter().any(|allowed| numbers::same(allowed, value)) {
        return;
    }
    let shown = |value: &Tree| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let supported: Vec<String> = more.values.iter().map(shown).collect();
    let supported: Vec<&str> = supported.iter().map(String::as_str).collect();
    found.fault(Fault::not_supported(at.place(), value.clone(), &supported));
}

fn check_list(list: &[Tree], node: &Node, old: Option<&Tree>, at: At<'_>, found: &mut Outcome) {
    if let Some(items) = node.items.as_deref() {
        let before = Before::new(old, node);
        for (index, value) in list.iter().enumerate() {
            let [place, relative] = [at.value, at.relative].map(|path| path.map(|path| path.index(index)));
            let at = At { value: place.as_ref(), relative: relative.as_ref() };
            found.add(check(value, items, before.find(value), at, false));
        }
    }
    let Some(more) = node.more.as_deref() else { return };
    let count = list.len() as u64;
    if let Some(min) = more.min_items.filter(|min| count < *min) {
        found.fault(at.invalid(count, &format!("should have at least {min} items")));
    }
    if let Some(max) = more.max_items.filter(|max| count > *max) {
        found.fault(too_many(at, list.len(), max));
    }
}

fn too_many(at: At<'_>, count: usize, max: u64) -> Fault {
    Fault::too_many(at.place(), count, usize::try_from(max).unwrap_or(usize::MAX))
}

/// The entries of the old list, by the values of the list's keys.
#[derive(Default)]
struct Before<'a> {
    keys: &'a [Arc<str>],
    entries: HashMap<Vec<Option<&'a Tree>>, &'a Tree>,
}

impl<'a> Before<'a> {
    fn new(old: Option<&'a Tree>, node: &'a Node) -> Before<'a> {
        let (ListType::Map(keys), Some(Tree::Array(old))) = (&node.list_type, old) else { return Before::default() };
        // Of several that are the same, the first one counts.
        Before { keys, entries: old.iter().rev().map(|entry| (values_of(keys, entry), entry)).collect() }
    }

    fn find(&self, entry: &Tree) -> Option<&'a Tree> {
        self.entries.get(&values_of(self.keys, entry)).copied()
    }
}

fn values_of<'a>(keys: &[Arc<str>], entry: &'a Tree) -> Vec<Option<&'a Tree>> {
    keys.iter().map(|key| entry.get(&**key)).collect()
}

fn check_object(value: &Tree, node: &Node, old: Option<&Tree>, at: At<'_>, is_root: bool, found: &mut Outcome) {
    let Some(map) = value.as_object() else { return };
    if let Some(more) = node.more.as_deref() {
        let count = map.len() as u64;
        if let Some(min) = more.min_properties.filter(|min| count < *min) {
            found.fault(at.invalid(count, &format!("should have at least {min} properties")));
        }
        if let Some(max) = more.max_properties.filter(|max| count > *max) {
            found.fault(too_many(at, map.len(), max));
        }
    }
    for (name, value) in map {
        let place = at.value.map_or_else(|| Path::root(name), |path| path.field(name));
        let relative = at.relative.map_or_else(|| Path::root(name), |path| path.field(name));
        let inner = At { value: Some(&place), relative: Some(&relative) };
        let is_type = is_root && matches!(name.as_str(), "apiVersion" | "kind");
        let old = old.filter(|_| !node.is_atomic && !is_type).and_then(|old| old.get(name));
        match (node.field(name), &node.additional) {
            (Some(field), _) => found.add(check(value, field, old, inner, false)),
            (None, Additional::Of(field)) => found.add(check(value, field, old, inner, false)),
            (None, Additional::Allowed(false)) => {
                let words = format!("{}.{name} in body is a forbidden property", at.named());
                found.fault(Fault::invalid(at.place(), name.as_str(), words));
            }
            (None, _) => {}
        }
    }
    for name in node.required.iter().filter(|name| !map.contains_key(&***name)) {
        match at.value {
            Some(path) => found.fault(Fault::required(path.field(name), "")),
            None => found.fault(Fault::required(name, "")),
        }
    }
}

fn check_alternatives(value: &Tree, more: &Keywords, at: At<'_>, found: &mut Outcome) {
    let outcomes =
        |nodes: &[Shared]| nodes.iter().map(|node| check_anew(value, node, None, at, false)).collect::<Vec<_>>();
    // The first of those that fit best.
    let best = |outcomes: Vec<Outcome>| {
        outcomes.into_iter().reduce(|best, next| if next.checks > best.checks { next } else { best })
    };
    if !more.any_of.is_empty() {
        let mut outcomes = outcomes(&more.any_of);
        match outcomes.iter().position(Outcome::is_valid) {
            Some(at) => found.add(outcomes.swap_remove(at)),
            None => {
                found.fault(at.plain("must validate at least one schema (anyOf)"));
                best(outcomes).into_iter().for_each(|outcome| found.add(outcome));
            }
        }
    }
    if !more.one_of.is_empty() {
        let mut outcomes = outcomes(&more.one_of);
        let valid = outcomes.iter().filter(|outcome| outcome.is_valid()).count();
        let words = "must validate one and only one schema (oneOf).";
        match (valid, outcomes.iter().position(Outcome::is_valid)) {
            (1, Some(at)) => found.add(outcomes.swap_remove(at)),
            (0, _) => {
                found.fault(at.plain(&format!("{words} Found none valid")));
                best(outcomes).into_iter().for_each(|outcome| found.add(outcome));
            }
            (valid, _) => found.fault(at.plain(&format!("{words} Found {valid} valid alternatives"))),
        }
    }
    if !more.all_of.is_empty() {
        let outcomes = outcomes(&more.all_of);
        let valid = outcomes.iter().filter(|outcome| outcome.is_valid()).count();
        let is_complete = valid == outcomes.len();
        outcomes.into_iter().for_each(|outcome| found.add(outcome));
        if !is_complete {
            let none = if valid == 0 { ". None validated" } else { "" };
            found.fault(at.plain(&format!("must validate all the schemas (allOf){none}")));
        }
    }
    if let Some(not) = &more.not
        && check_anew(value, not, None, at, false).is_valid()
    {
        found.fault(at.plain("must not validate the schema (not)"));
    }
}

/// A number as Go's `%v` writes it.
pub(super) fn shown(value: f64) -> String {
    goform::value(&Tree::from(value))
}
