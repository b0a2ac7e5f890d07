//! Reads a streamed response that consists of frames, each preceded by its length in four bytes.

use crate::ClientError;
use crate::conn::{Body, Client};
use crate::error::refusal;
use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use http::Method;
use http_body_util::BodyExt;
use tokio::sync::watch;

/// The largest frame, which is also the limit of a list. A larger one is an error.
const FRAME_BYTES_MAX: usize = 512 << 20;

/// The frames that a server sends until it ends the response.
pub struct Frames {
    server: String,
    body: Body,
    buffer: BytesMut,
    /// Signals that the client has left this server.
    moved: watch::Receiver<()>,
}

impl Client {
    /// Posts JSON, and returns the frames of the response.
    pub fn frames<'a>(&'a self, path: &'a str, request: Bytes) -> BoxFuture<'a, Result<Frames, ClientError>> {
        Box::pin(async move {
            let moved = self.inner.moved.subscribe();
            let response = self.stream(Method::POST, path, "*/*", Some(("application/json", request))).await?;
            let status = response.status().as_u16();
            if status != 200 {
                let body = response.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
                return Err(refusal(status, &body));
            }
            Ok(Frames { server: self.current_server(), body: response.into_body(), buffer: BytesMut::new(), moved })
        })
    }
}

impl Frames {
    /// Returns the next frame, or `None` when the response has ended or the client has left its server. Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        loop {
            if let Some(length) = self.buffer.first_chunk::<4>().map(|length| u32::from_be_bytes(*length) as usize) {
                if length > FRAME_BYTES_MAX {
                    return Err(self.broken(format!("a frame is longer than {FRAME_BYTES_MAX} bytes")));
                }
                if self.buffer.len() >= 4 + length {
                    return Ok(Some(self.buffer.split_to(4 + length).freeze().slice(4..)));
                }
            }
            let piece = tokio::select! {
                biased;
                piece = self.body.frame() => piece,
                _ = self.moved.changed() => None,
            };
            match piece {
                None => return Ok(None),
                Some(Err(err)) => return Err(self.broken(err.to_string())),
                Some(Ok(piece)) => self.buffer.extend_from_slice(&piece.into_data().unwrap_or_default()),
            }
        }
    }

    fn broken(&self, what: String) -> ClientError {
        ClientError::Body { server: self.server.clone(), what }
    }
}
