//! The compressed form in which layers and compiled code travel between the nodes of a cluster.
//!
//! It is an encoding of one message, not of the content: digests, sizes and the offsets of resumed downloads all refer
//! to the plain bytes. The sender may therefore compress each response in its own way, or not at all.

use std::error::Error;
use std::io::{self, Read, Write};

use bytes::{Buf as _, Bytes};
use futures_util::stream;
use http::header::CONTENT_ENCODING;
use http::{HeaderMap, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Body, Frame};
use zstd::stream::raw::{DParameter, Decoder, Operation as _};

use crate::archive::ZSTD_WINDOW_LOG_MAX;
use crate::pull::chain;

/// The name of the encoding, in the header `Content-Encoding` and in the query parameter `encoding`.
pub const ENCODING: &str = "zstd";
/// The most that is decompressed at a time, so that a reader's limit applies before a small body has become a huge one.
const PIECE_BYTES: usize = 128 << 10;
/// The level for content that is compressed for each message.
const QUICK_LEVEL: i32 = 3;
/// The level for content that is compressed once. It saves an eighth more, and level 12 takes twice as long for 2 %.
const THOROUGH_LEVEL: i32 = 9;

/// A body of plain bytes.
pub type PlainBody = UnsyncBoxBody<Bytes, io::Error>;

/// Compresses one piece of a body. The results of consecutive pieces form a valid body. Blocks.
pub fn compress_piece(piece: &[u8]) -> io::Result<Vec<u8>> {
    zstd::bulk::compress(piece, QUICK_LEVEL)
}

/// Compresses a whole body that is sent many times. Blocks for about a second for each 30 MB.
pub fn compress_thoroughly(mut from: impl Read, to: impl Write) -> io::Result<()> {
    let mut encoder = zstd::Encoder::new(to, THOROUGH_LEVEL)?;
    encoder.window_log(ZSTD_WINDOW_LOG_MAX)?;
    io::copy(&mut from, &mut encoder)?;
    encoder.finish().map(drop)
}

/// Returns whether a message says that its body is compressed.
pub fn is_compressed(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_ENCODING).is_some_and(|value| value == ENCODING)
}

/// Returns a control node's response with a plain body.
pub fn decode<B>(response: Response<B>) -> io::Result<Response<PlainBody>>
where
    B: Body<Data = Bytes, Error: Error> + Send + 'static,
{
    let (head, body) = response.into_parts();
    let body = body.map_err(|error| io::Error::other(chain(&error))).boxed_unsync();
    let body = if is_compressed(&head.headers) { decompress(body)? } else { body };
    Ok(Response::from_parts(head, body))
}

/// Decompresses a body while it is read. Its reader must limit the size, and check the digest.
pub fn decompress(body: UnsyncBoxBody<Bytes, io::Error>) -> io::Result<PlainBody> {
    let mut decoder = Decoder::new()?;
    decoder.set_parameter(DParameter::WindowLogMax(ZSTD_WINDOW_LOG_MAX))?;
    let state = Decompression { body, decoder, input: Bytes::new(), has_output: false };
    let pieces = stream::try_unfold(state, |mut state| async move {
        Ok(state.next().await?.map(|piece| (Frame::data(piece), state)))
    });
    Ok(StreamBody::new(pieces).boxed_unsync())
}

struct Decompression {
    body: UnsyncBoxBody<Bytes, io::Error>,
    decoder: Decoder<'static>,
    input: Bytes,
    /// Whether the decoder may hold plain bytes that the last piece had no room for.
    has_output: bool,
}

impl Decompression {
    /// Returns an empty piece if the input so far completes none, so that a slow sender does not look silent.
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        if self.input.is_empty() && !self.has_output {
            let Some(frame) = self.body.frame().await.transpose()? else { return Ok(None) };
            self.input = frame.into_data().unwrap_or_default();
        } else {
            tokio::task::yield_now().await;
        }
        let mut piece = vec![0; PIECE_BYTES];
        let status = self.decoder.run_on_buffers(&self.input, &mut piece)?;
        self.input.advance(status.bytes_read);
        self.has_output = status.bytes_written == PIECE_BYTES;
        piece.truncate(status.bytes_written);
        Ok(Some(piece.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Downloads;

    fn text(bytes: usize) -> Vec<u8> {
        (0_u64..).flat_map(|n| (n * n % 9973).to_string().into_bytes()).take(bytes).collect()
    }

    fn response(status: u16, compressed: &[u8], frame_bytes: usize) -> Response<PlainBody> {
        let frames = compressed.chunks(frame_bytes).map(|it| Ok::<_, io::Error>(Frame::data(it.to_vec().into())));
        let body = StreamBody::new(stream::iter(frames.collect::<Vec<_>>()));
        decode(Response::builder().status(status).header(CONTENT_ENCODING, ENCODING).body(body).unwrap()).unwrap()
    }

    #[tokio::test]
    async fn a_body_arrives_whole_however_it_is_split() {
        for bytes in [0, 1, PIECE_BYTES, 3 * PIECE_BYTES + 1] {
            let plain = text(bytes);
            let pieces: Vec<u8> = plain.chunks(200_000).flat_map(|piece| compress_piece(piece).unwrap()).collect();
            let mut whole = Vec::new();
            compress_thoroughly(&plain[..], &mut whole).unwrap();
            for (compressed, frame_bytes) in [(&pieces, 999), (&pieces, 1 << 20), (&whole, 999), (&whole, 1 << 20)] {
                let body = response(200, compressed, frame_bytes).into_body();
                assert!(body.collect().await.unwrap().to_bytes() == plain, "{bytes} in frames of {frame_bytes}");
            }
        }
    }

    #[tokio::test]
    async fn a_download_resumes_at_its_plain_size() {
        let dir = tempfile::tempdir().unwrap();
        let plain = text(1 << 20);
        let mut download = Downloads(dir.path().to_owned()).open("key", 1 << 20).await.unwrap();
        let first = compress_piece(&plain).unwrap();
        download.receive(response(200, &first[..first.len() - 1], 999)).await.unwrap();
        let offset = usize::try_from(download.size()).unwrap();
        assert!(0 < offset && offset < plain.len(), "{offset}");
        download.receive(response(206, &compress_piece(&plain[offset..]).unwrap(), 999)).await.unwrap();
        assert!(std::fs::read(download.path()).unwrap() == plain);
    }

    #[tokio::test]
    async fn a_small_body_cannot_fill_the_disk_or_the_memory() {
        let dir = tempfile::tempdir().unwrap();
        let mut download = Downloads(dir.path().to_owned()).open("key", 1000).await.unwrap();
        let zeros = compress_piece(&vec![0; 64 << 20]).unwrap();
        download.receive(response(200, &zeros, 1 << 20)).await.unwrap();
        assert_eq!(download.size(), PIECE_BYTES as u64);

        let mut greedy = zstd::Encoder::new(Vec::new(), 1).unwrap();
        greedy.window_log(ZSTD_WINDOW_LOG_MAX + 1).unwrap();
        greedy.write_all(b"a").unwrap();
        for bad in [greedy.finish().unwrap(), b"not zstd".to_vec()] {
            assert!(response(200, &bad, 999).into_body().collect().await.is_err());
        }
    }
}
