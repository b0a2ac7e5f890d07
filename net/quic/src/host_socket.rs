//! The endpoint's UDP socket, and the runtime that receives from it.
//!
//! Packets are normally received by the endpoint's own runtime, which then has to wake a guest's worker. While such workers
//! keep sending, their runtime gets a lease and receives instead, so that one thread takes a request from the socket to
//! the guest. The endpoint's runtime ends the lease when the holder has received nothing for [`LEASE`], because it is idle
//! or busy. Busy guests can therefore delay a packet by about twice that time, also on the links to control nodes.

use crate::driver;
use dhow_switch::idle;
use parking_lot::Mutex;
use quinn::udp::{RecvMeta, Transmit, UdpSocketState};
use quinn::{AsyncUdpSocket, UdpPoller};
use std::future::poll_fn;
use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

/// The period in which the holder of a lease must receive something.
const LEASE: Duration = Duration::from_millis(5);
/// Consecutive sends by workers, none [`LEASE`] after the last, that move the reception there.
const STREAK_MIN: u32 = 8;

#[derive(Debug)]
pub(crate) struct HostSocket {
    socket: Arc<UdpSocket>,
    options: UdpSocketState,
    /// The endpoint's runtime.
    home: Handle,
    reception: Mutex<Reception>,
    streak: Mutex<Option<Streak>>,
    /// Set while a lease is being granted or held.
    is_lent: AtomicBool,
    /// Set when the kernel's send buffer was full.
    is_full: AtomicBool,
    this: Weak<Self>,
}

#[derive(Debug)]
struct Reception {
    /// Registered for reading only: with an interest in writing, each packet that leaves would wake that runtime.
    readable: AsyncFd<Arc<UdpSocket>>,
    /// The waker of quinn's endpoint.
    endpoint: Option<Waker>,
    lease: Option<Lease>,
}

#[derive(Debug)]
struct Lease {
    /// The task that receives in the holder's runtime.
    task: Waker,
    has_received: bool,
}

#[derive(Clone, Copy, Debug)]
struct Streak {
    sends: u32,
    last: std::time::Instant,
}

impl HostSocket {
    /// Takes a bound socket over. Call it inside the endpoint's runtime.
    pub(crate) fn new(socket: UdpSocket) -> io::Result<Arc<Self>> {
        let options = UdpSocketState::new((&socket).into())?;
        let socket = Arc::new(socket);
        let readable = register(socket.clone(), Interest::READABLE)?;
        Ok(Arc::new_cyclic(|this| Self {
            socket,
            options,
            home: Handle::current(),
            reception: Mutex::new(Reception { readable, endpoint: None, lease: None }),
            streak: Mutex::default(),
            is_lent: AtomicBool::new(false),
            is_full: AtomicBool::new(false),
            this: this.clone(),
        }))
    }

    /// Notes that a worker has sent what its tasks wrote, and grants its runtime a lease after a streak.
    fn note_send(&self, runtime: Handle) {
        let now = std::time::Instant::now();
        let mut streak = self.streak.lock();
        let sends =
            streak.filter(|streak| now < streak.last + LEASE).map_or(1, |streak| streak.sends.saturating_add(1));
        *streak = Some(Streak { sends, last: now });
        drop(streak);
        if sends >= STREAK_MIN && !self.is_lent.swap(true, Ordering::SeqCst) {
            self.home.spawn(lend(self.this.clone(), runtime));
        }
    }

    /// Moves the reception to a runtime. If that fails, it stays where it is.
    fn receive_in(&self, runtime: &Handle, lease: Option<Lease>) -> io::Result<()> {
        let _runtime = runtime.enter();
        let readable = register(self.socket.clone(), Interest::READABLE)?;
        let endpoint = {
            let mut reception = self.reception.lock();
            (reception.readable, reception.lease) = (readable, lease);
            reception.endpoint.clone()
        };
        // Its next poll waits on the new registration.
        endpoint.into_iter().for_each(Waker::wake);
        Ok(())
    }

    /// Returns whether the holder of the lease has used it since the last call, and still sends.
    fn renew(&self) -> bool {
        let sends = self.streak.lock().is_some_and(|streak| streak.last.elapsed() <= 2 * LEASE);
        let lease = &mut self.reception.lock().lease;
        lease.as_mut().is_some_and(|lease| std::mem::take(&mut lease.has_received)) && sends
    }
}

/// Registers a socket with the current runtime. Tokio's own sockets always have an interest in writing.
fn register(socket: Arc<UdpSocket>, interest: Interest) -> io::Result<AsyncFd<Arc<UdpSocket>>> {
    #[allow(deprecated, reason = "it is sound with an owned descriptor, and embedders may lock an older Tokio")]
    AsyncFd::with_interest(socket, interest)
}

/// Grants a lease and ends it. This task runs in the endpoint's runtime, so it does not depend on the holder.
async fn lend(socket: Weak<HostSocket>, holder: Handle) {
    let mut tasks = JoinSet::new();
    let (started, task) = tokio::sync::oneshot::channel();
    tasks.spawn_on(receive(socket.clone(), started), &holder);
    // The task starts only when a worker is free, and never if the holder has shut down.
    let lease = task.await.ok().map(|task| Lease { task, has_received: false });
    let is_granted =
        lease.is_some() && socket.upgrade().is_some_and(|socket| socket.receive_in(&holder, lease).is_ok());
    loop {
        tokio::time::sleep(LEASE).await;
        let Some(socket) = socket.upgrade() else { return };
        if !is_granted || (!socket.renew() && socket.receive_in(&socket.home, None).is_ok()) {
            *socket.streak.lock() = None;
            return socket.is_lent.store(false, Ordering::SeqCst);
        }
    }
}

/// Runs the endpoint, and the connections that get packets, whenever the socket is readable.
async fn receive(socket: Weak<HostSocket>, started: tokio::sync::oneshot::Sender<Waker>) {
    let mut started = Some(started);
    poll_fn(|cx| {
        if let Some(started) = started.take() {
            drop(started.send(cx.waker().clone()));
        } else if let Some(endpoint) = socket.upgrade().and_then(|socket| socket.reception.lock().endpoint.clone()) {
            driver::run_here(|| endpoint.wake());
        }
        Poll::<()>::Pending
    })
    .await;
}

impl AsyncUdpSocket for HostSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Poller { socket: self, writable: None })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let sent = self.options.send((&*self.socket).into(), transmit);
        if sent.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
            self.is_full.store(true, Ordering::SeqCst);
        }
        if let Some(runtime) = idle::parking_runtime() {
            self.note_send(runtime);
        }
        sent
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let Reception { readable, endpoint, lease } = &mut *self.reception.lock();
        endpoint.get_or_insert_with(|| cx.waker().clone()).clone_from(cx.waker());
        loop {
            let waker = lease.as_ref().map_or(cx.waker(), |lease| &lease.task);
            let mut ready = match ready!(readable.poll_read_ready(&mut Context::from_waker(waker))) {
                // The holder's runtime has shut down, so its lease is about to end.
                Err(_) if lease.is_some() => return Poll::Pending,
                ready => ready?,
            };
            // As in quinn's own socket, an error concerns one packet only.
            if let Ok(Ok(count)) = ready.try_io(|_| self.options.recv((&*self.socket).into(), buffers, metas)) {
                if count < buffers.len() {
                    // The kernel has no more, which saves asking again.
                    ready.clear_ready();
                }
                lease.iter_mut().for_each(|lease| lease.has_received = true);
                return Poll::Ready(Ok(count));
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.options.max_gso_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.options.gro_segments()
    }

    fn may_fragment(&self) -> bool {
        self.options.may_fragment()
    }
}

/// Lets a connection wait for room in the kernel's send buffer.
#[derive(Debug)]
struct Poller {
    socket: Arc<HostSocket>,
    /// A second descriptor of the socket, registered only during the wait.
    writable: Option<AsyncFd<Arc<UdpSocket>>>,
}

impl UdpPoller for Poller {
    fn poll_writable(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.writable.is_none() && self.socket.is_full.swap(false, Ordering::SeqCst) {
            let register = |socket| register(Arc::new(socket), Interest::WRITABLE);
            let Ok(writable) = self.socket.socket.try_clone().and_then(register) else {
                // Out of descriptors. An error would end the connection, so it tries again after other tasks.
                cx.waker().wake_by_ref();
                return Poll::Pending;
            };
            self.writable = Some(writable);
        }
        if let Some(writable) = &self.writable {
            drop(ready!(writable.poll_write_ready(cx))?);
            self.writable = None;
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::Driver;
    use tokio::runtime::{Builder, Runtime};
    use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

    /// Returns the endpoint's runtime, which runs only within `block_on`, its socket, and the guests' runtime.
    fn set_up() -> (Runtime, Arc<HostSocket>, Runtime) {
        let home = Builder::new_current_thread().enable_all().build().unwrap();
        let socket = home.block_on(async { HostSocket::new(UdpSocket::bind("127.0.0.1:0").unwrap()).unwrap() });
        (home, socket, Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap())
    }

    /// Receives as quinn's endpoint does, and returns the first byte of each packet.
    fn start_endpoint(socket: Arc<HostSocket>) -> UnboundedReceiver<u8> {
        let (received, packets) = unbounded_channel();
        let home = socket.home.clone();
        let endpoint = poll_fn(move |cx| {
            loop {
                let mut buffer = [0];
                ready!(socket.poll_recv(cx, &mut [IoSliceMut::new(&mut buffer)], &mut [RecvMeta::default()])).unwrap();
                received.send(buffer[0]).unwrap();
            }
        });
        Driver::spawn(Box::pin(endpoint), home).share();
        packets
    }

    #[test]
    fn the_endpoint_receives_again_when_the_holder_is_busy_or_gone() {
        for is_gone in [false, true] {
            let (home, socket, holder) = set_up();
            let mut packets = start_endpoint(socket.clone());
            let peer = UdpSocket::bind("127.0.0.1:0").unwrap();
            let mut pass = |byte: u8, runtime: &Runtime| {
                peer.send_to(&[byte], socket.local_addr().unwrap()).unwrap();
                let packet =
                    runtime.block_on(async { tokio::time::timeout(Duration::from_secs(30), packets.recv()).await });
                assert_eq!(packet, Ok(Some(byte)), "gone: {is_gone}");
            };
            home.spawn(lend(Arc::downgrade(&socket), holder.handle().clone()));
            home.block_on(async {
                while socket.reception.lock().lease.is_none() {
                    tokio::task::yield_now().await;
                }
            });
            // The endpoint's runtime stands still, so only the holder can receive this.
            pass(1, &holder);
            let (turns, worker) = std::sync::mpsc::sync_channel(0);
            holder.spawn(async move { worker.iter().count() });
            turns.send(()).unwrap();
            if is_gone {
                drop(turns);
                drop(holder);
            }
            pass(2, &home);
            // With the lease, its timer has ended.
            assert!(socket.reception.lock().lease.is_none());
            assert_eq!(home.metrics().num_alive_tasks(), 1);
        }
    }

    #[test]
    fn a_holder_that_never_starts_does_not_prevent_later_leases() {
        let (home, socket, holder) = set_up();
        let handle = holder.handle().clone();
        drop(holder);
        socket.is_lent.store(true, Ordering::SeqCst);
        home.block_on(lend(Arc::downgrade(&socket), handle));
        assert!(!socket.is_lent.load(Ordering::SeqCst));
    }
}
