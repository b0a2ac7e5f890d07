//! Finds the TCP connection behind a pollable of WASI 0.2. Wasmtime's streams and pollables hide their types.

use std::sync::{Arc, Weak};

use dhow_switch::Stream;
use wasmtime_wasi::p2::DynInputStream;

use super::readiness::{ByNumber, Poller, Signal};

/// The reading half of a connection.
#[derive(Clone)]
pub(crate) struct Input {
    pub(crate) signal: Arc<Signal>,
    pub(crate) stream: Arc<Stream>,
}

/// The inputs of one instance.
#[derive(Default)]
pub(crate) struct Inputs {
    pub(crate) poller: Poller,
    /// With the address of the resource's value: `wasi:tls` takes a stream out of the table, which then reuses its number.
    by_stream: ByNumber<(Weak<Input>, usize)>,
    /// A pollable keeps its stream in the table.
    pub(crate) by_pollable: ByNumber<Input>,
}

fn address(stream: &DynInputStream) -> usize {
    (&raw const **stream).addr()
}

impl Inputs {
    /// Notes a new resource, which must be the only owner of `input`.
    pub(crate) fn add(&mut self, number: u32, stream: &DynInputStream, input: Weak<Input>) {
        *self.by_stream.slot(number) = Some((input, address(stream)));
    }

    /// Notes a new pollable for any stream.
    pub(crate) fn subscribed(&mut self, number: u32, stream: &DynInputStream, pollable: u32) {
        let known = self.by_stream.get(number).filter(|(_, known)| *known == address(stream));
        if let Some(input) = known.and_then(|(input, _)| input.upgrade()) {
            *self.by_pollable.slot(pollable) = Some(Input::clone(&input));
        }
    }
}
