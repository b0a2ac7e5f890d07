//! Routes the standard output and standard error of guests to a log, a buffer or a stream.
//!
//! All guest output passes through a bounded buffer. When it is full the guest blocks, so no output is lost and memory
//! stays bounded.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::SystemTime;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::io::AsyncWrite;
use wasmtime_wasi::cli::{IsTerminal, StdoutStream};
use wasmtime_wasi::p2::{OutputStream, Pollable, StreamError, StreamResult};

use super::logs::LogPipe;
use super::pipe::BytePipe;
use super::tee::Tee;

/// Bytes that wait between a guest and whatever takes its output. At the limit the guest waits.
pub(crate) const BUFFER_BYTES_MAX: usize = 64 * 1024;
/// A longer line goes on in parts, as every container runtime does it.
pub(crate) const LINE_BYTES_MAX: usize = 16 * 1024;

/// Which of its two outputs a guest wrote to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Channel {
    Stdout,
    Stderr,
}

impl Channel {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
        }
    }
}

/// Whole lines, or a part of one, that a guest wrote.
pub(crate) struct Chunk {
    pub(crate) at: SystemTime,
    pub(crate) channel: Channel,
    /// The last line of it is not finished.
    pub(crate) partial: bool,
    pub(crate) bytes: Bytes,
}

/// Where the output of one container goes.
#[derive(Clone)]
pub(crate) enum Sink {
    Log { pipe: Arc<LogPipe>, tee: Arc<Tee>, tty: bool },
    Capture(Arc<Capture>),
    Streams { stdout: Arc<BytePipe>, stderr: Arc<BytePipe>, tty: bool },
}

impl Sink {
    /// Stdout and stderr for one instance. A terminal is both: prompts, errors and output keep their order on it.
    pub(crate) fn outputs(&self) -> (Output, Output) {
        let stdout = self.open(Channel::Stdout);
        let stderr = if self.is_terminal() { stdout.clone() } else { self.open(Channel::Stderr) };
        (stdout, stderr)
    }

    /// A stream for one instance. Handles that its guest opens share one line.
    pub(crate) fn open(&self, channel: Channel) -> Output {
        Output { line: Arc::new(Line { sink: self.clone(), channel, rest: Mutex::new(BytesMut::new()) }) }
    }

    /// Notes something about the container where its user looks first: among its errors.
    pub(crate) fn note(&self, text: &str) {
        self.outputs().1.line.write(&Bytes::from(format!("{text}\n")));
    }

    fn is_terminal(&self) -> bool {
        matches!(self, Self::Streams { tty: true, .. } | Self::Log { tty: true, .. })
    }

    /// Waits until everything written so far has left the buffer.
    pub(crate) async fn flushed(&self) {
        match self {
            Self::Log { pipe, .. } => pipe.flushed().await,
            Self::Capture(_) => {}
            Self::Streams { stdout, stderr, .. } => {
                stdout.flushed().await;
                stderr.flushed().await;
            }
        }
    }

    /// The container has ended: nothing more will be written.
    pub(crate) fn close(&self) {
        match self {
            Self::Log { pipe, tee, .. } => {
                pipe.close();
                tee.close();
            }
            Self::Capture(_) => {}
            Self::Streams { stdout, stderr, .. } => {
                stdout.close();
                stderr.close();
            }
        }
    }

    fn space(&self, channel: Channel) -> Option<usize> {
        match self {
            Self::Log { pipe, tee, .. } => Some(pipe.space().min(tee.space(channel))),
            Self::Capture(_) => Some(BUFFER_BYTES_MAX),
            Self::Streams { stdout, stderr, .. } => match channel {
                Channel::Stdout => stdout.space(),
                Channel::Stderr => stderr.space(),
            },
        }
    }

    fn poll_space(&self, channel: Channel, cx: &mut Context<'_>) -> Poll<()> {
        match self {
            Self::Log { pipe, tee, .. } => {
                ready!(pipe.poll_space(cx));
                tee.poll_space(channel, cx)
            }
            Self::Capture(_) => Poll::Ready(()),
            Self::Streams { stdout, stderr, .. } => match channel {
                Channel::Stdout => stdout.poll_space(cx),
                Channel::Stderr => stderr.poll_space(cx),
            },
        }
    }
}

/// Stdout or stderr of one instance; all handles that the guest opens are clones of it.
#[derive(Clone)]
pub(crate) struct Output {
    line: Arc<Line>,
}

/// The line that one instance is writing. Lines of different instances never mix, because only whole ones go on.
struct Line {
    sink: Sink,
    channel: Channel,
    rest: Mutex<BytesMut>,
}

impl Line {
    fn write(&self, bytes: &Bytes) {
        match &self.sink {
            Sink::Log { pipe, tee, .. } => {
                tee.push(self.channel, bytes);
                self.write_lines(pipe, bytes);
            }
            Sink::Capture(capture) => capture.push(bytes),
            Sink::Streams { stdout, stderr, .. } => match self.channel {
                Channel::Stdout => stdout.push(bytes.clone()),
                Channel::Stderr => stderr.push(bytes.clone()),
            },
        }
    }

    fn write_lines(&self, pipe: &Arc<LogPipe>, bytes: &Bytes) {
        let mut rest = self.rest.lock();
        let whole = bytes.iter().rposition(|&byte| byte == b'\n').map_or(0, |at| at + 1);
        if whole > 0 {
            let lines = if rest.is_empty() {
                bytes.slice(..whole)
            } else {
                rest.extend_from_slice(&bytes[..whole]);
                rest.split().freeze()
            };
            pipe.push(self.chunk(lines, false));
        }
        rest.extend_from_slice(&bytes[whole..]);
        if rest.len() >= LINE_BYTES_MAX {
            let end = character_boundary(&rest);
            pipe.push(self.chunk(rest.split_to(end).freeze(), true));
        }
    }

    fn chunk(&self, bytes: Bytes, partial: bool) -> Chunk {
        Chunk { at: SystemTime::now(), channel: self.channel, partial, bytes }
    }
}

/// Returns the length of a text without an unfinished UTF-8 character at its end. Readers may decode the parts of a long
/// line separately.
pub(super) fn character_boundary(text: &[u8]) -> usize {
    let first_byte = text.iter().rev().zip(1..4).find(|(byte, _)| byte.leading_ones() != 1);
    let unfinished = first_byte.filter(|(byte, present)| byte.leading_ones() > *present);
    text.len() - unfinished.map_or(0, |(_, present)| present as usize)
}

impl Drop for Line {
    fn drop(&mut self) {
        let rest = self.rest.get_mut().split().freeze();
        if let (Sink::Log { pipe, .. }, false) = (&self.sink, rest.is_empty()) {
            pipe.push(self.chunk(rest, true));
        }
    }
}

impl IsTerminal for Output {
    fn is_terminal(&self) -> bool {
        self.line.sink.is_terminal()
    }
}

impl StdoutStream for Output {
    fn async_stream(&self) -> Box<dyn AsyncWrite + Send + Sync> {
        Box::new(self.clone())
    }

    fn p2_stream(&self) -> Box<dyn OutputStream> {
        Box::new(self.clone())
    }
}

impl OutputStream for Output {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        self.line.sink.space(self.line.channel).ok_or(StreamError::Closed)?;
        self.line.write(&bytes);
        Ok(())
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        self.line.sink.space(self.line.channel).ok_or(StreamError::Closed)
    }
}

#[async_trait::async_trait]
impl Pollable for Output {
    async fn ready(&mut self) {
        poll_fn(|cx| self.line.sink.poll_space(self.line.channel, cx)).await;
    }
}

impl AsyncWrite for Output {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let space = loop {
            ready!(self.line.sink.poll_space(self.line.channel, cx));
            match self.line.sink.space(self.line.channel).ok_or(io::ErrorKind::BrokenPipe)? {
                // Another instance was faster.
                0 => {}
                space => break space,
            }
        };
        let bytes = &bytes[..bytes.len().min(space)];
        self.line.write(&Bytes::copy_from_slice(bytes));
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// Keeps the first bytes of a container's output.
pub(crate) struct Capture {
    bytes: Mutex<Vec<u8>>,
    max: usize,
}

impl Capture {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { bytes: Mutex::new(Vec::new()), max })
    }

    pub(crate) fn bytes(&self) -> Vec<u8> {
        self.bytes.lock().clone()
    }

    fn push(&self, bytes: &[u8]) {
        let mut kept = self.bytes.lock();
        let room = self.max.saturating_sub(kept.len());
        kept.extend_from_slice(&bytes[..bytes.len().min(room)]);
    }
}
