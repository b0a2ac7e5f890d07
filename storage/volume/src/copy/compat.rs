//! Computes the manifest of a snapshot that an earlier release has stored without one.

use std::path::Path;

use rustix::fs::OFlags;

use super::checkpoint::{Head, encode};
use super::files::{BLOCK_BYTES, Content, Contents, checksum};
use super::source::{Block, Source};
use super::survey::{Walk, open_root, survey, unstable};
use super::{Limits, Position, Result};
use crate::Pace;

/// Returns the manifest for [`verify_dir`](super::verify_dir) of a directory that nothing writes to, and fails like
/// that function if a file cannot be read.
pub fn manifest_of(dir: &Path, pace: Pace<'_>) -> Result<Vec<u8>> {
    let root = open_root(dir)?;
    let tree = survey(&root, Limits::NONE, || Ok(pace(0).map(|()| Vec::new())?), &mut |_, _, error| Err(error))?;
    let mut source = Source::Scrubbed(dir, pace);
    let mut walk = Walk::new(&root, tree.root);
    let mut contents = Contents::new();
    let mut buffer = vec![0; BLOCK_BYTES as usize];
    while let Some(step) = walk.next() {
        let node = tree.node(step.file);
        walk.descend(&step, &node.entries);
        if !node.is_file() {
            continue;
        }
        let (file, metadata) = walk.open(&step, OFlags::RDONLY)?.ok_or_else(unstable)?;
        let mut content = Content { len: metadata.len(), ..Content::default() };
        let mut from = 0;
        while let Some(block) = content.next_block(&file, from, content.len) {
            let part = Block { file: &file, name: &step.name, start: block * BLOCK_BYTES, replaces: false };
            let len = source.read(part, &mut buffer)?;
            content.sums.extend(checksum(&buffer[..len]).map(|sum| (block, sum)));
            from = block + 1;
        }
        contents.insert(node.stored, content);
    }
    Ok(encode(Head { position: Some(Position::default()), ..Head::default() }, &tree, &contents))
}
