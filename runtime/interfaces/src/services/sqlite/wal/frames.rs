//! Reads SQLite's WAL format, to tell a damaged log from one that ends. SQLite itself takes both for the end.
//!
//! A log is a header, and frames of a header and a page. Each frame has the salts of the log's header, and a checksum that
//! continues the previous one. The last frame of a transaction has the length of the database.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;

use rustix::io::Errno;

use super::index::FRAMES_MAX;
use super::{is_page_size, u32_at};
use crate::stores::databases::DatabaseFile;

pub(super) const HEADER_BYTES: usize = 32;
pub(super) const FRAME_HEADER_BYTES: usize = 24;
/// Its lowest bit is set if checksums read big-endian words.
pub(super) const MAGIC: u32 = 0x377f_0682;
/// The frames after the end of a log that are searched for later commits.
const SEARCHED_MAX: u64 = 4096;

type Checksum = [u32; 2];

/// The whole transactions in a range of frames.
#[derive(Default)]
pub(super) struct Commits {
    /// The offset of the latest content of each page, by its number.
    pub(super) pages: BTreeMap<u32, u64>,
    /// The length of the database after them, in pages; zero if there are none.
    pub(super) database_pages: u32,
    /// The frame after the last commit.
    pub(super) end: u64,
    /// The first frame that is invalid.
    pub(super) invalid: u64,
    /// The disk has failed to read that frame.
    pub(super) is_unreadable: bool,
}

/// An open log. All its functions block.
#[derive(Clone, Copy)]
pub(super) struct Frames<'a> {
    pub(super) at: &'a DatabaseFile,
    pub(super) file: &'a File,
    pub(super) page_bytes: u64,
}

pub(super) fn offset(page_bytes: u64, frame: u64) -> u64 {
    HEADER_BYTES as u64 + frame * (FRAME_HEADER_BYTES as u64 + page_bytes)
}

pub(super) fn checksum(is_big_endian: bool, [mut first, mut second]: Checksum, bytes: &[u8]) -> Checksum {
    for words in bytes.as_chunks().0 {
        let words = if is_big_endian { u64::from_be_bytes(*words).rotate_left(32) } else { u64::from_le_bytes(*words) };
        first = first.wrapping_add(words as u32).wrapping_add(second);
        second = second.wrapping_add((words >> 32) as u32).wrapping_add(first);
    }
    [first, second]
}

/// The 16 bytes with which both kinds of header end: the salts and the checksum.
#[derive(Clone, Copy, PartialEq)]
struct Link {
    salts: [u32; 2],
    checksum: Checksum,
}

impl Link {
    fn at(bytes: &[u8], at: usize) -> Self {
        let [salts, checksum] = [at, at + 8].map(|at| [u32_at(bytes, at), u32_at(bytes, at + 4)]);
        Self { salts, checksum }
    }

    fn is_followed_by(self, frame: &[u8], is_big_endian: bool) -> bool {
        let own = Self::at(frame, 8);
        let sum = |sum, bytes| checksum(is_big_endian, sum, bytes);
        u32_at(frame, 0) != 0
            && own.salts == self.salts
            && own.checksum == sum(sum(self.checksum, &frame[..8]), &frame[FRAME_HEADER_BYTES..])
    }
}

struct Header {
    page_bytes: u64,
    is_big_endian: bool,
    link: Link,
}

/// A part of a log. An unreadable one has zeros, so that a bad sector costs no more than a zeroed one.
struct Part {
    bytes: Vec<u8>,
    is_unreadable: bool,
}

/// Returns `None` at the end of the file.
fn read(at: &DatabaseFile, file: &File, len: usize, offset: u64) -> io::Result<Option<Part>> {
    match at.read(file, len, offset) {
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::IO | Errno::UCLEAN | Errno::BADMSG)) => {
            Ok((offset < file.metadata()?.len()).then(|| Part { bytes: vec![0; len], is_unreadable: true }))
        }
        read => Ok(Some(Part { bytes: read?, is_unreadable: false }).filter(|part| part.bytes.len() == len)),
    }
}

fn header(at: &DatabaseFile, file: &File) -> io::Result<Option<Header>> {
    let Some(Part { bytes, .. }) = read(at, file, HEADER_BYTES, 0)? else { return Ok(None) };
    let magic = u32_at(&bytes, 0);
    let page_bytes = u64::from(u32_at(&bytes, 8));
    let link = Link::at(&bytes, 16);
    let is_valid = magic & !1 == MAGIC
        && is_page_size(&page_bytes)
        && link.checksum == checksum(magic != MAGIC, [0; 2], &bytes[..24]);
    Ok(is_valid.then_some(Header { page_bytes, is_big_endian: magic != MAGIC, link }))
}

/// Returns `None` if the header is invalid.
pub(super) fn page_bytes(at: &DatabaseFile, file: &File) -> io::Result<Option<u64>> {
    Ok(header(at, file)?.map(|header| header.page_bytes))
}

impl Commits {
    /// Adds a frame to `transaction`, which is added to these commits if the frame ends it.
    fn add(&mut self, transaction: &mut Vec<(u32, u64)>, page_bytes: u64, frame: u64, bytes: &[u8]) {
        transaction.push((u32_at(bytes, 0), offset(page_bytes, frame) + FRAME_HEADER_BYTES as u64));
        if let pages @ 1.. = u32_at(bytes, 4) {
            self.pages.extend(transaction.drain(..));
            self.database_pages = pages;
            self.end = frame + 1;
        }
    }
}

impl Frames<'_> {
    fn header(self) -> io::Result<Option<Header>> {
        header(self.at, self.file)
    }

    fn frame(self, frame: u64) -> io::Result<Option<Part>> {
        read(self.at, self.file, FRAME_HEADER_BYTES + self.page_bytes as usize, offset(self.page_bytes, frame))
    }

    /// Returns the link that a frame continues, as it is stored.
    fn link_before(self, frame: u64) -> io::Result<Option<Link>> {
        let Some(previous) = frame.checked_sub(1) else { return Ok(self.header()?.map(|header| header.link)) };
        let part = read(self.at, self.file, FRAME_HEADER_BYTES, offset(self.page_bytes, previous))?;
        Ok(part.map(|part| Link::at(&part.bytes, 8)))
    }

    /// Reads frames up to the first that is invalid.
    pub(super) fn scan(self, frames: Range<u64>) -> io::Result<Commits> {
        let mut commits = Commits { end: frames.start, invalid: frames.start, ..Commits::default() };
        let (Some(header), Some(before)) = (self.header()?, self.link_before(frames.start)?) else {
            commits.is_unreadable = self.frame(frames.start)?.is_some_and(|part| part.is_unreadable);
            return Ok(commits);
        };
        let mut link = Link { salts: header.link.salts, ..before };
        let mut transaction = Vec::new();
        for frame in frames {
            let Some(Part { bytes, is_unreadable }) = self.frame(frame)? else { break };
            if !link.is_followed_by(&bytes, header.is_big_endian) {
                commits.is_unreadable = is_unreadable;
                break;
            }
            link = Link::at(&bytes, 8);
            commits.invalid = frame + 1;
            commits.add(&mut transaction, self.page_bytes, frame, &bytes);
        }
        Ok(commits)
    }

    /// Reads all frames from `start` on, and skips the invalid ones. A frame after one whose header is lost cannot be
    /// verified, and counts as valid.
    pub(super) fn salvage(self, start: u64) -> io::Result<Commits> {
        let header = self.header()?;
        let is_big_endian = header.as_ref().map_or(cfg!(target_endian = "big"), |header| header.is_big_endian);
        // Frames with other salts are from before the last checkpoint, and follow the current ones.
        let mut salts = header.map(|header| header.link.salts);
        let mut before = self.link_before(start)?;
        let mut commits = Commits::default();
        let mut transaction = Vec::new();
        for frame in start..FRAMES_MAX {
            let Some(Part { bytes, .. }) = self.frame(frame)? else { break };
            let link = Link::at(&bytes, 8);
            if salts.is_none() && self.frame(frame + 1)?.is_some_and(|it| link.is_followed_by(&it.bytes, is_big_endian))
            {
                salts = Some(link.salts);
            }
            let previous = before.replace(link).filter(|previous| previous.salts == link.salts);
            if salts == Some(link.salts) && previous.is_none_or(|it| it.is_followed_by(&bytes, is_big_endian)) {
                commits.add(&mut transaction, self.page_bytes, frame, &bytes);
            }
        }
        Ok(commits)
    }

    /// Tells whether a commit from the frame `invalid` on was confirmed, which a valid frame after it proves. A last commit
    /// alone proves nothing: a power cut can tear the transaction that is being synced.
    pub(super) fn has_lost_commits(self, invalid: u64) -> io::Result<bool> {
        let header = self.header()?;
        let mut commit: Option<Link> = None;
        let is_big_endian = header.as_ref().map_or(cfg!(target_endian = "big"), |header| header.is_big_endian);
        for frame in invalid..invalid + SEARCHED_MAX {
            let Some(Part { bytes, .. }) = self.frame(frame)? else { break };
            if commit.is_some_and(|commit| commit.is_followed_by(&bytes, is_big_endian)) {
                return Ok(true);
            }
            // Frames with other salts are from before the last checkpoint.
            let is_current = |link: &Link| header.as_ref().is_none_or(|header| header.link.salts == link.salts);
            commit = Some(Link::at(&bytes, 8)).filter(|link| u32_at(&bytes, 4) != 0 && is_current(link));
        }
        Ok(false)
    }

    /// Tells whether a checkpoint has copied frames from beyond these commits, which would therefore set pages back.
    pub(super) fn is_ahead(self, database: &File, commits: &Commits) -> io::Result<bool> {
        let Some(header) = self.header()? else { return Ok(false) };
        for frame in commits.end..commits.invalid + SEARCHED_MAX {
            let Some(Part { bytes, .. }) = self.frame(frame)? else { break };
            let number = u32_at(&bytes, 0);
            if Link::at(&bytes, 8).salts == header.link.salts
                && (commits.pages.contains_key(&number) || number > commits.database_pages)
                && self.at.read(database, self.page_bytes as usize, u64::from(number - 1) * self.page_bytes)?
                    == bytes[FRAME_HEADER_BYTES..]
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
