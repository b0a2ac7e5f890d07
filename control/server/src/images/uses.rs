//! Finds the objects that name an image of the cluster's registry.
//!
//! An object names an image in any field `image` or `reference`. That one rule covers Pods, the templates of all
//! workloads, their revisions, image volumes and custom resources. A revision also names the digests that it pins.

use super::{Images, Record, sweep};
use dhow_api::meta;
use dhow_api::status::ApiError;
use dhow_gate::User;
use dhow_gate::access::registry::cluster_image;
use dhow_gate::authorize::authorize_list;
use dhow_gate::view::View;
use dhow_state::{Key, Object};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The starts of those fields in stored JSON, which has no white space.
const FIELDS: [&str; 3] = [r#""image":""#, r#""reference":""#, r#""dhow.dev/pinned-images":""#];
/// `dhow dev` removes its images after every build, although old ReplicaSets name them.
const DEVELOPMENT: &str = "dhow-dev";
/// Workloads that a warning names. The others are counted.
const NAMED_MAX: usize = 10;
/// The longest chain of owners that is followed: from a Pod to a SpinApp there are three.
const OWNERS_MAX: usize = 8;

/// The objects of all namespaces by the repository and the tag or digest that they name.
pub(super) struct Uses(BTreeMap<(String, String), Vec<Arc<Object>>>);

impl Uses {
    /// Reads the current state of the cluster.
    pub(super) async fn read(images: &Images) -> Result<Self, ApiError> {
        images.store.barrier().await?;
        let store = images.store.clone();
        let objects = sweep::objects(images);
        let uses = dhow_tasks::spawn_blocking(move || Self::of(&objects, &store.view()));
        uses.await.map_err(|error| ApiError::internal(error.to_string()))
    }

    fn of(objects: &[Arc<Object>], view: &dyn View) -> Self {
        let mut by_name = BTreeMap::<&str, Vec<Arc<Object>>>::new();
        for object in objects {
            let text = std::str::from_utf8(object.json()).unwrap_or_default();
            let values = FIELDS.into_iter().flat_map(|field| text.split(field).skip(1));
            for name in values.filter_map(|rest| rest.split('"').next()).flat_map(|names| names.split(',')) {
                by_name.entry(name).or_default().push(object.clone());
            }
        }
        let mut uses = BTreeMap::<_, Vec<_>>::new();
        for (name, objects) in by_name {
            let Some(image) = cluster_image(name, view) else { continue };
            for reference in image.tag.into_iter().chain(image.digest) {
                let key = (image.repository.to_owned(), reference.to_owned());
                uses.entry(key).or_default().extend(objects.iter().cloned());
            }
        }
        Self(uses)
    }

    /// Returns the objects that name a tag or a digest of a repository.
    pub(super) fn users(&self, repository: &str, reference: &str) -> &[Arc<Object>] {
        self.0.get(&(repository.to_owned(), reference.to_owned())).map_or(&[], Vec::as_slice)
    }
}

/// Returns a warning if the removal of a tag or a digest takes an image from a workload or one of its revisions.
pub(super) async fn warning(
    images: &Images,
    user: &User,
    repository: &str,
    reference: &str,
) -> Result<Option<String>, ApiError> {
    if is_for_development(repository) {
        return Ok(None);
    }
    let uses = Uses::read(images).await?;
    let mut users = uses.users(repository, reference).to_vec();
    // The tags of a digest are removed with it.
    let is_removed = |record: &&Record| record.repository == repository && record.digest == reference;
    for record in super::list::tagged(images).iter().filter(is_removed) {
        users.extend_from_slice(uses.users(repository, &record.reference));
    }
    if users.is_empty() {
        return Ok(None);
    }
    let separator = if reference.contains(':') { '@' } else { ':' };
    let names = describe(users, user, &images.store.view());
    Ok(Some(format!(
        "image `{repository}{separator}{reference}` is used by {names}; new Pods and rollbacks may fail until you push it again"
    )))
}

/// Returns whether a repository holds the builds of `dhow dev`.
pub(super) fn is_for_development(repository: &str) -> bool {
    repository.split('/').take(2).any(|part| part == DEVELOPMENT)
}

/// Names the workloads to which objects belong, as far as a user may see them.
fn describe(mut users: Vec<Arc<Object>>, user: &User, view: &dyn View) -> String {
    let direct: BTreeSet<Key> = users.iter().map(|object| object.key.clone()).collect();
    // One of the Pods of a workload is enough.
    let mut seen = BTreeSet::new();
    users.retain(|object| object.index.owners.is_empty() || seen.insert(object.index.owners.clone()));
    let workloads: BTreeSet<Key> = users.into_iter().map(|object| top_owner(object, view).key.clone()).collect();
    let kinds = view.kinds();
    let name = |key: &Key| {
        let kind = kinds.by_group_resource(&key.resource)?.kind();
        let revision = if direct.contains(key) { "" } else { "an earlier revision of " };
        let slash = if key.namespace.is_empty() { "" } else { "/" };
        Some(format!("{revision}{kind} {}{slash}{}", key.namespace, key.name))
    };
    let visible = workloads.iter().filter(|key| authorize_list(user, &key.resource, &key.namespace, view).is_ok());
    let mut names: Vec<String> = visible.filter_map(name).take(NAMED_MAX).collect();
    let others = workloads.len() - names.len();
    if others > 0 {
        names.push(format!("{others} other object{}", if others == 1 { "" } else { "s" }));
    }
    names.join(", ")
}

fn top_owner(object: Arc<Object>, view: &dyn View) -> Arc<Object> {
    let kinds = view.kinds();
    let owner_of = |object: &Arc<Object>| {
        let metadata = object.metadata();
        let owner = meta::list(&metadata, "metadata.ownerReferences").iter().find(|it| it["controller"] == true)?;
        let kind = kinds.by_kind(meta::text(owner, "apiVersion"), meta::text(owner, "kind"))?;
        view.get(&Key::new(kind.stored().resource(), object.key.namespace.clone(), meta::text(owner, "name")))
    };
    std::iter::successors(owner_of(&object), owner_of).take(OWNERS_MAX).last().unwrap_or(object)
}
