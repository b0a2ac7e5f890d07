//! Reports by its exit code whether a server is reachable, and prints a one-word reason if it is not.

use std::io::ErrorKind;
use std::net::{TcpStream, ToSocketAddrs, UdpSocket};
use std::os::fd::AsRawFd;
use std::time::Duration;

use crate::Outcome;
use crate::flags::Flags;
use crate::time::duration;

pub fn main(flags: Flags) -> Outcome {
    let to = flags.text("").ok_or("name a HOST:PORT")?;
    let limit = flags.text("timeout").and_then(duration).unwrap_or(Duration::ZERO);
    let at = to.to_socket_addrs().map_err(|error| format!("DNS: {error}"))?.next().ok_or("DNS: no address")?;
    let done = match flags.text("protocol") {
        None | Some("" | "tcp") => TcpStream::connect(at).map(drop),
        // A server that hears something answers something.
        Some("udp") => UdpSocket::bind("0.0.0.0:0").and_then(|socket| {
            socket.connect(at)?;
            socket.send(b"\n")?;
            wait_for(&socket, limit)?;
            socket.recv(&mut [0; 1024]).map(drop)
        }),
        Some(other) => return Err(format!("Unsupported protocol {other}")),
    };
    done.map_err(|error| match error.kind() {
        ErrorKind::TimedOut | ErrorKind::WouldBlock => "TIMEOUT".to_owned(),
        ErrorKind::ConnectionRefused => "REFUSED".to_owned(),
        _ => format!("OTHER: {error}"),
    })
}

/// Waits until something can be read; without a limit, for ever.
fn wait_for(socket: &UdpSocket, limit: Duration) -> std::io::Result<()> {
    let millis = if limit.is_zero() { -1 } else { i32::try_from(limit.as_millis()).unwrap_or(i32::MAX) };
    let mut polled = libc::pollfd { fd: socket.as_raw_fd(), events: libc::POLLIN, revents: 0 };
    // SAFETY: one `pollfd`, which lives through the call.
    match unsafe { libc::poll(&mut polled, 1, millis) } {
        0 => Err(ErrorKind::TimedOut.into()),
        ready if ready < 0 => Err(std::io::Error::last_os_error()),
        _ => Ok(()),
    }
}
