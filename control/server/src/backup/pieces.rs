//! Connects the blocking readers and writers of backups to the network.

use bytes::{Buf as _, Bytes};
use std::io::{self, BufWriter, Read, Write};
use tokio::sync::mpsc;

/// Pieces that wait for their receiver; then the writer waits.
const PIECES_QUEUE_MAX: usize = 4;

/// A backup is sent in pieces of about this size.
const PIECE_BYTES: usize = 256 << 10;

/// Reads the pieces that a function returns, until it returns `None`.
pub struct PieceReader<F> {
    next: F,
    piece: Bytes,
}

impl<F: FnMut() -> io::Result<Option<Bytes>>> PieceReader<F> {
    pub fn new(next: F) -> Self {
        Self { next, piece: Bytes::new() }
    }
}

impl<F: FnMut() -> io::Result<Option<Bytes>>> Read for PieceReader<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            let Some(piece) = (self.next)()? else { return Ok(0) };
            self.piece = piece;
        }
        (&mut self.piece).reader().read(buffer)
    }
}

/// Runs a writer on another thread, as its pieces are taken. It ends when the receiver does.
pub(super) fn encode(
    write: impl FnOnce(&mut BufWriter<PieceWriter>) -> io::Result<()> + Send + 'static,
) -> mpsc::Receiver<io::Result<Bytes>> {
    #[expect(clippy::disallowed_methods, reason = "belongs to one backup")]
    let (send, pieces) = mpsc::channel(PIECES_QUEUE_MAX);
    drop(dhow_tasks::spawn_blocking(move || PieceWriter::run(send, write)));
    pieces
}

/// Sends what is written to it as pieces.
pub struct PieceWriter(mpsc::Sender<io::Result<Bytes>>);

impl PieceWriter {
    /// Sends the output of `write`, which must flush it, or else its error. Blocks.
    pub fn run(send: mpsc::Sender<io::Result<Bytes>>, write: impl FnOnce(&mut BufWriter<Self>) -> io::Result<()>) {
        let mut out = BufWriter::with_capacity(PIECE_BYTES, Self(send));
        if let Err(error) = write(&mut out) {
            let (Self(send), _unsent) = out.into_parts();
            if send.blocking_send(Err(error)).is_err() {
                tracing::debug!("the receiver canceled a backup");
            }
        }
    }
}

impl Write for PieceWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = Bytes::copy_from_slice(bytes);
        self.0.blocking_send(Ok(piece)).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
