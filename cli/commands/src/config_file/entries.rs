//! Splits the YAML of a configuration file into keys and their texts.

use dhow_yaml::{Node, Value as Yaml, YamlError};

pub(super) struct Entry {
    pub(super) key: String,
    pub(super) line: usize,
    pub(super) value: Value,
}

pub(super) enum Value {
    /// No value, one, or those of a list, each as it was written.
    Texts(Vec<String>),
    /// Anything else, which no option takes.
    Nested,
}

pub(super) struct Fault {
    pub(super) line: usize,
    pub(super) why: String,
}

pub(super) fn read(bytes: &[u8]) -> Result<Vec<Entry>, Fault> {
    let text = dhow_types::decode_text(bytes).map_err(|error| Fault {
        line: error.line,
        why: "this is not UTF-8: save the file in that encoding".to_owned(),
    })?;
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    // YAML forbids tabs in indentation, where they cannot be ambiguous in so flat a file.
    let text: String = text
        .lines()
        .flat_map(|line| {
            let rest = line.trim_start_matches([' ', '\t']);
            [
                line[..line.len() - rest.len()].replace('\t', "  "),
                rest.replacen("-\t", "- ", usize::from(rest.starts_with('-'))),
                "\n".to_owned(),
            ]
        })
        .collect();
    let malformed = |line, what: &str| Fault {
        line,
        why: format!("{what}\nhint: write one `key: value` on each line, with quotes around special characters"),
    };
    let document = dhow_yaml::document(&text).map_err(|error| malformed(error.line, &error.what))?;
    let root = document.without_duplicates().map_err(|YamlError { line, what, .. }| Fault { line, why: what })?;
    let entry = |entry: &dhow_yaml::Entry| Entry {
        key: entry.key.text().to_owned(),
        line: entry.line,
        value: texts(&entry.value).map_or(Value::Nested, Value::Texts),
    };
    match &root.value {
        Yaml::Map(entries) => Ok(entries.iter().map(entry).collect()),
        _ if root.is_null() => Ok(Vec::new()),
        _ => Err(malformed(root.at.line, "expected keys with values")),
    }
}

/// Returns the scalars as they were written, so that `1.10` or `0x10` do not change.
fn texts(node: &Node) -> Option<Vec<String>> {
    let text = |node: &Node| node.as_scalar().filter(|_| !node.is_null()).map(|scalar| scalar.text().to_owned());
    match &node.value {
        Yaml::List(items) => items.iter().map(text).collect(),
        _ if node.is_null() => Some(Vec::new()),
        _ => Some(vec![text(node)?]),
    }
}
