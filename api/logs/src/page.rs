//! The results of a search, and their merging.

use std::collections::BTreeMap;

use dhow_types::Time;
use serde::{Deserialize, Serialize};

use crate::query::{Query, is};

/// Maximum number of lines in a page. Older lines go to the next page.
pub const PAGE_LINES_MAX: usize = 5000;
/// The same for the size of its lines in JSON, without the names of their nodes.
pub const PAGE_BYTES_MAX: usize = 2 << 20;
/// An upper bound on the keys and punctuation of a line in JSON.
const LINE_OVERHEAD_BYTES: usize = 128;
/// Maximum length of a line's ID, which clients send back in a URL. A page with a longer one is rejected.
const ID_BYTES_MAX: usize = 512;

/// A line that a search has found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    /// A unique ID that starts with the time.
    pub id: String,
    /// The time by the node's clock, in RFC 3339 with nine digits.
    pub time: String,
    /// The Pod's namespace.
    pub namespace: String,
    /// The Pod's name.
    pub pod: String,
    /// The Pod's UID.
    pub uid: String,
    /// The container's name.
    pub container: String,
    /// The node that has the log. The control node sets it.
    pub node: String,
    /// `stdout` or `stderr`.
    pub stream: String,
    /// The output without its line break. Invalid UTF-8 is replaced.
    pub text: String,
    /// Set by the control node if the Pod no longer exists.
    pub deleted: bool,
}

impl Line {
    /// Returns the size in JSON. Leaves out the node, so that a line has the same size on both sides.
    fn bytes(&self) -> usize {
        let Self { id, time, namespace, pod, uid, container, stream, text, .. } = self;
        let escaped = |byte: u8| match byte {
            b'"' | b'\\' | b'\x08' | b'\x0c' | b'\n' | b'\r' | b'\t' => 2,
            ..b' ' => 6,
            _ => 1,
        };
        let fields = [id, time, namespace, pod, uid, container, stream, text];
        LINE_OVERHEAD_BYTES + fields.iter().flat_map(|field| field.bytes()).map(escaped).sum::<usize>()
    }

    fn has_valid_id(&self) -> bool {
        self.id.len() <= ID_BYTES_MAX
            && self.id.split_once('/').is_some_and(|(time, _)| time == self.time && Time::parse(time).is_ok())
    }

    /// Leaves out the conditions that are expensive or need the Pod's metadata.
    fn is_within(&self, query: &Query) -> bool {
        is(&query.namespace, &self.namespace)
            && is(&query.pod, &self.pod)
            && is(&query.container, &self.container)
            && query.since.as_ref().is_none_or(|since| self.time >= *since)
            && query.before.as_ref().is_none_or(|before| self.id < *before)
    }
}

/// A node's response to a search.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodePage {
    /// The newest matching lines, oldest first.
    pub lines: Vec<Line>,
    /// The ID of the newest line that did not fit.
    pub cut: Option<String>,
    /// The reason why the node has not read all logs.
    pub incomplete: Option<String>,
}

impl NodePage {
    /// Checks that a correct node could have sent this page for a query, by a caller who may read some namespaces.
    pub fn check(&self, query: &Query, may_read: impl Fn(&str) -> bool) -> Result<(), &'static str> {
        let Self { lines, cut, .. } = self;
        let bytes: usize = lines.iter().map(Line::bytes).sum();
        if lines.len() > query.limit || bytes > PAGE_BYTES_MAX {
            return Err("it returned too many lines");
        }
        if !lines.iter().all(Line::has_valid_id) || !lines.is_sorted_by(|older, newer| older.id < newer.id) {
            return Err("it returned lines with invalid IDs");
        }
        if !lines.iter().all(|line| line.is_within(query) && may_read(&line.namespace)) {
            return Err("it returned lines outside the search");
        }
        // A cut hides the older lines of all nodes. No line takes half a page, so a smaller page had room for another.
        let is_full = lines.len() == query.limit || bytes > PAGE_BYTES_MAX / 2;
        if cut.as_ref().is_some_and(|cut| !is_full || lines.first().is_none_or(|oldest| oldest.id <= *cut)) {
            return Err("it left out lines that would have fit");
        }
        Ok(())
    }
}

/// The API's response to a search.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Page {
    /// The start of the search by the control node's clock.
    pub time: String,
    /// The newest matching lines, oldest first.
    pub lines: Vec<Line>,
    /// The token for older lines, if there are any.
    #[serde(rename = "continue", default, skip_serializing_if = "Option::is_none")]
    pub older: Option<String>,
    /// The nodes whose lines may be missing.
    pub warnings: Vec<Warning>,
}

/// A node whose lines may be missing from a page.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Warning {
    /// The node's name.
    pub node: String,
    /// The reason, for programs.
    pub reason: WarningReason,
    /// The reason, for people. It names the node.
    pub message: String,
}

/// The reason of a [`Warning`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum WarningReason {
    /// The node is not connected, or does not respond.
    Unreachable,
    /// Its agent is older than the search.
    Unsupported,
    /// It runs too many searches.
    Busy,
    /// It reached a limit, or could not read a file.
    Incomplete,
    /// Any other error.
    #[serde(other)]
    Failed,
}

/// The newest lines that fit into a page, with no gap between them.
#[derive(Debug)]
pub struct Newest {
    lines: BTreeMap<String, Line>,
    limit: usize,
    bytes: usize,
    cut: Option<String>,
}

impl Newest {
    /// Creates an empty page for at most `limit` lines.
    pub fn new(limit: usize) -> Self {
        Self { lines: BTreeMap::new(), limit: limit.min(PAGE_LINES_MAX), bytes: 0, cut: None }
    }

    /// Returns the ID of the newest line that did not fit. No line up to it is accepted any more.
    pub fn cut(&self) -> Option<&str> {
        self.cut.as_deref()
    }

    /// Adds a line, and drops the oldest ones that no longer fit.
    pub fn push(&mut self, line: Line) {
        if self.cut().is_some_and(|cut| *line.id <= *cut) || self.lines.contains_key(&line.id) {
            return;
        }
        self.bytes += line.bytes();
        self.lines.insert(line.id.clone(), line);
        while self.lines.len() > self.limit || self.bytes > PAGE_BYTES_MAX {
            self.cut = self.pop_oldest();
        }
    }

    /// Adds the lines of a node. Lines of other nodes that are older than its cut must wait for the next page.
    pub fn merge(&mut self, page: NodePage) {
        self.cut = self.cut.take().max(page.cut);
        while self.lines.keys().next().is_some_and(|oldest| Some(oldest) <= self.cut.as_ref()) {
            self.pop_oldest();
        }
        page.lines.into_iter().rev().for_each(|line| self.push(line));
    }

    /// Returns the lines and the cut.
    pub fn finish(self) -> NodePage {
        NodePage { lines: self.lines.into_values().collect(), cut: self.cut, incomplete: None }
    }

    fn pop_oldest(&mut self) -> Option<String> {
        let (id, line) = self.lines.pop_first()?;
        self.bytes -= line.bytes();
        Some(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pages through the logs of nodes, each a list of IDs with the size of their text.
    fn pages(nodes: &[&[(&str, usize)]], limit: usize) -> Vec<String> {
        let mut pages = Vec::new();
        let mut before = "~".to_owned();
        loop {
            let mut merged = Newest::new(limit);
            for lines in nodes {
                let mut own = Newest::new(limit);
                for (id, bytes) in lines.iter().filter(|(id, _)| **id < *before) {
                    own.push(Line { id: (*id).to_owned(), text: "x".repeat(*bytes), ..Line::default() });
                }
                merged.merge(own.finish());
            }
            let page = merged.finish();
            pages.push(page.lines.iter().map(|line| line.id.as_str()).collect());
            if page.cut.is_none() {
                return pages;
            }
            before.clone_from(&page.lines[0].id);
        }
    }

    #[test]
    fn pages_hold_each_line_once_and_in_order() {
        assert_eq!(pages(&[&[("a", 1), ("d", 1), ("e", 1), ("e", 1)], &[("c", 1), ("b", 1)]], 2), ["de", "bc", "a"]);
        let large = PAGE_BYTES_MAX * 2 / 3;
        assert_eq!(pages(&[&[("a", 1), ("c", 1)], &[("b", large), ("d", large)]], 10), ["cd", "ab"]);
    }

    #[test]
    fn a_page_is_limited_by_its_size_in_json() {
        let text: String = ('\0'..='\u{ff}').collect();
        let line = |number: usize| Line { id: format!("{number:04}"), text: text.repeat(9), ..Line::default() };
        assert_eq!(line(0).bytes() - serde_json::to_vec(&line(0)).unwrap().len(), 13);
        let mut newest = Newest::new(PAGE_LINES_MAX);
        (0..500).for_each(|number| newest.push(line(number)));
        let bytes = serde_json::to_vec(&newest.finish().lines).unwrap().len();
        assert!((PAGE_BYTES_MAX * 99 / 100..=PAGE_BYTES_MAX).contains(&bytes), "{bytes}");
    }

    #[test]
    fn pages_that_a_correct_node_cannot_send_are_rejected() {
        let at = |second| crate::record::stamp(Time::from_secs(second));
        let line = |second| {
            let [namespace, pod, container] = ["shop", "web", "c"].map(str::to_owned);
            Line { id: at(second) + "/u", time: at(second), namespace, pod, container, ..Line::default() }
        };
        let [namespace, pod, container] = ["shop", "web", "c"].map(|name| Some(name.to_owned()));
        let since = Some(at(10));
        let before = Some(at(20));
        let query = Query { namespace, pod, container, since, before, limit: 2, ..Query::default() };
        let large = |bytes| Line { text: "x".repeat(bytes), ..line(11) };
        let older = line(10).id;
        for (row, (lines, cut, fault)) in [
            (vec![], None, ""),
            (vec![line(10), line(19)], None, ""),
            (vec![line(11), line(12)], Some(&*older), ""),
            (vec![large(PAGE_BYTES_MAX / 2)], Some(&older), ""),
            (vec![], Some("~"), "left out"),
            (vec![line(11)], Some(&older), "left out"),
            (vec![line(11), line(12)], Some("~"), "left out"),
            (vec![line(11), line(12), line(13)], None, "too many"),
            (vec![large(PAGE_BYTES_MAX)], None, "too many"),
            (vec![line(11), line(11)], Some(&older), "invalid IDs"),
            (vec![Line { id: line(12).id, ..line(11) }], None, "invalid IDs"),
            (vec![Line { id: "~/u".into(), time: "~".into(), ..line(11) }], None, "invalid IDs"),
            (vec![Line { id: at(11) + &"/".repeat(ID_BYTES_MAX), ..line(11) }], None, "invalid IDs"),
            (vec![line(9)], None, "outside"),
            (vec![line(20)], None, "outside"),
            (vec![Line { namespace: "bank".into(), ..line(11) }], None, "outside"),
            (vec![Line { pod: "db".into(), ..line(11) }], None, "outside"),
            (vec![Line { container: "d".into(), ..line(11) }], None, "outside"),
        ]
        .into_iter()
        .enumerate()
        {
            let found = NodePage { lines, cut: cut.map(Into::into), incomplete: None }.check(&query, |_| true);
            assert!(found.err().map_or(fault.is_empty(), |why| !fault.is_empty() && why.contains(fault)), "row {row}");
        }
        let page = NodePage { lines: vec![line(11)], ..NodePage::default() };
        assert_eq!(page.check(&query, |name| name != "shop"), Err("it returned lines outside the search"));
    }
}
