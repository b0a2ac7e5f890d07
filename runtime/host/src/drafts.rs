//! Interfaces beyond WASI that guests of other hosts import, each behind a cargo feature.

#[cfg(feature = "blobstore")]
pub(crate) mod blobstore;
#[cfg(any(feature = "keyvalue", feature = "blobstore"))]
pub(crate) mod calls;
#[cfg(feature = "config")]
pub(crate) mod config;
#[cfg(any(feature = "keyvalue", feature = "blobstore"))]
pub(crate) mod external;
#[cfg(any(feature = "keyvalue", feature = "blobstore"))]
pub(crate) mod items;
#[cfg(feature = "keyvalue")]
pub(crate) mod keyvalue;
#[cfg(feature = "logging")]
pub(crate) mod logging;
#[cfg(any(feature = "keyvalue", feature = "blobstore"))]
pub(crate) mod names;
#[cfg(any(feature = "keyvalue", feature = "blobstore"))]
pub(crate) mod stores;

/// The destructor of a resource that needs no cleanup.
#[cfg(any(feature = "keyvalue", feature = "blobstore"))]
pub(crate) fn dropped<T: 'static>(
    mut store: wasmtime::StoreContextMut<'_, crate::Guest>,
    rep: u32,
) -> wasmtime::Result<()> {
    store.data_mut().table().delete(wasmtime::component::Resource::<T>::new_own(rep))?;
    Ok(())
}
