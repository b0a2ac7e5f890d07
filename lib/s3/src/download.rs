//! Downloads, with one request for each part.

use crate::bucket::{PART_BYTES, header, signed};
use crate::{Bucket, Error, failure};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::StatusCode;
use http::header::{CONTENT_RANGE, ETAG, RANGE};
use rusty_s3::Credentials;
use std::ops::Range;

/// A range of one version of an object.
#[derive(Debug)]
pub struct Download {
    bucket: Bucket,
    key: String,
    version: Version,
    first: Option<Bytes>,
    /// The bytes that have not been requested yet.
    rest: Range<u64>,
}

#[derive(Debug, Default, PartialEq)]
struct Version {
    etag: Option<String>,
    size: u64,
}

impl Bucket {
    /// Starts to read a range of an object, as far as it exists. Returns `None` if there is no such object.
    pub fn download<'a>(&'a self, key: &'a str, range: Range<u64>) -> BoxFuture<'a, Result<Option<Download>, Error>> {
        Box::pin(async move {
            let key = self.full_key(key)?;
            // HTTP has no empty range.
            let requested = range.start..range.end.max(range.start.saturating_add(1));
            let Some((version, mut first)) = self.part(&key, &requested).await? else { return Ok(None) };
            if range.is_empty() {
                first.clear();
            }
            let rest = range.start.saturating_add(first.len() as u64)..range.end.min(version.size);
            let first = Some(first).filter(|first| !first.is_empty());
            Ok(Some(Download { bucket: self.clone(), key, version, first, rest }))
        })
    }

    /// Reads the start of a range.
    async fn part(&self, key: &str, range: &Range<u64>) -> Result<Option<(Version, Bytes)>, Error> {
        // Servers parse offsets as signed numbers.
        let start = range.start.min(i64::MAX as u64 - PART_BYTES as u64);
        let end = range.end.min(start + PART_BYTES as u64);
        let bytes = format!("bytes={start}-{}", end - 1);
        let request = |keys: &Credentials| signed(&self.api.get_object(Some(keys), key)).header(RANGE, &bytes);
        let response = self.exchange(&request, Bytes::new()).await?;
        if failure::is_not_found(&response, "NoSuchKey") {
            return Ok(None);
        }
        if response.status() == StatusCode::RANGE_NOT_SATISFIABLE {
            return Ok(Some(Default::default()));
        }
        let response = self.successful(response)?;
        let etag = header(&response, ETAG).map(str::to_owned);
        let body = response.body();
        let length = body.len() as u64;
        // A server may ignore the range, as some do for an empty object.
        if response.status() != StatusCode::PARTIAL_CONTENT {
            let part = body.slice(start.min(length) as usize..end.min(length) as usize);
            return Ok(Some((Version { etag, size: length }, part)));
        }
        let size = header(&response, CONTENT_RANGE)
            .and_then(|range| range.strip_prefix(&format!("bytes {start}-"))?.split_once('/')?.1.parse::<u64>().ok());
        match size {
            Some(size) if start + length == end.min(size) => Ok(Some((Version { etag, size }, body.clone()))),
            _ => Err(self.failed("the response does not have the requested range")),
        }
    }
}

impl Download {
    /// The number of bytes that [`Download::next`] has yet to return.
    pub fn remaining(&self) -> u64 {
        self.first.as_ref().map_or(0, |first| first.len() as u64) + self.rest.end.saturating_sub(self.rest.start)
    }

    /// Returns the next piece, or `None` at the end. Fails if the object has been replaced or deleted.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        if self.first.is_some() || self.rest.is_empty() {
            return Ok(self.first.take());
        }
        match self.bucket.part(&self.key, &self.rest).await? {
            Some((version, piece)) if version == self.version => {
                self.rest.start += piece.len() as u64;
                Ok(Some(piece))
            }
            _ => Err(self.bucket.failed(format_args!("the object {:?} changed while it was read", self.key))),
        }
    }
}
