//! The rules for the folder that a Job gets: its limits, and the entries that are left out.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

/// The limits of the folder that is sent. They are those of an image.
pub const SENT_MAX: Size = Size { bytes: 1 << 30, entries: 100_000 };

/// The limits of the folder when the tool has ended, which leave it room for its results.
pub const RETURNED_MAX: Size = Size { bytes: 4 << 30, entries: 400_000 };

/// The names in one line of a report. Further ones are counted.
const NAMES_MAX: usize = 20;

/// The size of a folder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// The content of its files.
    pub bytes: u64,
    /// Its files, directories and links.
    pub entries: u64,
}

/// The limit that a folder exceeds.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TooLarge {
    /// That of the content.
    #[error("it has more than {} GiB of files", .0 >> 30)]
    Bytes(u64),
    /// That of the entries.
    #[error("it has more than {0} files and directories")]
    Entries(u64),
}

/// The reason why an entry is not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Omission {
    /// Git ignores it.
    Ignored,
    /// It is a link to a place outside the folder.
    OuterLink,
    /// It is a directory that a run has made for its results.
    Results,
    /// It is a pipe, a socket or a device, or its name is not UTF-8.
    Unsupported,
}

impl Size {
    /// Counts an entry.
    pub fn add(&mut self, bytes: u64, limit: Size) -> Result<(), TooLarge> {
        self.bytes = self.bytes.saturating_add(bytes);
        self.entries += 1;
        if self.bytes > limit.bytes {
            return Err(TooLarge::Bytes(limit.bytes));
        }
        if self.entries > limit.entries {
            return Err(TooLarge::Entries(limit.entries));
        }
        Ok(())
    }
}

/// Checks whether the target of a link names a place in the folder. `link` is relative to the folder.
pub fn stays_inside(link: &Path, target: &Path) -> bool {
    let step = |depth: usize, part: Component<'_>| match part {
        Component::Normal(_) => Some(depth + 1),
        Component::CurDir => Some(depth),
        Component::ParentDir => depth.checked_sub(1),
        Component::RootDir | Component::Prefix(_) => None,
    };
    target.components().try_fold(link.components().count().saturating_sub(1), step).is_some()
}

/// Returns a line for each reason why entries were left out.
pub fn omission_report(omitted: &BTreeMap<Omission, Vec<PathBuf>>) -> Vec<String> {
    let line = |(omission, paths): (&Omission, &Vec<PathBuf>)| {
        let why = match omission {
            Omission::Ignored => "Git ignores them",
            Omission::OuterLink => "they are links that are absolute or leave the folder",
            Omission::Results => "they are results of other runs",
            Omission::Unsupported => "they are special files, or their names are not UTF-8",
        };
        format!("left out, because {why}: {}", names(paths))
    };
    omitted.iter().map(line).collect()
}

/// Lists paths on one line.
pub(super) fn names(paths: &[PathBuf]) -> String {
    let shown: Vec<_> = paths.iter().take(NAMES_MAX).map(|path| path.to_string_lossy().replace('\n', "\\n")).collect();
    match paths.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{}, and {more} more", shown.join(", ")),
    }
}
