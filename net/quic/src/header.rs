//! The stream header, which identifies the kind and the destination of a stream.
//!
//! Layout: two bytes of length, one byte of kind, then the kind's fields. An address is one byte of family (4 or 6),
//! the address bytes and two bytes of port. Numbers are big-endian.

use crate::error::QuicError;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// The longest header: no kind needs more than two addresses, and there is room for an identity some day.
pub(crate) const HEADER_BYTES_MAX: usize = 512;

/// What a stream carries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamHeader {
    /// A TCP connection between pods. One byte of answer comes first: zero when the connection is made.
    Tcp {
        /// The caller's address.
        from: SocketAddr,
        /// The callee's.
        to: SocketAddr,
    },
    /// One datagram that does not fit into a packet: the rest of the stream is its payload.
    Udp {
        /// The sender's address.
        from: SocketAddr,
        /// The receiver's.
        to: SocketAddr,
    },
    /// The kubelet API over HTTP/1.1.
    Kubelet,
    /// A report of the sender's ready Pods, which the peer answers with its own.
    Readiness,
    /// Messages of consensus from one control node to another, each behind its length, for as long as the link lives.
    Raft {
        /// The cluster that both are of: two clusters may share a CA, when one was restored from a backup of the other.
        cluster: [u8; 16],
    },
    /// A whole image of the state for a control node that lags behind. One byte of answer comes last: zero when it is
    /// taken.
    Snapshot {
        /// As for [`StreamHeader::Raft`].
        cluster: [u8; 16],
    },
    /// The question what the pod at an address of the peer is. The rest of the answer's stream is what it says; nothing if there
    /// is no such pod.
    Identify {
        /// The pod's address.
        ip: IpAddr,
    },
    /// Where the sender may be reached without a control node, for a link that passes one. Nothing follows.
    Candidates {
        /// What packets for the sender begin with when they come straight.
        mark: [u8; 8],
        /// Its addresses.
        addrs: Vec<SocketAddr>,
    },
    /// The news that the pod at an address of the sender is not what it was. Nothing follows.
    Changed {
        /// The pod's address.
        ip: IpAddr,
    },
    /// The data of a replicated volume, from its primary to a copy. One byte of answer comes first: zero when the peer has
    /// read the header.
    Volume {
        /// The sender's epoch as the primary.
        epoch: u64,
        /// The volume's handle, of at most 255 bytes.
        handle: String,
    },
    /// From an agent to a control node, which answers with a byte at once and at each change: 1 if it is out of service,
    /// and otherwise 0.
    Hello {
        /// A random number that tells this agent from another with the same key.
        agent: u64,
    },
    /// From a control node: another live agent has this node's key. Nothing follows.
    Duplicate {
        /// The address that the other agent connects from.
        from: SocketAddr,
    },
    /// Asks a control node for the nodes that it has links to, and for all later changes.
    Directory,
    /// The relayed packets of a [`Trunk`](crate::Trunk).
    Trunk,
    /// Asks a control node for a kubelet stream. One byte of answer comes first: zero when the stream is open.
    Forward {
        /// The node's name, of at most 255 bytes.
        node: String,
    },
}

const TCP: u8 = 1;
const UDP: u8 = 2;
const KUBELET: u8 = 3;
const RAFT: u8 = 4;
const SNAPSHOT: u8 = 5;
const IDENTIFY: u8 = 6;
const CHANGED: u8 = 7;
const CANDIDATES: u8 = 8;
const VOLUME: u8 = 9;
const HELLO: u8 = 10;
const DUPLICATE: u8 = 11;
const DIRECTORY: u8 = 12;
const TRUNK: u8 = 13;
const FORWARD: u8 = 14;
const READINESS: u8 = 20;

/// Limit for the addresses that a node names: what is beyond is left out.
const ADDRS_MAX: usize = 16;

impl StreamHeader {
    /// The header with its length.
    pub(crate) fn encode(&self) -> Bytes {
        let mut body = BytesMut::with_capacity(64);
        match self {
            StreamHeader::Tcp { from, to } => {
                body.put_u8(TCP);
                put_addr(&mut body, *from);
                put_addr(&mut body, *to);
            }
            StreamHeader::Udp { from, to } => {
                body.put_u8(UDP);
                put_addr(&mut body, *from);
                put_addr(&mut body, *to);
            }
            StreamHeader::Kubelet => body.put_u8(KUBELET),
            StreamHeader::Readiness => body.put_u8(READINESS),
            StreamHeader::Raft { cluster } => {
                body.put_u8(RAFT);
                body.put_slice(cluster);
            }
            StreamHeader::Snapshot { cluster } => {
                body.put_u8(SNAPSHOT);
                body.put_slice(cluster);
            }
            StreamHeader::Identify { ip } => {
                body.put_u8(IDENTIFY);
                put_addr(&mut body, SocketAddr::new(*ip, 0));
            }
            StreamHeader::Changed { ip } => {
                body.put_u8(CHANGED);
                put_addr(&mut body, SocketAddr::new(*ip, 0));
            }
            StreamHeader::Volume { epoch, handle } => {
                body.put_u8(VOLUME);
                body.put_u64(*epoch);
                put_name(&mut body, handle);
            }
            StreamHeader::Hello { agent } => {
                body.put_u8(HELLO);
                body.put_u64(*agent);
            }
            StreamHeader::Duplicate { from } => {
                body.put_u8(DUPLICATE);
                put_addr(&mut body, *from);
            }
            StreamHeader::Directory => body.put_u8(DIRECTORY),
            StreamHeader::Trunk => body.put_u8(TRUNK),
            StreamHeader::Forward { node } => {
                body.put_u8(FORWARD);
                put_name(&mut body, node);
            }
            StreamHeader::Candidates { mark, addrs } => {
                body.put_u8(CANDIDATES);
                body.put_slice(mark);
                let addrs = &addrs[..addrs.len().min(ADDRS_MAX)];
                body.put_u8(addrs.len() as u8);
                addrs.iter().for_each(|addr| put_addr(&mut body, *addr));
            }
        }
        let mut whole = BytesMut::with_capacity(2 + body.len());
        whole.put_u16(u16::try_from(body.len()).expect("a header fits its length field"));
        whole.put(body);
        whole.freeze()
    }

    /// From the bytes behind the length. Bytes behind the known fields are for later versions and are skipped.
    pub(crate) fn decode(mut body: &[u8]) -> Result<StreamHeader, QuicError> {
        let kind = body.try_get_u8().map_err(|_| QuicError::Header)?;
        match kind {
            TCP => Ok(StreamHeader::Tcp { from: get_addr(&mut body)?, to: get_addr(&mut body)? }),
            UDP => Ok(StreamHeader::Udp { from: get_addr(&mut body)?, to: get_addr(&mut body)? }),
            KUBELET => Ok(StreamHeader::Kubelet),
            READINESS => Ok(StreamHeader::Readiness),
            RAFT => Ok(StreamHeader::Raft { cluster: get_bytes(&mut body)? }),
            SNAPSHOT => Ok(StreamHeader::Snapshot { cluster: get_bytes(&mut body)? }),
            IDENTIFY => Ok(StreamHeader::Identify { ip: get_addr(&mut body)?.ip() }),
            CHANGED => Ok(StreamHeader::Changed { ip: get_addr(&mut body)?.ip() }),
            CANDIDATES => {
                let mark = get_bytes(&mut body)?;
                let count = body.try_get_u8().map_err(|_| QuicError::Header)?;
                let addrs = (0..count).map(|_| get_addr(&mut body)).collect::<Result<_, _>>()?;
                Ok(StreamHeader::Candidates { mark, addrs })
            }
            VOLUME => {
                Ok(StreamHeader::Volume { epoch: u64::from_be_bytes(get_bytes(&mut body)?), handle: get_name(body)? })
            }
            HELLO => Ok(StreamHeader::Hello { agent: u64::from_be_bytes(get_bytes(&mut body)?) }),
            DUPLICATE => Ok(StreamHeader::Duplicate { from: get_addr(&mut body)? }),
            DIRECTORY => Ok(StreamHeader::Directory),
            TRUNK => Ok(StreamHeader::Trunk),
            FORWARD => Ok(StreamHeader::Forward { node: get_name(body)? }),
            _ => Err(QuicError::Header),
        }
    }
}

fn put_name(out: &mut BytesMut, name: &str) {
    // A longer name denotes nothing, and neither does the empty one.
    let len = u8::try_from(name.len()).unwrap_or(0);
    out.put_u8(len);
    out.put_slice(&name.as_bytes()[..usize::from(len)]);
}

fn get_name(mut from: &[u8]) -> Result<String, QuicError> {
    let [len] = get_bytes(&mut from)?;
    let name = from.get(..usize::from(len)).and_then(|name| str::from_utf8(name).ok());
    name.map(str::to_owned).ok_or(QuicError::Header)
}

fn get_bytes<const LEN: usize>(from: &mut impl Buf) -> Result<[u8; LEN], QuicError> {
    let mut bytes = [0; LEN];
    from.try_copy_to_slice(&mut bytes).map_err(|_| QuicError::Header)?;
    Ok(bytes)
}

/// One datagram between pods: the two addresses, then the payload.
pub(crate) fn encode_datagram(from: SocketAddr, to: SocketAddr, payload: &[u8]) -> Bytes {
    let mut whole = BytesMut::with_capacity(payload.len() + 40);
    put_addr(&mut whole, from);
    put_addr(&mut whole, to);
    whole.put_slice(payload);
    whole.freeze()
}

/// The parts of a datagram between pods.
pub(crate) fn decode_datagram(mut whole: Bytes) -> Result<(SocketAddr, SocketAddr, Bytes), QuicError> {
    let from = get_addr(&mut whole)?;
    let to = get_addr(&mut whole)?;
    Ok((from, to, whole))
}

pub(crate) fn put_addr(out: &mut BytesMut, addr: SocketAddr) {
    match addr.ip() {
        IpAddr::V4(v4) => {
            out.put_u8(4);
            out.put_u32(v4.to_bits());
        }
        IpAddr::V6(v6) => {
            out.put_u8(6);
            out.put_u128(v6.to_bits());
        }
    }
    out.put_u16(addr.port());
}

pub(crate) fn get_addr(from: &mut impl Buf) -> Result<SocketAddr, QuicError> {
    let mut read = || -> Result<Option<SocketAddr>, bytes::TryGetError> {
        let ip: IpAddr = match from.try_get_u8()? {
            4 => Ipv4Addr::from_bits(from.try_get_u32()?).into(),
            6 => Ipv6Addr::from_bits(from.try_get_u128()?).into(),
            _ => return Ok(None),
        };
        Ok(Some(SocketAddr::new(ip, from.try_get_u16()?)))
    };
    read().ok().flatten().ok_or(QuicError::Header)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_survive_the_wire() {
        let v4: SocketAddr = "10.64.0.2:80".parse().unwrap();
        let v6: SocketAddr = "[fd00::7]:65535".parse().unwrap();
        for header in [
            StreamHeader::Tcp { from: v4, to: v6 },
            StreamHeader::Udp { from: v6, to: v4 },
            StreamHeader::Kubelet,
            StreamHeader::Readiness,
            StreamHeader::Raft { cluster: [7; 16] },
            StreamHeader::Snapshot { cluster: [9; 16] },
            StreamHeader::Identify { ip: v6.ip() },
            StreamHeader::Changed { ip: v4.ip() },
            StreamHeader::Candidates { mark: [3; 8], addrs: vec![v4, v6] },
            StreamHeader::Volume { epoch: 7, handle: "pvc-1".to_owned() },
            StreamHeader::Hello { agent: 7 },
            StreamHeader::Duplicate { from: v6 },
            StreamHeader::Directory,
            StreamHeader::Trunk,
            StreamHeader::Forward { node: "n1".to_owned() },
        ] {
            let wire = header.encode();
            assert_eq!(usize::from(u16::from_be_bytes([wire[0], wire[1]])), wire.len() - 2);
            assert_eq!(StreamHeader::decode(&wire[2..]), Ok(header.clone()));
            for cut in 2..wire.len() {
                assert_eq!(StreamHeader::decode(&wire[2..cut]), Err(QuicError::Header), "{header:?} cut at {cut}");
            }
            let mut longer = wire[2..].to_vec();
            longer.extend_from_slice(b"more");
            assert_eq!(StreamHeader::decode(&longer), Ok(header));
        }
        assert_eq!(StreamHeader::decode(&[99]), Err(QuicError::Header));
        assert_eq!(StreamHeader::decode(&[TCP, 5, 0, 0, 0, 0, 0, 0]), Err(QuicError::Header));
        let payload = Bytes::from_static(b"payload");
        assert_eq!(decode_datagram(encode_datagram(v4, v6, &payload)), Ok((v4, v6, payload)));
        assert_eq!(decode_datagram(Bytes::from_static(&[4, 1])), Err(QuicError::Header));
    }
}
