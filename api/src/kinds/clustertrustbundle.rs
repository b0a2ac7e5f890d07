//! ClusterTrustBundle: CA certificates that Pods can mount. Admission checks the certificates themselves.

use super::certificatesigningrequest::signer;
use super::{Column, Kind, Rules, common, plain};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};

const BUNDLE_BYTES_MAX: usize = 1 << 20;
const SIGNER: &str = "spec.signerName";

/// ClusterTrustBundle.
pub(super) static CLUSTER_TRUST_BUNDLE: Kind = Kind::BuiltIn(&Rules {
    group: "certificates.k8s.io",
    kind: "ClusterTrustBundle",
    plural: "clustertrustbundles",
    namespaced: false,
    schema: "io.k8s.api.certificates.v1.ClusterTrustBundle",
    allow_unconditional_update: false,
    name_faults: common::path_segment,
    validate: validate_bundle,
    validate_update: |new, old, faults| {
        validate::immutable(&Path::root(SIGNER), meta::at(new, SIGNER), meta::at(old, SIGNER), faults);
    },
    columns: &[Column::name(), Column::new("SignerName", "The signer whose certificates it verifies.")],
    cells: |tree, _| {
        let signer = Some(meta::text(tree, SIGNER)).filter(|name| !name.is_empty());
        vec![meta::name(tree).into(), signer.unwrap_or("<none>").into()]
    },
    field_labels: &[SIGNER],
    fields: |tree| vec![(SIGNER, meta::text(tree, SIGNER).to_owned())],
    ..plain()
});

fn validate_bundle(tree: &Tree, faults: &mut Faults) {
    let name = meta::name(tree);
    let signer_name = meta::text(tree, SIGNER);
    let mut prefix = String::new();
    if !signer_name.is_empty() {
        signer(&Path::root(SIGNER), signer_name, faults);
        // The name shows the signer, so that nobody can take a name that Pods expect of another.
        prefix = format!("{}:", signer_name.replace('/', ":"));
    }
    let words = match name.strip_prefix(&prefix) {
        Some(rest) => validate::dns1123_subdomain(rest),
        None => vec![format!("ClusterTrustBundle for signerName {signer_name} must be named with prefix {prefix}")],
    };
    validate::push_all(&Path::root("metadata.name"), name, words, faults);
    if meta::text(tree, "spec.trustBundle").len() > BUNDLE_BYTES_MAX {
        faults.push(Fault::too_long("spec.trustBundle", BUNDLE_BYTES_MAX));
    }
}
