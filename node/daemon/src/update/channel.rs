//! Lines of JSON on the socket that is a child's standard input.

use std::io;
use std::os::unix::net::UnixStream as StdStream;

use tokio::net::UnixStream;

/// One end. Sending never waits, so a peer that hangs cannot block it.
pub(super) struct Channel {
    stream: UnixStream,
    received: Vec<u8>,
    /// The bytes of `received` that are known to have no line end.
    searched: usize,
    unsent: Vec<u8>,
}

impl Channel {
    pub(super) fn new(stream: StdStream) -> io::Result<Self> {
        Ok(Self { stream: register(stream)?, received: Vec::new(), searched: 0, unsent: Vec::new() })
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
                read = read(&self.stream, &mut self.received) => read?,
                _ = self.stream.writable(), if !self.unsent.is_empty() => match self.stream.try_write(&self.unsent) {
                    Ok(bytes) => self.unsent = self.unsent.split_off(bytes),
                    Err(err) if err.kind() == io::ErrorKind::WouldBlock => {}
                    Err(_) => self.unsent.clear(),
                },
            }
        }
    }
}

pub(super) fn register(stream: StdStream) -> io::Result<UnixStream> {
    stream.set_nonblocking(true)?;
    UnixStream::from_std(stream)
}

/// Appends what has arrived, which may be nothing. Returns `None` at the end of the stream.
pub(super) async fn read(stream: &UnixStream, into: &mut Vec<u8>) -> Option<()> {
    // Unlike `readable`, this yields now and then, so that a flood of output does not starve the timers.
    std::future::poll_fn(|context| stream.poll_read_ready(context)).await.ok()?;
    let mut piece = [0; 4096];
    match stream.try_read(&mut piece) {
        Ok(bytes) => (bytes > 0).then(|| into.extend_from_slice(&piece[..bytes])),
        Err(err) => (err.kind() == io::ErrorKind::WouldBlock).then_some(()),
    }
}
