//! Publishes the cluster's address ranges and outer Services on `kube-system`, which every node receives and saves
//! for offline starts.

use super::{Leader, SERVICE_AGAIN};
use crate::membership::ranges::Ranges;
use dhow_api::kinds::Kinds;
use dhow_api::meta;
use dhow_api::status::ApiError;
use dhow_gate::write::{self as plan, Name};
use dhow_net_types::claims::SETTINGS_NAMESPACE;
use dhow_net_types::{CLUSTER_RANGES, OUTER_SERVICES};
use dhow_store::{Filter, From};

/// Sets the annotations to the recorded ranges and the configured outer Services.
pub(super) async fn publish(leader: &Leader) -> Result<(), ApiError> {
    let kind = Kinds::built_in().by_kind("v1", "Namespace").ok_or_else(ApiError::no_such_path)?;
    let name = Name { namespace: "", name: SETTINGS_NAMESPACE };
    let ranges = Ranges::stored(&leader.store.replica.state()).unwrap_or_default();
    let stored = leader.store.replica.state().get(&plan::key_of(kind, name)).cloned();
    let Some(mut tree) = stored.map(|namespace| namespace.tree()) else { return Ok(()) };
    let outer = leader.outer_services.as_ref().map(ToString::to_string);
    let mut wanted: Vec<(&str, &str)> = outer.iter().map(|list| (OUTER_SERVICES, list.as_str())).collect();
    if ranges != Ranges::default() || CLUSTER_RANGES.iter().any(|key| meta::annotation(&tree, key).is_some()) {
        wanted.extend(CLUSTER_RANGES.into_iter().zip([ranges.cluster_cidr.as_str(), ranges.service_cidr.as_str()]));
    }
    if wanted.iter().all(|(key, value)| meta::annotation(&tree, key).unwrap_or_default() == *value) {
        return Ok(());
    }
    for (annotation, value) in wanted {
        meta::set_annotation(&mut tree, annotation, value);
    }
    leader.admission.write(kind, false, |ctx| plan::update(&ctx.unasked(), kind, name, tree.clone())).await.map(drop)
}

/// Restores the annotations whenever they are changed or removed.
pub(super) async fn keep(leader: &Leader) {
    while let Ok(mut namespaces) = leader.store.replica.watch(Filter::new("namespaces", None), From::Now) {
        match publish(leader).await {
            Ok(()) => {
                if namespaces.next().await.is_none() {
                    return;
                }
            }
            Err(error) if error.code == 409 => {}
            Err(error) => {
                leader.store.health.note_failure("publishing the cluster's address ranges", &error.message);
                tokio::time::sleep(SERVICE_AGAIN).await;
            }
        }
    }
}
