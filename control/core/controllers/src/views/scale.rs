//! Locates the replica counts in the stored text of a custom object.

use super::read;
use dhow_api::kinds::{Kind, Kinds, Scale};
use dhow_state::Object;
use serde::Deserialize;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct TypeJson {
    api_version: String,
}

/// Returns the version of a custom kind whose `scale` paths fit the stored text of `object`, and those paths.
///
/// The text has the version that was the storage version at its last write. Without a conversion webhook all versions
/// have the same fields, so the paths of another version serve if that one has none.
pub(crate) fn custom_scale<'a>(kinds: &'a Kinds, object: &Object) -> Option<(&'a Kind, &'a Scale)> {
    let storage = kinds.custom(&object.key.resource)?;
    let written = kinds.by_kind(&read::<TypeJson>(object).api_version, storage.kind());
    let is_converted = storage.custom()?.conversion_webhook().is_some();
    let is_alike = |kind: &&Kind| !is_converted && (kind.group(), kind.plural()) == (storage.group(), storage.plural());
    let mut versions = written.into_iter().chain(kinds.all().iter().filter(is_alike));
    versions.find_map(|kind| Some((kind, kind.custom()?.scale()?)))
}
