//! The format of backups.
//!
//! Without images a backup is a plain snapshot of the state (`dhow_store`, format 1). With images it is:
//!
//! ```text
//! backup = "DHOWIMG\n" | format u32 = 3 | crc32c u32 of the names | part… | 0 u32
//! part   = length of the name u32 | name | piece… | 0 u32 | crc32c u32 of the pieces
//! piece  = length u32 | bytes                               all little endian
//! ```
//!
//! The part `state` is a snapshot; each part `registry/…` is a file of the registry. A backup with volumes has format 5
//! and ends with a part `volumes/VOLUME/NAMESPACE/CLAIM` for each, which is an archive of `dhow_volume`. A volume that
//! could not be read has a part `skipped/VOLUME/NAMESPACE/CLAIM` instead, with the reason in UTF-8. If it failed midway,
//! that part directly follows the unfinished archive, which no node accepts. Older versions detect from the format number
//! that they cannot read it.
//!
//! The last entry of a volume counts, in every release. So a skipped volume can be followed by its archive from the backup
//! that this one has replaced; the reason then begins with `kept from TIME: `. A late copy has format 5, one volume
//! and no state.
//!
//! A complete archive with damaged files is followed by a `skipped/` part that lists them ([`DamagedFiles`]). Releases
//! up to 0.6 thus never take it for a good copy.
//!
//! The checksum of the names ([`Names`]) is zero in backups of 0.4 and earlier, whose readers ignore it.

mod damaged;
pub(crate) mod index;
mod skip;

pub use damaged::DamagedFiles;
pub(super) use skip::Skip;

use bytes::Bytes;
use dhow_registry::Archive;
use dhow_store::Snapshot;
use dhow_types::Time;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::fs::File;
use std::io::{self, Cursor, Read, Write};
use tracing::warn;

const MAGIC: &[u8; 8] = b"DHOWIMG\n";

/// The format with parts; smaller numbers are snapshots.
const PARTS: u32 = 3;

/// The same with volumes.
const WITH_VOLUMES: u32 = 5;

/// The part that holds the state.
pub(crate) const STATE: &str = "state";

/// What the names of the registry's files begin with.
pub(crate) const REGISTRY: &str = "registry/";

/// The prefix of the names of volumes.
const VOLUMES: &str = "volumes/";

/// The prefix of the names of volumes that the backup lacks.
const SKIPPED: &str = "skipped/";

/// The start of the reason of a skipped volume whose earlier archive follows. Part of the format.
const KEPT: &str = "kept from ";

/// A longer reason for a skipped volume is cut off when it is read.
const REASON_BYTES_MAX: u64 = 4096;

const PIECE_BYTES: usize = 256 << 10;

/// A longer name is damage: names of repositories and tags are bounded far below.
const NAME_BYTES_MAX: u32 = 4096;

/// The pieces of a volume's archive. An error ends them, and is the content of the `skipped/` part that follows.
pub(super) type Pieces = Box<dyn Iterator<Item = Result<Bytes, Skip>> + Send>;

/// The volumes to write to a backup.
#[derive(Default)]
pub(crate) struct Volumes {
    pub(super) archives: Vec<(VolumeName, Pieces)>,
    /// Whether a volume that fails or has damaged files is recorded as such. Otherwise it fails the backup.
    pub(super) may_skip: bool,
}

/// Identifies a volume in a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeName {
    /// The PersistentVolume.
    pub volume: String,
    /// The namespace of its claim; empty if it had none.
    pub namespace: String,
    /// The name of its claim; empty if it had none.
    pub claim: String,
}

impl VolumeName {
    /// Returns `None` for a part that has another prefix.
    fn of_part(name: &str, prefix: &str) -> Option<Self> {
        let mut names = name.strip_prefix(prefix)?.splitn(3, '/').map(str::to_owned);
        Some(Self { volume: names.next()?, namespace: names.next()?, claim: names.next()? })
    }

    fn part(&self, prefix: &str) -> String {
        format!("{prefix}{}/{}/{}", self.volume, self.namespace, self.claim)
    }
}

impl fmt::Display for VolumeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.claim.as_str() {
            "" => write!(f, "volume {}", self.volume),
            claim => write!(f, "claim {}/{claim}", self.namespace),
        }
    }
}

/// Writes a backup. Blocks.
pub(crate) fn write(
    out: &mut impl Write,
    snapshot: Snapshot,
    images: Option<&Archive>,
    volumes: Volumes,
) -> io::Result<()> {
    let images = || images.into_iter().flat_map(Archive::files).map(|(name, path)| (format!("{REGISTRY}{name}"), path));
    if images().next().is_none() && volumes.archives.is_empty() {
        snapshot.into_iter().try_for_each(|piece| out.write_all(&piece))?;
        return out.flush();
    }
    let mut names = Names::default();
    names.add(STATE);
    images().for_each(|(name, _)| names.add(&name));
    volumes.archives.iter().for_each(|(name, _)| names.add(&name.part(VOLUMES)));
    write_header(out, if volumes.archives.is_empty() { PARTS } else { WITH_VOLUMES }, names.crc)?;
    let mut part = PartWriter::begin(out, STATE)?;
    for piece in snapshot {
        part.write(&piece)?;
    }
    part.end()?;
    for (name, path) in images() {
        write_part(out, &name, &mut File::open(path)?)?;
    }
    for (name, pieces) in volumes.archives {
        let Some(why) = write_volume(out, &name, pieces)? else { continue };
        if !volumes.may_skip && why != Skip::Deleted {
            return Err(io::Error::other(format!("{name}: {why}")));
        }
        let why = why.to_string();
        warn!(volume = %name, why, "a backup has no intact copy of a volume");
        write_part(out, &name.part(SKIPPED), &mut why.as_bytes())?;
    }
    write_end(out)
}

/// Writes a late copy, or fails before its end. Blocks.
pub(super) fn write_late(out: &mut impl Write, name: &VolumeName, pieces: Pieces) -> io::Result<()> {
    let mut names = Names::default();
    names.add(&name.part(VOLUMES));
    write_header(out, WITH_VOLUMES, names.crc)?;
    match write_volume(out, name, pieces)? {
        Some(Skip::Damaged(files)) => write_part(out, &name.part(SKIPPED), &mut files.to_entry().as_bytes())?,
        Some(why) => return Err(io::Error::other(why.to_string())),
        None => {}
    }
    write_end(out)
}

fn write_header(out: &mut impl Write, format: u32, names_crc: u32) -> io::Result<()> {
    out.write_all(&[&MAGIC[..], &format.to_le_bytes(), &names_crc.to_le_bytes()].concat())
}

fn write_part(out: &mut impl Write, name: &str, content: &mut dyn Read) -> io::Result<()> {
    let mut part = PartWriter::begin(out, name)?;
    let mut piece = Vec::new();
    while Read::take(&mut *content, PIECE_BYTES as u64).read_to_end(&mut piece)? > 0 {
        part.write(&piece)?;
        piece.clear();
    }
    part.end()
}

fn write_end(out: &mut impl Write) -> io::Result<()> {
    out.write_all(&0u32.to_le_bytes())?;
    out.flush()
}

/// Writes as much of an archive as there is. Returns the reason if that is not all.
fn write_volume(out: &mut impl Write, name: &VolumeName, pieces: Pieces) -> io::Result<Option<Skip>> {
    let mut pieces = pieces.peekable();
    if let Some(Err(why)) = pieces.peek() {
        return Ok(Some(why.clone()));
    }
    let mut part = PartWriter::begin(out, &name.part(VOLUMES))?;
    for piece in pieces {
        match piece {
            Ok(piece) => part.write(&piece)?,
            Err(why) => return part.end().map(|()| Some(why)),
        }
    }
    part.end().map(|()| None)
}

/// The checksum of all parts' names. A volume counts once, whether or not it is skipped, so the writer knows it in advance.
#[derive(Default)]
struct Names {
    crc: u32,
    last: String,
}

impl Names {
    fn add(&mut self, name: &str) {
        let name = name.strip_prefix(SKIPPED).map_or_else(|| name.to_owned(), |volume| format!("{VOLUMES}{volume}"));
        if name != self.last {
            self.crc = crc32c::crc32c_append(self.crc, name.as_bytes());
            self.last = name;
        }
    }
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
    /// Named parts.
    Parts(Parts<R>),
}

impl<R: Read> Backup<R> {
    /// Tells the format by the first bytes.
    pub(crate) fn open(mut input: R) -> io::Result<Self> {
        let mut head = Vec::with_capacity(16);
        input.by_ref().take(16).read_to_end(&mut head)?;
        match head.strip_prefix(MAGIC).and_then(|rest| rest.first_chunk().copied()).map(u32::from_le_bytes) {
            Some(format @ (PARTS | WITH_VOLUMES)) => {
                let names_crc = read_u32(&mut &head[MAGIC.len() + 4..])?;
                Ok(Backup::Parts(Parts { has_volumes: format == WITH_VOLUMES, names_crc, ..Parts::at(input) }))
            }
            Some(format) if format > WITH_VOLUMES => Err(io::Error::other(format!(
                "the backup has format {format}, but this version reads {WITH_VOLUMES}: run a newer dhow"
            ))),
            _ => Ok(Backup::Snapshot(Cursor::new(head).chain(input))),
        }
    }
}

/// Reads the volumes of a backup. Blocks.
pub struct VolumeReader<R>(Parts<R>);

impl<R: Read> VolumeReader<R> {
    /// Returns `None` if the backup has no volumes.
    pub fn open(input: R) -> io::Result<Option<Self>> {
        Ok(match Backup::open(input)? {
            Backup::Parts(parts) if parts.has_volumes => Some(Self(parts)),
            _ => None,
        })
    }

    /// Returns true after a damaged part, if the parts after it can still be read.
    pub fn can_go_on(&self) -> bool {
        self.0.can_go_on()
    }

    /// Returns the next entry. If it has the name of the one before, it replaces that one, unless it lists its damage.
    pub fn next_volume(&mut self) -> io::Result<Option<(VolumeName, VolumePart<impl Read>)>> {
        while let Some((name, part)) = self.0.next()? {
            if [VOLUMES, SKIPPED].iter().any(|prefix| VolumeName::of_part(&name, prefix).is_some()) {
                return VolumePart::of(&name, &mut self.0.part).map(Some);
            } else if name != STATE && !name.starts_with(REGISTRY) {
                io::copy(part, &mut io::sink())?;
                part.state = State::Mismatch;
                return Err(damaged("a part has an unknown name"));
            }
        }
        Ok(None)
    }
}

/// The entry of a volume in a backup.
pub enum VolumePart<R> {
    /// Its data. The last read fails if that is damaged.
    Archive(R),
    /// The archive in the entry before is complete, but these files in it are damaged.
    Damaged(DamagedFiles),
    /// The reason why the backup lacks its data.
    Skipped(String),
    /// It was skipped for this reason. The next entry has its data from a backup that was written at this time.
    Kept(Time, String),
    /// The backup lacks its data because its user had deleted it.
    Deleted,
}

impl<R: Read> VolumePart<R> {
    /// Interprets a part that is neither the state nor a file of the registry.
    pub(super) fn of(name: &str, content: R) -> io::Result<(VolumeName, Self)> {
        if let Some(name) = VolumeName::of_part(name, VOLUMES) {
            return Ok((name, Self::Archive(content)));
        }
        // A new kind of part would have a new format number.
        let name = VolumeName::of_part(name, SKIPPED).ok_or_else(|| damaged("a part has an unknown name"))?;
        let entry = read_reason(content)?;
        if let Some((time, why)) = entry.strip_prefix(KEPT).and_then(|rest| rest.split_once(": "))
            && let Ok(time) = Time::parse(time)
        {
            return Ok((name, Self::Kept(time, why.to_owned())));
        }
        let part = match Skip::from_entry(&entry) {
            Skip::Damaged(files) => Self::Damaged(files),
            Skip::Deleted => Self::Deleted,
            Skip::CommitsWithheld | Skip::DamageWithheld | Skip::Failed(_) => Self::Skipped(entry),
        };
        Ok((name, part))
    }
}

pub(crate) struct Parts<R> {
    part: Part<R>,
    has_volumes: bool,
    /// The checksum in the header.
    names_crc: u32,
    names: Names,
}

impl<R: Read> Parts<R> {
    /// Reads from the start of a part.
    fn at(input: R) -> Self {
        let part = Part { input, left: 0, crc: 0, state: State::Ended };
        Self { part, has_volumes: false, names_crc: 0, names: Names::default() }
    }

    /// The next part's name and content; `None` at the end of the backup. Verifies the rest of the previous part.
    pub(crate) fn next(&mut self) -> io::Result<Option<(String, &mut Part<R>)>> {
        let part = &mut self.part;
        // A mismatch is reported once.
        if part.state != State::Mismatch {
            io::copy(part, &mut io::sink())?;
        }
        part.state = State::Ended;
        let length = read_u32(&mut part.input)?;
        if length == 0 {
            // A zeroed sector looks like the end marker.
            return match io::copy(&mut part.input.by_ref().take(1), &mut io::sink())? {
                0 if self.names_crc == 0 || self.names_crc == self.names.crc => Ok(None),
                0 => {
                    part.state = State::Misnamed;
                    Err(damaged("the name of an image or a volume does not match the checksum"))
                }
                _ => Err(damaged("data follows its end marker")),
            };
        }
        if length > NAME_BYTES_MAX {
            return Err(damaged("a part name has an invalid length"));
        }
        let mut name = vec![0; length as usize];
        part.input.read_exact(&mut name).map_err(cut)?;
        let name = String::from_utf8(name).map_err(|_| damaged("a part name is not valid UTF-8"))?;
        self.names.add(&name);
        (part.crc, part.state) = (0, State::Open);
        Ok(Some((name, part)))
    }

    pub(crate) fn can_go_on(&self) -> bool {
        self.part.state == State::Mismatch
    }

    /// Describes what the last error has cost. `last` is the name of the last part that was found.
    pub(crate) fn lost(&self, last: &str) -> String {
        match self.part.state {
            State::Mismatch => format!("`{last}`"),
            State::Misnamed => "one of its parts".to_owned(),
            State::Open | State::Ended => format!("everything after `{last}`"),
        }
    }
}

/// The content of one part.
pub(crate) struct Part<R> {
    input: R,
    /// What is left of the present piece.
    left: usize,
    crc: u32,
    state: State,
}

#[derive(Clone, Copy, PartialEq)]
enum State {
    Open,
    Ended,
    /// It has ended with a wrong checksum.
    Mismatch,
    /// The backup has ended, and its names have a wrong checksum.
    Misnamed,
}

impl<R: Read> Read for Part<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.state == State::Open && self.left == 0 && !buffer.is_empty() {
            self.left = read_u32(&mut self.input)? as usize;
            if self.left == 0 {
                self.state = if read_u32(&mut self.input)? == self.crc { State::Ended } else { State::Mismatch };
            }
        }
        match self.state {
            State::Mismatch => return Err(damaged("a part does not match its checksum")),
            State::Open if !buffer.is_empty() => {}
            _ => return Ok(0),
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

fn read_reason(content: impl Read) -> io::Result<String> {
    let mut why = Vec::new();
    content.take(REASON_BYTES_MAX).read_to_end(&mut why)?;
    Ok(String::from_utf8_lossy(&why).into_owned())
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
