//! Shrinks a decoded Pod, because the agent keeps up to ten thousand in memory.

use std::sync::Arc;

use dhow_agent::ephemeral;
use dhow_agent::k8s::{Container, Pod};
use dhow_agent::volumes::api_access;

/// What was decoded of a pod, to be kept. A list that was just decoded has room for more, which comes to some KiB a pod.
pub(crate) fn compact(mut pod: Box<Pod>) -> Arc<Pod> {
    api_access::set_aside(&mut pod);
    ephemeral::join(&mut pod);
    fit(&mut pod.metadata.owner_references);
    if let Some(spec) = &mut pod.spec {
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
    Arc::from(pod)
}

fn fit_container(container: &mut Container) {
    fit(&mut container.env);
    fit(&mut container.ports);
    fit(&mut container.volume_mounts);
}

fn fit<T>(list: &mut Option<Vec<T>>) {
    list.iter_mut().for_each(Vec::shrink_to_fit);
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn no_room_is_left_over_in_what_is_kept() {
        let pod = compact(Box::new(
            serde_json::from_value(json!({
                "spec": {"containers": [{"name": "c", "env": [{"name": "A"}]}], "volumes": [{"name": "a"}]},
                "status": {"containerStatuses": [{
                    "name": "c", "ready": true, "restartCount": 0, "image": "i", "imageID": "i",
                }]},
            }))
            .unwrap(),
        ));
        let (spec, status) = (pod.spec.as_ref().unwrap(), pod.status.as_ref().unwrap());
        assert_eq!(spec.containers.capacity(), 1);
        assert_eq!(spec.containers[0].env.as_ref().unwrap().capacity(), 1);
        assert_eq!(spec.volumes.as_ref().unwrap().capacity(), 1);
        assert_eq!(status.container_statuses.as_ref().unwrap().capacity(), 1);
    }
}
