//! Edits a YAML file line by line, so that its comments and layout stay.
//!
//! Each edit is checked by reading the result. One that would change anything else, as through an alias, is refused.

use super::{is_other_type, read};
use dhow_yaml::{Dialect, Position};
use serde_json::Value as Tree;

/// The unchanged lines that a difference shows around each change.
const CONTEXT_LINES: usize = 2;

/// A change to one field of a map.
#[derive(Clone, Debug)]
pub(crate) struct Edit {
    /// The map, as a JSON pointer whose keys need no escapes.
    pub(crate) map: String,
    pub(crate) key: &'static str,
    /// The items to append to a list, or else the field's value. Only a number without a comment is replaced.
    pub(crate) value: Tree,
}

/// A file's text, and what it was before the edits.
#[derive(Clone)]
pub(crate) struct Text {
    lines: Vec<Line>,
}

#[derive(Clone)]
struct Line {
    /// With its line break.
    now: String,
    before: Option<String>,
}

impl Edit {
    /// The field as YAML, for a user to add.
    pub(crate) fn lines(&self) -> Vec<String> {
        match &self.value {
            Tree::Array(_) => [format!("{}:", self.key)].into_iter().chain(self.items("  ")).collect(),
            value => vec![format!("{}: {}", self.key, flow(value))],
        }
    }

    fn items(&self, indent: &str) -> Vec<String> {
        self.value.as_array().into_iter().flatten().map(|item| format!("{indent}- {}", flow(item))).collect()
    }
}

impl Text {
    pub(crate) fn existing(text: &str) -> Self {
        let line = |line: &str| Line { now: line.to_owned(), before: Some(line.to_owned()) };
        Self { lines: text.split_inclusive('\n').map(line).collect() }
    }

    pub(crate) fn created(text: &str) -> Self {
        Self { lines: text.split_inclusive('\n').map(|line| Line { now: line.to_owned(), before: None }).collect() }
    }

    pub(crate) fn text(&self) -> String {
        self.lines.iter().map(|line| line.now.as_str()).collect()
    }

    /// Returns the text with an edit of one document, or `None` if that cannot be made safely.
    pub(crate) fn edited(&self, document: usize, edit: &Edit) -> Option<Self> {
        let text = self.text();
        let mut expected = read(&text).ok()?;
        let fields = expected.get_mut(document)?.pointer_mut(&edit.map)?.as_object_mut()?;
        let field = format!("{}/{}", edit.map, edit.key);
        let mut edited = self.clone();
        match (fields.get_mut(edit.key), &edit.value) {
            (None, value) => {
                let first_key = locate(&text, document, &edit.map)?;
                let indent = " ".repeat(first_key.column);
                let end = self.end_of_block(first_key.line, |line| line.starts_with(&indent));
                edited.insert(end, edit.lines().iter().map(|line| format!("{indent}{line}")));
                fields.insert(edit.key.to_owned(), value.clone());
            }
            (Some(Tree::Array(items)), Tree::Array(more)) => {
                let first_item = locate(&text, document, &field)?;
                let (indent, _) = self.lines.get(first_item.line - 1)?.now.split_once('-')?;
                let is_inside = |line: &str| line.strip_prefix(indent).is_some_and(|it| it.starts_with([' ', '-']));
                edited.insert(self.end_of_block(first_item.line, is_inside), edit.items(indent));
                items.extend(more.iter().cloned());
            }
            (Some(Tree::Number(old)), Tree::Number(new)) => {
                let at = locate(&text, document, &field)?;
                let line = &mut edited.lines.get_mut(at.line - 1)?.now;
                let (head, tail) = line.split_at(line.char_indices().nth(at.column)?.0);
                let rest = tail.strip_prefix(&old.to_string()).filter(|rest| !rest.contains('#'))?;
                *line = format!("{head}{new}{rest}");
                *old = new.clone();
            }
            _ => return None,
        }
        (read(&edited.text()).ok()? == expected).then_some(edited)
    }

    /// The changed lines after `-` and `+`, with their neighbors. Empty if nothing has changed.
    pub(crate) fn difference(&self) -> String {
        let is_changed = |line: &Line| line.before.as_ref().is_none_or(|it| it.trim_end() != line.now.trim_end());
        let mut shown = Vec::new();
        let mut has_gap = false;
        for (index, line) in self.lines.iter().enumerate() {
            let mut near = self.lines.iter().take(index + CONTEXT_LINES + 1).skip(index.saturating_sub(CONTEXT_LINES));
            if !near.any(is_changed) {
                has_gap = true;
                continue;
            }
            shown.extend(std::mem::take(&mut has_gap).then(|| format!("line {}:", index + 1)));
            shown.extend(line.before.iter().filter(|_| is_changed(line)).map(|it| format!("- {}", it.trim_end())));
            shown.push(format!("{} {}", if is_changed(line) { '+' } else { ' ' }, line.now.trim_end()));
        }
        shown.join("\n")
    }

    /// The number of the last line of the block that starts on line `first`.
    fn end_of_block(&self, first: usize, is_inside: impl Fn(&str) -> bool) -> usize {
        let following = (1..).zip(&self.lines).skip(first).filter(|(_, line)| !line.now.trim().is_empty());
        let candidates = following.take_while(|(_, it)| is_inside(&it.now) || it.now.trim_start().starts_with('#'));
        candidates.filter(|(_, line)| is_inside(&line.now)).last().map_or(first, |(number, _)| number)
    }

    fn insert(&mut self, after: usize, lines: impl IntoIterator<Item = String>) {
        let ending = if self.lines[0].now.ends_with("\r\n") { "\r\n" } else { "\n" };
        let after = after.min(self.lines.len());
        if !self.lines[after - 1].now.ends_with('\n') {
            self.lines[after - 1].now += ending;
        }
        self.lines.splice(after..after, lines.into_iter().map(|line| Line { now: line + ending, before: None }));
    }
}

/// Finds the value at a JSON pointer. The position of a map or a list is that of its first key or item.
fn locate(text: &str, document: usize, pointer: &str) -> Option<Position> {
    let root = dhow_yaml::documents(text, Dialect::Kubernetes).nth(document)?.ok()?.root;
    let node = pointer.split('/').skip(1).try_fold(&root, |node, name| node.get(name))?;
    Some(node.at)
}

/// A value on one line.
fn flow(tree: &Tree) -> String {
    let is_plain = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
    match tree {
        Tree::Object(fields) => {
            let fields: Vec<_> = fields.iter().map(|(key, value)| format!("{key}: {}", flow(value))).collect();
            format!("{{{}}}", fields.join(", "))
        }
        Tree::String(text) if is_plain(text) && !is_other_type(text) => text.clone(),
        Tree::String(text) => super::double(text),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_edit_keeps_all_other_text_or_is_refused() {
        let item = || json!([{"k": "x: #"}]);
        for (before, value, after) in [
            (
                "a:\n  c: 1 # one\n  # two\n\n# next\nz: 1",
                json!(2),
                Some("a:\n  c: 1 # one\n  # two\n  b: 2\n\n# next\nz: 1"),
            ),
            ("a:\r\n  c: 1", json!([1]), Some("a:\r\n  c: 1\r\n  b:\r\n    - 1\r\n")),
            (
                "a:\n  b:\n  - k: 1\n    m: 2\n  c: 1\n",
                item(),
                Some("a:\n  b:\n  - k: 1\n    m: 2\n  - {k: \"x: #\"}\n  c: 1\n"),
            ),
            (
                "a:\n  b:\n    # one\n    - 1\n# two\n    - 2\n",
                json!([3]),
                Some("a:\n  b:\n    # one\n    - 1\n# two\n    - 2\n    - 3\n"),
            ),
            ("\u{feff}# é\na: {é: 80, b: 80}\n", json!(3), Some("\u{feff}# é\na: {é: 80, b: 3}\n")),
            ("a: {b: [1]}\n", json!([2]), None),
            ("a: {c: 1}\n", json!(2), None),
            ("a: &shared\n  c: 1\nz: *shared\n", json!(2), None),
            ("a:\n  b: text\n", json!(2), None),
            (r#"{"a": {"c": 1}}"#, json!(2), None),
        ] {
            let edit = Edit { map: "/a".to_owned(), key: "b", value };
            assert_eq!(Text::existing(before).edited(0, &edit).map(|it| it.text()).as_deref(), after, "{before}");
        }
    }
}
