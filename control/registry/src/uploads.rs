//! Tracks unfinished uploads: their owners, and the request that is using each.

use crate::disk::{Disk, UPLOAD_IDLE_MAX, UPLOADS_MAX, new_upload_id, upload_unknown};
use crate::error::{Code, Refusal};
use dhow_files::if_found;
use dhow_tasks::{Share, Shares};
use http::StatusCode;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, io};

pub(crate) struct Uploads {
    places: Shares,
    /// By ID. A further reference to an entry means that a request is using it.
    open: Mutex<BTreeMap<String, Arc<OpenUpload>>>,
}

pub(crate) struct OpenUpload {
    pub(crate) id: String,
    pub(crate) repository: String,
    pub(crate) path: PathBuf,
    _place: Share,
}

impl Default for Uploads {
    fn default() -> Self {
        Self { places: Shares::new(UPLOADS_MAX * 4 / 3), open: Mutex::default() }
    }
}

impl Disk {
    /// Begins an upload, and claims it. Blocks.
    pub(crate) fn begin(&self, repository: &str, owner: &str) -> Result<Arc<OpenUpload>, Refusal> {
        self.check_free_space(0)?;
        let Uploads { places, open } = &self.uploads;
        let place = places.take(owner).ok_or_else(|| {
            let message = format!("{}: finish or cancel one", places.refusal(owner, "unfinished uploads"));
            Refusal::new(StatusCode::TOO_MANY_REQUESTS, Code::TooManyRequests, message)
        })?;
        let id = new_upload_id()?;
        let path = self.upload_path(&id)?;
        fs::File::create_new(&path)?;
        let upload = Arc::new(OpenUpload { id: id.clone(), repository: repository.to_owned(), path, _place: place });
        open.lock().insert(id, upload.clone());
        Ok(upload)
    }

    /// Reserves an upload for one request. A second request could otherwise append to the file after it has become a
    /// blob, which other repositories share.
    pub(crate) fn claim(&self, repository: &str, id: &str) -> Result<Arc<OpenUpload>, Refusal> {
        let open = self.uploads.open.lock();
        let upload = open.get(id).filter(|upload| upload.repository == repository).ok_or_else(|| upload_unknown(id))?;
        if Arc::strong_count(upload) > 1 {
            let message = format!("another request is writing to upload `{id}`: wait for it, or begin a new upload");
            return Err(Refusal::new(StatusCode::CONFLICT, Code::BlobUploadInvalid, message));
        }
        Ok(upload.clone())
    }

    /// Ends an upload, and removes its file unless that has become a blob.
    pub(crate) fn close(&self, upload: &OpenUpload) -> io::Result<()> {
        if_found(fs::remove_file(&upload.path))?;
        self.uploads.open.lock().remove(&upload.id);
        self.usage.release(&upload.repository, &upload.path);
        Ok(())
    }

    /// Ends the uploads whose clients are gone. Blocks.
    pub(crate) fn close_idle(&self) -> io::Result<()> {
        let describe = |upload: &Arc<OpenUpload>| (upload.repository.clone(), upload.id.clone(), upload.path.clone());
        let all: Vec<_> = self.uploads.open.lock().values().map(describe).collect();
        for (repository, id, path) in all {
            let modified = if_found(fs::metadata(path).and_then(|found| found.modified()))?;
            if modified.is_none_or(|at| at.elapsed().is_ok_and(|age| age > UPLOAD_IDLE_MAX))
                && let Ok(upload) = self.claim(&repository, &id)
            {
                self.close(&upload)?;
            }
        }
        Ok(())
    }
}
