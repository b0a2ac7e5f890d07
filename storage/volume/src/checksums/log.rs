//! The file with the checksums of a volume, and its index in memory.
//!
//! The file is a series of records: a length in two bytes, a tag, the fields, and the CRC-32C of these, all little-endian.
//! It counts whole or not at all, because a damaged record may have been a mark.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, BufWriter, Read, Seek as _, SeekFrom, Write as _};
use std::ops::RangeInclusive;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use bytes::{Buf as _, BufMut as _};
use dhow_files::{Access, NewFile};

use super::{Identity, Key};

const FORMAT: u8 = 1;
/// The file is written again when it has this many more records than twice the chunks.
const SPARE_RECORDS: usize = 4096;

/// The circumstances in which the checksums hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) generation: u64,
    pub(super) root: Identity,
}

#[derive(Debug, PartialEq, Eq)]
enum Record {
    Header(Header),
    /// Replaces a chunk. Without checksums, removes it.
    Chunk(Key, Vec<u32>),
    /// Voids these chunks, unless `Saved` follows.
    Mark(RangeInclusive<Key>),
    /// All chunks were true at this point.
    Saved {
        is_complete: bool,
    },
}

#[derive(Debug)]
pub(super) struct Log {
    path: PathBuf,
    header: Header,
    /// The offset of each chunk's record.
    index: BTreeMap<Key, u64>,
    marks: Vec<RangeInclusive<Key>>,
    /// The length of the file. `None` if the next save must write a new one.
    len: Option<u64>,
    records: usize,
    is_complete: bool,
}

impl Log {
    pub(super) fn new(path: PathBuf) -> Self {
        Self {
            path,
            header: Header::default(),
            index: BTreeMap::new(),
            marks: Vec::new(),
            len: None,
            records: 0,
            is_complete: false,
        }
    }

    /// Starts an empty log in place of a file that does not count.
    pub(super) fn begin(&mut self, header: Header) {
        let _logged = self.discard();
        *self = Self { header, ..Self::new(self.path.clone()) };
    }

    /// Reads the file, or removes one that does not hold. Returns whether a scrub has completed it.
    pub(super) fn load(&mut self, header: Header) -> bool {
        self.header = header;
        if let Err(error) = self.replay() {
            tracing::debug!(path = %self.path.display(), %error, "a volume has no usable checksums");
            self.begin(header);
        }
        self.is_complete
    }

    fn replay(&mut self) -> io::Result<()> {
        let mut file = BufReader::new(File::open(&self.path)?);
        let (first, mut len) = Record::read(&mut file)?;
        if first != Record::Header(self.header) {
            return Err(io::Error::other("they are of another directory, or an earlier release has run since"));
        }
        while !file.fill_buf()?.is_empty() {
            let (record, bytes) = Record::read(&mut file)?;
            self.note(record, len);
            len += bytes;
        }
        self.len = Some(len);
        if !self.marks.is_empty() {
            self.index.retain(|key, _| !self.marks.iter().any(|mark| mark.contains(key)));
            // Another `Saved` in this file would make them count again.
            self.records = usize::MAX;
            self.is_complete = false;
        }
        Ok(())
    }

    /// Updates the index for the record at `offset`.
    fn note(&mut self, record: Record, offset: u64) {
        self.records = self.records.saturating_add(1);
        match record {
            Record::Header(_) => {}
            Record::Chunk(key, sums) if sums.is_empty() => _ = self.index.remove(&key),
            Record::Chunk(key, _) => _ = self.index.insert(key, offset),
            Record::Mark(keys) => self.marks.push(keys),
            Record::Saved { is_complete } => {
                self.marks.clear();
                self.is_complete = is_complete;
            }
        }
    }

    pub(super) fn keys(&self, keys: RangeInclusive<Key>) -> impl Iterator<Item = Key> {
        self.index.range(keys).map(|(key, _)| *key)
    }

    /// Returns the checksums of a chunk. If they cannot be read, it has none, and the next save writes a new file.
    pub(super) fn read(&mut self, key: Key) -> Vec<u32> {
        let Some(offset) = self.index.get(&key) else { return Vec::new() };
        let sums = File::open(&self.path).ok().and_then(|file| chunk_at(&file, key, *offset));
        if sums.is_none() {
            self.records = usize::MAX;
        }
        sums.unwrap_or_default()
    }

    /// Tells whether a save without chunks would change nothing.
    pub(super) fn is_settled(&self, is_complete: bool) -> bool {
        self.marks.is_empty() && self.is_complete == is_complete && self.records != usize::MAX
    }

    pub(super) fn marks(&self) -> usize {
        self.marks.len()
    }

    /// Tells whether one of these chunks would still count after a power cut.
    pub(super) fn needs_mark(&self, keys: &RangeInclusive<Key>) -> bool {
        self.keys(keys.clone()).any(|key| !self.marks.iter().any(|mark| mark.contains(&key)))
    }

    /// Voids chunks durably. A disk that has no room for the mark loses the file instead.
    pub(super) fn mark(&mut self, keys: RangeInclusive<Key>) -> io::Result<()> {
        self.append(vec![Record::Mark(keys)]).or_else(|_| self.discard())
    }

    /// Removes the file. If that fails, the index stays, so that further changes to its chunks fail too.
    pub(super) fn discard(&mut self) -> io::Result<()> {
        let removed = dhow_files::if_found(fs::remove_file(&self.path)).inspect_err(|error| {
            tracing::warn!(path = %self.path.display(), %error, "removing the checksums of a volume failed");
        })?;
        *self = Self { header: self.header, ..Self::new(self.path.clone()) };
        removed.and(self.path.parent()).map_or(Ok(()), dhow_files::sync_directory)
    }

    /// Replaces chunks durably, and ends all marks.
    pub(super) fn save(&mut self, chunks: BTreeMap<Key, &[u32]>, is_complete: bool) -> io::Result<()> {
        if self.len.is_none() || self.records > 2 * self.index.len() + SPARE_RECORDS {
            return self.rewrite(&chunks, is_complete);
        }
        let records = chunks.into_iter().map(|(key, sums)| Record::Chunk(key, sums.to_vec()));
        self.append(records.chain([Record::Saved { is_complete }]).collect())
    }

    fn append(&mut self, records: Vec<Record>) -> io::Result<()> {
        let start = self.len.ok_or(io::ErrorKind::NotFound)?;
        let mut bytes = Vec::new();
        let offsets: Vec<u64> = records.iter().map(|record| start + record.put(&mut bytes)).collect();
        let append = || {
            let file = File::options().write(true).open(&self.path)?;
            let written = file.write_all_at(&bytes, start).and_then(|()| file.sync_data());
            // A part of a record voids the file.
            written.inspect_err(|_| drop(file.set_len(start).and_then(|()| file.sync_data())))
        };
        // After a failure, a mark must not rely on the file.
        append().inspect_err(|_| self.len = None)?;
        self.len = Some(start + bytes.len() as u64);
        records.into_iter().zip(offsets).for_each(|(record, offset)| self.note(record, offset));
        Ok(())
    }

    fn rewrite(&mut self, chunks: &BTreeMap<Key, &[u32]>, is_complete: bool) -> io::Result<()> {
        self.path.parent().map(fs::create_dir_all).transpose()?;
        let old = File::open(&self.path).ok();
        let kept = self.index.iter().filter(|(key, _)| !chunks.contains_key(key));
        let kept = kept.filter_map(|(key, offset)| Some(Record::Chunk(*key, chunk_at(old.as_ref()?, *key, *offset)?)));
        let changed =
            chunks.iter().filter(|(_, sums)| !sums.is_empty()).map(|(key, sums)| Record::Chunk(*key, sums.to_vec()));
        let mut new = Self { header: self.header, ..Self::new(self.path.clone()) };
        let mut file = BufWriter::new(NewFile::create(&self.path, Access::Private)?);
        let mut len = 0;
        for record in
            [Record::Header(self.header)].into_iter().chain(kept).chain(changed).chain([Record::Saved { is_complete }])
        {
            let mut bytes = Vec::new();
            record.put(&mut bytes);
            file.write_all(&bytes)?;
            new.note(record, len);
            len += bytes.len() as u64;
        }
        // After a failure, either file may be the one that counts.
        file.into_inner()?.commit().inspect_err(|_| drop(self.discard()))?;
        *self = Self { len: Some(len), ..new };
        Ok(())
    }
}

fn chunk_at(mut file: &File, key: Key, offset: u64) -> Option<Vec<u32>> {
    file.seek(SeekFrom::Start(offset)).ok()?;
    match Record::read(&mut file).ok()? {
        (Record::Chunk(found, sums), _) if found == key => Some(sums),
        _ => None,
    }
}

impl Record {
    /// Appends the record, and returns its offset in `out`.
    fn put(&self, out: &mut Vec<u8>) -> u64 {
        let put_key =
            |out: &mut Vec<u8>, (file, last): Key| [file.number, file.born_ns, last].map(|it| out.put_u64_le(it));
        let start = out.len();
        out.put_u16_le(0);
        match self {
            Self::Header(Header { generation, root }) => {
                out.put_slice(&[0, FORMAT]);
                put_key(out, (*root, *generation));
            }
            Self::Chunk(key, sums) => {
                out.put_u8(1);
                put_key(out, *key);
                sums.iter().for_each(|sum| out.put_u32_le(*sum));
            }
            Self::Mark(keys) => {
                out.put_u8(2);
                put_key(out, *keys.start());
                put_key(out, *keys.end());
            }
            Self::Saved { is_complete } => out.put_slice(&[3, u8::from(*is_complete)]),
        }
        let len = (out.len() - start - 2) as u16;
        out[start..start + 2].copy_from_slice(&len.to_le_bytes());
        let crc = crc32c::crc32c(&out[start..]);
        out.put_u32_le(crc);
        start as u64
    }

    /// Returns the next record and its length.
    fn read(input: &mut impl Read) -> io::Result<(Self, u64)> {
        let mut len = [0; 2];
        input.read_exact(&mut len)?;
        let mut rest = vec![0; usize::from(u16::from_le_bytes(len)) + 4];
        input.read_exact(&mut rest)?;
        let (body, crc) = rest.split_at(rest.len() - 4);
        let is_intact = crc32c::crc32c_append(crc32c::crc32c(&len), body).to_le_bytes() == crc;
        let record = is_intact.then(|| Self::decode(body)).flatten().ok_or(io::ErrorKind::InvalidData)?;
        Ok((record, 2 + rest.len() as u64))
    }

    fn decode(mut body: &[u8]) -> Option<Self> {
        let key = |body: &mut &[u8]| {
            let file = Identity { number: body.try_get_u64_le().ok()?, born_ns: body.try_get_u64_le().ok()? };
            Some((file, body.try_get_u64_le().ok()?))
        };
        Some(match body.try_get_u8().ok()? {
            0 if body.try_get_u8().ok()? == FORMAT => {
                let (root, generation) = key(&mut body)?;
                Self::Header(Header { generation, root })
            }
            1 => Self::Chunk(key(&mut body)?, std::iter::from_fn(|| body.try_get_u32_le().ok()).collect()),
            2 => Self::Mark(key(&mut body)?..=key(&mut body)?),
            3 => Self::Saved { is_complete: body.try_get_u8().ok()? == 1 },
            _ => return None,
        })
    }
}
