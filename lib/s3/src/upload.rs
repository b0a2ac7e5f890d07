//! Uploads: one request for a small object, else a multipart upload.
//!
//! S3 takes 10,000 parts, so those of a large object must grow. A part that is sent has to stay in memory for its
//! retries, though. So a large part is staged as an object of its own, from which the store copies it.

use crate::bucket::{PART_BYTES, header, signed, signed_with};
use crate::xml::{shorten, with_root};
use crate::{Bucket, Error, failure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FusedStream;
use futures_util::{Stream, StreamExt};
use http::header::ETAG;
use rusty_s3::Credentials;
use rusty_s3::actions::CreateMultipartUpload;
use std::io;
use std::pin::{Pin, pin};

/// Parts of 8 MiB up to 69.5 GiB, since some stores accept only equal parts or cannot copy them. Then parts of 5 GiB,
/// which is the most that S3 copies, up to 5.4 TiB.
const SIZES: Sizes = Sizes { sent_bytes: PART_BYTES, sent_max: 8_900, staged_parts: 640, parts_max: 10_000 };
/// The end of the key of a staged part.
const STAGED_SUFFIX: &str = ".staged";
pub(crate) const COPY_SOURCE: &str = "x-amz-copy-source";
/// The checksum that every S3-compatible store knows, and that buckets with Object Lock accept.
const CONTENT_MD5: &str = "content-md5";
/// The bytes that are hashed before other tasks get a turn: about half a millisecond.
const HASHED_BYTES: usize = 256 << 10;

pub(crate) type Content<'a> = Pin<&'a mut (dyn FusedStream<Item = io::Result<Bytes>> + Send + 'a)>;

/// The division of an object into parts.
#[derive(Clone, Copy)]
pub(crate) struct Sizes {
    /// The size of a part that is sent.
    pub(crate) sent_bytes: usize,
    /// Maximum parts of an object that are sent. Later ones are staged.
    pub(crate) sent_max: u16,
    /// The number of sent parts that make up a staged one; at most `sent_max`.
    pub(crate) staged_parts: u16,
    /// Maximum parts that the store accepts. A larger object fails.
    pub(crate) parts_max: u16,
}

/// A stream, cut into the parts that are sent.
struct Parts<'a> {
    content: Content<'a>,
    unused: Bytes,
    sizes: Sizes,
}

/// A multipart upload that has been created.
#[derive(Clone, Copy)]
struct Upload<'a> {
    key: &'a str,
    id: &'a str,
}

/// A part that the store has accepted.
struct Part {
    etag: String,
    md5: [u8; 16],
    size: u64,
}

/// Returns the key of the object for which a part was staged under this key. An interrupted upload can leave one behind.
pub fn staged_for(key: &str) -> Option<&str> {
    Some(key.strip_suffix(STAGED_SUFFIX)?.rsplit_once('.')?.0)
}

impl Bucket {
    /// Uploads an object, which appears only when it is complete. Returns its size.
    pub async fn upload(&self, key: &str, content: impl Stream<Item = io::Result<Bytes>> + Send) -> Result<u64, Error> {
        let content = pin!(content.fuse());
        self.upload_erased(key, content, SIZES).await
    }

    pub(crate) fn upload_erased<'a>(
        &'a self,
        key: &'a str,
        content: Content<'a>,
        sizes: Sizes,
    ) -> BoxFuture<'a, Result<u64, Error>> {
        Box::pin(async move {
            let key = self.full_key(key)?;
            let mut parts = Parts { content, unused: Bytes::new(), sizes };
            let first = parts.next(self).await?;
            if first.len() < sizes.sent_bytes {
                let size = first.len() as u64;
                let md5 = BASE64_STANDARD.encode(checksum(&first).await.0);
                let put = |keys: &Credentials| signed_with(self.api.put_object(Some(keys), &key), CONTENT_MD5, &md5);
                return self.send(&put, first).await.map(|_| size);
            }
            self.upload_multipart(&key, first, &mut parts, None).await
        })
    }

    /// Uploads an object that ends with the content, or else after the part with the number `last`.
    fn upload_multipart<'a>(
        &'a self,
        key: &'a str,
        first: Bytes,
        rest: &'a mut Parts<'_>,
        last: Option<u16>,
    ) -> BoxFuture<'a, Result<u64, Error>> {
        Box::pin(async move {
            let create = |keys: &Credentials| signed(&self.api.create_multipart_upload(Some(keys), key));
            let created = self.send(&create, Bytes::new()).await?;
            let parse = |text: &str| {
                CreateMultipartUpload::parse_response(&with_root(text, "InitiateMultipartUploadResult"))
                    .map_err(shorten)
            };
            let created = self.parse(created, parse).await?;
            let upload = Upload { key, id: created.upload_id() };
            let uploaded = self.upload_parts(upload, first, rest, last).await;
            if uploaded.is_err() {
                let abort = |keys: &Credentials| signed(&self.api.abort_multipart_upload(Some(keys), key, upload.id));
                // The first error is the one to report.
                let _aborted = self.send(&abort, Bytes::new()).await;
            }
            uploaded
        })
    }

    async fn upload_parts(
        &self,
        upload: Upload<'_>,
        mut next: Bytes,
        rest: &mut Parts<'_>,
        last: Option<u16>,
    ) -> Result<u64, Error> {
        let mut parts = Vec::new();
        for number in 1..=rest.sizes.parts_max {
            parts.push(if number <= rest.sizes.sent_max {
                self.send_part(upload, number, next).await?
            } else {
                self.stage_part(upload, number, next, rest).await?
            });
            next = if last == Some(number) { Bytes::new() } else { rest.next(self).await? };
            if next.is_empty() {
                return self.complete(upload, &parts).await;
            }
        }
        Err(self.failed(format_args!("the object needs more than {} parts", rest.sizes.parts_max)))
    }

    async fn send_part(&self, upload: Upload<'_>, number: u16, content: Bytes) -> Result<Part, Error> {
        let size = content.len() as u64;
        let digest = checksum(&content).await;
        let md5 = BASE64_STANDARD.encode(digest.0);
        let put = |keys: &Credentials| {
            signed_with(self.api.upload_part(Some(keys), upload.key, number, upload.id), CONTENT_MD5, &md5)
        };
        let response = self.send(&put, content).await?;
        // An ETag is a short hash; the bound keeps a server from filling the list.
        let etag = header(&response, ETAG).filter(|etag| etag.len() <= 1024);
        let etag = etag.ok_or_else(|| self.failed("a part got no ETag"))?.to_owned();
        Ok(Part { etag, md5: digest.0, size })
    }

    /// Uploads a large part as an object of its own, has the store copy it, and deletes that object.
    async fn stage_part(
        &self,
        upload: Upload<'_>,
        number: u16,
        first: Bytes,
        rest: &mut Parts<'_>,
    ) -> Result<Part, Error> {
        let staged = format!("{}.{:x}-{number}{STAGED_SUFFIX}", upload.key, md5::compute(upload.id));
        let last = Some(rest.sizes.staged_parts);
        let size = self.upload_multipart(&staged, first, rest, last).await?;
        let source = self.api.object_url(&staged).path().to_owned();
        let copy = |keys: &Credentials| {
            signed_with(self.api.upload_part(Some(keys), upload.key, number, upload.id), COPY_SOURCE, &source)
        };
        let copied = self.send(&copy, Bytes::new()).await;
        // A store that forbids deletions must not prevent the upload.
        let _deleted = self.send(&|keys| signed(&self.api.delete_object(Some(keys), &staged)), Bytes::new()).await;
        let etag = failure::element(&copied?, "ETag").ok_or_else(|| self.failed("a copied part got no ETag"))?;
        let md5 = u128::from_str_radix(etag.trim_matches('"'), 16).unwrap_or_default().to_be_bytes();
        Ok(Part { etag, md5, size })
    }

    /// Completes an upload, and returns its size.
    async fn complete(&self, Upload { key, id }: Upload<'_>, parts: &[Part]) -> Result<u64, Error> {
        let size = parts.iter().map(|part| part.size).sum();
        let etags: Vec<_> = parts.iter().map(|part| part.etag.clone()).collect();
        let body = self.api.complete_multipart_upload(None, key, id, etags.iter().map(String::as_str)).body();
        let body = body.map_err(|_| self.failed("a part got an invalid ETag"))?;
        let complete = |keys: &Credentials| {
            signed(&self.api.complete_multipart_upload(Some(keys), key, id, etags.iter().map(String::as_str)))
        };
        let response = self.exchange(&complete, body.into()).await?;
        // An attempt whose response was lost may have completed the upload.
        if failure::is_not_found(&response, "NoSuchUpload") {
            let found = self.exchange(&|keys| signed(&self.api.head_object(Some(keys), key)), Bytes::new()).await?;
            let digests: Vec<u8> = parts.iter().flat_map(|part| part.md5).collect();
            let expected = format!("{:x}-{}", md5::compute(digests), etags.len());
            if header(&found, ETAG).is_some_and(|etag| etag.trim_matches('"') == expected) {
                return Ok(size);
            }
        }
        self.successful(response).map(|_| size)
    }
}

async fn checksum(content: &[u8]) -> md5::Digest {
    let mut hash = md5::Context::new();
    for piece in content.chunks(HASHED_BYTES) {
        hash.consume(piece);
        tokio::task::yield_now().await;
    }
    hash.finalize()
}

impl Parts<'_> {
    /// Returns the next part. Only the last one is short, and those after it are empty.
    async fn next(&mut self, bucket: &Bucket) -> Result<Bytes, Error> {
        let mut part = Vec::new();
        loop {
            let wanted = self.sizes.sent_bytes - part.len();
            part.extend_from_slice(&self.unused.split_to(self.unused.len().min(wanted)));
            if part.len() == self.sizes.sent_bytes {
                return Ok(part.into());
            }
            let Some(piece) = self.content.next().await else { return Ok(part.into()) };
            self.unused = piece.map_err(|error| bucket.failed(format_args!("reading the content: {error}")))?;
        }
    }
}

#[cfg(test)]
mod tests;
