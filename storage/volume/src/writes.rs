//! The operations that change a volume. All of them block.
//!
//! `dir` is any open directory of the volume, and `path` cannot leave it. Each operation is one system call on a single
//! name or file, so its record describes exactly what the kernel did.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use rustix::fs::{self as sys, AtFlags, FileType, Mode, OFlags, Stat, Timespec, Timestamps, UTIME_OMIT};
use rustix::io::{Errno, ReadWriteFlags};

use crate::change::{Change, Entry, FileId, Kind, WRITE_BYTES_MAX};
use crate::checksums::{Checksums, DamagedPage, Edited, Regular};
use crate::paths::{LINKS_MAX, Place, has_trailing_slash, path_of, trimmed};
use crate::shape::{Names, check_len, check_links};
use crate::volume::{Flush, Recorder, Volume};

/// The place of a write in its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offset {
    At(u64),
    End,
}

/// New timestamps. `None` leaves one unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Times {
    pub accessed: Option<SystemTime>,
    pub modified: Option<SystemTime>,
}

impl Volume {
    /// Opens a file with flags that may create or truncate it.
    pub fn open(&self, dir: impl AsFd, path: impl AsRef<Path>, flags: OFlags) -> io::Result<File> {
        let dir = dir.as_fd();
        let path = path.as_ref();
        self.change(|recorder| {
            let mut path = Cow::Borrowed(path);
            for _ in 0..=LINKS_MAX {
                if flags.contains(OFlags::CREATE) && has_trailing_slash(&path) {
                    return Place::find(dir, trimmed(&path)).and(Err(Errno::ISDIR.into()));
                }
                let place = Place::find(dir, &path)?;
                match open_name(&place, flags, recorder) {
                    Err(error)
                        if !flags.contains(OFlags::NOFOLLOW) && Errno::from_io_error(&error) == Some(Errno::LOOP) =>
                    {
                        path = place.link_target()?.map_or(path, Cow::Owned);
                    }
                    opened => return opened,
                }
            }
            Err(Errno::LOOP.into())
        })
    }

    /// Creates a directory.
    pub fn create_dir(&self, dir: impl AsFd, path: impl AsRef<Path>) -> io::Result<()> {
        self.change(|recorder| {
            let place = Place::find(dir.as_fd(), trimmed(path.as_ref()))?;
            let create = || sys::mkdirat(&place, &place.name, Mode::from_raw_mode(0o777));
            let Some(recorder) = recorder else { return Ok(create()?) };
            // Programs rely on `EEXIST`, also at the limit.
            let more = if place.stat()?.is_some() { Names::NONE } else { Names::one(place.name.len()) };
            recorder.add_names(more, create)?;
            recorder.created(&place, Kind::Directory)
        })
    }

    /// Creates the missing directories of a path, also those that its symbolic links lead to.
    pub fn create_dirs(&self, dir: impl AsFd, path: impl AsRef<Path>) -> io::Result<()> {
        let dir = dir.as_fd();
        let mut links = 0;
        let mut pending: Vec<_> = path.as_ref().ancestors().map(Path::to_owned).collect();
        while let Some(path) = pending.pop() {
            if path.as_os_str().is_empty() {
                continue;
            }
            match self.create_dir(dir, &path) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                created => created?,
            }
            if let Some(target) = Place::find(dir, trimmed(&path))?.link_target()? {
                links += 1;
                if links > LINKS_MAX {
                    return Err(Errno::LOOP.into());
                }
                pending.extend(target.ancestors().map(Path::to_owned));
            }
        }
        Ok(())
    }

    /// Creates a symbolic link.
    pub fn symlink(&self, target: impl AsRef<Path>, dir: impl AsFd, path: impl AsRef<Path>) -> io::Result<()> {
        let target = target.as_ref();
        self.change(|recorder| {
            let place = Place::find(dir.as_fd(), path.as_ref())?;
            let create = || sys::symlinkat(target, &place, &place.name);
            let Some(recorder) = recorder else { return Ok(create()?) };
            recorder.add_names(Names::one(place.name.len() + target.as_os_str().len()), create)?;
            recorder.created(&place, Kind::Symlink { target: target.into() })
        })
    }

    /// Gives a file or a symbolic link another name. Both directories must belong to this volume, except during a
    /// [crossing](Self::cross).
    pub fn link(
        &self,
        dir: impl AsFd,
        path: impl AsRef<Path>,
        to_dir: impl AsFd,
        to_path: impl AsRef<Path>,
    ) -> io::Result<()> {
        self.change(|recorder| {
            let from = Place::find(dir.as_fd(), path.as_ref())?;
            let to = Place::find(to_dir.as_fd(), to_path.as_ref())?;
            let stat = existing(&from)?;
            check_links(&stat)?;
            let link = || sys::linkat(&from, &from.name, &to, &to.name, AtFlags::empty());
            let Some(recorder) = recorder else { return Ok(link()?) };
            recorder.add_names(Names::of(&to.name, &stat), link)?;
            recorder.record(|| {
                let (modified, entry) = recorder.entry(&to)?;
                Ok(Some((modified, Change::Link { entry, file: id(&stat) })))
            })
        })
    }

    /// Moves a name. Both directories must belong to this volume, except during a [crossing](Self::cross).
    pub fn rename(
        &self,
        dir: impl AsFd,
        path: impl AsRef<Path>,
        to_dir: impl AsFd,
        to_path: impl AsRef<Path>,
    ) -> io::Result<()> {
        let path = path.as_ref();
        let to_path = to_path.as_ref();
        self.change(|recorder| {
            let from = Place::find(dir.as_fd(), trimmed(path))?;
            let to = Place::find(to_dir.as_fd(), trimmed(to_path))?;
            let mut name = from.name.clone();
            if has_trailing_slash(path) || has_trailing_slash(to_path) {
                // The kernel then requires a directory.
                name.push("/");
            }
            let rename = || self.drop_name(&to, || sys::renameat(&from, &name, &to, &to.name));
            let Some(recorder) = recorder else { return Ok(rename()?) };
            let old = Names::one(from.name.len());
            let new = Names::one(to.name.len());
            // If the name is invalid, the rename reports it.
            let replaced = to.stat().ok().flatten().map_or(Names::NONE, |stat| Names::of(&to.name, &stat));
            recorder.add_names(new.minus(old), rename)?;
            recorder.forget_removed();
            recorder.record(|| {
                // A rename between two names of one file does nothing.
                if from.stat()?.is_some() {
                    recorder.remove_names(new.minus(old));
                    return Ok(None);
                }
                recorder.remove_names(old.minus(new).plus(replaced));
                let file = id(&existing(&to)?);
                let (_, from) = recorder.entry(&from)?;
                let (modified, to) = recorder.entry(&to)?;
                Ok(Some((modified, Change::Rename { from, to, file })))
            })
        })
    }

    /// Removes the name of a file or a symbolic link.
    pub fn remove_file(&self, dir: impl AsFd, path: impl AsRef<Path>) -> io::Result<()> {
        self.remove(dir.as_fd(), path.as_ref(), AtFlags::empty())
    }

    /// Syncs the directory that holds `path` on the local disk.
    pub fn sync_parent(&self, dir: impl AsFd, path: impl AsRef<Path>) -> io::Result<()> {
        let place = Place::find(dir.as_fd(), path.as_ref())?;
        self.sync_local(sys::openat(&place, ".", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?, Flush::All)
    }

    /// Removes an empty directory.
    pub fn remove_dir(&self, dir: impl AsFd, path: impl AsRef<Path>) -> io::Result<()> {
        self.remove(dir.as_fd(), path.as_ref(), AtFlags::REMOVEDIR)
    }

    fn remove(&self, dir: BorrowedFd<'_>, path: &Path, flags: AtFlags) -> io::Result<()> {
        self.change(|recorder| {
            let place = Place::find(dir, path)?;
            let unlink = || self.drop_name(&place, || sys::unlinkat(&place, &place.name, flags));
            let Some(recorder) = recorder else { return Ok(unlink()?) };
            let stat = existing(&place)?;
            unlink()?;
            recorder.remove_names(Names::of(&place.name, &stat));
            recorder.forget_removed();
            recorder.record(|| {
                let (modified, entry) = recorder.entry(&place)?;
                Ok(Some((modified, Change::Remove { entry, file: id(&stat) })))
            })
        })
    }

    /// Runs a call that removes or replaces a name, and frees the checksums of a file that had no other.
    fn drop_name(&self, place: &Place<'_>, call: impl FnOnce() -> Result<(), Errno>) -> Result<(), Errno> {
        let Some(checksums) = &self.checksums else { return call() };
        let file = Regular::at(place, &place.name).filter(|file| file.links == 1);
        call()?;
        if let Some(file) = file {
            checksums.table().release(file.id);
        }
        Ok(())
    }

    /// Runs a change of a file's contents, which gets the file locked if it has checksums. If the change would overwrite a
    /// part of a damaged page, a copy can repair that first.
    fn edit<T>(
        &self,
        fd: BorrowedFd<'_>,
        apply: impl Fn(Option<(&Checksums, Edited<'_>)>, Option<Recorder<'_>>) -> io::Result<T>,
    ) -> io::Result<T> {
        let attempt = |stops_at_damage| {
            self.change(|recorder| {
                let locked = self.checksums.as_deref().and_then(|checksums| Some((checksums, checksums.lock(fd)?)));
                let Some((checksums, (_guard, state))) = locked else { return apply(None, recorder) };
                if self.may_change_unseen(&state) {
                    checksums.table().forget(state.id, 0..u64::MAX)?;
                    return apply(None, recorder);
                }
                apply(Some((checksums, Edited { fd, state, stops_at_damage })), recorder)
            })
        };
        match attempt(true) {
            Err(error) if error.get_ref().is_some_and(|cause| cause.is::<DamagedPage>()) => {
                self.record_bad_pages(fd, Vec::new());
                attempt(false)
            }
            done => done,
        }
    }

    /// Writes all bytes. If it fails, the part that was written is recorded. Only an append of up to
    /// [`WRITE_BYTES_MAX`] bytes is atomic.
    pub fn write(&self, file: impl AsFd, mut at: Offset, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let written = self.write_some(&file, at, bytes)?;
            bytes = &bytes[written..];
            if let Offset::At(offset) = &mut at {
                *offset += written as u64;
            }
        }
        Ok(())
    }

    /// Writes the start of `bytes` with one system call, and returns its length.
    pub fn write_some(&self, file: impl AsFd, at: Offset, bytes: &[u8]) -> io::Result<usize> {
        let file = file.as_fd();
        self.edit(file, |locked, recorder| {
            let bytes = if recorder.is_some() { &bytes[..bytes.len().min(WRITE_BYTES_MAX)] } else { bytes };
            let start = match (at, locked) {
                (Offset::At(offset), _) => offset,
                (Offset::End, Some((_, edited))) => edited.state.len,
                (Offset::End, None) => sys::fstat(file)?.st_size.unsigned_abs(),
            };
            check_len(start.saturating_add(bytes.len() as u64))?;
            let write = || {
                Ok(rustix::io::retry_on_intr(|| match at {
                    Offset::At(offset) => rustix::io::pwrite(file, bytes, offset),
                    Offset::End => append(file, bytes),
                })?)
            };
            let written = match locked {
                Some((checksums, edited)) => checksums.write(edited, start, bytes, write)?,
                None => write()?,
            };
            if written == 0 {
                return if bytes.is_empty() { Ok(0) } else { Err(io::ErrorKind::WriteZero.into()) };
            }
            let Some(recorder) = recorder else { return Ok(written) };
            recorder.changed(file, |file, len| {
                let offset = if let Offset::At(offset) = at { offset } else { len.saturating_sub(written as u64) };
                Change::Write { file, offset, bytes: Bytes::copy_from_slice(&bytes[..written]) }
            })?;
            Ok(written)
        })
    }

    /// Truncates or extends a file.
    pub fn set_len(&self, file: impl AsFd, len: u64) -> io::Result<()> {
        self.edit(file.as_fd(), |locked, recorder| {
            check_len(len)?;
            let set_len = || Ok(sys::ftruncate(&file, len)?);
            match locked {
                Some((checksums, edited)) => checksums.set_len(edited, len, set_len)?,
                None => set_len()?,
            }
            recorder.map_or(Ok(()), |recorder| recorder.changed(file.as_fd(), |file, len| Change::SetLen { file, len }))
        })
    }

    /// Sets the timestamps of an open file or directory.
    pub fn set_times(&self, file: impl AsFd, times: Times) -> io::Result<()> {
        let file = file.as_fd();
        self.change(|recorder| {
            sys::futimens(file, &times.timestamps())?;
            let recorder = recorder.filter(|_| times.modified.is_some());
            recorder.map_or(Ok(()), |recorder| recorder.changed(file, |file, _| Change::Touch { file }))
        })
    }

    /// Sets the timestamps of a name. The only flag is [`AtFlags::SYMLINK_NOFOLLOW`].
    pub fn set_times_at(&self, dir: impl AsFd, path: impl AsRef<Path>, flags: AtFlags, times: Times) -> io::Result<()> {
        self.change(|recorder| {
            let find = if flags.contains(AtFlags::SYMLINK_NOFOLLOW) { Place::find } else { Place::follow };
            let place = find(dir.as_fd(), path.as_ref())?;
            let open =
                sys::openat(&place, &place.name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?;
            sys::utimensat(&place, &place.name, &times.timestamps(), AtFlags::SYMLINK_NOFOLLOW)?;
            let recorder = recorder.filter(|_| times.modified.is_some());
            recorder.map_or(Ok(()), |recorder| recorder.changed(open.as_fd(), |file, _| Change::Touch { file }))
        })
    }
}

/// Opens a name without following a link.
fn open_name(place: &Place<'_>, flags: OFlags, recorder: Option<Recorder<'_>>) -> io::Result<File> {
    let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let mode = Mode::from_raw_mode(0o666);
    let Some(recorder) = recorder else { return Ok(sys::openat(place, &place.name, flags, mode)?.into()) };
    let existed = place.stat()?.is_some();
    let more = if !existed && flags.contains(OFlags::CREATE) { Names::one(place.name.len()) } else { Names::NONE };
    // A named pipe must not block while the volume's lock is held.
    let file = recorder.add_names(more, || sys::openat(place, &place.name, flags | OFlags::NONBLOCK, mode))?;
    if !existed {
        recorder.created(place, Kind::File)?;
    } else if flags.contains(OFlags::TRUNC) {
        recorder.changed(file.as_fd(), |file, len| Change::SetLen { file, len })?;
    }
    Ok(file.into())
}

/// Appends to a file that was opened without `O_APPEND`, and returns the bytes written. It records nothing.
pub fn append(file: BorrowedFd<'_>, bytes: &[u8]) -> Result<usize, Errno> {
    match rustix::io::pwritev2(file, &[IoSlice::new(bytes)], 0, ReadWriteFlags::APPEND) {
        // Before Linux 4.16. The flag must not be set on the descriptor itself, where it would redirect other writes.
        Err(Errno::NOSYS | Errno::NOTSUP) => {
            let access = sys::fcntl_getfl(file)? & OFlags::RWMODE;
            rustix::io::write(
                sys::open(path_of(file), access | OFlags::APPEND | OFlags::CLOEXEC, Mode::empty())?,
                bytes,
            )
        }
        written => written,
    }
}

impl Recorder<'_> {
    fn created(self, place: &Place<'_>, kind: Kind) -> io::Result<()> {
        self.record(|| {
            let stat = existing(place)?;
            let (_, entry) = self.entry(place)?;
            Ok(Some((modified(&stat), Change::Create { entry, file: id(&stat), kind, mode: stat.st_mode & 0o7777 })))
        })
    }

    /// Records a change of an open file, given its number and its new length.
    fn changed(self, file: BorrowedFd<'_>, change: impl FnOnce(FileId, u64) -> Change) -> io::Result<()> {
        self.record(|| {
            let stat = sys::fstat(file)?;
            let kind = FileType::from_raw_mode(stat.st_mode);
            // A file without a name cannot get one again, and its number is not reused while it is open.
            if stat.st_nlink == 0 || !matches!(kind, FileType::RegularFile | FileType::Directory | FileType::Symlink) {
                return Ok(None);
            }
            self.mark(&stat, file);
            Ok(Some((modified(&stat), change(id(&stat), stat.st_size.unsigned_abs()))))
        })
    }

    /// Describes a name that has changed, with the new modification time of its directory.
    fn entry(self, place: &Place<'_>) -> io::Result<(SystemTime, Entry)> {
        let stat = sys::fstat(place)?;
        self.mark(&stat, place.as_fd());
        Ok((modified(&stat), Entry { dir: id(&stat), name: place.name.clone() }))
    }

    fn mark(self, stat: &Stat, file: BorrowedFd<'_>) {
        if let Some(hold) = &self.0.hold {
            hold.mark(id(stat), file);
        }
    }

    fn forget_removed(self) {
        if let Some(hold) = &self.0.hold {
            hold.forget_removed();
        }
    }
}

fn existing(place: &Place<'_>) -> io::Result<Stat> {
    place.stat()?.ok_or_else(|| Errno::NOENT.into())
}

fn id(stat: &Stat) -> FileId {
    FileId(stat.st_ino)
}

#[allow(clippy::unnecessary_cast, reason = "the types of these fields differ between architectures")]
fn modified(stat: &Stat) -> SystemTime {
    let seconds = stat.st_mtime as i64;
    let epoch = SystemTime::UNIX_EPOCH;
    let whole = Duration::from_secs(seconds.unsigned_abs());
    let time = if seconds < 0 { epoch.checked_sub(whole) } else { epoch.checked_add(whole) };
    time.and_then(|time| time.checked_add(Duration::from_nanos(stat.st_mtime_nsec as u64))).unwrap_or(epoch)
}

impl Times {
    fn timestamps(self) -> Timestamps {
        Timestamps { last_access: timespec(self.accessed), last_modification: timespec(self.modified) }
    }
}

fn timespec(time: Option<SystemTime>) -> Timespec {
    const NANOS: i128 = 1_000_000_000;
    let nanos = match time.map(|time| time.duration_since(SystemTime::UNIX_EPOCH)) {
        None => return Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
        Some(Ok(after)) => after.as_nanos().cast_signed(),
        Some(Err(before)) => -before.duration().as_nanos().cast_signed(),
    };
    // The seconds of a `SystemTime` are an `i64`.
    Timespec { tv_sec: nanos.div_euclid(NANOS) as i64, tv_nsec: nanos.rem_euclid(NANOS) as _ }
}
