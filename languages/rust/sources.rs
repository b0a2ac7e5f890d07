//! Collects the sources of a Rust program: those of its package, and of the project's packages that it depends on.

use crate::sources::{Folder, Sources, is_within, join, parent};
use std::collections::BTreeSet;
use toml::Table;

pub(super) fn of(folder: Folder<'_>, entry: &str) -> Option<Sources> {
    let entry = join("", entry);
    let mut sources = Sources { files: vec![(entry.clone(), without_tests(&folder.text(&entry)?))] };
    let manifest = |package: &str| folder.text(&join(package, "Cargo.toml"));
    let mut parents = std::iter::successors(Some(parent(&entry)), |it| (!it.is_empty()).then(|| parent(it)));
    let own = parents.find(|package| manifest(package).is_some())?;
    let root: Table = toml::from_str(&manifest("")?).unwrap_or_default();
    let inherited = |name: &str| root.get("workspace")?.get("dependencies")?.get(name)?.get("path")?.as_str();
    let mut pending = vec![own.to_owned()];
    let mut seen = BTreeSet::new();
    while let Some(package) = pending.pop() {
        let Some(text) = manifest(&package).filter(|_| !package.starts_with("..") && seen.insert(package.clone()))
        else {
            continue;
        };
        let table: Table = toml::from_str(&text).unwrap_or_default();
        for (name, it) in table.get("dependencies").and_then(|it| it.as_table()).into_iter().flatten() {
            let direct = it.get("path").and_then(|it| it.as_str()).map(|path| join(&package, path));
            pending.extend(direct.or_else(|| inherited(name).map(|path| join("", path))));
        }
        let [code, binaries] = ["src", "src/bin"].map(|it| join(&package, it));
        let is_module = |path: &&String| {
            let is_beside =
                parent(&entry) != binaries && is_within(parent(&entry), &binaries) && is_within(path, parent(&entry));
            let is_other = path.ends_with("/main.rs") || path.ends_with("/tests.rs") || **path == entry;
            path.ends_with(".rs") && is_within(path, &code) && (is_beside || !is_within(path, &binaries)) && !is_other
        };
        let modules = folder.paths.iter().filter(is_module);
        sources.files.extend(modules.filter_map(|path| Some((path.clone(), without_tests(&folder.text(path)?)))));
        sources.files.push((join(&package, "Cargo.toml"), text));
    }
    Some(sources)
}

/// By convention, the tests end a file.
fn without_tests(text: &str) -> String {
    text.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or(text).to_owned()
}
