//! Reads SQLite's WAL format, to tell a damaged log from one that ends. SQLite itself takes both for the end.
//!
//! A log is a header, and frames of a header and a page. Each frame has the salts of the log's header, and a checksum that
//! continues the previous one. The last frame of a transaction has the length of the database.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;

use super::super::file::read_up_to;
use super::{is_page_size, u32_at};

pub(super) const HEADER_BYTES: usize = 32;
pub(super) const FRAME_HEADER_BYTES: usize = 24;
/// Its lowest bit is set if checksums read big-endian words.
const MAGIC: u32 = 0x377f_0682;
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
}

pub(super) fn offset(page_bytes: u64, frame: u64) -> u64 {
    HEADER_BYTES as u64 + frame * (FRAME_HEADER_BYTES as u64 + page_bytes)
}

fn checksum(is_big_endian: bool, [mut first, mut second]: Checksum, bytes: &[u8]) -> Checksum {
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
        let (own, sum) = (Self::at(frame, 8), |sum, bytes| checksum(is_big_endian, sum, bytes));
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

fn header(file: &File) -> io::Result<Option<Header>> {
    let bytes = read_up_to(file, HEADER_BYTES, 0)?;
    let (magic, page_bytes, link) = (u32_at(&bytes, 0), u64::from(u32_at(&bytes, 8)), Link::at(&bytes, 16));
    let is_valid = bytes.len() == HEADER_BYTES
        && magic & !1 == MAGIC
        && is_page_size(&page_bytes)
        && link.checksum == checksum(magic != MAGIC, [0; 2], &bytes[..24]);
    Ok(is_valid.then_some(Header { page_bytes, is_big_endian: magic != MAGIC, link }))
}

/// Returns `None` if the header is invalid.
pub(super) fn page_bytes(file: &File) -> io::Result<Option<u64>> {
    Ok(header(file)?.map(|header| header.page_bytes))
}

fn read_frame(file: &File, page_bytes: u64, frame: u64) -> io::Result<Option<Vec<u8>>> {
    let len = FRAME_HEADER_BYTES + page_bytes as usize;
    Ok(Some(read_up_to(file, len, offset(page_bytes, frame))?).filter(|bytes| bytes.len() == len))
}

/// Reads frames up to the first that is invalid.
pub(super) fn scan(file: &File, page_bytes: u64, frames: Range<u64>) -> io::Result<Commits> {
    let mut commits = Commits { end: frames.start, invalid: frames.start, ..Commits::default() };
    let Some(Header { is_big_endian, mut link, .. }) = header(file)? else { return Ok(commits) };
    if let Some(previous) = frames.start.checked_sub(1) {
        link.checksum = Link::at(&read_up_to(file, FRAME_HEADER_BYTES, offset(page_bytes, previous))?, 8).checksum;
    }
    let mut transaction = Vec::new();
    for frame in frames {
        let bytes = read_frame(file, page_bytes, frame)?;
        let Some(bytes) = bytes.filter(|bytes| link.is_followed_by(bytes, is_big_endian)) else { break };
        (link, commits.invalid) = (Link::at(&bytes, 8), frame + 1);
        transaction.push((u32_at(&bytes, 0), offset(page_bytes, frame) + FRAME_HEADER_BYTES as u64));
        if let pages @ 1.. = u32_at(&bytes, 4) {
            commits.pages.extend(transaction.drain(..));
            (commits.database_pages, commits.end) = (pages, frame + 1);
        }
    }
    Ok(commits)
}

/// Tells whether a commit from the frame `invalid` on was confirmed, which a valid frame after it proves. A last commit
/// alone proves nothing: a power cut can tear the transaction that is being synced.
pub(super) fn has_lost_commits(file: &File, page_bytes: u64, invalid: u64) -> io::Result<bool> {
    let (header, mut commit) = (header(file)?, None::<Link>);
    let is_big_endian = header.as_ref().map_or(cfg!(target_endian = "big"), |header| header.is_big_endian);
    for frame in invalid..invalid + SEARCHED_MAX {
        let Some(bytes) = read_frame(file, page_bytes, frame)? else { break };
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
pub(super) fn is_ahead(database: &File, file: &File, page_bytes: u64, commits: &Commits) -> io::Result<bool> {
    let Some(header) = header(file)? else { return Ok(false) };
    for frame in commits.end..commits.invalid + SEARCHED_MAX {
        let Some(bytes) = read_frame(file, page_bytes, frame)? else { break };
        let number = u32_at(&bytes, 0);
        if Link::at(&bytes, 8).salts == header.link.salts
            && (commits.pages.contains_key(&number) || number > commits.database_pages)
            && read_up_to(database, page_bytes as usize, u64::from(number - 1) * page_bytes)?
                == bytes[FRAME_HEADER_BYTES..]
        {
            return Ok(true);
        }
    }
    Ok(false)
}
