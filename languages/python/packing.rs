//! The files that are packed into a Python program: its modules, the usual data folders, and `include`.

use super::pathlib::glob;
use crate::packing::{APP_TABLE, Embedding, named};
use crate::selection::{self, Kind, Selection, Tree, is_visible};
use crate::sources::regex;
use crate::tools::Toolchain;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The adapter that a build adds.
pub(crate) const ADDED: Embedding = Embedding {
    defaults: &["**/*.py", "**/alembic.ini", "**/fixtures", "**/migrations", "**/static", "**/templates"],
    products: &["**/*.wasm", "**/*.mo", "**/_version.py", "**/staticfiles"],
    include_under: Some(APP_TABLE),
};

/// The project's own copy of the adapter, which selects the files itself.
pub(super) const COPIED: Embedding = Embedding {
    defaults: &["**/*.py", "**/migrations", "**/static", "**/templates"],
    products: &["**/*.wasm", "**/*.mo", "**/_version.py", "dhow_wasi", "wit_world"],
    include_under: Some("`[tool.dhow]` in pyproject.toml"),
};

/// The same, but the copy cannot leave files out.
pub(super) const OUTDATED: Embedding = Embedding { include_under: None, ..COPIED };

/// Other files may hold secrets, which must not get into the image unasked.
const DATA: &str =
    r"(^|/)(fixtures|migrations|static|staticfiles|templates)/|\.(py|mo)$|(^|/)(alembic\.ini|script\.py\.mako)$";

/// Files that no program reads, so that leaving them out needs no remark.
const SOURCES: &str = concat!(
    r"^((k8s|k8s\.dev|docs?|wit)/.*|(.*/)?requirements[^/]*(/.*)?|.*\.(md|rst|po|pot|pyi|lock)",
    r"|app\.wasm|dhow\.toml|pyproject\.toml|setup\.cfg|runtime\.txt|tox\.ini|MANIFEST\.in",
    r"|(LICENSE|COPYING|Dockerfile|Makefile|Pipfile|Procfile)[^/]*)$"
);

const DATABASES: &str = r"\.(db|sqlite3?)(-journal|-shm|-wal)?$";

/// Packed files are part of each instance's memory. Beyond this size, the build fails.
const PACKED_MIB_MAX: u64 = 256;

pub(super) fn select(selection: &mut Selection<'_>, patterns: &[String]) -> Result<BTreeSet<PathBuf>, String> {
    let tree = selection.tree;
    let data = regex(DATA);
    let mut present = files_below(selection, Path::new(""))?;
    // SQL outside a package is more often a dump than a schema.
    let is_schema = |file: &Path| has_ending(file, "sql") && tree.kind(&file.with_file_name("__init__.py")).is_some();
    let mut packed = present.clone();
    packed.retain(|file| data.is_match(&file.to_string_lossy()) || is_schema(file));
    for pattern in patterns {
        let found = glob(tree, pattern)?;
        if found.is_empty() {
            return Err(format!("dhow.toml: `{pattern}` in `include` matches nothing in the project"));
        }
        for path in found.into_iter().filter(|path| path != Path::new("") && is_visible(Path::new(pattern), path)) {
            packed.extend(if tree.kind(&path) == Some(Kind::Folder) {
                files_below(selection, &path)?
            } else {
                [path].into()
            });
        }
    }
    // The build's own files change while they are copied.
    packed.retain(|file| !file.starts_with(crate::recipe::BUILD_DIRECTORY));
    let packed = selection.withhold(packed);
    present.retain(|file| !selection.withheld.contains(file));
    let size = |file: &PathBuf| if let Some(Kind::File { bytes }) = tree.kind(file) { bytes } else { 0 };
    if packed.iter().map(size).fold(0, u64::saturating_add) > PACKED_MIB_MAX << 20
        && let Some(largest) = packed.iter().max_by_key(|file| size(file))
    {
        let largest = largest.display();
        return Err(format!(
            "the files to pack exceed {PACKED_MIB_MAX} MiB; move some, such as {largest}, to a volume"
        ));
    }
    selection.messages.extend(remarks(tree, &present, &packed));
    Ok(packed)
}

/// Leaves out hidden files and installed modules.
fn files_below(selection: &mut Selection<'_>, folder: &Path) -> Result<BTreeSet<PathBuf>, String> {
    let tree = selection.tree;
    let mut files = BTreeSet::new();
    let skips = |path: &Path| {
        path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
            || Toolchain::owns(path, &|marker| tree.kind(&path.join(marker)).is_some() && !tree.is_link(path))
    };
    for path in selection::walk(tree, folder, &skips)? {
        match tree.kind(&path) {
            Some(Kind::File { .. }) => files.extend([path]),
            Some(Kind::Folder) if tree.is_link(&path) => {
                selection.messages.push(format!("warning: the link {} is not followed", path.display()));
            }
            _ => {}
        }
    }
    Ok(files)
}

/// Names the files that the program may miss.
fn remarks(tree: &dyn Tree, present: &BTreeSet<PathBuf>, packed: &BTreeSet<PathBuf>) -> Vec<String> {
    let [sources, databases] = [SOURCES, DATABASES].map(regex);
    let left = present.difference(packed).map(|file| file.display().to_string()).filter(|it| !sources.is_match(it));
    let (databases, others): (BTreeSet<_>, _) = left.partition(|file| databases.is_match(file));
    let (excluded, others) = others.into_iter().partition(|file| tree.is_excluded(Path::new(file)));
    let notes = [
        (others, "not packed", "\nhint: list the files that the program reads in `include` under [app] in dhow.toml"),
        (excluded, "in neither this image nor Docker's", ""),
        (
            databases,
            "databases are not packed",
            "\nhint: the program keeps its own in a volume; one in `include` would be read-only",
        ),
    ];
    let notes = notes.iter().filter(|(files, ..)| !files.is_empty());
    let notes = notes.map(|(files, fact, hint)| format!("note: {fact}: {}{hint}", named(files)));
    let uncompiled = present.iter().filter(|it| has_ending(it, "po") && !packed.contains(&it.with_extension("mo")));
    notes.chain(uncompiled.map(|file| format!("warning: {} is not compiled to a .mo file", file.display()))).collect()
}

fn has_ending(file: &Path, ending: &str) -> bool {
    file.extension().is_some_and(|it| it == ending)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::selection::tests::run;

    #[test]
    fn modules_data_and_included_files_are_packed() {
        for (files, patterns, packed, says) in [
            (
                "a.py secret.py .b.py x/static/a a.md node_modules/a.py v/pyvenv.cfg v/a.py",
                "",
                "a.py x/static/a",
                "withheld: secret.py",
            ),
            ("a.sql p/__init__.py p/a.sql p/secret.sql", "", "p/__init__.py p/a.sql", "not packed: a.sql\n"),
            ("p/__init__.py p/secret.sql", "", "p/__init__.py", "withheld: p/secret.sql"),
            ("a.json local.json", "", "", "not packed: a.json\n"),
            ("local.json", "", "", "nor Docker's: local.json"),
            ("a.db-wal", "", "", "databases are not packed: a.db-wal"),
            ("a.mo a.po b.po", "", "a.mo", "b.po is not compiled"),
            ("d/.a d/a d/secret .env", "d/* .env", ".env d/a", "withheld: d/secret"),
            ("a1 d/a2 d/a3", "**/a[12]", "a1 d/a2", "not packed: d/a3"),
            ("link/a link/b.py", "*/a", "link/a", "the link link is not followed"),
            (".a .dhow/selection/busy", ".*", ".a", ""),
            ("a d/b", "*/", "d/b", "not packed: a"),
            ("a d/b", "**", "a d/b", ""),
            ("a d/b .dhow/venv/lib/python3.12/x", "**", "d/b", "not packed: a"),
        ] {
            let (found, messages) = run(select, files, patterns).unwrap();
            assert_eq!(found, packed, "{files}");
            assert!(messages.contains(says) && messages.is_empty() == says.is_empty(), "{messages}");
        }
    }

    #[test]
    fn useless_patterns_and_huge_files_are_refused() {
        for pattern in ["absent", ".", "d/../a", "/a", "a/"] {
            assert!(run(select, "a d/b", pattern).unwrap_err().contains("matches nothing"), "{pattern}");
        }
        assert!(run(select, "a.py static/huge z.py", "").unwrap_err().contains("such as static/huge"));
    }
}
