//! Uploads backups to an S3-compatible store, and deletes the old ones there.

use crate::backup::SUFFIX;
use bytes::{Bytes, BytesMut};
use dhow_http::Transport;
use dhow_types::Chain;
use http::header::{CONTENT_LENGTH, ETAG};
use http::{Method, Request, Response, Uri};
use http_body_util::Full;
use rusty_s3::actions::{CreateMultipartUpload, ListObjectsV2};
use rusty_s3::{Credentials, S3Action, UrlStyle};
use std::io;
use std::time::Duration;
use tokio::sync::mpsc;

/// The size of a part, which is held in memory. S3 takes 10,000 parts, so a backup can have 80 GiB.
const PART_BYTES: usize = 8 << 20;

/// Timeout of a request and lifetime of its signature, enough for one part at 15 kB/s.
const REQUEST_MAX: Duration = Duration::from_secs(600);

/// The largest response. A page of a listing has up to 1,000 keys.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// A bucket, and the prefix of the backups in it.
#[derive(Clone, Debug)]
pub struct Bucket {
    url: String,
    bucket: rusty_s3::Bucket,
    /// Empty, or with a slash at its end.
    prefix: String,
    credentials: Credentials,
    transport: Transport,
}

impl Bucket {
    /// From `https://HOST/BUCKET[/PREFIX]`, and the credentials and region in the `AWS_*` variables that `env` returns.
    pub fn new(url: &str, env: impl Fn(&str) -> Option<String>) -> Result<Bucket, String> {
        let url = url.trim_end_matches('/');
        let invalid = || "expected a URL of the form https://HOST/BUCKET[/PREFIX]".to_owned();
        let uri: Uri = url.parse().map_err(|_| invalid())?;
        let (Some(scheme), Some(authority), None) = (uri.scheme_str(), uri.authority(), uri.query()) else {
            return Err(invalid());
        };
        let path = uri.path().trim_start_matches('/');
        let (name, prefix) =
            path.split_once('/').map_or((path, String::new()), |(name, rest)| (name, format!("{rest}/")));
        if name.is_empty() || authority.as_str().contains('@') || path.contains('%') {
            return Err(invalid());
        }
        let region = env("AWS_REGION").unwrap_or_else(|| "us-east-1".to_owned());
        let endpoint = format!("{scheme}://{authority}").parse().map_err(|_| invalid())?;
        let bucket = rusty_s3::Bucket::new(endpoint, UrlStyle::Path, name.to_owned(), region).map_err(|_| invalid())?;
        let required = |name: &str| env(name).ok_or_else(|| format!("set the environment variable {name}"));
        let (key, secret) = (required("AWS_ACCESS_KEY_ID")?, required("AWS_SECRET_ACCESS_KEY")?);
        let credentials = match env("AWS_SESSION_TOKEN") {
            Some(token) => Credentials::new_with_token(key, secret, token),
            None => Credentials::new(key, secret),
        };
        let transport = if scheme == "https" { Transport::with_system_roots() } else { Transport::Plain };
        Ok(Bucket { url: url.to_owned(), bucket, prefix, credentials, transport })
    }

    pub(super) fn url(&self) -> &str {
        &self.url
    }

    /// Uploads an object, which appears only when it is complete. Returns its size.
    pub(super) async fn upload(
        &self,
        folder: &str,
        name: &str,
        pieces: mpsc::Receiver<io::Result<Bytes>>,
    ) -> Result<u64, String> {
        let (key, credentials) = (format!("{}{folder}/{name}", self.prefix), Some(&self.credentials));
        let created = self
            .send(Method::POST, sign(&self.bucket.create_multipart_upload(credentials, &key)), Bytes::new())
            .await?;
        let created = CreateMultipartUpload::parse_response(created.body()).map_err(|error| self.failed(&error))?;
        let uploaded = self.upload_parts(&key, created.upload_id(), pieces).await;
        if uploaded.is_err() {
            let abort = sign(&self.bucket.abort_multipart_upload(credentials, &key, created.upload_id()));
            // The first error is the one to report.
            let _aborted = self.send(Method::DELETE, abort, Bytes::new()).await;
        }
        uploaded
    }

    async fn upload_parts(
        &self,
        key: &str,
        id: &str,
        mut pieces: mpsc::Receiver<io::Result<Bytes>>,
    ) -> Result<u64, String> {
        let (mut etags, mut bytes): (Vec<String>, u64) = (Vec::new(), 0);
        loop {
            let mut part = BytesMut::new();
            while part.len() < PART_BYTES
                && let Some(piece) = pieces.recv().await
            {
                part.extend_from_slice(&piece.map_err(|error| format!("reading the backup: {error}"))?);
            }
            if part.is_empty() {
                break;
            }
            bytes += part.len() as u64;
            let number = u16::try_from(etags.len() + 1).map_err(|_| "the backup is too large")?;
            let url = sign(&self.bucket.upload_part(Some(&self.credentials), key, number, id));
            let response = self.send(Method::PUT, url, part.freeze()).await?;
            let etag = response.headers().get(ETAG).and_then(|etag| etag.to_str().ok());
            etags.push(etag.ok_or_else(|| self.failed(&"a part got no ETag"))?.to_owned());
        }
        let complete =
            self.bucket.complete_multipart_upload(Some(&self.credentials), key, id, etags.iter().map(String::as_str));
        let (url, body) = (sign(&complete), complete.body());
        let response = self.send(Method::POST, url, body.into()).await?;
        // S3 reports some failures of this request with the status 200.
        error_code(response.body()).map_or(Ok(bytes), |code| Err(self.failed(&code)))
    }

    /// Keeps `kept` backups up to the one named `latest`, and deletes up to 1,000 older ones. Later names are from a
    /// wrong clock, and do not count.
    pub(super) async fn prune(&self, folder: &str, latest: &str, kept: usize) -> Result<(), String> {
        let prefix = format!("{}{folder}/", self.prefix);
        let mut list = self.bucket.list_objects_v2(Some(&self.credentials));
        list.with_prefix(prefix.as_str());
        // Keys are compared as they are; without this they would come percent-encoded.
        list.query_mut().remove("encoding-type");
        let listed = self.send(Method::GET, sign(&list), Bytes::new()).await?;
        let listed = ListObjectsV2::parse_response(listed.body()).map_err(|error| self.failed(&error))?;
        let mut keys: Vec<String> = listed.contents.into_iter().map(|object| object.key).collect();
        keys.retain(|key| key.strip_prefix(&prefix).is_some_and(|name| is_automatic(name) && name <= latest));
        keys.sort();
        for key in &keys[..keys.len().saturating_sub(kept)] {
            self.send(Method::DELETE, sign(&self.bucket.delete_object(Some(&self.credentials), key)), Bytes::new())
                .await?;
        }
        Ok(())
    }

    async fn send(&self, method: Method, url: String, body: Bytes) -> Result<Response<Bytes>, String> {
        let request =
            Request::builder().method(method).uri(url).header(CONTENT_LENGTH, body.len()).body(Full::new(body));
        let fetch =
            dhow_http::fetch(request.map_err(|error| self.failed(&error))?, &self.transport, RESPONSE_BYTES_MAX);
        let response =
            tokio::time::timeout(REQUEST_MAX, fetch).await.map_err(|_| self.failed(&"the request timed out"))?;
        let response = response.map_err(|error| self.failed(&Chain(&error)))?;
        if response.status().is_success() {
            return Ok(response);
        }
        Err(self.failed(&format!("{} {}", response.status(), error_code(response.body()).unwrap_or_default())))
    }

    fn failed(&self, why: &dyn std::fmt::Display) -> String {
        format!("{}: {why}", self.url)
    }
}

fn sign<'a>(action: &impl S3Action<'a>) -> String {
    action.sign(REQUEST_MAX).into()
}

/// The code of an error response, such as `NoSuchBucket`.
fn error_code(body: &[u8]) -> Option<String> {
    let (_, rest) = std::str::from_utf8(body).ok()?.split_once("<Code>")?;
    Some(rest.split_once('<')?.0.chars().take(100).collect())
}

/// Whether a control node gave a backup this name, such as `20260102T030405Z.dhow-backup`. Others are never deleted.
fn is_automatic(name: &str) -> bool {
    name.strip_suffix(SUFFIX)
        .is_some_and(|time| time.len() == 16 && time.bytes().all(|byte| byte.is_ascii_digit() || b"TZ".contains(&byte)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_names_the_bucket_and_the_prefix() {
        let env = |name: &str| name.contains("KEY").then(|| "x".to_owned());
        for (url, want) in [
            ("http://127.0.0.1:9/b", Ok(("b", ""))),
            ("http://127.0.0.1:9/b/prod/eu/", Ok(("b", "prod/eu/"))),
            ("http://127.0.0.1:9", Err("expected a URL")),
            ("s3://b/prod", Err("expected a URL")),
            ("http://key:secret@127.0.0.1/b", Err("expected a URL")),
        ] {
            match (Bucket::new(url, env), want) {
                (Ok(found), Ok(want)) => assert_eq!((found.bucket.name(), found.prefix.as_str()), want),
                (Err(found), Err(want)) => assert!(found.starts_with(want), "{url}: {found}"),
                (found, _) => panic!("{url}: {found:?}"),
            }
        }
        assert!(Bucket::new("http://127.0.0.1:9/b", |_| None).unwrap_err().contains("AWS_ACCESS_KEY_ID"));
    }

    #[test]
    fn only_automatic_backups_are_pruned() {
        assert!(is_automatic(&crate::backup::file_name(crate::clock::now())));
        assert!(!is_automatic("before-upgrade.dhow-backup") && !is_automatic("x/20260102T030405Z.dhow-backup"));
    }
}
