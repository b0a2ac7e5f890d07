//! The state behind the socket interfaces of WASI 0.2 and 0.3.

use std::io;

use dhow_switch::PodNet;
use wasmtime::component::{HasData, Resource, ResourceTable};
use wasmtime_wasi::p2::bindings::sockets::network;
use wasmtime_wasi::p2::{Network, SocketError};

use super::inputs::Inputs;
use crate::grants::Grants;

/// The parts of an instance that its sockets need.
pub(crate) struct SocketsView<'a> {
    pub(crate) table: &'a mut ResourceTable,
    pub(crate) inputs: &'a mut Inputs,
    pub(crate) net: &'a PodNet,
    pub(crate) grants: &'a Grants,
}

impl network::Host for SocketsView<'_> {
    fn convert_error_code(&mut self, error: SocketError) -> wasmtime::Result<network::ErrorCode> {
        error.downcast()
    }

    fn network_error_code(&mut self, error: Resource<wasmtime::Error>) -> wasmtime::Result<Option<network::ErrorCode>> {
        Ok(self.table.get(&error)?.downcast_ref::<io::Error>().map(network::ErrorCode::from))
    }
}

impl network::HostNetwork for SocketsView<'_> {
    fn drop(&mut self, this: Resource<Network>) -> wasmtime::Result<()> {
        self.table.delete(this)?;
        Ok(())
    }
}

pub(crate) struct Sockets;

impl HasData for Sockets {
    type Data<'a> = SocketsView<'a>;
}
