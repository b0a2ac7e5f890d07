//! The devices in `/dev`, for all versions of WASI.
//!
//! A descriptor needs a file of the host. Each device has one, which no guest can change. It answers
//! `stat` and `sync` as Linux does.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use dhow_tree::Open;
use rustix::io::Errno;
use wasmtime_wasi::FsPerms;
use wasmtime_wasi::cli::WasiCliCtxView;
use wasmtime_wasi::filesystem::{self as wasi, Descriptor, OpenMode};
use wasmtime_wasi::p2::bindings::cli::{stderr, stdin, stdout};
use wasmtime_wasi::p2::pipe::ClosedInputStream;
use wasmtime_wasi::p2::{
    DynInputStream, DynOutputStream, InputStream, OutputStream, Pollable, StreamError, StreamResult,
};

use crate::files::writer::PERMIT_BYTES;
use crate::pod::StopNotice;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Device {
    Null,
    Zero,
    Random,
    /// The node's CA certificates as PEM.
    CaBundle,
    Stdin,
    Stdout,
    Stderr,
    /// An empty pipe that ends when the container is to stop. Unlike a pollable, it works with libc's `poll`.
    StopNotice,
}

impl Device {
    /// Returns the device at an absolute, normalized path.
    pub(crate) fn at(path: &str) -> Option<Self> {
        Some(match path {
            "/dev/null" => Self::Null,
            "/dev/zero" => Self::Zero,
            "/dev/random" | "/dev/urandom" => Self::Random,
            "/dev/ca-bundle" => Self::CaBundle,
            "/dev/stdin" | "/dev/fd/0" | "/proc/self/fd/0" => Self::Stdin,
            "/dev/stdout" | "/dev/fd/1" | "/proc/self/fd/1" => Self::Stdout,
            "/dev/stderr" | "/dev/fd/2" | "/proc/self/fd/2" => Self::Stderr,
            "/dev/stop-notice" => Self::StopNotice,
            _ => return None,
        })
    }

    /// Whether it is the reading end of a pipe, on which a read may wait for any time.
    pub(crate) fn is_input(self) -> bool {
        matches!(self, Self::Stdin | Self::StopNotice)
    }

    pub(crate) fn open(self, open: Open) -> io::Result<Descriptor> {
        if open.directory {
            return Err(Errno::NOTDIR.into());
        } else if open.create && open.exclusive {
            return Err(Errno::EXIST.into());
        } else if open.write && (self.is_input() || self == Self::CaBundle) {
            return Err(Errno::ACCESS.into());
        }
        let mut mode = OpenMode::empty();
        mode.set(OpenMode::READ, open.read || !open.write);
        mode.set(OpenMode::WRITE, open.write);
        // A descriptor of its own, so that it counts as an open file.
        Ok(Descriptor::File(wasi::File::new(self.host_file()?.try_clone()?, FsPerms::ReadOnly, mode, false)))
    }

    pub(crate) fn host_file(self) -> io::Result<&'static File> {
        static FILES: [OnceLock<File>; Device::StopNotice as usize + 1] = [const { OnceLock::new() }; _];
        let shared = &FILES[self as usize];
        if let Some(file) = shared.get() {
            return Ok(file);
        }
        let file = match self {
            Self::Null => File::open("/dev/null")?,
            Self::Zero => File::open("/dev/zero")?,
            Self::Random => File::open("/dev/urandom")?,
            Self::CaBundle => File::open(dhow_http::system_bundle().ok_or(Errno::NOENT)?.0)?,
            Self::Stdin | Self::Stdout | Self::Stderr | Self::StopNotice => OwnedFd::from(io::pipe()?.0).into(),
        };
        Ok(shared.get_or_init(|| file))
    }

    /// Returns the stream that reads it, or `None` if its host file has the data.
    pub(crate) fn input(
        self,
        mut cli: WasiCliCtxView<'_>,
        notice: &Arc<StopNotice>,
    ) -> wasmtime::Result<Option<DynInputStream>> {
        Ok(match self {
            Self::Zero | Self::Random | Self::CaBundle => None,
            Self::Null | Self::Stdout | Self::Stderr => Some(Box::new(ClosedInputStream)),
            Self::StopNotice => Some(Box::new(UntilStop(notice.clone()))),
            Self::Stdin => {
                let stream = stdin::Host::get_stdin(&mut cli)?;
                Some(cli.table.delete(stream)?)
            }
        })
    }

    /// Returns the stream that writes it. Even a read-only descriptor has one, or else libc's whole `poll` would fail.
    pub(crate) fn output(self, mut cli: WasiCliCtxView<'_>, mode: OpenMode) -> wasmtime::Result<DynOutputStream> {
        let is_writable = mode.contains(OpenMode::WRITE);
        let stream = match self {
            Self::Stdout if is_writable => stdout::Host::get_stdout(&mut cli)?,
            Self::Stderr if is_writable => stderr::Host::get_stderr(&mut cli)?,
            _ => return Ok(Box::new(Discard { is_writable })),
        };
        Ok(cli.table.delete(stream)?)
    }
}

/// A stream of a device. It counts as an open file even after its descriptor is closed, as the stream of a file does.
pub(crate) struct DeviceStream<S> {
    stream: S,
    _file: Arc<File>,
}

impl<S> DeviceStream<S> {
    pub(crate) fn new(stream: S, file: Arc<File>) -> Box<Self> {
        Box::new(Self { stream, _file: file })
    }
}

#[async_trait::async_trait]
impl<S: Pollable> Pollable for DeviceStream<S> {
    async fn ready(&mut self) {
        self.stream.ready().await;
    }
}

#[async_trait::async_trait]
impl InputStream for DeviceStream<DynInputStream> {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        self.stream.read(size)
    }

    async fn cancel(&mut self) {
        self.stream.cancel().await;
    }
}

#[async_trait::async_trait]
impl OutputStream for DeviceStream<DynOutputStream> {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> StreamResult<()> {
        self.stream.flush()
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        self.stream.check_write()
    }

    async fn cancel(&mut self) {
        self.stream.cancel().await;
    }
}

struct UntilStop(Arc<StopNotice>);

#[async_trait::async_trait]
impl Pollable for UntilStop {
    async fn ready(&mut self) {
        self.0.given().await;
    }
}

impl InputStream for UntilStop {
    fn read(&mut self, _: usize) -> StreamResult<Bytes> {
        if self.0.deadline().is_some() { Err(StreamError::Closed) } else { Ok(Bytes::new()) }
    }
}

struct Discard {
    is_writable: bool,
}

#[async_trait::async_trait]
impl Pollable for Discard {
    async fn ready(&mut self) {}
}

impl OutputStream for Discard {
    fn write(&mut self, _: Bytes) -> StreamResult<()> {
        self.is_writable
            .then_some(())
            .ok_or_else(|| StreamError::LastOperationFailed(io::Error::from(Errno::BADF).into()))
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        Ok(PERMIT_BYTES)
    }
}
