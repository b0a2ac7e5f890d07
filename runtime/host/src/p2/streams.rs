//! `wasi:io/streams`: Wasmtime's implementation, with a faster `write`.
//!
//! Wasmtime copies a `list<u8>` argument out of the guest one byte at a time, which is most of what a bulk writer costs
//! its thread.

use wasmtime::StoreContextMut;
use wasmtime::component::{HasData, Linker, Resource, ResourceTable, WasmList};
use wasmtime_wasi::WasiView;
use wasmtime_wasi_io::bindings::wasi::io::streams::{
    self, Host, HostInputStream, HostOutputStream, InputStream, OutputStream, Pollable, StreamError,
};

use crate::guest::Guest;

/// The version must be the one that Wasmtime links.
const INTERFACE: &str = "wasi:io/streams@0.2.12";
const WRITE: &str = "[method]output-stream.write";
const SUBSCRIBE: &str = "[method]input-stream.subscribe";

pub(crate) struct Io;

impl HasData for Io {
    type Data<'a> = &'a mut ResourceTable;
}

pub(crate) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    streams::add_to_linker::<Guest, Io>(linker, |guest| guest.ctx().table)?;
    linker.allow_shadowing(true).instance(INTERFACE)?.func_wrap(WRITE, write)?;
    linker.instance(INTERFACE)?.func_wrap(SUBSCRIBE, subscribe)?;
    linker.allow_shadowing(false);
    Ok(())
}

/// Also tells `poll` which pollables belong to connections.
fn subscribe(
    mut store: StoreContextMut<'_, Guest>,
    (stream,): (Resource<InputStream>,),
) -> wasmtime::Result<(Resource<Pollable>,)> {
    let Guest { table, inputs, .. } = store.data_mut();
    let pollable = HostInputStream::subscribe(table, Resource::new_borrow(stream.rep()))?;
    inputs.subscribed(stream.rep(), table.get(&stream)?, pollable.rep());
    Ok((pollable,))
}

fn write(
    mut store: StoreContextMut<'_, Guest>,
    (stream, contents): (Resource<OutputStream>, WasmList<u8>),
) -> wasmtime::Result<(Result<(), StreamError>,)> {
    let contents = contents.as_le_slice(&store).to_vec();
    let table = store.data_mut().ctx().table;
    match table.write(stream, contents) {
        Ok(()) => Ok((Ok(()),)),
        Err(error) => Ok((Err(table.convert_stream_error(error)?),)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wasmtime_defines_the_function_that_is_replaced() {
        let mut linker = Linker::new(&wasmtime::Engine::default());
        streams::add_to_linker::<Guest, Io>(&mut linker, |guest| guest.ctx().table).unwrap();
        let error = linker.instance(INTERFACE).unwrap().func_wrap(WRITE, write).unwrap_err();
        assert!(error.to_string().contains("defined twice"), "{error}");
    }
}
