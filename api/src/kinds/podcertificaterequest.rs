//! PodCertificateRequest: a node's request to a signer for a Pod's certificate. Admission checks keys and certificates.

use super::certificatesigningrequest::signer;
use super::{Column, Kind, Rules, Subresource, common, plain};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};

const DAY_S: i64 = 24 * 3600;
/// The shortest life of a certificate.
pub const POD_CERTIFICATE_SECONDS_MIN: i64 = 3600;
/// A signer answers within this time, or the node asks again.
const KEPT_MS: u64 = 15 * 60 * 1000;
const REQUEST_BYTES_MAX: usize = 10 << 10;
const CHAIN_BYTES_MAX: usize = 100 << 10;
const UID_BYTES_MAX: usize = 128;

/// The types of the condition with which a signer answers.
const ANSWERS: [&str; 3] = ["Issued", "Denied", "Failed"];
const FIELDS: [&str; 3] = ["spec.signerName", "spec.podName", "spec.nodeName"];

/// PodCertificateRequest.
pub(super) static POD_CERTIFICATE_REQUEST: Kind = Kind::BuiltIn(&Rules {
    group: "certificates.k8s.io",
    kind: "PodCertificateRequest",
    plural: "podcertificaterequests",
    schema: "io.k8s.api.certificates.v1.PodCertificateRequest",
    subresources: &[Subresource::Status],
    allow_unconditional_update: false,
    kept_ms: Some(KEPT_MS),
    default: |tree| meta::set_default(tree, "spec.maxExpirationSeconds", DAY_S),
    prepare_create: |tree| drop(meta::remove(tree, "status")),
    prepare_update: |new, old| common::restore(new, old, "status"),
    validate: validate_spec,
    validate_update: |new, old, faults| {
        validate::immutable(&Path::root("spec"), new.get("spec"), old.get("spec"), faults)
    },
    validate_status,
    columns: &[
        Column::name(),
        Column::new("PodName", "The Pod that gets the certificate."),
        Column::new("ServiceAccountName", "The Pod's ServiceAccount."),
        Column::new("NodeName", "The Pod's node."),
        Column::new("SignerName", "The requested signer."),
        Column::new("State", "Pending, Issued, Denied or Failed."),
    ],
    cells: |tree, _| {
        let paths = ["metadata.name", "spec.podName", "spec.serviceAccountName", "spec.nodeName", "spec.signerName"];
        let texts = paths.map(|path| meta::text(tree, path)).into_iter().chain([answer(tree).unwrap_or("Pending")]);
        texts.map(Tree::from).collect()
    },
    field_labels: &FIELDS,
    fields: |tree| FIELDS.map(|path| (path, meta::text(tree, path).to_owned())).into(),
    ..plain()
});

fn answer(tree: &Tree) -> Option<&'static str> {
    ANSWERS.into_iter().find(|answer| meta::has_condition(tree, answer))
}

/// Checks the fields that a request copies from a Pod's `podCertificate` source. `annotations` is the name of one.
pub(super) fn validate_wish(path: &Path<'_>, wish: &Tree, annotations: &str, faults: &mut Faults) {
    let signer_name = meta::text(wish, "signerName");
    signer(&path.field("signerName"), signer_name, faults);
    validate::annotations(&path.field(annotations), wish.get(annotations), faults);
    for (key, _) in meta::texts(wish, annotations).filter(|(key, _)| !key.contains('/')) {
        let words = "must be a domain-prefixed key (such as \"acme.io/foo\")";
        faults.push(Fault::invalid(path.field(annotations), key, words));
    }
    let domain = signer_name.split('/').next().unwrap_or_default();
    let most = if domain == "kubernetes.io" || domain.ends_with(".kubernetes.io") { DAY_S } else { 91 * DAY_S };
    let Some(seconds) = meta::int(wish, "maxExpirationSeconds") else { return };
    let bound = match seconds {
        ..POD_CERTIFICATE_SECONDS_MIN => format!(">= {POD_CERTIFICATE_SECONDS_MIN}"),
        _ if seconds > most => format!("<= {most}"),
        _ => return,
    };
    let words = format!("if provided, maxExpirationSeconds must be {bound}");
    faults.push(Fault::invalid(path.field("maxExpirationSeconds"), seconds, words));
}

fn validate_spec(tree: &Tree, faults: &mut Faults) {
    let path = Path::root("spec");
    let spec = meta::at(tree, "spec").unwrap_or(&Tree::Null);
    validate_wish(&path, spec, "unverifiedUserAnnotations", faults);
    for (name, uid) in [("podName", "podUID"), ("serviceAccountName", "serviceAccountUID"), ("nodeName", "nodeUID")] {
        validate::required_name(&path.field(name), meta::text(spec, name), validate::dns1123_subdomain, faults);
        validate::required(&path, spec, uid, faults);
        if meta::text(spec, uid).len() > UID_BYTES_MAX {
            faults.push(Fault::too_long(path.field(uid), UID_BYTES_MAX));
        }
    }
    if common::decoded_len(meta::text(spec, "stubPKCS10Request")) > REQUEST_BYTES_MAX {
        faults.push(Fault::too_long(path.field("stubPKCS10Request"), REQUEST_BYTES_MAX));
    }
}

/// The status is written once, with the signer's answer.
fn validate_status(new: &Tree, old: &Tree, faults: &mut Faults) {
    let status = |tree| meta::map(tree, "status").filter(|status| !status.is_empty());
    if status(new) == status(old) {
        return;
    }
    common::conditions(new, old, faults);
    let words = match (answer(old), answer(new)) {
        (Some(_), _) => "immutable after PodCertificateRequest is issued, denied, or failed",
        (None, Some(_)) if meta::list(new, "status.conditions").len() > 1 => "must have exactly one condition",
        (None, Some("Issued")) if meta::text(new, "status.certificateChain").len() > CHAIN_BYTES_MAX => {
            return faults.push(Fault::too_long("status.certificateChain", CHAIN_BYTES_MAX));
        }
        (None, Some("Issued")) => return,
        (None, Some(_)) if status(new).is_some_and(|status| status.len() == 1) => return,
        (None, Some(_)) => {
            "non-condition status fields must be empty when denying or failing the PodCertificateRequest"
        }
        (None, None) => "status is immutable unless transitioning to \"Issued\", \"Denied\", or \"Failed\"",
    };
    faults.push(Fault::invalid("status", Tree::Null, words).without_value());
}
