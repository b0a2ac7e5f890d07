//! The servers of the UDPRoute tests: an echo server, and a DNS server in place of CoreDNS.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};

use serde_json::json;

use crate::{identity, port};

const DNS_HEADER_BYTES: usize = 12;

/// Answers each datagram with its text and the Pod's identity.
pub fn serve_echo() -> io::Result<()> {
    serve(port("UDP_PORT", 8080), |request, _| {
        let mut description = identity();
        description["request"] = json!(String::from_utf8_lossy(request));
        Some(description.to_string().into_bytes())
    })
}

/// Answers each question with an A record of the client's address. It forwards nothing.
pub fn serve_dns() -> io::Result<()> {
    serve(53, |query, peer| {
        let IpAddr::V4(address) = peer.ip() else { return None };
        // The question is a name that ends with a zero byte, a type and a class.
        let name_bytes = query.get(DNS_HEADER_BYTES..)?.iter().position(|byte| *byte == 0)? + 1;
        let question = query.get(DNS_HEADER_BYTES..DNS_HEADER_BYTES + name_bytes + 4)?;
        // An authoritative response with one question and one answer.
        let header = [query[0], query[1], 0x84 | query[2] & 1, 0, 0, 1, 0, 1, 0, 0, 0, 0];
        // A pointer to the question's name, type A, class IN, a TTL of zero and four bytes of data.
        let record = [0xc0, DNS_HEADER_BYTES as u8, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4];
        Some([&header, question, &record, &address.octets()].concat())
    })
}

fn serve(port: u16, answer: fn(&[u8], SocketAddr) -> Option<Vec<u8>>) -> io::Result<()> {
    let socket = UdpSocket::bind(SocketAddr::from(([0; 4], port)))?;
    println!("listening on UDP port {port}");
    let mut buffer = [0; 2048];
    loop {
        let (length, peer) = socket.recv_from(&mut buffer)?;
        if let Some(Err(error)) = answer(&buffer[..length], peer).map(|reply| socket.send_to(&reply, peer)) {
            println!("answering {peer} failed: {error}");
        }
    }
}
