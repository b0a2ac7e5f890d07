//! Pulls an image from a registry into the store.

pub(crate) mod artifact;
mod layers;
pub(crate) mod lock;
pub(crate) mod mounted;
mod spin;

use std::collections::BTreeSet;
use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use dhow_client::{Client, ClientError};
use http::{HeaderMap, Method, Response, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use serde::Deserialize;
use tokio::time::timeout;

use crate::authorized::Authorized;
use crate::compressed;
use crate::config::{Endpoint, Registries, full_name};
use crate::credentials::{Keyring, Login, NODE};
use crate::download::Download;
use crate::manifest::{
    Content, Descriptor, INDEX, ImageConfig, Index, MANIFEST_ACCEPT, MANIFEST_BYTES_MAX, Manifest, digest_of,
};
use crate::reference::{InvalidReference, is_digest};
use crate::remote::{Remote, Resource, body_excerpt};
use crate::signature::{self, PAYLOAD_BYTES_MAX, PublicKey};
use crate::store::{Image, Parts, Record, Store, io_at};
use crate::{IMAGE_BYTES_MAX, Reference};

/// How long a manifest may take to come.
const DOCUMENT_MAX: Duration = Duration::from_secs(60);

/// Why there is no image. [`reason`](Self::reason) is what a Pod's status says.
#[derive(Debug, thiserror::Error)]
pub enum PullError {
    /// The name is malformed.
    #[error("`{name}` is not a valid image name: {why}")]
    InvalidName {
        name: String,
        /// What is wrong with it.
        why: String,
    },
    /// The policy forbids fetching, and the node does not have it.
    #[error("image `{name}` is not on the node and its pull policy is `Never`")]
    NotPresent {
        /// The image.
        name: String,
    },
    /// The cluster's registry has no such image.
    #[error(
        "image `{name}` was not found in the cluster's registry; push a Wasm program with `dhow push FILE.wasm NAME:TAG`"
    )]
    NotFound {
        /// The image.
        name: String,
    },
    /// The node has no usable program at that path. The reason is withheld, so that a Pod learns nothing about other files.
    #[error("image `{name}` is not a WebAssembly program that this node may read; check its path and its content")]
    NoSuchFile {
        /// The image.
        name: String,
    },
    /// The registry does not let the node in.
    #[error("the registry denied the node's request for image `{name}`: {detail}")]
    Unauthorized {
        /// The image.
        name: String,
        /// What the registry said.
        detail: String,
    },
    /// `file://` images are off on this node.
    #[error("image `{name}` is a file on the node, which this node does not allow; push it with `dhow push` instead")]
    FilesForbidden {
        /// The image.
        name: String,
    },
    /// A registry outside of the cluster has no such image.
    #[error("the registry `{registry}` has no image `{name}`; check its name, its tag and the pull secret")]
    NotFoundThere {
        /// The image.
        name: String,
        /// The registry's host.
        registry: String,
    },
    /// The node's configuration wants a signature that the image does not have.
    #[error("image `{name}` was rejected by the node's signature policy: {detail}")]
    Unsigned {
        /// The image.
        name: String,
        /// What is missing.
        detail: String,
    },
    /// The registry does not answer, or answers with a failure of its own.
    #[error("fetching image `{name}` failed: {detail}")]
    Unreachable {
        /// The image.
        name: String,
        /// What happened.
        detail: String,
    },
    /// What the registry gave is not what it promised.
    #[error("image `{name}` is corrupt: {detail}; push it again")]
    Corrupt {
        /// The image.
        name: String,
        /// What does not fit.
        detail: String,
    },
    /// The image is something else than a program for WebAssembly.
    #[error("image `{name}` contains no WebAssembly program: {found}")]
    NotWasm {
        /// The image.
        name: String,
        /// What it holds instead.
        found: String,
    },
    /// The image's content is malformed, or exceeds a limit.
    #[error("image `{name}` cannot be used: {why}")]
    Unusable {
        /// The image.
        name: String,
        /// The fault or the limit.
        why: String,
    },
    /// The image is larger than a node takes.
    #[error("image `{name}` is {size} bytes; the limit is {}", IMAGE_BYTES_MAX)]
    TooLarge {
        /// The image.
        name: String,
        size: u64,
    },
    /// A file of the store could not be read or written.
    #[error("reading or writing `{}` failed", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
}

impl From<InvalidReference> for PullError {
    fn from(error: InvalidReference) -> Self {
        Self::InvalidName { name: error.name, why: error.why.to_owned() }
    }
}

/// What one pull may use.
#[derive(Clone, Copy)]
pub struct Sources<'a> {
    /// The way to the cluster's own registry, if there is a cluster.
    pub client: Option<&'a Client>,
    /// What the node was told about registries.
    pub registries: &'a Registries,
    /// What the Pod's pull secrets hold.
    pub secrets: &'a Keyring,
    /// Whether `file:///…` names a file on this node or is refused.
    pub allow_files: bool,
    /// Digests of images that the Pod has had before: it may have them again without showing anything.
    pub had: &'a BTreeSet<String>,
}

/// The decision whether a caller may use a stored image.
pub(crate) enum Admission {
    Refused,
    /// The caller needs no credential.
    Free,
    By(Login),
}

impl Sources<'_> {
    /// Returns the logins to try at an endpoint, in order, and the reason if the node's own is missing from them.
    async fn logins(&self, place: &Endpoint, repository: &str) -> (Vec<Login>, Option<String>) {
        let mut logins = self.secrets.matching(&place.authority, &place.repository(repository));
        let Some(own) = self.registries.login(place, repository) else { return (logins, None) };
        let fault = own.read().await.map(|login| logins.push(login)).err();
        (logins, fault)
    }

    /// A stored image must have the required signature. If its pull needed a credential, the caller must have one of
    /// the Secrets or credentials in its record.
    pub(crate) async fn admission(&self, reference: &Reference, record: &Record) -> Admission {
        let full = full_name(reference);
        if !is_signed(self.registries.keys(&full), record) {
            return Admission::Refused;
        }
        let Reference { registry: Some(registry), repository, .. } = reference.normalized() else {
            return Admission::Free;
        };
        if record.authorized.is_everyone() || self.had.contains(&record.manifest) {
            return Admission::Free;
        }
        for place in self.registries.endpoints(&registry, &full) {
            if record.authorized.has_holder(NODE) && self.registries.login(&place, &repository).is_some() {
                return Admission::Free;
            }
            // The pull that follows a refusal reports an unreadable password.
            let (logins, _) = self.logins(&place, &repository).await;
            if let Some(login) = logins.into_iter().find(|login| record.authorized.admits(login)) {
                return Admission::By(login);
            }
        }
        Admission::Refused
    }
}

/// Whether an image on the node has a signature by one of these keys, if there have to be any.
fn is_signed(keys: Option<&[PublicKey]>, record: &Record) -> bool {
    keys.is_none_or(|keys| keys.iter().any(|key| Some(key.fingerprint()) == record.signed_by))
}

/// Resolves `reference` at its registries, fetches what the store lacks, and records the image under `name`.
pub(crate) async fn fetch(
    store: &Store,
    sources: Sources<'_>,
    reference: &Reference,
    name: String,
) -> Result<Image, PullError> {
    let full = full_name(reference);
    let repository = reference.normalized().repository;
    let keys = sources.registries.keys(&full);
    let pull = |from| Pull { store, name: &name, reference, repository: &repository, keys, from };
    let Some(registry) = &reference.registry else {
        let nowhere = || PullError::Unreachable { name: name.clone(), detail: "no cluster is configured".to_owned() };
        return pull(Source::Cluster(sources.client.ok_or_else(nowhere)?)).run().await;
    };
    let places = sources.registries.endpoints(registry, &full);
    let mut last = None;
    for place in places {
        let (logins, fault) = sources.logins(&place, &repository).await;
        if let Some(why) = &fault {
            tracing::warn!(name, why, "pulling an image without the node's own login");
        }
        let authority = place.authority.clone();
        let remote = Remote::new((&name, &full, &repository), place, sources.registries, logins);
        match pull(Source::Remote(Box::new(remote))).run().await {
            Ok(image) => return Ok(image),
            // Nothing that another place says could help.
            Err(
                error @ (PullError::NotWasm { .. }
                | PullError::Unusable { .. }
                | PullError::TooLarge { .. }
                | PullError::Io { .. }),
            ) => {
                return Err(error);
            }
            Err(mut error) => {
                if let (PullError::Unauthorized { detail, .. }, Some(why)) = (&mut error, fault) {
                    detail.push_str(&format!("; the node's `passwordFile` was not used: {why}"));
                }
                tracing::debug!(authority, error = chain(&error), "pulling an image from this endpoint failed");
                last = Some(error);
            }
        }
    }
    Err(last.expect("the registry itself is always tried"))
}

/// One image from one place.
struct Pull<'a> {
    store: &'a Store,
    name: &'a str,
    reference: &'a Reference,
    repository: &'a str,
    keys: Option<&'a [PublicKey]>,
    from: Source<'a>,
}

enum Source<'a> {
    Cluster(&'a Client),
    Remote(Box<Remote<'a>>),
}

impl Pull<'_> {
    async fn run(mut self) -> Result<Image, PullError> {
        if let Some(image) = self.unchanged().await? {
            return Ok(image);
        }
        let (digest, manifest) = self.manifest().await?;
        let signed_by = match self.keys {
            None => None,
            Some(keys) => Some(self.signature(&digest, keys).await?),
        };
        let known = self.store.parts_of(&digest).await?;
        let already_present = known.is_some();
        let parts = match known {
            Some(known) => known,
            None => self.parts(&manifest).await?,
        };
        let authorized = match &self.from {
            Source::Cluster(_) => Authorized::default(),
            Source::Remote(remote) => remote.authorized(),
        };
        let record = Record { manifest: digest, parts, signed_by, authorized };
        self.store.name(self.name, &record).await?;
        manifest.layers.iter().for_each(|layer| self.store.downloads().remove(&self.download_key(layer)));
        Ok(self.store.image(self.name, &record, already_present))
    }

    /// The image as it lies on the node, if the registry says that its name means the same as before. Registries that count
    /// pulls do not count this question.
    async fn unchanged(&mut self) -> Result<Option<Image>, PullError> {
        let Source::Remote(remote) = &mut self.from else { return Ok(None) };
        let Some(record) = self.store.record(self.name) else { return Ok(None) };
        let is_usable = record.parts.is_current() && is_signed(self.keys, &record);
        if !is_usable || self.store.has_damage(&record.parts) || !self.store.has(&record.parts).await? {
            return Ok(None);
        }
        let path = format!("manifests/{}", self.reference.wanted());
        let answer = remote.ask(&Resource { head: true, ..Resource::new(&path, MANIFEST_ACCEPT) }).await?;
        let digest = answer.headers().get(CONTENT_DIGEST).map(|value| value.as_bytes());
        if answer.status() != StatusCode::OK || digest != Some(record.manifest.as_bytes()) {
            return Ok(None);
        }
        let record = Record { authorized: remote.authorized(), ..record };
        self.store.name(self.name, &record).await?;
        Ok(Some(self.store.image(self.name, &record, true)))
    }

    /// The digest that the name stands for, and the manifest for WebAssembly under it.
    async fn manifest(&mut self) -> Result<(String, Manifest), PullError> {
        let mut wanted = self.reference.wanted().to_owned();
        let mut asked = self.reference.digest.clone();
        let mut first = None;
        // An index may name others. What those hold it does not say: if there are several, the first one is followed.
        for _ in 0..=INDICES_MAX {
            let bytes = self.bytes(&format!("manifests/{wanted}"), MANIFEST_ACCEPT, MANIFEST_BYTES_MAX).await?;
            let digest = digest_of(&bytes);
            if asked.is_some_and(|asked| asked != digest) {
                return Err(self.corrupt("its manifest does not match the requested digest"));
            }
            let digest = first.get_or_insert(digest);
            let document: Document = parse(&bytes)
                .await
                .map_err(|_| self.corrupt("its manifest is neither an image manifest nor an index"))?;
            let index = match document {
                Document::Manifest(manifest) => return Ok((digest.clone(), manifest)),
                Document::Index(index) => index,
            };
            let entry = index.choose().ok_or_else(|| self.corrupt("its index lists no image"))?;
            self.check_digest(&entry.digest)?;
            wanted = entry.digest.clone();
            asked = Some(entry.digest.clone());
        }
        Err(self.corrupt(format!("its manifest is nested in more than {INDICES_MAX} indexes")))
    }

    /// The fingerprint of the key that signed the image.
    async fn signature(&mut self, digest: &str, keys: &[PublicKey]) -> Result<String, PullError> {
        let name = self.name.to_owned();
        let unsigned = |detail: String| PullError::Unsigned { name: name.clone(), detail };
        let malformed = |err: serde_json::Error| unsigned(format!("its signature is malformed: {err}"));
        let tagged = self.document(&format!("manifests/{}", signature::tag(digest)), MANIFEST_ACCEPT).await?;
        if let Some(bytes) = &tagged {
            let manifest: Manifest = parse(bytes).await.map_err(malformed)?;
            for claim in signature::claims(&manifest) {
                self.check_digest(&claim.digest)?;
                let payload = self.bytes(&format!("blobs/{}", claim.digest), "*/*", PAYLOAD_BYTES_MAX).await?;
                if let Some(key) = signature::check(&claim, &payload, digest, keys) {
                    return Ok(key);
                }
            }
        }
        let mut has_signature = tagged.is_some();
        for artifact in self.bundles(digest).await? {
            self.check_digest(&artifact)?;
            // An index under the fallback tag still lists an artifact that has been deleted.
            let manifest = self.document(&format!("manifests/{artifact}"), MANIFEST_ACCEPT).await?;
            let Some(bundle) = manifest.and_then(|bytes| signature::bundle_in(&bytes)) else { continue };
            has_signature = true;
            self.check_digest(&bundle)?;
            let bytes = self.bytes(&format!("blobs/{bundle}"), "*/*", PAYLOAD_BYTES_MAX).await?;
            if let Some(key) = signature::check_bundle(&bytes, digest, keys) {
                return Ok(key);
            }
        }
        Err(unsigned(match has_signature {
            false => "it has no signature; sign it with `cosign sign --key`".to_owned(),
            true => "none of its signatures matches a key that the node trusts".to_owned(),
        }))
    }

    /// The digests of the bundles that refer to an image.
    async fn bundles(&mut self, digest: &str) -> Result<Vec<String>, PullError> {
        let listed = self.listed_bundles(digest).await;
        if let Ok(Some(bundles)) = listed {
            return Ok(bundles);
        }
        // A registry that does not list them: who attaches one keeps the index itself, under a tag. Something else under that
        // tag means that there are none.
        let tagged = self.document(&format!("manifests/{}", signature::referrers_tag(digest)), INDEX).await?;
        match tagged.and_then(|bytes| serde_json::from_slice::<Index>(&bytes).ok()) {
            Some(index) => Ok(signature::bundles(&index)),
            None => listed.map(Option::unwrap_or_default),
        }
    }

    /// The same as the registry lists them; `None` if it does not, as it may say in many ways.
    async fn listed_bundles(&mut self, digest: &str) -> Result<Option<Vec<String>>, PullError> {
        let mut path = format!("referrers/{digest}");
        let mut bundles = Vec::new();
        for page in 0..REFERRERS_PAGES_MAX {
            let answer = self.ask(&Resource { patient: false, ..Resource::new(&path, INDEX) }).await?;
            let kind = answer.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
            let is_index = kind.is_some_and(|kind| kind.split(';').next().unwrap_or_default().trim() == INDEX);
            let unknown = matches!(answer.status().as_u16(), 200 | 400 | 404 | 405 | 406);
            if answer.status() != StatusCode::OK || !is_index {
                return if unknown && page == 0 { Ok(None) } else { Err(self.refusal(&path, answer).await) };
            }
            let next = next_page(answer.headers(), &path);
            let bytes = self.read(answer.into_body(), MANIFEST_BYTES_MAX).await?;
            let index: Index = parse(&bytes)
                .await
                .map_err(|err| self.unreachable(format!("its referrers list is malformed: {err}")))?;
            bundles.extend(signature::bundles(&index));
            match next {
                Some(next) if bundles.len() < signature::SIGNATURES_MAX => path = next,
                _ => break,
            }
        }
        bundles.truncate(signature::SIGNATURES_MAX);
        Ok(Some(bundles))
    }

    /// A small document that may not be there.
    async fn document(&mut self, path: &str, accept: &str) -> Result<Option<Vec<u8>>, PullError> {
        match self.bytes(path, accept, MANIFEST_BYTES_MAX).await {
            Err(PullError::NotFound { .. } | PullError::NotFoundThere { .. }) => Ok(None),
            bytes => bytes.map(Some),
        }
    }

    /// Has the program in the store, and the image's other files.
    async fn parts(&mut self, manifest: &Manifest) -> Result<Parts, PullError> {
        let not_wasm = |found| PullError::NotWasm { name: self.name.to_owned(), found };
        match manifest.content().map_err(not_wasm)? {
            Content::Bare(layer) if manifest.has_image_config() => {
                let (_, defaults) = self.configuration::<ImageConfig>(&manifest.config).await?.start();
                Ok(Parts { defaults, ..self.bare(layer).await? })
            }
            Content::Bare(layer) => self.bare(layer).await,
            Content::Spin { programs, application, files } => self.application(&programs, application, files).await,
            Content::Files(layers) => self.unpacked(&manifest.config, &layers).await,
        }
    }

    /// Has a program in the store that is a layer.
    async fn bare(&mut self, layer: Descriptor) -> Result<Parts, PullError> {
        self.check(&layer)?;
        if self.store.lacks(&layer.digest).await? {
            let download = self.download(&layer).await?;
            self.store.keep(&layer.digest, download).await?;
        }
        Ok(Parts::bare(layer.digest, layer.size))
    }

    fn check(&self, layer: &Descriptor) -> Result<(), PullError> {
        self.check_digest(&layer.digest)?;
        if layer.size > IMAGE_BYTES_MAX {
            return Err(PullError::TooLarge { name: self.name.to_owned(), size: layer.size });
        }
        Ok(())
    }

    fn check_digest(&self, digest: &str) -> Result<(), PullError> {
        if is_digest(digest) {
            Ok(())
        } else {
            Err(self.corrupt(format!("it refers to the invalid digest `{digest}`")))
        }
    }

    fn corrupt(&self, detail: impl Into<String>) -> PullError {
        PullError::Corrupt { name: self.name.to_owned(), detail: detail.into() }
    }

    fn unreachable(&self, detail: String) -> PullError {
        PullError::Unreachable { name: self.name.to_owned(), detail }
    }

    /// A small document.
    async fn bytes(&mut self, path: &str, accept: &str, max: usize) -> Result<Vec<u8>, PullError> {
        let answer = self.open(&Resource::new(path, accept)).await?;
        self.read(answer.into_body(), max).await
    }

    async fn read(&self, body: Incoming, max: usize) -> Result<Vec<u8>, PullError> {
        let body = timeout(DOCUMENT_MAX, Limited::new(body, max).collect()).await;
        let body = body.map_err(|_| self.unreachable("reading the response timed out".to_owned()))?;
        let body =
            body.map_err(|err| self.unreachable(format!("the response was interrupted or is too long: {err}")))?;
        Ok(body.to_bytes().to_vec())
    }

    fn download_key(&self, layer: &Descriptor) -> String {
        format!("{} {} {}", self.name, layer.digest, layer.size)
    }

    /// Downloads the missing part of a layer, and verifies all of it.
    async fn download(&mut self, layer: &Descriptor) -> Result<Download, PullError> {
        let downloads = self.store.downloads();
        let mut may_start_over = true;
        loop {
            let mut download =
                downloads.open(&self.download_key(layer), layer.size).await.map_err(io_at(&downloads.0))?;
            let is_resumed = download.size() > 0;
            if download.size() < layer.size {
                self.receive(layer, &mut download).await?;
            }
            let size = download.size();
            let digest = download.digest().await.map_err(io_at(download.path()))?;
            if size == layer.size && digest == layer.digest {
                return Ok(download);
            }
            download.discard();
            if !is_resumed || !std::mem::take(&mut may_start_over) {
                let promised = &layer.digest;
                let bytes = layer.size;
                let got =
                    if size > bytes { "more".to_owned() } else { format!("{size} bytes with the digest `{digest}`") };
                return Err(self.corrupt(format!("its layer `{promised}` should be {bytes} bytes, but got {got}")));
            }
            tracing::warn!(path = %download.path().display(), "a resumed download is damaged; starting over");
        }
    }

    async fn receive(&mut self, layer: &Descriptor, download: &mut Download) -> Result<(), PullError> {
        let blob = format!("blobs/{}", layer.digest);
        let compress = matches!(self.from, Source::Cluster(_)) && !layer.is_compressed();
        let mut interruption: Option<String> = None;
        loop {
            let wanted = Resource { offset: download.size(), compress, ..Resource::new(&blob, "*/*") };
            let why = match self.open(&wanted).await {
                Ok(answer) => {
                    // Another registry may give a compressed layer the same header.
                    let received = match compress {
                        true => download.receive(compressed::decode(answer).map_err(io_at(download.path()))?).await,
                        false => download.receive(answer).await,
                    };
                    match received.map_err(io_at(download.path()))? {
                        Some(why) if download.size() < layer.size => interruption.insert(why).clone(),
                        _ => return Ok(()),
                    }
                }
                Err(error) => match (&interruption, &error) {
                    (Some(why), PullError::Unreachable { detail, .. }) => {
                        format!("{why}, and resuming failed: {detail}")
                    }
                    _ => return Err(error),
                },
            };
            if !download.pause().await {
                return Err(self.unreachable(format!("a layer download {why}")));
            }
            tracing::debug!(why, blob, "resuming a layer download");
        }
    }

    /// An answer that holds what was asked for.
    async fn open(&mut self, wanted: &Resource<'_>) -> Result<Response<Incoming>, PullError> {
        let answer = self.ask(wanted).await?;
        match answer.status() {
            StatusCode::OK => Ok(answer),
            StatusCode::PARTIAL_CONTENT if wanted.offset > 0 => Ok(answer),
            _ => Err(self.refusal(wanted.path, answer).await),
        }
    }

    /// The answer for what lies under a path of the repository.
    async fn ask(&mut self, wanted: &Resource<'_>) -> Result<Response<Incoming>, PullError> {
        match &mut self.from {
            Source::Remote(remote) => remote.ask(wanted).await,
            Source::Cluster(client) => {
                let query = match (wanted.offset, wanted.compress) {
                    (0, false) => String::new(),
                    (offset, false) => format!("?offset={offset}"),
                    (offset, true) => format!("?offset={offset}&encoding={}", compressed::ENCODING),
                };
                let path = format!("/v2/{}/{}{query}", self.repository, wanted.path);
                let answer = client.stream(Method::GET, &path, wanted.accept, None).await;
                answer.map_err(|error: ClientError| self.unreachable(chain(&error)))
            }
        }
    }

    /// What an answer means that does not hold what was asked for.
    async fn refusal(&self, path: &str, answer: Response<Incoming>) -> PullError {
        let status = answer.status();
        let later = answer.headers().get(header::RETRY_AFTER).and_then(|value| value.to_str().ok());
        let later = later.map(|later| format!(" (`Retry-After: {later}`)")).unwrap_or_default();
        let body = timeout(DOCUMENT_MAX, Limited::new(answer.into_body(), MANIFEST_BYTES_MAX).collect()).await;
        let body = body.ok().and_then(Result::ok).map(|body| body.to_bytes()).unwrap_or_default();
        let name = self.name.to_owned();
        match (status, &self.from) {
            // Its manifest is there: neither its name nor a secret is to blame.
            (StatusCode::NOT_FOUND, _) if path.starts_with("blobs/") => {
                self.corrupt(format!("the registry does not have its `{path}`"))
            }
            (StatusCode::NOT_FOUND, Source::Cluster(_)) => PullError::NotFound { name },
            (StatusCode::NOT_FOUND, Source::Remote(remote)) => {
                PullError::NotFoundThere { name, registry: remote.authority().to_owned() }
            }
            (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => {
                PullError::Unauthorized { name, detail: body_excerpt(&body) }
            }
            (status, _) => self.unreachable(format!("the registry returned {status}{later}: {}", body_excerpt(&body))),
        }
    }
}

/// The path of the next page of a list, if the header `Link` names one below the same repository.
fn next_page(headers: &HeaderMap, path: &str) -> Option<String> {
    let links = headers.get_all(header::LINK).iter().filter_map(|value| value.to_str().ok());
    let next = links
        .flat_map(|value| value.split(','))
        .find(|link| link.contains("rel=\"next\"") || link.contains("rel=next"))?;
    let target = next.split_once('<')?.1.split_once('>')?.0;
    let own = path.split('?').next()?;
    target.find(own).map(|at| target[at..].to_owned())
}

/// Parses a registry's document on a blocking thread, because the largest one takes longer than a task may.
async fn parse<T: serde::de::DeserializeOwned + Send + 'static>(bytes: &[u8]) -> serde_json::Result<T> {
    let bytes = bytes.to_vec();
    tokio::task::spawn_blocking(move || serde_json::from_slice(&bytes)).await.map_err(serde::de::Error::custom)?
}

/// Pages of referrers that are read: a registry gives at least some dozen on each.
const REFERRERS_PAGES_MAX: usize = 8;
/// The header with the digest of a manifest.
const CONTENT_DIGEST: &str = "docker-content-digest";
/// How many indices may lead to a manifest, each named by the one before.
const INDICES_MAX: usize = 4;

/// What lies under a manifest's address.
#[derive(Deserialize)]
#[serde(untagged)]
pub(crate) enum Document {
    Index(Index),
    Manifest(Manifest),
}

/// An error and what caused it, on one line.
pub(crate) fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text.push_str(&format!(": {error}"));
        cause = error.source();
    }
    text
}
