//! Handles `exec` and `attach`: translates between the client's protocol and the node's channel frames. Channel numbers
//! are the same on both sides.
//!
//! A client uses WebSocket, where the first byte of each message is the channel, or SPDY, with one stream per channel.

use crate::protocol::body::RequestBody;
use crate::protocol::request::Call;
use crate::protocol::response::ApiResponse;
use crate::streams::Streams;
use crate::streams::kubelet::{container_of, error_from, get, get_object};
use crate::streams::spdy::{self, HeaderCodec, ReceivedFrame, SentFrame};
use crate::streams::upgrade::{self, Protocols};
use crate::streams::websocket::{self, Encoding};
use bytes::{Bytes, BytesMut};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_client::escape;
use dhow_gate::write::Name;
use dhow_quic::channels::{Channel, FINISH_TIMEOUT, read_frame, write_frame};
use futures_util::{SinkExt, StreamExt, TryFutureExt};
use http::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::protocol::CloseFrame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::{Error as SocketError, Message};

/// The protocol between us and the node.
const NODE_PROTOCOL: &str = "dhow-channels";
/// The ways in which a client speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protocol {
    Streams,
    Messages(Dialect),
}

/// What differs between the sub-protocols of WebSocket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Dialect {
    encoding: Encoding,
    /// How the command ended is a `Status`; older protocols get its message, and nothing if it went well.
    has_status: bool,
}

const fn messages_of(encoding: Encoding, has_status: bool) -> Protocol {
    Protocol::Messages(Dialect { encoding, has_status })
}

/// The fifth can end the program's input, so it is preferred.
const PROTOCOLS: Protocols<Protocol> = Protocols {
    spdy: ("v4.channel.k8s.io", Protocol::Streams),
    websocket: &[
        ("v5.channel.k8s.io", messages_of(Encoding::Binary, true)),
        ("v4.channel.k8s.io", messages_of(Encoding::Binary, true)),
        ("v4.base64.channel.k8s.io", messages_of(Encoding::Base64, true)),
        ("channel.k8s.io", messages_of(Encoding::Binary, false)),
        ("base64.channel.k8s.io", messages_of(Encoding::Base64, false)),
        ("", messages_of(Encoding::Binary, false)),
    ],
};

/// How long a client may take to open its streams.
const STREAMS_TIMEOUT: Duration = Duration::from_secs(30);
/// What a client gets who has said nothing yet, to make room for what it will hear: `kubectl` begins to read before,
/// and throws away what it has no place for.
const HEAD_START: Duration = Duration::from_millis(10);
/// How long a client's input is read on after the program's end. A socket that is closed while something unread waits
/// is reset, and the reset overtakes what the client has not read yet: output, exit status, all of it.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// How much of it: a client that goes on in spite of the end of its session has no claim to an ordered one.
const LEAVE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Maximum delay of the reply to a Close frame while the command processes its input. A client that waits for the reply,
/// as Python's does for 3 s, then finds the command's work done.
const CLOSE_DELAY_MAX: Duration = Duration::from_secs(2);

/// What is asked of the container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SessionKind {
    Exec,
    /// Join the program that runs.
    Attach,
}

impl SessionKind {
    fn word(self) -> &'static str {
        match self {
            SessionKind::Exec => "exec",
            SessionKind::Attach => "attach",
        }
    }
}

/// The parameters of a session, and how a client says them.
const FLAGS: [(&str, Channel); 3] =
    [("stdin", Channel::Stdin), ("stdout", Channel::Stdout), ("stderr", Channel::Stderr)];

/// GET or POST `/exec` and `/attach`.
pub(crate) async fn open(
    call: &Call<'_, Streams>,
    kind: SessionKind,
    request: Request<RequestBody>,
) -> Result<ApiResponse, ApiError> {
    let name = Name { namespace: &call.target.namespace, name: &call.target.name };
    let pod = get_object(call.state, call.kind, name).await?;
    let phase = meta::text(&pod, "status.phase");
    if matches!(phase, "Succeeded" | "Failed") {
        let word = kind.word();
        let message = format!("cannot {word} into a container in a completed pod; current phase is {phase}");
        return Err(ApiError::bad_request(message));
    }
    let container = container_of(&pod, call.query.non_empty("container"))?;
    let node = meta::text(&pod, "spec.nodeName");
    if node.is_empty() {
        return Err(ApiError::bad_request(format!("pod {} does not have a host assigned", name.name)));
    }
    let wanted = wanted(call);
    if wanted.is_empty() {
        return Err(ApiError::bad_request("you must specify at least 1 of stdin, stdout, stderr"));
    }
    let (protocol, switch) = upgrade::negotiate(call, &PROTOCOLS)?;
    let tty = call.query.is_true("tty");
    let mut path = format!("/{}/{}/{}/{container}?tty={tty}", kind.word(), name.namespace, name.name);
    for (flag, _) in FLAGS.iter().filter(|(_, channel)| wanted.contains(channel)) {
        path.push_str(&format!("&{flag}=true"));
    }
    for word in call.query.all("command") {
        path.push_str(&format!("&command={}", escape(word)));
    }
    let answer = get(call.state, node, &path, Some(NODE_PROTOCOL)).await?;
    if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(error_from(answer).await);
    }
    let stop = call.state.store.stop.clone();
    call.state.tasks.spawn("session", async move {
        let session = async move {
            let client = TokioIo::new(hyper::upgrade::on(request).await.map_err(io::Error::other)?);
            let node = TokioIo::new(hyper::upgrade::on(answer).await.map_err(io::Error::other)?);
            match protocol {
                Protocol::Messages(dialect) => messages(client, node, dialect, &wanted).await,
                Protocol::Streams => streams(client, node, expected(wanted, tty)).await,
            }
        };
        if let Some(Err(error)) = stop.or(session).await {
            tracing::debug!(%error, "a session ended");
        }
    });
    Ok(switch)
}

/// The channels that the client asks for. A terminal has no second output.
fn wanted(call: &Call<'_, Streams>) -> Vec<Channel> {
    let tty = call.query.is_true("tty");
    let asked = FLAGS.iter().filter(|(flag, _)| call.query.is_true(flag)).map(|(_, channel)| *channel);
    asked.filter(|channel| !tty || *channel != Channel::Stderr).collect()
}

/// The streams that a client of SPDY opens.
fn expected(mut wanted: Vec<Channel>, tty: bool) -> Vec<Channel> {
    wanted.push(Channel::Error);
    if tty {
        wanted.push(Channel::Resize);
    }
    wanted
}

/// Carries a session in messages, until either side ends it.
async fn messages<C, N>(client: C, node: N, dialect: Dialect, wanted: &[Channel]) -> io::Result<()>
where
    C: AsyncRead + AsyncWrite + Unpin + Send,
    N: AsyncRead + AsyncWrite + Send,
{
    let Dialect { encoding, has_status } = dialect;
    let message = |channel: Channel, bytes: &[u8]| encoding.message(channel as u8, bytes);
    let (mut to_client, from_client) = websocket::accept_up_to(client, websocket::INPUT_BYTES_MAX).await.split();
    let mut from_client = from_client.peekable();
    let first_words = Pin::new(&mut from_client).peek();
    // Whether it has said something or not: now it is ready.
    let _said = tokio::time::timeout(HEAD_START, first_words).await;
    let (mut from_node, mut to_node) = tokio::io::split(Box::pin(node));
    // Clients take an empty message on an output for the sign that the session has begun.
    let first = wanted.iter().find(|channel| **channel != Channel::Stdin).unwrap_or(&Channel::Error);
    let mut output = Output::default();
    output.put(to_client.send(message(*first, b"")).map_err(io::Error::other)).await?;
    let down = async {
        while let Some((channel, bytes)) = read_frame(&mut from_node).await? {
            let bytes = match channel {
                Channel::Error if !has_status => match failure_of(&bytes) {
                    Some(failure) => failure.into(),
                    None => continue,
                },
                _ => bytes,
            };
            output.put(to_client.send(message(channel, &bytes)).map_err(io::Error::other)).await?;
        }
        // Clients take every other end for a failure.
        let normal = CloseFrame { code: CloseCode::Normal, reason: Default::default() };
        to_client.send(Message::Close(Some(normal))).await.map_err(io::Error::other)
    };
    let up = async {
        let mut to_node = Input::new(&mut to_node);
        while let Some(message) = from_client.next().await {
            let message = message.map_err(|error| match error {
                SocketError::Protocol(ProtocolError::ResetWithoutClosingHandshake) => io::Error::other(error),
                SocketError::Capacity(_) | SocketError::Utf8(_) | SocketError::Protocol(_) => {
                    io::Error::new(io::ErrorKind::InvalidData, error)
                }
                error => io::Error::other(error),
            })?;
            if message.is_close() {
                return Ok(());
            }
            if let Some((number, bytes)) = encoding.read(message)
                && let Some(channel) = Channel::of(number)
            {
                to_node.put(channel, &bytes).await;
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    };
    let has_input = wanted.contains(&Channel::Stdin);
    if let End::Client = first_end(down, up, has_input).await? {
        let mut finished = std::pin::pin!(finish(from_node, to_node));
        let delay = if has_input { CLOSE_DELAY_MAX } else { Duration::ZERO };
        let early = tokio::time::timeout(delay, &mut finished).await;
        websocket::reply_to_close(to_client).await;
        drop(from_client);
        return if let Ok(result) = early { result } else { finished.await };
    }
    let leave = async {
        let mut left = LEAVE_BYTES_MAX;
        while let Some(Ok(message)) = from_client.next().await {
            left = left.saturating_sub(message.len() as u64);
            if left == 0 || message.is_close() {
                return;
            }
        }
    };
    // However the client leaves: it has heard everything.
    let _left = tokio::time::timeout(LEAVE_TIMEOUT, leave).await;
    Ok(())
}

/// The side that ends a session.
enum End {
    Program,
    /// The client has disconnected, and the command may finish.
    Client,
}

/// Carries both directions until one ends. `up` fails if the client disconnects without a closing handshake. That ends
/// the input like an orderly close; in a session without input it is an error, which terminates the command. So does
/// invalid input, because the command must not take the part before it for the whole.
async fn first_end(
    down: impl Future<Output = io::Result<()>>,
    up: impl Future<Output = io::Result<()>>,
    has_input: bool,
) -> io::Result<End> {
    tokio::select! {
        result = down => result.map(|()| End::Program),
        result = up => match result {
            Err(error) if !has_input || error.kind() == io::ErrorKind::InvalidData => Err(error),
            _ => Ok(End::Client),
        },
    }
}

/// Ends the command's input and discards its output until it exits. Dropping the stream instead would reset it, and the
/// node would lose the input that it has not read yet.
async fn finish(mut from_node: impl AsyncRead + Unpin, mut to_node: impl AsyncWrite + Unpin) -> io::Result<()> {
    to_node.shutdown().await?;
    tokio::time::timeout(FINISH_TIMEOUT, tokio::io::copy(&mut from_node, &mut tokio::io::sink())).await?.map(drop)
}

/// The output to a client. It is discarded once a write fails, because input of that client may still wait to be read.
#[derive(Default)]
struct Output {
    failed_at: Option<Instant>,
}

impl Output {
    /// Runs `write` unless an earlier one failed. Fails if the command has not taken the remaining input in time.
    async fn put(&mut self, write: impl Future<Output = io::Result<()>>) -> io::Result<()> {
        match self.failed_at {
            Some(at) if at.elapsed() >= FINISH_TIMEOUT => return Err(io::ErrorKind::TimedOut.into()),
            Some(_) => {}
            None => {
                if let Err(error) = write.await {
                    tracing::trace!(%error, "writing to the session's client failed; discarding further output");
                    self.failed_at = Some(Instant::now());
                }
            }
        }
        Ok(())
    }
}

/// What the client sends to the program. It is no fault of the session if nobody hears it any more: what the program
/// has said, and how it ended, is still on its way to the client.
struct Input<W> {
    node: Option<W>,
}

impl<W: AsyncWrite + Unpin> Input<W> {
    fn new(node: W) -> Self {
        Self { node: Some(node) }
    }

    async fn put(&mut self, channel: Channel, bytes: &[u8]) {
        let Some(node) = &mut self.node else { return };
        if let Err(error) = write_frame(node, channel, bytes).await {
            tracing::trace!(%error, "writing to the session's process failed; discarding further input");
            self.node = None;
        }
    }
}

/// What a `Status` says went wrong.
fn failure_of(status: &[u8]) -> Option<String> {
    let status: Tree = serde_json::from_slice(status).unwrap_or_default();
    (meta::text(&status, "status") != "Success").then(|| meta::text(&status, "message").to_owned())
}

/// What is written to a client of SPDY, frame by frame.
struct Writer<W> {
    io: W,
    headers: HeaderCodec,
}

impl<W: AsyncWrite + Unpin> Writer<W> {
    async fn put(&mut self, frame: &SentFrame) -> io::Result<()> {
        let mut out = BytesMut::new();
        spdy::put(&mut out, frame, &mut self.headers)?;
        self.io.write_all(&out).await?;
        self.io.flush().await
    }
}

/// Carries a session in streams, until either side ends it.
async fn streams<C, N>(client: C, node: N, expected: Vec<Channel>) -> io::Result<()>
where
    C: AsyncRead + AsyncWrite + Send,
    N: AsyncRead + AsyncWrite + Send,
{
    let (mut reader, io) = tokio::io::split(Box::pin(client));
    let (mut from_node, mut to_node) = tokio::io::split(Box::pin(node));
    let mut headers = HeaderCodec::new()?;
    let mut writer = Writer { io, headers: HeaderCodec::new()? };
    let opening = open_streams(&mut reader, &mut headers, &mut writer, &expected);
    let ids = tokio::time::timeout(STREAMS_TIMEOUT, opening).await.map_err(|_| io::ErrorKind::TimedOut)??;
    let writer = Mutex::new(writer);
    let down = async {
        let mut output = Output::default();
        while let Some((channel, bytes)) = read_frame(&mut from_node).await? {
            if let Some(id) = ids.get(&channel) {
                let frame = SentFrame::Data { id: *id, bytes, fin: false };
                output.put(async { writer.lock().await.put(&frame).await }).await?;
            }
        }
        for id in ids.values() {
            writer.lock().await.put(&SentFrame::Data { id: *id, bytes: Bytes::new(), fin: true }).await?;
        }
        writer.lock().await.io.shutdown().await
    };
    let up = async {
        let mut to_node = Input::new(&mut to_node);
        while let Some(frame) = spdy::read_frame(&mut reader, &mut headers).await? {
            match frame {
                ReceivedFrame::Data { id, bytes, fin } => {
                    let Some(channel) = ids.iter().find(|(_, known)| **known == id).map(|(channel, _)| *channel) else {
                        continue;
                    };
                    if !bytes.is_empty() {
                        to_node.put(channel, &bytes).await;
                    }
                    if fin && channel == Channel::Stdin {
                        to_node.put(Channel::Close, &[Channel::Stdin as u8]).await;
                    }
                }
                ReceivedFrame::Ping { id } if id % 2 == 1 => {
                    // More input may follow, even if the client is gone.
                    let _gone = writer.lock().await.put(&SentFrame::Ping { id }).await;
                }
                ReceivedFrame::GoAway => return Ok(()),
                ReceivedFrame::Open { .. }
                | ReceivedFrame::Reset { .. }
                | ReceivedFrame::Ping { .. }
                | ReceivedFrame::Other => {}
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    };
    if let End::Client = first_end(down, up, ids.contains_key(&Channel::Stdin)).await? {
        drop((reader, writer));
        return finish(from_node, to_node).await;
    }
    // No frames any more: the one that was being read is cut.
    let mut nowhere = tokio::io::sink();
    let leave = async { tokio::io::copy(&mut reader.take(LEAVE_BYTES_MAX), &mut nowhere).await };
    // However the client leaves: it has heard everything.
    let _left = tokio::time::timeout(LEAVE_TIMEOUT, leave).await;
    Ok(())
}

/// Waits until the client has opened its streams; gives their numbers.
async fn open_streams(
    reader: &mut (impl AsyncRead + Unpin),
    headers: &mut HeaderCodec,
    writer: &mut Writer<impl AsyncWrite + Unpin>,
    expected: &[Channel],
) -> io::Result<BTreeMap<Channel, u32>> {
    let mut ids = BTreeMap::new();
    while expected.iter().any(|channel| !ids.contains_key(channel)) {
        match spdy::read_frame(reader, headers).await? {
            Some(ReceivedFrame::Open { id, headers, .. }) => {
                let ty = headers.iter().find(|(name, _)| name == "streamtype").map_or("", |(_, value)| value.as_str());
                let channel = match ty {
                    "error" => Channel::Error,
                    "stdin" => Channel::Stdin,
                    "stdout" => Channel::Stdout,
                    "stderr" => Channel::Stderr,
                    "resize" => Channel::Resize,
                    other => return Err(io::Error::other(format!("unknown stream type `{other}`"))),
                };
                ids.insert(channel, id);
                writer.put(&SentFrame::Reply { id }).await?;
            }
            Some(ReceivedFrame::Ping { id }) if id % 2 == 1 => writer.put(&SentFrame::Ping { id }).await?,
            Some(ReceivedFrame::GoAway) | None => return Err(io::ErrorKind::UnexpectedEof.into()),
            Some(_) => {}
        }
    }
    Ok(ids)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{DuplexStream, duplex};
    use tokio_tungstenite::WebSocketStream;
    use tokio_tungstenite::tungstenite::protocol::Role;

    const STATUS: &[u8] = br#"{"status":"Success"}"#;
    const BEST: Dialect = Dialect { encoding: Encoding::Binary, has_status: true };

    fn message(channel: Channel, bytes: &[u8]) -> Message {
        Encoding::Binary.message(channel as u8, bytes)
    }

    /// A node whose program says on stdout what it hears, something on stderr at the end of its input, and then ends.
    async fn node(mut io: DuplexStream) {
        while let Some((channel, bytes)) = read_frame(&mut io).await.unwrap() {
            match channel {
                Channel::Stdin => write_frame(&mut io, Channel::Stdout, &bytes.to_ascii_uppercase()).await.unwrap(),
                Channel::Close => break,
                _ => {}
            }
        }
        write_frame(&mut io, Channel::Stderr, b"done").await.unwrap();
        write_frame(&mut io, Channel::Error, STATUS).await.unwrap();
    }

    #[tokio::test]
    async fn a_session_in_messages_ends_in_order() {
        let (client, server) = duplex(4096);
        let (to_node, at_node) = duplex(4096);
        let wanted = [Channel::Stdin, Channel::Stdout, Channel::Stderr];
        let session = tokio::spawn(async move { messages(server, to_node, BEST, &wanted).await });
        let node = tokio::spawn(node(at_node));
        let mut client = WebSocketStream::from_raw_socket(client, Role::Client, None).await;
        client.send(message(Channel::Stdin, b"hello")).await.unwrap();
        // What is no message of a session is passed over.
        client.send(Message::Binary(Bytes::new())).await.unwrap();
        client.send(Message::Binary(Bytes::from_static(&[9, 9]))).await.unwrap();
        client.send(message(Channel::Close, &[0])).await.unwrap();
        let mut heard = Vec::new();
        let end = loop {
            match client.next().await.unwrap().unwrap() {
                Message::Binary(bytes) => heard.push((bytes[0], bytes.slice(1..))),
                Message::Close(frame) => break frame,
                other => panic!("{other:?}"),
            }
        };
        let expected = [(1, &b""[..]), (1, b"HELLO"), (2, b"done"), (3, STATUS)];
        assert_eq!(heard, expected.map(|(channel, bytes)| (channel, Bytes::copy_from_slice(bytes))));
        assert_eq!(end.unwrap().code, CloseCode::Normal, "clients take every other end for a failure");
        drop(client);
        session.await.unwrap().unwrap();
        node.await.unwrap();
    }

    #[tokio::test]
    async fn older_protocols_and_text_messages_are_understood() {
        let failed = br#"{"status":"Failure","message":"exit code 3"}"#;
        for (encoding, status, want) in [
            (Encoding::Binary, STATUS, &[(1, &b""[..]), (1, b"HI")][..]),
            (Encoding::Base64, STATUS, &[(1, b""), (1, b"HI")]),
            (Encoding::Binary, failed, &[(1, b""), (1, b"HI"), (3, b"exit code 3")]),
        ] {
            let (client, server) = duplex(4096);
            let (to_node, mut at_node) = duplex(4096);
            let dialect = Dialect { encoding, has_status: false };
            let session = tokio::spawn(async move { messages(server, to_node, dialect, &[Channel::Stdout]).await });
            let mut client = WebSocketStream::from_raw_socket(client, Role::Client, None).await;
            // As the Python client sends a text.
            let input = encoding.message(0, b"hi").into_text().unwrap();
            client.send(Message::Text(input)).await.unwrap();
            let (channel, bytes) = read_frame(&mut at_node).await.unwrap().unwrap();
            assert_eq!((channel, &bytes[..]), (Channel::Stdin, &b"hi"[..]));
            write_frame(&mut at_node, Channel::Stdout, &bytes.to_ascii_uppercase()).await.unwrap();
            write_frame(&mut at_node, Channel::Error, status).await.unwrap();
            drop(at_node);
            let mut heard = Vec::new();
            while let Some(Ok(message)) = client.next().await {
                heard.extend(encoding.read(message));
            }
            let want: Vec<_> = want.iter().map(|(channel, bytes)| (*channel, Bytes::copy_from_slice(bytes))).collect();
            assert_eq!(heard, want, "{encoding:?}");
            session.await.unwrap().unwrap();
        }
    }

    #[tokio::test]
    async fn a_session_in_streams_waits_for_all_of_them_and_ends_in_order() {
        let (client, server) = duplex(4096);
        let (to_node, at_node) = duplex(4096);
        let wanted = expected(vec![Channel::Stdin, Channel::Stdout, Channel::Stderr], false);
        let session = tokio::spawn(async move { streams(server, to_node, wanted).await });
        let node = tokio::spawn(node(at_node));
        let (mut reader, io) = tokio::io::split(client);
        let mut writer = Writer { io, headers: HeaderCodec::new().unwrap() };
        for (id, ty) in [(1, "error"), (3, "stdin"), (5, "stdout"), (7, "stderr")] {
            let open = spdy::open_frame(id, &[("streamtype", ty)], &mut writer.headers).unwrap();
            writer.io.write_all(&open).await.unwrap();
        }
        writer.put(&SentFrame::Data { id: 3, bytes: Bytes::from_static(b"hello"), fin: true }).await.unwrap();
        let mut heard = BTreeMap::<u32, Vec<u8>>::new();
        let mut ended = Vec::new();
        let mut headers = HeaderCodec::new().unwrap();
        while let Some(frame) = spdy::read_frame(&mut reader, &mut headers).await.unwrap() {
            if let ReceivedFrame::Data { id, bytes, fin } = frame {
                heard.entry(id).or_default().extend(&bytes);
                ended.extend(fin.then_some(id));
            }
        }
        assert_eq!((&heard[&5][..], &heard[&7][..], &heard[&1][..]), (&b"HELLO"[..], &b"done"[..], STATUS));
        ended.sort_unstable();
        assert_eq!(ended, [1, 3, 5, 7]);
        writer.io.shutdown().await.unwrap();
        session.await.unwrap().unwrap();
        node.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_may_get_ready_before_it_hears_anything() {
        for speaks in [false, true] {
            let (client, server) = duplex(4096);
            let (to_node, at_node) = duplex(4096);
            deaf_node(at_node).await;
            let mut client = WebSocketStream::from_raw_socket(client, Role::Client, None).await;
            let begun = tokio::time::Instant::now();
            let session = tokio::spawn(async move { messages(server, to_node, BEST, &[Channel::Stdout]).await });
            if speaks {
                client.send(message(Channel::Close, &[0])).await.unwrap();
            }
            assert_eq!(client.next().await.unwrap().unwrap(), message(Channel::Stdout, b""));
            assert_eq!(begun.elapsed() >= HEAD_START, !speaks);
            drop(client);
            session.await.unwrap().ok();
        }
    }

    /// A node whose program says something and ends without having read its input.
    async fn deaf_node(mut io: DuplexStream) {
        write_frame(&mut io, Channel::Stdout, b"early").await.unwrap();
        write_frame(&mut io, Channel::Error, STATUS).await.unwrap();
    }

    /// More than fits into the pipes between the client and the program.
    const UNREAD: [u8; 4096] = [b'x'; 4096];
    const UNREAD_TIMES: usize = 64;

    #[tokio::test]
    async fn input_that_nobody_reads_does_not_cut_off_messages() {
        let (client, server) = duplex(4096);
        let (to_node, at_node) = duplex(4096);
        let session =
            tokio::spawn(async move { messages(server, to_node, BEST, &[Channel::Stdin, Channel::Stdout]).await });
        deaf_node(at_node).await;
        let mut client = WebSocketStream::from_raw_socket(client, Role::Client, None).await;
        for _ in 0..UNREAD_TIMES {
            client.send(message(Channel::Stdin, &UNREAD)).await.unwrap();
        }
        let mut heard = Vec::new();
        while let Message::Binary(bytes) = client.next().await.unwrap().unwrap() {
            heard.push(bytes);
        }
        assert_eq!((&heard[1][1..], &heard[2][1..]), (&b"early"[..], STATUS));
        assert!(client.next().await.is_none());
        session.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn input_that_nobody_reads_does_not_cut_off_streams() {
        let (client, server) = duplex(4096);
        let (to_node, at_node) = duplex(4096);
        let wanted = expected(vec![Channel::Stdin, Channel::Stdout], false);
        let session = tokio::spawn(async move { streams(server, to_node, wanted).await });
        deaf_node(at_node).await;
        let (mut reader, io) = tokio::io::split(client);
        let mut writer = Writer { io, headers: HeaderCodec::new().unwrap() };
        for (id, ty) in [(1, "error"), (3, "stdin"), (5, "stdout")] {
            let open = spdy::open_frame(id, &[("streamtype", ty)], &mut writer.headers).unwrap();
            writer.io.write_all(&open).await.unwrap();
        }
        for _ in 0..UNREAD_TIMES {
            writer.put(&SentFrame::Data { id: 3, bytes: Bytes::from_static(&UNREAD), fin: false }).await.unwrap();
        }
        let mut heard = BTreeMap::<u32, Vec<u8>>::new();
        let mut headers = HeaderCodec::new().unwrap();
        while let Some(frame) = spdy::read_frame(&mut reader, &mut headers).await.unwrap() {
            if let ReceivedFrame::Data { id, bytes, .. } = frame {
                heard.entry(id).or_default().extend(&bytes);
            }
        }
        assert_eq!((&heard[&5][..], &heard[&1][..]), (&b"early"[..], STATUS));
        writer.io.shutdown().await.unwrap();
        session.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_client_that_goes_takes_its_session_along() {
        let (client, server) = duplex(4096);
        let (to_node, mut at_node) = duplex(4096);
        let session = tokio::spawn(async move { messages(server, to_node, BEST, &[Channel::Stdout]).await });
        drop(client);
        assert!(session.await.unwrap().is_err(), "it broke off");
        assert_eq!(read_frame(&mut at_node).await.unwrap(), None);
    }

    /// Reads like a command that prints while it consumes its input; returns the number of input bytes.
    async fn verbose_node(mut io: DuplexStream) -> usize {
        let mut count = 0;
        while let Some((_, bytes)) = read_frame(&mut io).await.unwrap() {
            count += bytes.len();
            write_frame(&mut io, Channel::Stdout, b"progress").await.unwrap();
        }
        write_frame(&mut io, Channel::Error, STATUS).await.expect("the stream stays open until the command exits");
        count
    }

    #[tokio::test]
    async fn all_input_arrives_if_the_client_disconnects_at_once() {
        let wanted = [Channel::Stdin, Channel::Stdout];
        for ending in ["close and wait", "close", "drop", "drop SPDY"] {
            let (mut client, server) = duplex(1 << 20);
            let (to_node, at_node) = duplex(4096);
            let node = tokio::spawn(verbose_node(at_node));
            if ending == "drop SPDY" {
                let session = tokio::spawn(streams(server, to_node, wanted.to_vec()));
                let mut writer = Writer { io: &mut client, headers: HeaderCodec::new().unwrap() };
                for (id, ty) in [(1, "stdin"), (3, "stdout")] {
                    let open = spdy::open_frame(id, &[("streamtype", ty)], &mut writer.headers).unwrap();
                    writer.io.write_all(&open).await.unwrap();
                }
                let mut headers = HeaderCodec::new().unwrap();
                for _reply in wanted {
                    spdy::read_frame(&mut writer.io, &mut headers).await.unwrap();
                }
                let frame = SentFrame::Data { id: 1, bytes: Bytes::from_static(&UNREAD), fin: false };
                for _ in 0..UNREAD_TIMES {
                    writer.put(&frame).await.unwrap();
                }
                drop(client);
                session.await.unwrap().unwrap();
            } else {
                let mut client = WebSocketStream::from_raw_socket(client, Role::Client, None).await;
                for _ in 0..UNREAD_TIMES {
                    client.send(message(Channel::Stdin, &UNREAD)).await.unwrap();
                }
                let normal = CloseFrame { code: CloseCode::Normal, reason: Default::default() };
                if ending != "drop" {
                    client.close(Some(normal.clone())).await.unwrap();
                }
                let session = tokio::spawn(async move { messages(server, to_node, BEST, &wanted).await });
                if ending == "close and wait" {
                    let last = (&mut client).map(Result::unwrap).collect::<Vec<_>>().await.pop();
                    assert_eq!(last, Some(Message::Close(Some(normal))));
                }
                drop(client);
                session.await.unwrap().unwrap();
            }
            assert_eq!(node.await.unwrap(), UNREAD.len() * UNREAD_TIMES, "{ending}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_that_does_not_finish_holds_neither_its_client_nor_the_session() {
        let (client, server) = duplex(4096);
        let (to_node, _at_node) = duplex(4096);
        let session = tokio::spawn(async move { messages(server, to_node, BEST, &[Channel::Stdin]).await });
        let mut client = WebSocketStream::from_raw_socket(client, Role::Client, None).await;
        let began = Instant::now();
        client.close(None).await.unwrap();
        assert_eq!(client.map(Result::unwrap).collect::<Vec<_>>().await.pop(), Some(Message::Close(None)));
        assert_eq!(began.elapsed(), CLOSE_DELAY_MAX);
        assert_eq!(session.await.unwrap().unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert_eq!(began.elapsed(), FINISH_TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn an_invalid_frame_fails_the_session() {
        let (mut client, server) = duplex(1 << 16);
        let (to_node, _at_node) = duplex(1 << 16);
        // An empty masked frame with a reserved opcode.
        client.write_all(&[0x83, 0x80, 0, 0, 0, 0]).await.unwrap();
        let error = messages(server, to_node, BEST, &[Channel::Stdin]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }

    #[tokio::test]
    async fn a_large_message_arrives_and_an_oversized_one_fails_the_session() {
        for (bytes, fits) in [(1 << 20, true), (websocket::INPUT_BYTES_MAX, false)] {
            let (client, server) = duplex(1 << 16);
            let (to_node, at_node) = duplex(1 << 16);
            let node = tokio::spawn(verbose_node(at_node));
            let session = tokio::spawn(async move { messages(server, to_node, BEST, &[Channel::Stdin]).await });
            let mut client = WebSocketStream::from_raw_socket(client, Role::Client, None).await;
            assert_eq!(client.send(message(Channel::Stdin, &vec![0; bytes])).await.is_ok(), fits);
            drop(client);
            assert_eq!(
                session.await.unwrap().map_err(|error| error.kind()).err(),
                (!fits).then_some(io::ErrorKind::InvalidData)
            );
            if fits {
                assert_eq!(node.await.unwrap(), bytes);
            }
        }
    }
}
