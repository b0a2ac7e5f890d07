//! Checks the table under `## Layers` in `ARCHITECTURE.md` against `cargo metadata`.
//!
//! The table lists every workspace member once, from top to bottom. A crate may depend only on crates that are listed
//! after it, and no top-level folders may depend on each other. Only programs may use the crates in `node/` from
//! outside. Dev-dependencies and build dependencies are exempt.

use dhow_testing::CommandExt as _;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

/// The programs that contain a node. Code that nodes share with control nodes or clients belongs outside `node/`.
const NODE_PROGRAMS: [&str; 5] = ["dhow", "dhow-benches", "dhow-commands", "dhow-sim-tests", "greenhouse"];

/// A workspace member.
struct Member {
    name: String,
    /// The top-level folder that contains it.
    folder: String,
    /// The names of its normal dependencies, including optional and platform-specific ones.
    dependencies: Vec<String>,
}

#[test]
fn the_workspace_follows_the_documented_layers() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let architecture = std::fs::read_to_string(root.join("ARCHITECTURE.md")).unwrap();
    let mut cargo = Command::new(env!("CARGO"));
    let output =
        cargo.args(["metadata", "--format-version=1", "--no-deps"]).current_dir(root).output_in_time().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let members = members(&serde_json::from_slice(&output.stdout).unwrap());
    let faults = faults(&listed_crates(&architecture), &members);
    assert!(faults.is_empty(), "the workspace and the layers in ARCHITECTURE.md disagree:\n{}", faults.join("\n"));
}

/// Returns the crates in the second column of the first table under `## Layers`, in order.
fn listed_crates(markdown: &str) -> Vec<&str> {
    let section = markdown.lines().skip_while(|line| *line != "## Layers").skip(1);
    let section = section.take_while(|line| !line.starts_with("## "));
    let rows = section.skip_while(|line| !line.starts_with('|')).take_while(|line| line.starts_with('|'));
    rows.filter_map(|row| row.split('|').nth(2)).flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect()
}

fn members(metadata: &Value) -> Vec<Member> {
    let text = |value: &Value| value.as_str().expect("cargo reports a string").to_owned();
    let list = |value: &Value| value.as_array().expect("cargo reports a list").clone();
    let root = text(&metadata["workspace_root"]);
    let member = |package: &Value| {
        let manifest = text(&package["manifest_path"]);
        let folder = Path::new(&manifest).strip_prefix(&root).ok().and_then(|path| path.iter().next());
        let normal = list(&package["dependencies"]).into_iter().filter(|dependency| dependency["kind"].is_null());
        Member {
            name: text(&package["name"]),
            folder: folder.expect("a member is inside the workspace").display().to_string(),
            dependencies: normal.map(|dependency| text(&dependency["name"])).collect(),
        }
    };
    list(&metadata["packages"]).iter().map(member).collect()
}

/// Returns one message for each violation of the rules.
fn faults(listed: &[&str], members: &[Member]) -> Vec<String> {
    let folders: BTreeMap<&str, &str> = members.iter().map(|member| (&*member.name, &*member.folder)).collect();
    let position = |name: &str| listed.iter().position(|listed| *listed == name);
    let unknown = listed.iter().filter(|name| !folders.contains_key(*name));
    let mut faults: Vec<String> = unknown.map(|name| format!("`{name}` is not a workspace member")).collect();
    let mut folder_edges = BTreeSet::new();
    for Member { name, folder, dependencies } in members {
        let count = listed.iter().filter(|listed| *listed == name).count();
        if count != 1 {
            faults.push(format!("`{name}` is listed {count} times instead of once"));
        }
        for dependency in dependencies {
            let Some(other_folder) = folders.get(dependency.as_str()) else { continue };
            if position(name).zip(position(dependency)).is_some_and(|(from, to)| to < from) {
                faults.push(format!("`{name}` depends on `{dependency}`, which is listed before it"));
            }
            if folder != other_folder {
                folder_edges.insert((folder.as_str(), *other_folder));
                if *other_folder == "node" && !NODE_PROGRAMS.contains(&name.as_str()) {
                    faults.push(format!("`{name}` contains no node, but depends on `{dependency}` in `node/`"));
                }
            }
        }
    }
    let cyclic = folder_edges.iter().filter(|(from, to)| reaches(&folder_edges, to, from));
    faults.extend(cyclic.map(|(from, to)| format!("`{from}/` depends on `{to}/`, which leads back to it")));
    faults
}

fn reaches<'a>(edges: &BTreeSet<(&'a str, &'a str)>, start: &'a str, goal: &str) -> bool {
    let (mut seen, mut pending) = (BTreeSet::new(), vec![start]);
    while let Some(folder) = pending.pop() {
        if seen.insert(folder) {
            pending.extend(edges.iter().filter(|(from, _)| *from == folder).map(|(_, to)| *to));
        }
    }
    seen.contains(goal)
}

#[test]
fn planted_faults_are_found() {
    // The listed crates; the members as `folder/name dependency…`; the expected faults.
    let cases: [(&str, &[&str], &[&str]); 9] = [
        ("a b c", &["x/a b c serde", "x/b c", "y/c"], &[]),
        ("a", &["x/a b", "x/b"], &["`b` is listed 0 times instead of once"]),
        ("a a", &["x/a"], &["`a` is listed 2 times instead of once"]),
        ("a gone", &["x/a"], &["`gone` is not a workspace member"]),
        ("a b", &["x/a", "x/b a"], &["`b` depends on `a`, which is listed before it"]),
        ("dhow a b", &["cli/dhow a", "node/a b", "node/b"], &[]),
        ("a b", &["control/a b", "node/b"], &["`a` contains no node, but depends on `b` in `node/`"]),
        (
            "a b c",
            &["x/a b", "y/b c", "x/c"],
            &["`x/` depends on `y/`, which leads back to it", "`y/` depends on `x/`, which leads back to it"],
        ),
        (
            "top a b c d",
            &["w/top a", "x/a b", "y/b c", "z/c d", "x/d"],
            &[
                "`x/` depends on `y/`, which leads back to it",
                "`y/` depends on `z/`, which leads back to it",
                "`z/` depends on `x/`, which leads back to it",
            ],
        ),
    ];
    for (listed, described, expected) in cases {
        let member = |line: &&str| {
            let mut words = line.split(['/', ' ']).map(str::to_owned);
            Member { folder: words.next().unwrap(), name: words.next().unwrap(), dependencies: words.collect() }
        };
        let (listed, members): (Vec<_>, Vec<_>) = (listed.split(' ').collect(), described.iter().map(member).collect());
        assert_eq!(faults(&listed, &members), expected, "{described:?}");
    }
}

#[test]
fn only_the_second_column_of_the_layers_table_is_read() {
    let markdown = "| x | `before` |\n## Layers\n\nSee `text`.\n\n| layer | crates |\n|---|---|\n\
                    | 2. `top` | `a`, `b` |\n| 1. bottom | `c` |\n\n| x | `after` |\n";
    assert_eq!(listed_crates(markdown), ["a", "b", "c"]);
    assert!(listed_crates("## Layers\n## Other\n| x | `a` |\n").is_empty());
}

#[test]
fn only_normal_dependencies_count() {
    let dependencies = [("b", None), ("c", Some("dev")), ("d", Some("build"))];
    let dependencies = dependencies.map(|(name, kind)| serde_json::json!({"name": name, "kind": kind}));
    let package =
        serde_json::json!({"name": "a", "manifest_path": "/w/x/core/a/Cargo.toml", "dependencies": dependencies});
    let members = members(&serde_json::json!({"workspace_root": "/w", "packages": [package]}));
    let [Member { name, folder, dependencies }] = &members[..] else { panic!("expected one member") };
    assert_eq!((&**name, &**folder, dependencies.join(" ")), ("a", "x", "b".to_owned()));
}
