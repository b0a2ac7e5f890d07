//! The specs of ReferenceGrant and BackendTLSPolicy.

use super::common::{self, KEY, domain};
use super::schema::{Schema, list, object, one_of, text};

pub(super) fn reference_grant() -> Schema {
    let from = common::group_kind().required("namespace", common::namespace(), "Namespace of the referring objects.");
    let to = common::group_kind().field("name", text(253), "Name of one object; all of the kind by default.");
    object().required("from", list(from).non_empty().at_most(16), "Objects that may refer to this namespace.").required(
        "to",
        list(to).non_empty().at_most(16),
        "Objects in this namespace that they may refer to.",
    )
}

pub(super) fn backend_tls() -> Schema {
    let target = common::local_reference().field("sectionName", common::dns_name(), "Name of one port of the Service.");
    let is_same = common::same(&["group", "kind", "name"], &[]);
    let overlaps = "(!has(a.sectionName) || !has(b.sectionName) || a.sectionName == b.sectionName)";
    let targets = list(target).non_empty().at_most(16).rule(
        &format!("self.all(a, self.exists_one(b, {is_same} && {overlaps}))"),
        "references to the same target must each have a different sectionName",
    );
    object()
        .required("targetRefs", targets, "Services that Gateways connect to with TLS.")
        .required("validation", validation(), "Verification of the backends' certificates.")
        .field("options", common::options(), "Settings for the controller.")
}

fn validation() -> Schema {
    let name = object()
        .required("type", one_of(&["Hostname", "URI"]), "Type of the name.")
        .variant(("type", "Hostname"), "hostname", common::hostname(), "A DNS name.")
        .variant(("type", "URI"), "uri", text(253).pattern("^[^:/?#]+://"), "An absolute URI, such as a SPIFFE ID.");
    let well_known = text(253).pattern(format!("^(System|{}/{KEY})$", domain()));
    let authorities = list(common::local_reference()).at_most(8);
    object()
        .required("hostname", common::dns_name(), "Server name to send, and to verify without subjectAltNames.")
        .field("caCertificateRefs", authorities, "ConfigMaps with trusted certificates in ca.crt.")
        .field("wellKnownCACertificates", well_known, "System trusts the certificates of the operating system.")
        .field("subjectAltNames", list(name).at_most(5), "Names of which the certificate must have one.")
        .rule(
            "has(self.wellKnownCACertificates) != (has(self.caCertificateRefs) && size(self.caCertificateRefs) > 0)",
            "exactly one of caCertificateRefs and wellKnownCACertificates must be set",
        )
}
