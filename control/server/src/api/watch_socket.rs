//! Sends the events of a watch over a WebSocket, one in each message.

use crate::protocol::response::ApiResponse;
use crate::streams::{Streams, upgrade, websocket};
use bytes::Bytes;
use dhow_api::status::ApiError;
use dhow_gate::media::Encoding;
use futures_util::future::{BoxFuture, Shared};
use futures_util::{FutureExt, SinkExt, Stream, StreamExt};
use http::request::Parts;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use std::pin::pin;
use std::time::Duration;
use tokio_tungstenite::tungstenite::protocol::CloseFrame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::{self, Message};

/// A watch needs no subprotocol. Browsers must offer one, and it does not change the messages.
const PROTOCOLS: &[(&str, ())] = &[("", ()), ("binary.k8s.io", ()), ("base64.binary.k8s.io", ())];
/// The time that a client has to answer the Close frame. Closing earlier could reset the connection and lose events.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The length that precedes each protobuf event in a plain response. Messages have their own.
const LENGTH_BYTES: usize = 4;
/// Maximum number of messages from the client. Each ping queues a pong, even if the client does not read.
const INCOMING_MAX: usize = 4096;

/// Resolves when the connection of a request must close, for example because its certificate is revoked. The HTTP server
/// no longer enforces that after an upgrade.
#[derive(Clone)]
pub(crate) struct Closing {
    /// Returns the time that the watch still has.
    pub(crate) signal: Shared<BoxFuture<'static, Duration>>,
}

/// A request to watch over a WebSocket.
pub(crate) struct Socket<'a> {
    streams: &'a Streams,
    head: &'a Parts,
    upgrade: OnUpgrade,
    closing: Closing,
}

impl<'a> Socket<'a> {
    /// Returns `None` if the request does not ask for a WebSocket.
    pub(crate) fn requested(streams: &'a Streams, head: &'a Parts) -> Option<Socket<'a>> {
        Some(Socket {
            streams,
            head,
            upgrade: head.extensions.get().cloned()?,
            closing: head.extensions.get().cloned()?,
        })
    }

    /// Switches protocols and sends `events`, each of which is one event as a plain response has it.
    pub(super) fn serve(
        self,
        encoding: Encoding,
        events: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Result<ApiResponse, ApiError> {
        let Socket { streams, head, upgrade, closing } = self;
        let ((), answer) = upgrade::websocket(&head.headers, PROTOCOLS)?;
        let messages = events.map(move |event| match encoding {
            Encoding::Protobuf => Ok(Message::Binary(event.slice(LENGTH_BYTES..))),
            Encoding::Json | Encoding::Yaml => Ok(Message::Text(event.try_into()?)),
        });
        streams.tasks.spawn("watch over WebSocket", async move {
            let Closing { signal } = closing;
            tokio::select! {
                () = signal.then(tokio::time::sleep) => {}
                result = send(upgrade, messages) => tracing::debug!(?result, "a watch over WebSocket ended"),
            }
        });
        Ok(answer)
    }
}

async fn send(
    upgrade: OnUpgrade,
    messages: impl Stream<Item = tungstenite::Result<Message>>,
) -> tungstenite::Result<()> {
    let client = TokioIo::new(upgrade.await.map_err(std::io::Error::other)?);
    let (mut outgoing, incoming) = websocket::accept(client).await.split();
    let mut incoming = incoming.take(INCOMING_MAX);
    // Reading also answers pings and the client's Close frame.
    let mut closed = pin!(async { while let Some(Ok(_ignored)) = incoming.next().await {} });
    // Clients take a Close frame without the normal code for a failure.
    let close = Message::Close(Some(CloseFrame { code: CloseCode::Normal, reason: "".into() }));
    let mut messages = pin!(messages.chain(futures_util::stream::iter([Ok(close)])));
    tokio::select! {
        sent = outgoing.send_all(&mut messages) => sent?,
        () = &mut closed => return Ok(()),
    }
    let _late = tokio::time::timeout(CLOSE_TIMEOUT, closed).await;
    Ok(())
}
