//! Sockets whose every wait can be broken off, and the addresses that they lead to.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use super::Fail;
use crate::platform;

/// How often a socket is asked whether it has something: nothing but the terminal can be waited for beside it.
pub(super) const TICK: Duration = Duration::from_millis(10);

/// The first address of a host.
pub(super) fn lookup(host: &str, port: u16) -> Result<SocketAddr, Fail> {
    let found = (host, port).to_socket_addrs().ok().and_then(|mut found| found.next());
    found.ok_or_else(|| Fail::Say(format!("bad address '{host}'")))
}

/// Repeats what would block, until it is done or the time is over.
pub(super) fn insist<T>(time: Duration, mut act: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let begin = Instant::now();
    loop {
        match act() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            done => return done,
        }
        if begin.elapsed() > time {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "timed out"));
        }
        platform::sleep(TICK)?;
    }
}

/// Connects within a time limit.
pub(super) fn connect(address: SocketAddr, time: Duration) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, time)?;
    // WASI reports a failed socket as writable, which the standard library takes for success.
    stream.take_error()?.map_or(Ok(stream), Err)
}

/// A connection that fails when the other side is silent for too long.
pub(super) struct Patient {
    stream: TcpStream,
    silence_max: Duration,
}

impl Patient {
    pub(super) fn connect(address: SocketAddr, connect_max: Duration, silence_max: Duration) -> io::Result<Self> {
        let stream = connect(address, connect_max)?;
        stream.set_nonblocking(true)?;
        Ok(Self { stream, silence_max })
    }
}

impl Read for Patient {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        insist(self.silence_max, || self.stream.read(buffer))
    }
}

impl Write for Patient {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        insist(self.silence_max, || self.stream.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
