//! The view of a ConfigMap, and what DaemonSets with waves need to know about the content of one or of a Secret.

use crate::plan::names_from;
use dhow_api::meta;
use dhow_fleet::waves::ENABLED;
use dhow_fleet::waves::config::{COPY_OF, LEDGER_OF, Ledger};
use dhow_state::Object;
use serde_json::json;
use std::sync::{Arc, OnceLock};

/// The key of a [`Ledger`] in its ConfigMap.
pub(crate) const LEDGER: &str = "revisions.json";

/// A ConfigMap. Nothing is parsed until it is needed.
#[derive(Clone, Debug)]
pub(crate) struct ConfigMap {
    object: Arc<Object>,
    content: OnceLock<Box<Content>>,
}

/// Facts about a ConfigMap or a Secret.
#[derive(Clone, Debug)]
pub(crate) struct Content {
    pub(crate) object: Arc<Object>,
    /// A hash of the fields in [`Self::FIELDS`].
    pub(crate) digest: u64,
    pub(crate) is_empty: bool,
    /// True if its changes are meant for all nodes at once.
    pub(crate) is_exempt: bool,
    pub(crate) copy_of: Option<String>,
    /// The UID of its managing owner.
    pub(crate) controller: Option<String>,
    /// Empty if it is unreadable.
    pub(crate) ledger: Option<Ledger>,
}

impl ConfigMap {
    pub(super) fn read(object: &Arc<Object>) -> Self {
        Self { object: Arc::clone(object), content: OnceLock::new() }
    }

    pub(crate) fn content(&self) -> &Content {
        self.content.get_or_init(|| Content::read(&self.object))
    }
}

impl Content {
    pub(crate) const FIELDS: [&str; 2] = ["data", "binaryData"];

    pub(super) fn read(object: &Arc<Object>) -> Box<Self> {
        let tree = object.tree();
        let mut fields = json!(Self::FIELDS.map(|field| &tree[field]));
        fields.sort_all_objects();
        let ledger = || tree["data"][LEDGER].as_str().and_then(Ledger::from_json).unwrap_or_default();
        Box::new(Self {
            object: Arc::clone(object),
            digest: names_from(fields.to_string().into_bytes().into_iter()).next_u64(),
            is_empty: !Self::FIELDS.iter().any(|field| tree[field].is_object()),
            is_exempt: meta::annotation(&tree, ENABLED) == Some("false")
                || tree["type"] == "kubernetes.io/service-account-token",
            copy_of: meta::annotation(&tree, COPY_OF).map(str::to_owned),
            controller: meta::controller_of(&tree).map(|owner| owner.uid),
            ledger: meta::annotation(&tree, LEDGER_OF).map(|_| ledger()),
        })
    }
}
