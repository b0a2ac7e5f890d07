//! WASI preview 1 for core modules.
//!
//! `wasmtime-wasi` supplies the ABI: the types and the decoding of arguments. Its implementation is not used, because it
//! accesses files directly. Every file operation here goes through [`FilesystemView`](crate::files::view), so that
//! modules and components have the same mounts, quotas, timeouts and accounting.
//!
//! All state is on the host. A module's memory is accessed only where a call points, which runtimes that manage all of
//! their memory (Go, AssemblyScript) depend on.

mod addresses;
mod descriptors;
mod directory;
mod frequent;
mod functions;
mod metadata;
mod poll;
mod replies;
mod serial;
mod sockets;
mod transfer;

use wasmtime::{Linker, Module};
use wasmtime_wasi::p1::{types, wasi_snapshot_preview1};
use wiggle::{GuestMemory, GuestPtr};

use crate::guest::Guest;

pub use replies::{DHOW_MODULE, module_bytes};

/// The longest path, as on Linux. A longer one fails with `ENAMETOOLONG` before it is copied.
const PATH_BYTES_MAX: u32 = 4096;

/// The error is an errno for the guest, or a trap.
type Result<T> = std::result::Result<T, types::Error>;

/// Links all functions of `wasi_snapshot_preview1`, and the extensions for this module.
#[inline]
pub fn add_to_linker(linker: &mut Linker<Guest>, module: &Module) -> wasmtime::Result<()> {
    wasi_snapshot_preview1::add_to_linker(linker, |guest| guest)?;
    if module.get_export("memory").is_some_and(|export| export.memory().is_some_and(|memory| !memory.is_shared())) {
        frequent::add_to_linker(linker)?;
    }
    sockets::add_to_linker(linker, module)?;
    replies::add_to_linker(linker)
}

/// Whether [`add_to_linker`] links a function beyond the standard ones.
pub fn is_p1_extension(module: &str, function: &str) -> bool {
    match module {
        sockets::MODULE => sockets::FUNCTIONS.iter().any(|(name, _)| *name == function),
        DHOW_MODULE => [replies::STOP_NOTICE, replies::CA_BUNDLE, replies::LOOKUP].contains(&function),
        _ => false,
    }
}

/// Whether a module expects to be notified before it is terminated.
pub fn imports_stop_notice(module: &Module) -> bool {
    module.imports().any(|import| (import.module(), import.name()) == (DHOW_MODULE, replies::STOP_NOTICE))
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
