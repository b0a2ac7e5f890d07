//! Reads what a trusted load balancer reports about its client: forwarded headers, and the PROXY protocol.

use crate::settings::is_within;
use dhow_mesh::Cidr;
use http::HeaderMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use tokio::io::{AsyncRead, AsyncReadExt};

/// The start of a header of version 2.
const SIGNATURE: &[u8; 12] = b"\r\n\r\n\0\r\nQUIT\n";
/// The longest header of version 1, by its specification.
const LINE_BYTES_MAX: usize = 107;
/// The addresses and extensions of a header of version 2. A longer one closes the connection.
const BLOCK_BYTES_MAX: usize = 4096;

/// The client of a load balancer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Relayed {
    pub(crate) addr: SocketAddr,
    /// The port that it connected to.
    pub(crate) port: u16,
    pub(crate) is_tls: bool,
}

impl Relayed {
    /// Applies the forwarded headers of a request. Each proxy appends to them, so only the last entries can be believed:
    /// the client is the last address that is not a trusted proxy.
    pub(crate) fn forwarded(mut self, headers: &HeaderMap, trusted: &[Cidr]) -> Self {
        let entries = |name: &'static str| {
            let lines = headers.get_all(name).into_iter().rev();
            let entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
            entries.map(|entry| str::from_utf8(entry).unwrap_or("").trim())
        };
        let address = |entry: &str| entry.parse().ok().or_else(|| Some(SocketAddr::new(entry.parse().ok()?, 0)));
        for addr in entries("x-forwarded-for").map_while(address) {
            self.addr = addr;
            if !is_within(trusted, addr.ip()) {
                break;
            }
        }
        if let Some(scheme) = entries("x-forwarded-proto").next() {
            self.is_tls = scheme.eq_ignore_ascii_case("https") || scheme.eq_ignore_ascii_case("wss");
            self.port = if self.is_tls { 443 } else { 80 };
        }
        self.port = entries("x-forwarded-port").next().and_then(|port| port.parse().ok()).unwrap_or(self.port);
        self
    }
}

/// Reads a PROXY protocol header of version 1 or 2, and nothing after it. Returns the client's address and the port that
/// it connected to, or `None` for the balancer's own connections, such as health checks.
pub(crate) async fn read_header(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<(SocketAddr, u16)>> {
    let invalid = || io::Error::new(io::ErrorKind::InvalidData, "invalid PROXY protocol header");
    let mut start = [0; SIGNATURE.len()];
    stream.read_exact(&mut start).await?;
    if start == *SIGNATURE {
        let [command, family, high, low] = stream.read_u32().await?.to_be_bytes();
        let length = usize::from(u16::from_be_bytes([high, low]));
        if length > BLOCK_BYTES_MAX {
            return Err(invalid());
        }
        let mut block = vec![0; length];
        stream.read_exact(&mut block).await?;
        return match (command, family) {
            (0x20, _) | (0x21, 0x00) => Ok(None),
            (0x21, 0x11) => addresses::<4>(&block).map(Some).ok_or_else(invalid),
            (0x21, 0x21) => addresses::<16>(&block).map(Some).ok_or_else(invalid),
            _ => Err(invalid()),
        };
    }
    let mut line = start.to_vec();
    while !line.ends_with(b"\r\n") {
        if !line.starts_with(b"PROXY ") || line.len() == LINE_BYTES_MAX {
            return Err(invalid());
        }
        line.push(stream.read_u8().await?);
    }
    match String::from_utf8_lossy(&line).trim_end().split(' ').collect::<Vec<_>>()[..] {
        ["PROXY", "UNKNOWN", ..] => Ok(None),
        ["PROXY", "TCP4" | "TCP6", from, _, from_port, to_port] => {
            let parse = || Some((SocketAddr::new(from.parse().ok()?, from_port.parse().ok()?), to_port.parse().ok()?));
            parse().map(Some).ok_or_else(invalid)
        }
        _ => Err(invalid()),
    }
}

/// Reads the source address, the destination address and the two ports.
fn addresses<const BYTES: usize>(block: &[u8]) -> Option<(SocketAddr, u16)>
where
    IpAddr: From<[u8; BYTES]>,
{
    let (from, rest) = block.split_first_chunk::<BYTES>()?;
    let port = |at: usize| rest.get(BYTES + at..)?.first_chunk().copied().map(u16::from_be_bytes);
    Some((SocketAddr::new(IpAddr::from(*from), port(0)?), port(2)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_header_is_read_up_to_its_end() {
        let binary = |head: [u8; 2], block: &[u8]| {
            [&SIGNATURE[..], &head, &u16::try_from(block.len()).unwrap().to_be_bytes(), block].concat()
        };
        let ipv4 = [192, 0, 2, 7, 10, 0, 0, 1, 0, 9, 1, 187];
        let ipv6 = [&[0x20, 1, 0xd, 0xb8][..], &[0; 28], &[0, 9, 0, 80]].concat();
        for (header, expected) in [
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 9 443\r\n".to_vec(), "Some((192.0.2.7:9, 443))"),
            (b"PROXY TCP6 2001:db8:: ::1 9 80\r\n".to_vec(), "Some(([2001:db8::]:9, 80))"),
            (b"PROXY UNKNOWN\r\n".to_vec(), "None"),
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 9 65536\r\n".to_vec(), "invalid"),
            (format!("PROXY UNKNOWN {}\r\n", "a".repeat(100)).into_bytes(), "invalid"),
            (b"GET / HTTP/1.1\r\n".to_vec(), "invalid"),
            (binary([0x21, 0x11], &ipv4), "Some((192.0.2.7:9, 443))"),
            (binary([0x21, 0x11], &[&ipv4[..], &[4, 0, 1, 0]].concat()), "Some((192.0.2.7:9, 443))"),
            (binary([0x21, 0x21], &ipv6), "Some(([2001:db8::]:9, 80))"),
            (binary([0x20, 0x00], &[]), "None"),
            (binary([0x21, 0x11], &ipv4[..11]), "invalid"),
            (binary([0x31, 0x11], &ipv4), "invalid"),
            (binary([0x21, 0x11], &[0; BLOCK_BYTES_MAX + 1]), "invalid"),
        ] {
            let bytes = [&header[..], b"rest"].concat();
            let mut stream = &bytes[..];
            let read = read_header(&mut stream).await.map_or_else(|_| "invalid".to_owned(), |read| format!("{read:?}"));
            assert_eq!(read, expected, "{}", header.escape_ascii());
            assert!(expected == "invalid" || stream == b"rest", "{}", header.escape_ascii());
        }
    }

    #[test]
    fn the_client_is_the_last_address_that_is_not_trusted() {
        let balancer = Relayed { addr: "10.0.0.1:9".parse().unwrap(), port: 8080, is_tls: false };
        for (lines, expected) in [
            (&[][..], "10.0.0.1 8080 false"),
            (&[("for", "198.51.100.1, 192.0.2.7, 10.0.0.2")], "192.0.2.7 8080 false"),
            (&[("for", "198.51.100.1"), ("for", "192.0.2.7:55")], "192.0.2.7 8080 false"),
            (&[("for", "é, 2001:db8::1")], "2001:db8::1 8080 false"),
            (&[("for", "198.51.100.1, unknown")], "10.0.0.1 8080 false"),
            (&[("proto", "HTTPS")], "10.0.0.1 443 true"),
            (&[("proto", "https, http")], "10.0.0.1 80 false"),
            (&[("proto", "https"), ("port", "8443")], "10.0.0.1 8443 true"),
        ] {
            let line = |(name, value): &(&str, &str)| {
                (format!("x-forwarded-{name}").parse().unwrap(), value.as_bytes().try_into().unwrap())
            };
            let found = balancer.forwarded(&lines.iter().map(line).collect(), &["10.0.0.0/8".parse().unwrap()]);
            assert_eq!(format!("{} {} {}", found.addr.ip(), found.port, found.is_tls), expected, "{lines:?}");
        }
    }
}
