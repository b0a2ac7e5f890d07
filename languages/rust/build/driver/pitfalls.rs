//! Finds the code that uses a [`Pitfall`].

use crate::crates::{PITFALLS, Pitfall};
use crate::json::Json;
use crate::plan::Used;
use crate::{Result, files};
use std::path::{Path, PathBuf};

/// The folders of a package that have its code and its SQL.
const FOLDERS: [&str; 2] = ["src", "migrations"];

/// Returns a warning for each pitfall that the program uses.
pub fn find(metadata: &Json, used: &[Used]) -> Result<Vec<String>> {
    let is_used = |package: &&Json| {
        used.iter().any(|it| it.name == package["name"].text() && it.version == package["version"].text())
    };
    let mut warnings = Vec::new();
    for pitfall in PITFALLS {
        let depends = |package: &&Json| {
            used.iter().any(|it| it.name == pitfall.name && it.dependent() == Some(package["name"].text()))
        };
        for package in metadata["packages"].items().iter().filter(is_used).filter(depends) {
            if let Some(file) = first_use(pitfall, package)? {
                warnings.push(format!("{}: {}", file.display(), pitfall.message));
            }
        }
    }
    Ok(warnings)
}

fn first_use(pitfall: &Pitfall, package: &Json) -> Result<Option<PathBuf>> {
    let is_own = package["source"].text().is_empty();
    let term = if is_own { Some(pitfall.word) } else { pitfall.call };
    let Some(term) = term else {
        return Ok(None);
    };
    for folder in FOLDERS {
        let mut sources = files::below(&Path::new(package["manifest_path"].text()).with_file_name(folder))?;
        sources.retain(|it| it.extension().is_some_and(|it| it == "rs" || it == "sql"));
        sources.sort();
        // The compiler reports a source that cannot be read.
        let found = sources.into_iter().find(|it| files::read(it).is_ok_and(|text| mentions(&text, term)));
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

/// Looks for a whole word, outside comments and the tests at a file's end. A variant of an enum does not count.
fn mentions(source: &str, term: &str) -> bool {
    let is_name = |it: char| it.is_alphanumeric() || it == '_';
    let code = source.lines().take_while(|line| !line.starts_with("mod test"));
    code.filter(|line| !line.trim_start().starts_with("//")).any(|line| {
        line.match_indices(term).any(|(start, _)| {
            let before = &line[..start];
            let after = &line[start + term.len()..];
            let parent = before.strip_suffix("::").and_then(|path| path.rsplit(|it| !is_name(it)).next());
            let is_variant = parent.is_some_and(|it| it.starts_with(char::is_uppercase))
                || before.trim().is_empty() && after.trim() == ",";
            let is_part = before.ends_with(is_name) || term.ends_with(is_name) && after.starts_with(is_name);
            !is_variant && !is_part
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_use_in_code_counts() {
        for (source, term, expected) in [
            ("use chrono::{Local, Utc};", "Local", true),
            ("at.with_timezone(&chrono::Local)", "Local", true),
            ("chrono::Local::now()", "Local::now(", true),
            ("SELECT datetime('now', 'localtime')", "localtime", true),
            ("LocalSet::new(); ThreadLocal::new()", "Local", false),
            ("enum Store {\n    Local,\n}\nStore::Local", "Local", false),
            ("/// Local::now()", "Local::now(", false),
            ("#[cfg(test)]\nmod tests {\n    Local::now()", "Local::now(", false),
        ] {
            assert_eq!(mentions(source, term), expected, "{source}");
        }
    }
}
