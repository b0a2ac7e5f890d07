//! Finds the objects beside an automatic backup that may have the volumes which it has skipped.

use super::backup_place::Object;
use dhow_server::StoredBackup;
use std::path::{Path, PathBuf};

/// Returns them with their places, the best first. A backup with another kind of name has none.
pub(super) async fn find(place: &Path) -> anyhow::Result<Vec<(PathBuf, StoredBackup)>> {
    let object = Object::at(place)?;
    let place = if object.is_some() { place.to_owned() } else { place.canonicalize().unwrap_or_default() };
    let [name, folder, root] = place.to_str().unwrap_or_default().rsplitn(3, '/').collect::<Vec<_>>()[..] else {
        return Ok(Vec::new());
    };
    let Some(backup) = StoredBackup::parse(name) else { return Ok(Vec::new()) };
    let keys = match object {
        Some(object) => in_bucket(&object, root, folder).await?,
        None => on_disk(root)?,
    };
    Ok(backup.substitutes(folder, &keys).into_iter().map(|it| (format!("{root}/{}", it.key).into(), it)).collect())
}

/// Includes the folders of the other control nodes, if the credentials may list them.
async fn in_bucket(backup: &Object, root: &str, folder: &str) -> anyhow::Result<Vec<String>> {
    let own = backup.bucket.list("", StoredBackup::LISTED_MAX).await?;
    let mut keys = match Object::at(format!("{root}/{folder}").as_ref()) {
        Ok(Some(parent)) => parent.bucket.list("", StoredBackup::LISTED_MAX).await.unwrap_or_default(),
        _ => Vec::new(),
    };
    keys.retain(|key| key.split('/').next() != Some(folder));
    keys.extend(own.iter().map(|key| format!("{folder}/{key}")));
    Ok(keys)
}

/// Lists a download of the folders.
fn on_disk(root: &str) -> anyhow::Result<Vec<String>> {
    let root = format!("{root}/");
    let mut keys = Vec::new();
    for pattern in ["*/*", "*/volumes/*/*"] {
        let paths = glob::glob(&format!("{}{pattern}", glob::Pattern::escape(&root)))?.flatten();
        keys.extend(paths.filter_map(|path| Some(path.to_str()?.strip_prefix(&root)?.to_owned())));
    }
    Ok(keys)
}
