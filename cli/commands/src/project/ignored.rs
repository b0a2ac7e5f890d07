//! Finds the files that Git ignores, and keeps them out of an image. [`Packing`] has the rule.

use super::{DEPTH_MAX, with_gitignore};
use crate::output;
use dhow_cli_core::project::ignore::Rules;
use dhow_languages::packing::{Packer, Packing, WITHHELD};
use dhow_languages::recipe::BUILD_DIRECTORY;
use dhow_languages::templates::File;
use dhow_languages::tools::Toolchain;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A cache in the build directory, in the format of [`WITHHELD`]: the products that the last build packed. They remain
/// products until they change, because a tool such as `make` does not write them again.
const PRODUCTS: &str = "products-1.json";

/// Files with their modification times.
type Times = BTreeMap<PathBuf, Option<i64>>;

/// The state of a component's files. Paths are relative to the component.
pub(super) struct Ignored<'a> {
    directory: &'a Path,
    pub(super) packing: Packing,
    sources: BTreeSet<PathBuf>,
    pub(super) all: BTreeSet<PathBuf>,
    /// The files that must stay out.
    withheld: Times,
}

impl<'a> Ignored<'a> {
    pub(super) fn find(directory: &'a Path, packing: Packing) -> Self {
        let mut listing = Listing { packing, ..Listing::default() };
        if !listing.packing.is_empty() {
            listing.add_repository(directory, Path::new(""));
        }
        let Listing { packing, sources, ignored, mut links } = listing;
        let mut withheld = BTreeSet::from_iter(packing.withheld(&sources, ignored.clone()));
        links.retain(|link| resolve(directory, link).is_some_and(|it| withheld.contains(&it)) && !packing.names(link));
        withheld.extend(links.iter().cloned());
        let withheld = withheld.into_iter().map(|file| (file.clone(), modified_ns(&directory.join(file)))).collect();
        Self { directory, packing, sources, all: ignored.into_iter().chain(links).collect(), withheld }
    }

    pub(super) fn allow_earlier_products(&mut self) {
        let text = std::fs::read(self.directory.join(BUILD_DIRECTORY).join(PRODUCTS)).unwrap_or_default();
        let products: Times = serde_json::from_slice(&text).unwrap_or_default();
        self.withheld.retain(|file, time| products.get(file) != Some(&*time));
    }

    /// The record of the selected files that were packed only because a build has written them.
    pub(super) fn products(&self, selected: &[PathBuf]) -> Option<File> {
        let withheld = self.withheld();
        let is_new = |file: &&PathBuf| self.all.contains(*file) || !self.sources.contains(*file);
        let packed = selected.iter().filter(is_new).filter(|file| !withheld.contains(*file)).cloned().collect();
        let products = self.packing.withheld(&self.sources, packed);
        let times = products.iter().map(|file| (file.to_string_lossy(), modified_ns(&self.directory.join(file))));
        (!products.is_empty() && self.packing.packer != Packer::OwnSite)
            .then(|| File { path: PRODUCTS, text: times.collect::<serde_json::Value>().to_string() })
    }

    /// The list for a build that packs files itself.
    pub(super) fn list(&self) -> Option<File> {
        self.packing.packer.embeds().then(|| {
            let times = self.withheld.iter().map(|(file, time)| (file.to_string_lossy(), *time));
            File { path: WITHHELD, text: times.collect::<serde_json::Value>().to_string() }
        })
    }

    /// The files that must stay out. Those that the build has written since are its products.
    pub(super) fn withheld(&self) -> BTreeSet<PathBuf> {
        let unchanged = self.withheld.iter().filter(|(file, time)| modified_ns(&self.directory.join(file)) == **time);
        unchanged.map(|(file, _)| file.clone()).collect()
    }

    /// Whether files in a folder must stay out, or would have to if they were ignored.
    pub(super) fn may_withhold_in(&self, folder: &Path) -> bool {
        self.sources.iter().chain(self.withheld.keys()).any(|file| file.starts_with(folder))
    }

    /// Names the ignored files among those that the build has selected.
    pub(super) fn report(&self, selected: &[PathBuf]) {
        let withheld = self.withheld();
        let ignored = selected.iter().filter(|file| self.all.contains(*file)).cloned();
        let (omitted, packed): (BTreeSet<_>, _) = ignored.partition(|file| withheld.contains(file));
        self.packing
            .note(packed)
            .into_iter()
            .chain(self.packing.warning(&self.sources, &omitted))
            .for_each(output::note);
    }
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
    packing: Packing,
    sources: BTreeSet<PathBuf>,
    ignored: Vec<PathBuf>,
    links: Vec<PathBuf>,
}

/// Decides which entries of a folder are ignored.
enum Filter<'a> {
    /// All that Git has not listed. Only Git knows tracked files and the user's own rules.
    Git(&'a BTreeSet<PathBuf>),
    Rules(Rules),
    All,
}

impl Listing {
    /// Adds the component, or a repository within it.
    fn add_repository(&mut self, folder: &Path, relative: &Path) {
        match ask_git(folder) {
            // The whole folder is ignored, so Git says nothing about its files.
            Some(listed) if listed.is_empty() => {
                self.add(folder, relative, Filter::Rules(inherited_rules(folder).sparing(folder)))
            }
            Some(listed) => self.add(folder, relative, Filter::Git(&listed)),
            None => self.add(folder, relative, Filter::Rules(inherited_rules(folder))),
        }
    }

    fn add(&mut self, folder: &Path, relative: &Path, mut filter: Filter<'_>) {
        if let Filter::Rules(rules) = filter {
            filter = Filter::Rules(with_gitignore(rules, folder));
        }
        // No build can pack a folder that cannot be read.
        for entry in folder.read_dir().into_iter().flatten().flatten() {
            let (path, relative) = (entry.path(), relative.join(entry.file_name()));
            let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
            self.links.extend(entry.file_type().is_ok_and(|kind| kind.is_symlink()).then(|| relative.clone()));
            let is_ignored = match &filter {
                Filter::Git(listed) => !listed.contains(&path),
                Filter::Rules(rules) => rules.ignores(&path, is_folder),
                Filter::All => true,
            };
            match &filter {
                _ if !is_folder && is_ignored => self.ignored.push(relative),
                _ if !is_folder => self.sources.extend([relative]),
                _ if path.ends_with(".git") || path.ends_with(BUILD_DIRECTORY) => {}
                _ if is_of_tool(&path) && !self.packing.covers(&relative) => {}
                // The only folders that Git lists are other repositories.
                Filter::Git(_) if !is_ignored => self.add_repository(&path, &relative),
                Filter::Git(listed) => self.add(&path, &relative, Filter::Git(listed)),
                Filter::Rules(rules) if !is_ignored => self.add(&path, &relative, Filter::Rules(rules.clone())),
                Filter::Rules(_) | Filter::All => self.add(&path, &relative, Filter::All),
            }
        }
    }
}

/// Lists the files that are not ignored. Returns `None` without Git or a repository.
fn ask_git(folder: &Path) -> Option<BTreeSet<PathBuf>> {
    let mut git = Command::new("git");
    git.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]).current_dir(folder);
    // In a hook, these would make Git take the folder for the top of the repository.
    git.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    let listed = git.output().ok().filter(|output| output.status.success())?.stdout;
    let names = listed.split(|byte| *byte == 0).filter(|name| !matches!(*name, b"" | b"./"));
    Some(names.map(|name| folder.join(OsStr::from_bytes(name))).collect())
}

/// Adds the `.gitignore` files above a path in `folder`, up to the top of the repository or else of a project.
pub(super) fn rules_at(rules: Rules, folder: &Path, path: &Path) -> Rules {
    let depth = folder.ancestors().position(|it| it.join(".git").exists()).unwrap_or(DEPTH_MAX);
    let top = folder.ancestors().take(depth + 1).last().unwrap_or(folder);
    let parents: Vec<&Path> = path.ancestors().skip(1).take_while(|it| it.starts_with(top)).collect();
    parents.into_iter().rev().fold(rules, with_gitignore)
}

fn inherited_rules(folder: &Path) -> Rules {
    let rules = rules_at(Rules::NONE, folder, folder);
    if rules.ignores(folder, true) { rules.sparing(folder) } else { rules }
}
