//! The volume that gives programs access to the API server: admission adds it to Pods, and nodes populate it.

use crate::Tree;
use serde_json::json;

/// How the volume's name begins; the rest is random.
pub const NAME_PREFIX: &str = "kube-api-access-";

/// Where programs look for it.
pub const DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// How long the token is good for, in seconds: upstream's figure, by which it tells these tokens from others.
const TOKEN_SECONDS: i64 = 3607;

/// The volume's `projected`: a token of the Pod's account, the cluster's CA and the name of the namespace.
pub fn source() -> Tree {
    json!({"defaultMode": 0o644, "sources": [
        {"serviceAccountToken": {"expirationSeconds": TOKEN_SECONDS, "path": "token"}},
        {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
        {"downwardAPI": {"items": [
            {"path": "namespace", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}},
        ]}},
    ]})
}
