//! The results of a search, and their merging.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Maximum number of lines in a page. Older lines go to the next page.
pub const PAGE_LINES_MAX: usize = 5000;
/// The same for the size of its lines, before they are escaped for JSON.
pub const PAGE_BYTES_MAX: usize = 2 << 20;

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
    /// Whether the Pod no longer exists. The control node sets it.
    pub deleted: bool,
}

impl Line {
    /// Leaves out the node, so that a line has the same size on both sides.
    fn bytes(&self) -> usize {
        let Self { id, time, namespace, pod, uid, container, stream, text, .. } = self;
        [id, time, namespace, pod, uid, container, stream, text].iter().map(|text| text.len()).sum()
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
        let (mut pages, mut before) = (Vec::new(), "~".to_owned());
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
}
