//! Verifies the files of a volume against their checksums, and repairs single pages. All calls block.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File, FileTimes};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use dhow_files::{Access, Entries, Entry, Found};
use rustix::fs::{FileType, OFlags};
use rustix::io::Errno;

use crate::checksums::{Regular, UNKNOWN, checksum};
use crate::health::is_disk_fault;
use crate::paths::path_of;
use crate::reading::{PAGE, next_data, open_beneath, read_page, read_pages, uncache};
use crate::{PAGE_BYTES, Volume};

/// The part of a file that is verified at a time. Writes to the file wait meanwhile.
const STEP_BYTES: u64 = 256 << 10;
/// Bad pages of one file that are recorded, and that one repair replaces. With more, a copy takes over instead.
pub(crate) const BAD_PAGES_MAX: usize = 1024;

/// Gets the number of bytes that were just read. It may wait, and ends the scan with an error.
pub type Pace<'a> = &'a mut dyn FnMut(u64) -> io::Result<()>;

/// A page that cannot be read, or does not match its checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BadPage {
    pub(crate) number: u64,
    pub(crate) expected: u32,
    /// The checksum of its wrong bytes. Unknown if it had none to read.
    pub(crate) found: u32,
}

impl BadPage {
    /// Tells whether the page still has the same wrong bytes.
    pub(crate) fn is_unchanged_in(self, file: &File) -> bool {
        let mut page = [0; PAGE];
        self.found != UNKNOWN
            && read_page(file.as_fd(), &mut page, self.number * PAGE_BYTES).is_ok()
            && checksum(0, &page) == self.found
    }
}

/// The result of [`Volume::read_verified`].
#[derive(Debug)]
pub(crate) struct Verified {
    #[cfg_attr(not(feature = "copy"), expect(dead_code, reason = "only copies use the bytes"))]
    pub(crate) len: usize,
    pub(crate) bad: Vec<BadPage>,
}

/// The bad pages of a file that have checksums, and so can be taken from any source.
#[derive(Debug)]
pub struct Repair {
    /// The path in the volume.
    pub path: PathBuf,
    /// True if a program has met the damage, and may keep wrong bytes in its memory.
    pub was_read: bool,
    file: File,
    len: u64,
    needed: Vec<BadPage>,
    found: Vec<(BadPage, Vec<u8>)>,
}

impl Repair {
    /// Returns the offsets of the pages that are still needed.
    pub fn offsets(&self) -> Vec<u64> {
        self.needed.iter().map(|page| page.number * PAGE_BYTES).collect()
    }

    /// Takes those of `pages` that are right, and tells whether any was. They have the order of [`offsets`](Self::offsets).
    pub fn offer(&mut self, pages: Vec<Vec<u8>>) -> bool {
        let needed = self.needed.len();
        let mut pages = pages.into_iter();
        for bad in std::mem::take(&mut self.needed) {
            // A checksum does not tell a page from the same with more zeros at its end.
            let len = (self.len - bad.number * PAGE_BYTES).min(PAGE_BYTES);
            match pages.next().filter(|page| page.len() as u64 == len && checksum(0, page) == bad.expected) {
                Some(page) => self.found.push((bad, page)),
                None => self.needed.push(bad),
            }
        }
        self.needed.len() < needed
    }
}

impl Volume {
    /// Verifies all files, gives checksums to the pages that have none, and records damage.
    pub(crate) fn scrub(&self, pace: Pace<'_>) -> io::Result<()> {
        let root = File::open(self.dir())?;
        self.forget_closed();
        self.forget_moved_damage();
        let mut unseen = BTreeSet::new();
        if let Some(checksums) = &self.checksums {
            checksums.is_current();
            unseen.extend(checksums.table().stored_files());
        }
        let mut entries = Entries::new(self.dir());
        let mut has_lost_names = false;
        while let Some(entry) = entries.next_entry() {
            pace(PAGE_BYTES)?;
            match entry.and_then(|entry| open_file(&entry)) {
                Ok(Some(file)) => {
                    if let Some(Regular { id, .. }) = Regular::of(&file) {
                        unseen.remove(&id);
                    }
                    self.verify_file(&file, pace)?;
                }
                Ok(None) => {}
                Err(error) if is_disk_fault(&error) => has_lost_names = true,
                Err(error) => return Err(error),
            }
        }
        if has_lost_names {
            self.record_bad_pages(&root, Vec::new());
        } else {
            self.record_intact(&root);
        }
        if let Some(checksums) = &self.checksums {
            unseen.into_iter().for_each(|file| checksums.table().release(file));
            checksums.table().is_complete = true;
            // A full disk stops no scrub.
            let _retried = checksums.save();
        }
        Ok(())
    }

    /// Reads a file from the disk, records the result, and returns the first bad pages.
    pub(crate) fn verify_file(&self, file: &File, pace: Pace<'_>) -> io::Result<Vec<BadPage>> {
        let id = Regular::of(file).map(|file| file.id);
        let next_known = |offset| self.checksums.as_ref()?.table().next_known(id?, offset / PAGE_BYTES);
        let len = file.metadata()?.len();
        let mut buffer = vec![0; len.next_multiple_of(PAGE_BYTES).clamp(PAGE_BYTES, STEP_BYTES) as usize];
        let mut bad = BTreeSet::new();
        let mut offset = 0;
        uncache(file, 0, 0);
        while let Some(next) =
            next_data(file, offset).into_iter().chain(next_known(offset).map(|it| it * PAGE_BYTES)).min()
        {
            let start = next - next % PAGE_BYTES;
            let Verified { bad: found, .. } = self.read_verified(file, &mut buffer, start)?;
            bad.extend(found.into_iter().take(BAD_PAGES_MAX.saturating_sub(bad.len())));
            offset = start + buffer.len() as u64;
            pace(buffer.len() as u64)?;
            if offset >= len {
                break;
            }
        }
        let bad: Vec<BadPage> = bad.into_iter().collect();
        if bad.is_empty() {
            self.record_intact(file);
        } else {
            self.record_bad_pages(file, bad.clone());
        }
        Ok(bad)
    }

    /// Reads whole pages, and verifies them or gives them checksums. Pages that cannot be read are filled with zeros.
    pub(crate) fn read_verified(&self, file: &File, buffer: &mut [u8], offset: u64) -> io::Result<Verified> {
        let locked = self.checksums.as_ref().and_then(|checksums| Some((checksums, checksums.lock(file)?)));
        let read = read_pages(file, buffer, offset)?;
        let Some((checksums, (_guard, regular))) =
            locked.filter(|(_, (_, it))| it.len > 0 && !self.may_change_unseen(it))
        else {
            let bad = read.unreadable.into_iter().map(|number| BadPage { number, expected: UNKNOWN, found: UNKNOWN });
            return Ok(Verified { len: read.len, bad: bad.collect() });
        };
        let first = offset / PAGE_BYTES;
        let mut found: Vec<u32> = buffer[..read.len].chunks(PAGE).map(|page| checksum(0, page)).collect();
        let read_count = found.len();
        // A file that has lost its end has a checksum beyond it.
        if offset + read.len as u64 >= regular.len {
            found.push(0);
        }
        let pages = first..first + found.len() as u64;
        let mut sums = checksums.table().sums(regular.id, pages.clone());
        let mut bad = Vec::new();
        let mut has_new = false;
        for (index, (number, found)) in pages.zip(found).enumerate() {
            let expected = sums[index];
            let is_unreadable = read.unreadable.contains(&number);
            if is_unreadable || (expected != UNKNOWN && expected != found) {
                let found = if is_unreadable || index == read_count { UNKNOWN } else { found };
                bad.push(BadPage { number, expected, found });
            } else if expected == UNKNOWN && index < read_count {
                sums[index] = found;
                has_new = true;
            }
        }
        // The files of a directory that has become a copy change without this volume.
        if !bad.is_empty() && !checksums.is_current() {
            bad.retain(|page| read.unreadable.contains(&page.number));
        } else if has_new {
            checksums.table().set(regular.id, first, &sums[..read_count]);
        }
        Ok(Verified { len: read.len, bad })
    }

    /// Tells whether a program has replaced a bad page. Reads it only if its checksum has changed, and restores one that
    /// was merely lost, as in a crash.
    pub(crate) fn is_rewritten(&self, found: &Found, page: BadPage) -> bool {
        let Some((checksums, Regular { id, len, .. })) = self.checksums.as_ref().zip(Regular::of(found)) else {
            return false;
        };
        let pages = page.number..page.number + 1;
        if len == 0 || checksums.table().sums(id, pages.clone()) == [page.expected] {
            return len == 0;
        }
        let Ok(file) = File::open(found.path()) else { return false };
        if let Some(_locked) = checksums.lock(&file).filter(|_| page.is_unchanged_in(&file)) {
            let mut table = checksums.table();
            if table.forget(id, pages).is_ok() {
                table.set(id, page.number, &[page.expected]);
            }
            return false;
        }
        self.read_verified(&file, &mut [0; PAGE], page.number * PAGE_BYTES).is_ok_and(|read| read.bad.is_empty())
    }

    /// Verifies the damaged files again, and returns those that can be repaired.
    pub fn repairs(&self) -> Vec<Repair> {
        let examine = |(path, was_read): (PathBuf, bool)| {
            let found = Found::open(self.dir(), &path).ok().filter(|found| found.is_file().unwrap_or(false))?;
            let file = File::open(found.path()).ok()?;
            let bad = self.verify_file(&file, &mut |_| Ok(())).ok()?;
            let len = file.metadata().ok()?.len();
            let can_repair = |page: &BadPage| page.expected != UNKNOWN && page.number * PAGE_BYTES < len;
            let needed: Vec<BadPage> = bad.iter().copied().filter(can_repair).collect();
            let is_repairable = !needed.is_empty() && bad.len() < BAD_PAGES_MAX;
            is_repairable.then_some(Repair { path, was_read, file, len, needed, found: Vec::new() })
        };
        self.suspects().into_iter().filter_map(examine).collect()
    }

    /// Writes the pages that `repair` has [taken](Repair::offer), and keeps the bytes that they replace. This is no change
    /// of the volume, and has no record. Returns whether the file is intact afterward.
    pub fn repair(&self, repair: &Repair) -> io::Result<bool> {
        let Some(checksums) = &self.checksums else { return Ok(false) };
        let file = File::options().read(true).write(true).open(path_of(repair.file.as_fd()))?;
        {
            // A volume that is closed may become a copy at any time.
            let _paused = self.pause();
            let Some((_guard, regular)) = checksums.lock(&file).filter(|_| !self.is_closed()) else { return Ok(false) };
            let modified = file.metadata()?.modified()?;
            for (bad, page) in &repair.found {
                // A program may have written the page meanwhile.
                if checksums.table().sums(regular.id, bad.number..bad.number + 1) == [bad.expected] {
                    self.keep_replaced(&repair.path, &file, bad.number * PAGE_BYTES)?;
                    write_page(&file, regular.len, bad.number * PAGE_BYTES, page)?;
                }
            }
            file.set_times(FileTimes::new().set_modified(modified))?;
            // A file that has changed after the last position would count as edited by another program.
            self.store_last(self.last())?;
        }
        file.sync_all()?;
        let is_intact = self.verify_file(&file, &mut |_| Ok(()))?.is_empty();
        if is_intact {
            self.record_repaired(&repair.path);
        }
        Ok(is_intact)
    }

    fn keep_replaced(&self, path: &Path, file: &File, offset: u64) -> io::Result<()> {
        let mut page = [0; PAGE];
        let read = read_pages(file, &mut page, offset)?;
        let Some(dir) = self.node.path_for("replaced", self.dir()).filter(|_| read.unreadable.is_empty()) else {
            return Ok(());
        };
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        fs::create_dir_all(&dir)?;
        dhow_files::write(&dir.join(format!("{name:.40}.{offset}.{now_s}")), &page[..read.len], Access::Private)
    }
}

/// Returns pages of the file `path` in a plain directory, unchecked, for the [`Repair`] of another node.
pub fn pages_of_file(dir: &Path, path: &Path, offsets: &[u64]) -> io::Result<Vec<Vec<u8>>> {
    let found = Found::open(dir, path)?;
    let file = if found.is_file()? { File::open(found.path())? } else { return Ok(Vec::new()) };
    let read = |offset: &u64| {
        let mut page = vec![0; PAGE];
        let read = read_pages(&file, &mut page, offset - offset % PAGE_BYTES)?;
        page.truncate(read.len);
        Ok(page)
    };
    offsets.iter().map(read).collect()
}

/// Replaces a page of a file of length `len`.
fn write_page(file: &File, len: u64, offset: u64, bytes: &[u8]) -> io::Result<()> {
    let mut page = bytes.to_vec();
    page.resize(len.saturating_sub(offset).min(PAGE_BYTES) as usize, 0);
    uncache(file, offset, PAGE_BYTES);
    match file.write_all_at(&page, offset) {
        // For a part of a page, the kernel reads the old one first.
        Err(error) if is_disk_fault(&error) && page.len() < PAGE => {
            file.set_len(offset)?;
            file.write_all_at(&page, offset)
        }
        written => written,
    }
}

/// Returns `None` if the entry is no regular file, or no longer exists.
fn open_file(entry: &Entry<'_>) -> io::Result<Option<File>> {
    if entry.kind != FileType::RegularFile {
        return Ok(None);
    }
    match open_beneath(entry.dir, OsStr::from_bytes(entry.name().to_bytes()), OFlags::RDONLY) {
        Err(Errno::NOENT | Errno::LOOP | Errno::ACCESS) => Ok(None),
        Err(errno) => Err(errno.into()),
        Ok(file) => Ok(file.metadata()?.is_file().then_some(file)),
    }
}

#[cfg(test)]
mod tests;
