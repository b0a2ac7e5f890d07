//! `exec` and `attach` over a dedicated WebSocket (`v5.channel.k8s.io`). The first byte of each message selects its
//! channel.

use crate::ClientError;
use crate::conn::Client;
use crate::target::Server;
use crate::websocket::{Socket, unreadable};
use bytes::{BufMut, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt, StreamExt};
use serde_json::{Value as Tree, json};
use std::sync::Arc;
use tokio_tungstenite::tungstenite::{self, Message};

/// The only sub-protocol that can end the program's input.
const PROTOCOL: &str = "v5.channel.k8s.io";

/// The channels.
const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const ERROR: u8 = 3;
const RESIZE: u8 = 4;
const CLOSE: u8 = 255;

/// What a message is long that we send: as other clients do, and far below what servers take.
const PIECE_BYTES: usize = 32 << 10;

/// What comes from a session.
#[derive(Clone, Debug, PartialEq)]
pub enum SessionEvent {
    /// The program wrote this to its standard output.
    Stdout(Bytes),
    /// And this to its standard error.
    Stderr(Bytes),
    /// It has ended, or was not started: the `Status` that says how it went. Nothing comes after it.
    Ended(Tree),
}

/// The way to the program.
pub struct SessionInput {
    socket: SplitSink<Socket, Message>,
    server: Arc<Server>,
}

/// The way from the program.
pub struct SessionOutput {
    socket: SplitStream<Socket>,
    server: Arc<Server>,
}

impl Client {
    /// Opens a session at `path`, which ends in `exec` or `attach` and a query. One server after the other is asked while
    /// they cannot be reached or cannot serve; a refusal is [`ClientError::Api`].
    pub fn session<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<(SessionInput, SessionOutput), ClientError>> {
        Box::pin(async move {
            let (socket, server) = self.websocket(path, PROTOCOL).await?;
            let (sink, stream) = socket.split();
            let input = SessionInput { socket: sink, server: server.clone() };
            Ok((input, SessionOutput { socket: stream, server }))
        })
    }
}

impl SessionInput {
    /// Gives the program something to read.
    pub fn write<'a>(&'a mut self, bytes: &'a [u8]) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            for piece in bytes.chunks(PIECE_BYTES) {
                self.send(STDIN, piece).await?;
            }
            Ok(())
        })
    }

    /// Tells that the terminal has this size, in characters.
    pub fn resize(&mut self, width: u16, height: u16) -> BoxFuture<'_, Result<(), ClientError>> {
        let size = json!({"Width": width, "Height": height}).to_string();
        Box::pin(async move { self.send(RESIZE, size.as_bytes()).await })
    }

    /// Ends the program's input.
    pub fn end(&mut self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(self.send(CLOSE, &[STDIN]))
    }

    async fn send(&mut self, channel: u8, bytes: &[u8]) -> Result<(), ClientError> {
        let mut message = BytesMut::with_capacity(bytes.len() + 1);
        message.put_u8(channel);
        message.put_slice(bytes);
        let sent = self.socket.send(Message::Binary(message.freeze())).await;
        sent.map_err(|error| unreadable(&self.server, error))
    }
}

impl SessionOutput {
    /// What comes next; `None` when the server has closed the session, which it does without a [`SessionEvent::Ended`] only if
    /// something broke.
    pub async fn next(&mut self) -> Result<Option<SessionEvent>, ClientError> {
        loop {
            let message = match self.socket.next().await {
                None | Some(Err(tungstenite::Error::ConnectionClosed)) => return Ok(None),
                Some(message) => message.map_err(|error| unreadable(&self.server, error))?,
            };
            let bytes = match message {
                Message::Binary(bytes) => bytes,
                Message::Close(_) => return Ok(None),
                _ => continue,
            };
            if let Some(heard) = read(&bytes) {
                return Ok(Some(heard));
            }
        }
    }
}

/// What a message says. Servers begin with an empty one.
fn read(message: &Bytes) -> Option<SessionEvent> {
    let channel = *message.first()?;
    let bytes = message.slice(1..);
    match channel {
        _ if bytes.is_empty() => None,
        STDOUT => Some(SessionEvent::Stdout(bytes)),
        STDERR => Some(SessionEvent::Stderr(bytes)),
        ERROR => {
            // Old servers say only why it failed.
            let said = || json!({"status": "Failure", "message": String::from_utf8_lossy(&bytes)});
            Some(SessionEvent::Ended(serde_json::from_slice(&bytes).unwrap_or_else(|_| said())))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_messages_first_byte_says_what_it_is() {
        for (message, want) in [
            (&b"\x01"[..], None),
            (b"", None),
            (b"\x01out", Some(SessionEvent::Stdout(Bytes::from_static(b"out")))),
            (b"\x02err", Some(SessionEvent::Stderr(Bytes::from_static(b"err")))),
            (b"\x03{\"status\":\"Success\"}", Some(SessionEvent::Ended(json!({"status": "Success"})))),
            (b"\x03no node", Some(SessionEvent::Ended(json!({"status": "Failure", "message": "no node"})))),
            (b"\x09?", None),
        ] {
            assert_eq!(read(&Bytes::copy_from_slice(message)), want, "{message:?}");
        }
    }
}
