//! Carries the packets of one QUIC connection over a byte stream, for networks without UDP.
//!
//! quinn knows the other end by a synthetic address, so identities, streams and datagrams work as they do over UDP.
//! Each packet follows its length in two big-endian bytes. The connection and its tunnel end together.

use crate::connection::Connection;
use parking_lot::Mutex;
use quinn::udp::Transmit;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;

/// The ALPN name and version of a TLS connection that is a tunnel.
pub const TUNNEL_PROTOCOL: &str = "dhow-link/1";

/// As on Ethernet. Longer packets are probes for a larger size, and dropping them here saves their traffic.
const PACKET_BYTES_MAX: usize = 1_500;
/// Limits of a tunnel's unwritten packets. Later ones are dropped, which makes QUIC slow down to the stream's speed.
const UNSENT_BYTES_MAX: usize = 256 << 10;
const UNSENT_AGE_MAX: Duration = Duration::from_millis(250);
/// Packets of all tunnels that wait for quinn. Then the tunnels stop reading, and continue in turn.
const ARRIVED_MAX: usize = 256;
/// A tunnel that has no connection after this time is closed.
const UNUSED_MAX: Duration = Duration::from_secs(15);
/// The port of all synthetic addresses. Those of relayed nodes are multicast too, but have high ports.
const PORT: u16 = 1;

type Packet = (SocketAddr, Vec<u8>);

/// Owns the task that carries a dialed connection. Dropping it ends the connection.
pub struct Tunnel {
    pub(crate) _task: JoinSet<()>,
}

/// The tunnels of one endpoint.
pub(crate) struct Tunnels {
    open: Mutex<BTreeMap<SocketAddr, Arc<State>>>,
    next_id: AtomicU32,
    arrivals: mpsc::Sender<Packet>,
    arrived: Mutex<mpsc::Receiver<Packet>>,
}

struct State {
    /// The other end of the stream.
    peer: SocketAddr,
    /// The frames to write, and the time of the first.
    unsent: Mutex<Option<(Vec<u8>, Instant)>>,
    filled: Notify,
    connection: watch::Sender<Option<Connection>>,
}

/// Returns the canonical form of a tunnel's address, or `None` for any other.
pub(crate) fn address(addr: SocketAddr) -> Option<SocketAddr> {
    let ip = addr.ip().to_canonical();
    (addr.port() == PORT && ip.is_multicast()).then(|| SocketAddr::new(ip, PORT))
}

impl Tunnels {
    pub(crate) fn new() -> Arc<Self> {
        #[expect(clippy::disallowed_methods, reason = "each tunnel waits its turn for one place")]
        let (arrivals, arrived) = mpsc::channel(ARRIVED_MAX);
        Arc::new(Self { open: Mutex::default(), next_id: AtomicU32::new(0), arrivals, arrived: Mutex::new(arrived) })
    }

    pub(crate) fn add(self: &Arc<Self>, peer: SocketAddr) -> Entry {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let addr = SocketAddr::new(IpAddr::V4(Ipv4Addr::from_bits(0xe000_0000 | (id & 0x0fff_ffff))), PORT);
        let (unsent, filled, connection) = Default::default();
        let state = Arc::new(State { peer, unsent, filled, connection });
        self.open.lock().insert(addr, state.clone());
        Entry { tunnels: self.clone(), addr, state }
    }

    /// Ties a new connection to its tunnel, if it has one. A tunnel's second connection is closed.
    pub(crate) fn attach(&self, connection: &Connection) {
        let Some(addr) = address(connection.remote_addr()) else { return };
        let open = self.open.lock();
        if let Some(state) = open.get(&addr).filter(|state| state.connection.borrow().is_none()) {
            connection.set_tunnel_peer(state.peer);
            state.connection.send_replace(Some(connection.clone()));
        } else {
            // quinn holds the connection's lock while it sends, which takes this one.
            drop(open);
            connection.close();
        }
    }

    pub(crate) fn send(&self, to: SocketAddr, transmit: &Transmit<'_>) {
        let size = transmit.segment_size.unwrap_or(transmit.contents.len()).max(1);
        let Some(state) = self.open.lock().get(&to).filter(|_| size <= PACKET_BYTES_MAX).cloned() else { return };
        let mut unsent = state.unsent.lock();
        let (frames, since) = unsent.get_or_insert_with(|| (Vec::new(), Instant::now()));
        if frames.len() < UNSENT_BYTES_MAX && since.elapsed() < UNSENT_AGE_MAX {
            for packet in transmit.contents.chunks(size) {
                frames.extend_from_slice(&(packet.len() as u16).to_be_bytes());
                frames.extend_from_slice(packet);
            }
        }
        drop(unsent);
        state.filled.notify_one();
    }

    pub(crate) fn poll_packets(&self, cx: &mut Context<'_>, limit: usize) -> Poll<Vec<Packet>> {
        let mut packets = Vec::new();
        let polled = self.arrived.lock().poll_recv_many(cx, &mut packets, limit);
        polled.map(|_| packets)
    }
}

/// A tunnel's place in the table. Dropping it closes the connection.
pub(crate) struct Entry {
    tunnels: Arc<Tunnels>,
    pub(crate) addr: SocketAddr,
    state: Arc<State>,
}

impl Entry {
    /// Moves packets in both directions until the stream or the connection ends.
    pub(crate) async fn carry(self, stream: impl AsyncRead + AsyncWrite) {
        let (reader, writer) = tokio::io::split(stream);
        let ended = tokio::select! {
            ended = self.read(BufReader::new(reader)) => ended,
            ended = self.write(writer) => ended,
            () = self.until_unused() => Ok(()),
        };
        tracing::debug!(peer = %self.state.peer, ?ended, "a tunnel ended");
    }

    async fn read(&self, mut reader: impl AsyncRead + Unpin) -> io::Result<()> {
        loop {
            let len = usize::from(reader.read_u16().await?);
            if !(1..=PACKET_BYTES_MAX).contains(&len) {
                return Err(io::Error::new(io::ErrorKind::InvalidData, format!("a packet of {len} bytes")));
            }
            let mut packet = vec![0; len];
            reader.read_exact(&mut packet).await?;
            self.tunnels.arrivals.send((self.addr, packet)).await.map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
    }

    async fn write(&self, mut writer: impl AsyncWrite + Unpin) -> io::Result<()> {
        loop {
            self.state.filled.notified().await;
            let unsent = self.state.unsent.lock().take();
            if let Some((frames, _)) = unsent {
                writer.write_all(&frames).await?;
                writer.flush().await?;
            }
        }
    }

    async fn until_unused(&self) {
        let mut attached = self.state.connection.subscribe();
        let attached = async { attached.wait_for(Option::is_some).await.ok().and_then(|found| found.clone()) };
        if let Ok(Some(connection)) = tokio::time::timeout(UNUSED_MAX, attached).await {
            connection.closed().await;
        }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.tunnels.open.lock().remove(&self.addr);
        if let Some(connection) = self.state.connection.send_replace(None).filter(|open| !open.is_closed()) {
            connection.close();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unread::tests::identity;
    use crate::{Endpoint, StreamHeader, Timing};

    const PEER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7);

    #[tokio::test]
    async fn a_connection_works_over_a_stream_and_ends_with_it() {
        let tls = identity();
        let [node, control] = [(); 2].map(|()| Endpoint::bind("127.0.0.1:0".parse().unwrap(), &tls).unwrap());
        let (near, far) = tokio::io::duplex(4096);
        let server = control.clone();
        let served = tokio::spawn(async move { server.serve_tunnel(far, PEER).await });
        let (here, there) = tokio::join!(node.connect_through(near, PEER, "n", Timing::Usual), control.accept());
        let (here, tunnel) = here.unwrap();
        let there = there.unwrap();
        assert_eq!((there.is_tunneled(), there.is_relayed(), there.remote_addr()), (true, false, PEER));

        let sent = vec![7; 2 * UNSENT_BYTES_MAX];
        let mut stream = here.open(&StreamHeader::Kubelet).await.unwrap();
        stream.write_all(&sent).await.unwrap();
        stream.shutdown().await.unwrap();
        let mut received = Vec::new();
        there.accept().await.unwrap().1.read_to_end(&mut received).await.unwrap();
        assert!(received == sent);

        drop(tunnel);
        served.await.unwrap();
        assert!(here.is_closed() && there.is_closed());
        assert!(control.socket().tunnels().open.lock().is_empty());
    }

    #[tokio::test]
    async fn only_packets_of_a_valid_length_are_read() {
        use io::ErrorKind::{InvalidData, UnexpectedEof};
        for (bytes, packets, error) in
            [(&[0, 1, 9, 0, 2, 9][..], 1, UnexpectedEof), (&[0, 0], 0, InvalidData), (b"HTTP/1.1 302", 0, InvalidData)]
        {
            let tunnels = Tunnels::new();
            let found = tunnels.add(PEER).read(bytes).await.unwrap_err().kind();
            assert_eq!((tunnels.arrived.lock().len(), found), (packets, error), "{bytes:?}");
        }
    }

    #[test]
    fn a_stalled_stream_queues_a_bounded_amount() {
        let tunnels = Tunnels::new();
        let contents = [0; 1000];
        let entry = tunnels.add(PEER);
        let packet =
            Transmit { destination: entry.addr, ecn: None, contents: &contents, segment_size: None, src_ip: None };
        (0..1000).for_each(|_| tunnels.send(entry.addr, &packet));
        let (frames, _) = entry.state.unsent.lock().take().unwrap();
        assert!(frames.len() <= UNSENT_BYTES_MAX + 1002 && frames.starts_with(&[3, 232]));
    }
}
