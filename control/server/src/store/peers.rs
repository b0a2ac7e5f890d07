//! Caches Nodes as other nodes see them, so that each revision is trimmed once for all agents.

use dhow_api::meta;
use dhow_gate::feed::watched_peer;
use dhow_state::Object;
use dhow_types::Revision;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// Maximum entries, of about a kilobyte each: more than the default Pod range has nodes. One more discards them all.
const ENTRIES_MAX: usize = 16_384;
/// The same for their text, because a node chooses the size of its Node.
const BYTES_MAX: usize = 16 << 20;

/// Trimmed Nodes by name and revision, and the size of their text.
#[derive(Default)]
pub(crate) struct TrimmedNodes(Mutex<(Entries, usize)>);

type Entries = HashMap<(Arc<str>, Revision), Arc<Object>>;

impl TrimmedNodes {
    pub(crate) fn get(&self, node: &Arc<Object>) -> Arc<Object> {
        let id = (node.key.name.clone(), node.revision);
        if let Some(known) = self.0.lock().0.get(&id) {
            return known.clone();
        }
        let mut tree = watched_peer(&node.without(&["metadata.managedFields", "status.images"]));
        meta::set_resource_version(&mut tree, &node.revision.to_string());
        let trimmed = Object::restore(node.key.clone(), node.revision, tree.to_string().into());
        let trimmed = trimmed.map_or_else(|_| node.clone(), Arc::new);
        let (entries, bytes) = &mut *self.0.lock();
        if entries.len() >= ENTRIES_MAX || *bytes >= BYTES_MAX {
            (*entries, *bytes) = (HashMap::new(), 0);
        }
        *bytes += trimmed.json().len();
        entries.insert(id, trimmed.clone());
        trimmed
    }
}
