//! Forwards one connection to a Pod's port, as `kubectl port-forward` does: two SPDY/3.1 streams inside a WebSocket.
//!
//! The [`DATA`] stream carries the bytes, and the server reports a failure to connect on [`ERROR`]. [`Frames`] and the
//! functions that write frames do no I/O.

use crate::ClientError;
use crate::conn::Client;
use crate::websocket::unreadable;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use futures_util::{SinkExt, StreamExt};
use std::io;
use std::pin::Pin;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_tungstenite::tungstenite::{self, Message};

const PROTOCOL: &str = "SPDY/3.1+portforward.k8s.io";

/// The numbers of the two streams. A client's streams have odd ones.
const ERROR: u32 = 1;
const DATA: u32 = 3;

const SYN_STREAM: u16 = 1;
const RST_STREAM: u16 = 3;
const PING: u16 = 6;
const GOAWAY: u16 = 7;
const FLAG_FIN: u8 = 1;

/// How much is read from the local side at a time, and so the longest frame that is sent.
const PIECE_BYTES: usize = 32 << 10;

/// The longest frame that is taken. Servers send 32 KiB.
const FRAME_BYTES_MAX: usize = 1 << 20;

/// The beginning of a zlib stream without a dictionary.
const ZLIB_HEADER: [u8; 2] = [0x78, 0x01];

trait Local: AsyncRead + AsyncWrite + Send {}

impl<S: AsyncRead + AsyncWrite + Send> Local for S {}

impl Client {
    /// Carries bytes between `local` and a port of a pod until the pod closes its side. `path` is that of the pod's
    /// `portforward`. A pod that takes no connection is [`ClientError::Forward`].
    pub async fn forward(
        &self,
        path: &str,
        port: u16,
        local: impl AsyncRead + AsyncWrite + Send,
    ) -> Result<(), ClientError> {
        self.forward_erased(path, port, Box::pin(local)).await
    }

    fn forward_erased<'a>(
        &'a self,
        path: &'a str,
        port: u16,
        local: Pin<Box<dyn Local + 'a>>,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let (socket, server) = self.websocket(path, PROTOCOL).await?;
            let (mut messages_out, mut messages_in) = socket.split();
            let broken = |error: tungstenite::Error| unreadable(&server, error);
            let (pongs, mut pings) = tokio::sync::mpsc::channel(PINGS_MAX);
            let (mut reader, mut writer) = tokio::io::split(local);
            let up = async {
                messages_out.send(Message::Binary(open_streams(port))).await.map_err(broken)?;
                let mut buffer = vec![0; PIECE_BYTES];
                let mut open = true;
                loop {
                    let frame = tokio::select! {
                        Some(ping) = pings.recv() => control(PING, 0, &u32::to_be_bytes(ping)),
                        read = reader.read(&mut buffer), if open => {
                            // A local side that broke off sends no more, as one that has closed.
                            let count = read.unwrap_or(0);
                            open = count > 0;
                            data(&buffer[..count], !open)
                        }
                    };
                    messages_out.send(Message::Binary(frame)).await.map_err(broken)?;
                }
            };
            let down = async {
                let mut frames = Frames::default();
                while let Some(message) = messages_in.next().await {
                    let Message::Binary(bytes) = message.map_err(broken)? else { continue };
                    frames.buffer.extend_from_slice(&bytes);
                    while let Some(frame) = frames.next().map_err(|error| unreadable(&server, error))? {
                        match frame {
                            // A local side that is gone has no use for the rest.
                            Frame::Data(bytes) if writer.write_all(&bytes).await.is_err() => return Ok(()),
                            Frame::Data(_) | Frame::Other => {}
                            Frame::Failed(why) => return Err(ClientError::Forward(why)),
                            // More of them than fit are from a server that does not wait for answers.
                            Frame::Ping(id) => drop(pongs.try_send(id)),
                            Frame::End => {
                                let _gone = writer.shutdown().await;
                                return Ok(());
                            }
                        }
                    }
                }
                Err(unreadable(&server, "the connection to the Pod was lost"))
            };
            tokio::select! {
                result = up => result,
                result = down => result,
            }
        })
    }
}

/// Pings that wait for their answers.
const PINGS_MAX: usize = 8;

/// The frames that open both streams.
fn open_streams(port: u16) -> Bytes {
    let mut out = BytesMut::new();
    let port = port.to_string();
    for (id, kind, flags) in [(ERROR, "error", FLAG_FIN), (DATA, "data", 0)] {
        let mut payload = BytesMut::new();
        payload.put_u32(id);
        // No associated stream, no priority.
        payload.put_bytes(0, 6);
        if id == ERROR {
            payload.put_slice(&ZLIB_HEADER);
        }
        payload.put_slice(&headers(&[("port", &port), ("requestid", "0"), ("streamtype", kind)]));
        out.put_slice(&control(SYN_STREAM, flags, &payload));
    }
    out.freeze()
}

/// A block of headers as zlib carries it without compressing it: these are a few dozen bytes.
fn headers(pairs: &[(&str, &str)]) -> BytesMut {
    let mut plain = BytesMut::new();
    let length = |text: &str| u32::try_from(text.len()).expect("headers are short");
    plain.put_u32(u32::try_from(pairs.len()).expect("headers are few"));
    for text in pairs.iter().flat_map(|(name, value)| [name, value]) {
        plain.put_u32(length(text));
        plain.put_slice(text.as_bytes());
    }
    let length = u16::try_from(plain.len()).expect("headers are short");
    let mut block = BytesMut::new();
    block.put_u8(0);
    block.put_u16_le(length);
    block.put_u16_le(!length);
    block.unsplit(plain);
    block
}

fn control(kind: u16, flags: u8, payload: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(payload.len() + 8);
    out.put_u16(0x8003);
    out.put_u16(kind);
    out.put_u32(u32::from(flags) << 24 | u32::try_from(payload.len()).expect("control frames are short"));
    out.put_slice(payload);
    out.freeze()
}

fn data(bytes: &[u8], fin: bool) -> Bytes {
    let mut out = BytesMut::with_capacity(bytes.len() + 8);
    out.put_u32(DATA);
    out.put_u32(u32::from(fin) << 24 | u32::try_from(bytes.len()).expect("a chunk is at most 32 KiB"));
    out.put_slice(bytes);
    out.freeze()
}

/// A frame of the server, as far as it matters to one connection.
#[derive(Debug, PartialEq, Eq)]
enum Frame {
    Data(Bytes),
    /// The pod sends no more.
    End,
    /// Why there is no connection to the pod.
    Failed(String),
    Ping(u32),
    Other,
}

/// Cuts the server's bytes into frames, wherever its messages end.
#[derive(Default)]
struct Frames {
    buffer: BytesMut,
    /// The last frame of data was also the end.
    ended: bool,
}

impl Frames {
    /// The next frame, if all of it has arrived.
    fn next(&mut self) -> io::Result<Option<Frame>> {
        if std::mem::take(&mut self.ended) {
            return Ok(Some(Frame::End));
        }
        let mut head = &self.buffer[..];
        let (Ok(first), Ok(second)) = (head.try_get_u32(), head.try_get_u32()) else { return Ok(None) };
        let length = (second & 0x00ff_ffff) as usize;
        if length > FRAME_BYTES_MAX {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a frame is too long"));
        }
        if head.len() < length {
            return Ok(None);
        }
        let fin = second >> 24 & u32::from(FLAG_FIN) != 0;
        self.buffer.advance(8);
        let payload = self.buffer.split_to(length).freeze();
        Ok(Some(if first & 0x8000_0000 == 0 { self.data(first, payload, fin) } else { read_control(first, &payload) }))
    }

    fn data(&mut self, id: u32, bytes: Bytes, fin: bool) -> Frame {
        match id {
            DATA if bytes.is_empty() && fin => Frame::End,
            DATA => {
                self.ended = fin;
                Frame::Data(bytes)
            }
            ERROR if !bytes.is_empty() => Frame::Failed(String::from_utf8_lossy(&bytes).into_owned()),
            _ => Frame::Other,
        }
    }
}

fn read_control(first: u32, mut payload: &[u8]) -> Frame {
    let id = payload.try_get_u32().unwrap_or_default();
    match (first & 0xffff) as u16 {
        RST_STREAM if id == DATA => Frame::End,
        GOAWAY => Frame::End,
        // The server's own pings have even numbers.
        PING if id.is_multiple_of(2) => Frame::Ping(id),
        _ => Frame::Other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_cut_wherever_messages_end() {
        let mut sent = BytesMut::new();
        sent.extend_from_slice(&control(2, 0, &[0, 0, 0, 3, 1, 2, 3]));
        sent.extend_from_slice(&control(PING, 0, &[0, 0, 0, 2]));
        sent.extend_from_slice(&data(b"hello", false));
        sent.extend_from_slice(&data(b"!", true));
        let expected = [
            Frame::Other,
            Frame::Ping(2),
            Frame::Data(Bytes::from_static(b"hello")),
            Frame::Data(Bytes::from_static(b"!")),
            Frame::End,
        ];
        for size in 1..sent.len() {
            let mut frames = Frames::default();
            let mut found = Vec::new();
            for piece in sent.chunks(size) {
                frames.buffer.extend_from_slice(piece);
                while let Some(frame) = frames.next().unwrap() {
                    found.push(frame);
                }
            }
            assert_eq!(found, expected, "in pieces of {size}");
        }
    }

    #[test]
    fn what_ends_a_connection_is_told_apart() {
        let error = |text: &[u8]| {
            let mut frame = BytesMut::from(&data(text, true)[..]);
            frame[3] = 1;
            frame.freeze()
        };
        for (bytes, expected) in [
            (error(b"connection refused"), Some(Frame::Failed("connection refused".to_owned()))),
            (error(b""), Some(Frame::Other)),
            (control(RST_STREAM, 0, &[0, 0, 0, 3, 0, 0, 0, 5]), Some(Frame::End)),
            (control(RST_STREAM, 0, &[0, 0, 0, 1, 0, 0, 0, 5]), Some(Frame::Other)),
            (control(GOAWAY, 0, &[0; 8]), Some(Frame::End)),
            (control(PING, 0, &[]), Some(Frame::Ping(0))),
            (Bytes::from_static(&[0, 0, 0]), None),
        ] {
            let mut frames = Frames { buffer: BytesMut::from(&bytes[..]), ended: false };
            assert_eq!(frames.next().unwrap(), expected, "{bytes:?}");
        }
        assert!(
            Frames { buffer: BytesMut::from(&[0, 0, 0, 3, 0, 0xff, 0xff, 0xff][..]), ended: false }.next().is_err()
        );
    }
}
