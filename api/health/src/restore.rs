//! The marks that a restore leaves on objects until their nodes are back.

/// The reason of the condition `Ready` of a Node or Pod whose agent has not reported since a restore.
pub const UNCONFIRMED: &str = "UnconfirmedSinceRestore";

/// The annotation of a PersistentVolume that a control node has yet to restore. Its value says what that waits for.
/// Removing it cancels the volume's restore.
pub const AWAITED_ANNOTATION: &str = "dhow.dev/awaits-restore";

/// The annotation of a PersistentVolume that was restored although a machine that had it has survived. Its value says so.
/// Removing it ends the warning.
pub const DOUBTED_ANNOTATION: &str = "dhow.dev/restored-in-doubt";
