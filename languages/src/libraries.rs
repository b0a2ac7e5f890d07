//! The libraries that are known to work or fail, and the check of a project against them.

mod graph;

use crate::recipe::Read;
use crate::{ALL, Language};
use serde::Deserialize;

pub(crate) use graph::{Graph, Need};
pub use graph::{Obstacle, obstacles};

/// The name under which [`obstacles`] reads the output of [`listing_command`].
pub const LISTING: &str = "<listing>";

/// Declared dependencies, each with its row if it has one.
pub type Declared = Vec<(String, Option<Library>)>;

/// What is known about a language's libraries.
pub(crate) struct Libraries {
    /// The text of `libraries.toml`.
    pub(crate) table: &'static str,
    /// Returns the names of the declared dependencies.
    pub(crate) direct: fn(Read<'_>) -> Result<Vec<String>, String>,
    /// Reads the lock file.
    pub(crate) graph: fn(Read<'_>) -> Graph,
    /// A shell command that prints what the lock file does not say. The entry is appended.
    pub(crate) listing: Option<&'static str>,
    /// Whether the dependencies of a component with its own build become a part of its program.
    pub(crate) are_linked: fn(Read<'_>) -> bool,
}

/// A row of the table.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Library {
    names: Vec<String>,
    pub status: Status,
    /// The version that was tried.
    pub version: Option<String>,
    /// The change to make, or the library to use instead.
    #[serde(default)]
    pub note: String,
}

/// The result of trying a library.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    Works,
    /// It works after the change that its note names.
    Change,
    Fails,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Rows {
    #[serde(default)]
    library: Vec<Library>,
}

/// Returns the direct dependencies of a component with its own build, for each of its languages.
pub fn check(read: Read<'_>) -> Vec<(&'static Language, Declared)> {
    let others = ALL.iter().copied().filter(|language| language.applications.is_none());
    let languages = others.chain(Language::adoptable().map(|(language, _)| language));
    let linked = languages.filter(|language| language.libraries.as_ref().is_some_and(|it| (it.are_linked)(read)));
    // The build reports an invalid file.
    linked.map(|language| (language, look_up(language, direct(language, read).unwrap_or_default()))).collect()
}

/// Returns the command with which the language's own tool lists a project's dependencies, if that is needed.
pub fn listing_command(language: &Language, entry: &str) -> Option<String> {
    Some(format!("{} {}", language.libraries.as_ref()?.listing?, shlex::try_quote(entry).ok()?))
}

/// Returns the names of the declared dependencies.
pub fn direct(language: &Language, read: Read<'_>) -> Result<Vec<String>, String> {
    let text = |file: &str| read(file).map(|text| text.trim_start_matches('\u{feff}').to_owned());
    language.libraries.as_ref().map_or(Ok(Vec::new()), |it| (it.direct)(&text))
}

fn rows(table: &str) -> Vec<Library> {
    toml::from_str::<Rows>(table).expect("the embedded table is valid").library
}

/// Gives each name its row, if it has one.
pub fn look_up(language: &Language, names: impl IntoIterator<Item = String>) -> Declared {
    let rows = rows(language.libraries.as_ref().map_or("", |it| it.table));
    let row = |name: &str| rows.iter().find(|row| row.names.iter().any(|known| normalize(known) == normalize(name)));
    names.into_iter().map(|name| (name.clone(), row(&name).cloned())).collect()
}

/// The form in which the names of libraries are compared.
pub fn normalize(name: &str) -> String {
    name.to_lowercase().replace(['_', '.'], "-")
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_types::ColdSort as _;
    use std::collections::BTreeSet;

    #[test]
    fn direct_dependencies_are_found() {
        for (file, text, expected) in [
            ("Cargo.toml", "[dependencies]\na = '1'\nb = { package = 'c' }\n[dev-dependencies]\nd = '1'", "a c"),
            (
                "Cargo.toml",
                "[target.wasm32-wasip2.dependencies]\na = '1'\n[target.'cfg(unix)'.dependencies]\nb = '1'",
                "a",
            ),
            ("package.json", r#"{"dependencies": {"@a/b": "1"}, "devDependencies": {"jco": "1"}}"#, "@a/b"),
            ("package.json", r#"{"dependencies": {"a": "1"}, "devDependencies": {"vite": "1"}}"#, ""),
            ("package.json", "[", ""),
            ("pyproject.toml", "[project]\ndependencies = ['A_b[x]>=1', ' c ; d', 'e @ f']", "A_b c e"),
            (
                "go.mod",
                "go 1\nrequire a/v5 v5\nrequire (\nb/vet v1 // c\nd v1 // indirect\n)\nexclude (\ne v1\n)",
                "a b/vet",
            ),
        ] {
            let found = check(&|path| (path == file).then(|| text.to_owned()));
            let names = found.into_iter().flat_map(|(_, rows)| rows).map(|(name, _)| name);
            assert_eq!(names.collect::<Vec<_>>().join(" "), expected, "{text}");
        }
    }

    #[test]
    #[allow(clippy::disallowed_methods, reason = "`UPDATE_EXPECT=1` rewrites the page")]
    fn the_docs_show_the_tables() {
        let page = include_str!("../../docs/reference/libraries.md");
        let mut lines = vec![page.split("\n## ").next().unwrap().to_owned()];
        let all = ALL.iter().flat_map(|it| [Some(*it), it.applications.as_ref().and_then(|it| it.variant)]).flatten();
        let mut tables: Vec<_> = all.filter_map(|it| Some((it.libraries.as_ref()?.table, it.name))).collect();
        tables.dedup();
        for (table, title) in tables {
            lines.push(format!("\n## {title}\n\n| Library | Version | Result | Note |\n|---|---|---|---|\n"));
            let mut rows = rows(table);
            let mut seen = BTreeSet::new();
            rows.cold_sort_by_key(|row| row.status);
            for Library { names, status, version, note } in rows {
                assert!(names.iter().all(|name| seen.insert(normalize(name))), "{names:?} has two rows");
                assert!((status == Status::Works || !note.is_empty()) && !note.contains(['\n', '|']), "{names:?}");
                let result = ["Works", "Needs a change", "Fails"][status as usize];
                lines.push(format!(
                    "| `{}` | {} | {result} | {note} |\n",
                    names.join("`, `"),
                    version.unwrap_or_default()
                ));
            }
        }
        if std::env::var_os("UPDATE_EXPECT").is_some() {
            return std::fs::write("../docs/reference/libraries.md", lines.concat()).unwrap();
        }
        assert!(page == lines.concat(), "run `UPDATE_EXPECT=1 cargo test -p dhow-languages libraries`");
    }
}
