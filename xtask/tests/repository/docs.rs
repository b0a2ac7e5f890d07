//! Checks the links of all Markdown files, the pages that other files name, the index of the manual, and the upgrade notes.
#![allow(clippy::unwrap_used, reason = "the helpers belong to the tests")]

use std::fs;
use std::path::{Path, PathBuf};

/// Folders that builds and tools create.
const GENERATED: [&str; 4] = [".git", ".venv", "node_modules", "target"];

/// A path that a test of `dhow dev` uses in a project of its own.
const FOREIGN_PAGE: &str = "docs/api.md";

#[test]
fn relative_links_and_anchors_resolve() {
    let mut references = Vec::new();
    for (file, text) in text_files(root()).filter(|(file, _)| is_markdown(file)) {
        for link in relative_links(&text) {
            references.push(check(&file, file.parent().unwrap(), link));
        }
    }
    assert_all_resolve(references, 500);
}

#[test]
fn pages_named_in_sources_and_samples_exist() {
    let mut references = Vec::new();
    for (file, text) in text_files(root()) {
        references.extend(named_pages(&text).map(|page| check(&file, root(), page)));
    }
    assert_all_resolve(references, 30);
}

#[test]
fn the_index_lists_every_page() {
    let docs = root().join("docs");
    let index = docs.join("README.md");
    let text = fs::read_to_string(&index).unwrap();
    let listed: Vec<PathBuf> = relative_links(&text).map(|link| docs.join(link)).chain([index]).collect();
    let pages = text_files(&docs).map(|(file, _)| file).filter(|file| is_markdown(file));
    let missing: Vec<PathBuf> = pages.filter(|page| !listed.contains(page)).collect();
    assert!(missing.is_empty(), "docs/README.md does not list {missing:#?}");
}

#[test]
fn the_upgrade_notes_and_checks_follow_the_table_of_changes() {
    xtask::docs::changes(true).unwrap();
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

fn is_markdown(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension == "md")
}

/// Returns the UTF-8 files below a folder with their contents. Symbolic links are not followed.
fn text_files(folder: &Path) -> impl Iterator<Item = (PathBuf, String)> {
    let (mut folders, mut files) = (vec![folder.to_owned()], Vec::new());
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
            let kind = entry.file_type().unwrap();
            if kind.is_file() {
                files.push(entry.path());
            } else if kind.is_dir() && !GENERATED.iter().any(|name| entry.file_name() == *name) {
                folders.push(entry.path());
            }
        }
    }
    files.into_iter().filter_map(|file| fs::read_to_string(&file).ok().map(|text| (file, text)))
}

/// Returns the lines outside code blocks, where a comment would look like a heading.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    page.lines().filter(move |line| {
        is_code ^= line.trim_start().starts_with("```");
        !is_code
    })
}

/// Returns the targets of inline links, images and link definitions, except for those with a scheme.
fn relative_links(page: &str) -> impl Iterator<Item = &str> {
    let inline = prose(page).flat_map(|line| line.split("](").skip(1));
    let defined = prose(page).filter_map(|line| line.strip_prefix('[')?.split_once(']')?.1.strip_prefix(": "));
    inline.chain(defined).filter_map(|rest| rest.split([')', ' ']).next()).filter(|link| !link.contains(':'))
}

/// Returns the paths of pages that a text names, from the repository's root and with their anchors.
fn named_pages(text: &str) -> impl Iterator<Item = &str> {
    text.lines()
        .filter(|line| line.contains("docs/"))
        .flat_map(|line| line.split(|char: char| !char.is_alphanumeric() && !"/.-_#".contains(char)))
        .map(|word| word.trim_matches(['.', '/']))
        .filter(|word| word.starts_with("docs/") && word.contains(".md") && *word != FOREIGN_PAGE)
}

/// Returns the anchors of a page's headings. A repeated heading gets a number.
fn anchors(page: &str) -> Vec<String> {
    let mut anchors = Vec::new();
    for line in prose(page).filter(|line| line.starts_with('#')) {
        let mut name = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        name.retain(|char| char.is_alphanumeric() || matches!(char, '-' | '_'));
        let mut candidates = std::iter::once(name.clone()).chain((1..).map(|number| format!("{name}-{number}")));
        let unused = candidates.find(|anchor| !anchors.contains(anchor));
        anchors.extend(unused);
    }
    anchors
}

/// Checks a link in `file` that is relative to `base`.
fn check(file: &Path, base: &Path, link: &str) -> Result<(), String> {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if path.is_empty() { file.to_owned() } else { base.join(path) };
    let exists = if anchor.is_empty() {
        target.exists()
    } else {
        fs::read_to_string(target).is_ok_and(|page| anchors(&page).iter().any(|it| it == anchor))
    };
    if exists { Ok(()) } else { Err(format!("{}: {link}", file.strip_prefix(root()).unwrap().display())) }
}

/// `count_min` guards against a search that finds nothing.
#[track_caller]
fn assert_all_resolve(references: Vec<Result<(), String>>, count_min: usize) {
    assert!(references.len() >= count_min, "only {} references were found", references.len());
    let broken: Vec<String> = references.into_iter().filter_map(Result::err).collect();
    assert!(broken.is_empty(), "these lead nowhere:\n{}", broken.join("\n"));
}
