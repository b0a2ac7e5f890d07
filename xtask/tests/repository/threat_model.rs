//! Checks that each "cannot" in `docs/internals/threat-model-tests.md` names tests that exist.
//!
//! Such a claim is a row of a table whose first column is headed `Cannot`. Its second column links to Rust files, and
//! the text of each link is the name of a test in that file.

use std::path::Path;

/// The page has one table for each kind of attacker.
const TABLES_MIN: usize = 5;

#[test]
fn each_claim_of_the_threat_model_names_an_existing_test() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().join("docs/internals");
    let page = std::fs::read_to_string(docs.join("threat-model-tests.md")).unwrap();
    let tables: Vec<&str> = page.split("\n| Cannot |").skip(1).collect();
    assert!(tables.len() >= TABLES_MIN, "threat-model-tests.md has only {} `Cannot` tables", tables.len());
    let mut faults = Vec::new();
    for table in tables {
        // The first two lines are the rest of the header and the separator.
        for row in table.lines().skip(2).take_while(|line| line.starts_with('|')) {
            for link in row.split('|').nth(2).unwrap_or_default().split(',') {
                let Some((name, file)) = parse_link(link) else {
                    faults.push(format!("expected a link to a test, found `{}` in: {row}", link.trim()));
                    continue;
                };
                if !std::fs::read_to_string(docs.join(file)).is_ok_and(|source| has_test(&source, name)) {
                    faults.push(format!("`{file}` has no test `{name}`"));
                }
            }
        }
    }
    assert!(faults.is_empty(), "docs/internals/threat-model-tests.md and the tests disagree:\n{}", faults.join("\n"));
}

/// Returns the text and the target of a Markdown link whose text is in backticks.
fn parse_link(link: &str) -> Option<(&str, &str)> {
    link.trim().strip_prefix("[`")?.strip_suffix(')')?.split_once("`](")
}

/// Whether the source defines a function with this name directly below a test attribute, or lists it in `trials!`.
fn has_test(source: &str, name: &str) -> bool {
    let signature = format!("fn {name}(");
    let is_trial = source.contains("trials![") && source.lines().any(|line| line.trim() == format!("{name}(),"));
    is_trial
        || source.lines().map(str::trim).zip(source.lines().skip(1)).any(|(attribute, line)| {
            (attribute == "#[test]" || attribute.starts_with("#[tokio::test")) && line.contains(&signature)
        })
}
