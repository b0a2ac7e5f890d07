//! APIService: the server for a group version, either this one or one behind a Service.

use super::{Column, Kind, Rules, Subresource, common, plain};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};

/// The port of a Service that names none.
const PORT: i64 = 443;
/// Upstream's bounds: of a group among the groups, and of a version within its group.
const GROUP_PRIORITY_MAX: i64 = 20_000;
const VERSION_PRIORITY_MAX: i64 = 1_000;

/// APIService.
pub static API_SERVICE: Kind = Kind::BuiltIn(&Rules {
    group: "apiregistration.k8s.io",
    kind: "APIService",
    plural: "apiservices",
    categories: &["api-extensions"],
    namespaced: false,
    schema: "io.k8s.kube-aggregator.pkg.apis.apiregistration.v1.APIService",
    subresources: &[Subresource::Status],
    allow_unconditional_update: false,
    name_faults: common::path_segment,
    default: |tree| {
        if meta::at(tree, "spec.service").is_some() {
            meta::set_default(tree, "spec.service.port", PORT);
        }
    },
    prepare_create: |tree| {
        let created = meta::text(tree, "metadata.creationTimestamp").to_owned();
        meta::remove(tree, "status");
        if meta::at(tree, "spec.service").is_none() {
            meta::set(tree, "status.conditions", vec![local(&created)]);
        }
    },
    prepare_update: |new, old| common::restore(new, old, "status"),
    validate: validate_spec,
    columns: &[
        Column::name(),
        Column::new("Service", "The Service that serves the version, or `Local`."),
        Column::new("Available", "Whether requests can be served."),
        Column::age(),
    ],
    cells: |tree, now| {
        let service = meta::at(tree, "spec.service");
        let service = service.map_or("Local".to_owned(), |service| {
            format!("{}/{}", meta::text(service, "namespace"), meta::text(service, "name"))
        });
        vec![meta::name(tree).into(), service.into(), shown(tree).into(), crate::table::age(tree, now)]
    },
    ..plain()
});

/// What this server serves itself is always available.
fn local(created: &str) -> Tree {
    let mut condition = serde_json::json!({
        "type": "Available", "status": "True", "reason": "Local", "message": "Local APIServices are always available",
    });
    if !created.is_empty() {
        condition["lastTransitionTime"] = created.into();
    }
    condition
}

fn shown(tree: &Tree) -> String {
    let mut conditions = meta::list(tree, "status.conditions").iter();
    let Some(condition) = conditions.find(|condition| meta::text(condition, "type") == "Available") else {
        return "Unknown".to_owned();
    };
    match (meta::text(condition, "status"), meta::text(condition, "reason")) {
        ("True", _) => "True".to_owned(),
        (status, "") => status.to_owned(),
        (status, reason) => format!("{status} ({reason})"),
    }
}

fn validate_spec(tree: &Tree, faults: &mut Faults) {
    let path = Path::root("spec");
    let group = meta::text(tree, "spec.group");
    let version = meta::text(tree, "spec.version");
    let name = meta::name(tree);
    let wanted = format!("{version}.{group}");
    if name != wanted {
        let words = format!("must be `spec.version+\".\"+spec.group`: {}", crate::field::quote(&wanted));
        faults.push(Fault::invalid("metadata.name", name, words));
    }
    if group.is_empty() && version != "v1" {
        let words = "only v1 may have an empty group and it better be legacy kube";
        faults.push(Fault::required(path.field("group"), words));
    }
    if !group.is_empty() {
        validate::push_all(&path.field("group"), group, validate::dns1123_subdomain(group), faults);
    }
    validate::push_all(&path.field("version"), version, validate::dns1035_label(version), faults);
    for (field, max) in [("groupPriorityMinimum", GROUP_PRIORITY_MAX), ("versionPriority", VERSION_PRIORITY_MAX)] {
        let path = path.field(field);
        let priority = meta::at(tree, "spec").and_then(|spec| meta::int(spec, field)).unwrap_or(0);
        if !(1..=max).contains(&priority) {
            faults.push(Fault::invalid(path, priority, format!("must be positive and less than {max}")));
        }
    }
    let bundle = meta::text(tree, "spec.caBundle");
    let is_insecure = meta::truth(tree, "spec.insecureSkipTLSVerify");
    let Some(service) = meta::at(tree, "spec.service") else {
        if !bundle.is_empty() {
            let bytes = format!("{} bytes", common::decoded_len(bundle));
            faults.push(Fault::invalid(path.field("caBundle"), bytes, "local APIServices may not have a caBundle"));
        }
        if is_insecure {
            let words = "local APIServices may not have insecureSkipTLSVerify";
            faults.push(Fault::invalid(path.field("insecureSkipTLSVerify"), true, words));
        }
        return;
    };
    let at = path.field("service");
    for field in ["namespace", "name"] {
        validate::required(&at, service, field, faults);
    }
    let port = meta::int(service, "port").unwrap_or(PORT);
    if let Some(why) = validate::port(port).first() {
        faults.push(Fault::invalid(at.field("port"), port, format!("port is not valid: {why}")));
    }
    if is_insecure && !bundle.is_empty() {
        let words = "may not be true if caBundle is present";
        faults.push(Fault::invalid(path.field("insecureSkipTLSVerify"), true, words));
    }
}
