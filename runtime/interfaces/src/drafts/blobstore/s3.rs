//! Blob containers in an S3-compatible store, reached over the Pod's network.
//!
//! An object's name is its key below the container's prefix. Its content passes through an unnamed file on the node, so
//! a guest reads one whole version and gets every failure from the call that it made.
//!
//! A name that cannot be a key is hashed as on a volume, with a second object that holds the name.

use std::fs::File;
use std::io::{self, Read, Write};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dhow_host::{Charge, Guest, MemoryAccount, Outgoing, Purpose};
use dhow_s3::{Bucket, Sender, Sent};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::body::OBJECT_BYTES_MAX;
use super::container::{ContainerMetadata, Error, ObjectMetadata, Part, Result};
use crate::stores::external::Setting;
use crate::stores::names::{self, NAME_BYTES_MAX, NAME_SUFFIX, encode, hashed, name_file};
use crate::stores::{Stores, blocking};

/// Maximum concurrent operations of a container. Each holds one part of 8 MiB or one listing. Further ones wait.
const OPERATIONS_MAX: usize = 16;
/// The time limit for a request and its response, enough for one part at 140 kB/s.
const REQUEST_MAX: Duration = Duration::from_secs(60);
/// Maximum objects that a guest can list. Listing a larger container fails.
const NAMES_MAX: usize = 100_000;
/// Objects that `clear` lists at a time.
const CLEARED_MAX: usize = 1000;
/// Concurrent requests of an operation on several objects.
const REQUESTS_MAX: usize = 8;
/// The size of a read from the file that is uploaded.
const READ_BYTES: u64 = 256 << 10;
/// The folder with an empty object for each created container. No encoded name starts with a dot.
const MARKERS: &str = ".containers";

/// The S3 requests of one container.
pub(super) struct Network {
    outgoing: Outgoing,
    memory: Arc<MemoryAccount>,
    operations: Semaphore,
}

pub(super) struct S3Container {
    pub(super) name: String,
    objects: Bucket,
    /// The bucket and key of the object that records its creation. `None` if it has its own URL, and so always exists.
    marker: Option<(Bucket, String)>,
    network: Arc<Network>,
    stores: Arc<Stores>,
}

impl From<dhow_s3::Error> for Error {
    fn from(error: dhow_s3::Error) -> Self {
        Self::Io(io::Error::other(error))
    }
}

impl S3Container {
    pub(super) fn new(
        setting: &Setting<'_>,
        name: &str,
        variables: &[(String, String)],
        network: Arc<Network>,
        stores: Arc<Stores>,
    ) -> Result<Self> {
        let env = |name: &str| {
            let (_, value) = variables.iter().find(|(known, _)| known == name)?;
            Some(value.trim().to_owned()).filter(|value| !value.is_empty())
        };
        let bucket = Bucket::with_sender(setting.url, env, network.clone())
            .map_err(|why| io::Error::other(format!("`{}` cannot be used: {why}", setting.variable)))?;
        let (objects, marker) = if setting.is_dedicated {
            (bucket, None)
        } else {
            let folder = encode(name)?;
            (bucket.folder(&folder)?, Some((bucket, format!("{MARKERS}/{folder}"))))
        };
        Ok(Self { name: name.to_owned(), objects, marker, network, stores })
    }

    pub(super) fn url(&self, name: &str) -> String {
        format!("{}/{}", self.objects.url(), self.key(name))
    }

    /// A prefix that other tools have filled is a container too.
    pub(super) async fn exists(&self) -> Result<bool> {
        let Some((bucket, key)) = &self.marker else { return Ok(true) };
        let _turn = self.turn().await;
        Ok(bucket.head(key).await?.is_some() || !self.objects.list("", 1).await?.is_empty())
    }

    pub(super) async fn create(&self) -> Result<()> {
        match &self.marker {
            Some((bucket, key)) if !self.exists().await? => {
                let _turn = self.turn().await;
                Ok(bucket.upload(key, stream::empty()).await.map(drop)?)
            }
            _ => Err(Error::ContainerExists(self.name.clone())),
        }
    }

    pub(super) async fn delete(&self) -> Result<()> {
        let kept = || format!("container `{}` has its own URL and cannot be deleted by the program", self.name);
        let (bucket, key) = self.marker.as_ref().ok_or_else(|| io::Error::other(kept()))?;
        self.clear().await?;
        let _turn = self.turn().await;
        Ok(bucket.delete(key).await?)
    }

    pub(super) async fn metadata(&self) -> Result<ContainerMetadata> {
        let _turn = self.turn().await;
        let marker = match &self.marker {
            Some((bucket, key)) => bucket.head(key).await?,
            None => None,
        };
        Ok(ContainerMetadata { name: self.name.clone(), created_at: marker.map_or(0, |marker| marker.modified_s) })
    }

    pub(super) async fn names(&self) -> Result<Vec<String>> {
        let _turn = self.turn().await;
        let keys = self.objects.list("", NAMES_MAX + 1).await?;
        if keys.len() > NAMES_MAX {
            let why = format!("container `{}` has more than {NAMES_MAX} objects, and cannot be listed", self.name);
            return Err(io::Error::other(why).into());
        }
        let values = keys.into_iter().filter(|key| !holds_name(key));
        let (digests, mut names): (Vec<_>, Vec<_>) = values.partition(|key| name_file(key).is_some());
        let read = |key: String| async move { self.read_name(&key).await.map(|content| (key, content)) };
        let mut contents = stream::iter(digests).map(read).buffered(REQUESTS_MAX);
        let mut hashed_bytes = 0;
        while let Some((key, content)) = contents.try_next().await? {
            names.extend(content.map(|content| names::listed(&key, content, &mut hashed_bytes)).transpose()?);
        }
        names.sort_unstable();
        Ok(names)
    }

    pub(super) async fn info(&self, name: String) -> Result<ObjectMetadata> {
        let _turn = self.turn().await;
        let Some(object) = self.objects.head(&self.key(&name)).await? else { return Err(self.no_such_object(name)) };
        Ok(ObjectMetadata { name, container: self.name.clone(), created_at: object.modified_s, size: object.size })
    }

    pub(super) async fn part(&self, name: String, range: Range<u64>) -> Result<Part> {
        let _turn = self.turn().await;
        let Some(mut download) = self.objects.download(&self.key(&name), range).await? else {
            return Err(self.no_such_object(name));
        };
        let len = download.remaining();
        let stores = self.stores.clone();
        if len > OBJECT_BYTES_MAX {
            let why = format!("the range has {len} bytes; read at most {OBJECT_BYTES_MAX} at a time");
            return Err(io::Error::other(why).into());
        }
        let mut file = blocking(move || stores.anonymous_file()).await?;
        while let Some(piece) = download.next().await? {
            file = blocking(move || file.write_all(&piece).map(|()| file)).await?;
        }
        Ok(Part { file, volume: None, begin: 0, len })
    }

    pub(super) async fn write(&self, name: &str, content: Option<Arc<File>>) -> Result<()> {
        let read = |file: Option<Arc<File>>| {
            blocking(move || {
                let Some(file) = file else { return Ok(None) };
                let mut piece = Vec::new();
                (&*file).take(READ_BYTES).read_to_end(&mut piece)?;
                let rest = (piece.len() as u64 == READ_BYTES).then_some(file);
                io::Result::Ok(Some((Bytes::from(piece), rest)))
            })
        };
        let _turn = self.turn().await;
        let key = names::check(name).map(|()| self.key(name))?;
        self.write_name(&key, name).await?;
        self.objects.upload(&key, stream::try_unfold(content, read)).await?;
        // S3 has no lock, so a concurrent deletion may have removed the name.
        self.write_name(&key, name).await
    }

    pub(super) async fn remove(&self, names: Vec<String>) -> Result<()> {
        let _turn = self.turn().await;
        let delete = |name: String| async move {
            let key = self.key(&name);
            self.objects.delete(&key).await?;
            let Some(name_key) = name_file(&key) else { return Ok(()) };
            self.objects.delete(&name_key).await?;
            // A concurrent write may have ended between the two requests.
            if self.objects.head(&key).await?.is_some() { self.write_name(&key, &name).await } else { Ok(()) }
        };
        stream::iter(names).map(Ok).try_for_each_concurrent(REQUESTS_MAX, delete).await
    }

    pub(super) async fn clear(&self) -> Result<()> {
        let mut previous_last = None;
        loop {
            let _turn = self.turn().await;
            let keys = self.objects.list("", CLEARED_MAX).await?;
            let last = keys.get(CLEARED_MAX - 1).cloned();
            if last.is_some() && last == previous_last {
                return Err(io::Error::other("the store still lists objects that were deleted").into());
            }
            let delete = |key: String| async move { self.objects.delete(&key).await };
            stream::iter(keys).map(Ok).try_for_each_concurrent(REQUESTS_MAX, delete).await?;
            if last.is_none() {
                return Ok(());
            }
            previous_last = last;
        }
    }

    /// Returns the key of an object. A name that looks like a hashed key is hashed too, so that it reaches no other object.
    fn key(&self, name: &str) -> String {
        let is_plain = self.objects.full_key(name).is_ok() && name_file(name).is_none() && !holds_name(name);
        if is_plain { name.to_owned() } else { hashed(name) }
    }

    /// Stores the name of a key, if the key is hashed.
    async fn write_name(&self, key: &str, name: &str) -> Result<()> {
        let Some(name_key) = name_file(key) else { return Ok(()) };
        Ok(self.objects.upload(&name_key, stream::iter([Ok(Bytes::from(name.to_owned()))])).await.map(drop)?)
    }

    /// Reads the name of a hashed key, unless the object was deleted meanwhile.
    async fn read_name(&self, key: &str) -> Result<Option<Vec<u8>>> {
        let name_key = format!("{key}{NAME_SUFFIX}");
        let mut name = Vec::new();
        let Some(mut download) = self.objects.download(&name_key, 0..NAME_BYTES_MAX as u64).await? else {
            return Ok(None);
        };
        while let Some(piece) = download.next().await? {
            name.extend_from_slice(&piece);
        }
        Ok(Some(name))
    }

    async fn turn(&self) -> SemaphorePermit<'_> {
        self.network.operations.acquire().await.expect("the semaphore is never closed")
    }

    fn no_such_object(&self, object: String) -> Error {
        Error::NoSuchObject { container: self.name.clone(), object }
    }
}

/// Returns whether a key is that of the name of a hashed key.
fn holds_name(key: &str) -> bool {
    key.strip_suffix(NAME_SUFFIX).and_then(name_file).is_some()
}

impl Network {
    #[expect(clippy::disallowed_methods, reason = "one for each container")]
    pub(super) fn of(guest: &Guest) -> Arc<Self> {
        guest.services.state.get_or_init(|| Self {
            outgoing: guest.outgoing.without_trace(),
            memory: guest.services.memory.clone(),
            operations: Semaphore::new(OPERATIONS_MAX),
        })
    }

    async fn exchange(&self, mut request: Request<Bytes>, bytes_max: usize) -> io::Result<Response<Bytes>> {
        let mut sent = self.memory.charge(Purpose::Calls);
        let mut received = Received(Vec::new(), sent.another());
        reserve(&mut sent, request.body().len())?;
        let host = request.uri().authority().and_then(|host| host.as_str().parse().ok());
        request.headers_mut().extend(host.map(|host| (http::header::HOST, host)));
        let request = request.map(|body| Full::new(body).map_err(|never| match never {}).boxed_unsync());
        let failed = |error: wasmtime_wasi_http::Error| io::Error::other(format!("the request failed: {error}"));
        let (head, mut body) = self.outgoing.send_configured(request).await.map_err(failed)?.into_parts();
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame.map_err(failed)?.into_data() else { continue };
            let length = received.0.len() + data.len();
            if length > bytes_max {
                return Err(io::Error::other(format!("the response exceeds {bytes_max} bytes")));
            }
            reserve(&mut received.1, length)?;
            received.0.extend_from_slice(&data);
        }
        Ok(Response::from_parts(head, Bytes::from_owner(received)))
    }
}

impl Sender for Network {
    fn send(&self, request: Request<Bytes>, bytes_max: usize) -> Sent<'_> {
        Box::pin(async move {
            let answered = tokio::time::timeout(REQUEST_MAX, self.exchange(request, bytes_max)).await;
            let late = |_| format!("no complete response within {} s", REQUEST_MAX.as_secs());
            answered.map_err(late)?.map_err(|error| error.to_string())
        })
    }

    /// On a file thread, at the container's cost, so that no guest waits and the container can be stopped meanwhile.
    fn compute(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'_, ()> {
        Box::pin(blocking(work))
    }
}

/// A response's body, which counts as memory in use until it is dropped.
struct Received(Vec<u8>, Charge);

impl AsRef<[u8]> for Received {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

fn reserve(charge: &mut Charge, bytes: usize) -> io::Result<()> {
    let full = || io::Error::other("the transfers in progress exceed the container's memory limit");
    charge.resize(bytes).then_some(()).ok_or_else(full)
}
