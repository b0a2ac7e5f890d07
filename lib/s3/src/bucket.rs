//! The settings of a bucket, its keys, and single requests.

use crate::keys::{Env, Keys};
use crate::{Sender, failure};
use bytes::Bytes;
use dhow_http::{Roots, Tls, Transport};
use dhow_types::{Backoff, Chain};
use futures_util::future::BoxFuture;
use http::header::{CONTENT_LENGTH, HeaderName, LAST_MODIFIED};
use http::{Request, Response, StatusCode, Uri};
use rusty_s3::{Credentials, S3Action, UrlStyle};
use std::fmt::{self, Display};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

/// The most content that one request sends, which is held in memory. It is also the largest response.
pub(crate) const PART_BYTES: usize = 8 << 20;
/// The longest key that S3 allows, including the prefix.
pub(crate) const KEY_BYTES_MAX: usize = 1024;
/// Timeout of a request and lifetime of its signature, enough for one part at 15 kB/s.
const REQUEST_MAX: Duration = Duration::from_secs(600);
/// Maximum attempts of a request that gets no response or a temporary failure, while a program waits for it.
const ATTEMPTS_MAX: usize = 3;
/// The same on the host's network, where a failure costs a whole backup. The pauses add up to 12.7 s.
const HOST_ATTEMPTS_MAX: usize = 8;
const RETRY: Backoff = Backoff::from_ms(100, 6_400);

/// A failed operation, or invalid settings.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    message: String,
    /// The status of the response, if the store has refused a request.
    status: Option<StatusCode>,
}

impl Error {
    fn new(message: String) -> Self {
        Self { message, status: None }
    }

    /// Returns whether the store has denied the request to these credentials.
    pub fn is_forbidden(&self) -> bool {
        self.status == Some(StatusCode::FORBIDDEN)
    }
}

/// The metadata of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Object {
    pub size: u64,
    /// Seconds since 1970.
    pub modified_s: u64,
}

/// A bucket, and the prefix that all keys are relative to.
#[derive(Clone)]
pub struct Bucket {
    url: String,
    pub(crate) api: rusty_s3::Bucket,
    /// Empty, or with a slash at its end.
    pub(crate) prefix: String,
    keys: Keys,
    sender: Arc<dyn Sender>,
    attempts_max: usize,
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Bucket").field(&self.url).finish()
    }
}

impl Bucket {
    /// From `https://HOST/BUCKET[/PREFIX]` and the `AWS_*` variables that `env` returns. It uses the host's network,
    /// proxy settings and files, and blocks to check those files.
    pub fn new(url: &str, env: impl Fn(&str) -> Option<String>) -> Result<Bucket, Error> {
        let mut bucket = Bucket::open(url, &env, Keys::of_host, Arc::new(Transport::Plain))?;
        if bucket.api.base_url().scheme() == "https" {
            let ca_file = env("AWS_CA_BUNDLE");
            let tls = Tls::new(Roots::file_or_system(ca_file.as_ref()));
            if ca_file.is_some() {
                tls.config_blocking().map_err(|error| Error::new(format!("AWS_CA_BUNDLE: {}", Chain(&error))))?;
            }
            bucket.sender = Arc::new(Transport::Tls(tls));
        }
        Ok(Bucket { attempts_max: HOST_ATTEMPTS_MAX, ..bucket })
    }

    /// Like [`Bucket::new`], on another network and without the host's files.
    pub fn with_sender(
        url: &str,
        env: impl Fn(&str) -> Option<String>,
        sender: Arc<dyn Sender>,
    ) -> Result<Bucket, Error> {
        Bucket::open(url, &env, Keys::of_variables, sender)
    }

    fn open(
        url: &str,
        env: Env<'_>,
        find_keys: fn(Env<'_>) -> Result<Keys, String>,
        sender: Arc<dyn Sender>,
    ) -> Result<Bucket, Error> {
        let url = url.trim_end_matches('/');
        let invalid = || Error::new("expected a URL of the form https://HOST/BUCKET[/PREFIX]".to_owned());
        let uri: Uri = url.parse().map_err(|_| invalid())?;
        let (Some(scheme), Some(authority), None) = (uri.scheme_str(), uri.authority(), uri.query()) else {
            return Err(invalid());
        };
        let path = uri.path().trim_start_matches('/');
        let (name, prefix) =
            path.split_once('/').map_or((path, String::new()), |(name, rest)| (name, format!("{rest}/")));
        let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        if !is_name || !is_plain(path) || authority.as_str().contains('@') || url.contains(['%', '#']) {
            return Err(invalid());
        }
        let region = env("AWS_REGION").or_else(|| env("AWS_DEFAULT_REGION")).unwrap_or_else(|| "us-east-1".to_owned());
        let endpoint = format!("{scheme}://{authority}").parse().map_err(|_| invalid())?;
        let api = rusty_s3::Bucket::new(endpoint, UrlStyle::Path, name.to_owned(), region).map_err(|_| invalid())?;
        let keys = find_keys(env).map_err(Error::new)?;
        Ok(Bucket { url: url.to_owned(), api, prefix, keys, sender, attempts_max: ATTEMPTS_MAX })
    }

    /// The URL without a trailing slash.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The part of the bucket below `folder/`.
    pub fn folder(&self, folder: &str) -> Result<Bucket, Error> {
        let prefix = self.full_key(&format!("{folder}/"))?;
        Ok(Bucket { url: format!("{}/{folder}", self.url), prefix, ..self.clone() })
    }

    /// Returns an object's metadata, or `None` if the object or the bucket does not exist.
    pub fn head<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<Option<Object>, Error>> {
        Box::pin(async move {
            let key = self.full_key(key)?;
            let response = self.exchange(&|keys| signed(&self.api.head_object(Some(keys), &key)), Bytes::new()).await?;
            if response.status() == StatusCode::NOT_FOUND {
                return Ok(None);
            }
            let response = self.successful(response)?;
            let size = header(&response, CONTENT_LENGTH).and_then(|size| size.parse().ok());
            let modified = header(&response, LAST_MODIFIED).and_then(|date| httpdate::parse_http_date(date).ok());
            let modified_s =
                modified.and_then(|time| time.duration_since(UNIX_EPOCH).ok()).unwrap_or_default().as_secs();
            Ok(Some(Object { size: size.ok_or_else(|| self.failed("an object has no Content-Length"))?, modified_s }))
        })
    }

    /// Deletes an object. It is not an error if there is none.
    pub fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let key = self.full_key(key)?;
            let request = |keys: &Credentials| signed(&self.api.delete_object(Some(keys), &key));
            let response = self.exchange(&request, Bytes::new()).await?;
            if failure::is_not_found(&response, "NoSuchKey") { Ok(()) } else { self.successful(response).map(drop) }
        })
    }

    /// Prepends the prefix. Clients and servers normalize a URL's path, so a key that they would change is refused.
    pub fn full_key(&self, key: &str) -> Result<String, Error> {
        if self.prefix.len() + key.len() > KEY_BYTES_MAX {
            return Err(self.failed(format_args!("a key and its prefix may have at most {KEY_BYTES_MAX} bytes")));
        }
        if !is_plain(key.strip_suffix('/').unwrap_or(key)) {
            return Err(self.failed(format_args!("the key {key:?} has a segment that is empty, `.` or `..`")));
        }
        Ok(format!("{}{key}", self.prefix))
    }

    /// Sends a request that must succeed.
    pub(crate) async fn send(&self, request: Sign<'_>, body: Bytes) -> Result<Response<Bytes>, Error> {
        self.successful(self.exchange(request, body).await?)
    }

    /// Sends a request, and repeats it after a temporary failure.
    pub(crate) fn exchange<'a>(&'a self, sign: Sign<'a>, body: Bytes) -> BoxFuture<'a, Result<Response<Bytes>, Error>> {
        Box::pin(async move {
            let mut attempts = 1;
            let mut backoff = RETRY;
            loop {
                match self.attempt(sign, body.clone()).await {
                    Ok(response) if !failure::is_temporary(&response) => return Ok(response),
                    last if attempts == self.attempts_max => return last,
                    _ => attempts += 1,
                }
                tokio::time::sleep(backoff.next_delay()).await;
            }
        })
    }

    async fn attempt(&self, sign: Sign<'_>, body: Bytes) -> Result<Response<Bytes>, Error> {
        let keys = self.keys.current().await.map_err(|why| self.failed(why))?;
        let request = sign(&keys).header(CONTENT_LENGTH, body.len()).body(body).map_err(|error| self.failed(error))?;
        let is_early = failure::has_early_status(&request);
        let sent = tokio::time::timeout(REQUEST_MAX, self.sender.send(request, PART_BYTES)).await;
        let response = sent.map_err(|_| self.failed("the request timed out"))?.map_err(|why| self.failed(why))?;
        Ok(failure::with_true_status(is_early, response))
    }

    /// Parses the XML of a response where the sender computes.
    pub(crate) async fn parse<T: Send + 'static>(
        &self,
        response: Response<Bytes>,
        parse: fn(&str) -> Result<T, String>,
    ) -> Result<T, Error> {
        let (sender, parsed) = tokio::sync::oneshot::channel();
        let work = move || drop(sender.send(parse(&String::from_utf8_lossy(response.body()))));
        self.sender.compute(Box::new(work)).await;
        parsed.await.map_err(|_| self.failed("parsing the response was canceled"))?.map_err(|why| self.failed(why))
    }

    pub(crate) fn successful(&self, response: Response<Bytes>) -> Result<Response<Bytes>, Error> {
        if response.status().is_success() {
            return Ok(response);
        }
        let error = self.failed(failure::describe(&response, self.api.region()));
        Err(Error { status: Some(response.status()), ..error })
    }

    pub(crate) fn failed(&self, why: impl Display) -> Error {
        Error::new(format!("{}: {why}", self.url))
    }
}

/// A request with a signed URL, without its body.
type Signed = http::request::Builder;

/// Signs each attempt separately, because a signature expires with its attempt's timeout, and keys are renewed.
type Sign<'a> = &'a (dyn Fn(&Credentials) -> Signed + Sync);

pub(crate) fn signed<'a, A: S3Action<'a>>(action: &A) -> Signed {
    Request::builder().method(A::METHOD.to_str()).uri(action.sign(REQUEST_MAX).as_str())
}

/// Like [`signed`], with a header that the signature covers.
pub(crate) fn signed_with<'a>(mut action: impl S3Action<'a>, name: &'static str, value: &str) -> Signed {
    action.headers_mut().insert(name, value.to_owned());
    signed(&action).header(name, value)
}

pub(crate) fn header(response: &Response<Bytes>, name: HeaderName) -> Option<&str> {
    response.headers().get(name)?.to_str().ok()
}

/// Some servers also take a backslash as a separator.
fn is_plain(path: &str) -> bool {
    !path.split('/').any(str::is_empty) && !path.split(['/', '\\']).any(|segment| matches!(segment, "." | ".."))
}
