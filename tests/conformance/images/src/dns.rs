//! A DNS server that stands in for CoreDNS. It serves only the IPv4 entries of the `hosts` block in its configuration.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use crate::flags::Flags;
use crate::server::Server;
use crate::{Outcome, files};

const HEADER_BYTES: usize = 12;
const TYPE_A: [u8; 2] = [0, 1];
const NAME_ERROR: u8 = 3;

pub fn main(flags: Flags) -> Outcome {
    let config = files::read(flags.text("conf").ok_or("-conf is missing")?)?;
    let entry = |line: &str| {
        let (address, name) = line.trim().split_once(' ')?;
        Some((name.to_ascii_lowercase(), address.parse().ok()?))
    };
    let hosts = String::from_utf8_lossy(&config).lines().filter_map(entry).collect();
    let mut server = Server::default();
    server.answer(53, move |query, _| answer(&hosts, query))?;
    server.serve()
}

fn answer(hosts: &BTreeMap<String, Ipv4Addr>, query: &[u8]) -> Option<Vec<u8>> {
    let (mut labels, mut at) = (Vec::new(), HEADER_BYTES);
    while let length @ 1.. = usize::from(*query.get(at)?) {
        labels.push(String::from_utf8_lossy(query.get(at + 1..=at + length)?).to_ascii_lowercase());
        at += 1 + length;
    }
    let question = query.get(HEADER_BYTES..at + 5)?;
    let known = hosts.get(&labels.join("."));
    let address = known.filter(|_| query[at + 1..at + 3] == TYPE_A);
    // An authoritative response with one question and at most one answer.
    let code = if known.is_some() { 0 } else { NAME_ERROR };
    let header = [query[0], query[1], 0x84 | (query[2] & 1), code, 0, 1, 0, address.is_some().into(), 0, 0, 0, 0];
    let mut response = [&header, question].concat();
    if let Some(address) = address {
        // A pointer to the question's name, type A, class IN, a lifetime of 60 s, and four bytes.
        response.extend([0xc0, HEADER_BYTES as u8, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4]);
        response.extend(address.octets());
    }
    Some(response)
}
