//! Decides which results of a Job are written into the local folder.
//!
//! Invariants: a result replaces only what the tool has seen, what the tool deletes is only moved away, and no link is
//! created. The Pod's archive is not trusted.

use super::folder::names;
use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

/// The content of an entry of a folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// A directory, whatever it contains.
    Directory,
    /// A regular file with this SHA-256.
    File([u8; 32]),
    /// A symbolic link with this target.
    Link(PathBuf),
}

/// The entries of a folder, by their relative paths.
pub type Items = BTreeMap<PathBuf, Item>;

/// The three versions of an entry that the tool has created or changed.
#[derive(Clone, Copy, Debug)]
pub struct Versions<'a> {
    /// The version that was sent to the tool.
    pub sent: Option<&'a Item>,
    /// The version that the tool returned.
    pub result: &'a Item,
    /// The current version in the local folder.
    pub local: Option<&'a Item>,
    /// Whether the local entry is a file without any permission to write.
    pub is_read_only: bool,
    /// Whether the local folder has one of the [`logs_of`] the entry, which the tool's folder lacks.
    pub has_other_log: bool,
}

/// The action for a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// The local folder already has it.
    Nothing,
    /// It goes into the local folder.
    Write,
    /// It stays out of the local folder.
    Withhold(Obstacle),
}

/// The reason why a result is not written.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Obstacle {
    /// The local entry is no longer the one that was sent.
    #[error("the local files changed while the tool ran")]
    Changed,
    /// The tool did not know the local entry.
    #[error("local files of these names were not sent (ignored or new); remove them before the next run")]
    Unseen,
    /// Writing it would delete a local entry, or follow a link.
    #[error("a local file, directory or link is in the way")]
    InTheWay,
    /// The user has protected the local file.
    #[error("the local files are read-only")]
    ReadOnly,
    /// SQLite would apply the local log to the tool's database, and so undo its commits.
    #[error("each has a local `-wal` or `-journal` file that does not belong to the tool's version")]
    Log,
    /// Git would run a hook or a setting from there.
    #[error("they are in `.git`")]
    Repository,
    /// It could lead later writes out of the folder.
    #[error("symbolic links are never created")]
    Link,
    /// The operating system has refused.
    #[error("of an error: {0}")]
    Failed(String),
}

/// A name in the Pod's archive that is not below the folder.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the Pod sent `{0}`, which is outside the folder")]
pub struct OutsideName(PathBuf);

/// A summary of the results that were written, moved or withheld.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The files that were written.
    pub written: Vec<PathBuf>,
    /// The files and links that the tool deleted, and that were moved out of their places.
    pub deleted: Vec<PathBuf>,
    /// The directory that has them.
    pub moved_to: Option<PathBuf>,
    /// Those that the tool deleted, but that have changed locally or cannot be moved.
    pub not_deleted: Vec<PathBuf>,
    /// The results that were not written.
    pub withheld: BTreeMap<Obstacle, Vec<PathBuf>>,
    /// The directory that has the files among those.
    pub saved_in: Option<PathBuf>,
}

/// Returns the path of an archive's member in the folder. It is empty for the folder itself.
pub fn relative_name(name: &Path) -> Result<PathBuf, OutsideName> {
    let parts = name.components().filter(|part| *part != Component::CurDir);
    let is_plain = parts.clone().all(|part| matches!(part, Component::Normal(_)));
    if is_plain { Ok(parts.collect()) } else { Err(OutsideName(name.to_owned())) }
}

/// Decides on an entry that the tool has created or changed.
pub fn plan_result(path: &Path, versions: Versions<'_>) -> Action {
    let Versions { sent, result, local, is_read_only, has_other_log } = versions;
    if local == Some(result) {
        return Action::Nothing;
    }
    let obstacle = match (sent, result, local) {
        (_, Item::Link(_), _) => Obstacle::Link,
        _ if path.iter().any(|name| name.eq_ignore_ascii_case(".git")) => Obstacle::Repository,
        (None, _, Some(_)) => Obstacle::Unseen,
        _ if sent != local => Obstacle::Changed,
        (_, Item::Directory, Some(_)) | (_, _, Some(Item::Directory)) => Obstacle::InTheWay,
        _ if is_read_only => Obstacle::ReadOnly,
        _ if has_other_log => Obstacle::Log,
        _ => return Action::Write,
    };
    Action::Withhold(obstacle)
}

/// Returns the entries that the tool deleted. A directory comes after its content.
pub fn deleted<'a>(sent: &'a Items, returned: &'a Items) -> impl Iterator<Item = (&'a PathBuf, &'a Item)> {
    sent.iter().rev().filter(|(path, _)| !returned.contains_key(*path))
}

/// Returns the files that SQLite applies to a database of this name when it opens it.
pub fn logs_of(database: &Path) -> [PathBuf; 2] {
    ["-wal", "-journal"].map(|suffix| {
        let mut name = database.as_os_str().to_owned();
        name.push(suffix);
        name.into()
    })
}

impl Report {
    /// Returns the lines for the user.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if !self.written.is_empty() {
            lines.push(format!("brought back: {}", names(&self.written)));
        }
        if let Some(directory) = &self.moved_to {
            lines.push(format!(
                "deleted by the tool, and moved to `{}`: {}",
                directory.display(),
                names(&self.deleted)
            ));
        }
        if !self.not_deleted.is_empty() {
            lines.push(format!(
                "not deleted, because they have changed or cannot be moved: {}",
                names(&self.not_deleted)
            ));
        }
        lines.extend(self.withheld.iter().map(|(why, paths)| format!("not written, because {why}: {}", names(paths))));
        if let Some(directory) = &self.saved_in {
            lines.push(format!("the tool's versions of these files are in `{}`", directory.display()));
        }
        lines
    }

    /// Returns the command's exit code. A script must not continue with results that are missing.
    pub fn exit_code(&self, of_tool: i32) -> i32 {
        let is_complete = self.withheld.is_empty() && self.not_deleted.is_empty();
        if of_tool == 0 && !is_complete { 1 } else { of_tool }
    }
}
