//! Names the MQTT session of a container after its workload, and gives it a directory that outlives the Pod.

pub(crate) mod sessions;
pub(crate) mod stranded;

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dhow_agent::k8s::Pod;
use dhow_api::{Tree, meta};
use dhow_engine::SavedSession;
use dhow_files::{Access, if_found};
use dhow_image::Image;
use dhow_net_types::claims::SETTINGS_NAMESPACE;
use dhow_runtime_contract::{ContainerSpec, Mount, MqttHome, SpinTrigger};

use crate::last_known::LastKnown;
use crate::layout::{Layout, component};
use crate::pod_views::workload::maker;

/// The file with the UID of a directory's namespace. The directories beside it have names in lower case.
const UID_FILE: &str = "UID";
/// Separates a default client ID from its cluster's suffix.
const SUFFIX_MARK: char = '@';
/// Commands in containers cannot write once their namespace has this much. It leaves them room when the sessions have
/// used their 256 MiB.
const COMMAND_BYTES_MAX: u64 = 5 * MqttHome::SET_ASIDE_BYTES_MAX;

/// Returns `None` if no program of the image has an MQTT trigger.
pub(super) fn of(layout: &Layout, pod: &Pod, container: &str, image: &Image) -> Option<MqttHome> {
    let programs = std::iter::once(&image.defaults).chain(image.others.iter().map(|other| &other.defaults));
    programs.filter_map(|defaults| defaults.spin.as_ref()).find_map(|spin| spin.mqtt_triggers().next())?;
    named(layout, pod, container)
}

fn named(layout: &Layout, pod: &Pod, container: &str) -> Option<MqttHome> {
    let meta = &pod.metadata;
    let node = pod.spec.as_ref()?.node_name.as_deref()?;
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
    Some(MqttHome { client_id, namespace_dir: dir.ancestors().nth(3)?.to_owned(), dir, skips_old_ids: false })
}

/// Creates the directory for a start of the container, and completes the client ID.
pub(super) async fn open(known: &LastKnown, pod: &Pod, mut home: MqttHome, attempt: u32) -> Result<MqttHome, String> {
    let namespace = |name: &str| {
        let unknown = || format!("the MQTT trigger needs the Namespace `{name}`, which the node has not received yet");
        known.object::<Tree>(&format!("namespace//{name}")).ok_or_else(unknown)
    };
    let own = namespace(pod.metadata.namespace.as_deref().unwrap_or_default())?;
    let settings = namespace(SETTINGS_NAMESPACE)?;
    let opened = dhow_tasks::spawn_blocking(move || {
        let failed = |error| format!("checking the owner of `{}` failed: {error}", home.namespace_dir.display());
        claim(&home.namespace_dir, meta::uid(&own)).map_err(failed)?;
        // A container must start on a full disk. Its session reports the error when it needs the directory.
        let _created = create(&home.set_aside());
        let suffix = meta::annotation(&settings, MqttHome::SUFFIX_ANNOTATION).unwrap_or_default();
        let saved = SavedSession::client_id(&home);
        // A container that has run without leaving that file may have had an agent of 0.4.
        let is_unrecorded = attempt > 0 && saved.is_none();
        let client_id = client_id(&home.client_id, suffix, saved);
        (home.skips_old_ids, home.client_id) = (client_id != home.client_id && !is_unrecorded, client_id);
        Ok(home)
    });
    opened.await.map_err(|error| error.to_string())?
}

/// Adds the cluster's suffix to a default ID. A node keeps the default ID that it has used, whatever its suffix.
fn client_id(plain: &str, suffix: &str, saved: Option<String>) -> String {
    let is_default =
        |id: &String| id.strip_prefix(plain).is_some_and(|end| end.is_empty() || end.starts_with(SUFFIX_MARK));
    let new = || if suffix.is_empty() { plain.to_owned() } else { format!("{plain}{SUFFIX_MARK}{suffix}") };
    saved.filter(is_default).unwrap_or_else(new)
}

/// Gives a namespace its directory, and renames that of an earlier one with its name. One without an owner is adopted.
fn claim(dir: &Path, uid: &str) -> io::Result<()> {
    static TURN: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    let _turn = TURN.lock();
    let file = dir.join(UID_FILE);
    let retired = |uid: &str| {
        let uid = component(uid).ok_or_else(|| io::Error::other(format!("`{uid}` is no UID")))?;
        Ok::<_, io::Error>(dir.with_extension(uid))
    };
    match if_found(fs::read_to_string(&file))? {
        Some(owner) if owner == uid => return Ok(()),
        Some(owner) => fs::rename(dir, retired(&owner)?)?,
        None => {}
    }
    // A restore from a backup can bring a namespace back.
    if !dir.exists() {
        if_found(fs::rename(retired(uid)?, dir))?;
    }
    if let Err(error) = create(dir).and_then(|()| dhow_files::write(&file, uid.as_bytes(), Access::Private)) {
        tracing::warn!(%error, path = %file.display(), "writing a file failed");
    }
    Ok(())
}

fn create(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Tells the triggers of a container's programs about their home.
pub(super) fn assign(home: &MqttHome, main: &mut ContainerSpec, others: &mut [ContainerSpec]) {
    main.size_limits.push((home.namespace_dir.clone(), COMMAND_BYTES_MAX));
    for spin in std::iter::once(main).chain(others).filter_map(|spec| spec.spin.as_mut()) {
        for trigger in &mut Arc::make_mut(spin).triggers {
            if let SpinTrigger::Mqtt(trigger) = trigger {
                trigger.home = home.clone();
            }
        }
    }
}

/// Shows the toolbox the messages that were set aside.
pub(super) async fn mount(home: MqttHome) -> Option<Mount> {
    let host = home.set_aside();
    let guest = MqttHome::SET_ASIDE_PATH.to_owned();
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
                skips_old_ids: false,
            });
            assert_eq!(named(&Layout::new("/d".as_ref()), &pod, "c"), expected);
        }
    }

    #[test]
    fn only_a_new_session_gets_the_suffix_of_its_cluster() {
        for (suffix, saved, expected) in [
            ("", None, "n:p:c"),
            ("new", None, "n:p:c@new"),
            ("new", Some("n:p:c"), "n:p:c"),
            ("new", Some("n:p:c@old"), "n:p:c@old"),
            ("", Some("n:p:c@old"), "n:p:c@old"),
            ("new", Some("n:p:chosen"), "n:p:c@new"),
        ] {
            assert_eq!(client_id("n:p:c", suffix, saved.map(str::to_owned)), expected);
        }
    }

    #[test]
    fn a_namespace_gets_only_its_own_files_and_those_of_release_0_5() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("n");
        let message = root.path().join("n/message");
        create(&dir).unwrap();
        fs::write(&message, "").unwrap();
        for (uid, has_message) in [("a", true), ("a", true), ("b", false), ("a", true), ("b", false)] {
            claim(&dir, uid).unwrap();
            assert_eq!((message.exists(), root.path().join("n.a/message").exists()), (has_message, !has_message));
        }
        fs::write(dir.join(UID_FILE), "").unwrap();
        assert!(claim(&dir, "b").is_err());
    }
}
