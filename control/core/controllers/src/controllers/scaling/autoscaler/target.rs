//! The workload that an autoscaler scales.

use crate::cache::Cache;
use crate::plan::Ctx;
use crate::views::{Autoscaler, Pod, Reference, custom_scale};
use dhow_api::kinds::{Kind, Subresource};
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, meta};
use dhow_state::{Key, Object};
use std::sync::Arc;

/// A workload by its `scale` subresource.
pub(super) struct Target<'a> {
    pub(super) object: &'a Arc<Object>,
    /// The version through which it is read and scaled.
    pub(super) kind: &'a Kind,
    /// `spec.replicas`
    pub(super) wanted: i64,
    /// `status.replicas`
    pub(super) present: i64,
    pub(super) selector: LabelSelector,
}

/// The workload that a reference names, or why it cannot be scaled.
pub(super) fn find<'a>(cache: &'a Cache, namespace: &str, to: &Reference) -> Result<Target<'a>, String> {
    let group = to.group();
    let name = to.name.as_str();
    let kinds = cache.kinds().all().iter().filter(|kind| (kind.group(), kind.kind()) == (group, &*to.kind));
    let mut kinds = kinds.map(Kind::stored).peekable();
    let unknown = || format!("no matches for kind {:?} in group {group:?}", to.kind);
    kinds.peek().ok_or_else(unknown)?;
    let kind =
        kinds.find(|kind| kind.has(Subresource::Scale)).ok_or("the server could not find the requested resource")?;
    let resource = kind.resource();
    let object = cache.object(&Key::new(resource.as_str(), namespace, name));
    let object = object.ok_or_else(|| format!("{resource} {name:?} not found"))?;
    if kind.is_custom() {
        let tree = object.tree();
        let (kind, scale) = custom_scale(cache.kinds(), object).ok_or_else(|| {
            let version = meta::api_version(&tree);
            format!("{resource} {name:?} is stored as {version}: add a scale subresource to that version")
        })?;
        let text = scale.selector.as_deref().map_or("", |path| meta::text(&tree, path));
        let selector = if text.is_empty() { None } else { LabelSelector::parse(text).ok() };
        return Ok(Target {
            object,
            kind,
            wanted: meta::int(&tree, &scale.spec_replicas).unwrap_or(0),
            present: meta::int(&tree, &scale.status_replicas).unwrap_or(0),
            selector: selector.unwrap_or_else(LabelSelector::nothing),
        });
    }
    let spec = object.part("spec");
    let status = object.part("status");
    Ok(Target {
        object,
        kind,
        wanted: meta::int(&spec, "replicas").unwrap_or(1),
        present: meta::int(&status, "replicas").unwrap_or(0),
        selector: selector(&spec),
    })
}

/// The oldest of the workloads has labels where the others have a selector.
fn selector(spec: &Tree) -> LabelSelector {
    let selector = meta::at(spec, "selector").unwrap_or(&Tree::Null);
    let is_plain = selector.as_object().is_some_and(|map| map.values().all(Tree::is_string));
    let found = match is_plain {
        true => LabelSelector::from_tree(&serde_json::json!({"matchLabels": selector})),
        false => LabelSelector::from_tree(selector),
    };
    found.unwrap_or_else(|_| LabelSelector::nothing())
}

impl<'a> Target<'a> {
    /// Its pods, by name.
    pub(super) fn pods(&self, cache: &'a Cache) -> Vec<&'a Arc<Pod>> {
        cache.pods_selected(&self.object.key.namespace, &self.selector)
    }
}

/// The names of all autoscalers that pods belong to, if there are several. What the others look after is known from
/// their own last rounds: to find it out anew would cost each of a thousand autoscalers a look at a thousand targets.
pub(super) fn rivals(ctx: &Ctx<'_>, own: &Autoscaler, pods: &[&Arc<Pod>]) -> Vec<String> {
    let namespace = &own.object.key.namespace;
    let takes = |other: &&Arc<Autoscaler>| {
        other.object.key == own.object.key
            || ctx.memories.of(&other.object.key).is_some_and(|other| {
                !other.selector.is_everything()
                    && pods.iter().any(|pod| other.selector.matches_labels(&pod.object.index.labels))
            })
    };
    let names = ctx.cache.all::<Autoscaler>(namespace).filter(takes);
    let names: Vec<String> = names.map(|one| format!("{namespace}/{}", one.object.key.name)).collect();
    if names.len() > 1 { names } else { Vec::new() }
}
