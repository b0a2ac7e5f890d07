//! The view of an Ingress.

use dhow_api::{Tree, meta};
use dhow_state::Object;
use std::sync::Arc;

/// The annotation that requests certificates from the built-in ACME client.
const OWN: &str = "dhow.dev/acme";
/// cert-manager's annotations. The built-in client honors them unless cert-manager is installed.
const OF_CERT_MANAGER: [&str; 3] =
    ["cert-manager.io/cluster-issuer", "cert-manager.io/issuer", "kubernetes.io/tls-acme"];
/// On the Ingress that records ACME attempts: the Secret that the certificate is for.
pub(crate) const ACME_SECRET: &str = "dhow.dev/acme-secret";

/// An Ingress.
#[derive(Clone, Debug)]
pub(crate) struct Ingress {
    pub(crate) object: Arc<Object>,
    /// As the nodes read it.
    pub(crate) routes: dhow_routes::Ingress,
    /// The issuer of its certificates.
    pub(crate) issuer: Issuer,
    /// The Secret whose ACME attempts it records, if any.
    pub(crate) attempts_for: Option<String>,
}

impl Ingress {
    pub(super) fn read(object: &Arc<Object>) -> Self {
        let tree = object.tree();
        Self {
            object: Arc::clone(object),
            routes: dhow_routes::Ingress::read(&tree),
            issuer: Issuer::read(&tree),
            attempts_for: secret_of_attempts(&tree).map(str::to_owned),
        }
    }
}

/// The certificate issuer that the annotations of an Ingress or a Gateway select.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Issuer {
    /// No certificate is requested.
    None,
    /// Selected by `dhow.dev/acme`.
    BuiltIn,
    /// Selected by one of cert-manager's annotations.
    CertManager,
}

impl Issuer {
    pub(crate) fn read(tree: &Tree) -> Self {
        let is_set = |name: &&str| meta::annotation(tree, name).is_some_and(|value| !matches!(value, "" | "false"));
        match (meta::annotation(tree, OWN), OF_CERT_MANAGER.iter().any(is_set)) {
            (Some("false"), _) => Self::None,
            (_, true) => Self::CertManager,
            (Some("true"), false) => Self::BuiltIn,
            _ => Self::None,
        }
    }
}

/// The Secret whose ACME attempts an Ingress records.
pub(crate) fn secret_of_attempts(ingress: &Tree) -> Option<&str> {
    meta::annotation(ingress, ACME_SECRET)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn annotations_select_the_issuer() {
        for (annotations, expected) in [
            (json!({}), Issuer::None),
            (json!({"dhow.dev/acme": "true"}), Issuer::BuiltIn),
            (json!({"dhow.dev/acme": "perhaps"}), Issuer::None),
            (json!({"cert-manager.io/cluster-issuer": "letsencrypt"}), Issuer::CertManager),
            (json!({"cert-manager.io/issuer": "own", "dhow.dev/acme": "true"}), Issuer::CertManager),
            (json!({"cert-manager.io/issuer": "own", "dhow.dev/acme": "false"}), Issuer::None),
            (json!({"kubernetes.io/tls-acme": "true"}), Issuer::CertManager),
            (json!({"kubernetes.io/tls-acme": "false"}), Issuer::None),
        ] {
            assert_eq!(Issuer::read(&json!({"metadata": {"annotations": annotations}})), expected, "{annotations}");
        }
    }
}
