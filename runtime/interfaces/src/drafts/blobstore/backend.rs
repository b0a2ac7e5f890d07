//! Chooses between a volume and S3 for each container, and passes its operations on.

use std::fs::File;
use std::io;
use std::sync::Arc;

use dhow_host::{Environment, Guest};

use super::container::{ContainerMetadata, Error, ObjectId, ObjectMetadata, Part, Result, VolumeContainer};
#[cfg(feature = "services")]
use super::s3::{Network, S3Container};
use crate::row::Label;
use crate::stores::external::Place;
use crate::stores::{Stores, blocking};

const URL_VARIABLE: &str = "DHOW_BLOBSTORE_URL";

/// The places where a guest's containers can be.
pub(super) struct Backends {
    stores: Arc<Stores>,
    environment: Arc<Environment>,
    label: Label,
    #[cfg(feature = "services")]
    network: Arc<Network>,
}

/// An open container.
#[derive(Clone)]
pub(super) enum Container {
    Volume(VolumeContainer),
    #[cfg(feature = "services")]
    S3(Arc<S3Container>),
}

impl Backends {
    pub(super) fn of(guest: &Guest, label: Label) -> Self {
        Self {
            stores: Stores::of(guest),
            environment: guest.environment.clone(),
            label,
            #[cfg(feature = "services")]
            network: Network::of(guest),
        }
    }

    pub(super) async fn exists(&self, name: String) -> Result<bool> {
        match self.existing(name).await {
            Err(Error::NoSuchContainer(_)) => Ok(false),
            found => found.map(|_| true),
        }
    }

    pub(super) async fn existing(&self, name: String) -> Result<Container> {
        match self.external(&name)? {
            #[cfg(feature = "services")]
            Some(Container::S3(s3)) if s3.exists().await? => Ok(Container::S3(s3)),
            Some(_) => Err(Error::NoSuchContainer(name)),
            None => self.on_volume(&name, VolumeContainer::existing).await.map(|found| Container::named(found, name)),
        }
    }

    pub(super) async fn create(&self, name: String) -> Result<Container> {
        match self.external(&name)? {
            #[cfg(feature = "services")]
            Some(Container::S3(s3)) => s3.create().await.map(|()| Container::S3(s3)),
            _ => self.change(&name, VolumeContainer::create).await.map(|created| Container::named(created, name)),
        }
    }

    pub(super) async fn delete(&self, name: String) -> Result<()> {
        match self.external(&name)? {
            #[cfg(feature = "services")]
            Some(Container::S3(s3)) => s3.delete().await,
            _ => self.change(&name, VolumeContainer::delete).await,
        }
    }

    /// Copies an object, and returns the container that it came from.
    pub(super) async fn copy(&self, from: ObjectId, to: ObjectId) -> Result<Container> {
        let source = self.existing(from.container).await?;
        let object = source.part(from.object, 0, u64::MAX).await?;
        self.existing(to.container).await?.write(to.object, Some(Arc::new(object.file))).await?;
        Ok(source)
    }

    pub(super) async fn rename(&self, from: ObjectId, to: ObjectId) -> Result<()> {
        // Two names can lead to one object in S3, and removing the source would then lose it.
        let stays = from == to || self.url(&from)?.is_some_and(|url| self.url(&to).is_ok_and(|to| to == Some(url)));
        let source = self.copy(from.clone(), to).await?;
        if stays { Ok(()) } else { source.remove(vec![from.object]).await }
    }

    /// The URL of an object that is in S3.
    fn url(&self, id: &ObjectId) -> Result<Option<String>> {
        Ok(match self.external(&id.container)? {
            #[cfg(feature = "services")]
            Some(Container::S3(s3)) => Some(s3.url(&id.object)),
            _ => None,
        })
    }

    fn place(&self, name: &str) -> Place<'_> {
        Place::find(&self.environment.variables, URL_VARIABLE, self.stores.clone(), self.label.as_deref(), name)
    }

    /// Returns the container if the environment puts it in S3, whether or not it exists.
    fn external(&self, name: &str) -> Result<Option<Container>> {
        let place = self.place(name);
        let Some(setting) = place.server else { return Ok(None) };
        #[cfg(feature = "services")]
        {
            let variables = &self.environment.variables;
            let mut s3 = S3Container::new(&setting, &place.name, variables, self.network.clone(), place.stores)?;
            name.clone_into(&mut s3.name);
            Ok(Some(Container::S3(Arc::new(s3))))
        }
        #[cfg(not(feature = "services"))]
        Err(io::Error::other(setting.unsupported()).into())
    }

    /// Creates or deletes a container. A refusal waits for the copies too: a retry may find the result of an unconfirmed
    /// attempt.
    async fn change<T: Send + 'static>(&self, name: &str, work: fn(&Stores, &str) -> Result<T>) -> Result<T> {
        let place = self.place(name);
        let is_volume = place.stores.volume(&place.name).is_some();
        let result = self.on_volume(name, work).await;
        if !is_volume {
            place.stores.confirm_default().await?;
        }
        result
    }

    async fn on_volume<T: Send + 'static>(&self, name: &str, work: fn(&Stores, &str) -> Result<T>) -> Result<T> {
        let Place { stores, name, .. } = self.place(name);
        blocking(move || work(&stores, &name)).await
    }
}

impl Container {
    /// The program sees the name that it opened, without a label.
    fn named(mut volume: VolumeContainer, name: String) -> Self {
        volume.name = name;
        Self::Volume(volume)
    }

    pub(super) fn name(&self) -> &str {
        match self {
            Self::Volume(volume) => &volume.name,
            #[cfg(feature = "services")]
            Self::S3(s3) => &s3.name,
        }
    }

    /// Fails if the container is known to be read-only.
    pub(super) fn check_writable(&self) -> Result<()> {
        match self {
            Self::Volume(volume) => volume.writable().map(drop),
            #[cfg(feature = "services")]
            Self::S3(_) => Ok(()),
        }
    }

    pub(super) async fn metadata(&self) -> Result<ContainerMetadata> {
        match self {
            Self::Volume(volume) => read(volume, VolumeContainer::metadata).await,
            #[cfg(feature = "services")]
            Self::S3(s3) => s3.metadata().await,
        }
    }

    pub(super) async fn names(&self) -> Result<Vec<String>> {
        match self {
            Self::Volume(volume) => read(volume, VolumeContainer::names).await,
            #[cfg(feature = "services")]
            Self::S3(s3) => s3.names().await,
        }
    }

    pub(super) async fn has(&self, name: String) -> Result<bool> {
        match self.info(name).await {
            Err(Error::NoSuchObject { .. }) => Ok(false),
            found => found.map(|_| true),
        }
    }

    pub(super) async fn info(&self, name: String) -> Result<ObjectMetadata> {
        match self {
            Self::Volume(volume) => read(volume, move |volume| volume.info(&name)).await,
            #[cfg(feature = "services")]
            Self::S3(s3) => s3.info(name).await,
        }
    }

    /// The bytes from `begin` to `end`, both inclusive, as far as they exist.
    pub(super) async fn part(&self, name: String, begin: u64, end: u64) -> Result<Part> {
        match self {
            Self::Volume(volume) => read(volume, move |volume| volume.part(&name, begin, end)).await,
            #[cfg(feature = "services")]
            Self::S3(s3) => s3.part(name, begin..end.saturating_add(1)).await,
        }
    }

    /// Stores a file, from its start, as an object. Without a file, the object is empty.
    pub(super) async fn write(&self, name: String, mut content: Option<Arc<File>>) -> Result<()> {
        content.as_mut().map(io::Seek::rewind).transpose()?;
        match (self, content) {
            (Self::Volume(volume), Some(file)) => volume.write(name, file).await,
            (Self::Volume(volume), None) => volume.write(name, io::empty()).await,
            #[cfg(feature = "services")]
            (Self::S3(s3), content) => s3.write(&name, content).await,
        }
    }

    pub(super) async fn remove(&self, names: Vec<String>) -> Result<()> {
        match self {
            Self::Volume(volume) => volume.remove(names).await,
            #[cfg(feature = "services")]
            Self::S3(s3) => s3.remove(names).await,
        }
    }

    pub(super) async fn clear(&self) -> Result<()> {
        match self {
            Self::Volume(volume) => volume.clear().await,
            #[cfg(feature = "services")]
            Self::S3(s3) => s3.clear().await,
        }
    }
}

async fn read<T: Send + 'static>(
    volume: &VolumeContainer,
    work: impl FnOnce(&VolumeContainer) -> Result<T> + Send + 'static,
) -> Result<T> {
    let volume = volume.clone();
    blocking(move || work(&volume)).await
}
