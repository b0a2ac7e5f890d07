//! Renames and hard links between a volume and another directory, which no record can describe.

mod descriptors;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dhow_files::Entries;
use parking_lot::RwLockReadGuard;
use rustix::fs::{self as sys, FileType, OFlags, XattrFlags};

use crate::checksums::Regular;
use crate::paths::{Place, path_of, trimmed};
use crate::reading::open_beneath;
use crate::subscription::Queue;
use crate::volume::{State, Volume};
use descriptors::{Reach, Writer};

/// An extended attribute of a volume's directory: a hard link from outside may remain, even after a restart of the agent.
const CROSSED: &str = "user.dhow.crossed";

/// The time from the start of a snapshot in which crossings wait for its end. A crossing between two claims can wait
/// twice, within the 30 s of a file operation.
const SNAPSHOT_WAIT_MAX: Duration = Duration::from_secs(10);

/// The time that a subscriber waits for moved files to be closed, which usually follows at once. Then it is refused.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(2);
const CLOSE_POLL: Duration = Duration::from_millis(20);

/// The state that crossings leave in a volume. It lasts until the last Pod of the volume ends.
#[derive(Debug, Default)]
pub(crate) struct Crossed {
    mounts: usize,
    /// True if a link or an open directory may lead across the boundary.
    is_exposed: bool,
    /// Descriptors of moved files, whose writes are attributed to the former directory.
    writers: BTreeSet<Writer>,
    /// True once a program has moved what a plain copy cannot replace, so it probably cannot handle `EXDEV`.
    outranks_snapshots: bool,
    /// Crossings wait for subscribers until then.
    wait_until: Option<Instant>,
}

/// Allows one rename or link across the volume's boundary. New subscribers wait while it lives.
#[derive(Debug)]
pub struct Crossing<'a> {
    volume: &'a Volume,
    _guard: RwLockReadGuard<'a, ()>,
}

impl Crossing<'_> {
    /// Declares that the volume can now be changed from the other directory. Subscriptions would miss these changes, so
    /// they fail until the volume's last [`Mounted`] is dropped, and then while a hard link remains.
    pub fn expose(self) {
        let _unsupported = self.mark();
        self.volume.state.lock().crossed.is_exposed = true;
        let _logged = self.volume.checksums.as_ref().map(|checksums| checksums.forget_all());
    }

    /// Declares a rename to `path` to both sides. Subscriptions fail until its open files are closed. Blocks.
    pub fn renamed(sides: [Self; 2], dir: impl AsFd, path: impl AsRef<Path>) {
        let reach = Reach::of(dir.as_fd(), path.as_ref()).unwrap_or(Reach::Unknown);
        for side in sides {
            match &reach {
                Reach::Name => {}
                // A directory may contain hard links.
                Reach::Descriptors { writers, is_dir } if !is_dir || side.mark().is_ok() => {
                    side.volume.forget_closed();
                    let crossed = &mut side.volume.state.lock().crossed;
                    crossed.writers.extend(writers.iter().cloned());
                    crossed.outranks_snapshots = true;
                }
                Reach::Descriptors { .. } | Reach::Unknown => {
                    side.expose();
                    continue;
                }
            }
            if side.forget_checksums(dir.as_fd(), path.as_ref()).is_err() {
                side.expose();
            }
        }
    }

    /// The files at and below `path` can change elsewhere, and come back.
    fn forget_checksums(&self, dir: BorrowedFd<'_>, path: &Path) -> io::Result<()> {
        let Some(checksums) = &self.volume.checksums else { return Ok(()) };
        let forget = |dir: BorrowedFd<'_>, name: &OsStr| {
            let opened = open_beneath(dir, name, OFlags::PATH)?;
            let locked = checksums.lock(&opened);
            locked.map_or(Ok(()), |(_guard, file)| checksums.table().forget(file.id, 0..u64::MAX)).map(|()| opened)
        };
        let place = Place::find(dir, trimmed(path))?;
        let moved = forget(place.as_fd(), &place.name)?;
        if moved.metadata()?.is_dir() {
            let mut entries = Entries::new(&path_of(moved.as_fd()));
            while let Some(entry) = entries.next_entry().transpose()? {
                forget(entry.dir, OsStr::from_bytes(entry.name().to_bytes()))?;
            }
        }
        Ok(())
    }

    /// Not every file system has extended attributes, and a directory outside all claims has no path.
    fn mark(&self) -> rustix::io::Result<()> {
        sys::setxattr(self.volume.dir(), CROSSED, b"1", XattrFlags::empty())
    }
}

/// A Pod's use of a volume. Links in its other directories can last as long as the Pod does.
#[derive(Debug)]
pub struct Mounted(Arc<Volume>);

impl Drop for Mounted {
    fn drop(&mut self) {
        let crossed = &mut self.0.state.lock().crossed;
        crossed.mounts -= 1;
        if crossed.mounts == 0 {
            *crossed = Crossed::default();
        }
    }
}

impl Volume {
    /// Returns `None` if the volume is replicated, or has a subscriber for too long. Blocks.
    pub fn cross(&self) -> Option<Crossing<'_>> {
        if self.is_replicated() {
            return None;
        }
        // This does not queue behind a subscriber, so opposite crossings between two volumes cannot deadlock.
        let guard = self.boundary.read_recursive();
        let mut state = self.state.lock();
        // A backup can last for hours. It starts again as a snapshot.
        state.queues.values_mut().filter(|queue| queue.is_deferring()).for_each(Queue::fail);
        let has_subscriber = |state: &mut State| state.queues.values().any(|queue| queue.ended.is_none());
        if let Some(deadline) = state.crossed.wait_until {
            self.writers.threads.wait_while_until(&mut state, has_subscriber, deadline);
        }
        if state.crossed.outranks_snapshots {
            self.fail_queues(&mut state);
        } else if has_subscriber(&mut state) {
            return None;
        }
        Some(Crossing { volume: self, _guard: guard })
    }

    /// Fails if a subscriber could miss a change because of a crossing. The caller holds `boundary`. Blocks.
    pub(crate) fn admit_subscriber(&self) -> io::Result<()> {
        if self.state.lock().crossed.is_exposed {
            return Err(io::Error::other(
                "a Pod has linked a file, or moved an open directory, between the volume and another directory: \
                 stop the claim's Pods",
            ));
        }
        let deadline = Instant::now() + CLOSE_WAIT_MAX;
        while let Some(Writer { name, .. }) = self.forget_closed() {
            if Instant::now() >= deadline {
                return Err(io::Error::other(format!(
                    "a Pod has moved the file `{name}` between the volume and another directory, and still has it \
                     open for writing: close it, or create it in the claim"
                )));
            }
            std::thread::sleep(CLOSE_POLL);
        }
        self.check_outside_links()?;
        self.state.lock().crossed.wait_until = Some(Instant::now() + SNAPSHOT_WAIT_MAX);
        Ok(())
    }

    /// Tells whether a crossing lets a file change without passing this volume.
    pub(crate) fn may_change_unseen(&self, file: &Regular) -> bool {
        let is_reachable =
            |crossed: &Crossed| crossed.is_exposed || crossed.writers.iter().any(|it| it.writes(file.id.number));
        let has_crossed = || sys::getxattr(self.dir(), CROSSED, &mut [0; 1]).is_ok();
        let is_reachable = is_reachable(&self.state.lock().crossed);
        is_reachable || (file.links > 1 && has_crossed())
    }

    /// Forgets the writers that have been closed, and returns one of the others.
    pub(crate) fn forget_closed(&self) -> Option<Writer> {
        let mut closed = self.state.lock().crossed.writers.clone();
        closed.retain(|writer| !writer.is_open());
        let writers = &mut self.state.lock().crossed.writers;
        writers.retain(|writer| !closed.contains(writer));
        writers.first().cloned()
    }

    /// Fails if a crossing has left a file with a name outside the volume. Only after a crossing does it read the directory.
    #[allow(clippy::unnecessary_cast, reason = "the type of `st_nlink` differs between architectures")]
    fn check_outside_links(&self) -> io::Result<()> {
        if sys::getxattr(self.dir(), CROSSED, &mut [0; 1]).is_err() {
            return Ok(());
        }
        let mut entries = Entries::new(self.dir());
        let mut linked = BTreeMap::new();
        while let Some(entry) = entries.next_entry().transpose()? {
            if let Some(stat) = entry.stat()?.filter(|stat| entry.kind == FileType::RegularFile && stat.st_nlink > 1) {
                let first = || (entry.name().to_string_lossy().into_owned(), stat.st_nlink as u64);
                let (_, unseen) = linked.entry(stat.st_ino).or_insert_with(first);
                *unseen = unseen.saturating_sub(1);
            }
        }
        match linked.into_values().find(|(_, unseen)| *unseen > 0) {
            Some((name, _)) => Err(io::Error::other(format!(
                "the volume's file `{name}` has a hard link in another directory, through which it could change \
                 unnoticed: remove that link, or replace the file with a copy"
            ))),
            None => Ok(sys::removexattr(self.dir(), CROSSED)?),
        }
    }

    /// Counts a Pod as a user of the volume while the guard lives.
    pub fn mount(self: &Arc<Self>) -> Mounted {
        self.state.lock().crossed.mounts += 1;
        Mounted(self.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::subscription::Ended;
    use std::fs::{self, File};
    use std::thread;

    #[test]
    fn a_moved_file_delays_subscribers_only_while_it_is_open_for_writing() {
        for (moved, writes) in [("d/f", true), ("d", true), ("d/f", false)] {
            let [inside, outside] = [(); 2].map(|()| tempfile::tempdir().unwrap());
            let volume = Volume::new(inside.path().into(), None);
            let other = Volume::unmanaged();
            fs::create_dir(outside.path().join("d")).unwrap();
            fs::write(outside.path().join("d/f"), "").unwrap();
            let file = File::options().read(true).write(writes).open(outside.path().join("d/f")).unwrap();
            let sides = [other.cross().unwrap(), volume.cross().unwrap()];
            fs::rename(outside.path().join(moved), inside.path().join("f")).unwrap();
            Crossing::renamed(sides, File::open(inside.path()).unwrap(), "f");
            let refusal = volume.subscribe().err().map(|error| error.to_string().contains("the file `f`"));
            assert_eq!(refusal, writes.then_some(true), "{moved}");
            drop(file);
            let _same_number = File::create(inside.path().join("other")).unwrap();
            let subscription = volume.subscribe().unwrap();

            // Such a program ends a long snapshot instead of failing.
            volume.state.lock().crossed.wait_until = Some(Instant::now());
            assert!(volume.cross().is_some());
            assert_eq!(subscription.try_next(), Err(Ended::Failed));
        }
    }

    #[test]
    fn a_crossing_waits_for_a_short_snapshot_and_fails_during_a_long_one() {
        let dir = tempfile::tempdir().unwrap();
        let volume = Volume::new(dir.path().into(), None);
        let subscription = volume.subscribe().unwrap();
        thread::scope(|threads| {
            let crossing = threads.spawn(|| volume.cross().is_some_and(|_held| volume.boundary.try_write().is_none()));
            while !volume.writers.threads.notify_one() {
                assert!(!crossing.is_finished());
                thread::yield_now();
            }
            drop(subscription);
            assert!(crossing.join().unwrap());
        });
        let _subscription = volume.subscribe().unwrap();
        volume.state.lock().crossed.wait_until = Some(Instant::now());
        assert!(volume.cross().is_none());
    }
}
