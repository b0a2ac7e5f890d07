//! The parameters of a search, and the filter that they compile to.

use std::borrow::Cow;

use dhow_api::selector::LabelSelector;
use dhow_types::{Time, duration_ms};
use regex_lite::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};

use crate::page::PAGE_LINES_MAX;
use crate::record::stamp;
use crate::source::Source;
use crate::visible::visible;

/// The path of the kubelet API to which a [`NodeSearch`] is posted.
pub const NODE_SEARCH_PATH: &str = "/searchLogs";

/// Maximum lines on each side of a line. More are refused.
pub const CONTEXT_LINES_MAX: usize = 100;
const CONTEXT_LINES_DEFAULT: usize = 10;
/// The number of lines in a page if the request has no `limit`.
const LINES_DEFAULT: usize = 1000;
/// Maximum length of a text or pattern. A longer one is refused.
const PATTERN_BYTES_MAX: usize = 1024;
/// Maximum length of a label selector, which nodes match against each Pod. A longer one is refused.
const SELECTOR_BYTES_MAX: usize = 4096;
/// Maximum size of a compiled pattern, to which the time per byte of a log is proportional. A larger one is refused.
const COMPILED_BYTES_MAX: usize = 32 << 10;

/// A search. A condition that is `None` matches everything. Nodes refuse conditions that they do not know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Query {
    /// The only namespace to search.
    pub namespace: Option<String>,
    /// A label selector for Pods.
    pub label_selector: Option<String>,
    /// `KIND/NAME`, or the name of a workload or Pod.
    pub workload: Option<String>,
    /// A Pod's name.
    pub pod: Option<String>,
    /// A container's name.
    pub container: Option<String>,
    /// The earliest timestamp.
    pub since: Option<String>,
    /// A timestamp or the ID of a line. Only lines whose ID sorts before it match.
    pub before: Option<String>,
    /// A text that lines must contain.
    pub text: Option<String>,
    /// A regular expression that lines must match.
    pub grep: Option<String>,
    /// Makes `text` and `grep` ignore the case of ASCII letters.
    pub ignore_case: bool,
    /// Maximum number of lines. The newest ones are returned.
    pub limit: usize,
    /// Asks for the neighbors of one line. It is left out otherwise, for agents that do not know it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub around: Option<Around>,
    /// The only node to ask. The control node applies it.
    #[serde(skip)]
    pub node: Option<String>,
}

/// A line and its neighbors in the log of its container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Around {
    /// The line's ID.
    pub id: String,
    /// The number of lines on each side.
    pub lines: usize,
}

impl Around {
    /// Returns the line's timestamp, the UID of its Pod and its container.
    pub fn parts(&self) -> Option<(&str, &str, &str)> {
        let mut parts = self.id.split('/');
        Some((parts.next().filter(|time| Time::parse(time).is_ok())?, parts.next()?, parts.next()?))
    }
}

/// A parameter that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid `{parameter}`: {why}")]
pub struct QueryError {
    /// The parameter's name.
    pub parameter: String,
    /// The fault.
    pub why: String,
}

fn invalid(parameter: &str, why: impl ToString) -> QueryError {
    QueryError { parameter: parameter.to_owned(), why: why.to_string() }
}

impl Query {
    /// Reads and validates the decoded parameters of a request.
    pub fn parse<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>, now: Time) -> Result<Self, QueryError> {
        let mut query = Self { limit: LINES_DEFAULT, ..Self::default() };
        let mut until = None;
        let mut token = None;
        let mut around = None;
        let mut context = None;
        for (key, value) in pairs.filter(|(_, value)| !value.is_empty()) {
            let text = Some(value.to_owned());
            let time = || parse_time(value, now).map(|time| Some(stamp(time))).map_err(|why| invalid(key, why));
            match key {
                "namespace" => query.namespace = text,
                "labelSelector" => query.label_selector = text,
                "workload" => query.workload = text,
                "pod" => query.pod = text,
                "container" => query.container = text,
                "text" => query.text = text,
                "grep" => query.grep = text,
                "since" => query.since = time()?,
                "until" => until = time()?,
                "continue" => token = text,
                "node" => query.node = text,
                "around" => around = text,
                "context" => {
                    let lines = value.parse::<usize>().ok().filter(|lines| *lines <= CONTEXT_LINES_MAX);
                    context = Some(lines.ok_or_else(|| invalid(key, format!("expected 0 to {CONTEXT_LINES_MAX}")))?);
                }
                "ignoreCase" => {
                    query.ignore_case = value.parse().map_err(|_| invalid(key, "expected true or false"))?
                }
                "limit" => {
                    let limit = value.parse().ok().filter(|limit| (1..=PAGE_LINES_MAX).contains(limit));
                    query.limit = limit.ok_or_else(|| invalid(key, format!("expected 1 to {PAGE_LINES_MAX}")))?;
                }
                // The API server applies it to every request.
                "timeout" => {}
                _ => return Err(invalid(key, "there is no such parameter")),
            }
        }
        if until.is_some() && until <= query.since {
            return Err(invalid("until", "it must be later than `since`"));
        }
        if token.as_ref().is_some_and(|id| id.split_once('/').is_none_or(|(time, _)| Time::parse(time).is_err())) {
            return Err(invalid("continue", "expected the token of the previous page"));
        }
        query.before = until.into_iter().chain(token).min();
        match (around, context) {
            (Some(id), lines) => query.set_around(Around { id, lines: lines.unwrap_or(CONTEXT_LINES_DEFAULT) })?,
            (None, Some(_)) => return Err(invalid("context", "it needs `around`")),
            (None, None) => {}
        }
        Filter::new(query.clone())?;
        Ok(query)
    }

    fn set_around(&mut self, around: Around) -> Result<(), QueryError> {
        if around.id.len() > PATTERN_BYTES_MAX || around.parts().is_none() {
            return Err(invalid("around", "expected the ID of a line"));
        }
        if [&self.text, &self.grep, &self.since, &self.before].iter().any(|condition| condition.is_some()) {
            return Err(invalid("around", "it cannot be combined with a text, a pattern or a time"));
        }
        self.limit = 2 * around.lines + 1;
        self.around = Some(around);
        Ok(())
    }
}

/// Reads a duration before `now`, or a time in RFC 3339.
pub fn parse_time(text: &str, now: Time) -> Result<Time, &'static str> {
    let time = age_ms(text).map(|ms| now - ms).or_else(|| Time::parse(text).ok());
    time.ok_or("expected a duration such as 90s, 15m or 2d, or a time such as 2026-01-02T15:04:05Z")
}

/// Reads a duration that may start with days, as the ages in tables do.
fn age_ms(text: &str) -> Option<u64> {
    let Some((days, rest)) = text.split_once('d') else { return duration_ms(text) };
    let rest = if rest.is_empty() { 0 } else { duration_ms(rest)? };
    rest.checked_add(u64::from(days.parse::<u16>().ok()?) * 86_400_000)
}

/// Logs that a caller may read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Scope {
    /// All logs, also those of deleted namespaces.
    Cluster,
    /// The logs of one namespace, but not those of an earlier one with the same name.
    Namespace {
        /// The namespace's UID.
        uid: String,
        /// The only Pod name that the caller may read.
        pod: Option<String>,
    },
}

impl Scope {
    fn covers(&self, source: &Source) -> bool {
        match self {
            Self::Cluster => true,
            Self::Namespace { uid, pod } => source.namespace_uid.as_ref() == Some(uid) && is(pod, &source.name),
        }
    }
}

/// A control node's request to a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NodeSearch {
    /// The search.
    pub query: Query,
    /// The caller's rights.
    pub scopes: Vec<Scope>,
    /// The name under which the search counts against the limit of concurrent ones.
    pub caller: String,
}

/// A compiled query.
#[derive(Debug)]
pub struct Filter {
    /// The query.
    pub query: Query,
    selector: LabelSelector,
    pattern: Pattern,
}

#[derive(Debug)]
enum Pattern {
    /// Plain alternatives, which are much faster to find than a regular expression.
    Texts(Vec<String>),
    Regex(Regex),
}

impl Filter {
    /// Compiles a query's selector and pattern.
    pub fn new(query: Query) -> Result<Self, QueryError> {
        for (name, value, bytes_max) in [
            ("labelSelector", &query.label_selector, SELECTOR_BYTES_MAX),
            ("text", &query.text, PATTERN_BYTES_MAX),
            ("grep", &query.grep, PATTERN_BYTES_MAX),
        ] {
            if value.as_ref().is_some_and(|value| value.len() > bytes_max) {
                return Err(invalid(name, format!("it is longer than {bytes_max} bytes")));
            }
        }
        let selector = LabelSelector::parse(query.label_selector.as_deref().unwrap_or_default());
        let selector = selector.map_err(|error| invalid("labelSelector", error.message))?;
        let fold = |text: &str| if query.ignore_case { text.to_ascii_lowercase() } else { text.to_owned() };
        let pattern = match (&query.text, &query.grep) {
            (Some(_), Some(_)) => return Err(invalid("text", "it cannot be combined with `grep`")),
            (text, None) => Pattern::Texts(vec![fold(text.as_deref().unwrap_or_default())]),
            (None, Some(grep)) if grep.contains(|c| r"\.+*?()[]{}^$".contains(c)) => {
                let regex =
                    RegexBuilder::new(grep).case_insensitive(query.ignore_case).size_limit(COMPILED_BYTES_MAX).build();
                Pattern::Regex(regex.map_err(|error| invalid("grep", error))?)
            }
            (None, Some(grep)) => Pattern::Texts(grep.split('|').map(fold).collect()),
        };
        Ok(Self { query, selector, pattern })
    }

    /// Checks that a Pod matches, and that one of the scopes covers it.
    pub fn selects(&self, source: &Source, scopes: &[Scope]) -> bool {
        is(&self.query.namespace, &source.namespace)
            && is(&self.query.pod, &source.name)
            && scopes.iter().any(|scope| scope.covers(source))
            && self.query.workload.as_ref().is_none_or(|workload| source.belongs_to(workload))
            && self.selector.matches(|key| source.labels.get(key).map(String::as_str))
    }

    /// Checks whether a container matches.
    pub fn selects_container(&self, name: &str) -> bool {
        is(&self.query.container, name)
    }

    /// Checks whether the [`visible`] text of a line matches.
    pub fn matches(&self, text: &str) -> bool {
        let text = &*visible(text);
        match &self.pattern {
            Pattern::Regex(regex) => regex.is_match(text),
            Pattern::Texts(texts) => {
                let text = if self.query.ignore_case { Cow::Owned(text.to_ascii_lowercase()) } else { text.into() };
                texts.iter().any(|wanted| text.contains(wanted))
            }
        }
    }
}

pub(crate) fn is(wanted: &Option<String>, value: &str) -> bool {
    wanted.as_ref().is_none_or(|wanted| wanted == value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::Owner;

    fn parse(text: &str) -> Result<Query, QueryError> {
        Query::parse(text.split('&').filter_map(|pair| pair.split_once('=')), Time::from_secs(7200))
    }

    fn filter(text: &str) -> Filter {
        Filter::new(parse(text).unwrap()).unwrap()
    }

    #[test]
    fn bad_parameters_are_refused_by_name() {
        let long = format!("text={}", "x".repeat(PATTERN_BYTES_MAX + 1));
        let selector = |terms: usize| format!("labelSelector={}ab", "a,".repeat(terms - 1));
        assert!(parse(&selector(2048)).is_ok());
        for (text, parameter) in [
            ("since=yesterday", "since"),
            ("since=-1h", "since"),
            ("since=1h&until=2h", "until"),
            ("limit=0", "limit"),
            ("limit=5001", "limit"),
            ("grep=(", "grep"),
            ("grep=(a{100}){100}", "grep"),
            ("grep=a&text=b", "text"),
            (&long, "text"),
            ("labelSelector=a b", "labelSelector"),
            (&selector(2049), "labelSelector"),
            ("ignoreCase=yes", "ignoreCase"),
            ("continue=x", "continue"),
            ("around=x", "around"),
            ("around=1970-01-01T00:00:00Z/u/c/0/0&text=a", "around"),
            ("context=3", "context"),
            ("around=1970-01-01T00:00:00Z/u/c/0/0&context=101", "context"),
            ("follow=true", "follow"),
        ] {
            assert_eq!(parse(text).unwrap_err().parameter, parameter, "{text}");
        }
    }

    #[test]
    fn times_are_durations_or_dates() {
        assert_eq!(["2d", "1d1s", "d", "-1d"].map(age_ms), [Some(172_800_000), Some(86_401_000), None, None]);
        let query = parse("since=1h&until=1970-01-01T02:30:00.5+01:00").unwrap();
        assert_eq!(query.since.unwrap(), "1970-01-01T01:00:00.000000000Z");
        assert_eq!(query.before.unwrap(), "1970-01-01T01:30:00.500000000Z");
    }

    #[test]
    fn lines_match_by_text_or_pattern() {
        for (text, expected) in [
            ("", true),
            ("text=Timeout (5s", true),
            ("text=timeout", false),
            ("text=TIMEOUT&ignoreCase=true", true),
            ("grep=refused|Timeout", true),
            ("grep=refused|reset", false),
            (r"grep=^db: t\w+ \(\ds&ignoreCase=true", true),
            ("grep=^Timeout", false),
            (r"grep=s\)$", true),
            ("text=0m", false),
        ] {
            assert_eq!(filter(text).matches("db: Timeout (5s)"), expected, "{text}");
            let colored = "\u{1b}[1mdb\u{1b}[m: \u{1b}[38:5:1m\u{1b}[KTimeout\u{1b}[0m (5s)\r";
            assert_eq!(filter(text).matches(colored), expected, "{text}");
        }
    }

    #[test]
    fn pods_match_by_metadata_within_the_scopes() {
        let source = Source {
            namespace: "shop".into(),
            namespace_uid: Some("n1".into()),
            name: "web-1".into(),
            labels: [("app".into(), "web".into())].into(),
            owners: vec![Owner { kind: "StatefulSet".into(), name: "web".into() }],
            ..Source::default()
        };
        let within = |uid: &str, pod: Option<&str>| Scope::Namespace { uid: uid.into(), pod: pod.map(Into::into) };
        for (text, scope, expected) in [
            ("namespace=shop&labelSelector=app in (web)&workload=statefulset/web", Scope::Cluster, true),
            ("namespace=other", Scope::Cluster, false),
            ("labelSelector=!app", Scope::Cluster, false),
            ("workload=Deployment/web", Scope::Cluster, false),
            ("pod=web", Scope::Cluster, false),
            ("workload=web", within("n1", None), true),
            ("workload=web", within("n2", None), false),
            ("workload=web", within("n1", Some("web")), false),
            ("workload=web-1", within("n1", Some("web-1")), true),
        ] {
            assert_eq!(filter(text).selects(&source, std::slice::from_ref(&scope)), expected, "{text} {scope:?}");
        }
        assert!(!filter("").selects(&Source { namespace_uid: None, ..source }, &[within("n1", None)]));
    }
}
