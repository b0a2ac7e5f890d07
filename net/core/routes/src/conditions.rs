//! Request matching beyond host and path.

use crate::pattern::{Pattern, Work};
use http::{HeaderMap, HeaderName, Method};
use percent_encoding::percent_decode_str;
use std::borrow::Cow;

/// A request as the table sees it.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    /// The host that it asks for; a port behind it does not matter.
    pub host: &'a str,
    /// The path, as it was sent.
    pub path: &'a str,
    /// What stands behind the question mark.
    pub query: Option<&'a str>,
    /// The method.
    pub method: &'a Method,
    /// The headers.
    pub headers: &'a HeaderMap,
}

/// A value that is asked for.
#[derive(Clone, Debug)]
pub enum Text {
    /// This one.
    Exact(String),
    /// One that the pattern matches as a whole.
    Pattern(Pattern),
}

impl Text {
    fn matches(&self, value: &str, work: &Work) -> bool {
        match self {
            Self::Exact(own) => own == value,
            Self::Pattern(pattern) => pattern.is_match(value, work),
        }
    }
}

/// All of it must hold.
#[derive(Clone, Debug, Default)]
pub struct Conditions {
    /// The method.
    pub method: Option<Method>,
    /// Headers and their values.
    pub headers: Vec<(HeaderName, Text)>,
    /// Parameters of the query and their values.
    pub query: Vec<(String, Text)>,
}

impl Conditions {
    /// Whether every request fulfils them.
    pub fn is_empty(&self) -> bool {
        self.method.is_none() && self.headers.is_empty() && self.query.is_empty()
    }

    pub(crate) fn hold(&self, target: &Target<'_>, work: &Work) -> bool {
        self.method.as_ref().is_none_or(|method| method == target.method)
            && self.headers.iter().all(|(name, wanted)| {
                let mut values = target.headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
                match values.next() {
                    None => false,
                    Some(first) => match values.next() {
                        None => wanted.matches(first, work),
                        // Several lines of one header are one list.
                        Some(second) => {
                            let all: Vec<&str> = [first, second].into_iter().chain(values).collect();
                            wanted.matches(&all.join(","), work)
                        }
                    },
                }
            })
            && self.query.iter().all(|(name, wanted)| {
                parameter(target.query.unwrap_or(""), name).is_some_and(|value| wanted.matches(&value, work))
            })
    }
}

/// The first value of a parameter.
fn parameter<'a>(query: &'a str, name: &str) -> Option<Cow<'a, str>> {
    query.split('&').find_map(|pair| {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        (decode(key) == name).then(|| decode(value))
    })
}

fn decode(text: &str) -> Cow<'_, str> {
    match text.contains('+') {
        false => percent_decode_str(text).decode_utf8_lossy(),
        true => percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned().into(),
    }
}
