//! Reads a streamed response of the API line by line.

use crate::response::Failure;
use bytes::BytesMut;
use dhow_client::{Body, Client, Method, refusal};
use http_body_util::{BodyExt, Limited};

/// Maximum size of an error response that is read.
const ERROR_BYTES_MAX: usize = 1 << 20;

pub(crate) struct Lines {
    body: Body,
    unread: BytesMut,
    line: Vec<u8>,
    line_bytes_max: usize,
}

impl Lines {
    /// Sends a GET. Lines are truncated to `line_bytes_max`.
    pub(crate) async fn open(
        client: &Client,
        path: &str,
        accept: &str,
        line_bytes_max: usize,
    ) -> Result<Self, Failure> {
        let (head, body) = client.stream(Method::GET, path, accept, None).await?.into_parts();
        if !head.status.is_success() {
            let text = Limited::new(body, ERROR_BYTES_MAX).collect().await.map(|body| body.to_bytes());
            return Err(refusal(head.status.as_u16(), &text.unwrap_or_default()).into());
        }
        Ok(Self { body, unread: BytesMut::new(), line: Vec::new(), line_bytes_max })
    }

    /// Returns the next line without its line feed, or `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<&[u8]>, Failure> {
        self.line.clear();
        loop {
            let end = self.unread.iter().position(|byte| *byte == b'\n');
            let piece = self.unread.split_to(end.map_or(self.unread.len(), |end| end + 1));
            let kept = end.unwrap_or(piece.len()).min(self.line_bytes_max - self.line.len());
            self.line.extend_from_slice(&piece[..kept]);
            if end.is_some() {
                return Ok(Some(&self.line));
            }
            match self.body.frame().await {
                None => return Ok((!self.line.is_empty()).then_some(&self.line)),
                Some(Ok(frame)) => self.unread.extend_from_slice(&frame.into_data().unwrap_or_default()),
                Some(Err(_)) => return Err(Failure::unreachable("the connection to the cluster was lost")),
            }
        }
    }
}
