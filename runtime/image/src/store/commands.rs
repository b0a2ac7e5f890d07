//! The further programs of an image: the files `/bin/NAME.wasm`, which a command finds by name.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use dhow_files::if_found;

use super::{Image, Store, blocking, io_at};
use crate::pull::PullError;

/// Programs of one image that are found by name. Later ones in the order of names remain plain files.
const COMMANDS_MAX: usize = 256;

impl Store {
    /// Returns the image with another of its programs, if it has one of that name.
    pub fn command(&self, image: &Image, name: &str) -> Option<Image> {
        let digest = image.commands.get(name)?;
        Some(Image { digest: digest.clone(), path: self.path(digest), ..image.clone() })
    }

    /// Stores the programs among an image's files, and returns their digests by name.
    pub(crate) async fn adopt_commands(&self, root: PathBuf) -> Result<BTreeMap<String, String>, PullError> {
        let store = self.clone();
        let dir = root.clone();
        blocking(move || store.link_commands(&dir)).await.map_err(io_at(&root))
    }

    pub(super) fn link_commands(&self, root: &Path) -> io::Result<BTreeMap<String, String>> {
        let link = |(name, file): (String, PathBuf)| {
            let digest = format!("sha256:{}", dhow_files::sha256(&file)?);
            let path = self.path(&digest);
            self.touch(&digest);
            if self.is_damaged(&digest) {
                if_found(fs::remove_file(&path))?;
            }
            match fs::hard_link(&file, &path) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                _ => dhow_files::sync_directory(path.parent().unwrap_or(&path))?,
            }
            self.inner.state.lock().damaged.remove(&digest);
            Ok((name, digest))
        };
        programs(&root.join("bin"))?.into_iter().take(COMMANDS_MAX).map(link).collect()
    }
}

/// Lists the `.wasm` files of a directory. Symbolic links are skipped, because they could lead to the node's files.
fn programs(dir: &Path) -> io::Result<BTreeMap<String, PathBuf>> {
    let mut found = BTreeMap::new();
    if if_found(dir.symlink_metadata())?.is_some_and(|it| it.is_dir()) {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            if entry.file_type()?.is_file()
                && let Some(name) = entry.file_name().to_str().and_then(|name| name.strip_suffix(".wasm"))
            {
                found.insert(name.to_owned(), entry.path());
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn only_regular_wasm_files_in_a_real_directory_are_programs() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path| dir.path().join(path);
        fs::create_dir_all(at("bin/folder.wasm")).unwrap();
        for file in ["bin/probe.wasm", "bin/script"] {
            fs::write(at(file), "").unwrap();
        }
        symlink(at("bin/probe.wasm"), at("bin/link.wasm")).unwrap();
        symlink(at("bin"), at("link")).unwrap();
        for (folder, names) in [("bin", &["probe"][..]), ("link", &[]), ("missing", &[]), ("bin/script", &[])] {
            assert_eq!(Vec::from_iter(programs(&at(folder)).unwrap().into_keys()), names, "{folder}");
        }
    }
}
