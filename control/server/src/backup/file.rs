//! The format of backups.
//!
//! Without images a backup is a plain snapshot of the state (`dhow_store`, format 1). With images it is:
//!
//! ```text
//! backup = "DHOWIMG\n" | format u32 = 3 | 0 u32 | part… | 0 u32
//! part   = length of the name u32 | name | piece… | 0 u32 | crc32c u32 of the pieces
//! piece  = length u32 | bytes                               all little endian
//! ```
//!
//! The part `state` is a snapshot; each part `registry/…` is a file of the registry. Older versions detect from the
//! format number that they cannot read it.

use dhow_registry::Archive;
use dhow_store::Snapshot;
use std::fs::File;
use std::io::{self, Cursor, Read, Write};

const MAGIC: &[u8; 8] = b"DHOWIMG\n";

/// The format with parts; smaller numbers are snapshots.
const PARTS: u32 = 3;

/// The part that holds the state.
pub(crate) const STATE: &str = "state";

/// What the names of the registry's files begin with.
pub(crate) const REGISTRY: &str = "registry/";

const PIECE_BYTES: usize = 256 << 10;

/// A longer name is damage: names of repositories and tags are bounded far below.
const NAME_BYTES_MAX: u32 = 4096;

/// Writes a backup. Blocks.
pub(crate) fn write(out: &mut impl Write, snapshot: Snapshot, images: Option<&Archive>) -> io::Result<()> {
    let Some(images) = images.filter(|images| images.files().next().is_some()) else {
        snapshot.into_iter().try_for_each(|piece| out.write_all(&piece))?;
        return out.flush();
    };
    out.write_all(MAGIC)?;
    out.write_all(&PARTS.to_le_bytes())?;
    out.write_all(&0u32.to_le_bytes())?;
    let mut part = PartWriter::begin(out, STATE)?;
    for piece in snapshot {
        part.write(&piece)?;
    }
    part.end()?;
    let mut piece = vec![0; PIECE_BYTES];
    for (name, path) in images.files() {
        let (mut file, mut part) = (File::open(path)?, PartWriter::begin(out, &format!("{REGISTRY}{name}"))?);
        loop {
            match file.read(&mut piece)? {
                0 => break part.end()?,
                read => part.write(&piece[..read])?,
            }
        }
    }
    out.write_all(&0u32.to_le_bytes())?;
    out.flush()
}

struct PartWriter<'a, W> {
    out: &'a mut W,
    crc: u32,
}

impl<'a, W: Write> PartWriter<'a, W> {
    fn begin(out: &'a mut W, name: &str) -> io::Result<Self> {
        out.write_all(&(name.len() as u32).to_le_bytes())?;
        out.write_all(name.as_bytes())?;
        Ok(Self { out, crc: 0 })
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        // An empty piece would end the part.
        for piece in bytes.chunks(PIECE_BYTES) {
            self.crc = crc32c::crc32c_append(self.crc, piece);
            self.out.write_all(&(piece.len() as u32).to_le_bytes())?;
            self.out.write_all(piece)?;
        }
        Ok(())
    }

    fn end(self) -> io::Result<()> {
        self.out.write_all(&0u32.to_le_bytes())?;
        self.out.write_all(&self.crc.to_le_bytes())
    }
}

/// A backup that is being read.
pub(crate) enum Backup<R> {
    /// A snapshot alone, whole.
    Snapshot(io::Chain<Cursor<Vec<u8>>, R>),
    /// Parts, each to be read to its end.
    Parts(Parts<R>),
}

impl<R: Read> Backup<R> {
    /// Tells the format by the first bytes.
    pub(crate) fn open(mut input: R) -> io::Result<Self> {
        let mut head = Vec::with_capacity(16);
        input.by_ref().take(16).read_to_end(&mut head)?;
        let is_parts = head.starts_with(MAGIC) && head.get(8..12) == Some(&PARTS.to_le_bytes());
        Ok(if is_parts { Backup::Parts(Parts { input }) } else { Backup::Snapshot(Cursor::new(head).chain(input)) })
    }
}

pub(crate) struct Parts<R> {
    input: R,
}

impl<R: Read> Parts<R> {
    /// The next part's name and content; `None` at the end of the backup.
    pub(crate) fn next(&mut self) -> io::Result<Option<(String, Part<'_, R>)>> {
        let length = read_u32(&mut self.input)?;
        if length == 0 {
            return Ok(None);
        }
        if length > NAME_BYTES_MAX {
            return Err(damaged("a part name has an invalid length"));
        }
        let mut name = vec![0; length as usize];
        self.input.read_exact(&mut name).map_err(cut)?;
        let name = String::from_utf8(name).map_err(|_| damaged("a part name is not valid UTF-8"))?;
        Ok(Some((name, Part { input: &mut self.input, left: 0, crc: 0, ended: false })))
    }
}

/// The content of one part.
pub(crate) struct Part<'a, R> {
    input: &'a mut R,
    /// What is left of the present piece.
    left: usize,
    crc: u32,
    ended: bool,
}

impl<R: Read> Read for Part<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.ended || buffer.is_empty() {
            return Ok(0);
        }
        if self.left == 0 {
            self.left = read_u32(self.input)? as usize;
        }
        if self.left == 0 {
            if read_u32(self.input)? != self.crc {
                return Err(damaged("a part does not match its checksum"));
            }
            self.ended = true;
            return Ok(0);
        }
        let wanted = buffer.len().min(self.left);
        let read = self.input.read(&mut buffer[..wanted])?;
        if read == 0 {
            return Err(cut(io::ErrorKind::UnexpectedEof.into()));
        }
        self.left -= read;
        self.crc = crc32c::crc32c_append(self.crc, &buffer[..read]);
        Ok(read)
    }
}

fn read_u32(input: &mut impl Read) -> io::Result<u32> {
    let mut bytes = [0; 4];
    input.read_exact(&mut bytes).map_err(cut)?;
    Ok(u32::from_le_bytes(bytes))
}

fn cut(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => damaged("it is truncated"),
        _ => error,
    }
}

fn damaged(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the backup is damaged, use another copy: {why}"))
}
