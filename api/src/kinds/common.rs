//! Helpers that several kinds share: defaults, spec and status strategies, validation and table cells.

use std::net::IpAddr;

use dhow_types::Time;
use ipnet::IpNet;

use super::Column;
use crate::field::{Fault, Faults, Path};
use crate::quantity::Quantity;
use crate::{Tree, meta, validate};

/// The most that one ConfigMap or Secret may hold: more would crowd out everything else in memory.
pub const BYTES_MAX: usize = 1024 * 1024;
const IMMUTABLE: &str = "field is immutable when `immutable` is set";
const LINK_LOCAL: &str = "may not be in the link-local range (169.254.0.0/16, fe80::/10)";
const LINK_LOCAL_MULTICAST: &str = "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)";
/// How many endpoints a cell names before it only counts.
pub(in crate::kinds) const SHOWN_MAX: usize = 3;

// ------------------------------------------------------------------------------------------------------------ defaults

/// The entries of a list, to be changed.
pub(in crate::kinds) fn entries<'a>(tree: &'a mut Tree, path: &str) -> impl Iterator<Item = &'a mut Tree> {
    meta::at_mut(tree, path).and_then(Tree::as_array_mut).into_iter().flatten().filter(|entry| entry.is_object())
}

/// Puts a text where none or an empty one is.
pub(in crate::kinds) fn set_text(tree: &mut Tree, path: &str, text: &str) {
    if meta::text(tree, path).is_empty() {
        meta::set(tree, path, text);
    }
}

/// Writes the quantities of a map in their canonical form.
pub(in crate::kinds) fn canonical(tree: &mut Tree, path: &str) {
    for (_, value) in meta::at_mut(tree, path).and_then(Tree::as_object_mut).into_iter().flatten() {
        canonical_value(value);
    }
}

pub(in crate::kinds) fn canonical_value(value: &mut Tree) {
    let text = match &*value {
        Tree::String(text) => text.clone(),
        Tree::Number(number) => number.to_string(),
        _ => return,
    };
    if let Ok(quantity) = Quantity::parse(&text) {
        let canonical = quantity.to_canonical();
        if value.as_str() != Some(canonical.as_str()) {
            *value = canonical.into();
        }
    }
}

// ---------------------------------------------------------------------------------------------------------- strategies

/// The rule of new objects with a `spec` and a `status`: no status yet, generation one.
pub(in crate::kinds) fn begin(tree: &mut Tree) {
    meta::remove(tree, "status");
    meta::set_generation(tree, 1);
}

/// The rule of updates: the status stays as it was; another `spec` is another generation.
pub(in crate::kinds) fn keep_status(new: &mut Tree, old: &Tree) {
    restore(new, old, "status");
    let bump = i64::from(new.get("spec") != old.get("spec"));
    meta::set_generation(new, meta::generation(old) + bump);
}

/// The rule of status updates: all but the status stays as it was. Metadata may change too, as upstream lets it, except
/// for what the rest of the system relies on.
pub(in crate::kinds) fn status_only(new: &mut Tree, old: &Tree) {
    let fields: Vec<String> = meta::map_of(new).keys().filter(|field| !kept_by_status(field)).cloned().collect();
    for field in fields {
        meta::remove(new, &field);
    }
    for (field, value) in old.as_object().into_iter().flatten() {
        if !kept_by_status(field) && new.get(field) != Some(value) {
            meta::set(new, field, value.clone());
        }
    }
    for field in ["generation", "ownerReferences"] {
        let path = format!("metadata.{field}");
        meta::copy(new, old, &path);
    }
}

fn kept_by_status(field: &str) -> bool {
    matches!(field, "apiVersion" | "kind" | "metadata" | "status")
}

/// Makes a top-level field as it was.
pub(in crate::kinds) fn restore(new: &mut Tree, old: &Tree, field: &str) {
    meta::set_or_remove(new, field, old.get(field).cloned());
}

// -------------------------------------------------------------------------------------------------------------- checks

/// Checks a status whose conditions are of Kubernetes' common type `Condition`.
pub(in crate::kinds) fn conditions(new: &Tree, _old: &Tree, faults: &mut Faults) {
    let list = Path::root("status.conditions");
    for (i, condition) in meta::list(new, "status.conditions").iter().enumerate() {
        let path = list.index(i);
        let text = |field| meta::text(condition, field);
        validate::required_name(&path.field("type"), text("type"), validate::qualified_name, faults);
        validate::required_one_of(&path.field("status"), text("status"), &["False", "True", "Unknown"], faults);
        validate::required(&path, condition, "lastTransitionTime", faults);
        validate::required(&path, condition, "reason", faults);
    }
}

/// What is wrong with a name that may be any part of a path, in words.
pub(in crate::kinds) fn path_segment(name: &str) -> Vec<String> {
    match name {
        "." | ".." => vec![format!("may not be '{name}'")],
        name => ["/", "%"]
            .iter()
            .filter(|part| name.contains(**part))
            .map(|part| format!("may not contain '{part}'"))
            .collect(),
    }
}

/// A path behind a domain: `acme.io/foo`.
pub(in crate::kinds) fn prefixed_path(path: &Path<'_>, text: &str, faults: &mut Faults) {
    match text.split_once('/') {
        _ if text.is_empty() => faults.push(Fault::required(path, "")),
        Some((domain, rest)) if !domain.is_empty() && !rest.is_empty() => {
            validate::push_all(path, domain, validate::dns1123_subdomain(domain), faults);
        }
        _ => faults.push(Fault::invalid(path, text, "must be a domain-prefixed path (such as \"acme.io/foo\")")),
    }
}

/// A range of addresses, given by its first one.
pub(in crate::kinds) fn cidr(path: &Path<'_>, text: &str, faults: &mut Faults) -> Option<IpNet> {
    let Ok(range) = text.parse::<IpNet>() else {
        let words = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)";
        faults.push(Fault::invalid(path, text, words));
        return None;
    };
    let words = match range.addr() {
        IpAddr::V6(address) if address.to_ipv4_mapped().is_some() => "must not have an IPv4-mapped IPv6 address",
        address if address != range.network() => "must not have bits set beyond the prefix length",
        _ => return Some(range),
    };
    faults.push(Fault::invalid(path, text, words));
    Some(range)
}

/// A reference to an object by group, kind and name.
pub(in crate::kinds) fn reference(path: &Path<'_>, tree: &Tree, faults: &mut Faults) {
    if let Some(group) = meta::at(tree, "apiGroup").and_then(Tree::as_str) {
        validate::push_all(&path.field("apiGroup"), group, validate::dns1123_subdomain(group), faults);
    }
    for field in ["kind", "name"] {
        validate::required_name(&path.field(field), meta::text(tree, field), path_segment, faults);
    }
}

/// An address behind a service, of the Endpoints or EndpointSlice `tree`. Whoever may write those could otherwise reach
/// what nodes offer only to themselves. The API server's own ones, in `default`, may be of the loopback: a server of one
/// node can listen there alone.
pub(in crate::kinds) fn endpoint_address(path: &Path<'_>, tree: &Tree, text: &str, faults: &mut Faults) {
    let Ok(address) = text.parse::<IpAddr>() else { return validate::push_all(path, text, validate::ip(text), faults) };
    let words = match address.to_canonical() {
        address if address.is_unspecified() => format!("may not be unspecified ({text})"),
        address if address.is_loopback() && !is_api_server(tree) => {
            "may not be in the loopback range (127.0.0.0/8, ::1/128)".to_owned()
        }
        IpAddr::V4(address) if address.is_link_local() => LINK_LOCAL.to_owned(),
        IpAddr::V6(address) if address.is_unicast_link_local() => LINK_LOCAL.to_owned(),
        IpAddr::V4(address) if address.octets()[..3] == [224, 0, 0] => LINK_LOCAL_MULTICAST.to_owned(),
        IpAddr::V6(address) if address.segments()[0] & 0xff0f == 0xff02 => LINK_LOCAL_MULTICAST.to_owned(),
        _ => return,
    };
    faults.push(Fault::invalid(path, text, words));
}

fn is_api_server(tree: &Tree) -> bool {
    let name = meta::name(tree);
    meta::namespace(tree) == "default" && (name == "kubernetes" || name.starts_with("kubernetes-"))
}

/// How many bytes a Base64 text stands for.
pub(in crate::kinds) fn decoded_len(text: &str) -> usize {
    text.len() / 4 * 3 - text.bytes().rev().take(2).filter(|byte| *byte == b'=').count().min(text.len() / 4 * 3)
}

/// What was once declared immutable stays so, with all its data.
pub(in crate::kinds) fn immutable_data(new: &Tree, old: &Tree, fields: &[&str], faults: &mut Faults) {
    if !meta::truth(old, "immutable") {
        return;
    }
    if !meta::truth(new, "immutable") {
        faults.push(Fault::forbidden("immutable", IMMUTABLE));
    }
    for field in fields {
        let entries = |tree| meta::map(tree, field).cloned().unwrap_or_default();
        if entries(new) != entries(old) {
            faults.push(Fault::forbidden(field, IMMUTABLE));
        }
    }
}

/// A number or a percentage, without its unit.
pub(in crate::kinds) fn int_or_percent(path: &Path<'_>, value: Option<&Tree>, faults: &mut Faults) -> Option<i64> {
    match value? {
        Tree::String(text) => {
            let percent = text.strip_suffix('%').filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
            let percent = percent.and_then(|text| text.parse().ok());
            if percent.is_none() {
                let words = "a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  \
                             or '93%', regex used for validation is '[0-9]+%')";
                faults.push(Fault::invalid(path, text.as_str(), words));
            }
            percent
        }
        value => {
            validate::not_negative(path, value.as_i64(), faults);
            value.as_i64()
        }
    }
}

// --------------------------------------------------------------------------------------------------------------- cells

/// The first few entries and how many more there are.
pub(in crate::kinds) fn with_rest(list: &[String], none: &str) -> String {
    if list.is_empty() {
        return none.to_owned();
    }
    let first = list[..list.len().min(SHOWN_MAX)].join(",");
    match list.len().saturating_sub(SHOWN_MAX) {
        0 => first,
        more => format!("{first} + {more} more..."),
    }
}

/// The columns of kinds for which upstream has none of their own.
pub(in crate::kinds) const CREATED_AT: &[Column] =
    &[Column::name(), Column { ty: "date", ..Column::new("Created At", "When the object was created.") }];

/// The cells of those columns.
pub(in crate::kinds) fn created_at(tree: &Tree, _: Time) -> Vec<Tree> {
    vec![meta::name(tree).into(), meta::text(tree, "metadata.creationTimestamp").into()]
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn endpoints_are_no_way_to_what_nodes_keep_to_themselves() {
        let own = json!({"metadata": {"namespace": "default", "name": "kubernetes-ipv4-6443"}});
        let like_own = json!({"metadata": {"namespace": "a", "name": "kubernetes"}});
        for (tree, address, want) in [
            (&like_own, "10.0.0.1", None),
            (&like_own, "fd00::1", None),
            (&own, "127.0.0.1", None),
            (&like_own, "127.0.0.1", Some("loopback")),
            (&like_own, "::1", Some("loopback")),
            (&like_own, "::ffff:127.0.0.1", Some("loopback")),
            (&own, "0.0.0.0", Some("unspecified")),
            (&own, "169.254.169.254", Some("the link-local range")),
            (&like_own, "fe80::1", Some("the link-local range")),
            (&like_own, "224.0.0.1", Some("multicast")),
            (&like_own, "ff02::1", Some("multicast")),
            (&like_own, "10.0.0", Some("must be a valid IP address")),
        ] {
            let mut faults = Faults::new();
            endpoint_address(&Path::root("ip"), tree, address, &mut faults);
            let found = faults.iter().map(|fault| fault.to_string()).collect::<Vec<_>>().join("; ");
            assert!(want.map_or(found.is_empty(), |want| found.contains(want)), "{address}: {found}");
        }
    }
}
