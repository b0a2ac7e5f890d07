//! Makes the edited copies of crates.
//!
//! They are in Cargo's target directory, under a name that depends on the edits, and never change. Projects that share
//! the directory therefore share the compiled crates too.

use crate::edit::{Change, Edit};
use crate::json::Json;
use crate::{Result, crates, files};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};

const CRATES_IO: &str = "registry+https://github.com/rust-lang/crates.io-index";

pub struct Copy {
    pub name: String,
    pub version: String,
    /// A failure matters only if the program uses the crate.
    pub folder: Result<PathBuf>,
}

pub fn make(metadata: &Json, here: &Path) -> Result<Vec<Copy>> {
    let store = Path::new(metadata["target_directory"].text()).join("dhow-crates");
    let _lock = files::lock(&store.join("lock"))?;
    let mut copies = Vec::new();
    for package in metadata["packages"].items().iter().filter(|it| it["source"].text() == CRATES_IO) {
        let (name, version) = (package["name"].text(), package["version"].text());
        let edits: Vec<_> = crates::EDITS.iter().filter(|it| it.applies_to(name, version)).collect();
        if edits.is_empty() {
            continue;
        }
        let mut hasher = DefaultHasher::new();
        for (path, change) in edits.iter().flat_map(|it| it.changes) {
            (path, change, added(change, here)?).hash(&mut hasher);
        }
        let folder = store.join(format!("{name}-{version}-{:016x}", hasher.finish()));
        let source = Path::new(package["manifest_path"].text()).with_file_name("");
        let made =
            if folder.join(".complete").exists() { Ok(()) } else { copy(&source, &folder, version, &edits, here) };
        copies.push(Copy { name: name.to_owned(), version: version.to_owned(), folder: made.map(|()| folder) });
    }
    Ok(copies)
}

fn added(change: &Change, here: &Path) -> Result<Option<String>> {
    let (Change::Add(file) | Change::Include(file)) = change else { return Ok(None) };
    files::read(&here.join("runtime").join(file)).map(Some)
}

fn copy(source: &Path, folder: &Path, version: &str, edits: &[&Edit], here: &Path) -> Result {
    files::remove(folder)?;
    for file in files::below(source)? {
        files::copy(&file, &folder.join(file.strip_prefix(source).expect("it is below the folder")))?;
    }
    for edit in edits {
        for (path, change) in edit.changes {
            let file = folder.join(path);
            let fits = match (change, added(change, here)?) {
                (Change::Include(_), Some(items)) => rewrite(&file, |text| Some(format!("{text}\n{items}")))?,
                (_, Some(text)) => files::write(&file, text).map(|()| true)?,
                (_, None) => rewrite(&file, |text| change.apply(text))?,
            };
            if !fits {
                return Err(edit.misfit(version, path));
            }
        }
    }
    // Cargo turns lints off only for the crates of a registry.
    for root in ["src/lib.rs", "build.rs"] {
        rewrite(&folder.join(root), |text| Some(format!("#![allow(warnings)] {}", text.replace("deny(", "allow("))))?;
    }
    files::write(&folder.join(".complete"), "")
}

/// Changes a file, or the sources in a folder. Returns whether any has changed.
fn rewrite(path: &Path, change: impl Fn(&str) -> Option<String>) -> Result<bool> {
    let mut is_changed = false;
    for file in files::below(path)?.iter().filter(|it| *it == path || it.extension().is_some_and(|it| it == "rs")) {
        if let Some(text) = change(&files::read(file)?.replace("\r\n", "\n")) {
            files::write(file, text)?;
            is_changed = true;
        }
    }
    Ok(is_changed)
}
