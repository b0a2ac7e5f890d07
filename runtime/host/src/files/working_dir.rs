//! Gives a working directory to programs that cannot ask for one.
//!
//! WASI has no working directory. Some programs resolve relative paths in their first preopened directory, which is then
//! named `.`. Those with wasi-libc start in `/`, and send `x` exactly like `/x`, so only the files can tell them apart.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dhow_tree::{Base, Last, Place, Tree};

use crate::accounts::unsaved::WorkingDirNotice;
use crate::files::Files;

/// The way in which a program can learn its working directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WorkingDirSource {
    #[default]
    None,
    /// It imports `initial-cwd`.
    Interface,
    /// It reads `PWD`, as Go's runtime does.
    Variable,
}

/// The rules of a program's preopened directories.
#[derive(Clone, Default)]
pub(crate) struct Start {
    /// The path and rule of `.`, if the program gets that.
    pub(crate) dot: Option<(Base, Option<Arc<Rule>>)>,
    /// The rule of all others.
    pub(crate) named: Option<Arc<Rule>>,
}

/// Chooses between two directories in which a path may be meant to start.
pub(crate) enum Rule {
    /// The program sends relative paths as absolute ones.
    Ambiguous { working_dir: Base },
    /// The program can ask for its working directory, but may not do so.
    Unasked { working_dir: Base },
    /// The container has no `workingDir`, and earlier releases started the program in its first mount.
    Former { mount: Base, is_persistent: bool, has_moved: Option<AtomicBool> },
}

/// What a call does with its path.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Intent {
    Look,
    Open,
    CreateFile,
    CreateDirectory,
}

impl Start {
    pub(crate) fn new(files: &Files, working_dir: Option<&str>, source: WorkingDirSource) -> Self {
        let rule = |rule| Some(Arc::new(rule));
        if let Some(dir) = working_dir {
            let working_dir = Base::at(dir);
            return match source {
                _ if working_dir.path().is_empty() => Self::default(),
                WorkingDirSource::None => {
                    Self { dot: Some((working_dir.clone(), None)), named: rule(Rule::Ambiguous { working_dir }) }
                }
                WorkingDirSource::Interface => Self { dot: None, named: rule(Rule::Unasked { working_dir }) },
                WorkingDirSource::Variable => Self::default(),
            };
        }
        let first = files.mounts().map(|(mount, _)| mount).next().filter(|mount| mount.volume.is_some());
        let Some(first) = first.filter(|_| files.has_own_root()) else { return Self::default() };
        let former = |has_moved| {
            rule(Rule::Former { mount: Base::at(&first.guest), is_persistent: first.is_persistent, has_moved })
        };
        match source {
            WorkingDirSource::None => Self { dot: Some((Base::at("/"), former(Some(false.into())))), named: None },
            // Go makes all paths absolute, so its paths must keep their meaning.
            WorkingDirSource::Variable if first.is_persistent => Self { dot: None, named: former(None) },
            WorkingDirSource::Variable | WorkingDirSource::Interface => Self::default(),
        }
    }
}

impl Rule {
    /// Resolves a path that is relative to a preopened directory. Blocks.
    pub(crate) fn resolve(
        &self,
        files: &Files,
        base: &Base,
        path: &str,
        last: Last,
        intent: Intent,
    ) -> io::Result<Place> {
        let tree = files.tree();
        // The path as the program wrote it, without a leading slash.
        let written = format!("{}/{path}", base.path());
        let written = &written[1..];
        let first = written.split('/').next().unwrap_or_default();
        let warn = |message| files.account().note_working_dir(WorkingDirNotice { message, is_warning: true });
        let as_sent = || tree.resolve(base, path, last);
        if path.is_empty() || path.starts_with('/') {
            return as_sent();
        }
        let is_dots = matches!(first, "." | "..");
        match self {
            Self::Ambiguous { working_dir } => {
                let dir = working_dir.path();
                if written == "." && intent == Intent::Open {
                    let message =
                        format!("the program cannot learn its `workingDir`, so `/` opens `{dir}`, as `.` does");
                    files.account().note_working_dir(WorkingDirNotice { message, is_warning: false });
                }
                if is_dots || !has(tree, &Base::at("/"), first) {
                    return tree.resolve(working_dir, written, last);
                } else if !has(tree, working_dir, first) {
                    return as_sent();
                }
                // A mount's own name comes as `.`, which would require a directory of the other candidate too.
                let relative = written.strip_suffix("/.").filter(|_| path == ".").unwrap_or(written);
                let absolute = as_sent();
                let is_absolute = absolute.as_ref().is_ok_and(|place| place.kind().is_some());
                let is_relative = has(tree, working_dir, relative);
                if is_relative && !is_absolute {
                    return tree.resolve(working_dir, relative, last);
                } else if is_relative == is_absolute
                    && (is_relative || intent == Intent::CreateFile)
                    && intent != Intent::Look
                {
                    warn(format!(
                        "the program cannot learn its `workingDir`, and both `/` and `{dir}` have `{first}`, so it got \
                         `/{relative}`: if it means `{dir}/{relative}`, give it that path, or rename `{dir}/{first}`"
                    ));
                }
                absolute
            }
            Self::Unasked { working_dir } => {
                let place = as_sent()?;
                if intent == Intent::CreateFile && place.kind().is_none() && place.path().rfind('/') == Some(0) {
                    warn(format!(
                        "the program has not asked WASI for its `workingDir`, and created `{}`: if that belongs in `{}`, \
                         give it absolute paths",
                        place.path(),
                        working_dir.path()
                    ));
                }
                Ok(place)
            }
            Self::Former { mount, has_moved: Some(has_moved), .. } if has_moved.load(Ordering::Relaxed) => {
                tree.resolve(mount, path, last)
            }
            Self::Former { mount, is_persistent, has_moved } => {
                let dir = mount.path();
                let advice = || format!("set `workingDir` to `{dir}` if relative paths belong there, or else to `/`");
                let is_new = !is_dots && !has(tree, &Base::at("/"), first);
                // A mount of a machine's root has the system files that any program looks for.
                if is_new && has(tree, mount, first) && !has(tree, mount, "proc") {
                    let Some(has_moved) = has_moved else {
                        warn(format!(
                            "the program looks for `/{first}`, but only `{dir}/{first}` exists: {}",
                            advice()
                        ));
                        return as_sent();
                    };
                    // New files belong there too, if they are kept.
                    has_moved.store(*is_persistent, Ordering::Relaxed);
                    warn(format!("only `{dir}` has `{first}`, so the program got that: {}", advice()));
                    return tree.resolve(mount, path, last);
                }
                let misses_data =
                    (is_new && intent == Intent::CreateFile) || (written == "." && intent == Intent::Open);
                if misses_data && *is_persistent && has_moved.is_some() {
                    warn(format!("the program uses `{written}` in `/`, which is in no volume: {}", advice()));
                }
                as_sent()
            }
        }
    }

    /// Whether it still applies once the program has called `initial-cwd`.
    pub(crate) fn outlasts_question(&self) -> bool {
        !matches!(self, Self::Unasked { .. })
    }
}

fn has(tree: &Tree, dir: &Base, path: &str) -> bool {
    tree.resolve(dir, path, Last::NoFollow).is_ok_and(|place| place.kind().is_some())
}
