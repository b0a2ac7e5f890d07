//! The client of the `dormant` benchmark. It sends two requests to each address in its arguments, each on a new
//! connection, and prints a line for each address: the nanoseconds from connecting to the end of each response.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// Idle time before each request, so that requests do not overlap with the end of the previous one.
const PAUSE: Duration = Duration::from_millis(2);

fn main() -> io::Result<()> {
    let mut lines = String::new();
    for address in std::env::args().skip(1) {
        let address: SocketAddr = address.parse().map_err(io::Error::other)?;
        lines += &format!("{} {}\n", request(address)?.as_nanos(), request(address)?.as_nanos());
    }
    io::stdout().write_all(lines.as_bytes())
}

fn request(address: SocketAddr) -> io::Result<Duration> {
    std::thread::sleep(PAUSE);
    let (begun, mut response) = (Instant::now(), Vec::with_capacity(1024));
    let mut stream = TcpStream::connect(address)?;
    stream.write_all(b"GET /1 HTTP/1.1\r\nHost: dormant\r\nConnection: close\r\n\r\n")?;
    stream.read_to_end(&mut response)?;
    match response.starts_with(b"HTTP/1.1 200") {
        true => Ok(begun.elapsed()),
        false => Err(io::Error::other(format!("{address} answered: {}", String::from_utf8_lossy(&response)))),
    }
}
