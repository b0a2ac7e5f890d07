//! Pauses agent updates after a restore or a recovery. The restored requests can name a version that the nodes have left
//! since, and all of them would return to it at once.

use dhow_api::{Tree, meta};
use dhow_fleet::waves::{OWNER, PAUSED, RESOURCE};
use dhow_fleet::{REQUEST_ANNOTATION, RESTART_ANNOTATION};
use dhow_state::{Expect, Op, State, Txn};

/// Maximum objects in one transaction, which has at most 8 MiB.
const OBJECTS_MAX: usize = 2;

/// Returns the transactions that pause all AgentUpdates and remove the requests from all Nodes.
pub(super) fn pause(state: &State) -> Vec<Txn> {
    let ops = state.list(RESOURCE, None).chain(state.list("nodes", None)).filter_map(|object| {
        let tree = changed(&object.key.resource, &object.tree())?;
        let (key, expect) = (object.key.clone(), Expect::At(object.revision));
        Some(Op::Put { key, value: tree.to_string().into(), expect, expires: None })
    });
    ops.collect::<Vec<Op>>().chunks(OBJECTS_MAX).map(|ops| Txn { ops: ops.to_vec() }).collect()
}

fn changed(resource: &str, old: &Tree) -> Option<Tree> {
    let mut tree = old.clone();
    if resource == RESOURCE {
        meta::set_annotation(&mut tree, PAUSED, "true");
        // An undo would ignore the pause.
        meta::remove(&mut tree, "status.record.undoing");
    } else if let Some(Tree::Object(annotations)) = meta::at_mut(&mut tree, "metadata.annotations") {
        annotations.retain(|key, _| ![OWNER, REQUEST_ANNOTATION, RESTART_ANNOTATION].contains(&key.as_str()));
    }
    (tree != *old).then_some(tree)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn restored_objects_neither_switch_nor_restart_an_agent() {
        let update = json!({"metadata": {}, "status": {"record": {"format": 1, "undoing": true}}});
        let paused = json!({"metadata": {"annotations": {PAUSED: "true"}}, "status": {"record": {"format": 1}}});
        assert_eq!(changed(RESOURCE, &update), Some(paused));
        let annotations = json!({OWNER: "a", REQUEST_ANNOTATION: "{}", RESTART_ANNOTATION: "1", "other": "x"});
        let plain = json!({"metadata": {"annotations": {"other": "x"}}});
        assert_eq!(changed("nodes", &plain), None);
        assert_eq!(changed("nodes", &json!({"metadata": {"annotations": annotations}})), Some(plain));
    }
}
