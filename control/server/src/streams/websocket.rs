//! Carries channels and byte streams in WebSocket messages.

use crate::streams::spdy;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use dhow_tasks::boxed;
use futures_util::{Sink, SinkExt, Stream, StreamExt};
use std::future::Future;
use std::io;
use std::pin::pin;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

/// Maximum size of a message on a socket whose input is ignored.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// Maximum size of a message for a Pod. Ansible sends 1 MiB plus the channel's byte. Each session can hold one message in
/// the server's memory, and a larger one ends the session.
pub(crate) const INPUT_BYTES_MAX: usize = 4 << 20;
/// Maximum unsent data, which exceeds the largest watch event. It bounds the pongs for a client that does not read.
const UNSENT_BYTES_MAX: usize = 8 << 20;
/// How much may be on its way between the messages and the session inside.
const TUNNEL_BYTES: usize = 64 << 10;
/// A channel is one byte, and a port has two.
pub(crate) const PORTS_MAX: usize = 127;
/// Messages that wait to be written: then pods are read no further.
const MESSAGES_QUEUE_MAX: usize = 32;

/// How long a client may take to close its side after the end of a stream.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How bytes are put into messages. Clients may send either kind as text or as binary messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    Binary,
    /// As Base64, in text messages; a channel is a digit.
    Base64,
}

impl Encoding {
    /// A message for a channel.
    pub(crate) fn message(self, channel: u8, bytes: &[u8]) -> Message {
        match self {
            Encoding::Binary => {
                let mut message = BytesMut::with_capacity(bytes.len() + 1);
                message.put_u8(channel);
                message.put_slice(bytes);
                Message::Binary(message.freeze())
            }
            Encoding::Base64 => {
                let mut text = String::from(char::from(b'0'.wrapping_add(channel)));
                STANDARD.encode_string(bytes, &mut text);
                Message::text(text)
            }
        }
    }

    /// The channel and the bytes of a client's message; `None` if it has none or they are malformed.
    pub(crate) fn read(self, message: Message) -> Option<(u8, Bytes)> {
        let mut bytes: Bytes = match message {
            Message::Binary(bytes) => bytes,
            Message::Text(text) => text.into(),
            _ => return None,
        };
        let channel = bytes.try_get_u8().ok()?;
        match self {
            Encoding::Binary => Some((channel, bytes)),
            Encoding::Base64 => Some((channel.wrapping_sub(b'0'), STANDARD.decode(bytes).ok()?.into())),
        }
    }

    fn piece(self, bytes: Bytes) -> Message {
        match self {
            Encoding::Binary => Message::Binary(bytes),
            Encoding::Base64 => Message::text(STANDARD.encode(bytes)),
        }
    }
}

/// The server's end of a connection that was switched.
pub(crate) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(stream: S) -> WebSocketStream<S> {
    accept_up_to(stream, MESSAGE_BYTES_MAX).await
}

/// Accepts a connection whose messages have at most this size.
pub(crate) async fn accept_up_to<S: AsyncRead + AsyncWrite + Unpin>(stream: S, bytes_max: usize) -> WebSocketStream<S> {
    let config = WebSocketConfig::default().max_message_size(Some(bytes_max)).max_frame_size(Some(bytes_max));
    let config = config.max_write_buffer_size(UNSENT_BYTES_MAX);
    WebSocketStream::from_raw_socket(stream, Role::Server, Some(config)).await
}

/// Sends the reply to a client's Close frame. Clients report a connection that ends without one as failed.
pub(crate) async fn reply_to_close(mut messages: impl Sink<Message> + Unpin) {
    // The client may not wait for it.
    let _gone = tokio::time::timeout(CLOSE_TIMEOUT, messages.close()).await;
}

/// SPDY inside of binary messages: a stream of bytes, whatever the messages' boundaries are.
pub(crate) async fn tunnel<S, D, F, P>(stream: S, dial: D) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin + Send,
    D: Fn(u16) -> F,
    F: Future<Output = Result<P, String>> + Send + 'static,
    P: AsyncRead + AsyncWrite + Send + 'static,
{
    let (mut messages_out, mut messages_in) = accept_up_to(stream, INPUT_BYTES_MAX).await.split();
    let (inside, outside) = tokio::io::duplex(TUNNEL_BYTES);
    let (mut from_session, mut to_session) = tokio::io::split(outside);
    let down = async move {
        let mut buffer = BytesMut::with_capacity(TUNNEL_BYTES);
        while from_session.read_buf(&mut buffer).await? > 0 {
            if messages_out.send(Message::Binary(buffer.split().freeze())).await.is_err() {
                // The client has left. The session must still read what it sent before.
                tokio::io::copy(&mut from_session, &mut tokio::io::sink()).await?;
            }
            buffer.reserve(TUNNEL_BYTES);
        }
        reply_to_close(messages_out).await;
        Ok(())
    };
    let up = async move {
        // A lost connection ends the input too: the session still delivers what it has.
        while let Some(Ok(message)) = messages_in.next().await {
            match message {
                Message::Binary(bytes) => to_session.write_all(&bytes).await?,
                Message::Text(_) => return Err(io::Error::other("unexpected text message in a binary tunnel")),
                Message::Close(_) => break,
                _ => {}
            }
        }
        to_session.shutdown().await
    };
    // Each direction owns its halves: when these are dropped, the session sees the end of its stream.
    let carry = async move {
        tokio::select! {
            Err(error) = up => Err(error),
            result = down => result,
        }
    };
    let (served, carried) = tokio::join!(spdy::serve(inside, dial), carry);
    served.and(carried)
}

/// Channel `2n` carries the bytes of the n-th port, channel `2n + 1` what went wrong with it.
pub(crate) async fn channels<S, D, F, P>(stream: S, encoding: Encoding, ports: Vec<u16>, dial: D) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin + Send,
    D: Fn(u16) -> F,
    F: Future<Output = Result<P, String>> + Send + 'static,
    P: AsyncRead + AsyncWrite + Send + 'static,
{
    let (mut messages_out, mut messages_in) = accept_up_to(stream, INPUT_BYTES_MAX).await.split();
    #[expect(clippy::disallowed_methods, reason = "belongs to one client's connection")]
    let (send, mut sends) = mpsc::channel::<(u8, Bytes)>(MESSAGES_QUEUE_MAX);
    let mut inputs = Vec::with_capacity(ports.len());
    let mut tasks = JoinSet::new();
    for (channel, port) in (0u8..).step_by(2).zip(ports) {
        // Each channel begins with its port, in two bytes, the lower one first.
        for channel in [channel, channel + 1] {
            messages_out.send(encoding.message(channel, &port.to_le_bytes())).await.map_err(io::Error::other)?;
        }
        #[expect(clippy::disallowed_methods, reason = "belongs to one client's connection")]
        let (input, pieces) = mpsc::channel(MESSAGES_QUEUE_MAX);
        inputs.push(input);
        tasks.spawn(boxed(forward(dial(port), channel, pieces, send.clone())));
    }
    drop(send);
    let down = async {
        while let Some((channel, bytes)) = sends.recv().await {
            messages_out.send(encoding.message(channel, &bytes)).await.map_err(io::Error::other)?;
        }
        messages_out.close().await.map_err(io::Error::other)
    };
    let up = async {
        while let Some(message) = messages_in.next().await {
            let Some((channel, bytes)) = encoding.read(message.map_err(io::Error::other)?) else { continue };
            if channel % 2 == 0
                && let Some(input) = inputs.get(usize::from(channel / 2))
            {
                // A pod that takes no more has said so on its own channel.
                let _closed = input.send(bytes).await;
            }
        }
        Ok(())
    };
    let result = tokio::select! {
        result = up => result,
        result = down => result,
    };
    drop((inputs, sends));
    reply_to_close(messages_out).await;
    drop(messages_in);
    spdy::deliver_rest(tasks).await;
    result
}

/// Sends a stream of bytes, then closes. What the client says is ignored.
pub(crate) async fn send_all<S>(
    stream: S,
    encoding: Encoding,
    pieces: impl Stream<Item = io::Result<Bytes>>,
) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let (mut messages_out, mut messages_in) = accept(stream).await.split();
    let down = async {
        // Clients take the empty message for the sign that the stream has begun.
        messages_out.send(encoding.piece(Bytes::new())).await.map_err(io::Error::other)?;
        let mut pieces = pin!(pieces);
        while let Some(piece) = pieces.next().await {
            messages_out.send(encoding.piece(piece?)).await.map_err(io::Error::other)?;
        }
        messages_out.close().await.map_err(io::Error::other)
    };
    let mut closed = pin!(async { while let Some(Ok(_ignored)) = messages_in.next().await {} });
    tokio::select! {
        result = down => result?,
        () = &mut closed => return Ok(()),
    }
    // A socket that is closed with something unread is reset, and the client loses the end of the stream.
    let _left = tokio::time::timeout(CLOSE_TIMEOUT, closed).await;
    Ok(())
}

async fn forward<P: AsyncRead + AsyncWrite>(
    dial: impl Future<Output = Result<P, String>>,
    channel: u8,
    mut pieces: mpsc::Receiver<Bytes>,
    send: mpsc::Sender<(u8, Bytes)>,
) {
    let pod = match dial.await {
        Ok(pod) => pod,
        Err(problem) => {
            // A client that is gone does not want to know.
            let _gone = send.send((channel + 1, problem.into())).await;
            return;
        }
    };
    let (mut reader, mut writer) = tokio::io::split(Box::pin(pod));
    let up = async {
        while let Some(piece) = pieces.recv().await {
            if writer.write_all(&piece).await.is_err() {
                return;
            }
        }
        // Without this the stream is reset, and the Pod loses what it has not read yet.
        let _closed = writer.shutdown().await;
    };
    let down = async {
        let mut buffer = vec![0; TUNNEL_BYTES / 2];
        while let Ok(count @ 1..) = reader.read(&mut buffer).await {
            // After the client has left, the output is discarded while its input is delivered.
            let _gone = send.send((channel, Bytes::copy_from_slice(&buffer[..count]))).await;
        }
    };
    let mut down = pin!(down);
    tokio::select! {
        () = up => down.await,
        () = &mut down => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_and_binary_messages_are_read_alike() {
        let read =
            |encoding: Encoding, message| encoding.read(message).map(|(channel, bytes)| (channel, bytes.to_vec()));
        for (encoding, bytes) in [(Encoding::Binary, &b"\0hi\n"[..]), (Encoding::Base64, b"0aGkK")] {
            let text = Message::text(std::str::from_utf8(bytes).unwrap());
            for message in [text, Message::binary(bytes.to_vec())] {
                assert_eq!(read(encoding, message), Some((0, b"hi\n".to_vec())), "{encoding:?}");
            }
            assert_eq!(read(encoding, encoding.message(3, b"x")), Some((3, b"x".to_vec())));
            assert_eq!(read(encoding, Message::binary(Vec::new())), None);
        }
        assert_eq!(read(Encoding::Base64, Message::text("0%%")), None);
    }

    #[tokio::test]
    async fn a_stream_of_bytes_is_sent_whole_and_closed() {
        for (encoding, want) in [(Encoding::Binary, ["", "one", "two"]), (Encoding::Base64, ["", "b25l", "dHdv"])] {
            let (client, server) = tokio::io::duplex(4096);
            let pieces = futures_util::stream::iter(["one", "two"].map(|piece| Ok(Bytes::from(piece))));
            let sending = tokio::spawn(send_all(server, encoding, pieces));
            let mut client = WebSocketStream::from_raw_socket(client, Role::Client, None).await;
            let mut heard = Vec::new();
            while let Some(Ok(message)) = client.next().await {
                if !message.is_close() {
                    assert_eq!(message.is_text(), encoding == Encoding::Base64);
                    heard.push(message.into_text().unwrap().to_string());
                }
            }
            assert_eq!(heard, want);
            sending.await.unwrap().unwrap();
        }
    }

    #[tokio::test]
    async fn a_port_gets_all_data_of_a_client_that_closes_at_once() {
        for is_tunnel in [false, true] {
            let (client, server) = tokio::io::duplex(4096);
            let (pod, mut at_pod) = tokio::io::duplex(1);
            let pod = std::sync::Mutex::new(Some(pod));
            let dial = move |_| std::future::ready(Ok(pod.lock().unwrap().take().unwrap()));
            let mut client = WebSocketStream::from_raw_socket(client, Role::Client, None).await;
            let session = if is_tunnel {
                let mut frames = BytesMut::new();
                let mut headers = spdy::HeaderCodec::new().unwrap();
                for (id, ty) in [(1, "error"), (3, "data")] {
                    frames.extend(spdy::open_frame(id, &[("streamtype", ty), ("port", "80")], &mut headers).unwrap());
                }
                let data = spdy::SentFrame::Data { id: 3, bytes: "payload".into(), fin: false };
                spdy::put(&mut frames, &data, &mut headers).unwrap();
                client.send(Message::Binary(frames.freeze())).await.unwrap();
                client.close(None).await.unwrap();
                tokio::spawn(tunnel(server, dial))
            } else {
                client.send(Encoding::Binary.message(0, b"payload")).await.unwrap();
                client.close(None).await.unwrap();
                tokio::spawn(channels(server, Encoding::Binary, vec![80], dial))
            };
            let last = client.map(Result::unwrap).collect::<Vec<_>>().await.pop();
            assert_eq!(last, Some(Message::Close(None)), "tunnel: {is_tunnel}");
            let mut received = String::new();
            at_pod.read_to_string(&mut received).await.unwrap();
            assert_eq!(received, "payload", "tunnel: {is_tunnel}");
            drop(at_pod);
            session.await.unwrap().ok();
        }
    }
}
