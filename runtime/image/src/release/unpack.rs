//! Streams the binary out of a release archive. Paths in the archive are compared, and never written to.

use std::fs::{self, File, Permissions};
use std::io::{self, BufReader, Read, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use dhow_files::{Access, NewFile};
use lzma_rust2::XzReader;
use sha2::{Digest as _, Sha256};

use super::{Build, ReleaseError};
use crate::manifest::hex_of;
use crate::store::hex;

/// The limit for an unpacked archive. It leaves room for a debug build.
const UNPACKED_BYTES_MAX: u64 = 1 << 30;
/// The decoder's memory: a dictionary of 16 MiB, and its buffers.
const DECODER_KIB_MAX: u32 = 17 << 10;
const CHUNK_BYTES: u64 = 64 << 10;
/// The values of `e_machine` in an ELF header.
const ELF_MACHINES: [(&str, u16); 2] = [("x86_64", 62), ("aarch64", 183)];

/// Writes the archive's binary to `to`, and returns its SHA-256 in hex.
pub(super) fn install(archive: &Path, build: &Build, to: &Path) -> Result<String, ReleaseError> {
    let file = BufReader::new(File::open(archive).map_err(ReleaseError::io_at(archive))?);
    let mut tar = tar::Archive::new(XzReader::new_mem_limit(file, true, DECODER_KIB_MAX).take(UNPACKED_BYTES_MAX));
    let wanted = format!("{}/dhow", build.folder());
    // Raw entries, because the reader would hold an extended header of any size in memory.
    for entry in tar.entries().map_err(|error| damaged(build, &error))?.raw(true) {
        let mut entry = entry.map_err(|error| damaged(build, &error))?;
        if !entry.header().entry_type().is_file() || *entry.path_bytes() != *wanted.as_bytes() {
            continue;
        }
        let size = entry.size();
        if size > UNPACKED_BYTES_MAX {
            let why = format!("its binary is {size} bytes; the limit is {UNPACKED_BYTES_MAX}");
            return Err(ReleaseError::invalid(build.archive(), why));
        }
        return write(&mut entry, size, build, to);
    }
    Err(ReleaseError::invalid(build.archive(), format!("it has no file `{wanted}`")))
}

fn write(binary: &mut dyn Read, size: u64, build: &Build, to: &Path) -> Result<String, ReleaseError> {
    let failed = ReleaseError::io_at(to);
    to.parent().map_or(Ok(()), fs::create_dir_all).map_err(&failed)?;
    let mut file = NewFile::create(to, Access::Public).map_err(&failed)?;
    let mut hash = Sha256::new();
    let mut buffer = vec![0; CHUNK_BYTES as usize];
    for offset in (0..size).step_by(buffer.len()) {
        let chunk = &mut buffer[..CHUNK_BYTES.min(size - offset) as usize];
        binary.read_exact(chunk).map_err(|error| damaged(build, &error))?;
        if offset == 0 {
            check_architecture(chunk, build)?;
        }
        hash.update(&*chunk);
        file.write_all(chunk).map_err(&failed)?;
    }
    file.try_clone().and_then(|file| file.set_permissions(Permissions::from_mode(0o755))).map_err(&failed)?;
    file.commit().map_err(&failed)?;
    Ok(hex(&hex_of(&hash.finalize())).to_owned())
}

/// Rejects an ELF file for another machine, which an emulator might otherwise run.
fn check_architecture(start: &[u8], build: &Build) -> Result<(), ReleaseError> {
    let Some(&[0x7f, b'E', b'L', b'F', .., low, high]) = start.get(..20) else { return Ok(()) };
    let machine = u16::from_le_bytes([low, high]);
    if ELF_MACHINES.iter().any(|&(name, expected)| name == build.architecture && expected != machine) {
        return Err(ReleaseError::WrongArchitecture { archive: build.archive(), machine });
    }
    Ok(())
}

fn damaged(build: &Build, error: &io::Error) -> ReleaseError {
    let why = match error.kind() {
        io::ErrorKind::OutOfMemory => "its xz dictionary exceeds 16 MiB; compress it with `xz -7` or lower".to_owned(),
        _ => format!("unpacking it failed: {error}"),
    };
    ReleaseError::invalid(build.archive(), why)
}
