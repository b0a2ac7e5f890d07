//! Compresses layers and compiled code for the nodes that request it (`dhow_image::compressed`).
//!
//! Large content is compressed once, thoroughly. Until then, and for a resumed download, each response is compressed
//! while it is sent.

use super::cache::{Cache, Wanted, hex};
use crate::protocol::response::{self, ApiResponse, Body, BodyError};
use bytes::{Bytes, BytesMut};
use dhow_files::{Access, NewFile};
use dhow_gate::{Query, User};
use dhow_image::compressed::{ENCODING, compress_piece, compress_thoroughly};
use dhow_tasks::Shares;
use futures_util::stream;
use http::StatusCode;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, HeaderValue};
use http_body_util::BodyExt;
use sha2::{Digest, Sha256};
use std::fs::File;
use std::io::{self, Read};
use std::sync::LazyLock;
use tokio::io::AsyncReadExt;
use tracing::debug;

/// The form of compressed files in the cache. No request can name it as the settings of code, and so read any layer.
const FORM: &str = "+zstd";
/// The part of a response that is compressed by itself, so that a slow download holds no compressor.
const PIECE_BYTES: usize = 1 << 20;
/// The part of a file that is read at a time.
const READ_BYTES: usize = 64 << 10;

/// Pieces that are compressed at a time, so that downloads take at most one core from the API. Callers take turns.
static COMPRESSORS: LazyLock<Shares> = LazyLock::new(|| Shares::new(1));

/// Compresses a response with the content `digest`, or with its end, if the request has `encoding=zstd`.
pub(super) async fn encode(
    cache: &Cache,
    (user, query): (&User, &Query<'_>),
    digest: &str,
    answer: ApiResponse,
) -> ApiResponse {
    if !answer.status().is_success() || query.non_empty("encoding") != Some(ENCODING) {
        return answer;
    }
    let (mut head, body) = answer.into_parts();
    let whole = match head.status {
        StatusCode::OK => cache.find(user.tenant(), &compressed(digest)).await,
        _ => Ok(None),
    };
    let body = match whole.inspect_err(|error| debug!(digest, %error, "reading a compressed file failed")) {
        Ok(Some(found)) => body_of(found.file),
        Ok(None) | Err(_) => in_pieces(user.tenant().to_owned(), body),
    };
    head.headers.remove(CONTENT_LENGTH);
    head.headers.insert(CONTENT_ENCODING, HeaderValue::from_static(ENCODING));
    ApiResponse::from_parts(head, body)
}

/// Returns the rest of a file as a body.
pub(super) fn body_of(file: File) -> Body {
    response::streamed(stream::try_unfold(tokio::fs::File::from_std(file), |mut file| async move {
        let mut piece = BytesMut::with_capacity(READ_BYTES);
        let read = file.read_buf(&mut piece).await?;
        Ok::<_, BodyError>((read > 0).then(|| (piece.freeze(), file)))
    }))
}

fn in_pieces(caller: String, body: Body) -> Body {
    response::streamed(stream::try_unfold(Some((caller, body)), |state| async move {
        let Some((caller, mut body)) = state else { return Ok(None) };
        let turn = COMPRESSORS.wait(&caller).await;
        let mut plain = Vec::new();
        let mut has_more = true;
        while has_more && plain.len() < PIECE_BYTES {
            match body.frame().await.transpose()? {
                Some(frame) => plain.extend_from_slice(&frame.into_data().unwrap_or_default()),
                None => has_more = false,
            }
        }
        let compress = move || {
            let _turn = turn;
            compress_piece(&plain)
        };
        let piece = Bytes::from(dhow_tasks::spawn_blocking(compress).await??);
        Ok::<_, BodyError>(Some((piece, has_more.then_some((caller, body)))))
    }))
}

/// Adds the compressed form of `content` to the cache, if that is missing and `content` has this digest. Blocks.
pub(super) fn prepare(cache: &Cache, digest: &str, content: impl Read) -> io::Result<()> {
    let wanted = compressed(digest);
    if cache.find_now(&wanted)?.is_some() {
        return Ok(());
    }
    let scratch = cache.scratch()?;
    let path = scratch.0.join(ENCODING);
    let mut file = NewFile::create(&path, Access::Private)?;
    let mut content = Hashed { content, hash: Sha256::new() };
    compress_thoroughly(&mut content, &mut file)?;
    if hex::encode(content.hash.finalize()) != hex(digest) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("`{digest}` is damaged")));
    }
    file.commit()?;
    cache.keep(&wanted, ENCODING, &path).map(drop)
}

fn compressed(digest: &str) -> Wanted {
    Wanted { digest: digest.to_owned(), form: FORM.to_owned() }
}

/// Hashes the very bytes that are compressed.
struct Hashed<R> {
    content: R,
    hash: Sha256,
}

impl<R: Read> Read for Hashed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.content.read(buffer)?;
        self.hash.update(&buffer[..read]);
        Ok(read)
    }
}
