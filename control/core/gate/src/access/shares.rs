//! The rights of nodes to volumes of the driver `dhow.dev/shared`.

use super::node::is_named;
use crate::view::{Name, View};
use dhow_api::{Tree, meta};
use dhow_state::Key;

/// Returns whether the node may report that it has created a volume's directory. Any node can announce a share, so it
/// also needs a Pod with the volume's claim.
pub fn may_report(node: &str, volume: &Tree, view: &dyn View) -> bool {
    let [namespace, name] = ["spec.claimRef.namespace", "spec.claimRef.name"].map(|path| meta::text(volume, path));
    is_in_share_of(node, volume, view) && is_named(node, "persistentvolumeclaims", Name { namespace, name }, view)
}

/// Returns whether the volume is in a share that the node announces.
fn is_in_share_of(node: &str, volume: &Tree, view: &dyn View) -> bool {
    let wanted = format!("shared:{}", meta::text(volume, "spec.csi.volumeAttributes.share"));
    meta::text(volume, "spec.csi.driver") == "dhow.dev/shared"
        && view.get(&Key::new("nodes", "", node)).is_some_and(|node| {
            let metadata = node.tree();
            meta::annotation(&metadata, "dhow.dev/volume-features")
                .is_some_and(|all| all.split(',').any(|it| it == wanted))
        })
}

/// Returns whether the node may release a deleted volume. Any node can announce a share, so this covers only volumes
/// whose data is already due for removal.
pub(super) fn may_release(node: &str, volume: &Tree, view: &dyn View) -> bool {
    meta::text(volume, "spec.persistentVolumeReclaimPolicy") == "Delete"
        && !meta::finalizers(volume).contains(&"kubernetes.io/pv-protection")
        && is_in_share_of(node, volume, view)
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_state::{Expect, HistoryMax, Op, State, Txn};
    use serde_json::json;

    #[test]
    fn only_a_node_with_a_pod_of_the_claim_reports_a_volume() {
        let volume = json!({"spec": {"claimRef": {"namespace": "a", "name": "data"},
            "csi": {"driver": "dhow.dev/shared", "volumeAttributes": {"share": "nfs"}}}});
        for (on, namespace, claim, want) in
            [("n1", "a", "data", true), ("n2", "a", "data", false), ("n1", "b", "data", false), ("n1", "a", "x", false)]
        {
            let node = json!({"metadata": {"name": "n1", "annotations": {"dhow.dev/volume-features": "shared:nfs"}}});
            let pod = json!({"metadata": {"name": "p", "namespace": namespace},
                "spec": {"nodeName": on, "volumes": [{"persistentVolumeClaim": {"claimName": claim}}]}});
            let mut state = State::new(HistoryMax::default());
            for (index, resource, tree) in [(1, "nodes", node), (2, "pods", pod)] {
                let key = Key::new(resource, meta::namespace(&tree), meta::name(&tree));
                let value = tree.to_string().into();
                state.apply(index, &Txn::one(Op::Put { key, value, expect: Expect::Absent, expires: None })).unwrap();
            }
            assert_eq!(may_report("n1", &volume, &state), want, "{on} {namespace} {claim}");
        }
    }

    #[test]
    fn only_a_node_with_the_share_releases_a_volume_and_only_if_its_data_is_to_be_deleted() {
        let mut state = State::new(HistoryMax::default());
        let node = json!({"metadata": {"name": "n1", "annotations": {"dhow.dev/volume-features": "a,shared:nfs"}}});
        let key = Key::new("nodes", "", "n1");
        let value = node.to_string().into();
        state.apply(1, &Txn::one(Op::Put { key, value, expect: Expect::Absent, expires: None })).unwrap();
        let volume = json!({"metadata": {}, "spec": {"persistentVolumeReclaimPolicy": "Delete",
            "csi": {"driver": "dhow.dev/shared", "volumeAttributes": {"share": "nfs"}}}});
        assert!(may_release("n1", &volume, &state) && !may_release("n2", &volume, &state));
        for (path, value) in [
            ("spec.csi.volumeAttributes.share", json!("nf")),
            ("spec.csi.driver", json!("dhow.dev/local")),
            ("spec.persistentVolumeReclaimPolicy", json!("Retain")),
            ("metadata.finalizers", json!(["kubernetes.io/pv-protection"])),
        ] {
            let mut other = volume.clone();
            meta::set(&mut other, path, value);
            assert!(!may_release("n1", &other, &state), "{path}");
        }
    }
}
