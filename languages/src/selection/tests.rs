use super::*;

/// Paths, separated by spaces. Names tell the rest: `link` is a link, `secret` is withheld, Docker ignores `local`,
/// a build has written `.new`, and `huge` has 1 GiB. A project with `.0.6` lacks the setting `sources`.
struct Listed<'a>(&'a str);

impl Tree for Listed<'_> {
    fn list(&self, folder: &Path) -> Result<Vec<PathBuf>, String> {
        let all: BTreeSet<_> = self.0.split(' ').flat_map(|file| Path::new(file).ancestors()).collect();
        Ok(all.into_iter().filter(|path| path.parent() == Some(folder)).map(Path::to_owned).collect())
    }

    fn kind(&self, path: &Path) -> Option<Kind> {
        let file = self.0.split(' ').map(Path::new).find(|file| file.starts_with(path))?;
        Some(if file == path { Kind::File { bytes: u64::from(path.ends_with("huge")) << 30 } } else { Kind::Folder })
    }

    fn is_link(&self, path: &Path) -> bool {
        path.ends_with("link")
    }

    fn is_withheld(&self, file: &Path) -> bool {
        file.file_stem().is_some_and(|stem| stem == "secret")
    }

    fn is_excluded(&self, file: &Path) -> bool {
        file.file_stem().is_some_and(|stem| stem == "local")
    }

    fn is_built(&self, file: &Path) -> bool {
        file.iter().any(|name| name == ".new")
    }

    fn has_sources(&self) -> bool {
        self.kind(Path::new(".0.6")).is_none()
    }
}

/// Returns the selected files, and the messages with a line for each withheld file.
pub(crate) fn run(selector: Selector, files: &str, patterns: &str) -> Result<(String, String), String> {
    let tree = Listed(files);
    let mut selection = Selection::new(&tree);
    let found = selector(&mut selection, &Vec::from_iter(patterns.split_whitespace().map(str::to_owned)))?;
    selection.messages.extend(selection.withheld.iter().map(|file| format!("withheld: {}", file.display())));
    Ok((Vec::from_iter(found.iter().map(|file| file.to_string_lossy())).join(" "), selection.messages.join("\n")))
}

#[test]
fn patterns_select_files_and_folders() {
    let files = "a.txt app.wasm .env .git/a.txt d/.h/a.txt d/[id].js d/e/b.txt link/e/c.txt";
    for (pattern, expected) in [
        ("d", "d/[id].js d/e/b.txt"),
        ("./x/../d/e/", "d/e/b.txt"),
        ("*.txt", "a.txt"),
        ("**/?.txt", "a.txt d/e/b.txt"),
        ("d/**.txt", "d/e/b.txt"),
        ("d/[id].js", "d/[id].js"),
        (".* d/.h", ".env d/.h/a.txt"),
        ("link/e", "link/e/c.txt"),
    ] {
        assert_eq!(run(included, files, pattern).unwrap().0, expected, "{pattern}");
    }
    for pattern in ["absent", ".", "../a.txt", "/a.txt", "app.wasm", ".git", "*env", "link/*"] {
        assert!(run(included, files, pattern).unwrap_err().contains("matches no file"), "{pattern}");
    }
}
