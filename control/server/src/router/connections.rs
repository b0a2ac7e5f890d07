//! Shares the API server's connections among its clients.
//!
//! A new connection is always accepted, and is *provisional*. Its first authenticated request reserves a place from the
//! caller's share. When the server is full, it closes the oldest provisional connection of the address that has the most.
//! An address has no limit, so any number of devices can share a NAT or a load balancer, even with a hostile client.

use crate::access::fairness::retry_later;
use dhow_api::status::ApiError;
use dhow_gate::User;
use dhow_tasks::{Share, Shares};
use futures_util::future::AbortHandle;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::net::{IpAddr, Ipv6Addr};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::{Notify, oneshot};

/// Open connections, each with up to some hundred KiB of buffers. Five sixths can be reserved; the rest gives a new client
/// time for its handshake.
const CONNECTIONS_MAX: u64 = 12_000;

/// All connections of the API server.
pub(super) struct Connections {
    open_max: usize,
    reservations: Shares,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    /// Provisional and reserved connections.
    open: usize,
    /// By address and ID, which is the order of arrival.
    provisional: BTreeMap<IpAddr, BTreeMap<u64, AbortHandle>>,
    /// The addresses by their number of provisional connections, and then by the age of the oldest.
    ranks: BTreeSet<(usize, Reverse<u64>, IpAddr)>,
    last_id: u64,
    evictions: u64,
}

/// One connection, which counts until this is dropped.
pub(crate) struct Connection {
    all: Arc<Connections>,
    address: IpAddr,
    id: u64,
    reservation: OnceLock<Share>,
    is_cut: AtomicBool,
    /// Closes it gracefully.
    pub(super) dismissed: Notify,
    /// The tasks that wait to read and to write.
    reader: AtomicWaker,
    writer: AtomicWaker,
}

impl Connections {
    /// Leaves at least a quarter of the process's `files_max` descriptors to the store and the other parts.
    pub(super) fn new(files_max: u64) -> Arc<Self> {
        let open_max = CONNECTIONS_MAX.min(files_max / 4 * 3) as usize;
        Arc::new(Self { open_max, reservations: Shares::new(open_max / 6 * 5), table: Mutex::default() })
    }

    pub(super) fn is_full(&self) -> bool {
        self.table.lock().open >= self.open_max
    }

    /// Adds a provisional connection, which `close` ends. If the server is full, closes another.
    pub(super) fn add(self: &Arc<Self>, peer: IpAddr, close: AbortHandle) -> Connection {
        let address = match peer.to_canonical() {
            // One machine can use a whole /64.
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address => address,
        };
        let mut table = self.table.lock();
        if table.open >= self.open_max {
            table.evict();
        }
        table.open += 1;
        table.last_id += 1;
        let id = table.last_id;
        table.edit(address, |own| own.insert(id, close));
        let (reservation, is_cut, dismissed, reader, writer) = Default::default();
        Connection { all: self.clone(), address, id, reservation, is_cut, dismissed, reader, writer }
    }
}

impl Table {
    fn evict(&mut self) {
        let Some(&(count, Reverse(id), address)) = self.ranks.last() else { return };
        self.edit(address, |own| own.remove(&id)).expect("a rank names a provisional connection").abort();
        self.evictions += 1;
        if self.evictions.is_power_of_two() {
            let limit = self.open;
            let closed = self.evictions;
            tracing::warn!(limit, closed, %address, count, "too many connections; closing those of the busiest address");
        }
        self.open -= 1;
    }

    /// Changes the provisional connections of an address, and updates its rank.
    fn edit<T>(&mut self, address: IpAddr, change: impl FnOnce(&mut BTreeMap<u64, AbortHandle>) -> T) -> T {
        let rank = |own: &BTreeMap<u64, AbortHandle>| Some((own.len(), Reverse(*own.keys().next()?), address));
        let own = self.provisional.entry(address).or_default();
        if let Some(old) = rank(own) {
            self.ranks.remove(&old);
        }
        let result = change(own);
        match rank(own) {
            Some(new) => _ = self.ranks.insert(new),
            None => _ = self.provisional.remove(&address),
        }
        result
    }
}

impl Connection {
    /// Makes all reads and writes of the socket fail, whichever task has it after an upgrade.
    pub(super) fn cut(&self) {
        self.is_cut.store(true, Ordering::SeqCst);
        self.reader.wake();
        self.writer.wake();
    }

    fn check(&self, waker: &AtomicWaker, cx: &Context<'_>) -> io::Result<()> {
        waker.register(cx.waker());
        if self.is_cut.load(Ordering::SeqCst) { Err(io::ErrorKind::ConnectionAborted.into()) } else { Ok(()) }
    }

    /// Protects the connection from being closed for another one, unless the caller has used up its share.
    pub(super) fn reserve(&self, user: &User) -> Result<(), ApiError> {
        if self.reservation.get().is_some() {
            return Ok(());
        }
        let Connections { reservations, table, .. } = &*self.all;
        let refusal = || retry_later(reservations.refusal(user.tenant(), "connections to the API server"));
        let share = reservations.take(user.tenant()).ok_or_else(refusal)?;
        let mut table = table.lock();
        if table.edit(self.address, |own| own.remove(&self.id)).is_some() {
            self.reservation.get_or_init(|| share);
        }
        // Without a reservation by now, it has just been evicted.
        self.reservation.get().map(|_| ()).ok_or_else(refusal)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let mut table = self.all.table.lock();
        if self.reservation.get().is_some() || table.edit(self.address, |own| own.remove(&self.id)).is_some() {
            table.open -= 1;
        }
    }
}

/// A socket that owns its [`Connection`], so that it still counts after an upgrade has moved it to another task.
pub(super) struct Socket {
    pub(super) stream: TcpStream,
    pub(super) connection: Arc<Connection>,
    /// Tells its receiver that the socket was dropped.
    pub(super) _open: oneshot::Sender<()>,
}

impl AsyncRead for Socket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.connection.check(&self.connection.reader, cx)?;
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.connection.check(&self.connection.writer, cx)?;
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.connection.check(&self.connection.writer, cx)?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Allows 120 connections, of which 100 can be reserved.
    const FILES: u64 = 160;
    const NAT: &str = "192.0.2.1";

    fn open(all: &Arc<Connections>, peer: &str) -> (Connection, AbortHandle) {
        let (close, _) = AbortHandle::new_pair();
        (all.add(peer.parse().unwrap(), close.clone()), close)
    }

    #[test]
    fn a_flood_closes_only_its_own_oldest_connections() {
        let all = Connections::new(FILES);
        let slow = open(&all, "192.0.2.2");
        let flood: Vec<_> = (0..300).map(|host| open(&all, &format!("2001:db8::{host}"))).collect();
        assert!(!slow.1.is_aborted());
        assert!(flood.iter().enumerate().all(|(at, (_, close))| close.is_aborted() == (at < 300 - 119)));
        assert!(flood[0].0.reserve(&User::system("late")).is_err());
        drop((slow, flood));
        let table = all.table.lock();
        assert_eq!((table.open, table.provisional.len(), table.ranks.len()), (0, 0, 0));
    }

    #[test]
    fn devices_connect_from_the_address_of_a_flood() {
        let all = Connections::new(FILES);
        let mut flood = Vec::new();
        let mut devices = Vec::new();
        for number in 0..100 {
            let device = open(&all, NAT);
            flood.extend((0..10).map(|_| open(&all, NAT)));
            device.0.reserve(&User::authenticated(format!("system:node:{number}"), [])).unwrap();
            devices.push(device);
        }
        assert!(devices.iter().all(|(_, close)| !close.is_aborted()));
        assert_eq!(flood.iter().filter(|(_, close)| !close.is_aborted()).count(), 20);
    }

    #[test]
    fn the_accounts_of_a_namespace_have_one_share() {
        let all = Connections::new(FILES);
        let mut noisy: Vec<_> = (0..120).map(|name| (open(&all, NAT).0, name.to_string())).collect();
        noisy.retain(|(connection, name)| connection.reserve(&User::service_account("noisy", name)).is_ok());
        assert_eq!((noisy.len(), all.table.lock().open), (75, 75));
        assert!(open(&all, NAT).0.reserve(&User::service_account("quiet", "0")).is_ok());
    }
}
