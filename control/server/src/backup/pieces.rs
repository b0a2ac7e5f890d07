//! Lets the blocking readers of backups read from the network.

use bytes::{Buf as _, Bytes};
use std::io::{self, Read};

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
