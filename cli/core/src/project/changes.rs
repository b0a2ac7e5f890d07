//! Decides whether files that changed during a build start another one.
//!
//! The writer may be the user, who expects another build, or the build itself, which would then never end.

use std::collections::BTreeSet;
use std::path::PathBuf;

/// Consecutive builds during which files change that have never changed between builds.
const UNKNOWN_WRITER_BUILDS_MAX: u32 = 3;

/// Consecutive builds during which any files change.
const BUILDS_MAX: u32 = 10;

/// Stops builds that start each other.
#[derive(Debug, Default)]
pub struct LoopGuard {
    /// Files that have changed while no build was running.
    edited: BTreeSet<PathBuf>,
    builds: u32,
}

impl LoopGuard {
    /// Records changes between builds.
    pub fn edited<'a>(&mut self, paths: impl IntoIterator<Item = &'a PathBuf>) {
        self.edited.extend(paths.into_iter().cloned());
        self.builds = 0;
    }

    /// Records the changes during a build. Returns a file that the build seems to write, if no build may follow.
    pub fn built<'a>(&mut self, changed: &[&'a PathBuf]) -> Option<&'a PathBuf> {
        self.builds += 1;
        let edited = changed.iter().find(|path| self.edited.contains(**path));
        let limit = if edited.is_some() { BUILDS_MAX } else { UNKNOWN_WRITER_BUILDS_MAX };
        edited.or(changed.first()).copied().filter(|_| self.builds >= limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builds_stop_sooner_for_files_that_the_user_has_not_edited() {
        let (source, generated) = (PathBuf::from("main.rs"), PathBuf::from("version.rs"));
        let mut guard = LoopGuard::default();
        for (changed, builds) in [(&[&generated][..], 3), (&[&generated, &source], 10), (&[&generated], 3)] {
            guard.edited([&source]);
            assert_eq!((1..100).find(|_| guard.built(changed).is_some()), Some(builds));
        }
        assert_eq!(guard.built(&[]), None);
    }
}
