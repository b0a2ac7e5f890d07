//! Lists the main packages of a Go module.

use super::sources::is_built;
use crate::sources::{Ask, Compiler, Folder, Program, ROOT, parent};
use std::collections::BTreeSet;

pub(super) const COMPILER: Compiler = Compiler { programs, built };

/// It downloads nothing, and resolves no imports.
const LIST: [&str; 13] = [
    "GOTOOLCHAIN=local",
    "GOPROXY=off",
    "GOOS=linux",
    "go",
    "-C",
    ROOT,
    "list",
    "-e",
    "-find",
    "-buildvcs=false",
    "-f",
    r#"{{if eq .Name "main"}}{{.Dir}}{{end}}"#,
    "./...",
];

fn programs(folder: Folder<'_>, ask: Ask<'_>) -> Vec<Program> {
    let listed = ask(&LIST).unwrap_or_default();
    let listed = listed.lines().filter_map(|line| line.strip_prefix(ROOT));
    let mut packages: BTreeSet<_> = listed.map(|path| path.trim_start_matches('/')).collect();
    if packages.is_empty() {
        let is_main = |path: &&String| {
            let text = folder.text(path).unwrap_or_default();
            text.lines().any(|line| line.starts_with("func main()")) && is_built(path, &text, &["linux", "unix"])
        };
        let files = folder
            .paths
            .iter()
            .filter(|it| it.ends_with(".go") && !it.ends_with("_test.go") && !it.contains("testdata/"));
        packages = files.filter(is_main).map(|path| parent(path)).collect();
    }
    let program = |package: &str| match package.rsplit('/').next() {
        Some(name) if !name.is_empty() => Program { name: name.to_owned(), entry: format!("./{package}") },
        _ => Program { name: folder.name.to_owned(), entry: ".".to_owned() },
    };
    packages.into_iter().map(program).collect()
}

/// Reads `go build -o FILE PACKAGE`.
fn built(words: &[String]) -> Option<(&str, &str)> {
    let [go, build, flags @ ..] = words else { return None };
    let separate = flags.windows(2).find(|pair| pair[0] == "-o").map(|pair| pair[1].as_str());
    let output = separate.or_else(|| flags.iter().find_map(|flag| flag.strip_prefix("-o=")))?;
    let is_package = |word: &&str| *word != output && !word.starts_with('-') && !word.contains(' ');
    let package = flags.last().map(String::as_str).filter(is_package).unwrap_or(".");
    (go == "go" && build == "build")
        .then_some((output, if package.ends_with(".go") { parent(package) } else { package }))
}
