//! Tar archives of files in memory.

use anyhow::Context as _;
use libdeflater::{CompressionLvl, Compressor};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::io::{Seek as _, Write as _};
use std::path::Path;
use std::process::Command;

/// Packs a little better than `gzip -9` in a third of its time. The highest, 12, saves 2 % more for three times the time.
const LEVEL: i32 = 9;

/// How hard to compress.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effort {
    Fast,
    Best,
}

/// A file or directory of an archive.
pub(super) struct Entry {
    path: String,
    mode: u32,
    owner: u64,
    bytes: Vec<u8>,
}

impl Entry {
    pub(super) fn file(path: impl Into<String>, bytes: Vec<u8>) -> Self {
        Self { path: path.into(), mode: 0o644, owner: 0, bytes }
    }

    pub(super) fn program(path: impl Into<String>, bytes: Vec<u8>) -> Self {
        Self { path: path.into(), mode: 0o755, owner: 0, bytes }
    }

    pub(super) fn directory(path: &str, mode: u32, owner: u64) -> Self {
        Self { path: format!("{path}/"), mode, owner, bytes: Vec::new() }
    }
}

/// An archive with these files and the directories above them.
pub(super) fn tar(entries: &[Entry]) -> anyhow::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    let mut made = BTreeSet::new();
    for entry in entries {
        let mut above: Vec<&Path> = Path::new(&entry.path).ancestors().skip(1).collect();
        above.reverse();
        for dir in above.into_iter().filter(|dir| !dir.as_os_str().is_empty() && *dir != Path::new(".")) {
            if made.insert(dir) {
                add(&mut archive, &Entry::directory(&dir.to_string_lossy(), 0o755, 0))?;
            }
        }
        add(&mut archive, entry)?;
    }
    archive.into_inner().context("completing an archive")
}

fn add(archive: &mut tar::Builder<Vec<u8>>, Entry { path, mode, owner, bytes }: &Entry) -> anyhow::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(if path.ends_with('/') { tar::EntryType::Directory } else { tar::EntryType::Regular });
    header.set_mode(*mode);
    header.set_size(bytes.len() as u64);
    header.set_mtime(0);
    header.set_uid(*owner);
    header.set_gid(*owner);
    archive.append_data(&mut header, path, &bytes[..]).with_context(|| format!("packing `{path}`"))
}

pub(super) fn gzip(bytes: &[u8], effort: Effort) -> anyhow::Result<Vec<u8>> {
    let level = CompressionLvl::new(if effort == Effort::Fast { 1 } else { LEVEL }).expect("libdeflate has this level");
    let mut compressor = Compressor::new(level);
    let mut packed = vec![0; compressor.gzip_compress_bound(bytes.len())];
    let length = compressor.gzip_compress(bytes, &mut packed).context("compressing")?;
    packed.truncate(length);
    Ok(packed)
}

/// Compresses with a dictionary that small devices have memory for. There is no branch filter: BusyBox reads none, and
/// the one for AArch64 needs xz 5.4.
pub(super) fn xz(bytes: &[u8], effort: Effort) -> anyhow::Result<Vec<u8>> {
    let mut input = tempfile::tempfile()?;
    input.write_all(bytes).and_then(|()| input.rewind()).context("writing a temporary file")?;
    let filter = if effort == Effort::Fast { "--lzma2=preset=0" } else { "--lzma2=preset=7,dict=16MiB" };
    let mut command = Command::new("xz");
    command.env_remove("XZ_OPT").env_remove("XZ_DEFAULTS").args(["--threads=1", "--check=crc32", filter]);
    crate::docs::output(command.stdin(input)).context("compressing with `xz` (Debian's package xz-utils)")
}

pub(crate) fn digest(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}
