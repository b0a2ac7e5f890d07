//! Snapshots, clones and archives: a catch-up with an empty copy, which is then promoted.
//!
//! An archive is `dhowarch`, a format byte, and the frames from `Begin` to `Commit`. Each frame follows its length and
//! the CRC-32C of all frames so far, 4 bytes each.

use std::io::{self, Read, Write};
use std::path::Path;

use super::catch_up::send_differences;
use super::checkpoint::Checkpoint;
use super::codec::Reader;
use super::source::Source;
use super::tree::{Stored, Tree};
use super::{CopyError, FORMAT, FRAME_BYTES_MAX, Frame, Limits, Position, Replica, Result};
use crate::{Pace, Volume};

const MAGIC: &[u8; 8] = b"dhowarch";
const DAMAGED: CopyError = CopyError::Damaged("the volume's archive");

/// Makes the new directory `to` equal to a volume at one instant during the call, while guests go on writing. `to`
/// appears atomically and durably; `<to>.partial` is used meanwhile. Returns the manifest for [`verify_dir`].
pub fn snapshot(volume: &Volume, to: &Path, limits: Limits) -> Result<Vec<u8>> {
    build(to, limits, |replica| {
        let subscription = volume.subscribe()?;
        let from = Position { epoch: 0, seq: subscription.start() };
        let changes = &mut || subscription.take_all().map_err(io::Error::other);
        send_differences(Source::Snapshot(volume), Checkpoint::empty(), from, limits, changes, &mut |frame| {
            replica.append(&frame)
        })?;
        // A fenced primary may have been replaced.
        Ok(volume.check()?)
    })
}

/// Copies a directory that nothing writes to, as [`snapshot`] does.
pub fn clone_dir(from: &Path, to: &Path, limits: Limits) -> Result<Vec<u8>> {
    build(to, limits, |replica| send_all(from, limits, |frame| replica.append(&frame)))
}

/// Checks that a directory still has the files with which it was made.
pub fn verify_dir(dir: &Path, manifest: &[u8], pace: Pace<'_>) -> Result<()> {
    let base =
        Checkpoint::from_manifest(manifest, Limits::NONE).map_err(|_| CopyError::Damaged("its list of checksums"))?;
    let source = Source::Scrubbed(dir, pace);
    send_differences(source, base, Position::default(), Limits::NONE, &mut || Ok(Vec::new()), &mut |_| Ok(())).map(drop)
}

/// Writes the archive of a directory that nothing writes to.
pub fn write_archive(dir: &Path, out: impl Write, limits: Limits) -> Result<()> {
    let mut archive = ArchiveWriter::new(out)?;
    send_all(dir, limits, |frame| archive.write(&frame))?;
    Ok(archive.out.flush()?)
}

pub(super) struct ArchiveWriter<W> {
    pub(super) out: W,
    body: Vec<u8>,
    crc: u32,
}

impl<W: Write> ArchiveWriter<W> {
    pub(super) fn new(mut out: W) -> Result<Self> {
        out.write_all(MAGIC)?;
        out.write_all(&[FORMAT])?;
        Ok(Self { out, body: Vec::new(), crc: 0 })
    }

    pub(super) fn write(&mut self, frame: &Frame) -> Result<()> {
        self.body.clear();
        frame.encode(&mut self.body);
        self.crc = crc32c::crc32c_append(self.crc, &self.body);
        self.out.write_all([(self.body.len() as u32).to_le_bytes(), self.crc.to_le_bytes()].as_flattened())?;
        Ok(self.out.write_all(&self.body)?)
    }
}

/// Unpacks an untrusted archive into the new directory `to`, as [`snapshot`] does. Reads nothing past its end.
pub fn read_archive(mut input: impl Read, to: &Path, limits: Limits) -> Result<Vec<u8>> {
    build(to, limits, |replica| read_frames(&mut input, &mut |frame| replica.append(frame)))
}

/// Makes the checks of [`read_archive`] for a disk of any size, and writes nothing.
pub fn verify_archive(mut input: impl Read) -> Result<()> {
    let mut staged: Option<Tree> = None;
    read_frames(&mut input, &mut |frame| match (frame, &mut staged) {
        (Frame::Begin { root, mode }, staged) => {
            *staged = Some(Tree::new(*root, *mode, Stored(1)));
            Ok(())
        }
        (Frame::Fill { modified, change }, Some(tree)) => {
            tree.apply(change, *modified, Limits::new(u64::MAX)).map(drop)
        }
        (Frame::Commit { .. }, Some(_)) => Ok(()),
        _ => Err(CopyError::Refused("a frame is out of order")),
    })
}

fn read_frames(input: &mut dyn Read, accept: &mut dyn FnMut(&Frame) -> Result<()>) -> Result<()> {
    let mut read = |buffer: &mut [u8]| {
        input
            .read_exact(buffer)
            .map_err(|error| if error.kind() == io::ErrorKind::UnexpectedEof { DAMAGED } else { error.into() })
    };
    let mut start = [0; MAGIC.len() + 1];
    read(&mut start)?;
    Reader(start.strip_prefix(MAGIC).ok_or(CopyError::Refused("not an archive of a volume"))?).format()?;
    let mut header = [0; 8];
    let mut body = Vec::new();
    let mut crc = 0;
    loop {
        read(&mut header)?;
        let mut fields = Reader(&header);
        body.resize(Some(fields.u32()? as usize).filter(|len| *len <= FRAME_BYTES_MAX).ok_or(DAMAGED)?, 0);
        read(&mut body)?;
        crc = crc32c::crc32c_append(crc, &body);
        if crc != fields.u32()? {
            return Err(DAMAGED);
        }
        let frame = Frame::decode(&body)?;
        accept(&frame)?;
        if matches!(frame, Frame::Commit { .. }) {
            return Ok(());
        }
    }
}

fn send_all(dir: &Path, limits: Limits, mut send: impl FnMut(Frame) -> Result<()>) -> Result<()> {
    let source = Source::Plain(dir);
    send_differences(source, Checkpoint::empty(), Position::default(), limits, &mut || Ok(Vec::new()), &mut send)
        .map(drop)
}

fn build(to: &Path, limits: Limits, fill: impl FnOnce(&mut Replica) -> Result<()>) -> Result<Vec<u8>> {
    let partial = to.with_added_extension("partial");
    Replica::remove(&partial)?;
    if to.symlink_metadata().is_ok() {
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, format!("`{}` exists", to.display())).into());
    }
    let mut replica = Replica::open(&partial, limits)?;
    let built = fill(&mut replica).and_then(|()| replica.manifest()).and_then(|sums| replica.promote(to).map(|_| sums));
    if built.is_err() {
        // The first error is the one to report, and the next attempt removes what is left.
        let _removed = Replica::remove(&partial);
    }
    built
}
