//! Follows the imports of a Go program.

use crate::sources::{Folder, Sources, code_lines, is_within, join, parent, regex};
use std::collections::BTreeSet;

/// The systems and processors that the name of a Go file can end in.
const GO_PLATFORMS: &str = "aix android darwin dragonfly freebsd illumos ios js linux netbsd openbsd plan9 solaris \
    wasip1 windows zos 386 amd64 arm arm64 loong64 mips mips64 mips64le mipsle ppc64 ppc64le riscv64 s390x wasm";

/// The longest `//go:build` line that is evaluated. A file with a longer one counts as excluded.
const CONSTRAINT_BYTES_MAX: usize = 1024;

pub(super) fn of(folder: Folder<'_>, entry: &str) -> Option<Sources> {
    let manifest = folder.text("go.mod")?;
    let module = regex(r#"(?m)^\s*module\s+"?([^\s"]+)"#).captures(&manifest)?.get(1)?.as_str();
    let mut sources = Sources::default();
    let mut pending = vec![join(".", entry)];
    let mut seen = BTreeSet::new();
    while let Some(package) = pending.pop() {
        if !seen.insert(package.clone()) {
            continue;
        }
        let is_source =
            |path: &&String| path.ends_with(".go") && !path.ends_with("_test.go") && parent(path) == package;
        for path in folder.paths.iter().filter(is_source) {
            let text = folder.text(path).unwrap_or_default();
            if is_built(path, &text, &["wasip1", "wasm"]) || is_built(path, &text, &["linux", "unix"]) {
                let own = go_imports(&text).into_iter().filter(|name| is_within(name, module));
                pending.extend(own.map(|name| name[module.len()..].trim_start_matches('/').to_owned()));
                sources.files.push((path.clone(), text));
            }
        }
    }
    Some(sources)
}

fn go_imports(text: &str) -> Vec<&str> {
    let mut imports = Vec::new();
    let mut is_in_block = false;
    for (_, line) in code_lines(text) {
        let line = line.split("//").next().unwrap_or_default().trim();
        if is_in_block || ["import ", "import(", "import\t"].iter().any(|start| line.starts_with(start)) {
            imports.extend(line.split('"').skip(1).step_by(2));
            is_in_block = (is_in_block || line.contains('(')) && !line.contains(')');
        } else if !imports.is_empty() && !line.is_empty() {
            break;
        }
    }
    imports
}

/// Applies Go's build constraints: the end of the file's name, and its `//go:build` line.
pub(super) fn is_built(path: &str, text: &str, tags: &[&str]) -> bool {
    let suffixes = path.rsplit('/').next().unwrap_or(path).trim_end_matches(".go").split('_').skip(1);
    let is_platform = |part: &&str| GO_PLATFORMS.split(' ').any(|platform| platform == *part);
    let is_named = suffixes.collect::<Vec<_>>().into_iter().rev().take_while(is_platform).all(|it| tags.contains(&it));
    let mut header = text.lines().take_while(|line| !line.starts_with("package "));
    let Some(line) = header.find_map(|line| line.strip_prefix("//go:build ")) else { return is_named };
    let is_set = |tag: &str| tags.contains(&tag) || ["gc", "true"].contains(&tag) || tag.starts_with("go1.");
    let holds = |term: &str| is_set(term.trim().trim_start_matches('!').trim()) != term.trim().starts_with('!');
    let flat = |line: &str| line.split("||").any(|all| all.split("&&").all(holds));
    let mut line = if line.len() > CONSTRAINT_BYTES_MAX { "false" } else { line }.to_owned();
    while let Some((before, (inner, after))) = line.rsplit_once('(').and_then(|(a, b)| Some((a, b.split_once(')')?))) {
        line = format!("{before}{}{after}", flat(inner));
    }
    is_named && flat(&line)
}
