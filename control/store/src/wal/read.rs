//! Reads the log without changing it, distinguishes a torn last frame from damage, and skips what is damaged.

use super::{
    CHECKPOINT, CHECKPOINT_1, Checkpoint, Contents, Damage, ENTRY, ENTRY_1, FORMAT, FRAME_HEADER, FRAME_MAGIC,
    HARD_STATE, Loss, MEMBERS, NORMAL, RESET, SEALED, SECTOR, SEGMENT_HEADER, SEGMENT_MAGIC, damaged, failed, sealed,
    segments,
};
use crate::encryption::{self, Owner};
use crate::error::OpenError;
use bytes::Bytes;
use dhow_consensus::{Entry, EntryKind, HardState, Members, Position};
use rustix::io::Errno;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The unit in which the kernel reads a file, and fails to.
const PAGE: usize = 4096;

/// The stand-in for bytes that cannot be read. Zeros would pass for the end of the log.
const UNREADABLE: u8 = 0xff;

/// The result of reading all segments.
pub(crate) struct Found {
    pub(crate) contents: Contents,
    pub(super) segments: Vec<Segment>,
    pub(super) next_sequence: u64,
}

/// A segment that has been read.
pub(super) struct Segment {
    pub(super) path: PathBuf,
    pub(super) number: u64,
    pub(super) format: u32,
    /// The end of its last valid frame.
    pub(super) end: u64,
    pub(super) capacity: u64,
    /// An incomplete frame follows `end`.
    pub(super) is_torn: bool,
    pub(super) last_index: u64,
}

struct Reader {
    owner: Owner,
    after: u64,
    contents: Contents,
    /// The one that must come next.
    sequence: Option<u64>,
    last_index: u64,
    format: u32,
    /// The frame that is being read is the log's first.
    is_origin: bool,
    segments: Vec<Segment>,
}

/// Reads everything that is intact, and of the entries those behind index `after`.
pub(crate) fn read(dir: &Path, owner: &Owner, after: u64) -> Result<Found, OpenError> {
    let mut reader = Reader {
        owner: owner.clone(),
        after,
        contents: Contents::default(),
        sequence: None,
        last_index: 0,
        format: FORMAT,
        is_origin: false,
        segments: Vec::new(),
    };
    let found = segments(dir)?;
    for (position, (number, path)) in found.iter().enumerate() {
        reader.segment(path, *number, position + 1 == found.len())?;
    }
    let Reader { mut contents, sequence, last_index, segments, .. } = reader;
    contents.last = last_index;
    contents.complete = segments.first().is_none_or(|first| first.number == 1) && contents.reset.is_none();
    Ok(Found { contents, segments, next_sequence: sequence.unwrap_or(1) })
}

/// Checks whether an error means that the disk or the file system has lost the data.
pub(crate) fn is_disk_fault(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG | Errno::UCLEAN | Errno::NODATA))
}

impl Reader {
    fn segment(&mut self, path: &Path, number: u64, is_last: bool) -> Result<(), OpenError> {
        let bytes = self.load(path).map_err(failed("reading", path))?;
        let has_header = self.begin(path, &bytes, number)?;
        let used = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let mut at = SEGMENT_HEADER.min(bytes.len());
        while let Some(Frame { start, sequence, body }) = next_frame(&bytes, at..used, self.sequence.unwrap_or(0)) {
            if start != at || self.sequence.is_some_and(|expected| expected != sequence) {
                self.lose(path, format!("at byte {at}, a record is unreadable, and later ones follow"));
            }
            self.is_origin = sequence == 1;
            match self.body(path, sequence, bytes.slice(body.clone())) {
                Err(OpenError::Damaged { what, .. }) => self.lose(path, what),
                other => other?,
            }
            at = (body.end + 1).min(bytes.len());
            self.sequence = Some(sequence + 1);
        }
        if !has_header && at <= SEGMENT_HEADER {
            self.lose(path, "it has neither a valid header nor a valid record".to_owned());
        }
        let end = judge(&bytes, at..used, self.sequence.unwrap_or(0));
        match end {
            End::Clean => {}
            // The next segment shows whether frames are missing.
            _ if !is_last => self.note(path, format!("at byte {at}, invalid data follows its last record")),
            End::Torn => {}
            End::Damaged(what) => self.lose(path, format!("at byte {at}, {what}")),
        }
        self.segments.push(Segment {
            path: path.to_owned(),
            number,
            format: self.format,
            end: at as u64,
            capacity: bytes.len() as u64,
            is_torn: end == End::Torn,
            last_index: self.last_index,
        });
        Ok(())
    }

    /// Reads a segment, page by page if the disk cannot read all of it.
    fn load(&mut self, path: &Path) -> io::Result<Bytes> {
        match fs::read(path) {
            Err(error) if is_disk_fault(&error) => self.note(path, format!("reading it failed: {error}")),
            read => return read.map(Bytes::from),
        }
        match File::open(path).and_then(|file| Ok((file.metadata()?.len(), file))) {
            Ok((len, file)) => read_pages(len, |page, at| file.read_exact_at(page, at)),
            Err(error) if is_disk_fault(&error) => Ok(Bytes::new()),
            Err(error) => Err(error),
        }
    }

    /// Checks that a segment continues the previous one. Returns whether its header is valid.
    fn begin(&mut self, path: &Path, bytes: &[u8], number: u64) -> Result<bool, OpenError> {
        let previous = self.segments.last().map(|segment| (segment.number, segment.path.clone(), segment.end));
        let first = match self.header(path, bytes, number) {
            Err(OpenError::Damaged { what, .. }) => {
                self.note(path, what);
                return Ok(false);
            }
            first => first?,
        };
        match previous.zip(self.sequence.replace(first)) {
            Some((_, expected)) if first < expected => {
                return Err(damaged(path, &format!("it begins with record {first}, not with record {expected}")));
            }
            Some(((before, ..), _)) if before + 1 != number => {
                self.lose(path, format!("the segments between {before} and this one are missing"));
            }
            Some(((_, before, end), expected)) if first > expected => {
                self.lose(&before, format!("its records end at byte {end}, but another segment follows"));
            }
            _ => {}
        }
        Ok(true)
    }

    /// Records damage that need not have cost any frames.
    fn note(&mut self, path: &Path, what: String) {
        self.contents.damage.get_or_insert(Damage { path: path.to_owned(), what });
    }

    /// Records that frames are missing at this point.
    fn lose(&mut self, path: &Path, what: String) {
        self.note(path, what.clone());
        self.contents.loss = Some(Loss { damage: Damage { path: path.to_owned(), what }, resumes_at: None });
        self.contents.first = None;
    }

    /// Whether nothing has told where the log ends since frames were lost.
    fn is_adrift(&self) -> bool {
        self.contents.loss.as_ref().is_some_and(|loss| loss.resumes_at.is_none())
    }

    /// Drops the entries from `index` on: the frames from here on determine them.
    fn truncate(&mut self, index: u64) {
        while self.contents.entries.last().is_some_and(|last| last.index >= index) {
            self.contents.entries.pop();
        }
        if let Some(Loss { resumes_at, .. }) = &mut self.contents.loss {
            *resumes_at = Some(resumes_at.map_or(index, |known| known.min(index)));
        }
    }

    fn header(&mut self, path: &Path, bytes: &[u8], number: u64) -> Result<u64, OpenError> {
        let header = bytes.get(..SEGMENT_HEADER).ok_or_else(|| damaged(path, "it is too short"))?;
        let (content, crc) = header.split_at(SEGMENT_HEADER - 4);
        if !content.starts_with(SEGMENT_MAGIC) {
            return Err(damaged(path, "it has no log segment header"));
        }
        if crc32c::crc32c(content).to_le_bytes() != *crc {
            return Err(damaged(path, "its header does not match its checksum"));
        }
        let word = |at: usize| u64_at(content, at).unwrap_or_default();
        let format = u32::try_from(word(8)).unwrap_or(u32::MAX);
        if !(1..=FORMAT).contains(&format) {
            return Err(OpenError::Newer { path: path.to_owned(), found: format, known: FORMAT });
        }
        self.format = format;
        if word(16) != self.owner.member {
            let dir = path.parent().and_then(Path::parent).unwrap_or(path).to_owned();
            return Err(OpenError::OtherMember { dir, found: word(16), wanted: self.owner.member });
        }
        if word(24) != number {
            return Err(damaged(path, &format!("its header identifies it as segment {}", word(24))));
        }
        Ok(word(32))
    }

    fn body(&mut self, path: &Path, sequence: u64, mut body: Bytes) -> Result<(), OpenError> {
        let broken = || damaged(path, "a record has a valid checksum but is malformed");
        while !body.is_empty() {
            let kind = body[0];
            let len = body.get(1..5).and_then(|len| len.try_into().ok()).map(u32::from_le_bytes).ok_or_else(broken)?;
            if body.len() < 5 + len as usize {
                return Err(broken());
            }
            let payload = body.split_to(5 + len as usize).split_off(5);
            let word = |at: usize| u64_at(&payload, at * 8).ok_or_else(broken);
            match kind {
                ENTRY | ENTRY_1 => {
                    let (kind, tag, data) = entry_parts(kind, &payload).ok_or_else(broken)?;
                    self.entry(path, Entry { index: word(0)?, term: word(1)?, kind, tag, data })?;
                }
                HARD_STATE => {
                    self.contents.hard_state = HardState { term: word(0)?, vote: word(1)?, commit: word(2)? };
                    if let Some(last) = u64_at(&payload, 24).filter(|_| self.is_adrift()) {
                        self.last_index = last;
                        self.truncate(last + 1);
                    }
                }
                CHECKPOINT | CHECKPOINT_1 => {
                    let members = match kind {
                        CHECKPOINT => payload.get(32..).and_then(Members::decode).ok_or_else(broken)?,
                        _ => Members::founded_by(self.owner.member),
                    };
                    let applied = Position { index: word(0)?, term: word(1)? };
                    self.checkpoint(Checkpoint { applied, revision: word(2)?, hash: word(3)?, members });
                }
                RESET => self.reset(Position { index: word(0)?, term: word(1)? }),
                SEALED => {
                    let opened = encryption::open(self.owner.encryption.as_ref(), &sequence.to_le_bytes(), &payload);
                    self.body(path, sequence, opened.map_err(|error| sealed(path, error))?.into())?;
                }
                _ => return Err(damaged(path, &format!("it has a record of the unknown type {kind}"))),
            }
        }
        Ok(())
    }

    fn checkpoint(&mut self, checkpoint: Checkpoint) {
        if self.is_origin {
            self.contents.origin = Some(checkpoint.clone());
        }
        if self.contents.reset == Some(checkpoint.applied) {
            self.contents.reset_revision = Some(checkpoint.revision);
        }
        self.contents.checkpoint = Some(checkpoint);
    }

    fn reset(&mut self, position: Position) {
        self.last_index = position.index;
        self.truncate(position.index + 1);
        self.contents.entries.clear();
        (self.contents.reset, self.contents.first, self.contents.origin) = (Some(position), None, None);
    }

    fn entry(&mut self, path: &Path, entry: Entry) -> Result<(), OpenError> {
        let begun = self.contents.first.is_some() || self.contents.reset.is_some();
        if begun && !self.is_adrift() && entry.index > self.last_index + 1 {
            let Entry { index, .. } = entry;
            return Err(damaged(path, &format!("entry {index} follows entry {}", self.last_index)));
        }
        self.contents.first = Some(self.contents.first.map_or(entry.index, |first| first.min(entry.index)));
        self.last_index = entry.index;
        // A new leader's entries replace those that an old one could not get committed.
        self.truncate(entry.index);
        if entry.index > self.after {
            // Copies, for slices would keep the whole segment in memory.
            let tag = Bytes::copy_from_slice(&entry.tag);
            let data = Bytes::copy_from_slice(&entry.data);
            self.contents.entries.push(Entry { tag, data, ..entry });
        }
        Ok(())
    }
}

/// Reads a file of `len` bytes, and fills the pages that the disk has lost with [`UNREADABLE`].
pub(super) fn read_pages(len: u64, read: impl Fn(&mut [u8], u64) -> io::Result<()>) -> io::Result<Bytes> {
    let mut bytes = vec![0; len as usize];
    for (number, page) in bytes.chunks_mut(PAGE).enumerate() {
        match read(page, (number * PAGE) as u64) {
            Err(error) if is_disk_fault(&error) => page.fill(UNREADABLE),
            other => other?,
        }
    }
    Ok(bytes.into())
}

fn entry_parts(record: u8, payload: &Bytes) -> Option<(EntryKind, Bytes, Bytes)> {
    if record == ENTRY_1 {
        return Some((EntryKind::Normal, Bytes::new(), payload.slice(payload.len().min(16)..)));
    }
    let kind = match *payload.get(16)? {
        NORMAL => EntryKind::Normal,
        MEMBERS => EntryKind::Members,
        _ => return None,
    };
    let data_at = 18 + usize::from(*payload.get(17)?);
    (data_at <= payload.len()).then(|| (kind, payload.slice(18..data_at), payload.slice(data_at..)))
}

fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.get(at..at + 8)?.try_into().ok()?))
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?))
}

/// The length of the body and the sequence, if a header stands at `at`.
fn frame_header(bytes: &[u8], at: usize) -> Option<(usize, u64)> {
    let header = bytes.get(at..at + FRAME_HEADER)?;
    let valid = u32_at(header, 0)? == FRAME_MAGIC && u32_at(header, 16)? == crc32c::crc32c(&header[..16]);
    valid.then_some((u32_at(header, 4)? as usize, u64_at(header, 8)?))
}

struct Frame {
    start: usize,
    sequence: u64,
    body: Range<usize>,
}

/// Finds the first whole frame that starts within `starts` and has at least this sequence.
fn next_frame(bytes: &[u8], mut starts: Range<usize>, sequence_min: u64) -> Option<Frame> {
    starts.find_map(|start| frame(bytes, start).filter(|frame| frame.sequence >= sequence_min))
}

/// Returns the frame that stands whole at `start`. The closing byte may be missing: it only helps to judge a frame that
/// does not check.
fn frame(bytes: &[u8], start: usize) -> Option<Frame> {
    let (len, sequence) = frame_header(bytes, start)?;
    let body = start + FRAME_HEADER..(start + FRAME_HEADER).checked_add(len)?;
    let is_valid = u32_at(bytes, start + 20)? == crc32c::crc32c(bytes.get(body.clone())?);
    is_valid.then_some(Frame { start, sequence, body })
}

#[derive(Debug, PartialEq, Eq)]
enum End {
    Clean,
    Torn,
    Damaged(&'static str),
}

/// Classifies the bytes between the last valid frame and the zeros at the end. A frame there has this sequence.
fn judge(bytes: &[u8], tail: Range<usize>, sequence: u64) -> End {
    if tail.is_empty() {
        return End::Clean;
    }
    let at = tail.start;
    let rest = &bytes[at..];
    if tail.clone().any(|start| frame_header(bytes, start).is_some_and(|(_, found)| found > sequence)) {
        return End::Damaged("a record is unreadable, and later ones follow");
    }
    let Some((len, found)) = frame_header(bytes, at) else {
        let header = &rest[..rest.len().min(FRAME_HEADER)];
        let unwritten = tail.len() < FRAME_HEADER || header.iter().all(|byte| *byte == 0);
        let torn = unwritten || has_empty_sector(bytes, at, at + header.len());
        return if torn {
            End::Torn
        } else {
            End::Damaged("the header of the last record does not match its checksum")
        };
    };
    if found != sequence {
        return End::Damaged("the log ends with an older record");
    }
    let end = (at + FRAME_HEADER).saturating_add(len);
    if tail.end > end.saturating_add(1) {
        return End::Damaged("a record is unreadable, and parts of later ones follow");
    }
    let closed = bytes.get(end).is_some_and(|byte| *byte != 0);
    if closed && !has_empty_sector(bytes, at, end) {
        return End::Damaged("the last record does not match its checksum");
    }
    End::Torn
}

/// Whether a sector's share of `start..end` (to the sector's own end) is all zeros: it was never written.
fn has_empty_sector(bytes: &[u8], start: usize, end: usize) -> bool {
    let mut from = start;
    while from < end {
        let to = (from / SECTOR + 1) * SECTOR;
        if bytes[from.min(bytes.len())..to.min(bytes.len())].iter().all(|byte| *byte == 0) {
            return true;
        }
        from = to;
    }
    false
}
