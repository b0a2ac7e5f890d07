//! Checks that no code searches the text of an error or a status, except at a listed boundary or in a module `compat`.
//!
//! Use an enum variant within a process, a `CauseReason` in a `Status`, and a `Phrase` in an Event or a condition.

use std::fs;
use std::path::{Path, PathBuf};

const FOLDERS: [&str; 12] =
    ["api", "cli", "client", "control", "dashboard", "fleet", "languages", "lib", "net", "node", "runtime", "storage"];
const SKIPPED: [&str; 7] = ["compat", "node_modules", "target", "templates", "testing", "tests", "web"];

/// The files that may search a message, each with the owner of the text.
const BOUNDARIES: [(&str, &str); 10] = [
    ("api/health/src/phrase.rs", "the format of messages"),
    ("api/health/src/pull.rs", "Kubernetes"),
    ("api/health/src/work.rs", "the format of messages"),
    ("control/core/diagnosis/src/rules/fleet.rs", "the stored warnings of a rollout"),
    ("control/core/diagnosis/src/rules/references.rs", "the stored warnings of a rollout"),
    ("net/core/routes/src/pattern.rs", "regex-lite"),
    ("runtime/engine/src/container/end.rs", "the operating system"),
    ("runtime/interfaces/src/services/llm/openai.rs", "servers of language models"),
    ("runtime/interfaces/src/services/sqlite/migrations.rs", "SQLite"),
    ("runtime/toolbox/guest/src/applets/http.rs", "the toolbox's parser of URLs"),
];

/// The ends of expressions that are the text of an error or a status.
const TEXTS: [&str; 12] = [
    "message",
    "why",
    "detail",
    "error",
    "warning",
    "err.to_string()",
    "error.to_string()",
    "message()",
    "message(event)",
    "message(state)",
    "\"message\")",
    "\"note\")",
];
const SEARCHES: [&str; 7] =
    ["contains", "starts_with", "ends_with", "strip_prefix", "strip_suffix", "split_once", "rsplit_once"];

#[test]
fn no_decision_depends_on_the_text_of_a_message() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut found = Vec::new();
    for file in FOLDERS.iter().flat_map(|folder| sources(&root.join(folder))) {
        let name = file.strip_prefix(root).unwrap().to_str().unwrap();
        if BOUNDARIES.iter().any(|(boundary, _)| *boundary == name) {
            continue;
        }
        let source = fs::read_to_string(&file).unwrap();
        let product = source.split("mod tests {").next().unwrap_or_default();
        let lines = product.lines().zip(1..).filter(|(line, _)| searches_message(line));
        found.extend(lines.map(|(line, number)| format!("{name}:{number}: {}", line.trim())));
    }
    assert!(found.is_empty(), "give these a typed reason:\n{}", found.join("\n"));
}

#[test]
fn only_searches_for_a_fixed_text_are_found() {
    for (line, expected) in [
        (r#"status.message.contains("is a witness")"#, true),
        (r#"error.to_string().starts_with("no such")"#, true),
        (r#"message(event).starts_with(&format!("Container {name} "))"#, true),
        (r#"meta::text(end, "message").contains(ENDED)"#, true),
        ("!why.ends_with(transfer::UNSUPPORTED)", true),
        ("!rollout.message.contains(why.as_str())", false),
        (r#"path.starts_with("/api")"#, false),
        (r#"// message.contains("a")"#, false),
        (r#"assert!(message.contains("a"));"#, false),
    ] {
        assert_eq!(searches_message(line), expected, "{line}");
    }
}

fn searches_message(line: &str) -> bool {
    if line.trim_start().starts_with("//") || line.contains("assert") {
        return false;
    }
    SEARCHES.iter().any(|search| {
        let call = format!(".{search}(");
        line.match_indices(&call).any(|(at, _)| {
            let is_text = TEXTS.iter().any(|text| line[..at].ends_with(text));
            is_text && is_fixed(&line[at + call.len()..])
        })
    })
}

/// Whether the arguments begin with a literal, a formatted string or a constant.
fn is_fixed(arguments: &str) -> bool {
    let first = arguments.split(')').next().unwrap_or_default();
    let name = first.rsplit("::").next().unwrap_or_default();
    let is_constant = !name.is_empty() && name.chars().all(|it| it.is_ascii_uppercase() || it == '_');
    first.starts_with('"') || first.starts_with("&format!") || is_constant
}

fn sources(path: &Path) -> Vec<PathBuf> {
    let name = path.file_stem().and_then(|name| name.to_str()).unwrap_or_default();
    if name.starts_with('.') || SKIPPED.contains(&name) {
        return Vec::new();
    }
    if path.is_dir() {
        let entries = fs::read_dir(path).expect("the folder exists");
        return entries.flat_map(|entry| sources(&entry.expect("it is readable").path())).collect();
    }
    if path.extension().is_some_and(|extension| extension == "rs") { vec![path.to_owned()] } else { Vec::new() }
}
