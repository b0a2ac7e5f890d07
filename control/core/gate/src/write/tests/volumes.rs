//! Tests of the StorageClass and the expansion of PersistentVolumeClaims.

use super::*;

#[test]
fn a_claim_of_no_class_gets_the_youngest_default_one() {
    let mut cluster = Cluster::new();
    let claim = |name: &str, class: Option<&str>| {
        json!({"kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": {"accessModes": ["ReadWriteOnce"],
            "storageClassName": class, "resources": {"requests": {"storage": "1Gi"}}}})
    };
    let class_of = |tree: Tree| meta::at(&tree, "spec.storageClassName").and_then(Tree::as_str).map(str::to_owned);
    let mut create =
        |name: &str, class| class_of(cluster.create("persistentvolumeclaims", claim(name, class)).unwrap());
    assert_eq!(create("before", None), None);
    for (name, default) in [("plain", "false"), ("b", "true"), ("a", "true")] {
        let annotations = json!({"storageclass.kubernetes.io/is-default-class": default});
        let class = json!({"kind": "StorageClass", "metadata": {"name": name, "annotations": annotations},
            "provisioner": "dhow.dev/local"});
        cluster.create("storageclasses.storage.k8s.io", class).unwrap();
    }
    let mut create =
        |name: &str, class| class_of(cluster.create("persistentvolumeclaims", claim(name, class)).unwrap());
    assert_eq!(create("after", None).as_deref(), Some("a"), "of two of one age the first by name");
    assert_eq!(create("none", Some("")).as_deref(), Some(""));
    assert_eq!(create("other", Some("x")).as_deref(), Some("x"));
}

#[test]
fn a_bound_claim_may_grow_if_its_class_says_so() {
    let mut cluster = Cluster::new();
    let of_class = "403 Forbidden persistentvolumeclaims \"data\" is forbidden: only dynamically provisioned pvc can be \
                    resized and the storageclass that provisions the pvc must support resize";
    let smaller = "422 Invalid PersistentVolumeClaim \"data\" is invalid: spec.resources.requests.storage: Forbidden: \
                   field can not be less than status.capacity";
    let unbound = "422 Invalid PersistentVolumeClaim \"data\" is invalid: spec: Forbidden: spec is immutable after \
                   creation except resources.requests and volumeAttributesClassName for bound claims";
    for name in ["grows", "stays"] {
        let class = json!({"kind": "StorageClass", "metadata": {"name": name}, "provisioner": "dhow.dev/local",
            "allowVolumeExpansion": name == "grows"});
        cluster.create("storageclasses.storage.k8s.io", class).unwrap();
    }
    for (class, phase, sizes) in [
        ("grows", "Pending", &[("2Gi", Some(unbound))][..]),
        // What was asked for in vain can be taken back, but not below what is there.
        ("grows", "Bound", &[("3Gi", None), ("2Gi", None), ("1Gi", Some(smaller))]),
        ("stays", "Bound", &[("1024Mi", None), ("2Gi", Some(of_class))]),
        ("gone", "Bound", &[("2Gi", Some(of_class))]),
    ] {
        let claim = json!({"kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": {
            "accessModes": ["ReadWriteOnce"], "storageClassName": class, "resources": {"requests": {"storage": "1Gi"}}}});
        let mut claim = cluster.create("persistentvolumeclaims", claim).unwrap();
        claim["status"] = json!({"phase": phase, "capacity": {"storage": "1Gi"}});
        let kind = Kinds::built_in().by_group_resource("persistentvolumeclaims").unwrap();
        let name = Name { namespace: "default", name: "data" };
        cluster.run(|ctx| update_part(ctx, kind, name, claim.clone(), Part::Status)).unwrap();
        for (size, refused) in sizes {
            let body = json!({"spec": {"resources": {"requests": {"storage": size}}}});
            let found = cluster.merge("persistentvolumeclaims", "data", body);
            match refused {
                None => drop(found.unwrap()),
                Some(words) => assert_eq!(refusal(found), *words, "{class} {phase} {size}"),
            }
        }
        cluster.merge("persistentvolumeclaims", "data", json!({"metadata": {"finalizers": null}})).unwrap();
        cluster.delete("persistentvolumeclaims", "data", &DeleteOptions::default()).unwrap();
    }
}

#[test]
fn a_bound_claim_may_get_other_attributes_but_not_lose_them() {
    let mut cluster = Cluster::new();
    let claim = json!({"kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": {
        "accessModes": ["ReadWriteOnce"], "volumeAttributesClassName": "slow",
        "resources": {"requests": {"storage": "1Gi"}}}});
    let mut claim = cluster.create("persistentvolumeclaims", claim).unwrap();
    claim["status"] = json!({"phase": "Bound", "currentVolumeAttributesClassName": "slow"});
    let kind = Kinds::built_in().by_group_resource("persistentvolumeclaims").unwrap();
    let name = Name { namespace: "default", name: "data" };
    cluster.run(|ctx| update_part(ctx, kind, name, claim, Part::Status)).unwrap();
    let mut change = |class: Tree| {
        cluster.merge("persistentvolumeclaims", "data", json!({"spec": {"volumeAttributesClassName": class}}))
    };
    change("fast".into()).unwrap();
    assert_eq!(
        refusal(change(Tree::Null)),
        "422 Invalid PersistentVolumeClaim \"data\" is invalid: spec.volumeAttributesClassName: Forbidden: update to nil \
         is forbidden when status.currentVolumeAttributesClassName is not nil"
    );
}

#[test]
fn a_volume_keeps_its_protection_while_that_would_erase_the_data_of_a_claim() {
    let (protection, data) = ("kubernetes.io/pv-protection", "dhow.dev/local-volume");
    let leave = |finalizers: &[&str]| json!({"metadata": {"finalizers": finalizers}});
    for (has_claim, claimed, patch, is_refused) in [
        (true, "v", leave(&[data]), true),
        (true, "v", json!({"spec": {"claimRef": null}}), true),
        (true, "v", json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}), false),
        (true, "v", leave(&[]), false),
        (true, "another", leave(&[data]), false),
        (false, "v", leave(&[data]), false),
    ] {
        let mut cluster = Cluster::new();
        let claim = json!({"kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": {
            "volumeName": claimed, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
        let claim = cluster.create("persistentvolumeclaims", claim).unwrap();
        let uid = if has_claim { meta::uid(&claim) } else { "that-of-an-earlier-claim" };
        let volume = json!({"kind": "PersistentVolume", "metadata": {"name": "v", "finalizers": [protection, data]}, "spec": {
            "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/v"},
            "claimRef": {"namespace": "default", "name": "data", "uid": uid}}});
        cluster.create("persistentvolumes", volume).unwrap();
        cluster.delete("persistentvolumes", "v", &DeleteOptions::default()).unwrap();
        let patched = cluster.merge("persistentvolumes", "v", patch.clone());
        assert_eq!(patched.is_err(), is_refused, "{has_claim} {claimed} {patch}");
        assert!(!is_refused || refusal(patched).contains("erases the data of the claim default/data"));
    }
}
