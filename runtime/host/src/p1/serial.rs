//! The serial ports of a container as the files `/dev/NAME`.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use tokio::io::Interest;
use wasmtime_wasi::p1::types::{Errno, Error, Fd};
use wasmtime_wasi::p2::bindings::filesystem::types::{DescriptorType, DirectoryEntry};
use wiggle::{GuestMemory, GuestPtr};

use super::Result;
use crate::descriptors::{Entry, Serial};
use crate::device::serial::{Device, ioctl};
use crate::guest::Guest;

/// The level of `sock_setsockopt` that stands for `ioctl`. With a new function, a program that can make that call would
/// not link on earlier agents.
pub(super) const IOCTL_LEVEL: u32 = 0x5400;
/// These requests return -1 if the port is ready, or else the descriptor of an empty reply that arrives when it is.
const AWAIT_INPUT: u32 = 1;
const AWAIT_ROOM: u32 = 2;

impl Guest {
    /// Returns the granted port at a path.
    pub(super) fn serial_at(&mut self, base: Fd, path: &str) -> Result<Option<Arc<Device>>> {
        if self.serial_devices().next().is_none() {
            return Ok(None);
        }
        let base = self.base(base)?;
        let Some(path) = self.handles.literal_path(&base, path) else { return Ok(None) };
        Ok(self.serial_devices().find(|device| path.strip_prefix("/dev/") == Some(&device.name)).cloned())
    }

    /// Returns the granted ports in a directory.
    pub(super) fn serial_entries(&mut self, directory: Fd) -> Vec<DirectoryEntry> {
        let names: Vec<String> = self.serial_devices().map(|device| device.name.clone()).collect();
        let here = names.into_iter().filter(|name| matches!(self.serial_at(directory, name), Ok(Some(_))));
        here.map(|name| DirectoryEntry { type_: DescriptorType::CharacterDevice, name }).collect()
    }

    /// Carries out a request, and updates its argument.
    pub(super) async fn ioctl(&mut self, memory: &mut GuestMemory<'_>, fd: Fd, request: u32, at: u32) -> Result<()> {
        let Entry::Serial(port) = self.entry(fd)? else { return Err(Errno::Notty.into()) };
        let connection = port.connection.clone();
        if let AWAIT_INPUT | AWAIT_ROOM = request {
            let interest = if request == AWAIT_INPUT { Interest::READABLE } else { Interest::WRITABLE };
            let mut reply = -1;
            if !connection.is_ready(interest) {
                let ready = connection.ready(interest).map(|()| Bytes::new());
                reply = self.reply_descriptor(ready.boxed()).map_err(Error::trap)?;
                if reply < 0 {
                    return Err(Errno::Mfile.into());
                }
            }
            return Ok(memory.write(GuestPtr::new(at), reply)?);
        }
        let request = ioctl::Request::allowed(request).ok_or(Errno::Notty)?;
        let Some(size) = request.size() else {
            return request.run(connection, at, Vec::new()).await.map(drop).map_err(errno);
        };
        let argument = GuestPtr::<[u8]>::new((at, size));
        let updated = request.run(connection, 0, memory.to_vec(argument)?).await.map_err(errno)?;
        Ok(memory.copy_from_slice(&updated, argument)?)
    }
}

impl Serial {
    pub(super) async fn read(&self, len: u32) -> Result<Bytes> {
        let mut bytes = vec![0_u8; len as usize];
        let count =
            self.transfer(Interest::READABLE, || rustix::io::read(self.connection.fd(), &mut bytes[..])).await?;
        bytes.truncate(count);
        Ok(bytes.into())
    }

    pub(super) async fn write(&self, bytes: &[u8]) -> Result<usize> {
        self.transfer(Interest::WRITABLE, || rustix::io::write(self.connection.fd(), bytes)).await
    }

    async fn transfer(&self, interest: Interest, mut call: impl FnMut() -> rustix::io::Result<usize>) -> Result<usize> {
        loop {
            match call() {
                Err(rustix::io::Errno::AGAIN) if self.is_blocking => self.connection.clone().ready(interest).await,
                result => return result.map_err(errno),
            }
        }
    }
}

pub(super) fn errno(error: rustix::io::Errno) -> Error {
    use rustix::io::Errno as Linux;
    Error::from(match error {
        Linux::ACCESS => Errno::Acces,
        Linux::AGAIN => Errno::Again,
        Linux::BUSY => Errno::Busy,
        Linux::INTR => Errno::Intr,
        Linux::INVAL => Errno::Inval,
        Linux::NODEV => Errno::Nodev,
        Linux::NOENT => Errno::Noent,
        Linux::NOTTY => Errno::Notty,
        Linux::NXIO => Errno::Nxio,
        Linux::OPNOTSUPP => Errno::Notsup,
        Linux::PERM => Errno::Perm,
        Linux::TIMEDOUT => Errno::Timedout,
        _ => Errno::Io,
    })
}
