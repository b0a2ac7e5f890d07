//! Runs a command in a container for `exec`, `cp` and `run --job`: its input, its output and its exit code.

pub(crate) mod archive;

use crate::kube::{Session, escape};
use anyhow::{Context as _, bail};
use bytes::Bytes;
use dhow_cli_core::session::exit_code;
use dhow_client::{SessionEvent, SessionInput, SessionOutput, resource_path};
use std::io::{Read, Write as _};
use tokio::sync::mpsc;

/// Pieces that wait on their way to or from the command: then whoever makes them waits.
pub(crate) const PIECES_MAX: usize = 16;

/// What is read at a time.
const PIECE_BYTES: usize = 32 << 10;

/// The command ended so, and this process ends likewise.
#[derive(Debug, thiserror::Error)]
#[error("command terminated with exit code {0}")]
pub(crate) struct Terminated(pub(crate) i32);

/// The same without a message, because standard error belongs to the command.
#[derive(Debug, thiserror::Error)]
#[error("exit code {0}")]
pub(crate) struct Exited(pub(crate) i32);

/// A command, and what it is connected with. Its outputs always are.
pub(crate) struct Command<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) pod: &'a str,
    pub(crate) container: Option<&'a str>,
    pub(crate) words: &'a [String],
    pub(crate) stdin: bool,
    pub(crate) tty: bool,
}

impl Command<'_> {
    /// Starts it.
    pub(crate) async fn start(&self, session: &Session) -> anyhow::Result<(SessionInput, SessionOutput)> {
        let mut query = vec!["stdout=true".to_owned()];
        // A terminal has one screen.
        query.extend((!self.tty).then(|| "stderr=true".to_owned()));
        query.extend(self.stdin.then(|| "stdin=true".to_owned()));
        query.extend(self.tty.then(|| "tty=true".to_owned()));
        query.extend(self.container.map(|name| format!("container={}", escape(name))));
        query.extend(self.words.iter().map(|word| format!("command={}", escape(word))));
        let pod = resource_path("", "v1", "pods", Some(self.namespace), Some(self.pod));
        Ok(session.client.session(&format!("{pod}/exec?{}", query.join("&"))).await?)
    }
}

/// Input for a running command.
pub(crate) enum CommandInput {
    /// Something to read.
    Bytes(Bytes),
    /// The size of the terminal: columns, then lines.
    Size(u16, u16),
    /// The end of what there is to read.
    End,
}

/// Forwards input to a command, and its output to `out` and standard error, until it exits. Returns its exit code.
pub(crate) async fn relay(
    streams: (SessionInput, SessionOutput),
    typed: mpsc::Receiver<CommandInput>,
    out: impl AsyncFnMut(Bytes),
) -> anyhow::Result<i32> {
    // With standard error gone there is nobody left to tell.
    relay_both(streams, typed, out, async |bytes| drop(std::io::stderr().write_all(&bytes))).await
}

/// Like [`relay`], but passes the command's standard error to `err`.
pub(crate) async fn relay_both(
    (mut input, mut output): (SessionInput, SessionOutput),
    mut typed: mpsc::Receiver<CommandInput>,
    mut out: impl AsyncFnMut(Bytes),
    mut err: impl AsyncFnMut(Bytes),
) -> anyhow::Result<i32> {
    let feed = async {
        while let Some(typed) = typed.recv().await {
            let sent = match typed {
                CommandInput::Bytes(bytes) => input.write(&bytes).await,
                CommandInput::Size(width, height) => input.resize(width, height).await,
                CommandInput::End => input.end().await,
            };
            // The other direction tells why.
            if sent.is_err() {
                break;
            }
        }
        std::future::pending::<std::convert::Infallible>().await
    };
    let hear = async {
        while let Some(heard) = output.next().await.context("the session was interrupted")? {
            match heard {
                SessionEvent::Stdout(bytes) => out(bytes).await,
                SessionEvent::Stderr(bytes) => err(bytes).await,
                SessionEvent::Ended(status) => return Ok(exit_code(&status)?),
            }
        }
        bail!("the session was closed before the command exited")
    };
    tokio::select! {
        never = feed => match never {},
        ended = hear => ended,
    }
}

/// Reads to the end on a separate thread, so that a read blocked on the user does not keep the process from exiting.
pub(crate) fn read_in_background(mut from: impl Read + Send + 'static, to: mpsc::Sender<CommandInput>) {
    std::thread::spawn(move || {
        let mut buffer = vec![0; PIECE_BYTES];
        loop {
            let typed = match from.read(&mut buffer) {
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => continue,
                Ok(count @ 1..) => CommandInput::Bytes(Bytes::copy_from_slice(&buffer[..count])),
                Ok(0) | Err(_) => CommandInput::End,
            };
            let is_end = matches!(typed, CommandInput::End);
            // Nobody listens any more once the command has ended.
            if to.blocking_send(typed).is_err() || is_end {
                return;
            }
        }
    });
}
