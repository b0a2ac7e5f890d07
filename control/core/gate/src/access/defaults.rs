//! The versioned set of safe defaults, which a label of `kube-system` selects.
//!
//! The meaning of a version never changes. Where a label of a Namespace already has the wanted effect, the defaults set
//! that label, so that an administrator can override it.

use crate::view::View;
use dhow_net_types::{DEFAULTS_LABEL, HARDENED_NAMESPACE, NO_DEFAULTS};
use dhow_state::Key;

/// The versions that this release knows.
pub const VERSIONS: [&str; 1] = ["0.6"];
/// The memory limit of a container that has none, unless it requests more.
pub(crate) const MEMORY_LIMIT: &str = "1Gi";
/// The Pod Security labels of every Namespace but `kube-system`.
pub(crate) const POD_SECURITY: [(&str, &str); 2] =
    [("pod-security.kubernetes.io/enforce", "baseline"), ("pod-security.kubernetes.io/enforce-version", "v1.36")];

/// Records who changes what, and who reads Secrets. It leaves out the bodies, which may contain credentials.
pub const AUDIT_POLICY: &str = "
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
- {level: None, userGroups: ['system:nodes', 'dhow:control-nodes']}
- {level: None, resources: [{group: coordination.k8s.io, resources: [leases]}]}
- {level: Metadata, resources: [{group: '', resources: [secrets, pods/exec, pods/attach, pods/portforward]}]}
- {level: Metadata, nonResourceURLs: [/dhow/v1/backup, /dhow/v1/restore]}
- {level: Metadata, verbs: [create, update, patch, delete, deletecollection, post, put]}
";

/// Returns the version that the cluster has adopted.
pub fn of(view: &dyn View) -> Option<String> {
    let namespace = view.get(&Key::new("namespaces", "", HARDENED_NAMESPACE))?;
    namespace.index.label(DEFAULTS_LABEL).filter(|version| *version != NO_DEFAULTS).map(str::to_owned)
}

/// Refuses a version that this release cannot enforce.
pub fn check(version: &str) -> Result<String, String> {
    match VERSIONS.contains(&version) {
        true => Ok(version.to_owned()),
        false => Err(format!("this release does not know the defaults `{version}`, only `{}`", VERSIONS.join("`, `"))),
    }
}
