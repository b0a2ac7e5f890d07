//! Converters for the data and peers of earlier releases.

use crate::write::managers::CONTROLLERS;
use dhow_api::{Tree, apply};

/// The field manager that earlier releases stored for both controllers and agents.
const FORMER_MANAGER: &str = "dhow-control";

/// Renames that manager's entries. Only for an object that is stored anyway: a no-op write must stay one.
pub(crate) fn rename_former_manager(tree: &mut Tree) {
    apply::rename(tree, FORMER_MANAGER, CONTROLLERS);
}
