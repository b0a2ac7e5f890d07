//! HTTP connection timeouts: a client must send its first bytes in time and keep reading, or it would hold its instance
//! forever.
//!
//! Writes are batched when many connections have output, so a sleeping client is woken once for all responses instead
//! of once for each.

use std::cell::Cell;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{self, Duration};

use bytes::Bytes;
use dhow_switch::{BoxFuture, BufferGauge};
use hyper::rt::Timer;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep, timeout};

use super::buffer_sizes::BufferSizes;
use super::stalls::StallLimit;

/// How long a connection may be silent, or take to send a request's head.
pub(crate) const HEAD_MAX: Duration = Duration::from_secs(75);
/// How long a write may wait until some of it is taken. A client may be as slow as it likes; nobody who still reads
/// takes nothing at all for so long.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(75);
/// How long a client that has been answered may go on sending. Whoever is cut off while it sends hears of that, and not of the
/// answer.
const REST_MAX: Duration = Duration::from_secs(5);
/// So much of it is read at a time, and forgotten.
const REST_BYTES: usize = 8 << 10;
/// With so much to write, a connection does not give way to others before.
const ENOUGH_BYTES: usize = 16 << 10;
/// What a client of HTTP/2 says first. No request of HTTP/1 begins like this.
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

thread_local! {
    /// How often this thread has written to connections since it slept last, and between its last two sleeps.
    static WRITES: Cell<[u32; 2]> = const { Cell::new([0; 2]) };
}

/// This thread has slept, and goes on.
pub(crate) fn begin_turn() {
    let [now, _] = WRITES.get();
    WRITES.set([0, now]);
}

/// Notes that this thread is about to write, and tells whether others are likely to do so as well before it sleeps: if it
/// has been so in this turn or in the last.
fn is_busy() -> bool {
    let [now, before] = WRITES.get();
    WRITES.set([now.saturating_add(1), before]);
    now > 0 || before > 1
}

/// What the client of a connection speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Http1,
    Http2,
}

/// Breaks a connection that takes nothing of what is written to it.
pub(crate) struct TimedStream<S> {
    stream: S,
    /// What has been read to tell the protocol, and is yet to be read again.
    head: Bytes,
    /// Is there only while a write waits, or a client sends what nobody reads: most never do.
    limit: Option<BoxFuture<()>>,
    stall_limit: StallLimit,
    /// When the write that waits began to.
    stalled_at: Option<Instant>,
    sizes: BufferSizes,
    /// Grows with each write, and is odd while one waits: for who has given the connection away.
    writes: Arc<AtomicU64>,
    /// The client has more to send than a request's head, of which some may be on its way.
    sends: Arc<AtomicBool>,
    /// The others have their turn before the write that was tried last.
    gives_way: bool,
}

impl<S: AsyncRead + Unpin> TimedStream<S> {
    /// Waits until a connection has said what it speaks, which takes one byte of most. One that does not is an error.
    pub(crate) async fn open(mut stream: S) -> io::Result<(Self, Protocol)> {
        let mut head = [0; PREFACE.len()];
        let mut len = 0;
        let read = async {
            while len < head.len() && PREFACE.starts_with(&head[..len]) {
                match stream.read(&mut head[len..]).await? {
                    0 => break,
                    more => len += more,
                }
            }
            io::Result::Ok(())
        };
        timeout(HEAD_MAX, read).await??;
        let protocol = if head == *PREFACE { Protocol::Http2 } else { Protocol::Http1 };
        Ok((Self::new(stream, Bytes::copy_from_slice(&head[..len])), protocol))
    }
}

impl<S> TimedStream<S> {
    fn new(stream: S, head: Bytes) -> Self {
        Self {
            stream,
            head,
            limit: None,
            stall_limit: StallLimit::default(),
            stalled_at: None,
            sizes: BufferSizes::default(),
            writes: Arc::default(),
            sends: Arc::default(),
            gives_way: false,
        }
    }

    pub(crate) fn limited_by(self, stall_limit: StallLimit, gauge: BufferGauge) -> Self {
        Self { stall_limit, sizes: BufferSizes::new(gauge), ..self }
    }

    /// The connection itself.
    pub(crate) fn inner(&self) -> &S {
        &self.stream
    }

    /// Grows with each write, and is odd while one waits.
    pub(crate) fn writes(&self) -> &Arc<AtomicU64> {
        &self.writes
    }

    /// To be told whether the client's last request has a body.
    pub(crate) fn sends(&self) -> &Arc<AtomicBool> {
        &self.sends
    }

    /// Ready when it is time to write `len` bytes: on a busy thread, behind all that are ready now.
    fn poll_turn(&mut self, cx: &mut Context<'_>, len: usize) -> Poll<()> {
        self.gives_way = !self.gives_way && len < ENOUGH_BYTES && is_busy();
        if !self.gives_way {
            return Poll::Ready(());
        }
        // A task that wakes itself is polled again behind all that are ready.
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    fn limited(&mut self, cx: &mut Context<'_>, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        let waited = self.limit.is_some();
        if written.is_ready() {
            self.limit = None;
            if let Some(since) = self.stalled_at.take() {
                self.stall_limit.note_resumed(since.elapsed());
            }
            self.writes.fetch_add(if waited { 1 } else { 2 }, Ordering::Relaxed);
            return written;
        }
        if !waited {
            self.stalled_at = Some(Instant::now());
            self.writes.fetch_add(1, Ordering::Relaxed);
        }
        let limit = self.limit.get_or_insert_with(|| {
            let stall_limit = self.stall_limit.clone();
            Box::pin(async move { stall_limit.reached(STALL_MAX, || 1).await })
        });
        limit.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TimedStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.sizes.note_read(buf.remaining());
        if self.head.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, buf);
        }
        let len = self.head.len().min(buf.remaining());
        buf.put_slice(&self.head.split_to(len));
        // With what follows, so that a request is not looked at twice.
        match Pin::new(&mut self.stream).poll_read(cx, buf) {
            Poll::Pending => Poll::Ready(Ok(())),
            read => read,
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TimedStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_turn(cx, bytes.len()));
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.limited(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let Some(first) = bufs.first() {
            self.sizes.note_write(first);
        }
        ready!(self.poll_turn(cx, bufs.iter().map(|buf| buf.len()).sum()));
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.limited(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_shutdown(cx))?;
        let mut rest = [MaybeUninit::uninit(); REST_BYTES];
        let mut rest = ReadBuf::uninit(&mut rest);
        match Pin::new(&mut self.stream).poll_read(cx, &mut rest) {
            // Others have their turn before the next part.
            Poll::Ready(Ok(())) if !rest.filled().is_empty() => cx.waker().wake_by_ref(),
            Poll::Pending if self.limit.is_some() || self.sends.load(Ordering::Relaxed) => {}
            _ => return Poll::Ready(Ok(())),
        }
        self.limit.get_or_insert_with(|| Box::pin(sleep(REST_MAX))).as_mut().poll(cx).map(Ok)
    }
}

/// hyper's timer for the heads of one connection's requests.
///
/// One sleep serves them all, and is moved on only when it has come to its end: a request that comes in time changes
/// nothing in the runtime's list of timers, which all threads share.
pub(crate) struct HeadTimer(SharedSleep);

type SharedSleep = Arc<Mutex<Pin<Box<Sleep>>>>;

/// Waits for its own time by a sleep that may end before.
struct HeadLimit {
    sleep: SharedSleep,
    deadline: Instant,
}

impl HeadTimer {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(Box::pin(sleep(HEAD_MAX)))))
    }
}

impl Timer for HeadTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn hyper::rt::Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: time::Instant) -> Pin<Box<dyn hyper::rt::Sleep>> {
        Box::pin(HeadLimit { sleep: self.0.clone(), deadline: deadline.into() })
    }

    fn now(&self) -> time::Instant {
        Instant::now().into()
    }
}

impl hyper::rt::Sleep for HeadLimit {}

impl Future for HeadLimit {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let mut sleep = self.sleep.lock();
        loop {
            ready!(sleep.as_mut().poll(cx));
            if sleep.deadline() >= self.deadline {
                return Poll::Ready(());
            }
            sleep.as_mut().reset(self.deadline);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_may_be_slow_but_has_to_read() {
        let (ours, mut theirs) = tokio::io::duplex(1);
        let mut paced = TimedStream::new(ours, Bytes::new());
        let writes = paced.writes().clone();
        let writing = tokio::spawn(async move { paced.write_all(b"slowly").await });
        for byte in *b"slow" {
            sleep(STALL_MAX - Duration::from_secs(1)).await;
            assert_eq!(writes.load(Ordering::Relaxed) % 2, 1, "a write waits");
            assert_eq!(theirs.read_u8().await.unwrap(), byte);
        }
        assert_eq!(writing.await.unwrap().unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    /// Notes which connection is written to, and how much.
    struct Notes(usize, Arc<Mutex<Vec<(usize, usize)>>>);

    impl AsyncWrite for Notes {
        fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            self.1.lock().push((self.0, bytes.len()));
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn who_writes_on_a_busy_thread_gives_way_once() {
        let written = Arc::<Mutex<Vec<(usize, usize)>>>::default();
        let write = async |number, bytes: &[u8]| {
            let notes = tokio::io::join(tokio::io::empty(), Notes(number, written.clone()));
            TimedStream::new(notes, Bytes::new()).write_all(bytes).await.unwrap();
        };
        begin_turn();
        begin_turn();
        let large = [0; ENOUGH_BYTES];
        // In order: the first does not know of others yet, a large answer does not wait.
        tokio::join!(write(0, b"a"), write(1, b"b"), write(2, b"c"), write(3, &large));
        assert_eq!(std::mem::take(&mut *written.lock()), [(0, 1), (3, ENOUGH_BYTES), (1, 1), (2, 1)]);
        // As there were several in the last turn, the first one of this waits for the others too.
        begin_turn();
        tokio::join!(write(0, b"a"), write(3, &large));
        assert_eq!(std::mem::take(&mut *written.lock()), [(3, ENOUGH_BYTES), (0, 1)]);
        // Alone in each turn, nobody waits.
        begin_turn();
        begin_turn();
        tokio::join!(write(0, b"a"), async { written.lock().push((9, 0)) });
        begin_turn();
        tokio::join!(write(0, b"a"), async { written.lock().push((9, 0)) });
        assert_eq!(*written.lock(), [(0, 1), (9, 0), (0, 1), (9, 0)]);
    }

    #[tokio::test(start_paused = true)]
    async fn each_head_has_its_own_time_though_one_sleep_serves_them_all() {
        let timer = HeadTimer::new();
        let start = Instant::now();
        for _ in 0..3 {
            let in_time = timeout(HEAD_MAX * 2 / 3, timer.sleep(HEAD_MAX)).await;
            assert!(in_time.is_err(), "nothing ends before its time");
        }
        timer.sleep(HEAD_MAX).await;
        assert_eq!(start.elapsed().as_secs(), (HEAD_MAX * 3).as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_bytes_tell_the_protocol_and_are_read_again() {
        let preface = std::str::from_utf8(PREFACE).unwrap();
        for (said, protocol) in [
            (format!("{preface}and more"), Protocol::Http2),
            ("GET / HTTP/1.1\r\nhost: a\r\n\r\n".to_owned(), Protocol::Http1),
            ("PROPFIND / HTTP/1.1\r\n\r\n".to_owned(), Protocol::Http1),
            (preface.replace("SM", "??"), Protocol::Http1),
            ("PRI".to_owned(), Protocol::Http1),
            (String::new(), Protocol::Http1),
        ] {
            for piece in [1, 5, 100] {
                let (ours, mut theirs) = tokio::io::duplex(piece);
                let writing = async {
                    theirs.write_all(said.as_bytes()).await.unwrap();
                    theirs.shutdown().await.unwrap();
                };
                let reading = async {
                    let (mut paced, protocol) = TimedStream::open(ours).await.unwrap();
                    let mut read = String::new();
                    paced.read_to_string(&mut read).await.unwrap();
                    (protocol, read)
                };
                assert_eq!(tokio::join!(reading, writing).0, (protocol, said.clone()), "in pieces of {piece}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn who_does_not_say_what_it_speaks_is_not_waited_for() {
        for said in [&PREFACE[..0], &PREFACE[..12]] {
            let (ours, mut theirs) = tokio::io::duplex(100);
            theirs.write_all(said).await.unwrap();
            let error = TimedStream::open(ours).await.err().unwrap();
            assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        }
    }
}
