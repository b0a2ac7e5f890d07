//! The format of relayed packets, and the synthetic addresses by which quinn knows relayed nodes.
//!
//! On the link between a node and a control node, each packet is a datagram: one byte that identifies the fragment, six
//! bytes that identify the other node, and the fragment. The control node replaces the receiver with the sender.

use crate::header::{get_addr, put_addr};
use bytes::{BufMut, Bytes, BytesMut};
use ring::digest::{SHA256, digest};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};

/// The longest packet that goes this way: the least that QUIC asks of every network. On Ethernet it fits into a datagram
/// and leaves room for the streams of the same link. Longer ones are quinn's search for a better size, and are dropped.
pub(crate) const PACKET_BYTES_MAX: usize = 1_200;

/// What precedes a part.
const HEADER_BYTES: usize = 7;

/// A node that is reached through a control node. quinn knows it by this address. It is a multicast one, which no peer
/// can have, and follows from the node's name, so that all three sides agree on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeAddr(SocketAddrV4);

impl NodeAddr {
    pub(crate) fn of(node: &str) -> NodeAddr {
        let hash = digest(&SHA256, node.as_bytes());
        let hash = hash.as_ref();
        NodeAddr::from_bytes([hash[0], hash[1], hash[2], hash[3], hash[4], hash[5]])
    }

    /// The node that quinn means by an address, if it is not one of a network.
    pub(crate) fn behind(addr: SocketAddr) -> Option<NodeAddr> {
        match addr.ip().to_canonical() {
            IpAddr::V4(ip) if ip.is_multicast() && addr.port() >= 0x8000 => {
                Some(NodeAddr(SocketAddrV4::new(ip, addr.port())))
            }
            _ => None,
        }
    }

    pub(crate) fn addr(self) -> SocketAddr {
        self.0.into()
    }

    pub(crate) fn to_bytes(self) -> [u8; 6] {
        let [a, b, c, d] = self.0.ip().octets();
        let [e, f] = self.0.port().to_be_bytes();
        [a, b, c, d, e, f]
    }

    pub(crate) fn from_bytes([a, b, c, d, e, f]: [u8; 6]) -> NodeAddr {
        // Low ports are for tunnels.
        NodeAddr(SocketAddrV4::new(Ipv4Addr::new(0xe0 | (a & 0x0f), b, c, d), u16::from_be_bytes([e | 0x80, f])))
    }
}

/// What a datagram holds of a packet. The numbers are none with which a datagram of a pod begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Part {
    Whole = 1,
    /// The first half of a packet for which the link's packets are too small.
    Head = 2,
    /// The other half. If it meets a wrong first one, the packet is refused where it is decrypted.
    Tail = 3,
}

/// A packet, or a half of one, with the node that it is for or from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Piece {
    pub(crate) part: Part,
    pub(crate) node: NodeAddr,
    pub(crate) bytes: Bytes,
}

impl Piece {
    pub(crate) fn encode(&self) -> Bytes {
        let mut datagram = BytesMut::with_capacity(HEADER_BYTES + self.bytes.len());
        datagram.put_u8(self.part as u8);
        datagram.put_slice(&self.node.to_bytes());
        datagram.put_slice(&self.bytes);
        datagram.freeze()
    }

    pub(crate) fn decode(datagram: &Bytes) -> Option<Piece> {
        let part = match datagram.first()? {
            1 => Part::Whole,
            2 => Part::Head,
            3 => Part::Tail,
            _ => return None,
        };
        let node = NodeAddr::from_bytes(datagram.get(1..HEADER_BYTES)?.try_into().ok()?);
        let bytes = datagram.slice(HEADER_BYTES..);
        (!bytes.is_empty() && bytes.len() <= PACKET_BYTES_MAX).then_some(Piece { part, node, bytes })
    }

    /// The same packet in two pieces; `None` for one that is a half already.
    pub(crate) fn halves(&self) -> Option<[Piece; 2]> {
        let middle = self.bytes.len().div_ceil(2);
        let half = |part, bytes| Piece { part, node: self.node, bytes };
        let halves = [half(Part::Head, self.bytes.slice(..middle)), half(Part::Tail, self.bytes.slice(middle..))];
        (self.part == Part::Whole && self.bytes.len() > 1).then_some(halves)
    }
}

/// How a node asks a control node under which address that one sees it. The datagrams are no [`Piece`]s.
pub(crate) struct AddressDiscovery;

impl AddressDiscovery {
    pub(crate) const QUESTION: Bytes = Bytes::from_static(&[WHERE]);

    pub(crate) fn asked(datagram: &Bytes) -> bool {
        *datagram == Self::QUESTION
    }

    pub(crate) fn answer(addr: SocketAddr) -> Bytes {
        let mut answer = BytesMut::from(&[WHERE][..]);
        put_addr(&mut answer, SocketAddr::new(addr.ip().to_canonical(), addr.port()));
        answer.freeze()
    }

    pub(crate) fn answered(datagram: &Bytes) -> Option<SocketAddr> {
        let mut addr = datagram.strip_prefix(&[WHERE])?;
        get_addr(&mut addr).ok()
    }
}

const WHERE: u8 = 5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_one_address_that_no_network_has() {
        let node = NodeAddr::of("n1");
        assert_eq!(NodeAddr::behind(node.addr()), Some(node));
        let SocketAddr::V4(v4) = node.addr() else { panic!("not IPv4") };
        let mapped = SocketAddr::new(v4.ip().to_ipv6_mapped().into(), v4.port());
        assert_eq!(NodeAddr::behind(mapped), Some(node), "as endpoints with an IPv6 address write it");
        assert_ne!(NodeAddr::of("n2"), node);
        assert_ne!(node.addr().port(), 0);
        for real in ["10.0.0.1:4000", "255.1.2.3:4000", "[fd00::1]:4000"] {
            assert_eq!(NodeAddr::behind(real.parse().unwrap()), None, "{real}");
        }
    }

    #[test]
    fn a_control_node_says_where_it_sees_a_node() {
        assert!(AddressDiscovery::asked(&AddressDiscovery::QUESTION));
        for (seen, said) in [("192.0.2.1:4000", "192.0.2.1:4000"), ("[::ffff:192.0.2.1]:4000", "192.0.2.1:4000")] {
            let answer = AddressDiscovery::answer(seen.parse().unwrap());
            assert_eq!(AddressDiscovery::answered(&answer), said.parse().ok());
            assert!(!AddressDiscovery::asked(&answer) && Piece::decode(&answer).is_none());
        }
        assert_eq!(AddressDiscovery::answered(&AddressDiscovery::QUESTION), None);
    }

    #[test]
    fn pieces_survive_the_wire_and_nothing_else_does() {
        let whole =
            Piece { part: Part::Whole, node: NodeAddr::of("n1"), bytes: Bytes::from(vec![7; PACKET_BYTES_MAX]) };
        let [head, tail] = whole.halves().unwrap();
        assert_eq!([&head.bytes[..], &tail.bytes].concat(), whole.bytes);
        for piece in [whole, head.clone(), tail] {
            assert_eq!(Piece::decode(&piece.encode()), Some(piece));
        }
        assert_eq!(head.halves(), None);
        let long = Piece { part: Part::Whole, bytes: vec![7; PACKET_BYTES_MAX + 1].into(), ..head };
        for bad in [&long.encode()[..], &[], &[1], &[1, 2, 3, 4, 5, 6, 7], &[4, 2, 3, 4, 5, 6, 7, 8]] {
            assert_eq!(Piece::decode(&Bytes::copy_from_slice(bad)), None);
        }
    }
}
