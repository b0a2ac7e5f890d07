//! Reads the crates that a project depends on.

use crate::libraries::{Graph, Need};
use crate::recipe::{Read, table};
use toml::Value;

/// The crates of `Cargo.toml` that every build for WASI has.
pub(super) fn direct(read: Read<'_>) -> Vec<String> {
    let manifest = Value::Table(table(&read("Cargo.toml").unwrap_or_default()).unwrap_or_default());
    let targets = manifest.get("target").and_then(Value::as_table).into_iter().flatten();
    let for_wasm = targets.filter(|(cfg, _)| (cfg.contains("wasm") || cfg.contains("wasi")) && !cfg.contains("not("));
    let sections = [&manifest].into_iter().chain(for_wasm.map(|(_, section)| section));
    let listed = sections.filter_map(|section| section.get("dependencies")?.as_table()).flatten();
    let required = listed.filter(|(_, entry)| entry.get("optional") != Some(&Value::Boolean(true)));
    required.map(|(key, entry)| entry.get("package").and_then(Value::as_str).unwrap_or(key).to_owned()).collect()
}

/// `Cargo.lock` has the crates of all platforms and features. The build driver asks Cargo for the exact ones.
pub(super) fn graph(read: Read<'_>) -> Graph {
    let lock = table(&read("Cargo.lock").unwrap_or_default()).unwrap_or_default();
    let mut graph =
        Graph { direct: direct(read).iter().map(|it| Need::of(it)).collect(), has_surplus: true, ..Graph::default() };
    for package in lock.get("package").and_then(Value::as_array).into_iter().flatten() {
        let text = |key: &str| package.get(key).and_then(Value::as_str).unwrap_or_default();
        let listed = package.get("dependencies").and_then(Value::as_array).into_iter().flatten();
        // An entry is `NAME`, or `NAME VERSION` if there are several versions.
        let need = |entry: &str| Need::keyed(entry.split(' ').next().unwrap_or(entry), entry.to_owned());
        let needs: Vec<_> = listed.filter_map(Value::as_str).map(need).collect();
        graph.needs.insert(format!("{} {}", text("name"), text("version")), needs.clone());
        graph.needs.insert(text("name").to_owned(), needs);
    }
    graph
}
