//! Reads and writes between a module's buffers and its descriptors.

use std::collections::VecDeque;

use bytes::Bytes;
use tokio::task::yield_now;
use wasmtime_wasi::p1::types::{CiovecArray, Errno, Fd, Fdflags, IovecArray, Whence};
use wasmtime_wasi::p2::StreamError;
use wasmtime_wasi::p2::bindings::filesystem::types::HostDescriptor;
use wiggle::{GuestMemory, GuestPtr};

use super::Result;
use crate::descriptors::{Entry, Handle};
use crate::guest::Guest;

/// Bytes that the host holds of a transfer at a time. It is also the most that one read of a file returns.
const CHUNK_BYTES: u32 = 64 * 1024;
/// Buffers of one call that are used, Linux's `IOV_MAX`. A call with more is a short read or write.
const BUFFERS_MAX: usize = 1024;
/// Bytes that one call transfers, so that the result is a positive `ssize_t`. A larger call is a short read or write.
const CALL_BYTES_MAX: u32 = i32::MAX as u32;

/// The position in a file at which a transfer starts.
#[derive(Clone, Copy)]
pub(super) enum Start {
    /// At the descriptor's position, which advances.
    Position,
    /// At an offset. The descriptor's position is unchanged.
    Offset(u64),
}

impl Start {
    fn after(self, bytes: u32) -> Self {
        match self {
            Self::Position => Self::Position,
            Self::Offset(offset) => Self::Offset(offset.saturating_add(bytes.into())),
        }
    }
}

/// The parts of a call's buffers that have not been transferred yet.
#[derive(Default)]
pub(super) struct Buffers {
    parts: VecDeque<GuestPtr<[u8]>>,
    pub(super) len: u32,
}

impl Buffers {
    pub(super) fn for_reading(memory: &GuestMemory<'_>, list: IovecArray) -> Result<Self> {
        let mut buffers = Self::default();
        for item in list.iter().take(BUFFERS_MAX) {
            let item = memory.read(item?)?;
            buffers.push(item.buf, item.buf_len);
        }
        Ok(buffers)
    }

    pub(super) fn for_writing(memory: &GuestMemory<'_>, list: CiovecArray) -> Result<Self> {
        let mut buffers = Self::default();
        for item in list.iter().take(BUFFERS_MAX) {
            let item = memory.read(item?)?;
            buffers.push(item.buf, item.buf_len);
        }
        Ok(buffers)
    }

    fn push(&mut self, start: GuestPtr<u8>, len: u32) {
        let len = len.min(CALL_BYTES_MAX - self.len);
        if len > 0 {
            self.parts.push_back(start.as_array(len));
            self.len += len;
        }
    }

    /// Removes a contiguous part of at most `max` bytes from the front.
    fn pop(&mut self, max: u32) -> Result<Option<GuestPtr<[u8]>>> {
        let Some(part) = self.parts.pop_front_if(|_| max > 0) else { return Ok(None) };
        let len = part.len().min(max);
        if len < part.len() {
            self.parts.push_front(part.as_ptr().add(len)?.as_array(part.len() - len));
        }
        self.len -= len;
        Ok(Some(part.as_ptr().as_array(len)))
    }

    /// Copies the next chunk out of the guest.
    pub(super) fn gather(&mut self, memory: &GuestMemory<'_>) -> Result<Vec<u8>> {
        let mut chunk = Vec::with_capacity(self.len.min(CHUNK_BYTES) as usize);
        while let Some(part) = self.pop(CHUNK_BYTES - u32::try_from(chunk.len())?)? {
            chunk.extend_from_slice(&memory.as_cow(part)?);
        }
        Ok(chunk)
    }

    /// Copies a chunk into the guest.
    pub(super) fn scatter(&mut self, memory: &mut GuestMemory<'_>, mut chunk: &[u8]) -> Result<()> {
        while let Some(part) = self.pop(u32::try_from(chunk.len())?)? {
            let (bytes, rest) = chunk.split_at(part.len() as usize);
            memory.copy_from_slice(bytes, part)?;
            chunk = rest;
        }
        Ok(())
    }
}

impl Guest {
    /// Fills the buffers from a file, up to its end, or with the next bytes that a stream or socket has.
    pub(super) async fn read(
        &mut self,
        memory: &mut GuestMemory<'_>,
        fd: Fd,
        mut buffers: Buffers,
        start: Start,
    ) -> Result<u32> {
        let is_file = matches!(self.entry(fd)?, Entry::File(_));
        let mut done = 0;
        loop {
            let chunk = match self.read_chunk(fd, buffers.len.min(CHUNK_BYTES), start.after(done)).await {
                Ok(chunk) => chunk,
                // The next call reports the error.
                Err(_) if done > 0 => return Ok(done),
                Err(error) => return Err(error),
            };
            buffers.scatter(memory, &chunk)?;
            done += u32::try_from(chunk.len())?;
            if !is_file || chunk.len() < CHUNK_BYTES as usize || buffers.len == 0 {
                return Ok(done);
            }
        }
    }

    async fn read_chunk(&mut self, fd: Fd, len: u32, start: Start) -> Result<Bytes> {
        let (handle, offset) = match (self.entry(fd)?, start) {
            (Entry::File(file), Start::Position) => (file.handle, file.position),
            (Entry::File(file), Start::Offset(offset)) => (file.handle, offset),
            (Entry::Input { .. }, Start::Position) if len == 0 => return Ok(Bytes::new()),
            (Entry::Socket(socket), Start::Position) => {
                let (mut bytes, _from) = socket.receive(len as usize).await?;
                bytes.truncate(len as usize);
                return Ok(bytes);
            }
            (Entry::Serial(port), Start::Position) => return port.read(len).await,
            (Entry::Input { stream, is_blocking, .. }, Start::Position) => {
                let read =
                    if *is_blocking { stream.blocking_read(len as usize).await } else { stream.read(len as usize) };
                return match read {
                    Ok(bytes) if bytes.is_empty() && !*is_blocking => Err(Errno::Again.into()),
                    Err(StreamError::Closed) => Ok(Bytes::new()),
                    read => Ok(read?),
                };
            }
            (Entry::Input { .. } | Entry::Socket(_) | Entry::Serial(_), Start::Offset(_)) => {
                return Err(Errno::Spipe.into());
            }
            (Entry::Output { .. } | Entry::Directory(_), _) => return Err(Errno::Badf.into()),
        };
        let (chunk, _is_end) = self.guarded_files().read(handle.borrow(), len.into(), offset).await?;
        if let Start::Position = start {
            self.file(fd)?.position = offset.saturating_add(chunk.len() as u64);
        }
        Ok(chunk.into())
    }

    /// Writes all buffers, unless an error stops it partway. Many programs do not expect a short write.
    pub(super) async fn write(
        &mut self,
        memory: &GuestMemory<'_>,
        fd: Fd,
        mut buffers: Buffers,
        start: Start,
    ) -> Result<u32> {
        let mut done = 0;
        loop {
            let chunk = buffers.gather(memory)?;
            let len = chunk.len();
            let written = match self.write_chunk(fd, chunk, start.after(done)).await {
                Ok(written) => written,
                // The next call reports the error.
                Err(_) if done > 0 => return Ok(done),
                Err(error) => return Err(error),
            };
            done += u32::try_from(written)?;
            if written < len as u64 || buffers.len == 0 {
                return Ok(done);
            }
            // An output that always has room would otherwise keep the thread for the whole call.
            yield_now().await;
        }
    }

    async fn write_chunk(&mut self, fd: Fd, chunk: Vec<u8>, start: Start) -> Result<u64> {
        let len = chunk.len() as u64;
        let (handle, offset) = match (self.entry(fd)?, start) {
            (Entry::Input { .. } | Entry::Directory(_), _) => return Err(Errno::Badf.into()),
            (Entry::Output { .. } | Entry::Socket(_) | Entry::Serial(_), Start::Offset(_)) => {
                return Err(Errno::Spipe.into());
            }
            (Entry::Socket(socket), Start::Position) => return Ok(socket.send(chunk.into(), None).await? as u64),
            _ if len == 0 => return Ok(0),
            (Entry::Serial(port), Start::Position) => return Ok(port.write(&chunk).await? as u64),
            (Entry::Output { stream, .. }, Start::Position) => {
                stream.blocking_write_and_flush(chunk.into()).await?;
                return Ok(len);
            }
            // As on Linux, this also applies to a write at an offset.
            (Entry::File(file), _) if file.flags.contains(Fdflags::APPEND) => {
                let handle = file.handle;
                self.append(handle, chunk).await?;
                if let Start::Position = start {
                    self.seek(fd, 0, Whence::End).await?;
                }
                return Ok(len);
            }
            (Entry::File(file), Start::Position) => (file.handle, file.position),
            (Entry::File(file), Start::Offset(offset)) => (file.handle, offset),
        };
        let written = self.guarded_files().write(handle.borrow(), chunk, offset).await?;
        if let Start::Position = start {
            self.file(fd)?.position = offset.saturating_add(written);
        }
        Ok(written)
    }

    async fn append(&mut self, file: Handle, chunk: Vec<u8>) -> Result<()> {
        let stream = self.guarded_files().append_via_stream(file.borrow())?;
        let mut stream = self.table().delete(stream)?;
        Ok(stream.blocking_write_and_flush(chunk.into()).await?)
    }

    pub(super) async fn seek(&mut self, fd: Fd, delta: i64, whence: Whence) -> Result<u64> {
        let file = self.seekable(fd)?;
        let origin = match whence {
            Whence::Set => 0,
            Whence::Cur => file.position,
            Whence::End => {
                let file = file.handle.borrow();
                self.guarded_files().stat(file).await?.size
            }
        };
        let position = origin.checked_add_signed(delta).filter(|position| i64::try_from(*position).is_ok());
        let position = position.ok_or(Errno::Inval)?;
        self.file(fd)?.position = position;
        Ok(position)
    }
}
