//! Generates the upgrade notes and the upgrade checks of `dhow status` from the table of changes between releases.
//!
//! The pages are written by hand, except for the lines between a marker that names a topic and the next [`END`].

use anyhow::{Context as _, Result, bail, ensure};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

const TABLE: &str = "docs/changes.yaml";
const PAGES: [&str; 2] = ["docs/upgrade.md", "docs/upgrade-older.md"];
const CHECKS: &str = "control/core/diagnosis/src/rules/upgrade/checks.rs";

/// The start of a marker. The release, the topic and ` -->` follow.
const START: &str = "<!-- Made by `cargo xtask docs` from changes.yaml: ";
const END: &str = "<!-- End of the changes. -->";

const CHECKS_HEAD: &str = "\
//! Made by `cargo xtask docs` from `docs/changes.yaml`.

use super::{Check, detectors};

#[rustfmt::skip]
pub(super) const CHECKS: &[Check] = &[
";

/// The changes by release and topic. The table's first lines describe the fields.
type Table = BTreeMap<String, BTreeMap<String, Vec<Change>>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Change {
    #[serde(rename = "if")]
    case: Option<String>,
    note: String,
    check: Option<Check>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Check {
    detector: String,
    kinds: Vec<String>,
    effect: String,
    next: String,
}

/// Returns the path and the fresh text of each file that depends on the table.
pub(super) fn generate(root: &Path) -> Result<Vec<(&'static str, String)>> {
    let read = |path: &str| fs::read_to_string(root.join(path)).with_context(|| format!("reading `{path}`"));
    let mut table: Table = serde_yaml::from_str(&read(TABLE)?).with_context(|| format!("parsing `{TABLE}`"))?;
    let mut files = vec![(CHECKS, checks(&table)?)];
    for page in PAGES {
        let text = fill(&read(page)?, &mut table).with_context(|| format!("filling in `{page}`"))?;
        files.push((page, text));
    }
    ensure_all_taken(&table)?;
    Ok(files)
}

fn checks(table: &Table) -> Result<String> {
    let mut source = CHECKS_HEAD.to_owned();
    for (release, topics) in table {
        let (major, minor) = release.split_once('.').with_context(|| format!("`{release}` is not like `0.7`"))?;
        for check in topics.values().flatten().filter_map(|change| change.check.as_ref()) {
            let Check { detector, kinds, effect, next } = check;
            writeln!(source, "    Check {{")?;
            writeln!(source, "        since: ({major}, {minor}),")?;
            writeln!(source, "        kinds: &{kinds:?},")?;
            writeln!(source, "        affects: detectors::{detector},")?;
            writeln!(source, "        effect: {effect:?},")?;
            writeln!(source, "        next: {next:?},")?;
            writeln!(source, "    }},")?;
        }
    }
    Ok(source + "];\n")
}

/// Replaces the notes after each marker of a page, and removes their topics from the table.
fn fill(page: &str, table: &mut Table) -> Result<String> {
    let mut filled = String::new();
    let mut lines = page.lines();
    while let Some(line) = lines.next() {
        writeln!(filled, "{line}")?;
        let Some(name) = line.strip_prefix(START).and_then(|rest| rest.strip_suffix(" -->")) else { continue };
        let changes = name.split_once(' ').and_then(|(release, topic)| table.get_mut(release)?.remove(topic));
        let changes = changes.with_context(|| format!("`{name}` is not in `{TABLE}`, or has two markers"))?;
        let next_marker = lines.find(|line| *line == END || line.starts_with(START));
        ensure!(next_marker == Some(END), "the marker of `{name}` lacks its `{END}`");
        writeln!(filled, "\n{}{END}", notes(&changes))?;
    }
    Ok(filled)
}

/// Returns a table of the changes that have a case, and a list of the others. A blank line ends each.
fn notes(changes: &[Change]) -> String {
    let mut rows = String::new();
    let mut items = String::new();
    for Change { case, note, .. } in changes {
        match case {
            Some(case) => rows += &format!("| {case} | {note} |\n"),
            None => items += &format!("- {note}\n"),
        }
    }
    if !rows.is_empty() {
        rows = format!("| If you have or use | What changes, and what to do |\n|---|---|\n{rows}\n");
    }
    if !items.is_empty() {
        items.push('\n');
    }
    rows + &items
}

fn ensure_all_taken(table: &Table) -> Result<()> {
    for (release, topics) in table {
        if let Some(topic) = topics.keys().next() {
            bail!("no page shows `{release} {topic}`: add the lines `{START}{release} {topic} -->` and `{END}`");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Table {
        serde_yaml::from_str("'0.7': {files: [{note: All}, {if: Some, note: Act}]}").unwrap()
    }

    #[test]
    fn only_the_lines_between_markers_are_replaced() {
        let marker = format!("{START}0.7 files -->");
        let mut table = table();
        assert!(ensure_all_taken(&table).unwrap_err().to_string().contains(&marker));
        let filled = fill(&format!("Before\n{marker}\nStale\n{END}\nAfter\n"), &mut table).unwrap();
        let rows = "| If you have or use | What changes, and what to do |\n|---|---|\n| Some | Act |";
        assert_eq!(filled, format!("Before\n{marker}\n\n{rows}\n\n- All\n\n{END}\nAfter\n"));
        ensure_all_taken(&table).unwrap();
    }

    #[test]
    fn a_wrong_marker_is_an_error() {
        let marker = format!("{START}0.7 files -->");
        for (page, expected) in [
            (format!("{START}0.7 other -->\n{END}"), "`0.7 other` is not in"),
            (format!("{marker}\n{END}\n{marker}\n{END}"), "has two markers"),
            (format!("{marker}\nText"), "lacks its"),
            (format!("{marker}\nText\n{START}0.6 files -->\n{END}"), "lacks its"),
        ] {
            let error = fill(&page, &mut table()).unwrap_err().to_string();
            assert!(error.contains(expected), "{page}: {error}");
        }
    }
}
