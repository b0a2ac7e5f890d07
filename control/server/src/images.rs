//! Replicates the cluster's registry. The list of images is part of the state; their contents are on each member's
//! disk.
//!
//! The member that accepts a push records it. The others see the record through a watch and fetch what they lack, or
//! fetch it on demand when a client requests it first. So every member serves every image, and losing a member loses no
//! image that the others had time to fetch.

mod cache;
pub(crate) mod compiled;
mod compression;
mod list;
mod owner;
pub(crate) mod presence;
mod sweep;
mod unused;
mod uses;

pub(crate) use dhow_api::images::RECORDS as IMAGES;
pub(crate) use list::{list, orphaned};
pub(crate) use owner::space_of;
pub(crate) use sweep::run as sweep;
pub(crate) use unused::remove_unused;

use crate::membership::Membership;
use crate::membership::members::client_of;
use crate::protocol::body::RequestBody;
use crate::protocol::response::{self, ApiResponse, Style};
use crate::store::Store;
use bytes::Bytes;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_client::Client;
use dhow_gate::{Query, User};
use dhow_registry::{Archive, BrokenImage, OCI_SUBJECT, Registry, RegistryBody};
use dhow_state::{Expect, Key, Op, Txn};
use dhow_store::{Filter, From, WatchItem};
use dhow_types::{Backoff, Chain, ColdSort};
use http::header::{CONTENT_TYPE, HeaderName, HeaderValue, WWW_AUTHENTICATE};
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Empty, Full};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tracing::{debug, warn};

const CONTENT_DIGEST: HeaderName = HeaderName::from_static("docker-content-digest");

/// Manifests of manifests are followed no deeper: an index of images is one deep.
const DEPTH_MAX: usize = 4;

/// The largest manifest that is fetched from another member: what the registry itself takes.
const MANIFEST_BYTES_MAX: usize = 4 << 20;

/// The rest before images that could not be fetched are tried again. It doubles each time.
const RETRY: Duration = Duration::from_secs(10);

/// The longest such rest, after which people are told as well: no control node has the image, and somebody must push it.
const RETRY_MAX: Duration = Duration::from_secs(600);

/// This member's copy of the cluster's registry.
pub(crate) struct Images {
    pub(crate) store: Arc<Store>,
    /// The members from which missing images are fetched.
    pub(crate) membership: Arc<Membership>,
    pub(crate) registry: Registry,
    pub(crate) compiled: compiled::Compiled,
}

/// What a name in a repository stands for: a tag, or a digest that was pushed as such.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Record {
    repository: String,
    reference: String,
    digest: String,
    /// The digest of the manifest that this one refers to, as a signature does; otherwise empty.
    subject: String,
    /// The UID of the namespace that owned the repository at the push; otherwise empty.
    owner: String,
}

impl Record {
    fn key_of(repository: &str, reference: &str) -> Key {
        Key::new(IMAGES, "", dhow_api::images::record_name(repository, reference))
    }

    fn read(tree: &Tree) -> Record {
        let text = |field: &str| meta::text(tree, &format!("spec.{field}")).to_owned();
        Record {
            repository: text("repository"),
            reference: text("reference"),
            digest: text("digest"),
            subject: text("subject"),
            owner: text("namespaceUID"),
        }
    }

    /// Checks that the repository is one of `NAMESPACE/…`. `None` stands for all repositories.
    fn is_in(&self, namespace: Option<&str>) -> bool {
        namespace.is_none() || self.repository.split_once('/').map(|(first, _)| first) == namespace
    }

    fn put(&self) -> Op {
        let key = Record::key_of(&self.repository, &self.reference);
        let mut value = json!({
            "metadata": {"name": &*key.name},
            "spec": {"repository": self.repository, "reference": self.reference, "digest": self.digest},
        });
        for (field, text) in [("subject", &self.subject), ("namespaceUID", &self.owner)] {
            if !text.is_empty() {
                value["spec"][field] = text.as_str().into();
            }
        }
        Op::Put { key, value: value.to_string().into(), expect: Expect::Any, expires: None }
    }
}

/// What a path under `/v2/` is about, as far as members have to know.
#[derive(Debug, PartialEq, Eq)]
enum What<'a> {
    Manifest { repository: &'a str, reference: &'a str },
    Blob { repository: &'a str, digest: &'a str },
    Referrers { repository: &'a str, subject: &'a str },
    Other,
}

fn what(path: &str) -> What<'_> {
    let Some(rest) = path.strip_prefix("/v2/") else { return What::Other };
    let Some((before, last)) = rest.trim_end_matches('/').rsplit_once('/') else { return What::Other };
    match before.rsplit_once('/') {
        Some((repository, "manifests")) => What::Manifest { repository, reference: last },
        Some((repository, "blobs")) if last != "uploads" => What::Blob { repository, digest: last },
        Some((repository, "referrers")) => What::Referrers { repository, subject: last },
        _ => What::Other,
    }
}

/// Returns whether a path belongs to the registry.
pub(crate) fn is_registry_path(path: &str) -> bool {
    path == "/v2" || path.starts_with("/v2/")
}

/// Formats an error for both kinds of clients: a `Status` that also has the `errors` of the distribution specification.
pub(crate) fn refusal(error: &ApiError) -> ApiResponse {
    let (code, message) = match error.code {
        401 => ("UNAUTHORIZED", "log in with any user name and a valid token of the cluster as the password"),
        403 => ("DENIED", error.message.as_str()),
        429 => ("TOOMANYREQUESTS", error.message.as_str()),
        _ => ("UNKNOWN", error.message.as_str()),
    };
    let mut status = error.to_tree();
    status["errors"] = json!([{"code": code, "message": message}]);
    let mut answer = response::status(error, &status, Style::PLAIN);
    if error.code == 401 {
        answer.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"dhow\""));
    }
    answer
}

/// Answers a request for the registry.
pub(crate) async fn handle(
    images: &Images,
    user: &User,
    mut request: Request<RequestBody>,
) -> Result<ApiResponse, ApiError> {
    let path = request.uri().path().to_owned();
    let method = request.method().clone();
    let is_read = matches!(method, Method::GET | Method::HEAD);
    if !is_read && method != Method::DELETE {
        request.extensions_mut().insert(owner::of_push(&path, user, &images.store.view())?);
    }
    match what(&path) {
        What::Manifest { repository, reference } if is_read => {
            let digest = resolve(images, repository, reference).await;
            let path = format!("/v2/{repository}/manifests/{digest}");
            read(images, user, &method, &path, || fetch_manifest(images, repository, &digest)).await
        }
        What::Blob { repository, digest } if is_read => {
            let path = request.uri().path_and_query().map(ToString::to_string).unwrap_or_default();
            let answer = read(images, user, &method, &path, || fetch_blob(images, repository, digest)).await?;
            if method != Method::GET {
                return Ok(answer);
            }
            let query = Query::parse(request.uri().query().unwrap_or_default());
            Ok(compression::encode(&images.compiled.cache, (user, &query), digest, answer).await)
        }
        What::Referrers { repository, subject } if is_read => {
            fetch_referrers(images, repository, subject).await;
            Ok(pass(images.registry.handle(request).await))
        }
        What::Manifest { repository, reference } if method == Method::PUT => {
            let answer = images.registry.handle(request).await;
            if answer.status().is_success() {
                let headers = answer.headers();
                let header = |name| headers.get(name).and_then(|value| value.to_str().ok());
                let record = Record {
                    repository: repository.to_owned(),
                    reference: reference.to_owned(),
                    digest: header(CONTENT_DIGEST).unwrap_or(reference).to_owned(),
                    subject: header(OCI_SUBJECT).unwrap_or_default().to_owned(),
                    owner: owner::uid_of(repository, &images.store.view()).unwrap_or_default(),
                };
                images.store.write_raw(Txn::one(record.put())).await?;
            }
            Ok(pass(answer))
        }
        What::Manifest { repository, reference } if method == Method::DELETE => {
            let warning = uses::warning(images, user, repository, reference).await?;
            let ops = forget(images, repository, reference);
            let is_known = !ops.is_empty();
            if is_known {
                images.store.write_raw(Txn { ops }).await?;
            }
            let mut answer = pass(images.registry.handle(request).await);
            if is_known && answer.status() == StatusCode::NOT_FOUND {
                // It had not come to this member's disk yet, and now it never will.
                answer = response::new(202, "text/plain", response::empty());
            }
            if answer.status().is_success() {
                response::warn(&mut answer, warning.as_slice());
            }
            Ok(answer)
        }
        _ => Ok(pass(images.registry.handle(request).await)),
    }
}

fn pass(answer: Response<RegistryBody>) -> ApiResponse {
    answer.map(|body| body.map_err(Into::into).boxed_unsync())
}

/// How long a tag waits for what the other members know. Without them it is what this one knows: an image that is here
/// is of use to a node even while nobody leads.
const TAG_WAIT: Duration = Duration::from_secs(1);

/// The digest that a tag names now, by the state; a tag of a time before there were records stays a tag.
async fn resolve(images: &Images, repository: &str, reference: &str) -> String {
    if reference.contains(':') {
        return reference.to_owned();
    }
    if !matches!(tokio::time::timeout(TAG_WAIT, images.store.replica.barrier()).await, Ok(Ok(_))) {
        debug!(repository, reference, "resolving a tag from local state, which may be stale");
    }
    let found = images.store.replica.state().get(&Record::key_of(repository, reference)).cloned();
    found.map_or_else(|| reference.to_owned(), |object| Record::read(&object.tree()).digest)
}

/// Fetches the referrers of a manifest that other members have accepted, so that every member lists them at once.
async fn fetch_referrers(images: &Images, repository: &str, subject: &str) {
    if !matches!(tokio::time::timeout(TAG_WAIT, images.store.replica.barrier()).await, Ok(Ok(_))) {
        debug!(repository, subject, "listing referrers from local state, which may be stale");
    }
    let objects: Vec<_> = images.store.replica.state().list(IMAGES, None).cloned().collect();
    let registry = images.registry.clone();
    let name = repository.to_owned();
    let subject = subject.to_owned();
    let missing = dhow_tasks::spawn_blocking(move || {
        let named = objects
            .iter()
            .filter(|object| std::str::from_utf8(object.json()).is_ok_and(|json| json.contains(&subject)));
        let records = named.map(|object| Record::read(&object.tree()));
        let digests = records.filter(|one| one.repository == name && one.subject == subject).map(|one| one.digest);
        digests.filter(|digest| !registry.has_manifest(&name, digest)).collect::<BTreeSet<_>>()
    });
    for digest in missing.await.unwrap_or_default() {
        fetch_manifest(images, repository, &digest).await;
    }
}

/// Reads from this member's disk, after a fetch if it is not there.
async fn read<F: Future<Output = bool>>(
    images: &Images,
    user: &User,
    method: &Method,
    path: &str,
    fetch: impl FnOnce() -> F,
) -> Result<ApiResponse, ApiError> {
    let answer = local(images, method.clone(), path).await;
    // A member that asks is one that fetches: it asks the others itself.
    if answer.status() != StatusCode::NOT_FOUND || user.member().is_some() || !fetch().await {
        return Ok(pass(answer));
    }
    Ok(pass(local(images, method.clone(), path).await))
}

async fn local(images: &Images, method: Method, path: &str) -> Response<RegistryBody> {
    let mut request = Request::new(Empty::<Bytes>::new());
    *request.method_mut() = method;
    match path.parse() {
        Ok(uri) => *request.uri_mut() = uri,
        Err(error) => debug!(path, %error, "invalid registry path"),
    }
    images.registry.handle(request).await
}

/// What has to go from the state with a manifest: the tag, or all that names the digest.
fn forget(images: &Images, repository: &str, reference: &str) -> Vec<Op> {
    let state = images.store.replica.state();
    let gone = state.list(IMAGES, None).filter(|object| {
        let record = Record::read(&object.tree());
        record.repository == repository && (record.reference == reference || record.digest == reference)
    });
    gone.map(|object| Op::Delete { key: object.key.clone(), expect: Expect::Present, last: None }).collect()
}

/// The other members that hold images, those that can be reached first.
fn others(images: &Images) -> Vec<Client> {
    let mut others = images.membership.known_members();
    others.retain(|member| member.id != images.membership.member.id && !member.witness);
    others.cold_sort_by_key(|member| !images.membership.links.is_linked(member.id));
    others.iter().filter_map(|member| client_of(&images.membership, member).ok()).collect()
}

/// Fetches a manifest with all that it refers to; whether it is here now.
async fn fetch_manifest(images: &Images, repository: &str, digest: &str) -> bool {
    for client in others(images) {
        match copy_manifest(images, &client, repository, digest, digest, DEPTH_MAX).await {
            Ok(()) => return true,
            Err(why) => debug!(repository, digest, server = client.server(), why, "fetching an image failed"),
        }
    }
    false
}

async fn fetch_blob(images: &Images, repository: &str, digest: &str) -> bool {
    for client in others(images) {
        match copy_blob(images, &client, repository, digest).await {
            Ok(()) => return true,
            Err(why) => debug!(repository, digest, server = client.server(), why, "fetching a blob failed"),
        }
    }
    false
}

/// Copies a manifest and its blobs from another member, and keeps it under `reference`.
async fn copy_manifest(
    images: &Images,
    client: &Client,
    repository: &str,
    digest: &str,
    reference: &str,
    depth: usize,
) -> Result<(), String> {
    let path = format!("/v2/{repository}/manifests/{digest}");
    let answer = client.request(Method::GET, &path, "*/*", None).await.map_err(|error| Chain(&error).to_string())?;
    if !answer.status.is_success() {
        return Err(format!("the member responded with {}", answer.status));
    }
    if answer.body.len() > MANIFEST_BYTES_MAX {
        return Err(format!("a manifest of {} bytes is too large", answer.body.len()));
    }
    let tree: Tree = serde_json::from_slice(&answer.body).map_err(|error| error.to_string())?;
    for part in std::iter::once(&tree["config"]).chain(meta::list(&tree, "layers")) {
        if let Some(blob) = part["digest"].as_str()
            && !is_here(images, &format!("/v2/{repository}/blobs/{blob}")).await
        {
            copy_blob(images, client, repository, blob).await?;
        }
    }
    for part in meta::list(&tree, "manifests") {
        let Some(inner) = part["digest"].as_str() else { continue };
        if depth > 0 && !is_here(images, &format!("/v2/{repository}/manifests/{inner}")).await {
            Box::pin(copy_manifest(images, client, repository, inner, inner, depth - 1)).await?;
        }
    }
    let media_type = answer.headers.get(CONTENT_TYPE).cloned();
    put_manifest(images, repository, reference, media_type, answer.body).await
}

async fn put_manifest(
    images: &Images,
    repository: &str,
    reference: &str,
    media_type: Option<http::HeaderValue>,
    bytes: Bytes,
) -> Result<(), String> {
    let mut request = Request::put(format!("/v2/{repository}/manifests/{reference}"));
    if let Some(media_type) = media_type {
        request = request.header(CONTENT_TYPE, media_type);
    }
    let request = request.body(Full::new(bytes)).map_err(|error| error.to_string())?;
    done(images.registry.handle(request).await).await
}

async fn copy_blob(images: &Images, client: &Client, repository: &str, digest: &str) -> Result<(), String> {
    let path = format!("/v2/{repository}/blobs/{digest}");
    let answer = client.stream(Method::GET, &path, "*/*", None).await.map_err(|error| Chain(&error).to_string())?;
    if !answer.status().is_success() {
        return Err(format!("the member responded with {}", answer.status()));
    }
    let upload = Request::post(format!("/v2/{repository}/blobs/uploads/?digest={digest}"));
    let upload = upload.body(answer.into_body()).map_err(|error| error.to_string())?;
    done(images.registry.handle(upload).await).await
}

async fn done(answer: Response<RegistryBody>) -> Result<(), String> {
    if answer.status().is_success() {
        return Ok(());
    }
    let status = answer.status();
    let text = answer.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    Err(format!("the registry responded with {status}: {}", String::from_utf8_lossy(&text)))
}

async fn is_here(images: &Images, path: &str) -> bool {
    local(images, Method::HEAD, path).await.status().is_success()
}

/// Keeps this member's disk in step with the records, until told to stop.
pub(crate) async fn follow(images: Arc<Images>) {
    let stop = images.store.background_stop.clone();
    stop.or(async {
        loop {
            follow_until_lagged(&images).await;
            tokio::time::sleep(RETRY).await;
        }
    })
    .await;
}

async fn follow_until_lagged(images: &Images) {
    let Ok(mut watch) = images.store.replica.watch(Filter::new(IMAGES, None), From::Now) else { return };
    // What could not be done yet: the record, or `None` for one that is gone.
    let mut todo: BTreeMap<Key, (Record, bool)> = BTreeMap::new();
    let present: Vec<_> = images.store.replica.state().list(IMAGES, None).cloned().collect();
    todo.extend(present.iter().map(|object| (object.key.clone(), (Record::read(&object.tree()), true))));
    let mut backoff = Backoff::new(RETRY, RETRY_MAX);
    let mut rest = backoff.next_delay();
    let mut told = BTreeSet::new();
    let mut pushed = BTreeSet::new();
    loop {
        for (key, (record, wanted)) in std::mem::take(&mut todo) {
            if let Err(why) = bring_in_step(images, &record, wanted).await {
                debug!(
                    repository = record.repository,
                    reference = record.reference,
                    why,
                    "replicating an image failed; retrying"
                );
                todo.insert(key, (record, wanted));
            } else if pushed.remove(&key) && wanted {
                images.compiled.note_push(record);
            }
        }
        let item = tokio::select! {
            item = watch.next() => item,
            () = tokio::time::sleep(rest), if !todo.is_empty() => {
                rest = backoff.next_delay();
                if rest == RETRY_MAX || others(images).is_empty() {
                    tell_missing(&todo, &mut told);
                }
                continue;
            }
        };
        match item {
            Some(WatchItem::Changes(changes)) => {
                backoff.reset();
                rest = backoff.next_delay();
                for change in changes {
                    let record = Record::read(&change.last.tree());
                    // Pushing the same content again changes nothing else on this disk.
                    if change.new.is_some()
                        && let Err(error) = images.registry.renew_tag(&record.repository, &record.reference)
                    {
                        debug!(repository = record.repository, %error, "noting the time of a push failed");
                    }
                    pushed.insert(change.key.clone());
                    todo.insert(change.key.clone(), (record, change.new.is_some()));
                }
            }
            Some(WatchItem::Progress(_)) => {}
            Some(WatchItem::Lagged) | None => return warn!("the image watch ended; resynchronizing all images"),
        }
    }
}

/// Says once of each image that no control node has it.
fn tell_missing(todo: &BTreeMap<Key, (Record, bool)>, told: &mut BTreeSet<Key>) {
    for (key, (Record { repository, reference, .. }, _)) in todo.iter().filter(|(_, (_, wanted))| *wanted) {
        if told.insert(key.clone()) {
            warn!(image = format!("{repository}:{reference}"), "no control node has this image: push it again");
        }
    }
}

/// The files of all images, for a backup, and the names of images that no control node has. What this member lacks or
/// has damaged is fetched first.
pub(crate) async fn archive(images: &Images) -> Result<(Archive, Vec<String>), ApiError> {
    let mut missing = Vec::new();
    for record in list::tagged(images) {
        if let Err(why) = bring_in_step(images, &record, true).await {
            let name = format!("{}:{}", record.repository, record.reference);
            warn!(image = name, why, "an image is missing from a backup");
            missing.push(name);
        }
    }
    let mut archive = intact_files(images).await?;
    if !archive.broken.is_empty() {
        for BrokenImage { repository, reference } in std::mem::take(&mut archive.broken) {
            // Another member's tag may be out of date.
            let mut records = list::tagged(images).into_iter();
            let record = records.find(|record| record.repository == repository && record.reference == reference);
            let digest = record.map_or_else(|| reference.clone(), |record| record.digest);
            for client in others(images) {
                // It replaces each blob that fails its check.
                if copy_manifest(images, &client, &repository, &digest, &reference, DEPTH_MAX).await.is_ok() {
                    warn!(repository, reference, from = client.server(), "repaired a damaged image");
                    break;
                }
            }
        }
        archive = intact_files(images).await?;
    }
    for name in
        archive.broken.iter().map(ToString::to_string).filter(|name| !missing.contains(name)).collect::<Vec<_>>()
    {
        warn!(image = name, "an image is damaged, and missing from a backup: push it again");
        missing.push(name);
    }
    Ok((archive, missing))
}

async fn intact_files(images: &Images) -> Result<Archive, ApiError> {
    let registry = images.registry.clone();
    let objects = sweep::objects(images);
    let archive = dhow_tasks::spawn_blocking(move || registry.archive(&sweep::digests_in(&objects))).await;
    let archive = archive.map_err(|error| ApiError::internal(error.to_string()))?;
    archive.map_err(|error| ApiError::internal(format!("reading the registry's files: {error}")))
}

/// The digests that the objects of a state name.
pub(crate) fn digests_of(state: &dhow_state::State) -> std::collections::BTreeSet<String> {
    sweep::digests_in(&state.iter().filter(|object| &*object.key.resource != IMAGES).cloned().collect::<Vec<_>>())
}

/// The tags that a state knows and a registry lacks. `has_file` takes a path in the registry.
pub(crate) fn missing_in<'a>(
    has_file: impl Fn(&str) -> bool,
    records: impl IntoIterator<Item = &'a Tree>,
) -> Vec<String> {
    let records = records.into_iter().map(Record::read).filter(|record| record.reference != record.digest);
    let is_missing =
        |record: &Record| !has_file(&format!("repositories/{}/_tags/{}", record.repository, record.reference));
    let missing =
        records.filter(is_missing).map(|Record { repository, reference, .. }| format!("{repository}:{reference}"));
    let mut missing: Vec<String> = missing.collect();
    missing.cold_sort();
    missing
}

async fn bring_in_step(images: &Images, record: &Record, wanted: bool) -> Result<(), String> {
    let Record { repository, reference, digest, .. } = record;
    let path = format!("/v2/{repository}/manifests/{reference}");
    let here = local(images, Method::HEAD, &path).await;
    let found = here.headers().get(CONTENT_DIGEST).and_then(|value| value.to_str().ok()).map(str::to_owned);
    match (here.status().is_success(), wanted) {
        (true, true) if found.as_deref() == Some(digest) => Ok(()),
        (true, false) => done(local(images, Method::DELETE, &path).await).await,
        (false, false) => Ok(()),
        (_, true) => {
            let by_digest = local(images, Method::GET, &format!("/v2/{repository}/manifests/{digest}")).await;
            if by_digest.status().is_success() {
                // Only the tag is another one.
                let media_type = by_digest.headers().get(CONTENT_TYPE).cloned();
                let bytes = by_digest.into_body().collect().await.map_err(|error| error.to_string())?.to_bytes();
                return put_manifest(images, repository, reference, media_type, bytes).await;
            }
            let mut why = "no other member has it".to_owned();
            for client in others(images) {
                match copy_manifest(images, &client, repository, digest, reference, DEPTH_MAX).await {
                    Ok(()) => return Ok(()),
                    Err(error) => why = format!("{}: {error}", client.server()),
                }
            }
            Err(why)
        }
    }
}

/// Writes down the images of a data directory from before there were records.
pub(crate) async fn adopt(images: &Images) {
    let catalog = read_json(images, "/v2/_catalog").await;
    let mut ops = Vec::new();
    for repository in meta::list(&catalog, "repositories").iter().filter_map(Tree::as_str) {
        let tags = read_json(images, &format!("/v2/{repository}/tags/list")).await;
        for tag in meta::list(&tags, "tags").iter().filter_map(Tree::as_str) {
            let here = local(images, Method::HEAD, &format!("/v2/{repository}/manifests/{tag}")).await;
            let Some(digest) = here.headers().get(CONTENT_DIGEST).and_then(|value| value.to_str().ok()) else {
                continue;
            };
            let repository = repository.to_owned();
            let reference = tag.to_owned();
            let digest = digest.to_owned();
            ops.push(Record { repository, reference, digest, subject: String::new(), owner: String::new() }.put());
        }
    }
    if ops.is_empty() {
        return;
    }
    if let Err(error) = images.store.replica.write(Txn { ops }).await {
        images.store.health.duties.note_loss("publishing the local images to other control nodes", Chain(&error));
    }
}

async fn read_json(images: &Images, path: &str) -> Tree {
    let answer = local(images, Method::GET, path).await;
    let Ok(body) = answer.into_body().collect().await else { return Tree::Null };
    serde_json::from_slice(&body.to_bytes()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_name_manifests_and_blobs() {
        for (path, want) in [
            ("/v2/a/b/manifests/1.0", What::Manifest { repository: "a/b", reference: "1.0" }),
            ("/v2/a/blobs/sha256:00", What::Blob { repository: "a", digest: "sha256:00" }),
            ("/v2/a/referrers/sha256:00", What::Referrers { repository: "a", subject: "sha256:00" }),
            ("/v2/a/blobs/uploads/", What::Other),
            ("/v2/a/blobs/uploads/0123", What::Other),
            ("/v2/_catalog", What::Other),
            ("/v2/a/tags/list", What::Other),
            ("/v2", What::Other),
        ] {
            assert_eq!(what(path), want, "{path}");
        }
    }

    #[test]
    fn a_record_is_read_back() {
        let record = Record {
            repository: "a/b".to_owned(),
            owner: "uid".to_owned(),
            reference: "1.0".to_owned(),
            digest: "sha256:00".to_owned(),
            subject: "sha256:11".to_owned(),
        };
        let Op::Put { key, value, .. } = record.put() else { panic!("a put") };
        assert_eq!(key, Record::key_of("a/b", "1.0"));
        assert_eq!(Record::read(&serde_json::from_slice(&value).unwrap()), record);
        assert_ne!(Record::key_of("a/b", "1.0"), Record::key_of("a", "b/1.0"));
    }
}
