//! CertificateSigningRequest: a request for a certificate, which a signer issues after approval.

use super::{Column, Kind, PartRules, Rules, Subresource, common, plain};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};
use std::collections::BTreeSet;

/// What a certificate may be used for.
const USAGES: [&str; 23] = [
    "any",
    "cert sign",
    "client auth",
    "code signing",
    "content commitment",
    "crl sign",
    "data encipherment",
    "decipher only",
    "digital signature",
    "email protection",
    "encipher only",
    "ipsec end system",
    "ipsec tunnel",
    "ipsec user",
    "key agreement",
    "key encipherment",
    "microsoft sgc",
    "netscape sgc",
    "ocsp signing",
    "s/mime",
    "server auth",
    "signing",
    "timestamping",
];

/// The signers that the cluster's own CA stands behind: for users, for agents as clients, and for agents as servers.
pub const CLUSTER_SIGNERS: [&str; 3] = [
    "kubernetes.io/kube-apiserver-client",
    "kubernetes.io/kube-apiserver-client-kubelet",
    "kubernetes.io/kubelet-serving",
];

/// A shorter life than ten minutes would be over before everybody's clock agrees on its beginning.
const EXPIRATION_SECONDS_MIN: i64 = 600;

/// The types of conditions that say how a request was decided.
const DECISIONS: [&str; 2] = ["Approved", "Denied"];

/// CertificateSigningRequest.
pub(super) static CERTIFICATE_SIGNING_REQUEST: Kind = Kind::BuiltIn(&Rules {
    group: "certificates.k8s.io",
    kind: "CertificateSigningRequest",
    plural: "certificatesigningrequests",
    short_names: &["csr"],
    namespaced: false,
    schema: "io.k8s.api.certificates.v1.CertificateSigningRequest",
    subresources: &[Subresource::Approval, Subresource::Status],
    name_faults: common::path_segment,
    prepare_create: |tree| drop(meta::remove(tree, "status")),
    prepare_update: |new, old| {
        common::restore(new, old, "spec");
        common::restore(new, old, "status");
    },
    approval: PartRules { prepare: keep_all_but_conditions, validate: decide },
    validate: validate_spec,
    validate_status: |new, old, faults| {
        keep_decisions(new, old, faults);
        keep_certificate(new, old, faults);
        conditions(new, faults);
    },
    columns: &[
        Column::name(),
        Column::age(),
        Column::new("SignerName", "The requested signer."),
        Column::new("Requestor", "The user who made the request."),
        Column::new("RequestedDuration", "The requested validity period."),
        Column::new("Condition", "Whether it was approved, denied or issued."),
    ],
    cells: |tree, now| {
        let seconds = meta::int(tree, "spec.expirationSeconds");
        vec![
            meta::name(tree).into(),
            crate::table::age(tree, now),
            meta::text(tree, "spec.signerName").into(),
            meta::text(tree, "spec.username").into(),
            seconds.map_or("<none>".to_owned(), |seconds| crate::table::human_duration(seconds * 1000)).into(),
            state(tree).into(),
        ]
    },
    field_labels: &["spec.signerName"],
    fields: |tree| vec![("spec.signerName", meta::text(tree, "spec.signerName").to_owned())],
    ..plain()
});

/// Whether an object has a condition of this type.
fn has(tree: &Tree, ty: &str) -> bool {
    of_type(tree, ty).next().is_some()
}

fn of_type<'a>(tree: &'a Tree, ty: &'a str) -> impl Iterator<Item = &'a Tree> {
    meta::list(tree, "status.conditions").iter().filter(move |condition| meta::text(condition, "type") == ty)
}

fn state(tree: &Tree) -> String {
    let decision = DECISIONS.into_iter().rev().find(|ty| has(tree, ty)).unwrap_or("Pending");
    let failed = if has(tree, "Failed") { ",Failed" } else { "" };
    let issued = if meta::text(tree, "status.certificate").is_empty() { "" } else { ",Issued" };
    format!("{decision}{failed}{issued}")
}

fn keep_all_but_conditions(new: &mut Tree, old: &Tree) {
    common::restore(new, old, "spec");
    let conditions = meta::at(new, "status.conditions").cloned();
    common::restore(new, old, "status");
    meta::set_or_remove(new, "status.conditions", conditions);
}

fn validate_spec(tree: &Tree, faults: &mut Faults) {
    let path = Path::root("spec");
    let at = path.field("usages");
    let usages = meta::list(tree, "spec.usages");
    if usages.is_empty() {
        faults.push(Fault::required(at, ""));
    }
    let mut seen = BTreeSet::new();
    // Among more than there are, one is wrong: the rest need not be looked at.
    for (i, usage) in usages.iter().enumerate().take(USAGES.len() + 1) {
        let text = usage.as_str().unwrap_or_default();
        if !USAGES.contains(&text) {
            faults.push(Fault::not_supported(at.index(i), text, &USAGES));
        }
        if !seen.insert(text) {
            faults.push(Fault::duplicate(at.index(i), text));
        }
    }
    signer(&path.field("signerName"), meta::text(tree, "spec.signerName"), faults);
    let seconds = meta::int(tree, "spec.expirationSeconds");
    if let Some(seconds) = seconds.filter(|seconds| *seconds < EXPIRATION_SECONDS_MIN) {
        let words = "may not specify a duration less than 600 seconds (10 minutes)";
        faults.push(Fault::invalid(path.field("expirationSeconds"), seconds, words));
    }
}

/// The name of a signer: `example.com/signer-name`.
pub(super) fn signer(path: &Path<'_>, name: &str, faults: &mut Faults) {
    if name == "kubernetes.io/legacy-unknown" {
        faults.push(Fault::invalid(path, name, "the legacy signerName is not allowed via this API version"));
        return;
    }
    let Some((domain, rest)) = name.split_once('/').filter(|(_, rest)| !rest.contains('/')) else {
        faults.push(match name {
            "" => Fault::required(path, ""),
            _ => {
                let words = "must be a fully qualified domain and path of the form 'example.com/signer-name'";
                Fault::invalid(path, name, words)
            }
        });
        return;
    };
    for (part, check) in [(domain, validate::dns1123_label as fn(&str) -> _), (rest, validate::dns1123_subdomain)] {
        let first = part.split('.').map(|label| (label, check(label))).find(|(_, words)| !words.is_empty());
        for why in first.iter().flat_map(|(label, words)| words.iter().map(move |words| (label, words))) {
            let words = format!("validating label {}: {}", crate::field::quote(why.0), why.1);
            faults.push(Fault::invalid(path, part, words));
        }
    }
    if !domain.contains('.') {
        let words = "should be a domain with at least two segments separated by dots";
        faults.push(Fault::invalid(path, domain, words));
    }
}

const CONDITIONS: Path<'static> = Path::root("status.conditions");

fn decide(new: &Tree, old: &Tree, faults: &mut Faults) {
    conditions(new, faults);
    for ty in ["Approved", "Denied", "Failed"] {
        if of_type(new, ty).count() < of_type(old, ty).count() {
            faults.push(Fault::forbidden(CONDITIONS, format!("updates may not remove a condition of type \"{ty}\"")));
        }
    }
}

/// Whoever signs does not decide.
fn keep_decisions(new: &Tree, old: &Tree, faults: &mut Faults) {
    for ty in DECISIONS {
        let what = match (of_type(new, ty).count(), of_type(old, ty).count()) {
            (new, old) if new < old => "remove",
            (new, old) if new > old => "add",
            _ if !of_type(new, ty).eq(of_type(old, ty)) => "modify",
            _ => continue,
        };
        faults.push(Fault::forbidden(CONDITIONS, format!("updates may not {what} a condition of type \"{ty}\"")));
    }
}

fn keep_certificate(new: &Tree, old: &Tree, faults: &mut Faults) {
    let [new, old] = [new, old].map(|tree| meta::text(tree, "status.certificate"));
    let path = Path::root("status.certificate");
    if new != old && !old.is_empty() {
        faults.push(Fault::forbidden(path, "updates may not modify existing certificate content"));
    } else if new != old && !new.is_empty() && !is_certificates(new) {
        let words = "must contain at least one CERTIFICATE PEM block";
        faults.push(Fault::invalid(path, "<certificate data>", words));
    }
}

/// Whether a text in Base64 has nothing but certificates in PEM blocks. What stands in them is its signer's affair.
fn is_certificates(text: &str) -> bool {
    use base64::Engine as _;
    let bytes = base64::engine::general_purpose::STANDARD.decode(text).unwrap_or_default();
    let pem = String::from_utf8_lossy(&bytes);
    let labels: Vec<&str> = pem.lines().filter_map(|line| line.strip_prefix("-----BEGIN ")).collect();
    !labels.is_empty() && labels.iter().all(|label| label.trim_end() == "CERTIFICATE-----")
}

fn conditions(new: &Tree, faults: &mut Faults) {
    let all = meta::list(new, "status.conditions");
    let mut seen = BTreeSet::new();
    for (i, condition) in all.iter().enumerate() {
        let path = CONDITIONS.index(i);
        let ty = meta::text(condition, "type");
        if ty.is_empty() {
            faults.push(Fault::required(path.field("type"), ""));
        }
        let known: &[&str] =
            if matches!(ty, "Approved" | "Denied" | "Failed") { &["True"] } else { &["False", "True", "Unknown"] };
        validate::required_one_of(&path.field("status"), meta::text(condition, "status"), known, faults);
        if !seen.insert(ty) {
            faults.push(Fault::duplicate(path.field("type"), ty));
        }
    }
    if DECISIONS.iter().all(|ty| has(new, ty)) {
        let words = "Approved and Denied conditions are mutually exclusive";
        faults.push(Fault::invalid(CONDITIONS, meta::text(&all[all.len() - 1], "type"), words));
    }
}
