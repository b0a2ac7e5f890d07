//! Links the calls that a server makes for every request.
//!
//! Wasmtime's glue looks up the module's memory by name in each call, and is compiled for size.

use wasmtime::{Caller, Extern, Linker, bail};
use wasmtime_wasi::p1::wasi_snapshot_preview1 as abi;
use wiggle::GuestMemory;

use super::sockets::MODULE;
use crate::guest::Guest;

/// Replaces the functions that `wasmtime-wasi` has linked.
#[inline(never)]
pub(super) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    linker.allow_shadowing(true);
    linker.func_wrap(
        MODULE,
        "clock_time_get",
        |mut caller: Caller<'_, Guest>, id: i32, precision: i64, out: i32| {
            let (mut memory, guest) = split(&mut caller)?;
            abi::clock_time_get(guest, &mut memory, id, precision, out)
        },
    )?;
    macro_rules! link {
        ($($name:ident),*) => {$(
            linker.func_wrap_async(MODULE, stringify!($name), |mut caller, (a, b, c, d): (i32, i32, i32, i32)| {
                Box::new(async move {
                    let (mut memory, guest) = split(&mut caller)?;
                    abi::$name(guest, &mut memory, a, b, c, d).await
                })
            })?;
        )*};
    }
    link!(fd_read, fd_write, poll_oneoff);
    linker.allow_shadowing(false);
    Ok(())
}

/// Returns the memory and the state of the calling module, which is the only one in its Store.
fn split<'a>(caller: &'a mut Caller<'_, Guest>) -> wasmtime::Result<(GuestMemory<'a>, &'a mut Guest)> {
    let known = caller.data().descriptors.memory;
    let Some(memory) = known.or_else(|| caller.get_export("memory").and_then(Extern::into_memory)) else {
        bail!("the module does not export its memory");
    };
    let (bytes, guest) = memory.data_and_store_mut(caller);
    guest.descriptors.memory = Some(memory);
    Ok((GuestMemory::Unshared(bytes), guest))
}
