//! The headers of QUIC streams and of datagrams between Pods.
//!
//! The input is a stream header without its length. It is also decoded as a datagram.

use bytes::Bytes;

use crate::Outcome;
use crate::included::quic::header::{HEADER_BYTES_MAX, StreamHeader, decode_datagram, encode_datagram};

/// Checks that whatever is decoded survives a round trip, and that no truncated header is accepted.
pub fn run(input: &[u8]) -> Outcome {
    if let Ok((from, to, payload)) = decode_datagram(Bytes::copy_from_slice(input)) {
        assert_eq!(encode_datagram(from, to, &payload), input);
    }
    let Ok(mut header) = StreamHeader::decode(input) else { return Outcome::Rejected };
    let wire = header.encode();
    let (len, body) = wire.split_first_chunk().expect("a header starts with its length");
    assert_eq!(usize::from(u16::from_be_bytes(*len)), body.len());
    assert!(body.len() <= HEADER_BYTES_MAX, "a header has {} bytes", body.len());
    assert!(StreamHeader::decode(&body[..body.len() - 1]).is_err(), "a truncated header is accepted");
    if let StreamHeader::Candidates { addrs, .. } = &mut header {
        // The encoder sends at most this many.
        addrs.truncate(16);
    }
    assert_eq!(StreamHeader::decode(body), Ok(header));
    Outcome::Parsed
}
