//! Reads a watch response, which has one line of JSON per event.

use crate::ClientError;
use crate::conn::{Body, Client};
use crate::error::refusal;
use bytes::BytesMut;
use futures_util::future::BoxFuture;
use http::Method;
use http_body_util::BodyExt;
use std::io::BufRead;

/// The longest single event: an object of 1.5 MiB with its envelope, and room.
const LINE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The events that a server sends until it ends the watch.
pub struct WatchLines {
    server: String,
    body: Body,
    buffer: BytesMut,
}

impl Client {
    /// Opens a watch, whose path and query say what it tells. Unlike [`Client::watch`] it ends with its connection.
    pub fn watch_lines<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<WatchLines, ClientError>> {
        Box::pin(async move {
            let connection = self.connection().await?;
            let server = connection.server.url.clone();
            let response = self.send(connection, Method::GET, path, "application/json", None).await?;
            let status = response.status().as_u16();
            if status != 200 {
                let body = response.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
                return Err(refusal(status, &body));
            }
            Ok(WatchLines { server, body: response.into_body(), buffer: BytesMut::new() })
        })
    }
}

impl WatchLines {
    /// The next event, without the end of its line; `None` when the server has ended the watch.
    pub async fn next(&mut self) -> Result<Option<BytesMut>, ClientError> {
        let mut searched = 0;
        loop {
            // It looks at many bytes at a time.
            searched += (&self.buffer[searched..]).skip_until(b'\n').unwrap_or_default();
            if searched > 0 && self.buffer[searched - 1] == b'\n' {
                let mut line = self.buffer.split_to(searched);
                line.truncate(searched - 1);
                return Ok(Some(line));
            }
            if searched > LINE_BYTES_MAX {
                return Err(self.broken(format!("a watch event is longer than {LINE_BYTES_MAX} bytes")));
            }
            match self.body.frame().await {
                None => return Ok(None),
                Some(Err(err)) => return Err(self.broken(err.to_string())),
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        self.buffer.extend_from_slice(&data);
                    }
                }
            }
        }
    }

    fn broken(&self, what: String) -> ClientError {
        ClientError::Body { server: self.server.clone(), what }
    }
}
