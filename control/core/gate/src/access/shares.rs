//! The rights of nodes to volumes of the driver `dhow.dev/shared`.

use crate::view::View;
use dhow_api::{Tree, meta};
use dhow_state::Key;

/// Returns whether the volume is in a share that the node announces.
pub fn is_in_share_of(node: &str, volume: &Tree, view: &dyn View) -> bool {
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
    fn only_a_node_with_the_share_releases_a_volume_and_only_if_its_data_is_to_be_deleted() {
        let mut state = State::new(HistoryMax::default());
        let node = json!({"metadata": {"name": "n1", "annotations": {"dhow.dev/volume-features": "a,shared:nfs"}}});
        let (key, value) = (Key::new("nodes", "", "n1"), node.to_string().into());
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
