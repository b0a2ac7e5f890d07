//! Lines of JSON on the socket that is a child's standard input.
//!
//! Listening sockets travel with a space before a line, which a reader of an earlier release ignores.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream as StdStream;

use tokio::io::Interest;
use tokio::net::UnixStream;

use super::sockets;

/// Reads after a child's exit: 1 MiB, more than a socket holds.
pub(super) const LAST_READS_MAX: usize = 256;

/// One end. Sending never waits, so a peer that hangs cannot block it.
pub(super) struct Channel {
    stream: UnixStream,
    received: Vec<u8>,
    /// The bytes of `received` that are known to have no line end.
    searched: usize,
    unsent: Vec<u8>,
    sockets: Vec<OwnedFd>,
}

impl Channel {
    pub(super) fn new(stream: StdStream) -> io::Result<Self> {
        Ok(Self {
            stream: register(stream)?,
            received: Vec::new(),
            searched: 0,
            unsent: Vec::new(),
            sockets: Vec::new(),
        })
    }

    /// Sends sockets at once, ahead of the queued lines.
    pub(super) fn send_sockets(&self, listening: &[OwnedFd]) {
        send_sockets(&self.stream, listening);
    }

    /// Returns the sockets that the peer has sent so far.
    pub(super) fn take_sockets(&mut self) -> Vec<OwnedFd> {
        for _ in 0..LAST_READS_MAX {
            let Ok(1..) = sockets::receive(&self.stream, &mut self.received, &mut self.sockets) else { break };
        }
        std::mem::take(&mut self.sockets)
    }

    /// Queues a line, which is written while [`Self::next`] is awaited.
    pub(super) fn send(&mut self, line: &str) {
        self.unsent.extend_from_slice(line.as_bytes());
        self.unsent.push(b'\n');
    }

    /// Returns the next line, or `None` if the peer is gone. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<Vec<u8>> {
        loop {
            if let Some(at) = self.received[self.searched..].iter().position(|byte| *byte == b'\n') {
                let rest = self.received.split_off(std::mem::take(&mut self.searched) + at + 1);
                return Some(std::mem::replace(&mut self.received, rest));
            }
            self.searched = self.received.len();
            tokio::select! {
                read = receive(&self.stream, &mut self.received, &mut self.sockets) => read?,
                _ = self.stream.writable(), if !self.unsent.is_empty() => match self.stream.try_write(&self.unsent) {
                    Ok(bytes) => self.unsent = self.unsent.split_off(bytes),
                    Err(err) if err.kind() == io::ErrorKind::WouldBlock => {}
                    Err(_) => self.unsent.clear(),
                },
            }
        }
    }
}

/// Sends sockets on either end of a channel.
pub(super) fn send_sockets(end: impl AsFd, listening: &[OwnedFd]) {
    // If a child has already exited, the starter still has the sockets for the next one.
    if let Err(err) = sockets::send(end, " ", listening)
        && err.kind() != io::ErrorKind::BrokenPipe
    {
        tracing::warn!(%err, "the ports close during this restart: their sockets could not be passed on");
    }
}

pub(super) fn register(stream: StdStream) -> io::Result<UnixStream> {
    stream.set_nonblocking(true)?;
    UnixStream::from_std(stream)
}

/// Appends what has arrived, which may be nothing. Returns `None` at the end of the stream.
pub(super) async fn read(stream: &UnixStream, into: &mut Vec<u8>) -> Option<()> {
    receive(stream, into, &mut Vec::new()).await
}

async fn receive(stream: &UnixStream, bytes: &mut Vec<u8>, listening: &mut Vec<OwnedFd>) -> Option<()> {
    // Unlike `readable`, this yields now and then, so that a flood of output does not starve the timers.
    std::future::poll_fn(|context| stream.poll_read_ready(context)).await.ok()?;
    match stream.try_io(Interest::READABLE, || sockets::receive(stream, bytes, listening)) {
        Ok(count) => (count > 0).then_some(()),
        Err(err) => (err.kind() == io::ErrorKind::WouldBlock).then_some(()),
    }
}
