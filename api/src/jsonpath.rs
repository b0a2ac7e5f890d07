//! `kubectl`'s JSONPath templates: text with paths, literals and `{range …}…{end}` in braces.
//!
//! The dialect predates RFC 9535 and differs from it: several paths form one output, results are joined with spaces, a
//! slice past the end is an error, a missing field yields nothing, and a dot in a key is written `\.`. `parse` parses a
//! template and `eval` evaluates it; both are pure. Tests check that the results match `kubectl`'s.

mod eval;
mod parse;

use crate::goform;
use serde_json::Value as Tree;
use std::borrow::Cow;
use std::fmt;

/// Maximum number of values that [`Template::first`] visits, which takes milliseconds. Each union can double the results,
/// so a path of 200 bytes could otherwise fill the memory. Beyond the limit, the evaluation fails.
const VISITS_MAX: usize = 100_000;
/// Each time a template is this many bytes longer, a visit counts once more: it may copy or hash a part of the template.
const TEMPLATE_BYTES_PER_VISIT: usize = 256;

/// Why a template cannot be read, or cannot be followed through an object.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// It is not a template.
    #[error("the jsonpath template `{template}`: {why}")]
    Malformed {
        /// The template.
        template: String,
        /// What is wrong with it.
        why: Fault,
    },
    /// The object is not of the form that it expects.
    #[error("evaluating the jsonpath template `{template}`: {why}")]
    Unfit {
        /// The template.
        template: String,
        /// Where it went wrong.
        why: Fault,
    },
    /// It leads nowhere in any of the objects.
    #[error("none of the objects has a field at `{template}`")]
    Absent {
        /// The template.
        template: String,
    },
}

/// What is wrong, in words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault(String);

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

macro_rules! fault {
    ($($words:tt)*) => { $crate::jsonpath::Fault(format!($($words)*)) };
}
use fault;

/// A template that was read.
#[derive(Clone, Debug, PartialEq)]
pub struct Template {
    text: String,
    segments: Vec<Segment>,
}

/// A part of a template: what stands between two braces, or outside of them.
#[derive(Clone, Debug, PartialEq)]
enum Segment {
    /// Stands as it is.
    Text(String),
    /// `{…}`: the results of a path.
    Path(Vec<Step>),
    /// `{range …}…{end}`: the body once for each result.
    Range { over: Vec<Step>, body: Vec<Segment> },
}

/// A step of a path: makes new results from those of the step before.
#[derive(Clone, Debug, PartialEq)]
enum Step {
    /// A quoted text: one result, whatever came before.
    Text(String),
    /// A number or truth value in place of each result.
    Constant(Tree),
    /// `.name`, `['name']`
    Field(String),
    /// `.*`
    Wildcard,
    /// `..`: each value and all that is below it, except numbers, truth values and what is empty.
    Recursive,
    /// `[1]`, `[-1]`, `[1:3]`, `[::2]`, `[*]`
    Slice(Slice),
    /// `[?(@.a=="b")]`, `[?(@.a)]`
    Filter { left: Vec<Step>, compared: Option<(Operator, Vec<Step>)> },
    /// `[0,2]`, `['a','b']`
    Union(Vec<Vec<Step>>),
}

/// Which entries of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Slice {
    /// One, from the end if negative.
    At(i64),
    /// From one to before another, in steps.
    Between { start: Option<i64>, end: Option<i64>, step: Option<i64> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl Template {
    /// Reads a template.
    pub fn parse(text: &str) -> Result<Self, TemplateError> {
        let segments =
            parse::template(text).map_err(|why| TemplateError::Malformed { template: text.to_owned(), why })?;
        Ok(Self { text: text.to_owned(), segments })
    }

    /// Reads one path, for which the braces and the first dot may be left out: `metadata.name`.
    pub fn parse_relaxed(path: &str) -> Result<Self, TemplateError> {
        let inner = path.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).unwrap_or(path);
        let inner = inner.strip_prefix('.').unwrap_or(inner);
        if inner.is_empty() || inner.contains(['{', '}']) {
            let why = fault!("expected a path such as `.metadata.name`");
            return Err(TemplateError::Malformed { template: path.to_owned(), why });
        }
        Self::parse(&format!("{{.{inner}}}"))
    }

    /// The results for one object: a list for each text and path of the template, in order.
    fn results<'a>(&self, object: &'a Tree, visits_max: usize) -> Result<Vec<eval::Values<'a>>, TemplateError> {
        let mut found = Vec::new();
        eval::segments(&self.segments, object, &mut found, &eval::Budget::new(visits_max))
            .map_err(|why| TemplateError::Unfit { template: self.text.clone(), why })?;
        Ok(found)
    }

    /// The text that the template makes of an object.
    pub fn text(&self, object: &Tree) -> Result<String, TemplateError> {
        let texts =
            |values: eval::Values<'_>| values.iter().map(|value| goform::print(value)).collect::<Vec<_>>().join(" ");
        Ok(self.results(object, usize::MAX)?.into_iter().map(texts).collect())
    }

    /// The results as JSON lists, one for each text and path of the template.
    pub fn json(&self, object: &Tree) -> Result<String, TemplateError> {
        let list = |values: eval::Values<'_>| {
            let list = values.into_iter().map(Cow::into_owned).collect();
            goform::json_pretty(&Tree::Array(list)) + "\n"
        };
        Ok(self.results(object, usize::MAX)?.into_iter().map(list).collect())
    }

    /// That it leads nowhere.
    pub fn absent(&self) -> TemplateError {
        TemplateError::Absent { template: self.text.clone() }
    }

    /// All results of a path, without their places in the text.
    pub fn values(&self, object: &Tree) -> Result<Vec<Tree>, TemplateError> {
        Ok(self.results(object, usize::MAX)?.into_iter().flatten().map(Cow::into_owned).collect())
    }

    /// Returns the first result. Unlike the other methods it has a cost limit, so a server can use it for a client's path.
    pub fn first(&self, object: &Tree) -> Result<Option<Tree>, TemplateError> {
        let visits_max = VISITS_MAX / (1 + self.text.len() / TEMPLATE_BYTES_PER_VISIT);
        Ok(self.results(object, visits_max)?.into_iter().flatten().next().map(Cow::into_owned))
    }
}

#[cfg(test)]
mod tests;
