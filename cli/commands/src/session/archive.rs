//! Streams archives to and from a container, through the `tar` that every Pod has.

use super::{Command, CommandInput, PIECES_MAX, relay};
use crate::kube::Session;
use anyhow::{Context as _, bail};
use bytes::Bytes;
use std::io::{self, BufWriter, Read, Write};
use tokio::sync::mpsc;

/// The bytes that are sent at a time.
const PIECE_BYTES: usize = 32 << 10;

/// A container.
pub(crate) struct Place<'a> {
    pub(crate) session: &'a Session,
    pub(crate) namespace: String,
    pub(crate) pod: String,
    pub(crate) container: Option<&'a str>,
}

/// An archive on its way to a command.
pub(crate) struct Outgoing(mpsc::Sender<CommandInput>);

/// An archive that comes from a command.
pub(crate) struct Incoming {
    pieces: mpsc::Receiver<Bytes>,
    piece: Bytes,
}

impl Place<'_> {
    /// Runs a program to its end, and returns its exit code.
    pub(crate) async fn run(
        &self,
        words: &[&str],
        typed: Option<mpsc::Receiver<CommandInput>>,
        out: impl AsyncFnMut(Bytes),
    ) -> anyhow::Result<i32> {
        let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        let streams = self.command(&words, typed.is_some()).start(self.session).await?;
        relay(streams, typed.unwrap_or_else(|| mpsc::channel(1).1), out).await
    }

    /// Returns a command without a terminal.
    pub(crate) fn command<'a>(&'a self, words: &'a [String], stdin: bool) -> Command<'a> {
        Command { namespace: &self.namespace, pod: &self.pod, container: self.container, words, stdin, tty: false }
    }

    /// Runs a `tar` that reads the archive which `pack` writes on another thread.
    pub(crate) async fn send<T: Send + 'static>(
        &self,
        tar: &[&str],
        pack: impl FnOnce(&mut BufWriter<Outgoing>) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let (pieces, typed) = mpsc::channel(PIECES_MAX);
        let packing = dhow_tasks::spawn_blocking(move || {
            let mut archive = BufWriter::with_capacity(PIECE_BYTES, Outgoing(pieces.clone()));
            let packed = pack(&mut archive).and_then(|packed| Ok(archive.flush().map(|()| packed)?));
            drop(archive);
            // Also after an error, because `tar` would wait for the rest.
            let is_heard = pieces.blocking_send(CommandInput::End).is_ok();
            (packed, is_heard)
        });
        let code = self.run(tar, Some(typed), async |_| ()).await?;
        let (packed, is_heard) = packing.await.context("packing was interrupted")?;
        // The side that failed first is nearer to the cause.
        if packed.is_ok() || !is_heard {
            ended(code)?;
        }
        packed
    }

    /// Runs a `tar` that writes the archive which `unpack` reads on another thread.
    pub(crate) async fn receive<T: Send + 'static>(
        &self,
        tar: &[&str],
        unpack: impl FnOnce(&mut Incoming) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let (pieces, received) = mpsc::channel::<Bytes>(PIECES_MAX);
        let unpacking = dhow_tasks::spawn_blocking(move || {
            let mut archive = Incoming { pieces: received, piece: Bytes::new() };
            let unpacked = unpack(&mut archive)?;
            io::copy(&mut archive, &mut io::sink())?;
            anyhow::Ok(unpacked)
        });
        let relayed = self.run(tar, None, async |bytes| {
            // The error of `unpack` follows below.
            let _stopped = pieces.send(bytes).await;
        });
        let code = tokio::select! {
            code = relayed => Some(code),
            () = pieces.closed() => None,
        };
        // This ends the archive.
        drop(pieces);
        let unpacked = unpacking.await.context("unpacking was interrupted")?;
        // Prefer `tar`'s error, because a truncated archive is only its symptom.
        if let Some(code) = code {
            ended(code?)?;
        }
        unpacked
    }
}

fn ended(code: i32) -> anyhow::Result<()> {
    if code != 0 {
        bail!("`tar` in the pod exited with code {code}");
    }
    Ok(())
}

impl Write for Outgoing {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(CommandInput::Bytes(Bytes::copy_from_slice(bytes)));
        sent.map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for Incoming {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            match self.pieces.blocking_recv() {
                Some(piece) => self.piece = piece,
                None => return Ok(0),
            }
        }
        let count = buffer.len().min(self.piece.len());
        buffer[..count].copy_from_slice(&self.piece.split_to(count));
        Ok(count)
    }
}
