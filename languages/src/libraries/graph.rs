//! The packages that a project's lock file installs for its program, and the search for obstacles among them.

use super::{Library, Status, normalize, rows};
use crate::Language;
use crate::recipe::Read;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The dependencies of a program, without those that are optional, for development, or for other platforms.
#[derive(Default)]
pub(crate) struct Graph {
    pub(crate) direct: Vec<Need>,
    /// The dependencies of each [`Need::key`].
    pub(crate) needs: BTreeMap<String, Vec<Need>>,
    /// The lock file does not tell which of the indirect dependencies are left out.
    pub(crate) has_surplus: bool,
}

/// A dependency on a package.
#[derive(Clone, Default)]
pub(crate) struct Need {
    pub(crate) name: String,
    /// Tells the package's versions or parts apart.
    pub(crate) key: String,
    /// It asks for an optional part of the package, which the package's row does not cover.
    pub(crate) is_extra: bool,
}

/// A dependency that fails, or needs a change.
pub struct Obstacle {
    /// The packages that lead to it, from a direct dependency on. Empty for a direct dependency.
    pub through: Vec<String>,
    pub name: String,
    pub library: Library,
    /// Otherwise only the build can tell whether the program has it.
    pub is_certain: bool,
}

impl Need {
    /// A need for a package that has only one version.
    pub(crate) fn of(name: &str) -> Self {
        Self::keyed(name, name.to_owned())
    }

    pub(crate) fn keyed(name: &str, key: String) -> Self {
        Self { name: name.to_owned(), key, is_extra: false }
    }
}

impl std::fmt::Display for Obstacle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let problem = if self.library.status == Status::Fails { "does not work" } else { "needs a change" };
        write!(f, "{} {problem}. {}", self.name, self.library.note)?;
        if self.through.is_empty() {
            return Ok(());
        }
        let condition = if self.is_certain { "the program uses it" } else { "the build for WASI includes it" };
        write!(f, "\nIt comes with {}, and matters only if {condition}", self.through.join(" > "))
    }
}

/// Finds each obstacle by its shortest path. The build leaves out the direct dependencies that are `unused`.
pub fn obstacles(language: &Language, read: Read<'_>, unused: &[String]) -> Vec<Obstacle> {
    let Some(libraries) = &language.libraries else { return Vec::new() };
    let text = |file: &str| read(file).map(|text| text.trim_start_matches('\u{feff}').to_owned());
    let graph = (libraries.graph)(&text);
    let rows = rows(libraries.table);
    let rows: BTreeMap<_, _> =
        rows.iter().flat_map(|row| row.names.iter().map(move |it| (normalize(it), row))).collect();
    let direct = graph.direct.iter().filter(|need| !unused.contains(&need.name));
    let mut pending: VecDeque<_> = direct.map(|need| (need, None)).collect();
    let mut parents = BTreeMap::<&str, Option<&Need>>::new();
    let mut named = BTreeSet::new();
    let mut found = Vec::new();
    while let Some((need, parent)) = pending.pop_front() {
        if parents.contains_key(need.key.as_str()) {
            continue;
        }
        parents.insert(&need.key, parent);
        match rows.get(&normalize(&need.name)) {
            // It was tried with its own dependencies, which it may not load or the build may replace.
            Some(row) if row.status == Status::Works && !need.is_extra => {}
            Some(row) if row.status != Status::Works => {
                let chain = std::iter::successors(parent, |it| parents[it.key.as_str()]);
                let mut through: Vec<_> = chain.map(|it| it.name.clone()).collect();
                through.reverse();
                let is_certain = parent.is_none() || !graph.has_surplus;
                let obstacle = Obstacle { through, name: need.name.clone(), library: (*row).clone(), is_certain };
                found.extend(named.insert(normalize(&need.name)).then_some(obstacle));
            }
            _ => pending.extend(graph.needs.get(&need.key).into_iter().flatten().map(|next| (next, Some(need)))),
        }
    }
    found
}

#[cfg(test)]
mod tests;
