//! Tests of the key that a Node announces to its peers.

use super::*;
use crate::keys;
use dhow_pki::{KEY_ANNOTATION, NO_KEY};

#[test]
fn no_write_of_a_node_announces_a_revoked_key() {
    let current = serde_json::from_value(json!("current")).unwrap();
    let empty = dhow_state::State::new(dhow_state::HistoryMax::default());
    for (record, written, want) in [
        (None, Some("old"), Some("old")),
        (None, None, None),
        (Some(keys::revoke_node("n1", &empty)), Some("old"), Some(NO_KEY)),
        (Some(keys::revoke_node("n1", &empty)), None, Some(NO_KEY)),
        (Some(keys::assign("n1", &current, &empty)), Some("old"), Some("current")),
        (Some(keys::assign("n1", &current, &empty)), None, Some("current")),
    ] {
        let node = |key: Option<&str>| {
            let mut node = json!({"metadata": {"name": "n1"}});
            key.into_iter().for_each(|key| meta::set_annotation(&mut node, KEY_ANNOTATION, key));
            node
        };
        let body = json!({"metadata": {"annotations": {KEY_ANNOTATION: written}}});
        for part in [None, Some(Part::Main), Some(Part::Status)] {
            let mut cluster = Cluster::new();
            if part.is_some() {
                cluster.create("nodes", node(Some("before"))).unwrap();
            }
            if let Some(op) = record.clone() {
                cluster.index += 1;
                cluster.state.apply(cluster.index, &dhow_state::Txn::one(op)).unwrap();
            }
            let stored = match part {
                None => cluster.create("nodes", node(written)),
                Some(of) => {
                    let change = Patch { ty: PatchType::Merge, body: &body, validation: Validation::Strict, of };
                    cluster.run(|ctx| patch(ctx, &dhow_api::kinds::NODE, Name { namespace: "", name: "n1" }, change))
                }
            };
            assert_eq!(meta::annotation(&stored.unwrap(), KEY_ANNOTATION), want, "{record:?} {written:?} {part:?}");
        }
    }
}
