//! The form of an edit of a crate.

/// The changes that remove one obstacle.
pub struct Edit {
    pub name: &'static str,
    /// `FIRST..` or `FIRST..END`, without `END` itself.
    pub versions: &'static str,
    /// The newest version that it is known to fit.
    pub tested: &'static str,
    pub reason: &'static str,
    /// The condition on which it can be deleted.
    pub until: &'static str,
    /// Each has a file, or a folder in which it must fit at least one file.
    pub changes: &'static [(&'static str, Change)],
}

#[derive(Hash)]
pub enum Change {
    /// Replaces every occurrence of a text.
    Replace(&'static str, &'static str),
    /// Inserts a statement for WASI at the start of the block that follows a text, which must occur once.
    Begin(&'static str, &'static str),
    /// Appends a `mod` or a `use` for WASI.
    Append(&'static str),
    /// Appends the items of a file in `runtime`, which have their own `cfg`.
    Include(&'static str),
    /// Creates the file from one in `runtime`.
    Add(&'static str),
}

/// Macros and build scripts use the same copies natively.
const WASI: &str = r#"#[cfg(target_os = "wasi")]"#;

impl Edit {
    pub fn applies_to(&self, name: &str, version: &str) -> bool {
        self.name == name && is_within(version, self.versions)
    }

    pub fn is_newer_than_tested(&self, version: &str) -> bool {
        numbers(version) > numbers(self.tested)
    }

    pub fn misfit(&self, version: &str, path: &str) -> String {
        let Self { name, reason, until, .. } = self;
        let hint = self.way_to_tested(version);
        format!(
            "Dhow's edit of `{path}` does not fit {name} {version}\nnote: the edit exists because {reason}, until \
             {until}\nhint: {hint}"
        )
    }

    /// Returns the instruction that replaces a version with the tested one.
    pub fn way_to_tested(&self, version: &str) -> String {
        let Self { name, tested, .. } = self;
        let series = |version| match numbers(version) {
            [0, minor, _] => [0, minor],
            [major, ..] => [major, 0],
        };
        match series(version) == series(tested) {
            true => format!("run `cargo update {name}@{version} --precise {tested}`"),
            false => format!("change your dependencies so that they use {name} {tested}"),
        }
    }
}

impl Change {
    /// Returns `None` if it does not fit, or needs a file of `runtime`.
    pub fn apply(&self, text: &str) -> Option<String> {
        match *self {
            Self::Replace(old, new) => text.contains(old).then(|| text.replace(old, new)),
            Self::Begin(anchor, statement) => {
                let start = text.find(anchor).filter(|_| text.matches(anchor).count() == 1)?;
                let (before, after) = text.split_at(start + text[start..].find('{')? + 1);
                Some(format!("{before} {WASI} {statement}{after}"))
            }
            Self::Append(item) => Some(format!("{text}\n{WASI} {item}\n")),
            Self::Include(_) | Self::Add(_) => None,
        }
    }
}

/// Checks a version against a range in the form of [`Edit::versions`].
pub fn is_within(version: &str, range: &str) -> bool {
    let (first, end) = range.split_once("..").expect("a range has two dots");
    numbers(first) <= numbers(version) && (end.is_empty() || numbers(version) < numbers(end))
}

fn numbers(version: &str) -> [u32; 3] {
    let mut parts = version.split(['.', '-', '+']).map_while(|part| part.parse().ok());
    [(); 3].map(|()| parts.next().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crates::EDITS;

    #[test]
    fn a_change_needs_its_anchor() {
        for (change, text, expected) in [
            (Change::Replace("a", "b"), "a a", Some("b b")),
            (Change::Replace("a", "b"), "c", None),
            (Change::Begin("fn f(", "x;"), "{} fn f() {}", Some("{} fn f() { # x;}")),
            (Change::Begin("fn f(", "x;"), "fn f() {} fn f() {}", None),
            (Change::Begin("fn f(", "x;"), "fn g() {}", None),
        ] {
            assert_eq!(change.apply(text).map(|it| it.replace(WASI, "#")).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn a_misfit_names_a_version_that_fits() {
        assert!(EDITS.iter().all(|it| it.applies_to(it.name, it.tested)));
        assert!(EDITS[0].misfit("1.100.0", "a").contains("`cargo update tokio@1.100.0 --precise 1."));
        assert!(EDITS[0].misfit("2.0.0", "a").contains("use tokio 1."));
    }
}
