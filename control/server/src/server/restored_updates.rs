//! Pauses rollouts in waves after a restore or a recovery. They can name a revision that the nodes have left since.

use dhow_api::{Tree, meta};
use dhow_fleet::restore::{DISCARD, KEPT};
use dhow_fleet::waves::{self, OWNER, RESOURCE};
use dhow_fleet::{REQUEST_ANNOTATION, RESTART_ANNOTATION};
use dhow_state::{Expect, Op, State, Txn};
use dhow_types::Time;

/// Maximum objects in one transaction, which has at most 8 MiB.
const OBJECTS_MAX: usize = 2;

/// Returns the transactions that pause the rollouts and remove the requests from all Nodes.
pub(super) fn pause(state: &State, now: Time) -> Vec<Txn> {
    let ops = [RESOURCE, "daemonsets.apps", "nodes"]
        .into_iter()
        .flat_map(|resource| state.list(resource, None))
        .filter_map(|object| {
            let tree = changed(&object.key.resource, &object.tree(), now)?;
            let key = object.key.clone();
            let expect = Expect::At(object.revision);
            Some(Op::Put { key, value: tree.to_string().into(), expect, expires: None })
        });
    ops.collect::<Vec<Op>>().chunks(OBJECTS_MAX).map(|ops| Txn { ops: ops.to_vec() }).collect()
}

fn changed(resource: &str, old: &Tree, now: Time) -> Option<Tree> {
    if resource != "nodes" {
        return waves::restored(old, now);
    }
    let mut tree = old.clone();
    if let Some(Tree::Object(annotations)) = meta::at_mut(&mut tree, "metadata.annotations") {
        annotations
            .retain(|key, _| ![OWNER, REQUEST_ANNOTATION, RESTART_ANNOTATION, DISCARD, KEPT].contains(&key.as_str()));
    }
    (tree != *old).then_some(tree)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn restored_objects_neither_switch_nor_restart_an_agent() {
        let changed = |resource, old: &Tree| changed(resource, old, Time::default());
        let status = |phase| json!({"phase": phase, "record": {"format": 1, "undoing": true, "observedSince": 1}});
        let set = |phase| {
            let conditions = json!([{"type": waves::RECORD_CONDITION, "message": status(phase).to_string()}]);
            json!({"spec": {"template": {}}, "status": {"conditions": conditions}})
        };
        for object in [json!({"status": status("Complete")}), set("Observing")] {
            let paused = changed("", &object).unwrap();
            let controls = waves::Controls::of(&paused, &mut Vec::new());
            let status = waves::Status::of(&paused).unwrap();
            assert!(controls.paused && controls.is_restored);
            assert_eq!((status.record.undoing, status.record.observed_since), (false, None));
        }
        assert_eq!(changed("", &set("Complete")), None);
        let annotations = json!({OWNER: "a", REQUEST_ANNOTATION: "{}", RESTART_ANNOTATION: "1", "other": "x"});
        let plain = json!({"metadata": {"annotations": {"other": "x"}}});
        assert_eq!(changed("nodes", &plain), None);
        assert_eq!(changed("nodes", &json!({"metadata": {"annotations": annotations}})), Some(plain));
    }
}
