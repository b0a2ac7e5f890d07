//! WASI preview 1 for core modules.
//!
//! `wasmtime-wasi` supplies the ABI: the types and the decoding of arguments. Its implementation is not used, because it
//! accesses files directly. Every file operation here goes through [`FilesystemView`](crate::files::view), so that
//! modules and components have the same mounts, quotas, timeouts and accounting.
//!
//! All state is on the host. A module's memory is accessed only where a call points, which runtimes that manage all of
//! their memory (Go, AssemblyScript) depend on.

mod descriptors;
mod directory;
mod functions;
mod metadata;
mod poll;
mod transfer;

use wasmtime::Linker;
use wasmtime_wasi::p1::{types, wasi_snapshot_preview1};
use wiggle::{GuestMemory, GuestPtr};

use crate::guest::Guest;

/// The longest path, as on Linux. A longer one fails with `ENAMETOOLONG` before it is copied.
const PATH_BYTES_MAX: u32 = 4096;

/// The error is an errno for the guest, or a trap.
type Result<T> = std::result::Result<T, types::Error>;

/// Links all functions of `wasi_snapshot_preview1`.
pub fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    wasi_snapshot_preview1::add_to_linker(linker, |guest| guest)
}

fn read_path(memory: &GuestMemory<'_>, path: GuestPtr<str>) -> Result<String> {
    if path.len() > PATH_BYTES_MAX {
        return Err(types::Errno::Nametoolong.into());
    }
    Ok(memory.as_cow_str(path)?.into_owned())
}

/// Copies as much of `bytes` as fits into the guest's buffer, and returns how much that was.
fn write_truncated(memory: &mut GuestMemory<'_>, buffer: GuestPtr<[u8]>, bytes: &[u8]) -> Result<u32> {
    let len = u32::try_from(bytes.len()).unwrap_or(u32::MAX).min(buffer.len());
    memory.copy_from_slice(&bytes[..len as usize], buffer.as_ptr().as_array(len))?;
    Ok(len)
}
