//! WASI `0.2.0-rc-2023-10-18`, which Spin 2.0 and the released spin-fileserver use.
//!
//! The engine links this candidate's interfaces to those of the release. A program that imports them gets its own copy of
//! the linker, in which the functions that have changed since then have their old names and types.

mod messages;

use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, Resource, ResourceType};
use wasmtime_wasi::clocks::WasiClocksView;
use wasmtime_wasi::filesystem::Descriptor;
use wasmtime_wasi::p2::DynPollable;
use wasmtime_wasi::p2::bindings::clocks::monotonic_clock::Host as _;
use wasmtime_wasi::p2::bindings::filesystem::types::{DescriptorFlags, HostDescriptor, OpenFlags, PathFlags};
use wasmtime_wasi_io::bindings::wasi::io::error::{Error, HostError};
use wasmtime_wasi_io::bindings::wasi::io::poll::{Host as _, HostPollable};

use crate::guest::Guest;

/// The end of such an import's name in compiled code.
const SUFFIX: &str = "@0.2.0+rc-2023-10-18";
/// The version that Wasmtime links.
const RELEASE: &str = "0.2.12";

type Store<'a> = StoreContextMut<'a, Guest>;

mod permissions {
    #![allow(dead_code, unreachable_pub, reason = "the macro generates a public type with all operations")]

    wasmtime::component::flags! {
        Modes {
            #[component(name = "readable")]
            const READABLE;
            #[component(name = "writable")]
            const WRITABLE;
            #[component(name = "executable")]
            const EXECUTABLE;
        }
    }
}

/// Returns the linker for a component with these imports, or `None` if none of them is of the candidate.
#[inline]
pub fn linker_for_candidate<'a>(
    linker: &Linker<Guest>,
    imports: impl Iterator<Item = &'a str>,
) -> wasmtime::Result<Option<Linker<Guest>>> {
    let mut own = None;
    for interface in imports.filter_map(|import| import.strip_suffix(SUFFIX)) {
        let linker = own.get_or_insert_with(|| linker.clone());
        restore(linker.allow_shadowing(true), interface)?;
    }
    Ok(own)
}

#[inline]
fn restore(linker: &mut Linker<Guest>, interface: &str) -> wasmtime::Result<()> {
    let mut l = linker.instance(&format!("{interface}@{RELEASE}"))?;
    match interface {
        "wasi:io/poll" => {
            l.func_wrap_async("poll-list", |mut store: Store<'_>, (list,): (Vec<Resource<DynPollable>>,)| {
                Box::new(async move { Ok((store.data_mut().table().poll(list).await?,)) })
            })?;
            l.func_wrap_async("poll-one", |mut store: Store<'_>, (one,): (Resource<DynPollable>,)| {
                Box::new(async move { store.data_mut().table().block(one).await })
            })
        }
        "wasi:io/streams" => {
            l.resource("error", ResourceType::host::<Error>(), |mut store, rep| {
                HostError::drop(store.data_mut().table(), Resource::new_own(rep))
            })?;
            l.func_wrap("[method]error.to-debug-string", |mut store: Store<'_>, (this,): (Resource<Error>,)| {
                Ok((store.data_mut().table().to_debug_string(this)?,))
            })
        }
        "wasi:clocks/monotonic-clock" => {
            l.func_wrap("subscribe", |mut store: Store<'_>, (when, is_absolute): (u64, bool)| {
                let mut clocks = store.data_mut().clocks();
                Ok((if is_absolute { clocks.subscribe_instant(when)? } else { clocks.subscribe_duration(when)? },))
            })
        }
        "wasi:filesystem/types" => {
            type Open = (Resource<Descriptor>, PathFlags, String, OpenFlags, DescriptorFlags, permissions::Modes);
            l.func_wrap_async("[method]descriptor.open-at", |mut store: Store<'_>, arguments: Open| {
                let (this, lookup, path, open, flags, _) = arguments;
                Box::new(async move {
                    Ok((match store.data_mut().guarded_files().open_at(this, lookup, path, open, flags).await {
                        Ok(opened) => Ok(opened),
                        Err(error) => Err(error.downcast()?),
                    },))
                })
            })
        }
        "wasi:http/types" => messages::link_types(&mut l),
        "wasi:http/outgoing-handler" => l.func_wrap("handle", messages::send),
        _ => Ok(()),
    }
}
