//! Table tests of volumes and their content.

use super::*;
use crate::env::ClaimedVolume;
use serde_json::json;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

fn place() -> PodLocation {
    PodLocation {
        node_name: "n1".into(),
        host_ips: IpAddr::from([127, 0, 0, 1]).into(),
        pod_ips: IpAddr::from([10, 64, 0, 2]).into(),
        allocatable_cpu_m: 2000,
        allocatable_memory: 1 << 30,
        allocatable_storage: 1 << 30,
        limits_since: dhow_types::Time::from_ms(60_500),
    }
}

fn pod(volumes: serde_json::Value, mounts: serde_json::Value) -> Pod {
    serde_json::from_value(json!({
        "metadata": {"name": "web", "namespace": "default", "uid": "u1", "labels": {"app": "web", "a\"b": "c"}},
        "spec": {"containers": [{"name": "c", "volumeMounts": mounts}], "volumes": volumes},
    }))
    .unwrap()
}

fn objects() -> Objects {
    let text = |pairs: &[(&str, &str)]| {
        let data = pairs.iter().map(|(k, v)| ((*k).to_owned(), v.as_bytes().to_vec())).collect();
        Arc::new(Entries { data, binary: BTreeMap::new() })
    };
    Objects {
        config_maps: BTreeMap::from([("conf".to_owned(), text(&[("a", "1"), ("b", "2")]))]),
        secrets: BTreeMap::from([("pass".to_owned(), text(&[("word", "x")]))]),
        tokens: BTreeMap::from([
            (wish("", 3600), Ok("for-the-api".to_owned())),
            (wish("vault", 600), Ok("for-the-vault".to_owned())),
            (wish("gone", 3600), Err("failed to fetch token: not found".to_owned())),
        ]),
        ..Objects::default()
    }
}

fn wish(audience: &str, seconds: i64) -> TokenRequest {
    TokenRequest { account: "default".to_owned(), audience: audience.to_owned(), seconds }
}

/// Each file as `path=content:mode`, behind `secret` if no disk should have them.
fn files(volumes: serde_json::Value) -> Result<String, String> {
    let plan = plan(&pod(volumes, json!([])), &place(), &objects()).remove(0).map_err(|e| e.to_string())?;
    let VolumeContent::Files { files, secret } = &plan.content else { return Ok(format!("{:?}", plan.content)) };
    let one = |(path, f): (&String, &FilePlan)| format!("{path}={}:{:o}", String::from_utf8_lossy(&f.bytes), f.mode);
    let mark = secret.then(|| "secret".to_owned());
    Ok(mark.into_iter().chain(files.iter().map(one)).collect::<Vec<_>>().join(" "))
}

#[test]
fn volumes_hold_what_their_sources_say() {
    let cases = [
        (json!([{"name": "v", "configMap": {"name": "conf"}}]), Ok("a=1:644 b=2:644")),
        (
            json!([{"name": "v", "configMap": {"name": "conf", "defaultMode": 256,
                "items": [{"key": "b", "path": "x/y"}]}}]),
            Ok("x/y=2:400"),
        ),
        (json!([{"name": "v", "configMap": {"name": "none", "optional": true}}]), Ok("")),
        (
            json!([{"name": "v", "image": {"reference": "site:1.0"}}]),
            Ok(r#"Image { reference: "site:1.0", policy: IfNotPresent }"#),
        ),
        (json!([{"name": "v", "secret": {"secretName": "pass"}}]), Ok("secret word=x:644")),
        // It may come later.
        (json!([{"name": "v", "secret": {"secretName": "none", "optional": true}}]), Ok("secret")),
        (
            json!([{"name": "v", "projected": {"sources": [{"configMap": {"name": "conf", "items": [{"key": "a", "path": "a"}]}}]}}]),
            Ok("a=1:644"),
        ),
        (
            json!([{"name": "v", "projected": {"defaultMode": 256, "sources": [
                {"serviceAccountToken": {"path": "token", "expirationSeconds": 3600}},
                {"serviceAccountToken": {"path": "to/vault", "audience": "vault", "expirationSeconds": 600}},
                {"configMap": {"name": "conf", "items": [{"key": "a", "path": "ca.crt"}]}}]}}]),
            Ok("secret ca.crt=1:400 to/vault=for-the-vault:400 token=for-the-api:400"),
        ),
        (
            json!([{"name": "v", "projected": {"sources": [{"serviceAccountToken": {"path": "t", "audience": "x"}}]}}]),
            Err("MountVolume.SetUp failed for volume \"v\" : no token for service account \"default\""),
        ),
        (
            json!([{"name": "v", "projected": {"sources": [{"serviceAccountToken": {"path": "t", "audience": "gone"}}]}}]),
            Err("MountVolume.SetUp failed for volume \"v\" : failed to fetch token: not found"),
        ),
        (
            json!([{"name": "v", "configMap": {"name": "none"}}]),
            Err("MountVolume.SetUp failed for volume \"v\" : configmap \"none\" not found"),
        ),
        (
            json!([{"name": "v", "secret": {"secretName": "pass", "items": [{"key": "no", "path": "p"}]}}]),
            Err("MountVolume.SetUp failed for volume \"v\" : references non-existent secret key: no"),
        ),
        (
            json!([{"name": "v", "configMap": {"name": "conf", "items": [{"key": "a", "path": "../../etc/x"}]}}]),
            Err("MountVolume.SetUp failed for volume \"v\" : path `../../etc/x` must stay inside the volume"),
        ),
        (
            json!([{"name": "v", "downwardAPI": {"items": [
                {"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}},
                {"path": "cpu", "resourceFieldRef": {"containerName": "c", "resource": "limits.cpu"}}]}}]),
            Ok("cpu=2:644 labels=a\"b=\"c\"\napp=\"web\":644"),
        ),
        (
            json!([{"name": "v", "projected": {"sources": [{"configMap": {"name": "conf"}},
                {"secret": {"name": "pass", "items": [{"key": "word", "path": "s/w", "mode": 256}]}}]}}]),
            Ok("secret a=1:644 b=2:644 s/w=x:400"),
        ),
        (json!([{"name": "v", "emptyDir": {}}]), Ok("Empty { in_memory: false }")),
        (json!([{"name": "v", "emptyDir": {"medium": "Memory"}}]), Ok("Empty { in_memory: true }")),
        (
            json!([{"name": "v", "emptyDir": {"medium": "memory"}}]),
            Err(
                "MountVolume.SetUp failed for volume \"v\" : unknown storage medium \"memory\"; use Memory, or omit it to use the disk",
            ),
        ),
    ];
    for (volumes, expected) in cases {
        let found = files(volumes.clone());
        assert_eq!(found.as_ref().map(String::as_str).map_err(String::as_str), expected, "{volumes}");
    }
    let unsupported = files(json!([{"name": "v", "nfs": {"server": "s", "path": "/"}}])).unwrap_err();
    assert!(unsupported.contains("use emptyDir"), "{unsupported}");
}

#[test]
fn mounts_name_volume_part_and_place() {
    let pod = pod(
        json!([{"name": "e", "emptyDir": {}}, {"name": "c", "configMap": {"name": "conf"}}]),
        json!([
            {"name": "e", "mountPath": "/data", "subPathExpr": "$(POD)/x"}, {"name": "c", "mountPath": "/etc/c"},
            {"name": "c", "mountPath": "/etc/d", "subPath": "d"}]),
    );
    let container = &pod.spec.as_ref().unwrap().containers[0];
    let env = [("POD".to_owned(), "web".to_owned())];
    let found = mounts(&pod, container, &env).unwrap();
    let mount = |volume: &str, sub_path: &str, guest: &str, (read_only, frozen)| MountPlan {
        volume: volume.into(),
        sub_path: sub_path.into(),
        guest: guest.into(),
        read_only,
        frozen,
        is_persistent: false,
    };
    let expected = [
        mount("e", "web/x", "/data", (false, false)),
        mount("c", "", "/etc/c", (true, false)),
        mount("c", "d", "/etc/d", (true, true)),
    ];
    assert_eq!(found, expected);
    let env = [("POD".to_owned(), "..".to_owned())];
    assert!(matches!(mounts(&pod, container, &env), Err(VolumeFault::Path { .. })));
    let missing = mounts(&pod, container, &[]).unwrap_err().to_string();
    assert_eq!(missing, "container cannot mount volume \"e\": missing value for \"POD\"");
}

#[test]
fn a_mount_lies_at_one_path_however_it_is_written() {
    for (written, path) in [
        ("/data", "/data"),
        ("/data/", "/data"),
        ("data", "/data"),
        ("//srv/./data", "/srv/data"),
        ("/srv/../../data", "/data"),
        ("/", "/"),
    ] {
        let pod = pod(json!([{"name": "v", "emptyDir": {}}]), json!([{"name": "v", "mountPath": written}]));
        let found = mounts(&pod, &pod.spec.as_ref().unwrap().containers[0], &[]).unwrap();
        assert_eq!(found[0].guest, path, "{written}");
    }
}

/// A claim that is bound to a volume of this node, with changes to both, and what comes of it.
#[test]
fn a_claimed_volume_is_a_directory_of_the_node_that_it_names() {
    let on = |node: &str| {
        json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [
            {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}]}})
    };
    let local = json!({"csi": {"driver": LOCAL_DRIVER, "volumeHandle": "pvc-1"}, "nodeAffinity": on("n1")});
    let sized = |driver: &str, attributes| {
        json!({"csi": {"driver": driver, "volumeHandle": "pvc-1", "volumeAttributes": attributes},
            "nodeAffinity": on("n1"), "capacity": {"storage": "1Ki"}})
    };
    // Only replication creates a replicated volume, so for a mount it counts as created.
    let content = |is_replicated, size_limit| {
        let (handle, volume, was_created) = ("pvc-1".to_owned(), String::new(), is_replicated);
        format!("{:?}", VolumeContent::Local { handle, volume, was_created, is_replicated, size_limit })
    };
    let plain = json!({"spec": {}});
    let cases = [
        (json!({}), local.clone(), Ok(&*content(false, None))),
        (json!({}), sized(LOCAL_DRIVER, json!({})), Ok(&*content(false, None))),
        (json!({}), sized(LOCAL_DRIVER, json!({"enforceSize": "true"})), Ok(&*content(false, Some(1024)))),
        (json!({}), sized("dhow.dev/replicated", json!({})), Ok(&*content(true, Some(1024)))),
        (json!({}), sized("dhow.dev/replicated", json!({"enforceSize": "false"})), Ok(&*content(true, None))),
        (json!({}), json!({"hostPath": {"path": "/mnt"}}), Ok("HostPath { path: \"/mnt\", kind: \"\" }")),
        (json!({}), json!({"local": {"path": "/mnt"}}), Ok("HostPath { path: \"/mnt\", kind: \"Directory\" }")),
        (json!({}), json!({"nfs": {"server": "s", "path": "/"}}), Err("this node does not support this volume type")),
        (json!({"metadata": {"deletionTimestamp": "2026-01-02T15:04:05Z"}}), local.clone(), Err("is being deleted")),
        (json!({"metadata": {"uid": "c2"}}), local.clone(), Err("is bound to another claim")),
        (json!({"status": {"phase": "Pending"}}), local.clone(), Err("has no volume: its phase is \"Pending\"")),
        (
            plain.clone(),
            json!({"csi": {"driver": "x", "volumeHandle": "y"}}),
            Err("this node does not support this volume type"),
        ),
        (plain.clone(), json!({"csi": local["csi"], "nodeAffinity": on("n2")}), Err("the volume is on another node")),
        (plain.clone(), json!({"csi": local["csi"]}), Err("the volume is on another node")),
        (plain, json!({"csi": local["csi"], "volumeMode": "Block"}), Err("block volumes are not supported")),
    ];
    for (claim_change, source, wanted) in cases {
        let mut claim = json!({"metadata": {"name": "data", "uid": "c1"}, "status": {"phase": "Bound"}});
        for (part, fields) in claim_change.as_object().unwrap() {
            for (field, value) in fields.as_object().unwrap() {
                claim[part][field] = value.clone();
            }
        }
        let mut volume = json!({"spec": source});
        volume["spec"]["claimRef"] = json!({"name": "data", "uid": "c1"});
        let claimed = ClaimedVolume {
            claim: serde_json::from_value(claim).unwrap(),
            volume: serde_json::from_value(volume).ok(),
        };
        let objects = Objects { claims: BTreeMap::from([("data".to_owned(), claimed)]), ..objects() };
        let pod = pod(json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]), json!([]));
        let found = plan(&pod, &place(), &objects).remove(0).map(|plan| format!("{:?}", plan.content));
        match (found.map_err(|fault| fault.to_string()), wanted) {
            (Ok(found), Ok(wanted)) => assert_eq!(found, wanted),
            (Err(found), Err(wanted)) => assert!(found.contains(wanted), "{found}"),
            (found, wanted) => panic!("{source}: {found:?} instead of {wanted:?}"),
        }
    }
    let pod = pod(json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]), json!([]));
    let missing = plan(&pod, &place(), &objects()).remove(0).unwrap_err().to_string();
    assert_eq!(missing, "MountVolume.SetUp failed for volume \"v\" : persistentvolumeclaim \"data\" not found");
    assert_eq!(references(&pod).claims, BTreeSet::from(["data".to_owned()]));
}

#[test]
fn an_ephemeral_claim_must_be_the_pods_own() {
    let pod = pod(json!([{"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": {}}}}]), json!([]));
    assert_eq!(references(&pod).claims, BTreeSet::from(["web-v".to_owned()]));
    let volume: PersistentVolume = serde_json::from_value(json!({"spec": {"claimRef": {"uid": "c1"},
        "hostPath": {"path": "/mnt"}}}))
    .unwrap();
    for (owner, ok) in [("u1", true), ("u2", false)] {
        let claim = serde_json::from_value(json!({"metadata": {"uid": "c1", "ownerReferences": [
            {"apiVersion": "v1", "kind": "Pod", "name": "web", "uid": owner}]}, "status": {"phase": "Bound"}}));
        let claimed = ClaimedVolume { claim: claim.unwrap(), volume: Some(volume.clone()) };
        let objects = Objects { claims: BTreeMap::from([("web-v".to_owned(), claimed)]), ..objects() };
        assert_eq!(plan(&pod, &place(), &objects)[0].is_ok(), ok, "{owner}");
    }
}

#[test]
fn a_node_knows_the_sizes_of_its_own_volumes() {
    for (node, driver, capacity, wanted) in [
        ("n1", LOCAL_DRIVER, json!({"storage": "1Ki"}), Some(("pvc-1".to_owned(), 1024))),
        ("n2", LOCAL_DRIVER, json!({"storage": "1Ki"}), None),
        ("n1", "other", json!({"storage": "1Ki"}), None),
        ("n1", LOCAL_DRIVER, json!({}), None),
    ] {
        let volume = json!({"spec": {"capacity": capacity, "csi": {"driver": driver, "volumeHandle": "pvc-1"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [
                {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}]}}}});
        assert_eq!(size(&serde_json::from_value(volume.clone()).unwrap(), "n1"), wanted, "{volume}");
    }
}

#[test]
fn a_node_lets_go_of_what_is_deleted_and_unused_and_its_own() {
    let cases = [
        ("n1", true, json!(["dhow.dev/local-volume"]), "Delete", Some(true)),
        ("n1", true, json!(["dhow.dev/local-volume"]), "Retain", Some(false)),
        ("n1", true, json!(["dhow.dev/local-volume", "kubernetes.io/pv-protection"]), "Delete", None),
        ("n1", true, json!([]), "Delete", None),
        ("n1", false, json!(["dhow.dev/local-volume"]), "Delete", None),
        ("n2", true, json!(["dhow.dev/local-volume"]), "Delete", None),
    ];
    for (node, deleted, finalizers, policy, wanted) in cases {
        let at = deleted.then_some("2026-01-02T15:04:05Z");
        let volume = serde_json::from_value(json!({
            "metadata": {"finalizers": finalizers, "deletionTimestamp": at},
            "spec": {
                "csi": {"driver": LOCAL_DRIVER, "volumeHandle": "pvc-1"}, "persistentVolumeReclaimPolicy": policy,
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [
                    {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}]}},
            },
        }));
        let found = to_release(&volume.unwrap(), "n1");
        assert_eq!(found, wanted.map(|removed| ("pvc-1".to_owned(), removed)), "{node} {deleted} {policy}");
    }
}

fn plan(pod: &Pod, place: &PodLocation, objects: &Objects) -> Vec<Result<VolumePlan, VolumeFault>> {
    super::plan(pod, place, objects).0
}

#[test]
fn the_files_of_a_pod_are_limited_however_they_are_multiplied() {
    let data = [("k".to_owned(), vec![0; 1_000_000]), ("empty".to_owned(), Vec::new())].into();
    let secrets = [("big".to_owned(), Arc::new(Entries { data, ..Entries::default() }))].into();
    let objects = Objects { secrets, ..Objects::default() };
    let whole = || json!({"name": "v0", "mountPath": "/m"});
    let part = |field: &str, path: &str| json!({"name": "v0", "mountPath": "/m", field: path});
    // The memory limit; volumes; items in each; their key; 40 mounts; the limit that is exceeded.
    for (memory, volumes, items, key, mount, exceeded) in [
        ("32Mi", 1, 33, "k", whole(), None),
        ("32Mi", 1, 34, "k", whole(), Some(32)),
        ("32Mi", 34, 1, "k", whole(), Some(32)),
        ("1Mi", 1, 16, "k", whole(), None),
        ("1Mi", 1, 2100, "empty", whole(), Some(16)),
        ("1Ti", 1, 500, "k", whole(), Some(128)),
        ("32Mi", 1, 1, "k", part("subPath", "d"), Some(32)),
        ("32Mi", 1, 1, "k", part("subPath", "./d/0"), Some(32)),
        ("32Mi", 1, 1, "k", part("subPathExpr", "$(A)"), Some(32)),
        ("64Mi", 1, 20, "k", part("subPath", "d/1"), None),
    ] {
        let listed: Vec<_> = (0..items).map(|n| json!({"key": key, "path": format!("d/{n}")})).collect();
        let volume = |n| json!({"name": format!("v{n}"), "secret": {"secretName": "big", "items": listed}});
        let container =
            json!({"name": "c", "volumeMounts": vec![&mount; 40], "resources": {"limits": {"memory": memory}}});
        let spec = json!({"containers": [container], "volumes": (0..volumes).map(volume).collect::<Vec<_>>()});
        let pod = serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap();
        let found = plan(&pod, &place(), &objects).into_iter().find_map(|plan| match plan.err()? {
            VolumeFault::TooLarge { mebibytes, .. } => Some(mebibytes),
            other => panic!("{other}"),
        });
        assert_eq!(found, exceeded, "{memory} {volumes} {items} {key} {mount}");
    }
}

#[test]
fn only_a_pod_that_started_before_the_limits_is_exempt() {
    let data = (0..60_000).map(|number| (format!("k{number}"), Vec::new())).collect();
    let config_maps = [("many".to_owned(), Arc::new(Entries { data, ..Entries::default() }))].into();
    let objects = Objects { config_maps, ..Objects::default() };
    let source = json!({"configMapRef": {"name": "many"}});
    let container = json!({"name": "c", "envFrom": [source, source], "resources": {"limits": {"memory": "16Mi"}}});
    let spec = json!({"containers": [container], "volumes": [{"name": "v", "configMap": {"name": "many"}}]});
    for (started, is_exempt) in [("1970-01-01T00:00:59Z", true), ("1970-01-01T00:01:00Z", false)] {
        let pod = json!({"metadata": {}, "spec": spec, "status": {"startTime": started}});
        let pod: Pod = serde_json::from_value(pod).unwrap();
        let env = crate::env::environment(&pod, &pod.spec.as_ref().unwrap().containers[0], &place(), &objects, &[]);
        assert_eq!([env.is_ok(), plan(&pod, &place(), &objects)[0].is_ok()], [is_exempt; 2], "{started}");
    }
}
