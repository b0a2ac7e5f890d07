//! The cluster's built-in image registry: the OCI distribution API
//! (<https://github.com/opencontainers/distribution-spec>, 1.1) over a directory of blobs.
//!
//! [`Registry::handle`] serves one request under `/v2/`; [`disk`] stores blobs, tags and unfinished uploads; [`error`]
//! formats errors as the specification requires. [`Registry::sweep`] frees disk space; [`Registry::archive`] and
//! [`unpack`] are for backups.
//!
//! Invariants: a blob or manifest becomes visible only when it is complete and synced, and only under the digest of its
//! content. Both are served only under a repository that has them, and only while they have that digest.
//! A tag is updated by one rename. This crate does
//! not know the caller: the server authenticates and authorizes first, and names the [`Owner`] of a push.

mod archive;
mod disk;
mod error;
mod holdings;
mod referrers;
mod route;
mod sweep;
mod uploads;
mod usage;

pub use archive::{Archive, BrokenImage, unpack, verify};
pub use referrers::OCI_SUBJECT;
pub use route::namespace_in;
pub use sweep::{Keep, Swept};
pub use usage::{Owner, Space};

use bytes::{Bytes, BytesMut};
use dhow_tasks::BoxFuture;
use disk::{Digest, Disk};
use error::{Code, Refusal};
use http::{Method, Request, Response, StatusCode, header};
use http_body::{Body, Frame};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use route::{Reference, Route, namespace_of};
use serde_json::json;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};
use uploads::OpenUpload;
use usage::Budget;

/// One type for all request bodies, so that the handlers are compiled once.
type RequestBody = UnsyncBoxBody<Bytes, String>;

/// Why a response body broke off.
pub type BodyError = io::Error;

/// A response body: small documents, or a blob read from disk piece by piece.
pub type RegistryBody = UnsyncBoxBody<Bytes, BodyError>;

/// The largest manifest, as the specification recommends: 4 MiB. A larger one is refused with 413.
const MANIFEST_BYTES_MAX: usize = 4 * 1024 * 1024;

/// An upload looks again whether the disk has room each time that it has got so much.
const ROOM_CHECK_BYTES: u64 = 16 << 20;

/// Blobs are read in pieces of this size: a few per flow-control window.
const PIECE_BYTES: usize = 128 * 1024;

/// A handle to the registry; cheap to clone.
#[derive(Clone)]
pub struct Registry {
    disk: Arc<Disk>,
}

impl Registry {
    /// Opens or makes the registry under `dir`. Uploads that an earlier process left unfinished are dropped.
    pub fn open(dir: impl AsRef<Path>) -> io::Result<Registry> {
        Ok(Registry { disk: Arc::new(Disk::open(dir.as_ref())?) })
    }

    /// Waits until there is a reason to sweep: something was removed, or a push was refused for want of room.
    pub async fn sweep_wanted(&self) {
        self.disk.sweep_wanted.notified().await;
    }

    /// Whether the disk is so full that pushes are refused.
    pub fn is_low_on_space(&self) -> bool {
        self.disk.is_low_on_space(0)
    }

    /// Returns the free disk space that is not reserved for the cluster's log.
    pub fn spare_bytes(&self) -> u64 {
        self.disk.spare_bytes()
    }

    /// Whether a repository has a manifest, without reading it. Blocks.
    pub fn has_manifest(&self, repository: &str, digest: &str) -> bool {
        let Ok(Route::Manifest { name, reference: Reference::Digest(digest) }) =
            Route::parse(&format!("/v2/{repository}/manifests/{digest}"))
        else {
            return false;
        };
        self.disk.manifests_dir(&name).join(digest.hex()).exists() && self.disk.blob_path(&digest).exists()
    }

    /// Returns the time since a tag was last pushed, if it is on this disk. Blocks.
    pub fn tag_age(&self, repository: &str, tag: &str) -> Option<Duration> {
        let pushed = self.tag_file(repository, tag)?.metadata().ok()?.modified().ok()?;
        Some(pushed.elapsed().unwrap_or_default())
    }

    /// Notes that a tag was pushed again to another control node. Does nothing if it is not on this disk. Blocks.
    pub fn renew_tag(&self, repository: &str, tag: &str) -> io::Result<()> {
        let Some(path) = self.tag_file(repository, tag) else { return Ok(()) };
        dhow_files::if_found(std::fs::File::open(path))?.map_or(Ok(()), |file| file.set_modified(SystemTime::now()))
    }

    fn tag_file(&self, repository: &str, tag: &str) -> Option<PathBuf> {
        match Route::parse(&format!("/v2/{repository}/manifests/{tag}")) {
            Ok(Route::Manifest { name, reference: Reference::Tag(tag) }) => Some(self.disk.tags_dir(&name).join(tag)),
            _ => None,
        }
    }

    /// Returns the file that a blob of any repository has, if the digest is well-formed. The file may not exist.
    pub fn blob_file(&self, digest: &str) -> Option<PathBuf> {
        let Ok(Route::Blob { digest, .. }) = Route::parse(&format!("/v2/any/blobs/{digest}")) else { return None };
        Some(self.disk.blob_path(&digest))
    }

    /// Answers one request under `/v2/`.
    pub fn handle<B>(&self, request: Request<B>) -> BoxFuture<'_, Response<RegistryBody>>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: std::fmt::Display,
    {
        self.handle_erased(request.map(|body| body.map_err(|error| error.to_string()).boxed_unsync()))
    }

    fn handle_erased(&self, request: Request<RequestBody>) -> BoxFuture<'_, Response<RegistryBody>> {
        Box::pin(async move {
            let head_only = request.method() == Method::HEAD;
            let response = match self.answer(request).await {
                Ok(response) => response,
                Err(refusal) => {
                    if refusal.status.is_server_error() {
                        tracing::error!(message = %refusal.message, "registry request failed");
                    }
                    respond(refusal.status, &[(header::CONTENT_TYPE, "application/json")], refusal.to_json())
                }
            };
            // HTTP/2 takes bytes after a HEAD for a broken stream (RFC 9113 §8.1.1).
            if head_only { response.map(|_body| empty()) } else { response }
        })
    }

    async fn answer(&self, request: Request<RequestBody>) -> Result<Response<RegistryBody>, Refusal> {
        let (head, body) = request.into_parts();
        let query = head.uri.query().unwrap_or_default();
        let read = matches!(head.method, Method::GET | Method::HEAD);
        let owner = head.extensions.get::<Owner>();
        match (Route::parse(head.uri.path())?, &head.method) {
            (Route::Base, _) if read => Ok(document(&json!({}))),
            (Route::Catalog, _) if read => {
                let names = self.blocking("", |disk, _| disk.repositories()).await??;
                list(head.uri.path(), query, names, |names| json!({ "repositories": names }))
            }
            (Route::Tags { name }, _) if read => {
                let tags = self.disk.tags(&name).await?;
                if tags.is_empty() && !self.blocking(&name, |disk, _| disk.repositories()).await??.contains(&name) {
                    return Err(Refusal::name_unknown(&name));
                }
                list(head.uri.path(), query, tags, |tags| json!({ "name": name, "tags": tags }))
            }
            (Route::Referrers { name, subject }, _) if read => {
                let uri = head.uri.clone();
                Ok(self.blocking(&name, move |disk, name| disk.referrers(name, &subject, &uri)).await??)
            }
            (Route::Manifest { name, reference }, _) if read => self.manifest(&name, &reference).await,
            (Route::Manifest { name, reference }, &Method::PUT) => {
                let media_type = head.headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
                let bytes = collect(body, MANIFEST_BYTES_MAX).await?;
                let budget = self.budget(&name, owner).await?;
                self.put_manifest(&name, &reference, media_type.unwrap_or_default(), bytes, budget).await
            }
            (Route::Manifest { name, reference }, &Method::DELETE) => {
                self.disk.remove_manifest(&name, &reference).await?;
                Ok(respond(StatusCode::ACCEPTED, &[], Vec::new()))
            }
            (Route::Blob { name, digest }, method) if read => {
                self.require_blob(&name, &digest).await?;
                self.disk.remove_damaged(&digest).await?;
                // Who asks whether it is here is about to push it.
                if method == Method::HEAD {
                    self.disk.refresh(&digest)?;
                }
                self.blob(&digest, route::query_value(query, "offset").and_then(|offset| offset.parse().ok())).await
            }
            (Route::Blob { name, digest }, &Method::DELETE) => {
                self.require_blob(&name, &digest).await?;
                self.blocking(&name, move |disk, name| disk.remove_blob(name, &digest)).await??;
                Ok(respond(StatusCode::ACCEPTED, &[], Vec::new()))
            }
            (Route::Uploads { name }, &Method::POST) => {
                let upload = self.begin(&name, owner).await?;
                let Some(digest) = route::query_value(query, "digest") else {
                    return Ok(uploaded(&name, &upload.id, 0, StatusCode::ACCEPTED));
                };
                if let Err(refusal) = self.append(&upload, owner, body, None).await {
                    // The client does not know the upload's ID, so it can neither resume nor cancel it.
                    self.disk.close(&upload)?;
                    return Err(refusal);
                }
                self.finish(&upload, &digest).await
            }
            (Route::Upload { name, upload }, _) if read => {
                let length = self.disk.upload_length(&upload).await?;
                Ok(uploaded(&name, &upload, length, StatusCode::NO_CONTENT))
            }
            (Route::Upload { name, upload }, &Method::PATCH) => {
                let from = head.headers.get(header::CONTENT_RANGE).and_then(|value| value.to_str().ok());
                let claimed = self.disk.claim(&name, &upload)?;
                let length = self.append(&claimed, owner, body, from).await?;
                Ok(uploaded(&name, &upload, length, StatusCode::ACCEPTED))
            }
            (Route::Upload { name, upload }, &Method::PUT) => {
                let digest = route::query_value(query, "digest").ok_or_else(|| {
                    Refusal::new(StatusCode::BAD_REQUEST, Code::DigestInvalid, "the query has no `digest`")
                })?;
                let from = head.headers.get(header::CONTENT_RANGE).and_then(|value| value.to_str().ok());
                let upload = self.disk.claim(&name, &upload)?;
                self.append(&upload, owner, body, from).await?;
                self.finish(&upload, &digest).await
            }
            (Route::Upload { name, upload }, &Method::DELETE) => {
                self.disk.close(&*self.disk.claim(&name, &upload)?)?;
                Ok(respond(StatusCode::NO_CONTENT, &[], Vec::new()))
            }
            (_, method) => Err(Refusal::new(
                StatusCode::METHOD_NOT_ALLOWED,
                Code::Unsupported,
                format!("method `{method}` is not allowed for `{}`", head.uri.path()),
            )),
        }
    }

    /// Runs work for a repository on a blocking thread, when it is the turn of the repository's namespace.
    async fn blocking<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&Disk, &str) -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        let turn = self.disk.jobs.wait(namespace_of(name)).await;
        let disk = self.disk.clone();
        let name = name.to_owned();
        let job = move || {
            let _turn = turn;
            work(&disk, &name)
        };
        dhow_tasks::spawn_blocking(job).await.map_err(|error| Refusal::internal(&error))
    }

    async fn budget(&self, name: &str, owner: Option<&Owner>) -> Result<Budget, Refusal> {
        let Some(&Owner::Namespace { bytes_max }) = owner else { return Ok(Budget::Unlimited) };
        Ok(self.blocking(name, move |disk, name| disk.budget(name, bytes_max)).await??)
    }

    async fn begin(&self, name: &str, owner: Option<&Owner>) -> Result<Arc<OpenUpload>, Refusal> {
        let owner = match owner {
            Some(Owner::Namespace { .. }) => format!("{}/", namespace_of(name)),
            Some(Owner::Caller(caller)) => caller.clone(),
            None => String::new(),
        };
        let begin = move |disk: &Disk, name: &str| {
            disk.close_idle()?;
            disk.begin(name, &owner)
        };
        self.blocking(name, begin).await?
    }

    async fn has_blob(&self, name: &str, digest: &Digest) -> Result<bool, Refusal> {
        let digest = digest.clone();
        Ok(self.blocking(name, move |disk, name| disk.holds(name, &digest)).await??)
    }

    async fn require_blob(&self, name: &str, digest: &Digest) -> Result<(), Refusal> {
        if self.has_blob(name, digest).await? { Ok(()) } else { Err(Refusal::blob_unknown(digest.as_str())) }
    }

    async fn manifest(&self, name: &str, reference: &Reference) -> Result<Response<RegistryBody>, Refusal> {
        let manifest = self.disk.manifest(name, reference).await?;
        let length = manifest.bytes.len().to_string();
        let fields = [
            (header::CONTENT_TYPE, manifest.media_type.as_str()),
            (header::CONTENT_LENGTH, length.as_str()),
            (error::CONTENT_DIGEST, manifest.digest.as_str()),
        ];
        Ok(respond(StatusCode::OK, &fields, manifest.bytes))
    }

    async fn put_manifest(
        &self,
        name: &str,
        reference: &Reference,
        media_type: &str,
        bytes: Vec<u8>,
        budget: Budget,
    ) -> Result<Response<RegistryBody>, Refusal> {
        let invalid = |why: String| Refusal::new(StatusCode::BAD_REQUEST, Code::ManifestInvalid, why);
        let tree: serde_json::Value =
            serde_json::from_slice(&bytes).map_err(|err| invalid(format!("the manifest is not JSON: {err}")))?;
        let media_type = match (media_type, tree["mediaType"].as_str()) {
            ("", None) => return Err(invalid("the manifest has no media type".to_owned())),
            ("", Some(own)) => own,
            (sent, Some(own)) if sent != own => {
                return Err(invalid(format!("the manifest has media type `{own}`, but the request has `{sent}`")));
            }
            (sent, _) => sent,
        };
        let config = std::iter::once(&tree["config"]);
        for part in config.chain(tree["layers"].as_array().into_iter().flatten()) {
            let Some(digest) = part["digest"].as_str() else { continue };
            let digest: Digest = digest.parse()?;
            if !self.has_blob(name, &digest).await? || !self.disk.refresh(&digest)? {
                let message = format!("the manifest refers to the missing blob `{digest}`: push it first");
                return Err(Refusal::new(StatusCode::NOT_FOUND, Code::ManifestBlobUnknown, message));
            }
            // A sweep may have left a shared blob to the other namespaces that have it.
            let path = self.disk.blob_path(&digest);
            self.disk.usage.charge(name, &path, tokio::fs::metadata(&path).await?.len(), budget)?;
        }
        let digest = self.disk.put_manifest(name, reference, media_type, &bytes, budget).await?;
        let location = format!("/v2/{name}/manifests/{digest}");
        let mut fields = vec![(header::LOCATION, location.as_str()), (error::CONTENT_DIGEST, digest.as_str())];
        let subject = tree["subject"]["digest"].as_str().filter(|subject| subject.parse::<Digest>().is_ok());
        fields.extend(subject.map(|subject| (OCI_SUBJECT, subject)));
        Ok(respond(StatusCode::CREATED, &fields, Vec::new()))
    }

    /// Sends a blob, from `offset` on if that is within it.
    async fn blob(&self, digest: &Digest, offset: Option<u64>) -> Result<Response<RegistryBody>, Refusal> {
        let (mut file, length) = self.disk.blob(digest).await?.ok_or_else(|| Refusal::blob_unknown(digest.as_str()))?;
        let offset = offset.filter(|offset| *offset < length).unwrap_or(0);
        file.seek(io::SeekFrom::Start(offset)).await?;
        let pieces = futures_util::stream::try_unfold(file, |mut file| async move {
            let mut piece = BytesMut::with_capacity(PIECE_BYTES);
            let read = file.read_buf(&mut piece).await?;
            Ok((read > 0).then(|| (Frame::data(piece.freeze()), file)))
        });
        let body = StreamBody::new(pieces).boxed_unsync();
        Response::builder()
            .header(header::CONTENT_TYPE, "application/octet-stream")
            .header(header::CONTENT_LENGTH, length - offset)
            .status(if offset > 0 { StatusCode::PARTIAL_CONTENT } else { StatusCode::OK })
            .header(error::CONTENT_DIGEST, digest.as_str())
            .body(body)
            .map_err(|err| Refusal::internal(&err))
    }

    /// Appends a body to an upload; `range` is the `Content-Range` of a chunk, which must begin where the upload ends.
    async fn append(
        &self,
        upload: &OpenUpload,
        owner: Option<&Owner>,
        mut body: RequestBody,
        range: Option<&str>,
    ) -> Result<u64, Refusal> {
        self.disk.check_free_space(body.size_hint().exact().unwrap_or_default())?;
        let budget = self.budget(&upload.repository, owner).await?;
        let mut file = self.disk.upload(&upload.id).await?;
        let mut checked = file.length();
        if let Some(range) = range {
            let begins = range.split('-').next().and_then(|begin| begin.trim_start_matches("bytes ").parse().ok());
            if begins != Some(file.length()) {
                let message = format!("the chunk `{range}` does not begin at {}, where the upload ends", file.length());
                return Err(Refusal::new(StatusCode::RANGE_NOT_SATISFIABLE, Code::BlobUploadInvalid, message));
            }
        }
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|err| {
                let message = format!("the upload was interrupted: {err}");
                Refusal::new(StatusCode::BAD_REQUEST, Code::BlobUploadInvalid, message)
            })?;
            if let Ok(data) = frame.into_data() {
                let length = file.length() + data.len() as u64;
                if let Err(refusal) = self.disk.usage.charge(&upload.repository, &upload.path, length, budget) {
                    // Otherwise the part that fitted would block smaller pushes.
                    self.disk.close(upload)?;
                    return Err(refusal);
                }
                file.append(&data).await?;
                if file.length() - checked >= ROOM_CHECK_BYTES {
                    self.disk.check_free_space(0)?;
                    checked = file.length();
                }
            }
        }
        file.flush().await
    }

    async fn finish(&self, upload: &OpenUpload, digest: &str) -> Result<Response<RegistryBody>, Refusal> {
        let digest: Digest = digest.parse()?;
        let name = &upload.repository;
        let finished = self.disk.finish(upload, &digest).await;
        self.disk.close(upload)?;
        finished?;
        self.disk.remember(name, &digest);
        let location = format!("/v2/{name}/blobs/{digest}");
        let fields = [(header::LOCATION, location.as_str()), (error::CONTENT_DIGEST, digest.as_str())];
        Ok(respond(StatusCode::CREATED, &fields, Vec::new()))
    }
}

async fn collect(mut body: RequestBody, bytes_max: usize) -> Result<Vec<u8>, Refusal> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|err| {
            Refusal::new(
                StatusCode::BAD_REQUEST,
                Code::ManifestInvalid,
                format!("reading the request body failed: {err}"),
            )
        })?;
        if let Ok(data) = frame.into_data() {
            if bytes.len() + data.len() > bytes_max {
                let message = format!("the manifest exceeds the limit of {bytes_max} bytes");
                return Err(Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, Code::SizeInvalid, message));
            }
            bytes.extend_from_slice(&data);
        }
    }
    Ok(bytes)
}

fn uploaded(name: &str, upload: &str, length: u64, status: StatusCode) -> Response<RegistryBody> {
    let location = format!("/v2/{name}/blobs/uploads/{upload}");
    // The range is inclusive: an empty upload says `0-0` as well, as registries do.
    let range = format!("0-{}", length.saturating_sub(1));
    let fields = [(header::LOCATION, location.as_str()), (header::RANGE, range.as_str()), (error::UPLOAD_ID, upload)];
    respond(status, &fields, Vec::new())
}

/// A list, or the page of it that `n` and `last` ask for.
fn list(
    path: &str,
    query: &str,
    mut items: Vec<String>,
    show: impl FnOnce(&[String]) -> serde_json::Value,
) -> Result<Response<RegistryBody>, Refusal> {
    if let Some(last) = route::query_value(query, "last") {
        items.retain(|item| *item > last);
    }
    let Some(n) = route::query_value(query, "n") else { return Ok(document(&show(&items))) };
    let n: usize = n.parse().map_err(|_| {
        let message = format!("`n` must be the maximum number of entries to return, not `{n}`");
        Refusal::new(StatusCode::BAD_REQUEST, Code::PaginationNumberInvalid, message)
    })?;
    let has_more = items.len() > n;
    items.truncate(n);
    let mut page = document(&show(&items));
    if let (true, Some(last)) = (has_more, items.last()) {
        let next = format!("<{path}?n={n}&last={}>; rel=\"next\"", last.replace('/', "%2F"));
        if let Ok(next) = header::HeaderValue::from_str(&next) {
            page.headers_mut().insert(header::LINK, next);
        }
    }
    Ok(page)
}

fn document(tree: &serde_json::Value) -> Response<RegistryBody> {
    respond(StatusCode::OK, &[(header::CONTENT_TYPE, "application/json")], tree.to_string().into_bytes())
}

fn respond(status: StatusCode, fields: &[(header::HeaderName, &str)], body: Vec<u8>) -> Response<RegistryBody> {
    let body = if body.is_empty() {
        empty()
    } else {
        Full::new(Bytes::from(body)).map_err(|never| match never {}).boxed_unsync()
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    for (name, value) in fields {
        // Names and digests were checked when they were parsed; a media type comes from the client and may be odd.
        if let Ok(value) = header::HeaderValue::from_str(value) {
            response.headers_mut().insert(name, value);
        }
    }
    response
}

fn empty() -> RegistryBody {
    Full::new(Bytes::new()).map_err(|never| match never {}).boxed_unsync()
}

#[cfg(test)]
mod tests;
