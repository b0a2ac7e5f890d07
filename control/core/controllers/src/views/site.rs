//! The view of a Site.

use dhow_api::site::Profile;
use dhow_state::Object;
use std::sync::Arc;

/// A Site.
#[derive(Clone, Debug)]
pub(crate) struct Site {
    pub(crate) profile: Profile,
}

impl Site {
    pub(super) fn read(object: &Arc<Object>) -> Self {
        Self { profile: Profile::of(&object.tree()) }
    }
}
