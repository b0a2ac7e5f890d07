//! The UDP socket that quinn uses, extended with synthetic addresses for relayed nodes and tunnels.

use crate::relay::detours::Detours;
use crate::relay::direct::{DirectPaths, Marked, PREFIX_BYTES};
use crate::relay::packet::{NodeAddr, PACKET_BYTES_MAX};
use crate::tunnel::{self, Tunnels};
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use std::fmt;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

/// A socket of the host, and the ways to nodes beside it.
pub(crate) struct Socket {
    host: Arc<dyn AsyncUdpSocket>,
    detours: Arc<Detours>,
    direct: Arc<DirectPaths>,
    tunnels: Arc<Tunnels>,
    tunnels_first: AtomicBool,
    is_ipv6: bool,
}

impl Socket {
    pub(crate) fn new(host: Arc<dyn AsyncUdpSocket>) -> io::Result<Socket> {
        let is_ipv6 = host.local_addr()?.is_ipv6();
        Ok(Socket {
            host,
            detours: Arc::default(),
            direct: Arc::new(DirectPaths::new()),
            tunnels: Tunnels::new(),
            tunnels_first: AtomicBool::new(false),
            is_ipv6,
        })
    }

    /// The same ways to nodes, beside another socket of the host.
    pub(crate) fn moved_to(&self, host: Arc<dyn AsyncUdpSocket>) -> io::Result<Socket> {
        let is_ipv6 = host.local_addr()?.is_ipv6();
        Ok(Socket {
            host,
            detours: self.detours.clone(),
            direct: self.direct.clone(),
            tunnels: self.tunnels.clone(),
            tunnels_first: AtomicBool::new(false),
            is_ipv6,
        })
    }

    pub(crate) fn detours(&self) -> &Arc<Detours> {
        &self.detours
    }

    pub(crate) fn tunnels(&self) -> &Arc<Tunnels> {
        &self.tunnels
    }

    pub(crate) fn direct(&self) -> &Arc<DirectPaths> {
        &self.direct
    }

    /// Sends a packet that is not quinn's. It may get lost.
    pub(crate) fn send(&self, to: SocketAddr, packet: &[u8]) {
        let destination = self.in_family(to);
        let transmit = Transmit { destination, ecn: None, contents: packet, segment_size: None, src_ip: None };
        if let Err(error) = self.host.try_send(&transmit) {
            tracing::trace!(%to, %error, "sending a path probe failed");
        }
    }

    /// An address in the form in which this socket has it.
    fn in_family(&self, addr: SocketAddr) -> SocketAddr {
        match addr {
            SocketAddr::V4(v4) if self.is_ipv6 => SocketAddr::new(IpAddr::V6(v4.ip().to_ipv6_mapped()), v4.port()),
            addr => addr,
        }
    }

    fn poll_udp(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        loop {
            // All this came through the host's socket before, so it cannot crowd that one out.
            let arrived = self.detours.take(cx, buffers);
            if !arrived.is_empty() {
                for (packet, meta) in arrived.iter().zip(metas) {
                    let addr = self.in_family(packet.from.addr());
                    let len = packet.len;
                    *meta = RecvMeta { addr, len, stride: len, ecn: None, dst_ip: None };
                }
                return Poll::Ready(Ok(arrived.len()));
            }
            let count = ready!(self.host.poll_recv(cx, buffers, metas))?;
            if self.direct.any() {
                buffers.iter_mut().zip(&mut metas[..count]).for_each(|(buffer, meta)| self.sift(buffer, meta));
            }
            if metas[..count].iter().any(|meta| meta.len > 0) {
                return Poll::Ready(Ok(count));
            }
        }
    }

    fn poll_tunnels(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let packets = ready!(self.tunnels.poll_packets(cx, buffers.len()));
        for (((from, packet), buffer), meta) in packets.iter().zip(buffers).zip(metas) {
            let len = packet.len().min(buffer.len());
            buffer[..len].copy_from_slice(&packet[..len]);
            *meta = RecvMeta { addr: self.in_family(*from), len, stride: len, ecn: None, dst_ip: None };
        }
        Poll::Ready(Ok(packets.len()))
    }

    /// Takes the marked packets out of a buffer, and moves the others together.
    fn sift(&self, buffer: &mut [u8], meta: &mut RecvMeta) {
        let stride = meta.stride.max(1);
        let mut kept = 0;
        let mut at = 0;
        while at < meta.len {
            let packet = at..meta.len.min(at + stride);
            at = packet.end;
            match self.direct.read(meta.addr, &buffer[packet.clone()]) {
                None => {
                    let len = packet.len();
                    buffer.copy_within(packet, kept);
                    kept += len;
                }
                Some(Marked::Packet(node, packet)) => self.detours.arrive(node, packet),
                Some(Marked::Probe(reply)) => self.send(meta.addr, &reply),
                Some(Marked::Else) => {}
            }
        }
        meta.len = kept;
    }
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Socket").field("host", &self.host).finish_non_exhaustive()
    }
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.host.clone().create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if let Some(tunnel) = tunnel::address(transmit.destination) {
            self.tunnels.send(tunnel, transmit);
            return Ok(());
        }
        let Some(node) = NodeAddr::behind(transmit.destination) else {
            return self.host.try_send(transmit);
        };
        let size = transmit.segment_size.unwrap_or(transmit.contents.len()).max(1);
        if size > PACKET_BYTES_MAX {
            return Ok(());
        }
        let packets = transmit.contents.chunks(size);
        let Some((addr, prefix)) = self.direct.to(node) else {
            packets.for_each(|packet| self.detours.send(node, packet));
            return Ok(());
        };
        let mut contents = Vec::with_capacity(transmit.contents.len() + packets.len() * PREFIX_BYTES);
        for packet in packets {
            contents.extend_from_slice(&prefix);
            contents.extend_from_slice(packet);
        }
        self.host.try_send(&Transmit {
            destination: self.in_family(addr),
            ecn: transmit.ecn,
            contents: &contents,
            segment_size: transmit.segment_size.map(|size| size + PREFIX_BYTES),
            src_ip: None,
        })
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        // Alternating keeps busy tunnels from starving UDP, which carries consensus, and the reverse.
        let tunnels_first = self.tunnels_first.fetch_not(Ordering::Relaxed);
        for is_tunnels in [tunnels_first, !tunnels_first] {
            let polled =
                if is_tunnels { self.poll_tunnels(cx, buffers, metas) } else { self.poll_udp(cx, buffers, metas) };
            if polled.is_ready() {
                return polled;
            }
        }
        Poll::Pending
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.host.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.host.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.host.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.host.may_fragment()
    }
}
