//! Marks the records of replicated volumes after a restore or a recovery, since their nodes may know newer ones.
//! A local volume without a record is marked too, because it may have been moved since, and so is a claim without
//! a volume, which may have got one.

use dhow_api::meta;
use dhow_replication::{RECORD_ANNOTATION, RESTORED_ANNOTATION, Record};
use dhow_state::{Expect, Object, Op, State, Txn};

const CLAIMS: &str = "persistentvolumeclaims";
/// Maximum objects in one transaction, which has at most 8 MiB. A user can make a claim as large as any object.
const VOLUMES_MAX: usize = 2;

/// Returns the transactions that move all records to the cluster's new generation.
pub(super) fn mark(state: &State, generation: u64) -> Vec<Txn> {
    let marked = |volume: &Object| {
        let mut tree = volume.tree();
        let is_unbound = &*volume.key.resource == CLAIMS && meta::text(&tree, "spec.volumeName").is_empty();
        let (name, value) = match meta::annotation(&tree, RECORD_ANNOTATION) {
            Some(json) => (RECORD_ANNOTATION, Record::parse(json).ok()?.in_generation(generation).to_json()),
            None if is_unbound || meta::text(&tree, "spec.csi.driver") == "dhow.dev/local" => {
                (RESTORED_ANNOTATION, generation.to_string())
            }
            None => return None,
        };
        meta::set_annotation(&mut tree, name, &value);
        let key = volume.key.clone();
        let expect = Expect::At(volume.revision);
        Some(Op::Put { key, value: tree.to_string().into(), expect, expires: None })
    };
    let objects = state.list("persistentvolumes", None).chain(state.list(CLAIMS, None));
    let ops: Vec<Op> = objects.filter_map(|volume| marked(volume)).collect();
    ops.chunks(VOLUMES_MAX).map(|ops| Txn { ops: ops.to_vec() }).collect()
}
