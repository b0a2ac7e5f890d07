//! The libraries that are known to work or fail, from `cli/libraries`, and the check of a project against them.

use crate::project::recipe::{Language, Read};
use crate::project::requirements;
use serde::Deserialize;
use toml::Value;

const RUST: &str = include_str!("../../../languages/rust/libraries.toml");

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

/// Returns the direct dependencies of a component with its own build, each with its row if it has one.
pub fn check(read: Read<'_>) -> Vec<(String, Option<Library>)> {
    let crates = read("Cargo.toml").and_then(|text| cargo(text.trim_start_matches('\u{feff}')));
    let mut found = with_rows(RUST, crates.unwrap_or_default());
    // Without a component's toolchain, the dependencies are those of a site, and run in a browser.
    let is_site =
        read("package.json").is_some_and(|text| !["componentize", "jco", "j2w"].iter().any(|it| text.contains(it)));
    for language in Language::ALL.into_iter().filter(|language| !(is_site && *language == Language::JavaScript)) {
        // The build reports an invalid file.
        found.extend(look_up(language, direct(language, read).unwrap_or_default()));
    }
    found
}

/// Checks for a file that lists the language's dependencies.
pub(crate) fn is_used(language: Language, read: Read<'_>) -> bool {
    match language {
        Language::Go => read("go.mod").is_some(),
        Language::Python => requirements::FILES.iter().any(|(file, _)| read(file).is_some()),
        Language::JavaScript => read("package.json").is_some(),
    }
}

/// Returns the names of the declared dependencies.
pub(crate) fn direct(language: Language, read: Read<'_>) -> Result<Vec<String>, String> {
    let text = |file| read(file).map(|text| text.trim_start_matches('\u{feff}').to_owned());
    Ok(match language {
        Language::Go => text("go.mod").and_then(|text| go(&text)).unwrap_or_default(),
        Language::Python => requirements::python(read)?
            .iter()
            .filter_map(|line| requirements::package(line))
            .map(str::to_owned)
            .collect(),
        Language::JavaScript => {
            let package = serde_json::from_str(text("package.json").as_deref().unwrap_or("{}"));
            let package: serde_json::Value = package.map_err(|err| format!("package.json: {err}"))?;
            package["dependencies"].as_object().into_iter().flatten().map(|(name, _)| name.clone()).collect()
        }
    })
}

/// Gives each name its row, if it has one.
pub(crate) fn look_up(language: Language, names: impl IntoIterator<Item = String>) -> Vec<(String, Option<Library>)> {
    with_rows(table(language), names)
}

fn table(language: Language) -> &'static str {
    match language {
        Language::Go => include_str!("../../../languages/go/libraries.toml"),
        Language::Python => include_str!("../../../languages/python/libraries.toml"),
        Language::JavaScript => include_str!("../../../languages/javascript/libraries.toml"),
    }
}

fn rows(table: &str) -> Vec<Library> {
    toml::from_str::<Rows>(table).expect("the embedded table is valid").library
}

fn with_rows(table: &str, names: impl IntoIterator<Item = String>) -> Vec<(String, Option<Library>)> {
    let rows = rows(table);
    let row = |name: &str| rows.iter().find(|row| row.names.iter().any(|known| normalize(known) == normalize(name)));
    names.into_iter().map(|name| (name.clone(), row(&name).cloned())).collect()
}

pub(crate) fn normalize(name: &str) -> String {
    name.to_lowercase().replace(['_', '.'], "-")
}

fn cargo(text: &str) -> Option<Vec<String>> {
    let manifest = Value::Table(toml::from_str(text).ok()?);
    let targets = manifest.get("target").and_then(Value::as_table).into_iter().flatten();
    let for_wasm = targets.filter(|(cfg, _)| (cfg.contains("wasm") || cfg.contains("wasi")) && !cfg.contains("not("));
    let sections = [&manifest].into_iter().chain(for_wasm.map(|(_, section)| section));
    let listed = sections.filter_map(|section| section.get("dependencies")?.as_table()).flatten();
    Some(listed.map(|(key, entry)| entry.get("package").and_then(Value::as_str).unwrap_or(key).to_owned()).collect())
}

fn go(text: &str) -> Option<Vec<String>> {
    let (mut modules, mut is_in_block) = (Vec::new(), false);
    for line in text.lines().filter(|line| !line.contains("// indirect")) {
        match line.split("//").next()?.split_whitespace().collect::<Vec<_>>()[..] {
            ["require", "("] => is_in_block = true,
            [")"] => is_in_block = false,
            ["require", module, _] => modules.push(module),
            [module, _] if is_in_block => modules.push(module),
            _ => {}
        }
    }
    let without_major = |module: &str| match module.rsplit_once("/v") {
        Some((path, major)) if major.parse::<u32>().is_ok() => path.to_owned(),
        _ => module.to_owned(),
    };
    Some(modules.into_iter().map(without_major).collect())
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
            assert_eq!(found.into_iter().map(|(name, _)| name).collect::<Vec<_>>().join(" "), expected, "{text}");
        }
    }

    #[test]
    #[allow(clippy::disallowed_methods, reason = "`UPDATE_EXPECT=1` rewrites the page")]
    fn the_docs_show_the_tables() {
        let page = include_str!("../../../docs/reference/libraries.md");
        let mut lines = vec![page.split("\n## ").next().unwrap().to_owned()];
        let others = [Language::JavaScript, Language::Python, Language::Go].map(|it| (table(it), format!("{it:?}")));
        for (table, title) in [(RUST, "Rust".to_owned())].into_iter().chain(others) {
            lines.push(format!("\n## {title}\n\n| Library | Version | Result | Note |\n|---|---|---|---|\n"));
            let (mut rows, mut seen) = (rows(table), BTreeSet::new());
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
            return std::fs::write("../../docs/reference/libraries.md", lines.concat()).unwrap();
        }
        assert!(page == lines.concat(), "run `UPDATE_EXPECT=1 cargo test -p dhow-cli-core libraries`");
    }
}
