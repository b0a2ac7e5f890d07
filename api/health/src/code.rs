//! The names by which controllers, nodes and the diagnosis agree about a server's wait for optimized code.

/// The condition of a Pod with a server that has only the code of a quick compile.
pub const CONDITION: &str = "dhow.dev/QuickCode";
/// Its reason while the server waits for optimized code before it starts.
pub const WAITING: &str = "Waiting";
/// Its reason while the server runs and the node optimizes.
pub const OPTIMIZING: &str = "Optimizing";
/// Its reason once a restart would use optimized code.
pub const RESTART_NEEDED: &str = "RestartNeeded";
/// Its reason if the node has given up.
pub const FAILED: &str = "OptimizationFailed";

/// The annotation of a new Pod whose work other Pods still do. Its controller ends a wait by removing it.
pub const MAY_WAIT: &str = "dhow.dev/may-wait-for-code";
/// The longest wait, after which a server starts from quick code. It is half the default timeout of `dhow deploy` and Helm.
pub const WAIT_MAX_MS: u64 = 150_000;
/// The label of the objects that `dhow dev` has created. Their Pods neither wait nor report quick code.
pub const DEVELOPMENT: &str = "dev.dhow.dev/project";

/// The annotation of a Pod that was created to replace one on quick code. Its value is the name of that Pod.
pub const REPLACES: &str = "dhow.dev/replaces";
/// The reason of [`CONDITION`] on a ReplicaSet that has given up replacing the Pods that it had at that time.
pub const REPLACEMENT_FAILED: &str = "ReplacementFailed";
