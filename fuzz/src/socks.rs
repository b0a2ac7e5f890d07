//! The SOCKS5 handshake of the local proxy.
//!
//! The input is everything that a client sends.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::LazyLock;

use tokio::runtime::Runtime;

use crate::included::proxy::{Target, socks};
use crate::{Outcome, executor};

static RUNTIME: LazyLock<Runtime> = LazyLock::new(executor::runtime);

/// Checks the handshake against a second decoder, and that it consumes none of the bytes meant for the target.
pub fn run(input: &[u8]) -> Outcome {
    let Some(handshake) = input.strip_prefix(&[socks::VERSION]) else { return Outcome::Rejected };
    let mut client = tokio::io::join(handshake, Vec::new());
    let target = executor::finish(&RUNTIME, input, socks::greet(&mut client)).ok();
    let (unread, replies) = client.into_inner();
    assert_eq!(target.map(|target| (target, unread)), decode(handshake));
    if decode(handshake).is_none() {
        return Outcome::Rejected;
    }
    assert_eq!(replies, [socks::VERSION, 0], "the reply does not select `no authentication`");
    Outcome::Parsed
}

/// Returns the target of an unauthenticated CONNECT request, and the bytes after it.
fn decode(handshake: &[u8]) -> Option<(Target, &[u8])> {
    let (methods, request) = length_prefixed(handshake)?;
    let (host, rest) = match request {
        [_, 1, _, 1, rest @ ..] => {
            rest.split_first_chunk().map(|(ip, rest)| (Ipv4Addr::from_octets(*ip).to_string(), rest))?
        }
        [_, 1, _, 4, rest @ ..] => {
            rest.split_first_chunk().map(|(ip, rest)| (Ipv6Addr::from_octets(*ip).to_string(), rest))?
        }
        [_, 1, _, 3, rest @ ..] => {
            let (name, rest) = length_prefixed(rest)?;
            (str::from_utf8(name).ok()?.to_owned(), rest)
        }
        _ => return None,
    };
    let (port, rest) = rest.split_first_chunk()?;
    methods.contains(&0).then_some((Target { host, port: u16::from_be_bytes(*port) }, rest))
}

fn length_prefixed(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = bytes.split_first()?;
    rest.split_at_checked(usize::from(*len))
}
