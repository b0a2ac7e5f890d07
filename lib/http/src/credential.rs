//! Files with passwords, keys or CA certificates. They are read at each use, so that a renewal needs no restart.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

/// Maximum size of such a file: several times a distribution's CA bundle. Reading a larger one fails.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The path of a file whose content may be renewed at any time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CredentialFile(PathBuf);

/// A [`CredentialFile`] that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("reading `{}`", path.display())]
pub struct CredentialError {
    pub path: PathBuf,
    pub source: io::Error,
}

impl CredentialFile {
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Reads the current content on a blocking thread.
    pub async fn read(&self) -> Result<Vec<u8>, CredentialError> {
        let file = self.clone();
        let read = dhow_tasks::spawn_blocking(move || file.read_blocking()).await;
        read.map_err(|error| self.failed(io::Error::other(error)))?
    }

    /// Reads the current content on this thread. Text with a byte order mark is converted to plain UTF-8.
    pub fn read_blocking(&self) -> Result<Vec<u8>, CredentialError> {
        let mut content = Vec::new();
        let read = File::open(&self.0).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut content));
        if read.map_err(|error| self.failed(error))? as u64 > FILE_BYTES_MAX {
            return Err(self.failed(io::Error::other(format!("it is larger than {FILE_BYTES_MAX} bytes"))));
        }
        // PEM may have comments in any encoding.
        let decoded = dhow_types::decode_text(&content).map(|text| text.into_owned().into_bytes());
        Ok(decoded.unwrap_or(content))
    }

    fn failed(&self, source: io::Error) -> CredentialError {
        CredentialError { path: self.0.clone(), source }
    }
}
