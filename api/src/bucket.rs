//! The storage format of shared `wasi:keyvalue` buckets: one ConfigMap per key, so that replication, backups, `kubectl`
//! and namespace deletion need no special handling.

/// Keys that all buckets of a namespace may have together: each write of a guest looks at all of them.
pub const KEYS_MAX: usize = 10_000;
/// What the names of these ConfigMaps begin with. Nodes may write no others.
pub const NAME_PREFIX: &str = "dhow-keyvalue-";
/// The label that names the bucket.
pub const BUCKET: &str = "dhow.dev/bucket";
/// Keys that are changed together. Other writes wait while a control node applies them, some ten milliseconds at worst; more
/// are refused.
pub const CHANGES_MAX: usize = 2_000;
/// Where that is asked for; a namespace follows.
pub const CHANGES_PATH: &str = "/dhow/v1/buckets/";
/// The annotation that is the key.
pub const KEY: &str = "dhow.dev/key";
