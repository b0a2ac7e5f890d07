//! Dhow's own functions for modules.
//!
//! A module has one thread, so a call that waited would stop all of its work. These functions return a non-blocking
//! descriptor instead, from which the module reads the reply when it is ready. Closing it cancels the call.

use std::net::IpAddr;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use wasmtime::{Caller, Extern, Linker, bail, format_err};
use wasmtime_wasi::p2::{InputStream, Pollable, StreamError, StreamResult};

use crate::descriptors::Entry;
use crate::guest::Guest;

/// The module that these functions are imported from.
pub const DHOW_MODULE: &str = "dhow_v1";
/// Its reply is empty, and ready when the container is to stop.
pub(super) const STOP_NOTICE: &str = "stop_notice";
/// Its reply is the node's CA certificates as PEM.
pub(super) const CA_BUNDLE: &str = "ca_bundle";
/// Its reply is an errno in one byte, and then the addresses of a name in 16 bytes each.
pub(super) const LOOKUP: &str = "lookup";

enum Reply {
    Pending(BoxFuture<'static, Bytes>),
    Ready(Bytes),
}

#[inline]
pub(super) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    linker.func_wrap(DHOW_MODULE, STOP_NOTICE, |mut caller: Caller<'_, Guest>| {
        let notice = caller.data().stop.clone();
        caller.data_mut().reply_descriptor(async move { notice.given().map(|()| Bytes::new()).await }.boxed())
    })?;
    linker.func_wrap_async(DHOW_MODULE, CA_BUNDLE, |mut caller: Caller<'_, Guest>, (): ()| {
        Box::new(async move {
            // Waiting here keeps a module from queueing thousands of reads on the node's threads.
            let read = dhow_tasks::spawn_blocking(|| std::fs::read(dhow_http::system_bundle()?.0).ok());
            let bundle = read.await.ok().flatten().unwrap_or_default();
            caller.data_mut().reply_descriptor(std::future::ready(bundle.into()).boxed())
        })
    })?;
    linker.func_wrap(DHOW_MODULE, LOOKUP, |mut caller: Caller<'_, Guest>, name: u32, len: u32| {
        let name =
            String::from_utf8_lossy(module_bytes(&mut caller, name, len.min(super::PATH_BYTES_MAX))?).into_owned();
        let octets = |ip| match ip {
            IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
            IpAddr::V6(ip) => ip.octets(),
        };
        let reply = caller.data().resolve(&name).map(move |found| match found {
            Ok(ips) => [0].into_iter().chain(ips.into_iter().flat_map(octets)).collect(),
            Err(errno) => Bytes::from(vec![errno as u8]),
        });
        caller.data_mut().reply_descriptor(reply.boxed())
    })?;
    Ok(())
}

/// Returns an argument in the memory of the calling module.
pub fn module_bytes<'a>(caller: &'a mut Caller<'_, Guest>, start: u32, len: u32) -> wasmtime::Result<&'a [u8]> {
    let Some(Extern::Memory(memory)) = caller.get_export("memory") else {
        bail!("the module does not export its memory");
    };
    let bytes = memory.data(&*caller).get(start as usize..).and_then(|rest| rest.get(..len as usize));
    bytes.ok_or_else(|| format_err!("an argument lies outside the module's memory"))
}

impl Guest {
    /// Returns a module's descriptor for the result of `call`, or a negated errno. The call runs in the guest's task,
    /// while the guest reads or polls the descriptor.
    pub fn reply_descriptor(&mut self, call: BoxFuture<'static, Bytes>) -> wasmtime::Result<i32> {
        let stream = Box::new(Reply::Pending(call));
        Ok(match self.insert(Entry::Input { stream, is_terminal: false, is_blocking: false }) {
            Ok(fd) => fd.into(),
            Err(error) => -(error.downcast()? as i32),
        })
    }
}

#[async_trait::async_trait]
impl Pollable for Reply {
    async fn ready(&mut self) {
        if let Self::Pending(call) = self {
            *self = Self::Ready(call.await);
        }
    }
}

impl InputStream for Reply {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        self.ready().now_or_never();
        match self {
            Self::Pending(_) => Ok(Bytes::new()),
            Self::Ready(rest) if rest.is_empty() => Err(StreamError::Closed),
            Self::Ready(rest) => Ok(rest.split_to(size.min(rest.len()))),
        }
    }
}
