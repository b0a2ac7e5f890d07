//! The file of the keys that encrypt a control node's store: one Base64 key per line. The first key encrypts new data;
//! the others remain while data on disk may still need them. A file that is kept apart from the backups also has the
//! retired keys, which earlier backups need, on lines that earlier releases read as comments.

use crate::error::ServerError;
use crate::pki;
use crate::store::CLUSTERS;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dhow_files::{Access, mirrored};
use dhow_store::{DataKey, Encryption};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// The default location of the key. Only this location has a second copy.
const FILE: &str = "pki/encryption.key";

/// What is encrypted in the object database and in backups. The rest is no secret, and compresses.
const CONFIDENTIAL: &[&str] = &["secrets", CLUSTERS];

/// What stands at the top, for whoever finds the file.
const TITLE: &str = "# Encrypts what this control node stores. Without it, neither the data nor backups made with `--encryption-key-file` can be read.\n";

/// The prefix of a retired key's line.
const RETIRED: &str = "# retired: ";

/// A file of keys, and what encrypts with them.
#[derive(Clone, Debug)]
pub(crate) struct StoreKeys {
    path: PathBuf,
    pub(crate) encryption: Encryption,
    /// Whether backups lack the key.
    pub(crate) is_apart: bool,
    /// The file was made just now.
    pub(crate) is_new: bool,
}

impl StoreKeys {
    /// Those of a data directory; made if there are none. A file `apart` that does not exist gets a copy of them.
    pub(crate) fn open(data_dir: &Path, apart: Option<&Path>) -> Result<StoreKeys, ServerError> {
        let usual = data_dir.join(FILE);
        let path = apart.map_or_else(|| usual.clone(), Path::to_owned);
        let mut keys = read(&path)?;
        let is_new = keys.is_empty();
        if is_new {
            keys = if apart.is_some() { read(&usual)? } else { Vec::new() };
            if keys.is_empty() {
                keys.push(random()?);
            }
            write(&path, &keys, &[])?;
        }
        let encryption = encryption_of(keys, &path, apart.is_some())?;
        Ok(StoreKeys { path, encryption, is_apart: apart.is_some(), is_new })
    }

    /// Removes the data directory's own file, once the store has opened with a separate one that has all of its keys.
    pub(crate) fn remove_usual(&self, data_dir: &Path) -> Result<(), ServerError> {
        let usual = data_dir.join(FILE);
        // This also brings back a file that was moved away, so that its mirror is removed with it.
        let own = read(&usual);
        let is_another_file =
            usual.canonicalize().is_ok_and(|usual| self.path.canonicalize().is_ok_and(|own| own != usual));
        if !is_another_file {
            return Ok(());
        }
        let kept = [read(&self.path)?, retired(&self.path)?].concat();
        if own.is_ok_and(|keys| keys.iter().all(|key| kept.contains(key))) {
            return mirrored::remove(&usual).map_err(|source| ServerError::Io { path: usual, source });
        }
        tracing::warn!(file = %usual.display(), "this file has an unused key that --encryption-key-file lacks: move it away");
        Ok(())
    }

    /// Explains a store that does not open with a separate file, if the data directory still has keys of its own.
    pub(crate) fn mismatch(&self, data_dir: &Path) -> Option<ServerError> {
        let usual = data_dir.join(FILE);
        let why = format!(
            "it lacks the key that the store is encrypted with. To move that key out of `{}`, name a file that does \
             not exist yet, or copy it over this one. To change the key, run `dhow encryption rotate`",
            usual.display()
        );
        (self.is_apart && !self.is_new && usual.exists()).then(|| ServerError::Setting { path: self.path.clone(), why })
    }

    /// The encryption of a data directory, if it has keys. Changes no file.
    pub(crate) fn existing(data_dir: &Path, apart: Option<&Path>) -> Result<Option<Encryption>, ServerError> {
        let path = apart.map_or_else(|| data_dir.join(FILE), Path::to_owned);
        match read(&path)? {
            keys if keys.is_empty() && apart.is_some() => {
                Err(ServerError::Io { path, source: ErrorKind::NotFound.into() })
            }
            keys if keys.is_empty() => Ok(None),
            keys => encryption_of(keys, &path, apart.is_some()).map(Some),
        }
    }

    /// Takes a file away that was made for nothing.
    pub(crate) fn discard(self) {
        // Whoever starts again is told the same.
        let _ = mirrored::remove(&self.path);
    }

    /// Writes with another key from now on. It is in the file before anything is written with it.
    pub(crate) fn change(&self, key: DataKey) -> Result<(), ServerError> {
        let mut keys = read(&self.path)?;
        keys.retain(|former| *former != key);
        keys.insert(0, key.clone());
        write(&self.path, &keys, &retired(&self.path)?)?;
        self.encryption.change_key(key).ok_or_else(no_chance)
    }

    /// Whether something on the disk may still need a former key.
    pub(crate) fn has_former(&self) -> Result<bool, ServerError> {
        Ok(read(&self.path)?.len() > 1)
    }

    /// Nothing on the disk needs the former keys any more.
    pub(crate) fn forget_former(&self) -> Result<(), ServerError> {
        let key = self.encryption.key();
        let mut kept = if self.is_apart { [read(&self.path)?, retired(&self.path)?].concat() } else { Vec::new() };
        kept.retain(|former| *former != key);
        write(&self.path, &[key], &kept)
    }
}

fn encryption_of(keys: Vec<DataKey>, path: &Path, is_apart: bool) -> Result<Encryption, ServerError> {
    let encryption = Encryption::new([keys, retired(path)?].concat(), CONFIDENTIAL).ok_or_else(no_chance)?;
    Ok(if is_apart { encryption.apart() } else { encryption })
}

fn retired(path: &Path) -> Result<Vec<DataKey>, ServerError> {
    let text = std::fs::read_to_string(path).map_err(|source| ServerError::Io { path: path.to_owned(), source })?;
    Ok(text.lines().filter_map(|line| decode(line.trim().strip_prefix(RETIRED)?)).collect())
}

fn decode(text: &str) -> Option<DataKey> {
    STANDARD.decode(text).ok()?.try_into().ok().map(DataKey::from_bytes)
}

/// A new key.
pub(crate) fn random() -> Result<DataKey, ServerError> {
    DataKey::random().ok_or_else(no_chance)
}

fn no_chance() -> ServerError {
    ServerError::Refused("the system's random number generator failed".to_owned())
}

/// The keys in a file; none if there is no file.
fn read(path: &Path) -> Result<Vec<DataKey>, ServerError> {
    let is_valid = |bytes: &[u8]| str::from_utf8(bytes).is_ok_and(|text| parse(text, Path::new("")).is_ok());
    let text = match std::fs::read_to_string(path) {
        _ if path.ends_with(FILE) => pki::read_mirrored(path, is_valid)?,
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        text => Some(text.map_err(|source| ServerError::Io { path: path.to_owned(), source })?),
    };
    text.map_or(Ok(Vec::new()), |text| parse(&text, path))
}

fn parse(text: &str, path: &Path) -> Result<Vec<DataKey>, ServerError> {
    let lines = text.lines().map(str::trim).enumerate();
    let keys = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')).map(|(number, line)| {
        decode(line).ok_or_else(|| {
            let why = format!("line {} is not a Base64-encoded 32-byte key", number + 1);
            ServerError::Setting { path: path.to_owned(), why }
        })
    });
    let keys = keys.collect::<Result<Vec<_>, _>>()?;
    match keys.is_empty() {
        true => Err(ServerError::Setting { path: path.to_owned(), why: "it contains no key".to_owned() }),
        false => Ok(keys),
    }
}

fn write(path: &Path, keys: &[DataKey], retired: &[DataKey]) -> Result<(), ServerError> {
    if let Some(dir) = path.parent().filter(|dir| !dir.as_os_str().is_empty()) {
        pki::create_dir(dir)?;
    }
    let lines = keys.iter().map(|key| STANDARD.encode(key.as_bytes()) + "\n");
    let lines = lines.chain(retired.iter().map(|key| format!("{RETIRED}{}\n", STANDARD.encode(key.as_bytes()))));
    let text = lines.fold(TITLE.to_owned(), |text, line| text + &line);
    if path.ends_with(FILE) { pki::write_mirrored(path, &text) } else { pki::write(path, &text, Access::Private) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_kept_as_long_as_something_may_need_them() {
        let dir = tempfile::tempdir().unwrap();
        let keys = StoreKeys::open(dir.path(), None).unwrap();
        let first = keys.encryption.key();
        assert!(keys.is_new && !keys.has_former().unwrap());
        let second = random().unwrap();
        keys.change(second.clone()).unwrap();
        assert_eq!(read(&dir.path().join(FILE)).unwrap(), [second.clone(), first]);
        assert!(keys.has_former().unwrap());
        let again = StoreKeys::open(dir.path(), None).unwrap();
        assert_eq!((again.encryption.key(), again.is_new), (second.clone(), false));
        again.forget_former().unwrap();
        assert!(!again.has_former().unwrap());
        // They move where they are told to, and leave nothing behind.
        let apart = dir.path().join("elsewhere/key");
        let moved = StoreKeys::open(dir.path(), Some(&apart)).unwrap();
        assert_eq!(moved.encryption.key(), second);
        assert!(dir.path().join(FILE).exists());
        let foreign = dir.path().join("foreign");
        let link = dir.path().join("link");
        write(&foreign, &[random().unwrap()], &[]).unwrap();
        std::os::unix::fs::symlink(dir.path().join(FILE), &link).unwrap();
        for no_copy in [foreign, link, dir.path().join(FILE)] {
            StoreKeys::open(dir.path(), Some(&no_copy)).unwrap().remove_usual(dir.path()).unwrap();
            assert!(dir.path().join(FILE).exists(), "{}", no_copy.display());
        }
        moved.remove_usual(dir.path()).unwrap();
        assert!(!dir.path().join(FILE).exists());
        for (text, want) in [
            ("", "it contains no key"),
            ("# a\n\nYWJj\n", "line 3 is not a Base64-encoded 32-byte key"),
            ("?", "line 1 is not"),
        ] {
            std::fs::write(&apart, text).unwrap();
            let error = StoreKeys::open(dir.path(), Some(&apart)).unwrap_err().to_string();
            assert!(error.contains(want), "{error}");
        }
    }
}
