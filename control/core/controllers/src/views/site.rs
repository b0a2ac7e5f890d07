//! The view of a Site.

use dhow_api::site::{self, Profile};
use dhow_fleet::waves::Window;
use dhow_state::Object;
use std::sync::Arc;

/// A Site.
#[derive(Clone, Debug)]
pub(crate) struct Site {
    pub(crate) name: Arc<str>,
    pub(crate) profile: Profile,
    pub(crate) window: Option<Window>,
    pub(crate) is_held: bool,
}

impl Site {
    pub(super) fn read(object: &Arc<Object>) -> Self {
        let tree = object.tree();
        let window = Window::of(&tree).unwrap_or_else(|_| Some(Window::closed()));
        Self { name: Arc::clone(&object.key.name), profile: Profile::of(&tree), window, is_held: site::is_held(&tree) }
    }
}
