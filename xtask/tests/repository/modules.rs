//! Checks that the modules of large crates import only from lower layers, so that no import cycle crosses a folder.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The top-level modules of a crate, lowest layer first.
type Layers = &'static [&'static [&'static str]];

/// The checked crates, by folder.
const CRATES: &[(&str, Layers)] =
    &[("control/server", SERVER), ("node/daemon", NODE), ("runtime/host", HOST), ("runtime/interfaces", INTERFACES)];

const HOST: Layers = &[
    &["accounts", "cluster", "cluster_api", "error", "grants", "pod", "sqlite_locks", "sqlite_logs", "state"],
    &["device", "files", "socket"],
    &["descriptors", "tls"],
    &["dial"],
    &["http"],
    &["guest"],
    &["dhow", "p1", "p2", "wasi_tls"],
    &["p3"],
    &["link"],
];

const INTERFACES: Layers = &[
    &["calls", "row", "stores"],
    &["events", "origins"],
    &["services"],
    &["drafts"],
    &["handlers", "optional"],
    &["stubs"],
];

const SERVER: Layers = &[
    &["clock", "error", "protocol"],
    &["store"],
    &["audit", "pki"],
    &["access", "streams"],
    &["admission"],
    &["acme", "aggregation", "api", "membership"],
    &["images", "metrics"],
    &["backup", "controllers", "leader", "startable"],
    &["config", "router"],
    &["server"],
];

const NODE: Layers = &[
    &["code", "collections", "hardware", "layout", "parts", "status"],
    &["accounting", "address", "pod_views"],
    &["last_known"],
    &["events", "logs", "objects"],
    &["images"],
    &["volumes"],
    &["cluster", "sandbox"],
    &["error"],
    &["update"],
    &["config", "guests", "housekeeping", "network", "storage"],
    &["containers"],
    &["kubelet", "pods"],
    &["node"],
    &["builder"],
];

#[test]
fn modules_import_only_from_lower_layers() {
    let mut all = Vec::new();
    for (folder, layers) in CRATES {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name(folder).join("src");
        let files = sources(&root);
        for name in layers.concat() {
            assert!(files.contains(&root.join(name).with_extension("rs")), "{folder} has no module `{name}`");
        }
        for file in files {
            let module = file.strip_prefix(&root).unwrap().with_extension("");
            let module = module.to_str().unwrap();
            if module != "lib" {
                let found = violations(layers, module, &fs::read_to_string(&file).unwrap());
                all.extend(found.iter().map(|to| format!("{folder}: {module} -> {to}")));
            }
        }
    }
    assert!(all.is_empty(), "imports that do not point to a lower layer: {all:#?}");
}

#[test]
fn projects_do_not_call_commands() {
    let layers: Layers = &[&["apply", "kube", "output", "paths", "signals", "waiting"], &["project"]];
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("cli/commands").join("src");
    for file in sources(&root.join("project")).into_iter().chain([root.join("project.rs")]) {
        let module = file.strip_prefix(&root).unwrap().with_extension("");
        let module = module.to_str().unwrap();
        let found = violations(layers, module, &fs::read_to_string(&file).unwrap());
        assert!(found.is_empty(), "`{module}` imports {found:?}");
    }
}

#[test]
fn every_form_of_an_upward_import_is_found() {
    let cases: &[(&str, &str, &[&str])] = &[
        ("store/write", "use crate::clock::now; use crate::store::Store; use super::view;", &[]),
        ("store/write", "use crate::router::App;", &["router"]),
        ("store", "use crate::{clock, access::{auth, Access},\n pki};", &["access", "pki"]),
        ("store", "fn f() { crate::audit::annotate(a, b) }", &["audit"]),
        ("access", "use crate::streams::Streams;", &["streams"]),
        ("store", "use crate::Server;", &["Server"]),
        ("store", "macro_rules! m { () => { $crate::Server } }", &[]),
        ("store", "use super::router;", &["router"]),
        ("store/write", "use super::super::router::App;", &["router"]),
        ("store", "// crate::router\nmod tests { use super::*; }", &[]),
        ("store", "mod tests { use super::super::router; }", &["router"]),
    ];
    for (module, source, expected) in cases {
        assert_eq!(violations(SERVER, module, source), *expected, "{module}: {source}");
    }
}

fn sources(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).expect("the folder exists").map(|entry| entry.expect("it is readable").path());
    let files = paths.flat_map(|path| if path.is_dir() { sources(&path) } else { vec![path] });
    files.filter(|path| path.extension().is_some_and(|extension| extension == "rs")).collect()
}

/// Returns the names at the crate's root that `source` may not import. These include the re-exports of `lib.rs`, which
/// would hide a layer.
fn violations(layers: Layers, module: &str, source: &str) -> Vec<String> {
    let layer_of = |name: &str| layers.iter().position(|layer| layer.contains(&name));
    let own = module.split('/').next().unwrap_or_default();
    let layer = layer_of(own).unwrap_or_else(|| panic!("`{own}` is missing from its crate's layers"));
    let code: Vec<&str> = source.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    // An exported macro expands in other crates, which see only the re-exports.
    let code = code.join("\n").replace("$crate::", "");
    let (main, tests) = code.split_once("mod tests {").unwrap_or((&code, ""));
    let depth = module.split('/').count();
    let mut names = BTreeSet::new();
    for (code, depth) in [(main, depth), (tests, depth + 1)] {
        for root in ["crate::".to_owned(), "super::".repeat(depth)] {
            names.extend(code.split(&root).skip(1).flat_map(first_segments));
        }
    }
    names.retain(|name| *name != own && layer_of(name).is_none_or(|other| other >= layer));
    names.into_iter().map(str::to_owned).collect()
}

/// Returns the first segment of the path at the start of `text`, or of each path in a `{…}` group there.
fn first_segments(text: &str) -> Vec<&str> {
    fn word(text: &str) -> &str {
        text.trim_start().split(|c: char| !c.is_alphanumeric() && !"_*".contains(c)).next().unwrap_or_default()
    }
    if !text.starts_with('{') {
        return vec![word(text)];
    }
    let (mut depth, mut names) = (0, Vec::new());
    for (at, c) in text.char_indices() {
        depth += i32::from(c == '{') - i32::from(c == '}');
        match (c, depth) {
            (_, 0) => break,
            ('{' | ',', 1) => names.push(word(&text[at + 1..])),
            _ => {}
        }
    }
    names.retain(|name| !name.is_empty());
    names
}
