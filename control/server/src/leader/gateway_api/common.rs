//! The names and references that several kinds share.

use super::schema::{Schema, int32, map, object, string, text};
use dhow_routes::gateway::GROUP;

const LABEL: &str = "[a-z0-9]([-a-z0-9]*[a-z0-9])?";
/// The part of a label's or an annotation's key after the slash.
pub(super) const KEY: &str = "([A-Za-z0-9][-A-Za-z0-9_.]{0,61})?[A-Za-z0-9]";
/// The part of a controller's name or an address type after the slash.
pub(super) const PATH: &str = "[-A-Za-z0-9/._~%!$&'()*+,;=:]+";

/// Returns the pattern of a DNS name in lower case, without anchors or backslashes.
pub(super) fn domain() -> String {
    format!("{LABEL}([.]{LABEL})*")
}

/// A DNS name, which is also the form of the names of listeners and rules.
pub(super) fn dns_name() -> Schema {
    text(253).pattern(format!("^{}$", domain()))
}

/// A DNS name whose first label may be `*`.
pub(super) fn hostname() -> Schema {
    text(253).pattern(format!("^([*][.])?{}$", domain()))
}

pub(super) fn group() -> Schema {
    string().with("maxLength", 253).pattern(format!("^({})?$", domain()))
}

pub(super) fn kind() -> Schema {
    text(63).pattern("^[a-zA-Z]([-a-zA-Z0-9]*[a-zA-Z0-9])?$")
}

pub(super) fn namespace() -> Schema {
    text(63).pattern(format!("^{LABEL}$"))
}

pub(super) fn port() -> Schema {
    int32().range(1, 65_535)
}

/// Settings that are specific to an implementation.
pub(super) fn options() -> Schema {
    map(string().with("maxLength", 4096)).with("maxProperties", 16)
}

/// The group and kind of an object, both required.
pub(super) fn group_kind() -> Schema {
    object().required("group", group(), "API group; empty for the core group.").required("kind", kind(), "Kind.")
}

/// A reference to an object of any kind in the same namespace.
pub(super) fn local_reference() -> Schema {
    group_kind().required("name", text(253), "Name of the object.")
}

/// A reference to an object of any kind in any namespace.
pub(super) fn reference() -> Schema {
    in_any_namespace(local_reference())
}

/// A reference whose group and kind have defaults.
fn reference_to(default_group: &str, default_kind: &str) -> Schema {
    let reference = object()
        .field("group", group().default(default_group), "API group; empty for the core group.")
        .field("kind", kind().default(default_kind), "Kind.")
        .required("name", text(253), "Name of the object.");
    in_any_namespace(reference)
}

fn in_any_namespace(reference: Schema) -> Schema {
    reference.field("namespace", namespace(), "Defaults to the namespace of the referring object.")
}

pub(super) fn secret_reference() -> Schema {
    reference_to("", "Secret")
}

pub(super) fn gateway_reference() -> Schema {
    reference_to(GROUP, "Gateway")
}

pub(super) fn backend_reference() -> Schema {
    reference_to("", "Service").field("port", port(), "Port of the Service.").rule_at(
        "port",
        "has(self.port) || self.kind != 'Service' || self.group != ''",
        "must be set for a Service",
    )
}

/// Returns the CEL condition that the objects `a` and `b` agree in some required and some optional fields.
pub(super) fn same(required: &[&str], optional: &[&str]) -> String {
    let required = required.iter().map(|name| format!("a.{name} == b.{name}"));
    let optional =
        optional.iter().map(|name| format!("(has(a.{name}) ? has(b.{name}) && a.{name} == b.{name} : !has(b.{name}))"));
    required.chain(optional).collect::<Vec<_>>().join(" && ")
}
