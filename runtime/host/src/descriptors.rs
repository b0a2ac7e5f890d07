//! The descriptor table of a preview 1 module. `p1` implements the operations on it.

use std::sync::Arc;

use wasmtime::component::Resource;
use wasmtime_wasi::filesystem::Descriptor;
use wasmtime_wasi::p1::types::Fdflags;
use wasmtime_wasi::p2::bindings::filesystem::types::DirectoryEntry;
use wasmtime_wasi::p2::{DynInputStream, DynOutputStream};

use crate::device::serial::Connection;
use crate::socket::posix::Socket;
use crate::socket::readiness::{ByNumber, Poller, Signal};

/// Descriptors by number.
#[derive(Default)]
pub(crate) struct Descriptors {
    /// Empty until the module first uses a descriptor.
    pub(crate) entries: Vec<Option<Entry>>,
    /// Preopens are added on first use.
    pub(crate) has_preopens: bool,
    /// The memory that holds the buffers of their calls, once it has been looked up.
    pub(crate) memory: Option<wasmtime::Memory>,
    pub(crate) poller: Poller,
    /// Of the connections that have been polled for input. Any use of a descriptor resets its signal.
    pub(crate) signals: ByNumber<Arc<Signal>>,
}

/// The target of a descriptor.
pub(crate) enum Entry {
    Input { stream: DynInputStream, is_terminal: bool, is_blocking: bool },
    Output { stream: DynOutputStream, is_terminal: bool },
    File(File),
    Directory(Directory),
    Socket(Box<Socket>),
    Serial(Serial),
}

pub(crate) struct Serial {
    pub(crate) connection: Arc<Connection>,
    pub(crate) is_blocking: bool,
}

pub(crate) struct File {
    pub(crate) handle: Handle,
    pub(crate) position: u64,
    /// As in POSIX, `NONBLOCK` has no effect on a file.
    pub(crate) flags: Fdflags,
}

pub(crate) struct Directory {
    pub(crate) handle: Handle,
    /// The guest's path of a preopened directory.
    pub(crate) preopen: Option<String>,
    /// The entries that the cookies of `fd_readdir` refer to.
    pub(crate) listing: Option<Vec<DirectoryEntry>>,
}

/// A file or directory in the instance's resource table, owned by its [`Entry`].
#[derive(Clone, Copy)]
pub(crate) struct Handle(pub(crate) u32);

impl Handle {
    pub(crate) fn borrow(self) -> Resource<Descriptor> {
        Resource::new_borrow(self.0)
    }
}
