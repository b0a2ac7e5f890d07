//! The volume with credentials for the API server. Nearly every Pod has it, but few programs read it.
//!
//! The agent therefore stores Pods without it ([`set_aside`]) and creates its files on first access ([`alone`]). If the
//! volume is mounted differently from how admission mounts it, it is treated as an ordinary volume.

use std::sync::{Arc, LazyLock};

use dhow_api::kinds::api_access::{DIR, NAME_PREFIX, source};

use crate::ephemeral::is_ephemeral;
use crate::k8s::{Container, Pod, PodSpec, ProjectedVolumeSource, Volume, VolumeMount};

/// The volume's name where its own is not known any more.
pub const NAME: &str = "kube-api-access";

static SOURCE: LazyLock<ProjectedVolumeSource> =
    LazyLock::new(|| serde_json::from_value(source()).expect("the constant is a valid projected volume"));

/// Takes the volume out of a pod that is to be kept. From then on `automountServiceAccountToken` says whether it was there.
pub fn set_aside(pod: &mut Pod) {
    let Some(spec) = pod.spec.as_mut().map(Arc::make_mut) else { return };
    let is_it = |volume: &Volume| volume.name.starts_with(NAME_PREFIX) && volume.projected.as_ref() == Some(&*SOURCE);
    let found = spec.volumes.iter().flatten().position(is_it);
    let name = found.and_then(|at| Some(spec.volumes.as_ref()?[at].name.clone()));
    let is_plain = name.is_some_and(|name| containers(spec).all(|container| mounts_only(container, &name)));
    spec.automount_service_account_token = Some(is_plain);
    let (Some(at), true) = (found, is_plain) else { return };
    spec.volumes.iter_mut().for_each(|volumes| drop(volumes.remove(at)));
    spec.volumes.take_if(|volumes| volumes.is_empty());
    for container in spec.init_containers.iter_mut().flatten().chain(&mut spec.containers) {
        container.volume_mounts.iter_mut().for_each(|mounts| mounts.retain(|mount| mount.mount_path != DIR));
        container.volume_mounts.take_if(|mounts| mounts.is_empty());
    }
}

fn containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.init_containers.iter().flatten().chain(&spec.containers)
}

/// Whether a container mounts the volume as admission does it, and nothing else of it.
fn mounts_only(container: &Container, volume: &str) -> bool {
    let usual = VolumeMount {
        name: volume.to_owned(),
        mount_path: DIR.to_owned(),
        read_only: Some(true),
        ..VolumeMount::default()
    };
    let mut mounts =
        container.volume_mounts.iter().flatten().filter(|mount| mount.name == volume || mount.mount_path == DIR);
    mounts.next() == Some(&usual) && mounts.next().is_none()
}

/// Where a container sees the volume that was set aside.
pub fn path(pod: &Pod, container: &Container) -> Option<&'static str> {
    let is_set_aside = pod.spec.as_ref()?.automount_service_account_token == Some(true);
    (is_set_aside && !is_ephemeral(pod, &container.name)).then_some(DIR)
}

/// The pod as one that has this volume alone, to be filled like any other.
pub fn alone(pod: &Pod) -> Pod {
    let volume = Volume { name: NAME.to_owned(), projected: Some(SOURCE.clone()), ..Volume::default() };
    let account = pod.spec.as_ref().and_then(|spec| spec.service_account_name.clone());
    let spec = PodSpec { volumes: Some(vec![volume]), service_account_name: account, ..PodSpec::default() };
    Pod { metadata: pod.metadata.clone(), spec: Some(spec.into()), status: None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn pod(volumes: Value, mounts: Value) -> Pod {
        let container = |name: &str, mounts: &Value| json!({"name": name, "volumeMounts": mounts});
        let spec = json!({
            "serviceAccountName": "web", "volumes": volumes,
            "initContainers": [container("first", &mounts)], "containers": [container("main", &mounts)],
            "ephemeralContainers": [{"name": "debug"}],
        });
        serde_json::from_value(json!({"metadata": {"name": "p", "namespace": "ns"}, "spec": spec})).unwrap()
    }

    #[test]
    fn what_admission_adds_is_set_aside_and_the_rest_stays() {
        let usual = || json!({"name": "kube-api-access-x", "projected": source()});
        let mount = || json!({"name": "kube-api-access-x", "mountPath": DIR, "readOnly": true});
        let data = || json!({"name": "data", "emptyDir": {}});
        let mut other = usual();
        other["projected"]["sources"][0]["serviceAccountToken"]["audience"] = "vault".into();
        let part = json!({"name": "kube-api-access-x", "mountPath": "/ca", "subPath": "ca.crt"});
        for (volumes, mounts, left) in [
            (json!([usual()]), json!([mount()]), Some(0)),
            (json!([data(), usual()]), json!([{"name": "data", "mountPath": "/data"}, mount()]), Some(1)),
            (json!([other]), json!([mount()]), None),
            (json!([usual()]), json!([mount(), part]), None),
            (json!([usual(), data()]), json!([{"name": "data", "mountPath": DIR}]), None),
            (json!([data()]), json!([]), None),
        ] {
            let mut kept = pod(volumes, mounts);
            let before = kept.clone();
            set_aside(&mut kept);
            let spec = kept.spec.as_ref().unwrap();
            let paths = containers(spec).map(|container| path(&kept, container)).collect::<Vec<_>>();
            assert_eq!(paths, [left.map(|_| DIR); 2]);
            let count = spec.volumes.as_ref().map_or(0, Vec::len);
            assert_eq!(count, left.unwrap_or(before.spec.unwrap().volumes.as_ref().unwrap().len()));
            let debug = Container { name: "debug".to_owned(), ..Container::default() };
            assert_eq!(path(&kept, &debug), None, "as upstream");
        }
    }

    #[test]
    fn the_volume_alone_needs_the_token_of_the_pods_account() {
        let references = crate::volumes::references(&alone(&pod(json!([]), json!([]))));
        assert_eq!(references.tokens.first().unwrap().account, "web");
        assert!(references.config_maps.contains("kube-root-ca.crt"));
    }
}
