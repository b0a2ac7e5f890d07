//! Blob containers on volumes, and the types that the WASI and wasmCloud interfaces share.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use dhow_volume::Volume;
use wasmtime::component::{ComponentType, Lift, Lower};

use crate::stores::names::encode;
use crate::stores::{Dir, Locked, StoreLocation, Stores, change, modified_s};

/// The directory of the containers that are not volumes.
const CONTAINERS: &str = "containers";

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("container `{0}` does not exist")]
    NoSuchContainer(String),
    #[error("container `{0}` already exists")]
    ContainerExists(String),
    #[error("object `{object}` does not exist in `{container}`")]
    NoSuchObject { container: String, object: String },
    #[error("`{0}` is read-only")]
    ReadOnly(String),
    #[error("container `{0}` is a volume and cannot be deleted by the program")]
    IsVolume(String),
    #[error(transparent)]
    Io(#[from] io::Error),
}

pub(super) type Result<T> = std::result::Result<T, Error>;

#[derive(ComponentType, Lower)]
#[component(record)]
pub(super) struct ContainerMetadata {
    pub(super) name: String,
    #[component(name = "created-at")]
    pub(super) created_at: u64,
}

#[derive(ComponentType, Lower)]
#[component(record)]
pub(super) struct ObjectMetadata {
    pub(super) name: String,
    pub(super) container: String,
    #[component(name = "created-at")]
    pub(super) created_at: u64,
    pub(super) size: u64,
}

#[derive(Clone, ComponentType, Lift, PartialEq)]
#[component(record)]
pub(super) struct ObjectId {
    pub(super) container: String,
    pub(super) object: String,
}

impl ObjectId {
    pub(super) fn bytes(&self) -> usize {
        self.container.len() + self.object.len()
    }
}

/// An open container. It has no directory if it is read-only and has never been written.
#[derive(Clone)]
pub(super) struct VolumeContainer {
    pub(super) name: String,
    dir: Option<Arc<Dir>>,
    read_only: bool,
}

/// A part of an object. It stays readable if the object is removed.
pub(super) struct Part {
    pub(super) file: File,
    /// Hears of failed reads.
    pub(super) volume: Option<Arc<Volume>>,
    pub(super) begin: u64,
    pub(super) len: u64,
}

impl Part {
    /// Reads bytes at an offset in the part. Blocks.
    pub(super) fn read(&self, offset: u64, len: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; len as usize];
        let report = |error: &io::Error| self.volume.iter().for_each(|it| it.report_read_error(&self.file, error));
        self.file.read_exact_at(&mut bytes, self.begin + offset).inspect_err(report)?;
        Ok(bytes)
    }
}

impl VolumeContainer {
    /// With `make`, a missing container is created.
    fn open(stores: &Stores, name: &str, make: bool) -> Result<Option<Self>> {
        let of = |place: StoreLocation, dir: Option<Dir>| Self {
            name: name.to_owned(),
            dir: dir.map(Arc::new),
            read_only: place.read_only,
        };
        if let Some(place) = stores.volume(name) {
            let dir = place.dir(&["blobs"])?;
            return Ok(Some(of(place, dir)));
        }
        let place = stores.default().ok_or_else(|| io::Error::other("the container has no storage for it"))?;
        let Some(all) = place.dir(&[CONTAINERS])? else { return Ok(None) };
        let dir = all.enter(&encode(name)?, make && !place.read_only)?;
        let dir = dir.map(|dir| place.watch(dir, "blob container", name));
        Ok(dir.map(|dir| of(place, Some(dir))))
    }

    fn exists(stores: &Stores, name: &str) -> Result<bool> {
        Ok(Self::open(stores, name, false)?.is_some())
    }

    pub(super) fn existing(stores: &Stores, name: &str) -> Result<Self> {
        Self::open(stores, name, false)?.ok_or_else(|| Error::NoSuchContainer(name.to_owned()))
    }

    pub(super) fn create(stores: &Stores, name: &str) -> Result<Self> {
        if Self::exists(stores, name)? {
            return Err(Error::ContainerExists(name.to_owned()));
        }
        Self::open(stores, name, true)?.ok_or_else(|| Error::ReadOnly(name.to_owned()))
    }

    pub(super) fn delete(stores: &Stores, name: &str) -> Result<()> {
        if stores.volume(name).is_some() {
            return Err(Error::IsVolume(name.to_owned()));
        }
        let place = stores.default().filter(|place| !place.read_only);
        match place.ok_or_else(|| Error::ReadOnly(name.to_owned()))?.dir(&[CONTAINERS])? {
            Some(all) => Ok(all.remove_dir(&encode(name)?)?),
            None => Ok(()),
        }
    }

    pub(super) fn metadata(&self) -> Result<ContainerMetadata> {
        let created_at = self.dir.as_ref().map_or(Ok(0), |dir| dir.modified_s())?;
        Ok(ContainerMetadata { name: self.name.clone(), created_at })
    }

    fn object(&self, name: &str) -> Result<Option<File>> {
        Ok(self.dir.as_ref().map_or(Ok(None), |dir| dir.open(name))?)
    }

    fn existing_object(&self, name: &str) -> Result<File> {
        self.object(name)?.ok_or_else(|| Error::NoSuchObject { container: self.name.clone(), object: name.to_owned() })
    }

    pub(super) fn names(&self) -> Result<Vec<String>> {
        Ok(self.dir.as_ref().map_or(Ok(Vec::new()), |dir| dir.names())?)
    }

    pub(super) fn writable(&self) -> Result<&Arc<Dir>> {
        self.dir.as_ref().filter(|_| !self.read_only).ok_or_else(|| Error::ReadOnly(self.name.clone()))
    }

    pub(super) async fn write(&self, name: String, content: impl Read + Send + 'static) -> Result<()> {
        let write = move |dir: &Dir, locked: &Locked| dir.write(&name, content, locked);
        Ok(change(self.writable()?, write).await??)
    }

    pub(super) async fn remove(&self, names: Vec<String>) -> Result<()> {
        let remove = move |dir: &Dir, locked: &Locked| names.iter().try_for_each(|name| dir.remove(name, locked));
        Ok(change(self.writable()?, remove).await??)
    }

    pub(super) async fn clear(&self) -> Result<()> {
        Ok(change(self.writable()?, Dir::clear).await??)
    }

    /// The bytes from `begin` to `end`, both inclusive, as far as they exist.
    pub(super) fn part(&self, name: &str, begin: u64, end: u64) -> Result<Part> {
        let file = self.existing_object(name)?;
        let end = end.saturating_add(1).min(file.metadata()?.len());
        let volume = self.dir.as_ref().map(|dir| dir.volume.clone());
        Ok(Part { file, volume, begin, len: end.saturating_sub(begin) })
    }

    pub(super) fn info(&self, name: &str) -> Result<ObjectMetadata> {
        let file = self.existing_object(name)?;
        let created_at = modified_s(&file)?;
        let size = file.metadata()?.len();
        Ok(ObjectMetadata { name: name.to_owned(), container: self.name.clone(), created_at, size })
    }
}
