//! Reads the production dependencies from the lock files of npm, pnpm and Yarn. The build reports an invalid file.

use crate::libraries::{Graph, Need};
use crate::recipe::Read;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// The nesting of packages in npm's first format, and of keys in the other files. Deeper ones are not read.
const DEPTH_MAX: usize = 32;

/// The key under which a reader lists the members of a workspace.
const MEMBERS: &str = "<members>";

/// Reads a lock file, given the declared ranges by name.
type Reader = fn(&str, &Map<String, Value>) -> Graph;

const LOCKS: [(&str, &str, Reader); 4] = [
    ("npm", "npm-shrinkwrap.json", npm),
    ("npm", "package-lock.json", npm),
    ("pnpm", "pnpm-lock.yaml", pnpm),
    ("yarn", "yarn.lock", yarn),
];

pub(super) fn graph(read: Read<'_>) -> Graph {
    let package: Value = serde_json::from_str(&read("package.json").unwrap_or_default()).unwrap_or_default();
    let declared = package["dependencies"].as_object().cloned().unwrap_or_default();
    let manager = package["packageManager"].as_str().and_then(|it| it.split('@').next());
    let locks = LOCKS.iter().filter(|lock| manager.is_none_or(|manager| manager == lock.0));
    let mut graph =
        locks.filter_map(|(_, file, reader)| Some(reader(&read(file)?, &declared))).next().unwrap_or_default();
    // The lock file may be missing or outdated.
    let direct = |(name, range): (&String, &Value)| {
        let locked = graph.direct.iter().find(|need| need.name == *name);
        let alias = range.as_str().and_then(|range| range.strip_prefix("npm:")?.rsplit_once('@'));
        Need::keyed(alias.map_or(name, |(package, _)| package), locked.map_or(name, |need| &need.key).clone())
    };
    // The program may be any member of a workspace.
    let members = graph.needs.remove(MEMBERS).unwrap_or_default();
    graph.direct = declared.iter().map(direct).chain(members).collect();
    graph
}

/// The keys are the folders of the packages.
fn npm(text: &str, declared: &Map<String, Value>) -> Graph {
    let lock: Value = serde_json::from_str(text).unwrap_or_default();
    let mut packages: BTreeMap<_, _> = fields(&lock["packages"]).map(|(key, it)| (key.clone(), it)).collect();
    let list = if packages.is_empty() { "requires" } else { "dependencies" };
    if packages.is_empty() {
        flatten(&lock, "", DEPTH_MAX, &mut packages);
    }
    let resolve = |from: &str, name: &str| {
        let folders = from.rmatch_indices('/').map(|(end, _)| &from[..=end]).map(str::to_owned);
        let folders = [format!("{from}/")].into_iter().chain(folders).chain([String::new()]);
        let (key, package) =
            folders.filter_map(|it| packages.get_key_value(&format!("{it}node_modules/{name}"))).next()?;
        let key = package["resolved"].as_str().filter(|_| package["link"] == true).unwrap_or(key);
        (package["optional"] != true).then(|| Need::keyed(name, key.to_owned()))
    };
    let needs = packages.iter().map(|(key, package)| {
        let is_required = |name: &&String| {
            package["optionalDependencies"][name].is_null() && package["peerDependenciesMeta"][name]["optional"] != true
        };
        let names = fields(&package[list]).chain(fields(&package["peerDependencies"])).map(|(name, _)| name);
        (key.clone(), names.filter(is_required).filter_map(|name| resolve(key, name)).collect())
    });
    let members = packages.keys().filter(|key| !key.is_empty() && !key.contains("node_modules/"));
    let members = (MEMBERS.to_owned(), members.map(|folder| member(folder)).collect());
    Graph {
        direct: declared.keys().filter_map(|it| resolve("", it)).collect(),
        needs: needs.chain([members]).collect(),
        has_surplus: false,
    }
}

fn member(folder: &str) -> Need {
    Need::keyed(&format!("./{folder}"), folder.to_owned())
}

fn flatten<'a>(parent: &'a Value, folder: &str, depth: usize, packages: &mut BTreeMap<String, &'a Value>) {
    for (name, package) in fields(&parent["dependencies"]).filter(|_| depth > 0) {
        let key = format!("{folder}node_modules/{name}");
        flatten(package, &format!("{key}/"), depth - 1, packages);
        packages.insert(key, package);
    }
}

fn fields(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// The keys are `NAME@VERSION`, or the folders of a workspace.
fn pnpm(text: &str, _: &Map<String, Value>) -> Graph {
    let mut graph = Graph::default();
    visit(text, |path, version| {
        let (owner, name) = match *path {
            ["importers", folder] if folder != "." => {
                return graph.needs.entry(MEMBERS.to_owned()).or_default().push(member(folder));
            }
            ["dependencies", name, "version"] => (".", name),
            ["importers", owner, "dependencies", name, "version"] => (owner, name),
            ["packages" | "snapshots", owner, "dependencies", name] => (owner.trim_start_matches('/'), name),
            _ => return,
        };
        let key = version.strip_prefix("link:").map_or_else(|| format!("{name}@{version}"), |link| join(owner, link));
        graph.needs.entry(owner.to_owned()).or_default().push(Need::keyed(name, key));
    });
    graph.direct = graph.needs.remove(".").unwrap_or_default();
    graph
}

fn join(folder: &str, path: &str) -> String {
    let mut names = Vec::new();
    for name in folder.split('/').chain(path.split('/')).filter(|name| *name != ".") {
        if name == ".." {
            names.pop();
        } else {
            names.push(name);
        }
    }
    names.join("/")
}

/// The keys are `NAME@RANGE`.
fn yarn(text: &str, declared: &Map<String, Value>) -> Graph {
    let need = |name: &str, range: &str| Need::keyed(name, format!("{name}@{}", range.trim_start_matches("npm:")));
    let mut entries = BTreeMap::<String, Vec<Need>>::new();
    visit(text, |path, value| match *path {
        // The entry of a workspace mixes in its development dependencies.
        [head, ..] if head.contains("@workspace:") => {}
        [head, "dependencies", name] => entries.entry(head.to_owned()).or_default().push(need(name, value)),
        [head, "dependenciesMeta", name, "optional"] if value == "true" => {
            entries.entry(head.to_owned()).or_default().retain(|need| need.name != name);
        }
        _ => {}
    });
    let direct = declared.iter().map(|(name, range)| need(name, range.as_str().unwrap_or_default())).collect();
    let mut graph = Graph { direct, ..Graph::default() };
    for (head, needs) in entries {
        graph.needs.extend(head.split(", ").map(|key| (unquote(key).replacen("@npm:", "@", 1), needs.clone())));
    }
    graph
}

/// Visits each `key: value` or `key value` of an indented file, with the keys above it.
fn visit(text: &str, mut each: impl FnMut(&[&str], &str)) {
    let mut path = Vec::new();
    for line in text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#')) {
        let content = line.trim();
        let depth = (line.len() - line.trim_start().len()) / 2;
        path.truncate(depth.min(DEPTH_MAX));
        let (key, value) = match content.strip_suffix(':') {
            Some(key) => (key, ""),
            None => content.split_once(' ').unwrap_or((content, "")),
        };
        path.push(unquote(key.trim_end_matches(':')));
        each(&path, unquote(value));
    }
}

fn unquote(text: &str) -> &str {
    text.trim_matches(['"', '\''])
}
