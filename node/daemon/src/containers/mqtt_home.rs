//! Names the MQTT session of a container after its workload, and gives it a directory that outlives the Pod.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::Arc;

use dhow_agent::k8s::Pod;
use dhow_image::Image;
use dhow_runtime_contract::{ContainerSpec, Mount, MqttHome, SpinTrigger};

use crate::layout::{Layout, component};
use crate::workload::maker;

/// Returns `None` if no program of the image has an MQTT trigger.
pub(super) fn of(layout: &Layout, pod: &Pod, container: &str, image: &Image) -> Option<MqttHome> {
    let programs = std::iter::once(&image.defaults).chain(image.others.iter().map(|other| &other.defaults));
    programs.filter_map(|defaults| defaults.spin.as_ref()).find_map(|spin| spin.mqtt_triggers().next())?;
    named(layout, pod, container)
}

fn named(layout: &Layout, pod: &Pod, container: &str) -> Option<MqttHome> {
    let (meta, node) = (&pod.metadata, pod.spec.as_ref()?.node_name.as_deref()?);
    let namespace = meta.namespace.as_deref()?;
    let owner = meta.owner_references.iter().flatten().find(|owner| owner.controller == Some(true));
    // A Pod that keeps its name takes its session to another node.
    let workload = owner.filter(|owner| owner.kind != "StatefulSet").map(|owner| {
        let kind = if owner.kind == "ReplicaSet" { "deployment".to_owned() } else { owner.kind.to_lowercase() };
        (kind, maker(pod))
    });
    // The kind and name in an owner reference can be any text.
    let (kind, name, client_id) = match workload.filter(|(kind, name)| component(kind).and(component(name)).is_some()) {
        Some((kind, name)) => (kind.clone(), name.clone(), format!("{namespace}:{kind}:{name}:{container}:{node}")),
        None => ("pod".to_owned(), meta.name.clone()?, format!("{namespace}:{}:{container}", meta.name.as_ref()?)),
    };
    let dir = layout.mqtt_session([namespace, &kind, &name, container])?;
    Some(MqttHome { client_id, namespace_dir: dir.ancestors().nth(3)?.to_owned(), dir })
}

/// Creates the directory, and tells the triggers of a container's programs about it.
pub(super) async fn assign(home: MqttHome, main: &mut ContainerSpec, others: &mut [ContainerSpec]) {
    let dir = home.set_aside();
    // This limits commands in the container. It leaves them room when the session has used all of its own.
    main.size_limits.push((dir.clone(), 2 * MqttHome::SET_ASIDE_BYTES_MAX));
    for spin in std::iter::once(main).chain(others).filter_map(|spec| spec.spin.as_mut()) {
        for trigger in &mut Arc::make_mut(spin).triggers {
            if let SpinTrigger::Mqtt(trigger) = trigger {
                trigger.home = home.clone();
            }
        }
    }
    // A container must start on a full disk. Its session reports the error when it needs the directory.
    let _created = dhow_tasks::spawn_blocking(move || DirBuilder::new().recursive(true).mode(0o700).create(dir)).await;
}

/// Shows the toolbox the messages that were set aside.
pub(super) async fn mount(home: MqttHome) -> Option<Mount> {
    let (host, guest) = (home.set_aside(), MqttHome::SET_ASIDE_PATH.to_owned());
    tokio::fs::metadata(&host).await.ok()?;
    Some(Mount { host, below: PathBuf::new(), guest, read_only: false, volume: None, is_persistent: false })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_session_is_named_after_what_outlives_the_pod() {
        let owner = |kind: &str, name: &str| json!([{"kind": kind, "name": name, "controller": true}]);
        for (owners, expected) in [
            (owner("ReplicaSet", "web-5d4"), Some(("n:deployment:web:c:till", "/d/mqtt/n/deployment/web/c"))),
            (owner("DaemonSet", "web"), Some(("n:daemonset:web:c:till", "/d/mqtt/n/daemonset/web/c"))),
            (owner("StatefulSet", "web"), Some(("n:web-0:c", "/d/mqtt/n/pod/web-0/c"))),
            (json!([]), Some(("n:web-0:c", "/d/mqtt/n/pod/web-0/c"))),
            (owner("Boat", "../other"), Some(("n:web-0:c", "/d/mqtt/n/pod/web-0/c"))),
        ] {
            let meta = json!({"name": "web-0", "namespace": "n", "labels": {"pod-template-hash": "5d4"},
                "ownerReferences": owners});
            let pod = serde_json::from_value(json!({"metadata": meta, "spec": {"nodeName": "till"}})).unwrap();
            let expected = expected.map(|(id, dir)| MqttHome {
                client_id: id.to_owned(),
                dir: dir.into(),
                namespace_dir: "/d/mqtt/n".into(),
            });
            assert_eq!(named(&Layout::new("/d".as_ref()), &pod, "c"), expected);
        }
    }
}
