//! A host socket with the same interface as an in-memory pipe.
//!
//! Reads and writes go directly to the kernel, apart from [`coalescing`]. The kernel may accept a byte-level write only
//! in part. Its caller may never poll again, so the remainder goes to a bounded queue that one task drains.

use crate::error::{ReadError, Reset};
use crate::stream::coalescing::{self, HELD_BYTES_MAX};
use crate::stream::peer::Input;
use crate::stream::pipe::PIPE_BYTES_MAX;
use crate::stream::{Breaker, KeepAlive};
use bytes::{Buf, Bytes};
use dhow_tasks::Share;
use parking_lot::Mutex;
use rustix::net::RecvFlags;
use socket2::{SockRef, TcpKeepalive};
use std::collections::VecDeque;
use std::io;
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::runtime::Handle;
use tokio::time::sleep;

/// The most that one byte-level read asks of the kernel.
const READ_BYTES_MAX: usize = 16 * 1024;
/// How long after bytes have come it is looked again for their end: a connection that is busy pays ten looks a second.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// The longest times and the largest count of keep-alive that Linux takes.
const KEEP_ALIVE_SECONDS_MAX: u64 = 32_767;
const KEEP_ALIVE_COUNT_MAX: u32 = 127;

/// One end of a kernel connection.
pub(crate) struct HostStream {
    read: OwnedReadHalf,
    /// Read to find out whether there is something to read.
    ahead: Mutex<Bytes>,
    read_ended: AtomicBool,
    socket: Arc<Socket>,
}

/// The part that a draining task and the pod's list of connections share.
pub(crate) struct Socket {
    write: OwnedWriteHalf,
    runtime: Handle,
    rest: Mutex<Rest>,
    reset: AtomicBool,
}

/// Accepted bytes that the kernel has not taken yet.
#[derive(Default)]
struct Rest {
    /// See [`coalescing`]. It is empty while the queue is in use.
    held: Vec<u8>,
    queue: VecDeque<Bytes>,
    len: usize,
    /// A task is at work; it alone writes until the queue is empty.
    draining: bool,
    /// Nothing more comes; once the queue is empty the kernel is told.
    finished: bool,
    broken: bool,
    /// Freed with the socket, which a draining task may keep beyond its stream.
    _descriptor: Option<Share>,
    waker: Option<Waker>,
}

impl HostStream {
    /// Takes a connected socket over. Must be called inside a tokio runtime with I/O, which then serves the socket.
    pub(crate) fn new(stream: TcpStream, runtime: Handle) -> HostStream {
        let (read, write) = stream.into_split();
        let socket = Arc::new(Socket { write, runtime, rest: Mutex::default(), reset: AtomicBool::new(false) });
        HostStream { read, ahead: Mutex::default(), read_ended: AtomicBool::new(false), socket }
    }

    /// Keeps a share of the [descriptors](crate::descriptors) until the socket is closed.
    pub(crate) fn holding(self, descriptor: Share) -> HostStream {
        self.socket.rest.lock()._descriptor = Some(descriptor);
        self
    }

    pub(crate) fn breaker(&self) -> Breaker {
        Breaker::Host(Arc::downgrade(&self.socket))
    }

    pub(crate) fn socket(&self) -> &Arc<Socket> {
        &self.socket
    }

    pub(crate) fn try_read(&self, max: usize) -> Result<Option<Bytes>, ReadError> {
        coalescing::release();
        self.check_open()?;
        let mut ahead = self.ahead.lock();
        if ahead.is_empty() {
            return self.read_kernel(max.clamp(1, READ_BYTES_MAX));
        }
        let len = ahead.len().min(max.max(1));
        Ok(Some(ahead.split_to(len)))
    }

    /// Readiness as the runtime knows it can be out of date; a guest would call that a lie. So this reads ahead, and is
    /// ready when there is something.
    pub(crate) fn poll_readable(&self, cx: &mut Context<'_>, window: Option<usize>) -> Poll<()> {
        let mut ahead = self.ahead.lock();
        loop {
            if !ahead.is_empty() || self.check_open().is_err() {
                return Poll::Ready(());
            }
            // An error of the runtime's shows again at the read.
            match self.read.as_ref().poll_read_ready(cx) {
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(_)) => return Poll::Ready(()),
                Poll::Pending => return Poll::Pending,
            }
            match self.read_kernel(window.unwrap_or(READ_BYTES_MAX)) {
                Ok(Some(bytes)) => *ahead = bytes,
                Ok(None) => {}
                Err(_) => return Poll::Ready(()),
            }
        }
    }

    pub(crate) fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.check_open() {
            Err(ReadError::Reset) => return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
            Err(ReadError::Eof) => return Poll::Ready(Ok(())),
            Ok(()) => {}
        }
        {
            let mut ahead = self.ahead.lock();
            if !ahead.is_empty() {
                let len = ahead.len().min(buf.remaining());
                buf.put_slice(&ahead.split_to(len));
                return Poll::Ready(Ok(()));
            }
        }
        std::pin::Pin::new(&mut self.read).poll_read(cx, buf)
    }

    /// Whether reading still makes sense.
    fn check_open(&self) -> Result<(), ReadError> {
        if self.socket.reset.load(Ordering::Acquire) {
            return Err(ReadError::Reset);
        }
        if self.read_ended.load(Ordering::Acquire) { Err(ReadError::Eof) } else { Ok(()) }
    }

    /// Asks the kernel. An end is remembered, since the kernel tells of a reset only once.
    fn read_kernel(&self, max: usize) -> Result<Option<Bytes>, ReadError> {
        let socket = self.read.as_ref();
        let mut buffer = [MaybeUninit::uninit(); READ_BYTES_MAX];
        // A short read does not show that the socket is empty: Linux also stops at a mark of urgent data.
        let receive = || {
            let ((bytes, _), _) = rustix::net::recv(socket, &mut buffer[..max], RecvFlags::empty())?;
            Ok(Bytes::copy_from_slice(bytes))
        };
        match socket.try_io(Interest::READABLE, receive) {
            Ok(bytes) if bytes.is_empty() => {
                self.read_ended.store(true, Ordering::Release);
                Err(ReadError::Eof)
            }
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            Err(_) => {
                self.socket.reset.store(true, Ordering::Release);
                Err(ReadError::Reset)
            }
        }
    }

    pub(crate) fn set_keep_alive(&self, keep_alive: &KeepAlive) {
        let socket = SockRef::from(self.socket.write.as_ref());
        let KeepAlive { enabled, idle, interval, count } = *keep_alive;
        // The kernel counts whole seconds.
        let seconds = |time: Duration| Duration::from_secs(time.as_secs().clamp(1, KEEP_ALIVE_SECONDS_MAX));
        let options = TcpKeepalive::new().with_time(seconds(idle)).with_interval(seconds(interval));
        let options = options.with_retries(count.clamp(1, KEEP_ALIVE_COUNT_MAX));
        let set = if enabled { socket.set_tcp_keepalive(&options) } else { socket.set_keepalive(false) };
        if let Err(error) = set {
            tracing::debug!(%error, "setting TCP keepalive failed");
        }
    }

    pub(crate) fn writable_bytes(&self) -> usize {
        let rest = self.socket.rest.lock();
        if rest.broken || rest.finished { PIPE_BYTES_MAX } else { PIPE_BYTES_MAX.saturating_sub(rest.len) }
    }

    /// Returns how many more bytes fit into a reduced window. If none do, it registers the writer's waker.
    pub(crate) fn room_within(&self, window: usize, cx: Option<&Context<'_>>) -> usize {
        let mut rest = self.socket.rest.lock();
        let room = if rest.broken || rest.finished { window } else { window.saturating_sub(rest.len) };
        if let (0, Some(cx)) = (room, cx) {
            rest.waker = Some(cx.waker().clone());
        }
        room
    }

    /// Bytes that are held back do not count toward the window, so the caller says whether it has room for them.
    pub(crate) fn try_write(&self, bytes: Bytes, may_hold: bool) -> Result<(), Reset> {
        let may_hold = may_hold && coalescing::hold(&self.socket);
        let mut rest = self.socket.rest.lock();
        if rest.broken || rest.finished {
            return Err(Reset);
        }
        if may_hold && !rest.draining && rest.held.len() + bytes.len() <= HELD_BYTES_MAX {
            rest.held.extend_from_slice(&bytes);
        } else {
            self.socket.send(&mut rest, bytes);
        }
        if rest.broken { Err(Reset) } else { Ok(()) }
    }

    pub(crate) fn poll_writable(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut rest = self.socket.rest.lock();
        if rest.broken || rest.finished || rest.len < PIPE_BYTES_MAX {
            return Poll::Ready(());
        }
        rest.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    pub(crate) fn poll_write_vectored(
        &self,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_flush(cx))?;
        loop {
            match self.socket.write.as_ref().try_write_vectored(bufs) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    ready!(self.socket.write.as_ref().poll_write_ready(cx))?;
                }
                done => return Poll::Ready(done),
            }
        }
    }

    /// Ready when the kernel has everything.
    pub(crate) fn poll_flush(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut rest = self.socket.rest.lock();
        if !rest.held.is_empty() {
            self.socket.send(&mut rest, Bytes::new());
        }
        if rest.broken {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if !rest.draining {
            return Poll::Ready(Ok(()));
        }
        rest.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    pub(crate) fn is_flushed(&self) -> bool {
        self.socket.release();
        let rest = self.socket.rest.lock();
        rest.broken || !rest.draining
    }

    pub(crate) fn shutdown_write(&self) {
        self.socket.release();
        let mut rest = self.socket.rest.lock();
        let first = !std::mem::replace(&mut rest.finished, true);
        if first && !rest.draining {
            self.socket.shutdown(Shutdown::Write);
        }
    }

    pub(crate) fn shutdown_read(&self) {
        self.read_ended.store(true, Ordering::Release);
        self.socket.shutdown(Shutdown::Read);
    }

    pub(crate) fn reset(&self) {
        self.socket.release();
        self.socket.reset();
    }
}

impl Socket {
    /// Sends the bytes that are held back.
    pub(super) fn release(self: &Arc<Self>) {
        self.send(&mut self.rest.lock(), Bytes::new());
    }

    /// Sends the bytes that are held back and then these, and queues what the kernel does not take.
    fn send(self: &Arc<Self>, rest: &mut Rest, bytes: Bytes) {
        for mut bytes in [std::mem::take(&mut rest.held).into(), bytes] {
            while !bytes.is_empty() && !rest.draining && !rest.broken {
                match self.write.as_ref().try_write(&bytes) {
                    Ok(count) => bytes.advance(count),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                        rest.draining = true;
                        self.runtime.spawn(drain(self.clone()));
                    }
                    Err(_) => rest.broken = true,
                }
            }
            if !bytes.is_empty() && !rest.broken {
                rest.len += bytes.len();
                rest.queue.push_back(bytes);
            }
        }
    }

    pub(crate) fn fd(&self) -> RawFd {
        self.write.as_ref().as_raw_fd()
    }

    pub(crate) fn input(&self) -> Input {
        Input::of_socket(self.write.as_ref())
    }

    /// Returns the bytes that the kernel has not taken yet.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.rest.lock().len
    }

    /// Waits until the other end sends no more, whether or not all has been read.
    pub(crate) async fn ended(&self) -> ReadError {
        let socket = self.write.as_ref();
        // The kernel tells of bytes in the same way, and they may lie there for long.
        while socket.ready(Interest::READABLE).await.is_ok_and(|ready| !ready.is_read_closed()) {
            sleep(LOOK_AGAIN).await;
        }
        match socket.ready(Interest::READABLE | Interest::WRITABLE).await {
            Ok(ready) if !ready.is_write_closed() => ReadError::Eof,
            _ => ReadError::Reset,
        }
    }

    pub(crate) fn reset(&self) {
        self.reset.store(true, Ordering::Release);
        // Disconnecting sends a reset and wakes whoever waits. Shutting down would first tell the other end of an orderly end.
        if let Err(error) = rustix::net::connect_unspec(self.write.as_ref()) {
            tracing::debug!(%error, "resetting a socket failed");
        }
        let waker = {
            let mut rest = self.rest.lock();
            rest.broken = true;
            rest.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// A socket whose other end is gone already cannot be shut down; that is as good.
    fn shutdown(&self, how: Shutdown) {
        if let Err(error) = SockRef::from(self.write.as_ref()).shutdown(how) {
            tracing::trace!(%error, "socket was already closed");
        }
    }
}

/// Gives the rest to the kernel as it takes it. Ends when nothing is left or the connection breaks; a pod's removal
/// breaks it.
async fn drain(socket: Arc<Socket>) {
    loop {
        let ready = socket.write.as_ref().writable().await.is_ok();
        let (done, waker) = {
            let mut rest = socket.rest.lock();
            rest.broken |= !ready;
            rest.write_some(socket.write.as_ref());
            let done = rest.broken || rest.queue.is_empty();
            if done {
                rest.draining = false;
                rest.queue = VecDeque::new();
                rest.len = 0;
            }
            let room = done || rest.len <= PIPE_BYTES_MAX / 2;
            (done, if room { rest.waker.take() } else { None })
        };
        if let Some(waker) = waker {
            waker.wake();
        }
        if done {
            break;
        }
    }
    if socket.rest.lock().finished {
        socket.shutdown(Shutdown::Write);
    }
}

impl Rest {
    fn write_some(&mut self, stream: &TcpStream) {
        while let Some(front) = self.queue.front_mut() {
            match stream.try_write(front) {
                Ok(count) => {
                    front.advance(count);
                    self.len -= count;
                    if front.is_empty() {
                        self.queue.pop_front();
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(_) => {
                    self.broken = true;
                    return;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
