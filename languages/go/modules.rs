//! Reads the modules that a project depends on.

use crate::libraries::{Graph, LISTING, Need};
use crate::recipe::Read;
use std::collections::BTreeMap;

/// Prints a line for each package of a program: its module or `.`, its path, and its imports. `go.mod` also lists the
/// modules of tests and of unused packages, and does not say what brings them.
pub(super) const LIST: &str = "GOOS=linux go list -e -deps -f \
    '{{with .Module}}{{if .Main}}.{{else}}{{.Path}}{{end}} {{$.ImportPath}} {{join $.Imports \" \"}}{{end}}'";

/// The key of the indirect dependencies in `go.mod`.
const FILE: &str = "go.mod";

pub(super) fn direct(read: Read<'_>) -> Vec<String> {
    required(read, |line| !line.contains("// indirect"))
}

pub(super) fn graph(read: Read<'_>) -> Graph {
    let Some(listing) = read(LISTING) else {
        let needs = |names: Vec<String>| Vec::from_iter(names.iter().map(|name| Need::of(name)));
        let all = needs(required(read, |_| true));
        let direct = [needs(direct(read)), vec![Need::of(FILE)]].concat();
        return Graph { direct, needs: [(FILE.to_owned(), all)].into(), has_surplus: true };
    };
    let lines: Vec<Vec<_>> = listing.lines().map(|line| line.split_whitespace().collect()).collect();
    let packages = lines.iter().filter_map(|words| Some((*words.get(1)?, words[0], &words[2..])));
    let modules: BTreeMap<_, _> = packages.clone().map(|(package, module, _)| (package, module)).collect();
    let mut graph = Graph::default();
    for (_, module, imports) in packages {
        let imported = imports.iter().filter_map(|import| modules.get(import)).filter(|other| **other != module);
        let needs = imported.map(|other| Need::keyed(without_major(other), (*other).to_owned()));
        graph.needs.entry(module.to_owned()).or_default().extend(needs);
    }
    graph.direct = graph.needs.remove(".").unwrap_or_default();
    graph
}

fn required(read: Read<'_>, is_wanted: fn(&str) -> bool) -> Vec<String> {
    let text = read(FILE).unwrap_or_default();
    let mut modules = Vec::new();
    let mut is_in_block = false;
    for line in text.lines().filter(|line| is_wanted(line)) {
        match line.split("//").next().unwrap_or_default().split_whitespace().collect::<Vec<_>>()[..] {
            ["require", "("] => is_in_block = true,
            [")"] => is_in_block = false,
            ["require", module, _] => modules.push(module),
            [module, _] if is_in_block => modules.push(module),
            _ => {}
        }
    }
    modules.into_iter().map(|module| without_major(module).to_owned()).collect()
}

fn without_major(module: &str) -> &str {
    match module.rsplit_once("/v") {
        Some((path, major)) if major.parse::<u32>().is_ok() => path,
        _ => module,
    }
}
