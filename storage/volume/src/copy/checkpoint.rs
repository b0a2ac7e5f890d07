//! The encoding of a copy's tree and checksums. It is both the file `checkpoint` and the manifest that a primary gets.

use std::collections::BTreeSet;
use std::time::UNIX_EPOCH;

use bytes::BufMut as _;

use super::codec::{Reader, put_entry, put_kind, put_time};
use super::files::{Content, Contents};
use super::pages::Pages;
use super::tree::{Stored, Tree};
use super::{CopyError, FORMAT, Limits, Position, Result, check_limit};
use crate::{Change, FileId, Kind};

/// Maximum size of a manifest, enough for about 600 GiB of data. A larger volume cannot catch up from its old state.
pub const MANIFEST_BYTES_MAX: usize = 256 << 20;

const MAGIC: &[u8; 8] = b"dhowcopy";

/// The fields of a checkpoint that relate it to the log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Head {
    /// `None` until the first catch-up is complete.
    pub(super) position: Option<Position>,
    pub(super) salt: u64,
    /// Length of the log that was durable before the checkpoint, and is not applied to the files.
    pub(super) log_bytes: u64,
}

pub(super) struct Checkpoint {
    pub(super) head: Head,
    pub(super) tree: Tree,
    pub(super) contents: Contents,
}

impl Checkpoint {
    pub(super) fn empty() -> Self {
        Self { head: Head::default(), tree: Tree::new(FileId(0), 0, Stored(1)), contents: Contents::new() }
    }

    /// Decodes a copy's manifest.
    pub(super) fn from_manifest(manifest: &[u8], limits: Limits) -> Result<Self> {
        check_limit(manifest.len() as u64, MANIFEST_BYTES_MAX as u64, "bytes in a manifest")?;
        Self::decode(manifest, limits)
    }

    /// Rebuilds the tree by the same checked changes as frames do, so the input needs no trust.
    pub(super) fn decode(bytes: &[u8], limits: Limits) -> Result<Self> {
        let (body, crc) = bytes.split_last_chunk().ok_or(CopyError::Refused("it ends early"))?;
        let mut input = Reader(body.strip_prefix(MAGIC).ok_or(CopyError::Refused("not a manifest"))?);
        input.format()?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
            return Err(CopyError::Refused("wrong checksum"));
        }
        let complete = input.u8()? != 0;
        let position = Position { epoch: input.u64()?, seq: input.u64()? };
        let head = Head { position: complete.then_some(position), salt: input.u64()?, log_bytes: input.u64()? };
        let next_stored = Stored(input.u64()?);
        let mut tree = Tree::new(input.file()?, input.u32()?, Stored(1));
        let mut times = vec![(tree.root, input.time()?)];
        let mut contents = Contents::new();
        while !input.0.is_empty() {
            let entry = input.entry()?;
            let file = input.file()?;
            if tree.get(file).is_some() {
                tree.apply(&Change::Link { entry, file }, UNIX_EPOCH, limits)?;
                continue;
            }
            let kind = input.kind()?;
            let mode = input.u32()?;
            times.push((file, input.time()?));
            let is_file = kind == Kind::File;
            tree.apply(&Change::Create { entry, file, kind, mode }, UNIX_EPOCH, limits)?;
            if is_file {
                let stored = Stored(input.u64()?);
                tree.assign(file, stored, Pages::hole(input.u64()?))?;
                contents.insert(stored, read_content(&mut input)?);
            }
        }
        times.into_iter().for_each(|(file, modified)| tree.touch(file, modified));
        tree.next_stored = next_stored;
        Ok(Self { head, tree, contents })
    }
}

pub(super) fn encode(head: Head, tree: &Tree, contents: &Contents) -> Vec<u8> {
    let mut out = MAGIC.to_vec();
    let Position { epoch, seq } = head.position.unwrap_or_default();
    let root = tree.node(tree.root);
    out.put_slice(&[FORMAT, head.position.is_some().into()]);
    for number in [epoch, seq, head.salt, head.log_bytes, tree.next_stored.0, tree.root.0] {
        out.put_u64_le(number);
    }
    out.put_u32_le(root.mode);
    put_time(&mut out, root.modified);
    let mut seen = BTreeSet::new();
    for (dir, name, file) in tree.walk() {
        put_entry(&mut out, dir, name);
        out.put_u64_le(file.0);
        if !seen.insert(file) {
            continue;
        }
        let node = tree.node(file);
        put_kind(&mut out, &node.kind);
        out.put_u32_le(node.mode);
        put_time(&mut out, node.modified);
        if node.is_file() {
            out.put_u64_le(node.stored.0);
            out.put_u64_le(node.pages.len());
            put_content(&mut out, contents.get(&node.stored).unwrap_or(&Content::default()));
        }
    }
    let crc = crc32c::crc32c(&out);
    out.put_u32_le(crc);
    out
}

fn put_content(out: &mut Vec<u8>, content: &Content) {
    out.put_u64_le(content.len);
    out.put_u64_le(content.sums.len() as u64);
    for (block, sum) in &content.sums {
        out.put_u64_le(*block);
        out.put_u128_le(*sum);
    }
}

fn read_content(input: &mut Reader<'_>) -> Result<Content> {
    let mut content = Content { len: input.u64()?, ..Content::default() };
    for _ in 0..input.u64()? {
        content.sums.insert(input.u64()?, u128::from_le_bytes(input.array()?));
    }
    Ok(content)
}
