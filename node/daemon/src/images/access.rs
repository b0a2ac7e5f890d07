//! Decides which images a Pod may use, whether or not the node already has them.

use std::collections::BTreeSet;
use std::path::PathBuf;

use dhow_api::{Tree, meta};
use dhow_image::{PullError, Reference};
use dhow_net_types::{ISOLATION_LABEL, ISOLATION_STRICT};
use parking_lot::RwLock;

/// The node's rules for file images, and the namespaces that own repositories.
pub(crate) struct ImageAccess {
    pub(super) allows_files: bool,
    /// If not empty, file images must lie below one of these.
    file_dirs: Vec<PathBuf>,
    /// The namespaces with strict isolation.
    strict: RwLock<BTreeSet<String>>,
}

impl ImageAccess {
    pub(crate) fn new(allows_files: bool, file_dirs: Vec<PathBuf>) -> Self {
        Self { allows_files: allows_files || !file_dirs.is_empty(), file_dirs, strict: RwLock::default() }
    }

    pub(crate) fn put_namespace(&self, namespace: &Tree) {
        if meta::label(namespace, ISOLATION_LABEL) == Some(ISOLATION_STRICT) {
            self.strict.write().insert(meta::name(namespace).to_owned());
        } else {
            self.remove_namespace(meta::name(namespace));
        }
    }

    pub(crate) fn remove_namespace(&self, name: &str) {
        self.strict.write().remove(name);
    }

    /// Refuses an image that a Pod of this namespace may not use. Admission does so too, but not for Pods that are older
    /// than the owner's label.
    pub(super) async fn check(&self, namespace: &str, image: &str) -> Result<(), String> {
        if let Some(path) = image.strip_prefix("file://") {
            let refusal = || PullError::NoSuchFile { name: image.to_owned() }.to_string();
            return if self.allows_path(path).await { Ok(()) } else { Err(refusal()) };
        }
        let reference = Reference::parse(image).ok().filter(|reference| reference.registry.is_none());
        match reference.as_ref().and_then(|reference| reference.repository.split_once('/')) {
            Some((owner, _)) if owner != namespace && self.strict.read().contains(owner) => {
                Err(format!("image `{image}` belongs to the namespace `{owner}`, which has strict isolation"))
            }
            _ => Ok(()),
        }
    }

    async fn allows_path(&self, path: &str) -> bool {
        if self.file_dirs.is_empty() {
            return true;
        }
        let Ok(real) = tokio::fs::canonicalize(path).await else { return false };
        for dir in &self.file_dirs {
            if tokio::fs::canonicalize(dir).await.is_ok_and(|dir| real.starts_with(dir)) {
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[tokio::test]
    async fn a_pod_gets_no_image_of_a_strict_namespace_and_no_file_outside_the_directories() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        std::fs::create_dir(at("open")).unwrap();
        ["open/x.wasm", "x.wasm"].into_iter().for_each(|file| std::fs::write(at(file), "").unwrap());
        std::os::unix::fs::symlink(at("x.wasm"), at("open/link.wasm")).unwrap();
        let access = ImageAccess::new(false, vec![at("open")]);
        access.put_namespace(&json!({"metadata": {"name": "a", "labels": {ISOLATION_LABEL: ISOLATION_STRICT}}}));
        let file = |path: &str| format!("file://{}", at(path).display());
        for (namespace, image, want) in [
            ("a", "a/web:1", true),
            ("b", "a/web:1", false),
            ("a", "b/web:1", true),
            ("b", "example.com/a/web:1", true),
            ("b", &file("open/x.wasm"), true),
            ("b", &file("open/../x.wasm"), false),
            ("b", &file("open/link.wasm"), false),
        ] {
            assert_eq!(access.check(namespace, image).await.is_ok(), want, "{namespace} {image}");
        }
    }
}
