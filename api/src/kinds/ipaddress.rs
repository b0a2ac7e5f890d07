//! IPAddress: the allocation of one Service address.

use super::{Column, Kind, Rules, common, plain};
use crate::field::{Fault, Path};
use crate::{meta, validate};

/// IPAddress.
pub(super) static IP_ADDRESS: Kind = Kind::BuiltIn(&Rules {
    group: "networking.k8s.io",
    kind: "IPAddress",
    plural: "ipaddresses",
    short_names: &["ip"],
    namespaced: false,
    schema: "io.k8s.api.networking.v1.IPAddress",
    name_faults: |name| match name.parse::<std::net::IpAddr>() {
        Ok(address) if address.to_string() != name => vec![format!("must be in canonical form (\"{address}\")")],
        _ => validate::ip(name),
    },
    validate: |tree, faults| {
        let path = Path::root("spec.parentRef");
        let Some(parent) = meta::at(tree, "spec.parentRef") else {
            faults.push(Fault::required(path, ""));
            return;
        };
        let group = meta::text(parent, "group");
        if !group.is_empty() {
            validate::push_all(&path.field("group"), group, validate::dns1123_subdomain(group), faults);
        }
        for field in ["resource", "name", "namespace"] {
            match meta::text(parent, field) {
                "" if field != "namespace" => faults.push(Fault::required(path.field(field), "")),
                text => validate::push_all(&path.field(field), text, common::path_segment(text), faults),
            }
        }
    },
    validate_update: |new, old, faults| {
        let at = "spec.parentRef";
        validate::immutable(&Path::root(at), meta::at(new, at), meta::at(old, at), faults);
    },
    columns: &[Column::name(), Column::new("ParentRef", "The object that the address is assigned to."), Column::age()],
    cells: |tree, now| {
        let text = |field: &str| meta::text(tree, &format!("spec.parentRef.{field}"));
        let resource = match text("group") {
            "" => text("resource").to_owned(),
            group => format!("{}.{group}", text("resource")),
        };
        let parts = [resource.as_str(), text("namespace"), text("name")];
        let parent = parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/");
        let parent = if parent.is_empty() { "<none>" } else { &parent };
        vec![meta::name(tree).into(), parent.into(), crate::table::age(tree, now)]
    },
    ..plain()
});
