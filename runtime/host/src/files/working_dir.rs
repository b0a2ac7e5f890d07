//! Gives a working directory to programs that cannot ask for one.
//!
//! WASI has no working directory. Some programs resolve relative paths in their first preopened directory, which is then
//! named `.`. Those with wasi-libc start in `/`, and send `x` exactly like `/x`, so only the files can tell them apart.

use std::io;
use std::sync::Arc;

use dhow_tree::{Base, Last, Place};
use rustix::fs::FileType;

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
    /// The container has no `workingDir`, and the program uses its first preopen, which earlier releases made this mount.
    FirstMount { mount: Base, is_persistent: bool },
    /// The container has no `workingDir`, and Dhow 0.4 started the program in this persistent mount. It is only told.
    FormerMount { mount: Base },
}

/// The purpose of a call's path.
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
        let mount = Base::at(&first.guest);
        let is_persistent = first.is_persistent;
        match source {
            WorkingDirSource::None => {
                Self { dot: Some((Base::at("/"), rule(Rule::FirstMount { mount, is_persistent }))), named: None }
            }
            WorkingDirSource::Variable if is_persistent => Self { dot: None, named: rule(Rule::FormerMount { mount }) },
            WorkingDirSource::Variable | WorkingDirSource::Interface => Self::default(),
        }
    }
}

/// A path that is relative to a preopened directory.
pub(crate) struct Lookup<'a> {
    pub(crate) files: &'a Files,
    pub(crate) base: &'a Base,
    pub(crate) path: &'a str,
    pub(crate) last: Last,
    pub(crate) intent: Intent,
}

impl Rule {
    /// Blocks.
    pub(crate) fn resolve(&self, lookup: &Lookup<'_>) -> io::Result<Place> {
        match self {
            _ if lookup.path.is_empty() || lookup.path.starts_with('/') => lookup.as_sent(),
            Self::Ambiguous { working_dir } => lookup.ambiguous(working_dir),
            Self::Unasked { working_dir } => lookup.unasked(working_dir),
            Self::FirstMount { mount, is_persistent } => lookup.in_first_mount(mount, *is_persistent),
            Self::FormerMount { mount } => lookup.beside_former_mount(mount),
        }
    }

    /// Whether it still applies once the program has called `initial-cwd`.
    pub(crate) fn outlasts_question(&self) -> bool {
        !matches!(self, Self::Unasked { .. })
    }
}

impl Lookup<'_> {
    pub(crate) fn as_sent(&self) -> io::Result<Place> {
        self.files.tree().resolve(self.base, self.path, self.last)
    }

    /// A name that the root has is the root's, so that no absolute path into a volume or the image changes its meaning.
    fn ambiguous(&self, working_dir: &Base) -> io::Result<Place> {
        let tree = self.files.tree();
        let dir = working_dir.path();
        let written = self.written();
        let first = first_name(&written);
        if written == "." && self.intent == Intent::Open {
            self.note(format!("the program cannot learn its `workingDir`, so `/` opens `{dir}`, as `.` does"));
        }
        if is_dots(first) {
            return tree.resolve(working_dir, &written, self.last);
        } else if !self.root_has(first) {
            let place = tree.resolve(working_dir, &written, self.last)?;
            // A program that can succeed means the root.
            let is_futile = self.creates() && place.kind().is_none() && tree.root_of(&place).read_only;
            return if is_futile && written.trim_end_matches('/') == first { self.as_sent() } else { Ok(place) };
        }
        let absolute = self.as_sent();
        let kind = absolute.as_ref().ok().and_then(Place::kind);
        let doubt = || {
            format!(
                "the program cannot learn its `workingDir`, and `/` has `{first}`, so it got `/{written}`: if it means \
                 `{dir}/{written}`, give it that path"
            )
        };
        if kind == Some(FileType::Directory) {
            if self.intent == Intent::CreateDirectory && written == first && !self.has(working_dir, first) {
                self.note(doubt());
            }
        } else if self.has(working_dir, first) {
            let other = written.rsplit_once('/').filter(|_| self.creates()).map_or(&*written, |(parent, _)| parent);
            let is_kept = absolute.as_ref().is_ok_and(|place| tree.root_of(place).mounted().is_some());
            if self.has(working_dir, other) {
                // A file that is written to a volume is not lost, whichever the program meant.
                if is_kept && self.creates() { self.note(doubt()) } else { self.warn(doubt()) }
            }
        }
        absolute
    }

    fn unasked(&self, working_dir: &Base) -> io::Result<Place> {
        let place = self.as_sent()?;
        if self.intent == Intent::CreateFile && place.kind().is_none() && place.path().rfind('/') == Some(0) {
            self.warn(format!(
                "the program has not asked WASI for its `workingDir`, and created `{}`: if that belongs in `{}`, give it \
                 absolute paths",
                place.path(),
                working_dir.path()
            ));
        }
        Ok(place)
    }

    /// A released program keeps its data in a persistent mount. Any other mount only adds names that the root lacks.
    fn in_first_mount(&self, mount: &Base, is_persistent: bool) -> io::Result<Place> {
        let first = first_name(self.path.trim_start_matches("./"));
        let is_in_mount = match first {
            ".." => false,
            "" | "." => is_persistent,
            _ if is_persistent => self.has(mount, first) || !self.root_has(first),
            _ => self.has(mount, first) && !self.root_has(first),
        };
        if !is_in_mount {
            return self.as_sent();
        }
        let dir = mount.path();
        self.note(format!(
            "`{}` is in the first volume, `{dir}`, because there is no `workingDir`: {}",
            self.path,
            advice(dir)
        ));
        self.files.tree().resolve(mount, self.path, self.last)
    }

    fn beside_former_mount(&self, mount: &Base) -> io::Result<Place> {
        let written = self.written();
        let first = first_name(&written);
        // A mount of a machine's root has the system files that any program looks for.
        if !self.root_has(first) && self.has(mount, first) && !self.has(mount, "proc") {
            let dir = mount.path();
            self.warn(format!("the program looks for `/{first}`, but only `{dir}/{first}` exists: {}", advice(dir)));
        }
        self.as_sent()
    }

    /// Returns the path as the program wrote it, without a leading slash.
    fn written(&self) -> String {
        match (self.base.path().strip_prefix('/'), self.path) {
            (None, path) => path.to_owned(),
            (Some(dir), ".") => dir.to_owned(),
            (Some(dir), path) => format!("{dir}/{path}"),
        }
    }

    fn creates(&self) -> bool {
        matches!(self.intent, Intent::CreateFile | Intent::CreateDirectory)
    }

    fn has(&self, dir: &Base, path: &str) -> bool {
        self.files.tree().resolve(dir, path, Last::NoFollow).is_ok_and(|place| place.kind().is_some())
    }

    fn root_has(&self, name: &str) -> bool {
        // A path through a mount's own preopen needs no lookup.
        !self.base.path().is_empty() || self.has(self.base, name)
    }

    fn note(&self, message: String) {
        self.files.account().note_working_dir(WorkingDirNotice { message, is_warning: false });
    }

    fn warn(&self, message: String) {
        self.files.account().note_working_dir(WorkingDirNotice { message, is_warning: true });
    }
}

fn first_name(path: &str) -> &str {
    path.split('/').next().unwrap_or_default()
}

fn is_dots(name: &str) -> bool {
    matches!(name, "." | "..")
}

fn advice(dir: &str) -> String {
    format!("set `workingDir` to `{dir}` if relative paths belong there, or else to `/`")
}
