//! Finds the files that Git or Docker ignores, and keeps them out of an image. [`Packing`] has the rule.

use super::{DEPTH_MAX, git, with_gitignore};
use crate::output;
use dhow_cli_core::project::ignore::Rules;
use dhow_languages::docker::Context;
use dhow_languages::packing::{EXCLUDED, Packer, Packing, WITHHELD, is_hidden, summary};
use dhow_languages::recipe::BUILD_DIRECTORY;
use dhow_languages::templates::File;
use dhow_languages::tools::Toolchain;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

/// A cache in the build directory, in the format of [`WITHHELD`]: the products that the last build packed. They remain
/// products until they change, because a tool such as `make` does not write them again.
const PRODUCTS: &str = "products-1.json";

/// Files with their modification times.
type Times = BTreeMap<PathBuf, Option<i64>>;

/// The state of a component's files. Paths are relative to the component.
pub(super) struct Ignored<'a> {
    directory: &'a Path,
    pub(super) packing: Packing,
    git: Division,
    /// Applies only with the setting `sources`.
    docker: Division,
    context: Context,
    /// The files that no build had written when this one began.
    before: Times,
    choice: Mutex<Choice>,
}

/// The last result of a language's selector.
#[derive(Clone, Default)]
pub(super) struct Choice {
    pub(super) packed: BTreeSet<PathBuf>,
    pub(super) withheld: BTreeSet<PathBuf>,
}

/// The files, as one tool's rules divide them.
struct Division {
    kept: BTreeSet<PathBuf>,
    ignored: BTreeSet<PathBuf>,
    /// The ignored files that no pattern asks for.
    withheld: Times,
}

impl<'a> Ignored<'a> {
    pub(super) fn find(directory: &'a Path, packing: Packing) -> anyhow::Result<Self> {
        let listing = if packing.is_empty() { Listing::default() } else { Listing::of(directory, &packing) };
        let read = |file: &str| Some(String::from_utf8_lossy(&std::fs::read(directory.join(file)).ok()?).into_owned());
        let context = match Context::read(&read, packing.sources.as_deref()) {
            Err(problem) if packing.sources.is_some() => anyhow::bail!(problem),
            context => context.unwrap_or_default(),
        };
        let files = listing.sources.iter().chain(&listing.ignored).cloned();
        let before = files.clone().map(|file| (file.clone(), modified_ns(&directory.join(file)))).collect();
        let (excluded, copied): (Vec<_>, Vec<_>) = files.partition(|file| context.excludes(file));
        let in_docker =
            Listing { sources: BTreeSet::from_iter(copied), ignored: excluded, links: listing.links.clone() };
        let docker = Division::new(directory, &packing, in_docker);
        let git = Division::new(directory, &packing, listing);
        Ok(Self { directory, packing, git, docker, context, before, choice: Mutex::default() })
    }

    pub(super) fn allow_earlier_products(&mut self) {
        let text = std::fs::read(self.directory.join(BUILD_DIRECTORY).join(PRODUCTS)).unwrap_or_default();
        let products: Times = serde_json::from_slice(&text).unwrap_or_default();
        for times in [&mut self.git.withheld, &mut self.docker.withheld, &mut self.before] {
            times.retain(|file, time| products.get(file) != Some(&*time));
        }
    }

    /// Whether this build or an earlier one has written a file.
    pub(super) fn is_built(&self, file: &Path) -> bool {
        self.before.get(file) != Some(&modified_ns(&self.directory.join(file)))
    }

    /// Whether Docker's build context lacks a file.
    pub(super) fn is_excluded(&self, file: &Path) -> bool {
        self.docker.ignored.contains(file)
    }

    /// Keeps the choice of a packer whose image does not tell it.
    pub(super) fn record(&self, choice: Choice) {
        if self.packing.packer.embeds() {
            *self.choice.lock().unwrap_or_else(PoisonError::into_inner) = choice;
        }
    }

    fn choice(&self) -> Choice {
        self.choice.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The record of the selected files that were packed only because a build has written them.
    pub(super) fn products(&self, selected: &[PathBuf]) -> anyhow::Result<Option<File>> {
        let mut products = self.git.products(self, selected);
        products.extend(self.docker.products(self, selected));
        let packed = self.choice().packed;
        let presumed = self.packing.presumed_products(&packed);
        products.extend(packed.into_iter().filter(|it| (presumed.contains(it) || is_hidden(it)) && self.is_built(it)));
        // A compiler does not say which files it has read.
        if self.packing.packer == Packer::Compiler {
            let present = Self::find(self.directory, self.packing.clone())?.docker.ignored;
            products.extend(self.docker.products(self, &Vec::from_iter(present)));
        }
        let times: Times =
            products.iter().map(|file| (file.clone(), modified_ns(&self.directory.join(file)))).collect();
        let is_needed = !times.is_empty() && self.packing.packer != Packer::OwnSite;
        Ok(is_needed.then(|| File { path: PRODUCTS, text: as_json(&times).to_string() }))
    }

    /// The list for a build that chooses files itself.
    pub(super) fn list(&self) -> Option<File> {
        if self.packing.packer == Packer::Compiler {
            let list = json!({"isObeyed": self.packing.sources.is_some(), "files": as_json(&self.docker.withheld)});
            return Some(File { path: EXCLUDED, text: list.to_string() });
        }
        let withheld = self.obeyed().flat_map(|it| &it.withheld);
        self.packing.packer.embeds().then(|| File { path: WITHHELD, text: as_json(withheld).to_string() })
    }

    /// The files that must stay out. Those that the build has written since are its products.
    pub(super) fn withheld(&self) -> BTreeSet<PathBuf> {
        self.obeyed().flat_map(|it| it.unchanged(self.directory)).collect()
    }

    /// Whether files in a folder must stay out, or would have to if they were ignored.
    pub(super) fn may_withhold_in(&self, folder: &Path) -> bool {
        let files = self.git.kept.iter().chain(self.git.withheld.keys());
        files.chain(self.docker.withheld.keys()).any(|file| file.starts_with(folder))
    }

    /// Names the ignored files among those that the build has selected.
    pub(super) fn report(&self, in_image: &[PathBuf]) {
        self.remarks(in_image).into_iter().for_each(output::note);
    }

    fn remarks(&self, in_image: &[PathBuf]) -> Vec<String> {
        let choice = self.choice();
        let mut selected: BTreeSet<_> = in_image.iter().chain(&choice.packed).cloned().collect();
        if self.packing.packer.embeds() {
            selected.extend(self.packing.embedded(&self.git.ignored));
            // A packer without a selector needs an estimate.
            if choice.packed.is_empty() {
                selected.extend(self.packing.embedded(&self.docker.ignored));
            }
        }
        let omitted = &selected & &self.git.unchanged(self.directory);
        let in_question = if self.packing.sources.is_some() { &selected | &choice.withheld } else { selected.clone() };
        let excluded = &(&in_question & &self.docker.unchanged(self.directory)) - &omitted;
        let packed = &(&selected - &self.withheld()) - &excluded;
        let only_in_docker = &self.docker.ignored - &self.git.ignored;
        let mut stale = self.packing.presumed_products(&(&choice.packed & &self.docker.ignored));
        stale.retain(|file| !self.is_built(file));
        let remark = |files: BTreeSet<PathBuf>, fact: &str, hint: &str| {
            (!files.is_empty()).then(|| format!("{fact}: {}\nhint: {hint}", summary(&(&packed - &files), &files)))
        };
        let remarks = [
            self.packing.note("Git", &packed & &self.git.ignored),
            self.packing.note("Docker", &packed & &only_in_docker),
            self.packing.warning(&self.git.kept, &omitted),
            remark(
                &(&choice.withheld - &omitted) - &excluded,
                "note: Git ignores further files, which are not packed",
                "name those that are needed and hold no secrets in `include`",
            ),
            self.packing.docker_remark(&self.docker.kept, &excluded),
            remark(
                stale,
                "warning: packed as products, although Docker ignores them and no `dhow build` wrote them",
                "delete them, or name those that are needed in `include`",
            ),
            remark(
                self.copies(&packed),
                "warning: packed, although the build has copied them from files that Docker ignores",
                "the build's steps see all files, so keep secrets away from those that they copy",
            ),
        ];
        remarks.into_iter().flatten().collect()
    }

    /// The products that have the name and content of a file that Docker ignores, and of no other source.
    fn copies(&self, packed: &BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
        if self.packing.sources.is_none() || self.docker.withheld.is_empty() {
            return BTreeSet::new();
        }
        let key = |file: &Path| {
            let found = self.directory.join(file).metadata().ok().filter(|it| it.is_file() && it.len() > 0)?;
            Some((file.file_name()?.to_owned(), found.len()))
        };
        let mut originals = BTreeMap::<_, Vec<_>>::new();
        for file in self.docker.withheld.keys().chain(&self.docker.kept).filter(|file| !self.is_built(file)) {
            originals.entry(key(file)).or_default().push(file);
        }
        originals.remove(&None);
        let read = |file: &Path| std::fs::read(self.directory.join(file)).ok();
        let is_copy = |file: &&PathBuf| {
            let alike = originals.get(&key(file)).map_or(&[][..], Vec::as_slice);
            // An earlier stage can copy a file that `sources` leaves out.
            let is_ignored = |it: &Path| self.docker.withheld.contains_key(it) && self.context.ignores(it);
            let is_among = |ignored: bool| alike.iter().any(|it| is_ignored(it) == ignored && read(it) == read(file));
            is_among(true) && !is_among(false)
        };
        packed.iter().filter(|file| self.is_built(file)).filter(is_copy).cloned().collect()
    }

    fn obeyed(&self) -> impl Iterator<Item = &Division> {
        [&self.git].into_iter().chain(self.packing.sources.as_ref().map(|_| &self.docker))
    }
}

impl Division {
    fn new(directory: &Path, packing: &Packing, Listing { sources, ignored, mut links }: Listing) -> Self {
        let mut withheld = BTreeSet::from_iter(packing.withheld(&sources, ignored.clone()));
        links.retain(|link| resolve(directory, link).is_some_and(|it| withheld.contains(&it)) && !packing.names(link));
        withheld.extend(links.iter().cloned());
        let withheld = withheld.into_iter().map(|file| (file.clone(), modified_ns(&directory.join(file)))).collect();
        Self { kept: sources, ignored: ignored.into_iter().chain(links).collect(), withheld }
    }

    /// The withheld files that the build has not written.
    fn unchanged(&self, directory: &Path) -> BTreeSet<PathBuf> {
        let unchanged = self.withheld.iter().filter(|(file, time)| modified_ns(&directory.join(file)) == **time);
        unchanged.map(|(file, _)| file.clone()).collect()
    }

    /// The selected files that would be withheld if a build had not written them.
    fn products(&self, Ignored { directory, packing, .. }: &Ignored<'_>, selected: &[PathBuf]) -> Vec<PathBuf> {
        let unchanged = self.unchanged(directory);
        let is_new = |file: &&PathBuf| self.ignored.contains(*file) || !self.kept.contains(*file);
        let written = selected.iter().filter(is_new).filter(|file| !unchanged.contains(*file));
        packing.withheld(&self.kept, written.cloned().collect())
    }
}

fn as_json<'a>(times: impl IntoIterator<Item = (&'a PathBuf, &'a Option<i64>)>) -> serde_json::Value {
    times.into_iter().map(|(file, time)| (file.to_string_lossy(), *time)).collect()
}

/// Lists the files of a folder that Git does not ignore, and those that it does. `directory` must be canonical.
pub(crate) fn partition(directory: &Path) -> (BTreeSet<PathBuf>, BTreeSet<PathBuf>) {
    let everything = Packing { include: vec![".".to_owned()], ..Packing::default() };
    let listing = Listing::of(directory, &everything);
    (listing.sources, listing.ignored.into_iter().collect())
}

/// Follows the links in a relative path. Returns `None` if they leave the component.
pub(super) fn resolve(directory: &Path, path: &Path) -> Option<PathBuf> {
    Some(directory.join(path).canonicalize().ok()?.strip_prefix(directory.canonicalize().ok()?).ok()?.to_owned())
}

fn modified_ns(file: &Path) -> Option<i64> {
    file.metadata().ok().map(|it| it.mtime().saturating_mul(1_000_000_000).saturating_add(it.mtime_nsec()))
}

/// Whether a folder has only what tools have installed or built. Such folders are large, and listed only if packed.
fn is_of_tool(folder: &Path) -> bool {
    let has = |marker: &str| folder.join(marker).exists();
    Toolchain::owns(folder, &has) || has("CACHEDIR.TAG")
}

#[derive(Default)]
struct Listing {
    sources: BTreeSet<PathBuf>,
    ignored: Vec<PathBuf>,
    links: Vec<PathBuf>,
}

/// The settings that stay the same throughout one repository.
#[derive(Clone, Copy)]
struct Walk<'a> {
    directory: &'a Path,
    packing: &'a Packing,
    tracked: &'a BTreeSet<PathBuf>,
    /// Whether a repository manages the component. If none does, its rules also apply in the repositories within it.
    is_managed: bool,
}

impl Listing {
    /// Applies all of Git's sources of rules, also outside a repository. If they ignore the whole component, the rules
    /// that do so say nothing about its files, and are dropped.
    fn of(directory: &Path, packing: &Packing) -> Self {
        let top = directory.ancestors().find(|folder| git::is_top(folder));
        let tracked = git::tracked(directory);
        let walk = Walk { directory, packing, tracked: &tracked, is_managed: top.is_some() };
        let mut rules = git::with_excludes(Rules::NONE, top.unwrap_or(directory));
        let mut is_ignored = false;
        let mut above = folders_above(directory, directory).into_iter().peekable();
        while let Some(parent) = above.next() {
            rules = git::with_folder(rules, parent);
            is_ignored |= rules.ignores(above.peek().unwrap_or(&directory), true);
        }
        let mut listing = Self::default();
        listing.add(walk, Path::new(""), (!is_ignored).then(|| rules.clone()));
        if listing.sources.is_empty() && tracked.is_empty() {
            listing = Self::default();
            listing.add(Walk { is_managed: false, ..walk }, Path::new(""), Some(rules.sparing(directory)));
        }
        listing
    }

    /// Adds a folder. `rules` is `None` if it is ignored, because no rule can take that back for its files.
    fn add(&mut self, walk: Walk<'_>, relative: &Path, rules: Option<Rules>) {
        let folder = walk.directory.join(relative);
        let rules = rules.map(|rules| git::with_folder(rules, &folder));
        // No build can pack a folder that cannot be read.
        for entry in folder.read_dir().into_iter().flatten().flatten() {
            let path = entry.path();
            let relative = relative.join(entry.file_name());
            let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
            self.links.extend(entry.file_type().is_ok_and(|kind| kind.is_symlink()).then(|| relative.clone()));
            let inner = rules.as_ref().filter(|rules| !rules.ignores(&path, is_folder) && !path.ends_with(".git"));
            let is_source = inner.is_some() || walk.tracked.contains(&path);
            match is_folder {
                false if is_source => self.sources.extend([relative]),
                false => self.ignored.push(relative),
                true if path.ends_with(".git") || path.ends_with(BUILD_DIRECTORY) => {}
                true if is_of_tool(&path) && !walk.packing.covers(&relative) => {}
                true if is_source && git::is_top(&path) && !walk.tracks_files_in(&path) => {
                    let outer = inner.filter(|_| !walk.is_managed).cloned().unwrap_or(Rules::NONE);
                    let tracked = &git::tracked(&path);
                    self.add(Walk { tracked, ..walk }, &relative, Some(git::with_excludes(outer, &path)));
                }
                true => self.add(walk, &relative, inner.cloned()),
            }
        }
    }
}

impl Walk<'_> {
    /// Git treats such a folder as an ordinary one, even if it has a repository of its own.
    fn tracks_files_in(&self, folder: &Path) -> bool {
        let mut later = self.tracked.range(folder.to_owned()..).filter(|file| *file != folder);
        later.next().is_some_and(|file| file.starts_with(folder))
    }
}

/// Adds the `.gitignore` files above a path in `folder`.
pub(super) fn rules_at(rules: Rules, folder: &Path, path: &Path) -> Rules {
    folders_above(folder, path).into_iter().fold(rules, with_gitignore)
}

/// Lists the folders above a path in `folder`, from the top of the repository or else of a project.
fn folders_above<'a>(folder: &Path, path: &'a Path) -> Vec<&'a Path> {
    let depth = folder.ancestors().position(git::is_top).unwrap_or(DEPTH_MAX);
    let top = folder.ancestors().take(depth + 1).last().unwrap_or(folder);
    let mut parents: Vec<&Path> = path.ancestors().skip(1).take_while(|it| it.starts_with(top)).collect();
    parents.reverse();
    parents
}

#[cfg(test)]
mod tests;
