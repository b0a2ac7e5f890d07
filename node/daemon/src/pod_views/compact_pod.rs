//! Shrinks a decoded Pod, because the agent keeps up to 100,000 in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use dhow_agent::ephemeral;
use dhow_agent::k8s::{Container, Pod, PodSpec};
use dhow_agent::volumes::api_access;
use serde::{Deserialize, Deserializer};

use crate::collections::interner::Interner;

static SPECS: Interner<PodSpec> = Interner::new();
static LABELS: Interner<BTreeMap<String, String>> = Interner::new();

/// A Pod of the API server. It is shrunk as it is decoded, so that a list never holds all Pods at their full size.
pub(crate) struct CompactPod(pub(crate) Arc<Pod>);

impl<'de> Deserialize<'de> for CompactPod {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut pod = Pod::deserialize(deserializer)?;
        api_access::set_aside(&mut pod);
        ephemeral::join(&mut pod);
        Ok(Self(compact(pod)))
    }
}

/// Shares the parts that replicas have in common, and drops the spare capacity of lists, which is some KiB a Pod.
pub(crate) fn compact(mut pod: Pod) -> Arc<Pod> {
    fit(&mut pod.metadata.owner_references);
    if let Some(spec) = pod.spec.as_mut().map(Arc::make_mut) {
        spec.containers.shrink_to_fit();
        spec.containers.iter_mut().for_each(fit_container);
        spec.init_containers.iter_mut().flatten().for_each(fit_container);
        fit(&mut spec.init_containers);
        fit(&mut spec.volumes);
    }
    if let Some(status) = &mut pod.status {
        fit(&mut status.conditions);
        fit(&mut status.container_statuses);
        fit(&mut status.init_container_statuses);
        fit(&mut status.ephemeral_container_statuses);
        fit(&mut status.host_ips);
        fit(&mut status.pod_ips);
    }
    pod.spec.iter_mut().for_each(|spec| SPECS.share(spec));
    pod.metadata.labels.iter_mut().chain(&mut pod.metadata.annotations).for_each(|map| LABELS.share(map));
    Arc::new(pod)
}

fn fit_container(container: &mut Container) {
    fit(&mut container.env);
    fit(&mut container.ports);
    fit(&mut container.volume_mounts);
}

/// Moves the items, because the allocator keeps the whole block of a list that shrinks by less than half.
fn fit<T>(list: &mut Option<Vec<T>>) {
    if let Some(list) = list.as_mut().filter(|list| list.len() < list.capacity()) {
        let mut exact = Vec::with_capacity(list.len());
        exact.append(list);
        *list = exact;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn replicas_share_their_spec_and_labels() {
        use dhow_api::kinds::api_access::{DIR, NAME_PREFIX, source};
        let replica = |suffix: &str, image: &str| {
            let volume = format!("{NAME_PREFIX}{suffix}");
            let mount = json!({"name": volume, "mountPath": DIR, "readOnly": true});
            let spec = json!({
                "containers": [{"name": "c", "image": image, "volumeMounts": [mount]}],
                "volumes": [{"name": volume, "projected": source()}],
            });
            let pod = json!({"metadata": {"name": suffix, "labels": {"app": image}}, "spec": spec});
            let CompactPod(pod) = serde_json::from_value(pod).unwrap();
            (pod.spec.clone().unwrap(), pod.metadata.labels.clone().unwrap())
        };
        let first = replica("a", "web");
        let second = replica("b", "web");
        let other = replica("a", "shop");
        assert!(Arc::ptr_eq(&first.0, &second.0) && Arc::ptr_eq(&first.1, &second.1));
        assert_eq!((other.0.containers[0].image.as_deref(), other.1["app"].as_str()), (Some("shop"), "shop"));
    }

    #[test]
    fn no_room_is_left_over_in_what_is_kept() {
        let pod = compact(
            serde_json::from_value(json!({
                "spec": {"containers": [{"name": "c", "env": [{"name": "A"}]}], "volumes": [{"name": "a"}]},
                "status": {"containerStatuses": [{
                    "name": "c", "ready": true, "restartCount": 0, "image": "i", "imageID": "i",
                }]},
            }))
            .unwrap(),
        );
        let spec = pod.spec.as_ref().unwrap();
        let status = pod.status.as_ref().unwrap();
        assert_eq!(spec.containers.capacity(), 1);
        assert_eq!(spec.containers[0].env.as_ref().unwrap().capacity(), 1);
        assert_eq!(spec.volumes.as_ref().unwrap().capacity(), 1);
        assert_eq!(status.container_statuses.as_ref().unwrap().capacity(), 1);
    }
}
