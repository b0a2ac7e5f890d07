//! Detects changes of a project's files by comparing scans.
//!
//! Scans also see saves by renaming and changes on network file systems, and need no inotify watches.

use crate::output;
use crate::project::{Component, MANIFEST_PATTERNS, Project, with_gitignore};
use dhow_cli_core::project::ignore::Rules;
use dhow_cli_core::project::recipe::project_files;
use dhow_languages::packing::BY_SEGMENT;
use dhow_languages::recipe::fingerprint;
use dhow_languages::tools::Toolchain;
use glob::Pattern;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The shortest pause between scans. It is longer for large projects, so that scans use at most a tenth of a processor.
const INTERVAL: Duration = Duration::from_millis(15);
const PAUSE_PER_SCAN: u32 = 10;

/// The quiet time that ends a save, and the longest wait for it.
const QUIET: Duration = Duration::from_millis(10);
const QUIET_WAIT_MAX: Duration = Duration::from_secs(2);

/// The files and folders of one scan. The rest is not watched, with a warning.
const ENTRIES_MAX: usize = 50_000;

/// The size up to which a file's content is compared. A larger file has changed if its timestamps have.
const COMPARED_BYTES_MAX: u64 = 4 << 20;

/// Files outside the components that no build reads.
const NOT_SHARED: [&str; 4] = ["*.md", "compose*.y*ml", "docker-compose*.y*ml", "/docs/"];

/// A file that was created, changed or deleted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Change {
    pub(super) path: PathBuf,
    role: Role,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Source(String),
    /// A file outside all components, such as a library's, that any build may read.
    Shared,
    Manifest,
}

impl Change {
    pub(super) fn affects(&self, component: &str) -> bool {
        match &self.role {
            Role::Source(name) => name == component,
            Role::Shared => true,
            Role::Manifest => false,
        }
    }
}

/// A file's inode, size, and times of modification and change.
type Stamp = (u64, u64, [i64; 4]);

pub(super) struct Files {
    project: Project,
    /// The stamp of each file, and a fingerprint of its content.
    known: BTreeMap<Change, (Stamp, u64)>,
    /// Changes that have been seen but not returned, so that [`Files::next`] is cancel-safe.
    pending: BTreeMap<Change, Difference>,
    /// A line of this command's output. A file that contains it is a copy of that output, and is not watched.
    banner: String,
    warnings: BTreeSet<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Difference {
    Timestamps,
    Content,
}

impl Files {
    pub(super) fn new(project: &Project, banner: String) -> Self {
        let known = BTreeMap::new();
        let pending = BTreeMap::new();
        let mut files = Self { project: project.clone(), known, pending, banner, warnings: BTreeSet::new() };
        files.follow(project);
        files
    }

    /// Takes the present files as those of the next build. Changes of files that were watched before are kept.
    pub(super) fn follow(&mut self, project: &Project) {
        if self.known.is_empty() || project.components != self.project.components {
            self.compare();
            let pending = std::mem::take(&mut self.pending);
            let is_first = project.components == self.project.components;
            self.project = project.clone();
            self.compare();
            self.pending = if is_first { BTreeMap::new() } else { pending };
        }
    }

    /// Returns the files whose content has changed since the last call, except for lock files. Does not wait.
    pub(super) fn rewritten(&mut self) -> Vec<Change> {
        self.compare();
        let is_lock_file = |path: &Path| Toolchain::all().flat_map(|it| it.lock_files).any(|lock| path.ends_with(lock));
        let changes = std::mem::take(&mut self.pending).into_iter().filter(|(change, _)| !is_lock_file(&change.path));
        changes.filter(|(_, difference)| *difference == Difference::Content).map(|(change, _)| change).collect()
    }

    /// Waits for a save.
    pub(super) async fn next(&mut self) -> Vec<Change> {
        let mut pause = INTERVAL;
        while self.pending.is_empty() {
            tokio::time::sleep(pause).await;
            let began = Instant::now();
            self.compare();
            pause = INTERVAL.max(began.elapsed() * PAUSE_PER_SCAN);
        }
        let deadline = Instant::now() + QUIET_WAIT_MAX;
        loop {
            tokio::time::sleep(QUIET).await;
            if !self.compare() || Instant::now() > deadline {
                return std::mem::take(&mut self.pending).into_keys().collect();
            }
        }
    }

    /// Scans the project, and returns `true` if anything has changed since the last scan.
    fn compare(&mut self) -> bool {
        let mut scan = Scan::default();
        scan.project(&self.project);
        let too_many = (scan.entries > ENTRIES_MAX)
            .then(|| format!("only {ENTRIES_MAX} files are watched; list the others in .gitignore"));
        let missing = scan.missing.iter().map(|pattern| format!("the watched path `{pattern}` matches nothing"));
        for warning in missing.chain(too_many).filter(|warning| self.warnings.insert(warning.clone())) {
            output::note(format!("warning: {warning}"));
        }
        let mut before = std::mem::take(&mut self.known);
        let mut changes = Vec::new();
        for (file, stamp) in scan.found {
            let old = before.remove(&file);
            if let Some(same) = old.filter(|(old, _)| *old == stamp) {
                self.known.insert(file, same);
                continue;
            }
            let bytes = (stamp.1 <= COMPARED_BYTES_MAX).then(|| std::fs::read(&file.path).ok()).flatten();
            let content = bytes.as_ref().map_or_else(|| fingerprint(stamp), fingerprint);
            let is_output = bytes.is_some_and(|bytes| String::from_utf8_lossy(&bytes).contains(&self.banner));
            if !is_output && !is_standard_error(&file.path) {
                let is_same = old.is_some_and(|(_, old)| old == content);
                changes.push((file.clone(), if is_same { Difference::Timestamps } else { Difference::Content }));
            }
            self.known.insert(file, (stamp, content));
        }
        changes.extend(before.into_keys().map(|file| (file, Difference::Content)));
        let has_changed = !changes.is_empty();
        for (file, difference) in changes {
            let noted = self.pending.entry(file).or_insert(difference);
            *noted = difference.max(*noted);
        }
        has_changed
    }
}

fn is_standard_error(path: &Path) -> bool {
    let identity = |stat: rustix::fs::Stat| (stat.st_dev, stat.st_ino);
    rustix::fs::stat(path).is_ok_and(|file| rustix::fs::fstat(std::io::stderr()).map(identity) == Ok(identity(file)))
}

#[derive(Default)]
struct Scan {
    found: BTreeMap<Change, Stamp>,
    entries: usize,
    /// The `watch` patterns whose folder or file does not exist.
    missing: Vec<String>,
}

impl Scan {
    fn project(&mut self, project: &Project) {
        for directory in project.manifest_directories() {
            self.walk(&directory, &Rules::default(), &Role::Manifest, &|_| true);
        }
        let root = &project.root;
        let components = &project.components;
        let inherited = with_gitignore(Rules::default(), root);
        components.iter().for_each(|component| self.component(component, &inherited));
        if components.iter().all(|component| component.directory != *root) {
            let rules = Rules::default().with(root, NOT_SHARED).with(root, MANIFEST_PATTERNS);
            let is_shared = |path: &Path| components.iter().all(|component| component.directory != path);
            self.walk(root, &rules, &Role::Shared, &is_shared);
        }
    }

    fn component(&mut self, Component { name, directory, recipe }: &Component, inherited: &Rules) {
        let role = Role::Source(name.clone());
        for path in project_files().map(|file| directory.join(file)) {
            if let Ok(metadata) = path.metadata() {
                self.add(path, &role, &metadata);
            }
        }
        let unwatched = recipe.unwatched();
        let with_own = |rules: Rules| rules.with(directory, unwatched.iter().map(String::as_str));
        let patterns = recipe.watched();
        if patterns.is_empty() {
            let rules = with_own(inherited.clone()).with(directory, MANIFEST_PATTERNS);
            return self.walk(directory, &rules, &role, &|_| true);
        }
        for pattern in patterns {
            // The walk starts at the part without wildcards, which may be outside the component.
            let fixed = pattern
                .find(['*', '?', '['])
                .map_or(pattern.len(), |at| pattern[..at].rfind('/').map_or(0, |at| at + 1));
            let start = directory.join(&pattern[..fixed]);
            let rest = Pattern::new(&pattern[fixed..]).unwrap_or_default();
            let Ok(metadata) = start.metadata() else {
                self.missing.push(pattern.to_owned());
                continue;
            };
            if metadata.is_file() {
                self.add(start, &role, &metadata);
                continue;
            }
            let matches = |path: &Path| rest.matches_path_with(path.strip_prefix(&start).unwrap_or(path), BY_SEGMENT);
            let is_wanted = |path: &Path| rest.as_str().is_empty() || path.is_dir() || matches(path);
            self.walk(&start, &with_own(Rules::default()), &role, &is_wanted);
        }
    }

    /// Follows links to files, but not to folders.
    fn walk(&mut self, directory: &Path, rules: &Rules, role: &Role, is_wanted: &dyn Fn(&Path) -> bool) {
        let has_own = *role != Role::Manifest && directory.join(".gitignore").is_file();
        let own = has_own.then(|| with_gitignore(rules.clone(), directory));
        let rules = own.as_ref().unwrap_or(rules);
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            self.entries += 1;
            if self.entries > ENTRIES_MAX {
                return;
            }
            let path = entry.path();
            let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());
            if rules.ignores(&path, is_directory) || !is_wanted(&path) {
                continue;
            }
            if is_directory {
                self.walk(&path, rules, role, is_wanted);
            } else if let Some(metadata) = path.metadata().ok().filter(Metadata::is_file) {
                self.add(path, role, &metadata);
            }
        }
    }

    fn add(&mut self, path: PathBuf, role: &Role, file: &Metadata) {
        let stamp = (file.ino(), file.size(), [file.mtime(), file.mtime_nsec(), file.ctime(), file.ctime_nsec()]);
        self.found.insert(Change { path, role: role.clone() }, stamp);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_languages::recipe::Profile;

    #[test]
    fn a_change_affects_the_components_that_read_the_file() {
        let dir = tempfile::Builder::new().prefix("a [b] ").tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = dir.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        write(".gitignore", "*.gen\nsecret.yaml");
        write("api/dhow.toml", "[build]\ncommand = 'x'\noutput = 'out/api.wasm'\nignore = ['/notes']");
        write("web/dhow.toml", "[build]\ncommand = 'x'\nwatch = ['src/**/*.js', '../docs/api.md']");
        let project = Project::find(dir.path(), Profile::Development).unwrap();
        let mut files = Files::new(&project, "the banner".to_owned());
        for (path, text, expected) in [
            ("api/src/a.c", "1", Some(&["api"][..])),
            ("api/src/a.c", "1", None),
            ("api/src/a.gen", "1", None),
            ("api/out/api.wasm", "1", None),
            ("api/Cargo.lock", "1", None),
            ("api/notes/a", "1", None),
            ("api/output.txt", "the banner\nbuilding api", None),
            ("api/k8s/secret.yaml", "1", Some(&[])),
            ("k8s/a.yaml", "1", Some(&[])),
            ("web/src/x/a.js", "1", Some(&["web"])),
            ("web/src/a.css", "1", None),
            ("web/package.json", "{}", Some(&["web"])),
            ("docs/api.md", "1", Some(&["web"])),
            ("library/a.c", "1", Some(&["api", "web"])),
            ("README.md", "1", None),
        ] {
            write(path, text);
            let changes = files.rewritten();
            let affected = ["api", "web"].into_iter().filter(|name| changes.iter().any(|change| change.affects(name)));
            assert_eq!((!changes.is_empty()).then(|| affected.collect::<Vec<_>>()).as_deref(), expected, "{path}");
        }
    }
}
