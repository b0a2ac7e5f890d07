//! The key with which a node encrypts the Secrets that it keeps on disk.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use dhow_files::{Access, mirrored};
use dhow_pki::SealKey;

/// The node's own key file, in its data directory.
const OWN_FILE: &str = "secrets.key";
const KEY_BYTES_MIN: usize = 32;
/// A larger file is refused: it is probably not a key.
const KEY_BYTES_MAX: usize = 4096;

/// Controls whether a node keeps the Secrets of its Pods, Ingresses and Gateways on disk, encrypted, for offline use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeepSecrets {
    /// Keeps none, and removes those that an earlier agent kept.
    #[default]
    No,
    /// Generates a key in the data directory. Anyone who has that directory can read the Secrets.
    KeyInDataDir,
    /// Uses the content of an existing file, 32 to 4,096 random bytes, as the key.
    KeyFile(PathBuf),
}

impl KeepSecrets {
    /// Returns the path of the key file.
    pub(crate) fn path(&self, data_dir: &Path) -> PathBuf {
        match self {
            Self::KeyFile(path) => path.clone(),
            Self::No | Self::KeyInDataDir => data_dir.join(OWN_FILE),
        }
    }

    /// Reads or generates the key, and removes the node's own if it is no longer used. Blocks.
    pub(super) fn load(&self, data_dir: &Path) -> io::Result<Option<SealKey>> {
        let path = self.path(data_dir);
        let own = data_dir.join(OWN_FILE);
        let key = match self {
            Self::No => None,
            Self::KeyFile(_) => Some(read(&path)?),
            Self::KeyInDataDir => Some(match mirrored::read(&path, Access::Private, is_key) {
                Err(err) if matches!(err.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData) => {
                    let key = SealKey::random_material().map_err(io::Error::other)?;
                    mirrored::write(&path, &key, Access::Private)?;
                    key.to_vec()
                }
                key => key?,
            }),
        };
        let is_own_in_use = key.is_some() && path.canonicalize().ok() == own.canonicalize().ok();
        if !is_own_in_use {
            mirrored::remove(&own)?;
        }
        Ok(key.as_deref().map(SealKey::new))
    }
}

/// A file system may leave zeros after a power cut.
fn is_key(bytes: &[u8]) -> bool {
    (KEY_BYTES_MIN..=KEY_BYTES_MAX).contains(&bytes.len()) && bytes.iter().any(|byte| *byte != 0)
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut key = Vec::new();
    std::fs::File::open(path)?.take(KEY_BYTES_MAX as u64 + 1).read_to_end(&mut key)?;
    if !(KEY_BYTES_MIN..=KEY_BYTES_MAX).contains(&key.len()) {
        let why = format!("a key must have {KEY_BYTES_MIN} to {KEY_BYTES_MAX} bytes");
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(key)
}
