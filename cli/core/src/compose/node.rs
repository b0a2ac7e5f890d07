//! Typed access to the Compose model that collects all faults with their paths, and finds the keys that were not read.

use super::Diagnostic;
use dhow_api::quantity::Quantity;
use serde_json::Value as Tree;
use std::cell::RefCell;
use std::collections::BTreeSet;

/// Keys that are ignored with a warning, by reason. Any other key that the conversion does not read is an error.
const IGNORED: [(&str, &[&str]); 6] = [
    (
        "WebAssembly has no users, file modes or Linux privileges",
        &[
            "user",
            "group_add",
            "uid",
            "gid",
            "mode",
            "privileged",
            "cap_add",
            "cap_drop",
            "security_opt",
            "userns_mode",
        ],
    ),
    (
        "WebAssembly has no Linux processes or kernel settings",
        &["init", "stop_signal", "sysctls", "ulimits", "pids", "pids_limit", "shm_size", "oom_score_adj", "isolation"],
    ),
    ("the cluster has no swap", &["memswap_limit", "mem_swappiness"]),
    ("the node keeps the logs", &["logging", "attach"]),
    ("`dhow dev` rebuilds on changes", &["develop"]),
    (
        "the cluster has no such setting",
        &[
            "labels",
            "selinux",
            "propagation",
            "consistency",
            "nocopy",
            "start_interval",
            "cpu_shares",
            "update_config",
            "rollback_config",
        ],
    ),
];

/// Alternatives to keys that are not supported.
const ALTERNATIVES: [(&[&str], &str); 5] = [
    (&["include"], "give each file with `-f`, or use `extends`"),
    (&["network_mode", "ipam", "ipv4_address", "ipv6_address"], "the cluster assigns addresses; use names and `ports`"),
    (&["volumes_from", "driver_opts"], "use a named volume without options"),
    (&["devices", "gpus"], "programs cannot open devices"),
    (&["internal"], "restrict outgoing traffic with a NetworkPolicy"),
];

/// The faults found so far, and the values that were read.
#[derive(Default)]
pub(super) struct Report {
    pub(super) errors: RefCell<Vec<Diagnostic>>,
    pub(super) warnings: RefCell<Vec<Diagnostic>>,
    /// Addresses of values in the model. Paths would be ambiguous, because keys can contain dots.
    read: RefCell<BTreeSet<usize>>,
    skipped: RefCell<BTreeSet<usize>>,
}

/// A value of the model. An absent one is null, and its accessors return nothing.
#[derive(Clone)]
pub(super) struct Node<'a> {
    value: &'a Tree,
    path: String,
    report: &'a Report,
}

impl<'a> Node<'a> {
    pub(super) fn root(value: &'a Tree, report: &'a Report) -> Self {
        Self { value, path: String::new(), report }
    }

    pub(super) fn is_set(&self) -> bool {
        !self.value.is_null()
    }

    /// Returns the value without checking its type.
    pub(super) fn raw(&self) -> &'a Tree {
        self.value
    }

    /// Returns a key's value, and marks it as read.
    pub(super) fn get(&self, key: &str) -> Self {
        if self.is_set() && !self.value.is_object() {
            self.error("expected a map");
        }
        let child = self.child(key, &self.value[key]);
        self.report.read.borrow_mut().insert(child.address());
        child
    }

    pub(super) fn entries(&self) -> Vec<(&'a str, Self)> {
        let fields = self.typed("a map", self.value.as_object());
        fields.into_iter().flatten().map(|(key, _)| (key.as_str(), self.get(key))).collect()
    }

    pub(super) fn items(&self) -> Vec<Self> {
        let items = self.typed("a list", self.value.as_array()).into_iter().flatten().enumerate();
        items
            .map(|(index, value)| Self { value, path: format!("{}[{index}]", self.path), report: self.report })
            .collect()
    }

    pub(super) fn text(&self) -> Option<String> {
        self.typed("a string", scalar_text(self.value))
    }

    pub(super) fn required_text(&self) -> Option<String> {
        if !self.is_set() {
            self.error("is required");
        }
        self.text()
    }

    pub(super) fn texts(&self) -> Vec<String> {
        self.items().iter().filter_map(Self::required_text).collect()
    }

    /// Parses a scalar. Interpolation yields strings, so every type is also accepted as a string.
    pub(super) fn parse<T>(&self, expected: &str, parse: impl Fn(&str) -> Option<T>) -> Option<T> {
        self.typed(expected, scalar_text(self.value).and_then(|text| parse(&text)))
    }

    pub(super) fn flag(&self) -> Option<bool> {
        self.parse("true or false", |text| match text.to_lowercase().as_str() {
            "true" | "yes" | "on" | "y" => Some(true),
            "false" | "no" | "off" | "n" => Some(false),
            _ => None,
        })
    }

    pub(super) fn count(&self) -> Option<i32> {
        self.parse("a whole number of at least 0", |text| text.parse().ok().filter(|count| *count >= 0))
    }

    /// Parses a duration, rounded up to seconds.
    pub(super) fn seconds(&self) -> Option<u32> {
        let parse = |text: &str| u32::try_from(dhow_types::duration_ms(text)?.div_ceil(1000)).ok();
        self.parse("a duration such as `10s` or `1m30s`", parse)
    }

    /// Parses a size, whose units are binary. Zero means no limit.
    pub(super) fn bytes(&self) -> Option<Quantity> {
        let parse = |text: &str| {
            let text = text.to_lowercase();
            let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
            let suffix = match unit.trim_end_matches('b').trim_end_matches('i') {
                "" => String::new(),
                unit @ ("k" | "m" | "g" | "t") => format!("{}i", unit.to_uppercase()),
                _ => return None,
            };
            let size =
                Quantity::parse(&format!("{}{suffix}", number.trim())).ok().filter(|size| !size.is_negative())?;
            Some(Quantity::from_bytes(size.value().try_into().ok()?))
        };
        self.parse("a size such as `64m` or `1gb`", parse).filter(|size| !size.is_zero())
    }

    pub(super) fn error(&self, message: impl ToString) {
        add(&self.report.errors, Diagnostic::new(&self.path, message));
    }

    pub(super) fn warn(&self, message: impl ToString) {
        add(&self.report.warnings, Diagnostic::new(&self.path, message));
    }

    /// Exempts the keys below this value from [`Self::report_unread`].
    pub(super) fn skip(&self) {
        self.report.skipped.borrow_mut().insert(self.address());
    }

    /// Warns that a value has no effect, if it is set.
    pub(super) fn ignore(&self, why: &str) {
        if self.is_set() {
            self.warn(format!("ignored: {why}"));
            self.skip();
        }
    }

    /// Reports every key below this value that was not read. Extensions of other tools (`x-`) are exempt.
    pub(super) fn report_unread(&self) {
        if self.report.skipped.borrow().contains(&self.address()) {
            return;
        }
        if self.value.is_array() {
            self.items().iter().for_each(Self::report_unread);
        }
        for (key, value) in self.value.as_object().into_iter().flatten() {
            let child = self.child(key, value);
            if self.report.read.borrow().contains(&child.address()) {
                child.report_unread();
            } else if let Some((why, _)) = IGNORED.iter().find(|(_, keys)| keys.contains(&key.as_str())) {
                child.ignore(why);
            } else if !key.starts_with("x-") || key.starts_with("x-dhow") {
                let alternative = ALTERNATIVES.iter().find(|(keys, _)| keys.contains(&key.as_str()));
                let advice = alternative.map_or("check its spelling, or remove it", |(_, advice)| advice);
                child.error(format!("this key is not supported: {advice}"));
            }
        }
    }

    fn child(&self, key: &str, value: &'a Tree) -> Self {
        let path = if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) };
        Self { value, path, report: self.report }
    }

    fn address(&self) -> usize {
        std::ptr::from_ref(self.value).addr()
    }

    fn typed<T>(&self, expected: &str, found: Option<T>) -> Option<T> {
        if found.is_none() && self.is_set() {
            let value = scalar_text(self.value).map(|text| format!(", found `{text}`"));
            self.error(format!("expected {expected}{}", value.unwrap_or_default()));
            self.skip();
        }
        found
    }
}

/// Returns a string, a number or a boolean as text.
pub(super) fn scalar_text(value: &Tree) -> Option<String> {
    match value {
        Tree::String(text) => Some(text.clone()),
        Tree::Number(_) | Tree::Bool(_) => Some(value.to_string()),
        Tree::Null | Tree::Array(_) | Tree::Object(_) => None,
    }
}

fn add(list: &RefCell<Vec<Diagnostic>>, diagnostic: Diagnostic) {
    let mut list = list.borrow_mut();
    if !list.contains(&diagnostic) {
        list.push(diagnostic);
    }
}
