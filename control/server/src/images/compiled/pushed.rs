//! Compiles and compresses the large parts of an image when it is pushed, so that they are ready for its first node.
//!
//! Nothing depends on this: whatever is skipped or fails here is done, or reported, when a node requests it.

use super::program::Program;
use super::{Compiled, demand};
use crate::images::cache::{Scratch, Wanted};
use crate::images::{Images, Record, compression, uses};
use dhow_image::programs::{self, Blob};
use dhow_runtime_contract::code::LARGE_PROGRAM_BYTES;
use std::fs::File;
use std::io;
use std::sync::Arc;
use tracing::debug;

/// Pushed images that wait, which the first parts of their repositories share. Further ones are skipped.
pub(super) const WAITING_MAX: usize = 64;

impl Compiled {
    /// Queues an image that has arrived on this member's disk.
    pub(in crate::images) fn note_push(&self, record: Record) {
        if uses::is_for_development(&record.repository) || !record.subject.is_empty() {
            return;
        }
        let owner = owner_of(&record).to_owned();
        if let Err(record) = self.pushed.push(&owner, record) {
            debug!(repository = record.repository, "too many pushed images wait; this one is compiled on request");
        }
    }
}

/// The work for one image.
struct Work {
    programs: Vec<Blob>,
    settings: Vec<String>,
    /// Holds a program that was inside a layer.
    _scratch: Scratch,
}

/// Takes one pushed image at a time, until told to stop.
pub(crate) async fn run(images: Arc<Images>) {
    let stop = images.store.background_stop.clone();
    stop.or(async {
        loop {
            let record = images.compiled.pushed.pop().await;
            if let Err(error) = prepare(&images, &record).await {
                debug!(repository = record.repository, %error, "preparing a pushed image failed");
            }
        }
    })
    .await;
}

async fn prepare(images: &Arc<Images>, record: &Record) -> io::Result<()> {
    let read = {
        let images = images.clone();
        let record = record.clone();
        move || read_and_compress(&images, &record)
    };
    let work = dhow_tasks::spawn_blocking(read).await.map_err(io::Error::other)??;
    let (Some(work), Some(queue)) = (&work, &images.compiled.queue) else { return Ok(()) };
    for Blob { digest, path, size } in &work.programs {
        for settings in &work.settings {
            if demand::other_compiler(&images.membership, digest).is_some() || images.registry.is_low_on_space() {
                break;
            }
            let wanted = Wanted { digest: digest.clone(), form: settings.clone() };
            if let Err(error) = queue.compile_ahead(owner_of(record), &wanted, Program::at(path.clone(), *size)).await {
                debug!(digest, settings, why = error.message, "compiling a pushed program failed");
            }
        }
    }
    Ok(())
}

/// Returns `None` if no node would gain from the work, or the image has been replaced. Blocks.
fn read_and_compress(images: &Images, record: &Record) -> io::Result<Option<Work>> {
    let current = images.store.replica.state().get(&Record::key_of(&record.repository, &record.reference)).cloned();
    let is_current = current.is_some_and(|object| Record::read(&object.tree()).digest == record.digest);
    let settings = demand::settings_ahead(images);
    if !is_current || settings.is_empty() || images.registry.is_low_on_space() {
        return Ok(None);
    }
    let cache = &images.compiled.cache;
    let scratch = cache.scratch()?;
    let contents = programs::contents(&record.digest, &|digest| images.registry.blob_file(digest), &scratch.0)?;
    let is_large = |blob: &Blob| (LARGE_PROGRAM_BYTES..=dhow_image::IMAGE_BYTES_MAX).contains(&blob.size);
    for layer in contents.plain_layers.into_iter().filter(is_large) {
        compression::prepare(cache, &layer.digest, File::open(&layer.path)?)?;
    }
    let programs = contents.programs.into_iter().filter(is_large).collect();
    Ok(Some(Work { programs, settings, _scratch: scratch }))
}

/// Returns the namespace of a repository, if it has one.
fn owner_of(record: &Record) -> &str {
    record.repository.split('/').next().unwrap_or_default()
}
