//! The marks that a restore leaves on objects until their nodes are back.

/// The reason of the condition `Ready` of a Node or Pod whose agent has not reported since a restore.
pub const UNCONFIRMED: &str = "UnconfirmedSinceRestore";

/// The annotation of a PersistentVolume that a control node has yet to restore. Its value says what that waits for.
/// Removing it cancels the volume's restore.
pub const AWAITED_ANNOTATION: &str = "dhow.dev/awaits-restore";
