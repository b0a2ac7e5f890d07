//! Decides whether files that changed during a build start another one.
//!
//! The writer may be the user, who expects another build, or the build itself, which would then never end.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

/// Consecutive builds during which files change that have never changed between builds.
const UNKNOWN_WRITER_BUILDS_MAX: u32 = 3;

/// Consecutive builds during which any files change.
const BUILDS_MAX: u32 = 10;

/// Consecutive builds that each start within [`PROMPT`] of the previous one's end, and the length of that time.
const PROMPT_BUILDS_MAX: u32 = 30;
const PROMPT: Duration = Duration::from_secs(2);

/// Stops builds that start each other.
#[derive(Debug, Default)]
pub struct LoopGuard {
    /// Files that have changed while no build was running.
    edited: BTreeSet<PathBuf>,
    builds: u32,
    prompt_builds: u32,
}

impl LoopGuard {
    /// Records changes that came after a `pause` without a build. Returns a file that something seems to write in
    /// response to each build, if no build may follow.
    pub fn edited<'a>(&mut self, changed: &[&'a PathBuf], pause: Duration) -> Option<&'a PathBuf> {
        self.edited.extend(changed.iter().copied().cloned());
        self.builds = 0;
        self.prompt_builds = if pause < PROMPT { (self.prompt_builds + 1) % (PROMPT_BUILDS_MAX + 1) } else { 0 };
        changed.first().copied().filter(|_| self.prompt_builds == PROMPT_BUILDS_MAX)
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
        let source = PathBuf::from("main.rs");
        let generated = PathBuf::from("version.rs");
        let mut guard = LoopGuard::default();
        for (changed, builds) in [(&[&generated][..], 3), (&[&generated, &source], 10), (&[&generated], 3)] {
            assert_eq!(guard.edited(&[&source], PROMPT), None);
            assert_eq!((1..100).find(|_| guard.built(changed).is_some()), Some(builds));
        }
        assert_eq!(guard.built(&[]), None);
        assert_eq!((1..100).find(|_| guard.edited(&[&generated], PROMPT / 2).is_some()), Some(30));
    }
}
