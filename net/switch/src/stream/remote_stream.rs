//! A stream to another node, with the same interface as an in-memory pipe.
//!
//! Its owner reads and writes the link's stream directly. A task exists only while there is work for which the owner may
//! never poll: writes that the link has not taken yet, and input to discard.

use crate::error::{ReadError, Reset};
use crate::stream::peer::Input;
use crate::stream::pipe::PIPE_BYTES_MAX;
use crate::switch::Duplex;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use std::future::poll_fn;
use std::io::IoSlice;
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::runtime::Handle;

/// The unread bytes that a link may hold for one stream.
pub const LINK_WINDOW_BYTES: u32 = 1 << 20;
/// Size of the first buffer of a byte-level read, which is on the stack. Only a stream that fills it gets a large one.
const FIRST_READ_BYTES: usize = 4096;
/// Writes below this size are small: the link's bookkeeping for each costs more than its bytes.
const SMALL_WRITE_BYTES: usize = 1024;
/// Maximum small writes that go directly to the link within [`SMALL_WRITES_PERIOD`]. Further ones are joined in the queue.
/// The link's work grows with the square of the unacknowledged writes, and all streams would wait for it.
const SMALL_WRITES_MAX: u32 = 64;
const SMALL_WRITES_PERIOD: Duration = Duration::from_millis(1);
/// Bytes that go directly to the link before a write is queued, which makes a bulk writer wait. A guest that filled the
/// link's window in one poll would count as CPU-bound, and move to the slow lane. Each wait wakes two threads, so shorter
/// bursts lower the throughput.
const BURST_BYTES_MAX: usize = 512 * 1024;
/// Delay of the reset after an owner has answered and left input unread. A reset destroys what the peer has not read yet.
const RESET_DELAY: Duration = Duration::from_millis(100);
/// Time in which a peer that still writes to a dropped stream must take its queue. No limit or policy of the Pod covers
/// such a stream, so its input is not discarded for longer.
const LINGER: Duration = Duration::from_secs(60);

/// One end of a connection whose other end is on another node.
pub(crate) struct RemoteStream {
    state: Mutex<State>,
    input: Readiness,
    output: Readiness,
    /// The writer that waits for room in the queue.
    room: Arc<Signal>,
    runtime: Handle,
}

struct State {
    link: Link,
    /// Bytes that were read to find out whether there are any, or whether an end follows them.
    ahead: BytesMut,
    /// The end that follows `ahead`.
    end: Option<ReadError>,
    is_discarding: bool,
    /// Accepted bytes that the link has not taken yet.
    queue: BytesMut,
    writing: Writing,
    /// Set if the owner has written since it last read.
    has_answered: bool,
    small_writes: u32,
    small_writes_since: Instant,
    /// Bytes that have gone directly to the link since the queue was last used.
    burst_bytes: usize,
    owner: Owner,
    /// Set if input was discarded after the owner had left.
    has_late_input: bool,
    has_task: bool,
}

enum Link {
    /// The caller has not been answered yet.
    Awaited,
    Open(Box<dyn Duplex>),
    /// Dropping the link's stream has reset the directions that had not ended.
    Closed,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Writing {
    Open,
    /// The end follows the queue.
    Ending,
    Ended,
    /// The peer takes no more. What it has sent can still be read.
    Broken,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Owner {
    Present,
    Gone,
    /// It has left input unread, so the peer gets a reset instead of an end.
    Aborted,
}

/// The waker of one direction of the link's stream. It records readiness, so that a poll with nothing to do does not
/// take the lock that all streams of the link share.
struct Readiness {
    signal: Arc<Signal>,
    waker: Waker,
}

#[derive(Default)]
struct Signal {
    is_blocked: AtomicBool,
    waiter: Mutex<Option<Waker>>,
}

impl Signal {
    fn register(&self, cx: &Context<'_>) {
        match &mut *self.waiter.lock() {
            Some(waiter) => waiter.clone_from(cx.waker()),
            empty => *empty = Some(cx.waker().clone()),
        }
    }

    fn notify(&self) {
        self.is_blocked.store(false, Ordering::SeqCst);
        let waiter = self.waiter.lock().take();
        if let Some(waiter) = waiter {
            waiter.wake();
        }
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.notify();
    }
}

impl Readiness {
    fn new() -> Self {
        let signal = Arc::<Signal>::default();
        Self { waker: Waker::from(signal.clone()), signal }
    }

    /// Polls the link, unless it was pending last time and has not woken since.
    fn attempt<T>(&self, poll: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
        // Set before the poll, so that a wake during it is not lost.
        if self.signal.is_blocked.swap(true, Ordering::SeqCst) {
            return Poll::Pending;
        }
        let polled = ready!(poll(&mut Context::from_waker(&self.waker)));
        self.signal.is_blocked.store(false, Ordering::SeqCst);
        Poll::Ready(polled)
    }

    /// Repeats an operation that found the link pending, with `cx` registered for the next wake.
    fn wait<T>(&self, cx: &Context<'_>, mut operation: impl FnMut() -> Poll<T>) -> Poll<T> {
        if let Poll::Ready(done) = operation() {
            return Poll::Ready(done);
        }
        self.signal.register(cx);
        operation()
    }
}

impl RemoteStream {
    /// Makes a stream that queues writes and has no input until [`RemoteStream::attach`].
    pub(crate) fn new(runtime: Handle) -> Arc<Self> {
        let state = State {
            link: Link::Awaited,
            ahead: BytesMut::new(),
            end: None,
            is_discarding: false,
            queue: BytesMut::new(),
            writing: Writing::Open,
            has_answered: false,
            small_writes: 0,
            small_writes_since: Instant::now(),
            burst_bytes: 0,
            owner: Owner::Present,
            has_late_input: false,
            has_task: false,
        };
        let input = Readiness::new();
        let output = Readiness::new();
        Arc::new(Self { state: Mutex::new(state), input, output, room: Arc::default(), runtime })
    }

    pub(crate) fn attach(self: &Arc<Self>, link: Box<dyn Duplex>) {
        {
            let mut state = self.state.lock();
            if matches!(state.link, Link::Awaited) {
                state.link = Link::Open(link);
                self.settle(&mut state);
            }
        }
        // The link may have taken the whole queue, and then no task wakes the writer.
        self.room.notify();
        self.input.signal.notify();
    }

    pub(crate) fn try_read(&self, max: usize) -> Result<Option<Bytes>, ReadError> {
        let mut state = self.state.lock();
        let max = max.max(1);
        if state.ahead.is_empty() && self.read_ahead(&mut state)?.is_pending() {
            return Ok(None);
        }
        state.has_answered = false;
        // An idle connection keeps no buffer.
        let bytes = if state.ahead.len() > max { state.ahead.split_to(max) } else { std::mem::take(&mut state.ahead) };
        Ok(Some(bytes.freeze()))
    }

    pub(crate) fn poll_readable(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if !state.ahead.is_empty() {
            return Poll::Ready(());
        }
        self.input.wait(cx, || self.read_ahead(&mut state).unwrap_or(Poll::Ready(())))
    }

    pub(crate) fn poll_read(&self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<Result<(), Reset>> {
        let mut state = self.state.lock();
        if !state.ahead.is_empty() || buf.remaining() == 0 {
            let len = state.ahead.len().min(buf.remaining());
            buf.put_slice(&state.ahead[..len]);
            consume(&mut state.ahead, len);
            state.has_answered = false;
            return Poll::Ready(Ok(()));
        }
        let read = match state.check_readable() {
            Ok(()) => ready!(self.input.wait(cx, || self.read_link(&mut state, buf))),
            Err(end) => Err(end),
        };
        state.has_answered = false;
        Poll::Ready(if read == Err(ReadError::Reset) { Err(Reset) } else { Ok(()) })
    }

    /// Waits for the end of the input, which is seen behind at most a pipe's worth of unread bytes.
    pub(crate) fn poll_ended(&self, cx: &mut Context<'_>) -> Poll<ReadError> {
        let mut state = self.state.lock();
        let before = state.ahead.len();
        let ended = self.input.wait(cx, || {
            while state.ahead.len() < PIPE_BYTES_MAX {
                match self.read_ahead(&mut state) {
                    Ok(read) => ready!(read),
                    Err(end) => return Poll::Ready(end),
                }
            }
            Poll::Pending
        });
        if state.ahead.len() > before {
            // The reader may have been waiting for these bytes.
            cx.waker().wake_by_ref();
        }
        ended.map(|end| if state.writing == Writing::Broken { ReadError::Reset } else { end })
    }

    /// Returns an upper bound of the bytes that wait here and in the link. The link does not report its part, so this
    /// reads ahead, and assumes a full window if that fills a pipe.
    pub(crate) fn queued_bytes(&self) -> usize {
        let mut state = self.state.lock();
        while state.ahead.len() < PIPE_BYTES_MAX && self.read_ahead(&mut state) == Ok(Poll::Ready(())) {}
        let in_link = if state.ahead.len() < PIPE_BYTES_MAX { 0 } else { LINK_WINDOW_BYTES as usize };
        state.ahead.capacity() + state.queue.capacity() + in_link
    }

    /// Reads ahead, because the link reports its end only behind the bytes.
    pub(crate) fn input(&self) -> Input {
        let mut state = self.state.lock();
        while state.ahead.len() < PIPE_BYTES_MAX && self.read_ahead(&mut state) == Ok(Poll::Ready(())) {}
        Input { has_unread: !state.ahead.is_empty(), has_ended: state.end.is_some() }
    }

    /// Appends what has arrived to `ahead`.
    fn read_ahead(&self, state: &mut State) -> Result<Poll<()>, ReadError> {
        state.check_readable()?;
        let mut first = [MaybeUninit::uninit(); FIRST_READ_BYTES];
        let mut first = ReadBuf::uninit(&mut first);
        if self.read_link(state, &mut first)?.is_pending() {
            return Ok(Poll::Pending);
        }
        let more = if first.remaining() == 0 { PIPE_BYTES_MAX - FIRST_READ_BYTES } else { 0 };
        state.ahead.reserve(first.filled().len() + more);
        state.ahead.extend_from_slice(first.filled());
        if more > 0
            && let State { link: Link::Open(link), ahead, end, .. } = state
        {
            let mut limited = ahead.limit(more);
            let read = self.input.attempt(|cx| pin!(link.read_buf(&mut limited)).poll(cx));
            *end = end_of(read);
        }
        Ok(Poll::Ready(()))
    }

    /// Reads from the link into a buffer with room. An end is remembered, because the link reports a reset only once.
    fn read_link(&self, state: &mut State, buf: &mut ReadBuf<'_>) -> Poll<Result<(), ReadError>> {
        let Link::Open(link) = &mut state.link else { return Poll::Pending };
        let before = buf.filled().len();
        let read = ready!(self.input.attempt(|cx| Pin::new(link).poll_read(cx, buf)));
        state.end = end_of(Poll::Ready(read.map(|()| buf.filled().len() - before)));
        Poll::Ready(state.end.map_or(Ok(()), Err))
    }

    pub(crate) fn writable_bytes(&self) -> usize {
        self.state.lock().room()
    }

    /// Returns how many more bytes fit into a reduced window. If none do, it registers the writer's waker.
    pub(crate) fn room_within(&self, window: usize, cx: Option<&Context<'_>>) -> usize {
        let state = self.state.lock();
        let room = if state.writing != Writing::Open { window } else { window.saturating_sub(state.queue.len()) };
        if let (0, Some(cx)) = (room, cx) {
            self.room.register(cx);
        }
        room
    }

    pub(crate) fn poll_writable(&self, cx: &mut Context<'_>) -> Poll<()> {
        let state = self.state.lock();
        if state.room() > 0 {
            return Poll::Ready(());
        }
        self.room.register(cx);
        Poll::Pending
    }

    pub(crate) fn try_write(self: &Arc<Self>, bytes: &[u8]) -> Result<(), Reset> {
        let mut state = self.state.lock();
        let taken = self.write_link(&mut state, &[IoSlice::new(bytes)])?;
        state.queue.extend_from_slice(&bytes[taken..]);
        self.start_task(&mut state);
        Ok(())
    }

    pub(crate) fn poll_write(self: &Arc<Self>, cx: &Context<'_>, slices: &[IoSlice<'_>]) -> Poll<Result<usize, Reset>> {
        let mut state = self.state.lock();
        let taken = self.write_link(&mut state, slices)?;
        if taken > 0 {
            return Poll::Ready(Ok(taken));
        }
        if state.room() == 0 {
            self.room.register(cx);
            return Poll::Pending;
        }
        let before = state.queue.len();
        for slice in slices {
            let len = slice.len().min(state.room());
            state.queue.extend_from_slice(&slice[..len]);
        }
        self.start_task(&mut state);
        Poll::Ready(Ok(state.queue.len() - before))
    }

    /// Passes bytes to the link if none are queued, and returns how many it took.
    fn write_link(&self, state: &mut State, slices: &[IoSlice<'_>]) -> Result<usize, Reset> {
        if state.writing != Writing::Open {
            return Err(Reset);
        }
        state.has_answered = true;
        let len: usize = slices.iter().map(|slice| slice.len()).sum();
        if len == 0 || !state.queue.is_empty() || !state.admit_write(len) {
            return Ok(0);
        }
        let Link::Open(link) = &mut state.link else { return Ok(0) };
        match self.output.attempt(|cx| Pin::new(link).poll_write_vectored(cx, slices)) {
            Poll::Pending => Ok(0),
            Poll::Ready(Ok(taken)) => Ok(taken),
            Poll::Ready(Err(_)) => {
                state.writing = Writing::Broken;
                Err(Reset)
            }
        }
    }

    pub(crate) fn is_flushed(&self) -> bool {
        self.state.lock().queue.is_empty()
    }

    /// Returns whether the peer is known to take no more.
    pub(crate) fn is_left(&self) -> bool {
        let state = self.state.lock();
        state.writing == Writing::Broken || state.end == Some(ReadError::Reset)
    }

    pub(crate) fn shutdown_write(self: &Arc<Self>) {
        {
            let mut state = self.state.lock();
            if state.writing == Writing::Open {
                state.writing = Writing::Ending;
                self.settle(&mut state);
            }
        }
        self.room.notify();
    }

    pub(crate) fn shutdown_read(self: &Arc<Self>) {
        {
            let mut state = self.state.lock();
            (state.is_discarding, state.ahead) = (true, BytesMut::new());
            self.start_task(&mut state);
        }
        // The reader sees the end, and a task that is running already takes its place.
        self.input.signal.notify();
        self.output.signal.notify();
    }

    pub(crate) fn reset(&self) {
        let link = {
            let mut state = self.state.lock();
            (state.ahead, state.queue) = (BytesMut::new(), BytesMut::new());
            (state.end, state.writing, state.is_discarding) = (Some(ReadError::Reset), Writing::Broken, false);
            std::mem::replace(&mut state.link, Link::Closed)
        };
        drop(link);
        [&self.input.signal, &self.output.signal, &self.room].into_iter().for_each(|signal| signal.notify());
    }

    /// Notes that the owner has dropped the stream. What it has written is still delivered.
    pub(crate) fn leave(self: &Arc<Self>) {
        let mut state = self.state.lock();
        let has_unread = !state.ahead.is_empty() || self.read_ahead(&mut state) == Ok(Poll::Ready(()));
        let aborts = has_unread && state.writing == Writing::Open;
        if state.end == Some(ReadError::Reset) || (aborts && !state.has_answered) {
            drop(state);
            return self.reset();
        }
        // A peer that reads only when it has written everything would otherwise never take the queue.
        (state.is_discarding, state.ahead) = (true, BytesMut::new());
        state.owner = if aborts { Owner::Aborted } else { Owner::Gone };
        if !aborts && state.writing == Writing::Open {
            state.writing = Writing::Ending;
        }
        self.settle(&mut state);
        drop(state);
        self.output.signal.notify();
    }

    /// Passes on what the link takes now, and leaves the rest to a task.
    fn settle(self: &Arc<Self>, state: &mut State) {
        // A running task does it, because it also wakes the writer.
        if !state.has_task && self.flush(state).is_ready() && state.owner == Owner::Gone {
            state.link = Link::Closed;
        }
        self.start_task(state);
    }

    fn start_task(self: &Arc<Self>, state: &mut State) {
        if !state.has_work() {
            return;
        }
        if std::mem::replace(&mut state.has_task, true) {
            // The task may be waiting for input only.
            if state.is_discarding {
                self.output.signal.notify();
            }
            return;
        }
        self.runtime.spawn(self.clone().run());
    }

    /// Passes the queue to the link, and then the end if one is due.
    fn flush(&self, state: &mut State) -> Poll<()> {
        let Link::Open(link) = &mut state.link else { return Poll::Pending };
        while !state.queue.is_empty() {
            match ready!(self.output.attempt(|cx| Pin::new(&mut *link).poll_write(cx, &state.queue))) {
                Ok(taken @ 1..) => consume(&mut state.queue, taken),
                _ => (state.writing, state.queue) = (Writing::Broken, BytesMut::new()),
            }
        }
        if state.writing == Writing::Ending {
            let ended = ready!(self.output.attempt(|cx| Pin::new(link).poll_shutdown(cx)));
            state.writing = if ended.is_ok() { Writing::Ended } else { Writing::Broken };
        }
        Poll::Ready(())
    }

    /// Runs until there is no work left. A reset and the end of the link end it too.
    async fn run(self: Arc<Self>) {
        let mut linger = None;
        let work = poll_fn(|cx| {
            let polled = self.poll_work(cx);
            if polled.is_pending() && self.state.lock().has_late_input {
                ready!(linger.get_or_insert_with(|| Box::pin(tokio::time::sleep(LINGER))).as_mut().poll(cx));
                self.reset();
                return Poll::Ready(Owner::Gone);
            }
            polled
        });
        if work.await == Owner::Aborted {
            let discard = poll_fn(|cx| {
                self.discard(&mut self.state.lock(), cx);
                Poll::<()>::Pending
            });
            tokio::select! {
                () = tokio::time::sleep(RESET_DELAY) => self.reset(),
                () = discard => {}
            }
        }
    }

    fn poll_work(&self, cx: &mut Context<'_>) -> Poll<Owner> {
        let mut state = self.state.lock();
        self.output.signal.register(cx);
        let is_flushed = self.flush(&mut state).is_ready() || matches!(state.link, Link::Closed);
        self.discard(&mut state, cx);
        let owner = state.owner;
        let has_room = state.room() >= PIPE_BYTES_MAX / 2;
        let is_done = is_flushed && (owner != Owner::Present || !state.has_work());
        state.has_task = !is_done;
        if is_done && owner == Owner::Gone {
            state.link = Link::Closed;
        }
        drop(state);
        if has_room {
            self.room.notify();
        }
        if is_done { Poll::Ready(owner) } else { Poll::Pending }
    }

    /// Drops some of the input that nobody wants. Other tasks get their turn before the next part.
    fn discard(&self, state: &mut State, cx: &Context<'_>) {
        if state.is_discarding && state.end.is_none() {
            self.input.signal.register(cx);
            let mut dropped = [MaybeUninit::uninit(); 4 * FIRST_READ_BYTES];
            if let Poll::Ready(read) = self.read_link(state, &mut ReadBuf::uninit(&mut dropped)) {
                state.has_late_input |= read.is_ok() && state.owner != Owner::Present;
                cx.waker().wake_by_ref();
            }
        }
    }
}

impl State {
    fn check_readable(&self) -> Result<(), ReadError> {
        if self.is_discarding { Err(ReadError::Eof) } else { self.end.map_or(Ok(()), Err) }
    }

    /// A stream that takes no more shows room, so that the writer comes and sees the error.
    fn room(&self) -> usize {
        if self.writing == Writing::Open { PIPE_BYTES_MAX.saturating_sub(self.queue.len()) } else { PIPE_BYTES_MAX }
    }

    fn has_work(&self) -> bool {
        let has_output = !self.queue.is_empty() || self.writing == Writing::Ending || self.owner == Owner::Aborted;
        matches!(self.link, Link::Open(_)) && (has_output || (self.is_discarding && self.end.is_none()))
    }

    /// Returns whether a write may go directly to the link.
    fn admit_write(&mut self, len: usize) -> bool {
        let is_admitted = self.burst_bytes < BURST_BYTES_MAX && (len >= SMALL_WRITE_BYTES || self.admit_small_write());
        self.burst_bytes = if is_admitted { self.burst_bytes + len } else { 0 };
        is_admitted
    }

    fn admit_small_write(&mut self) -> bool {
        if self.small_writes >= SMALL_WRITES_MAX {
            let now = Instant::now();
            if now < self.small_writes_since + SMALL_WRITES_PERIOD {
                return false;
            }
            (self.small_writes, self.small_writes_since) = (0, now);
        }
        self.small_writes += 1;
        true
    }
}

/// Returns the end of the input that the result of a read shows.
fn end_of(read: Poll<std::io::Result<usize>>) -> Option<ReadError> {
    match read {
        Poll::Ready(Ok(0)) => Some(ReadError::Eof),
        Poll::Ready(Err(_)) => Some(ReadError::Reset),
        Poll::Ready(Ok(_)) | Poll::Pending => None,
    }
}

/// Removes bytes from the front of a buffer, and frees it when it is empty.
fn consume(buffer: &mut BytesMut, len: usize) {
    if len == buffer.len() { *buffer = BytesMut::new() } else { buffer.advance(len) }
}

/// A connection from another node that a Pod's listener has taken. Dropping it without [`Accepted::attach`] resets it.
pub struct Accepted(Option<Arc<RemoteStream>>);

impl Accepted {
    pub(crate) fn new(stream: Arc<RemoteStream>) -> Self {
        Self(Some(stream))
    }

    /// Gives the Pod the link's stream, once the caller has been answered on it. Until then the Pod reads nothing.
    pub fn attach(mut self, link: Box<dyn Duplex>) {
        if let Some(stream) = self.0.take() {
            stream.attach(link);
        }
    }
}

impl Drop for Accepted {
    fn drop(&mut self) {
        if let Some(stream) = &self.0 {
            stream.reset();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncWriteExt, duplex};
    use tokio::time::sleep;

    #[tokio::test]
    async fn attaching_wakes_a_writer_that_filled_the_queue() {
        let stream = RemoteStream::new(Handle::current());
        let writer = Readiness::new();
        stream.try_write(&vec![7; PIPE_BYTES_MAX]).unwrap();
        assert!(writer.attempt(|cx| stream.poll_writable(cx)).is_pending());
        let (link, _peer) = duplex(2 * PIPE_BYTES_MAX);
        stream.attach(Box::new(link));
        assert!(writer.attempt(|cx| stream.poll_writable(cx)).is_ready(), "the writer was not woken");
    }

    #[tokio::test]
    async fn a_bulk_writer_waits_after_each_burst_although_the_link_has_room() {
        let stream = RemoteStream::new(Handle::current());
        let (link, mut peer) = duplex(1 << 24);
        stream.attach(Box::new(link));
        let mut sent = Vec::new();
        for _ in 0..3 {
            poll_fn(|cx| stream.poll_writable(cx)).await;
            let before = sent.len();
            while stream.writable_bytes() > 0 {
                let chunk = vec![(sent.len() / PIPE_BYTES_MAX) as u8; PIPE_BYTES_MAX];
                stream.try_write(&chunk).unwrap();
                sent.extend(chunk);
            }
            assert_eq!(sent.len() - before, BURST_BYTES_MAX + PIPE_BYTES_MAX);
        }
        stream.shutdown_write();
        let mut received = Vec::new();
        peer.read_to_end(&mut received).await.unwrap();
        assert!(received == sent);
    }

    #[tokio::test(start_paused = true)]
    async fn a_dropped_stream_waits_for_a_slow_reader_but_not_for_a_peer_that_only_writes() {
        for (writes, pause, delivered) in [(false, LINGER * 10, 100), (true, LINGER / 2, 100), (true, LINGER * 2, 16)] {
            let stream = RemoteStream::new(Handle::current());
            let (link, mut peer) = duplex(16);
            stream.attach(Box::new(link));
            stream.try_write(&[7; 100]).unwrap();
            stream.leave();
            if writes {
                peer.write_all(&[0; 100]).await.unwrap();
            }
            sleep(pause).await;
            let mut received = Vec::new();
            peer.read_to_end(&mut received).await.unwrap();
            assert_eq!(received.len(), delivered, "writes: {writes}, pause: {pause:?}");
        }
    }
}
