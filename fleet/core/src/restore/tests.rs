use std::collections::BTreeMap;

use dhow_api::kinds::per_device::Device;
use dhow_api::{Tree, meta};
use dhow_types::Time;
use serde_json::json;

use super::*;

/// A Pod of a template, with the name and content of its ConfigMap, and the name of a Secret that is not saved.
fn version((hash, map, content, secret): (&str, &str, &str, &str)) -> Version {
    let env = json!([{"configMapRef": {"name": map}}, {"secretRef": {"name": secret}}]);
    let pod = json!({
        "metadata": {"name": "till-x", "namespace": "shop", "labels": {REVISION_HASH: hash},
            "ownerReferences": [{"kind": "DaemonSet", "name": "till", "controller": true}]},
        "spec": {"containers": [{"name": "main", "image": format!("till:{hash}"), "envFrom": env}]}});
    Version { pod, contents: BTreeMap::from([(("configmaps", map.to_owned()), json!(content))]) }
}

#[test]
fn a_device_follows_only_what_it_runs_already_or_a_release_after_its_report() {
    let time = |s: u64| Time::default() + s * 1000;
    let mark = Some(Mark { revision: 50, time: time(50) });
    let own = version(("v2", "map-a", "7", "key-a"));
    let old = ("v1", "map-b", "7", "key-a");
    let held = Some("revision v2 (till:v2) instead of v1");
    for (stored, (written, created), lost, reported, expected) in [
        (("v2", "map-b", "7", "key-a"), (1, 1), None, None, None),
        (old, (1, 1), None, mark, held),
        (old, (60, 60), None, mark, None),
        (old, (60, 60), Some("services/new"), mark, None),
        // The release is from before the device returned.
        (old, (60, 60), None, None, held),
        // A controller has written to an old revision, or the clock was set back.
        (old, (60, 1), None, mark, held),
        (old, (1, 60), None, mark, held),
        // Applying the device's own template again does not overrule its settings.
        (
            ("v2", "map-a", "1", "key-a"),
            (60, 60),
            None,
            mark,
            Some("revision v2 (till:v2), with its own configmaps/map-a"),
        ),
        (
            ("v2", "map-a", "7", "key-b"),
            (60, 60),
            None,
            mark,
            Some("revision v2 (till:v2), with its own secrets/key-a"),
        ),
        (
            ("v2", "map-a", "7", "key-a"),
            (1, 1),
            Some("services/new"),
            mark,
            Some("revision v2 (till:v2), with its own services/new"),
        ),
    ] {
        let revision = json!({"metadata": {"resourceVersion": written.to_string(), "creationTimestamp": time(created).to_rfc3339()}});
        let lost: Vec<String> = lost.into_iter().map(str::to_owned).collect();
        let found = match judge(&own, Some((&version(stored), &revision)), &lost, reported) {
            Verdict::Follow => None,
            Verdict::Keep(kept) => Some(kept.describe()),
        };
        assert_eq!(found.as_deref(), expected, "{stored:?} {written} {created}");
    }
    assert!(matches!(judge(&own, None, &[], mark), Verdict::Keep(Kept { stored: None, .. })));
    let pinned = |digit: &str| {
        let mut pinned = own.clone();
        meta::set_annotation(
            &mut pinned.pod,
            dhow_api::images::PINNED,
            &format!("till:v2@sha256:{}", digit.repeat(64)),
        );
        pinned
    };
    let moved = judge(&pinned("a"), Some((&pinned("b"), &Tree::Null)), &[], mark);
    assert!(matches!(moved, Verdict::Keep(kept) if kept.objects == ["images/till:v2"]));
}

#[test]
fn a_report_is_bounded_and_has_only_plain_names() {
    let Verdict::Keep(kept) = judge(&version(("v2", "map", "", "key")), None, &[], None) else { panic!() };
    let large = Kept { objects: vec!["x".repeat(300); 100], images: vec!["a b".to_owned()], ..kept.clone() };
    let text = Kept::report(vec![large.clone(); 100]).unwrap();
    assert!(text.len() <= BYTES_MAX && !Kept::parse(&text).unwrap().is_empty());
    assert_eq!(Kept::report([]), None);
    for bad in [
        large,
        Kept { daemon_set: "x; reboot".to_owned(), ..kept.clone() },
        Kept { images: vec!["`".to_owned()], ..kept },
    ] {
        assert!(Kept::parse(&json!([bad]).to_string()).is_err(), "{bad:?}");
    }
}

fn template(image: &str, change: &Tree) -> Tree {
    let env =
        json!([{"configMapRef": {"name": "map"}}, {"configMapRef": {"name": "map-x"}}, {"secretRef": {"name": "key"}}]);
    let mut template = json!({"metadata": {"annotations": {"dhow.dev/per-node": "configmap/map, secret/key"}},
        "spec": {"containers": [{"image": image, "envFrom": env}]}});
    change.as_object().into_iter().flatten().for_each(|(path, value)| meta::set(&mut template, path, value.clone()));
    template
}

/// Each device is a name, an image, and the name and content of a ConfigMap. The image `vN` was applied on day N.
/// The store has `v2`, a Pod for each device and each of the `others`, and the ConfigMaps `map` and `foreign`.
fn adopted(devices: &[(&str, &str, &str, &str)], others: &[&str], from: Option<&str>, change: &Tree) -> String {
    let set = json!({"metadata": {"name": "till"}, "spec": {"template": template("v2", &Tree::Null)}});
    let applied = |image: &str| format!("2026-01-0{}T00:00:00Z", &image[1..]);
    let evidence = |(_, image, map, content): &(&str, &str, &str, &str)| Evidence {
        pod: json!({"metadata": {"labels": {REVISION_HASH: image}}}),
        template: template(image, change),
        applied: applied(image),
        config_maps: BTreeMap::from([((*map).to_owned(), json!({"data": content}))]),
    };
    let evidence: Vec<Evidence> = devices.iter().map(evidence).collect();
    let names = devices.iter().map(|(node, ..)| node).chain(others);
    let devices: Vec<Device<'_>> = names.map(|node| Device { node, site: Some("s") }).collect();
    let witnesses = devices.iter().zip(&evidence).map(|(device, evidence)| Witness { device: *device, evidence });
    let config_maps = ["map", "foreign"].map(|name| (name.to_owned(), json!({"data": "0", "binaryData": null}))).into();
    let applied = Time::parse(&applied("v2")).ok();
    let stored = Stored { set: &set, applied, devices: &devices, config_maps: &config_maps };
    match adopt(stored, &witnesses.collect::<Vec<_>>(), from) {
        Ok(Adoption { template, config_maps, left_out, .. }) => {
            let mut words = vec![meta::text(&template["spec"]["containers"][0], "image").to_owned()];
            words.extend(config_maps.iter().map(|(name, it)| format!("{name}={}", it["data"])));
            words.extend(left_out.keys().map(|what| format!("without {what}")));
            words.join(" ").replace('"', "")
        }
        Err(error) => error.to_string(),
    }
}

#[test]
fn a_late_device_takes_no_other_device_back() {
    for (device, from, expected) in [
        (("c", "v1", "map-1f.node.c", "7"), None, "v2 map.node.c=7 without the template v1"),
        (("c", "v1", "map-1f", "7"), None, "v2 without the template v1"),
        (("c", "v2", "map-1f", "7"), None, "v2 map.node.c=null without ConfigMap map"),
        (("c", "v2", "map-1f", "0"), None, "v2 map.node.c=null"),
        (("c", "v2", "map-1f", "7"), Some("c"), "v2 map=7 map.node.c=null"),
        (("c", "v1", "map-1f", "7"), Some("c"), "v1 map=7 map.node.c=null"),
        (("c", "v3", "map-1f", "7"), None, "v3 map=7 map.node.c=null"),
    ] {
        assert_eq!(adopted(&[device], &["a"], from, &Tree::Null), expected, "{device:?}");
    }
}

#[test]
fn an_adoption_takes_only_what_a_device_may_have_a_say_in() {
    let own = ("a", "v3", "map-1f.node.a", "7");
    for (devices, from, expected) in [
        (&[own, ("b", "v3", "map-2e", "1")][..], None, "v3 map=1 map.node.a=7 map.node.b=null"),
        (&[("b", "v2", "map.node.b", "3"), own], None, "v3 map.node.a=7 map.node.b=3"),
        (&[("b", "v2", "map-2e", "3"), own], None, "v3 map.node.a=7"),
        (&[("b", "v2", "map-x", "3")], None, "v2 map-x=3"),
        (&[own, ("b", "v3", "map-1f.node.a", "0")], None, "v3 map.node.a=7"),
        (&[own, ("b", "v3", "other", "0")], None, "v3 map.node.a=7"),
        (&[own, ("b", "v4", "map", "1")], None, "nodes `a` and `b` keep different versions of the template"),
        (&[own, ("b", "v4", "map", "1")], Some("b"), "v4 map=1 map.node.a=7 map.node.b=null without the template v3"),
        (
            &[("a", "v3", "map-x", "1"), ("b", "v3", "map-x", "2")],
            None,
            "nodes `a` and `b` keep different versions of ConfigMap",
        ),
        (&[("a", "v3", "map-x", "1"), ("b", "v3", "map-x", "2")], Some("b"), "v3 map-x=2"),
        (&[own], Some("c"), "no such device"),
    ] {
        let found = adopted(devices, &[], from, &Tree::Null);
        assert!(
            found == expected || (expected.starts_with('n') && found.starts_with(expected)),
            "{devices:?}: {found}"
        );
    }
    for change in [
        json!({"spec.volumes": [{"secret": {"secretName": "admin"}}]}),
        json!({"spec.imagePullSecrets": [{"name": "admin"}]}),
        json!({"spec.serviceAccountName": "admin"}),
        json!({"spec.serviceAccount": "admin"}),
        json!({"metadata.annotations": {}}),
        json!({"spec.volumes": [{"configMap": {"name": "foreign"}}]}),
        json!({"spec.volumes": [{"hostPath": {"path": "/"}}]}),
        json!({"spec.volumes": [{"persistentVolumeClaim": {"claimName": "db"}}]}),
        json!({"spec.volumes": [{"ephemeral": {"volumeClaimTemplate": {"spec": {"dataSource": {"name": "db"}}}}}]}),
        json!({"spec.initContainers": [{"image": "registry.example/other:1"}]}),
    ] {
        assert!(adopted(&[own], &[], None, &change).contains("would give devices access"), "{change}");
    }
    let harmless = json!({"spec.volumes": [{"name": "a", "emptyDir": {}}, {"configMap": {"name": "new"}}]});
    assert_eq!(adopted(&[own], &[], None, &harmless), "v3 map.node.a=7");
}

#[test]
fn a_withheld_pod_gets_the_address_and_health_of_the_kept_one() {
    let own = json!({"metadata": {"name": "k"}, "status": {"phase": "Failed", "podIPs": [{"ip": "10.0.0.9"}],
        "conditions": [{"type": "Ready", "status": "True"}, {"type": "PodScheduled", "status": "True"}],
        "containerStatuses": [{"name": "main"}, {"name": "new"}]}});
    let withheld = json!({"spec": {"containers": [{"name": "main"}]},
        "status": {"conditions": [{"type": "dhow.dev/WorkFailing"}, {"type": WITHHELD}]}});
    let patch = stand_in(&own, &withheld);
    let conditions = meta::list(&patch, "conditions").iter();
    let conditions: Vec<_> = conditions.map(|it| (meta::text(it, "type"), it["$patch"] == "delete")).collect();
    assert_eq!(conditions, [("Ready", false), (WITHHELD, false), ("dhow.dev/WorkFailing", true)]);
    assert_eq!([&patch["phase"], &patch["podIP"]], ["Running", "10.0.0.9"]);
    assert_eq!(patch["containerStatuses"], json!([{"name": "main", "ready": true}]));
}

#[test]
fn changes_name_each_field_and_escape_what_a_device_wrote() {
    let found = changes(&json!({"a": [1, 2], "b": 1}), &json!({"a": [1, 3], "\u{1b}": "\u{1b}"}));
    assert_eq!(found, [r#".\u{1b}: null -> "\u001b""#, ".a[1]: 2 -> 3", ".b: 1 -> null"]);
}

#[test]
fn agents_keep_their_pods_from_0_7() {
    for (version, expected) in [("", false), (".0.6.3", false), (".0.7.0", true), (".0.10.0", true), (".1.0.0", true)] {
        let node = json!({"status": {"nodeInfo": {"kubeletVersion": format!("v1.37.0+dhow{version}")}}});
        assert_eq!(can_keep(&node), expected, "{version}");
    }
}
