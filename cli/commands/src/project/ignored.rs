//! Finds the files that Git ignores, and keeps them out of an image. [`Packing`] has the rule.

use super::{Component, DEPTH_MAX, with_gitignore};
use crate::output;
use dhow_cli_core::project::ignore::Rules;
use dhow_cli_core::project::packing::{Packing, WITHHELD};
use dhow_cli_core::project::recipe::BUILD_DIRECTORY;
use dhow_cli_core::templates::File;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The state of a component's files before its build. Paths are relative to the component.
pub(super) struct Ignored<'a> {
    directory: &'a Path,
    pub(super) packing: Packing,
    sources: BTreeSet<PathBuf>,
    /// The files that must stay out, with their modification times.
    withheld: BTreeMap<PathBuf, Option<i64>>,
}

impl<'a> Ignored<'a> {
    pub(super) fn find(Component { directory, recipe, .. }: &'a Component) -> Self {
        let (packing, mut listing) = (recipe.packing(), Listing::default());
        if !packing.is_empty() {
            listing.add_repository(directory, Path::new(""));
        }
        let withheld = packing.withheld(&listing.sources, listing.ignored).into_iter();
        let withheld = withheld.map(|file| (file.clone(), modified_ns(&directory.join(file)))).collect();
        Self { directory, packing, sources: listing.sources, withheld }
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

    pub(super) fn report(&self, omitted: Vec<PathBuf>) {
        if let Some(warning) = self.packing.warning(&self.sources, &omitted.into_iter().collect()) {
            output::note(warning);
        }
    }
}

fn modified_ns(file: &Path) -> Option<i64> {
    file.symlink_metadata().ok().map(|it| it.mtime().saturating_mul(1_000_000_000).saturating_add(it.mtime_nsec()))
}

/// Whether a folder has only what tools have installed or built. Such folders are large, and are not listed.
pub(super) fn is_of_tool(folder: &Path) -> bool {
    [".git", BUILD_DIRECTORY, "node_modules", "__pycache__"].iter().any(|name| folder.ends_with(name))
        || ["pyvenv.cfg", "CACHEDIR.TAG"].iter().any(|marker| folder.join(marker).exists())
}

#[derive(Default)]
struct Listing {
    sources: BTreeSet<PathBuf>,
    ignored: Vec<PathBuf>,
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
            // The whole folder is ignored, so only its own rules say anything about its files.
            Some(listed) if listed.is_empty() => self.add(folder, relative, Filter::Rules(Rules::NONE)),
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
            let is_ignored = match &filter {
                Filter::Git(listed) => !listed.contains(&path),
                Filter::Rules(rules) => rules.ignores(&path, is_folder),
                Filter::All => true,
            };
            match &filter {
                _ if !is_folder && is_ignored => self.ignored.push(relative),
                _ if !is_folder => self.sources.extend([relative]),
                _ if is_of_tool(&path) => {}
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

/// The rules of the folders above, up to the top of the repository or else of a project, unless they ignore the folder.
fn inherited_rules(folder: &Path) -> Rules {
    let depth = folder.ancestors().position(|it| it.join(".git").exists()).unwrap_or(DEPTH_MAX);
    let parents: Vec<&Path> = folder.ancestors().skip(1).take(depth).collect();
    let rules = parents.into_iter().rev().fold(Rules::NONE, with_gitignore);
    if rules.ignores(folder, true) { Rules::NONE } else { rules }
}
