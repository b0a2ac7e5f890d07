//! The object database (sled): the state as of some log position, so that startup need not replay the whole log. It is
//! never the only copy: the log holds all later changes and a checksum of the database's expected contents.
//!
//! sled 1.0 alpha is used only in ways that were observed to be reliable:
//!
//! * One database, one writer thread and no background flusher. A flush between two commits is atomic across all keys,
//!   so the objects always match their log position.
//! * Only `insert`, single `remove`s (batched ones leave empty leaves behind), and open-ended iteration (bounded ranges
//!   walk to the end of the tree).
//! * After a failed flush, every further flush hangs, and so does dropping the database. It is therefore leaked, and
//!   the replica stops accepting writes.
//! * Opening it syncs all file systems of the machine, which `global_sync` prevents.
//! * On damaged files it may return an error, panic or deadlock. [`Objects::load`] turns all three into an error.
//! * A damaged metadata log is truncated silently. The position and the state's hash are therefore compared with those
//!   in our log.
//!
//! A snapshot from another member is written to a new database next to the current one, and replaces it when complete:
//! a directory named [`NEXT`] is complete, and one named [`MAKING`] is not.

mod global_sync;

use crate::encryption::{self, Encryption, Owner, SealError};
use crate::error::OpenError;
use crate::wal::{Checkpoint, damaged, failed, is_disk_fault, sealed, sync_dir};
use bytes::Bytes;
use dhow_consensus::{Members, Position};
use dhow_files::Access;
use dhow_state::{Key, Object};
use dhow_types::{Revision, Time};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::mem::ManuallyDrop;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

/// The format that this version writes and the newest that it reads. Format 1 had no members in its head, and format 2 no
/// encrypted objects.
const FORMAT: u64 = 3;

/// The form of sled's own files. It goes up when a new version of sled cannot read what the one before it wrote; databases
/// without the file [`ENGINE_FILE`] have the first form.
const ENGINE_FORMAT: u32 = 1;
const ENGINE_FILE: &str = "engine-format";

/// Set in an object's revision if the time of its expiry follows: most objects do not expire.
const EXPIRES: u64 = 1 << 63;

/// Set in an object's revision if its text is encrypted (`encryption`) at the place that its key names.
const SEALED: u64 = 1 << 62;

/// Of the words in the head: the database came as an image, and the log from before it does not count.
const INSTALLED: u64 = 1;

/// A database that is complete and waits to take the place of the present one.
const NEXT: &str = "objects.next";

/// A database that is being made.
const MAKING: &str = "objects.tmp";

/// Entries in a leaf. Fixed at creation. A dirty leaf is rewritten whole, so small ones write less for scattered
/// updates; 64 was the best of those measured.
const LEAF: usize = 64;

/// The database is read only at a start, so its cache serves writing alone.
const CACHE_BYTES: usize = 16 << 20;

/// Fast compression: objects shrink to a third already at this level.
const COMPRESSION: i32 = 1;

/// How long the database may look locked. Nobody else opens it, for the data directory has a lock of its own; but a
/// process that this one is starting holds copies of its locks until it has become another program.
const LOCKED_MAX: Duration = Duration::from_secs(10);
const LOCKED_REST: Duration = Duration::from_millis(10);

const META: &[u8] = b"meta";
const OBJECT: u8 = b'o';

/// Objects that changed since they were last written; `None` for those that are gone.
pub(crate) type Dirty = BTreeMap<Key, Option<Arc<Object>>>;

pub(crate) struct Objects {
    db: ManuallyDrop<sled::Db<LEAF>>,
    owner: Owner,
    usable: bool,
}

/// What the database held when it was last flushed.
#[derive(Debug)]
pub(crate) struct Image {
    pub(crate) checkpoint: Checkpoint,
    pub(crate) objects: Vec<Object>,
    /// It was an image from another member, and nothing has been flushed since.
    pub(crate) installed: bool,
}

impl Objects {
    /// Where the database is in a data directory.
    pub(crate) fn path(dir: &Path) -> PathBuf {
        dir.join("objects")
    }

    /// Ends what a process before has begun: an image that is complete takes its place, one that is not is removed.
    pub(crate) fn settle(dir: &Path) -> Result<(), OpenError> {
        let making = dir.join(MAKING);
        let next = dir.join(NEXT);
        let path = Self::path(dir);
        if !making.exists() && !next.exists() {
            return Ok(());
        }
        for gone in [Some(&making), next.exists().then_some(&path)].into_iter().flatten() {
            if gone.exists() {
                fs::remove_dir_all(gone).map_err(failed("removing", gone))?;
            }
        }
        if next.exists() {
            fs::rename(&next, &path).map_err(failed("renaming", &next))?;
        }
        sync_dir(dir).map_err(failed("syncing", dir))
    }

    /// Puts a database of exactly these objects, which are an image from elsewhere, in the place of this one, or of none.
    /// After an error, the present one may be gone, and what is there is what [`settle`](Objects::settle) leaves.
    pub(crate) fn install(
        dir: &Path,
        owner: &Owner,
        present: Option<Objects>,
        objects: &[Arc<Object>],
        checkpoint: &Checkpoint,
    ) -> Result<Self, OpenError> {
        Self::replace(dir, owner, present, objects, (checkpoint, INSTALLED))
    }

    /// The same with the objects that it has: nothing stays on the disk of how they were written before.
    pub(crate) fn rewrite(
        dir: &Path,
        owner: &Owner,
        present: Option<Objects>,
        objects: &[Arc<Object>],
        checkpoint: &Checkpoint,
    ) -> Result<Self, OpenError> {
        Self::replace(dir, owner, present, objects, (checkpoint, 0))
    }

    fn replace(
        dir: &Path,
        owner: &Owner,
        present: Option<Objects>,
        objects: &[Arc<Object>],
        (checkpoint, flags): (&Checkpoint, u64),
    ) -> Result<Self, OpenError> {
        Self::settle(dir)?;
        let making = dir.join(MAKING);
        let made = Self::open(&making, owner)?;
        let fill = || -> io::Result<()> {
            objects.iter().try_for_each(|object| made.put(object))?;
            made.flush_head(checkpoint, flags)
        };
        if let Err(error) = guard(fill) {
            made.forget();
            return Err(failed("writing", &making)(error));
        }
        drop(made);
        // Nobody writes the present one any more, and it is about to be deleted: it need not be flushed.
        drop(present);
        fs::rename(&making, dir.join(NEXT)).map_err(failed("renaming", &making))?;
        sync_dir(dir).map_err(failed("syncing", dir))?;
        Self::settle(dir)?;
        Self::open(&Self::path(dir), owner)
    }

    /// Opens or makes the database. sled may panic on files that it does not understand; that is damage, too.
    pub(crate) fn open(path: &Path, owner: &Owner) -> Result<Self, OpenError> {
        // Before sled touches them: a backup by the version that wrote them must remain possible.
        check_engine(path)?;
        let config = sled::Config::new()
            .path(path)
            .flush_every_ms(None)
            .cache_capacity_bytes(CACHE_BYTES)
            .zstd_compression_level(COMPRESSION);
        // In place of sled's own `sync`: it must not build on what a killed process left in memory.
        dhow_files::if_found(sync_below(path)).map_err(failed("syncing", path))?;
        let began = Instant::now();
        let db = loop {
            match guard(|| global_sync::without(|| config.open::<LEAF>())) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock && began.elapsed() < LOCKED_MAX => {
                    std::thread::sleep(LOCKED_REST);
                }
                opened => break opened.map_err(|error| from_sled("opening", path, error))?,
            }
        };
        // sled does not sync all that it makes when it opens: without its settings, nothing of it can be read again.
        sync_below(path).and_then(|()| sync_dir(path.parent().unwrap_or(path))).map_err(failed("syncing", path))?;
        Ok(Self { db: ManuallyDrop::new(db), owner: owner.clone(), usable: true })
    }

    /// Opens the database and reads everything, on a thread of its own that is left behind if it makes no progress for
    /// as long as `patience`.
    pub(crate) fn load(path: &Path, owner: &Owner, patience: Duration) -> Result<(Self, Option<Image>), OpenError> {
        let progress = Arc::new(AtomicU64::new(0));
        #[expect(clippy::disallowed_methods, reason = "carries one result, at start-up")]
        let (sender, answer) = mpsc::channel();
        let counter = progress.clone();
        let own_path = path.to_owned();
        let owner = owner.clone();
        let work = move || {
            let loaded = Self::open(&own_path, &owner).and_then(|objects| match objects.read(&own_path, &counter) {
                Ok(image) => Ok((objects, image)),
                Err(error) => {
                    // One that only lacks a key is as good as before, and free for who has it.
                    if !matches!(error, OpenError::NoKey { .. }) {
                        objects.forget();
                    }
                    Err(error)
                }
            });
            // Nobody is there any more if patience ran out just now.
            if let Err(mpsc::SendError(Ok((objects, _)))) = sender.send(loaded) {
                objects.forget();
            }
        };
        std::thread::Builder::new()
            .name("dhow-objects-load".into())
            .spawn(work)
            .map_err(failed("starting a thread for", path))?;
        let mut seen = 0;
        loop {
            match answer.recv_timeout(patience) {
                // sled drops the error's number, which tells a bad sector from a lack of descriptors.
                Ok(Err(error @ OpenError::Io { .. })) => return Err(find_unreadable(path).unwrap_or(error)),
                Ok(loaded) => return loaded,
                Err(RecvTimeoutError::Disconnected) => return Err(damaged(path, "the object database panicked")),
                Err(RecvTimeoutError::Timeout) => {
                    let now = progress.load(Ordering::Relaxed);
                    if now == seen {
                        return Err(damaged(path, &format!("it did not respond within {} s", patience.as_secs())));
                    }
                    seen = now;
                }
            }
        }
    }

    /// Reads everything; `None` if nothing was ever flushed. `progress` counts objects.
    fn read(&self, path: &Path, progress: &AtomicU64) -> Result<Option<Image>, OpenError> {
        let meta = guard(|| self.db.get(META)).map_err(|error| from_sled("reading", path, error))?;
        let Some(meta) = meta else { return Ok(None) };
        let not_ours = || damaged(path, "its header is not in this version's format");
        let (head, rest) = meta.split_at_checked(48).ok_or_else(not_ours)?;
        let words: Vec<u64> = head.as_chunks::<8>().0.iter().map(|word| u64::from_be_bytes(*word)).collect();
        let [format, member, index, term, revision, hash] = words[..] else { return Err(not_ours()) };
        let (flags, members) = match format {
            1 => (0, Some(Members::founded_by(self.owner.member))),
            2..=FORMAT => {
                let (flags, members) = rest.split_first_chunk().ok_or_else(not_ours)?;
                (u64::from_be_bytes(*flags), Members::decode(members))
            }
            0 => return Err(not_ours()),
            found => return Err(OpenError::Newer { path: path.to_owned(), found: found as u32, known: FORMAT as u32 }),
        };
        let members = members.ok_or_else(not_ours)?;
        if member != self.owner.member {
            let dir = path.parent().unwrap_or(path).to_owned();
            return Err(OpenError::OtherMember { dir, found: member, wanted: self.owner.member });
        }
        let objects = guard(|| self.read_objects(progress)).map_err(|error| from_sled("reading", path, error))?;
        let objects = objects.map_err(|error| sealed(path, error))?;
        let checkpoint = Checkpoint { applied: Position { index, term }, revision, hash, members };
        Ok(Some(Image { checkpoint, objects, installed: flags & INSTALLED != 0 }))
    }

    fn read_objects(&self, progress: &AtomicU64) -> io::Result<Result<Vec<Object>, SealError>> {
        let mut objects = Vec::new();
        for pair in self.db.range(vec![OBJECT]..) {
            let (key, value) = pair?;
            progress.fetch_add(1, Ordering::Relaxed);
            if key.first() != Some(&OBJECT) {
                break;
            }
            let unreadable =
                || io::Error::new(io::ErrorKind::InvalidData, format!("`{}` is unreadable", key.escape_ascii()));
            match read_object(self.owner.encryption.as_ref(), &key, &value) {
                Ok(object) => objects.push(object.ok_or_else(unreadable)?),
                Err(error) => return Ok(Err(error)),
            }
        }
        Ok(Ok(objects))
    }

    /// Writes what changed and where that leads, and makes it durable. After an error the database is not used again.
    pub(crate) fn flush(&mut self, dirty: &Dirty, checkpoint: &Checkpoint) -> io::Result<()> {
        if !self.usable {
            return Err(io::Error::other("an earlier flush of the object database failed"));
        }
        self.usable = false;
        guard(|| self.write(dirty, checkpoint))?;
        self.usable = true;
        Ok(())
    }

    /// Lets go of a database that cannot be trusted, without flushing it.
    pub(crate) fn forget(mut self) {
        self.usable = false;
    }

    fn write(&self, dirty: &Dirty, checkpoint: &Checkpoint) -> io::Result<()> {
        for (key, object) in dirty {
            match object {
                Some(object) => self.put(object)?,
                None => {
                    self.db.remove(object_key(key))?;
                }
            }
        }
        self.flush_head(checkpoint, 0)
    }

    fn put(&self, object: &Object) -> io::Result<()> {
        let key = object_key(&object.key);
        let sealed = match &self.owner.encryption {
            Some(encryption) if encryption.covers(&object.key) => Some(encryption.seal(&key, object.json())),
            _ => None,
        };
        let text = sealed.as_deref().unwrap_or(object.json());
        let mut value = Vec::with_capacity(16 + text.len());
        let flags = if object.expires.is_some() { EXPIRES } else { 0 } | if sealed.is_some() { SEALED } else { 0 };
        value.extend_from_slice(&(object.revision.0 | flags).to_be_bytes());
        if let Some(expires) = object.expires {
            value.extend_from_slice(&expires.as_ms().to_be_bytes());
        }
        value.extend_from_slice(text);
        self.db.insert(key, value)?;
        Ok(())
    }

    /// Puts a head of any form in the place of ours.
    #[cfg(test)]
    pub(crate) fn put_head(&self, head: Vec<u8>) {
        self.db.insert(META, head).expect("the database of a test can be written");
        self.db.flush().expect("the database of a test can be written");
    }

    fn flush_head(&self, checkpoint: &Checkpoint, flags: u64) -> io::Result<()> {
        let Checkpoint { applied, revision, hash, members } = checkpoint;
        let words = [FORMAT, self.owner.member, applied.index, applied.term, *revision, *hash, flags];
        let head = [words.map(u64::to_be_bytes).concat(), members.encode()].concat();
        self.db.insert(META, head)?;
        self.db.flush()?;
        Ok(())
    }
}

impl Drop for Objects {
    fn drop(&mut self) {
        if self.usable {
            // SAFETY: this is the only place that drops the database, and nothing uses it afterwards.
            unsafe { ManuallyDrop::drop(&mut self.db) }
        }
    }
}

/// `o`, then the parts of the key between zeros: names hold none.
fn object_key(key: &Key) -> Vec<u8> {
    let parts = [&*key.resource, &*key.namespace, &*key.name];
    let mut out = vec![OBJECT];
    out.extend_from_slice(parts.join("\0").as_bytes());
    out
}

/// `Ok(None)`: it does not have our form.
fn read_object(encryption: Option<&Encryption>, key: &[u8], value: &[u8]) -> Result<Option<Object>, SealError> {
    let Some((revision, expires, text)) = parts(value) else { return Ok(None) };
    let json = match revision & SEALED {
        0 => Bytes::copy_from_slice(text),
        _ => encryption::open(encryption, key, text)?.into(),
    };
    let object = key_of(key).and_then(|key| Object::restore(key, Revision(revision & !(EXPIRES | SEALED)), json).ok());
    Ok(object.map(|object| object.expiring(expires)))
}

/// The revision with its flags, the expiry, and the text.
fn parts(value: &[u8]) -> Option<(u64, Option<Time>, &[u8])> {
    let (revision, rest) = value.split_first_chunk()?;
    let revision = u64::from_be_bytes(*revision);
    if revision & EXPIRES == 0 {
        return Some((revision, None, rest));
    }
    let (expires, text) = rest.split_first_chunk()?;
    Some((revision, Some(Time::from_ms(i64::from_be_bytes(*expires))), text))
}

fn key_of(key: &[u8]) -> Option<Key> {
    let mut parts = std::str::from_utf8(key.get(1..)?).ok()?.split('\0');
    Some(Key::new(parts.next()?, parts.next()?, parts.next()?))
}

/// Syncs all files that hold anything: a new database has a hundred empty ones, which sled makes again if they are missing.
fn sync_below(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let path = entry.path();
        let facts = entry.metadata()?;
        if facts.is_dir() {
            sync_below(&path)?;
        } else if facts.len() > 0 {
            fs::File::open(&path)?.sync_all()?;
        }
    }
    sync_dir(dir)
}

/// Reads all files below `path`, and reports the first that the disk has lost as damaged.
fn find_unreadable(path: &Path) -> Option<OpenError> {
    let read = || -> io::Result<Option<OpenError>> {
        if fs::metadata(path)?.is_dir() {
            return Ok(fs::read_dir(path)?.flatten().find_map(|entry| find_unreadable(&entry.path())));
        }
        io::copy(&mut fs::File::open(path)?, &mut io::sink()).map(|_| None)
    };
    read().unwrap_or_else(|error| is_disk_fault(&error).then(|| damaged(path, &format!("reading it failed: {error}"))))
}

/// Refuses a database whose files this version of sled does not understand, and says in a new one what they are.
fn check_engine(path: &Path) -> Result<(), OpenError> {
    let file = path.join(ENGINE_FILE);
    let found = match fs::read(&file) {
        Ok(line) => engine_of(&line).ok_or_else(|| damaged(&file, "its contents are invalid"))?,
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed("reading", &file)(error)),
        Err(_) if path.exists() => 1,
        Err(_) => {
            fs::create_dir_all(path).map_err(failed("creating", path))?;
            dhow_files::write(&file, engine_line(ENGINE_FORMAT).as_bytes(), Access::Private)
                .map_err(failed("writing", &file))?;
            ENGINE_FORMAT
        }
    };
    match found.cmp(&ENGINE_FORMAT) {
        std::cmp::Ordering::Equal => Ok(()),
        std::cmp::Ordering::Less => Err(OpenError::Older { path: path.to_owned() }),
        std::cmp::Ordering::Greater => Err(OpenError::Newer { path: path.to_owned(), found, known: ENGINE_FORMAT }),
    }
}

/// The number with its checksum: a flipped bit in it must not read as another version.
fn engine_line(format: u32) -> String {
    format!("{format} {:08x}\n", crc32c::crc32c(format.to_string().as_bytes()))
}

fn engine_of(line: &[u8]) -> Option<u32> {
    let format = std::str::from_utf8(line).ok()?.split(' ').next()?.parse().ok()?;
    (line == engine_line(format).as_bytes()).then_some(format)
}

/// Runs sled, and turns a panic of it into an error.
fn guard<T>(run: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let ended = catch_unwind(AssertUnwindSafe(run));
    ended.unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::InvalidData, "the object database panicked")))
}

fn from_sled(doing: &'static str, path: &Path, error: io::Error) -> OpenError {
    match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof | io::ErrorKind::Other => {
            damaged(path, own_words(&error.to_string()))
        }
        _ => failed(doing, path)(error),
    }
}

/// What sled says, without the places in its sources that it puts before: `sled:FILE:LINE -> sled:FILE:LINE -> words`.
fn own_words(text: &str) -> &str {
    text.rsplit(" -> ").next().unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_an_older_database_are_left_as_they_are_and_not_called_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let path = Objects::path(dir.path());
        drop(Objects::open(&path, &Owner::plain(1)).unwrap());
        let open = || Objects::open(&path, &Owner::plain(1)).map(drop);
        open().unwrap();
        let file = path.join(ENGINE_FILE);
        fs::write(&file, engine_line(0)).unwrap();
        let before = fs::read_dir(&path).unwrap().count();
        let error = open().unwrap_err();
        assert!(matches!(error, OpenError::Older { .. }), "{error}");
        assert!(error.to_string().contains("dhow backup") && !error.to_string().contains("damaged"), "{error}");
        assert_eq!(fs::read_dir(&path).unwrap().count(), before);
        fs::write(&file, engine_line(2)).unwrap();
        assert!(matches!(open(), Err(OpenError::Newer { found: 2, known: 1, .. })));
        for bit in 0..engine_line(1).len() * 8 {
            let mut flipped = engine_line(1).into_bytes();
            flipped[bit / 8] ^= 1 << (bit % 8);
            fs::write(&file, flipped).unwrap();
            assert!(matches!(open(), Err(OpenError::Damaged { .. })), "bit {bit}");
        }
        // As releases before this file left it.
        fs::remove_file(&file).unwrap();
        open().unwrap();
    }

    /// Fails when the pin of sled moves. If the new version reads the old one's files, write its number here; if not, raise
    /// `ENGINE_FORMAT` as well.
    #[test]
    fn the_format_of_the_files_was_looked_at_for_this_version_of_sled() {
        let lock = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../Cargo.lock")).unwrap();
        let known = (1, "name = \"sled\"\nversion = \"1.0.0-alpha.124\"");
        assert!(ENGINE_FORMAT == known.0 && lock.contains(known.1));
    }

    #[test]
    fn a_lock_that_a_starting_process_still_holds_is_waited_for() {
        let dir = tempfile::tempdir().unwrap();
        let path = Objects::path(dir.path());
        drop(Objects::open(&path, &Owner::plain(1)).unwrap());
        let held = fs::File::open(&path).unwrap();
        held.lock().unwrap();
        let (sender, opened) = mpsc::channel();
        let opening = std::thread::spawn(move || sender.send(Objects::open(&path, &Owner::plain(1)).map(drop)));
        assert!(opened.recv_timeout(Duration::from_millis(200)).is_err(), "it waits");
        drop(held);
        opened.recv().unwrap().unwrap();
        opening.join().unwrap().unwrap();
    }
}
