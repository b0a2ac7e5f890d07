//! CSIDriver: a storage driver's capabilities and requirements.

use std::collections::BTreeSet;

use serde_json::json;

use super::{Column, Kind, Rules, plain};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};

/// How long the tokens that a driver asks for may last, in seconds.
const TOKEN_SECONDS_MIN: i64 = 600;
const TOKEN_SECONDS_MAX: i64 = 1 << 32;
/// How often a driver may be asked for the room on a node, in seconds.
const UPDATE_SECONDS_MIN: i64 = 10;

/// CSIDriver.
pub(super) static CSI_DRIVER: Kind = Kind::BuiltIn(&Rules {
    group: "storage.k8s.io",
    kind: "CSIDriver",
    plural: "csidrivers",
    namespaced: false,
    schema: "io.k8s.api.storage.v1.CSIDriver",
    allow_unconditional_update: false,
    returns_deleted: true,
    default: |tree| {
        let flags = ["podInfoOnMount", "storageCapacity", "requiresRepublish", "seLinuxMount"];
        meta::set_default(tree, "spec.attachRequired", true);
        flags.iter().for_each(|flag| meta::set_default(tree, &format!("spec.{flag}"), false));
        meta::set_default(tree, "spec.fsGroupPolicy", "ReadWriteOnceWithFSType");
        if meta::list(tree, "spec.volumeLifecycleModes").is_empty() {
            meta::set(tree, "spec.volumeLifecycleModes", json!(["Persistent"]));
        }
    },
    prepare_update: |new, old| {
        if new.get("spec") != old.get("spec") {
            meta::set_generation(new, meta::generation(old) + 1);
        }
    },
    validate: validate_spec,
    validate_update: |new, old, faults| {
        // Upstream writes the first one so.
        for (field, name) in [("attachRequired", "attachedRequired"), ("volumeLifecycleModes", "volumeLifecycleModes")]
        {
            let at = format!("spec.{field}");
            validate::immutable(&Path::root("spec").field(name), meta::at(new, &at), meta::at(old, &at), faults);
        }
    },
    warnings: |tree| {
        let asks = !meta::list(tree, "spec.tokenRequests").is_empty();
        let words = "spec.serviceAccountTokenInSecrets is unset; if supported by this CSI driver, set to true to prevent \
                     possible logging of tokens in volume attributes";
        let is_unset = meta::at(tree, "spec.serviceAccountTokenInSecrets").is_none();
        (asks && is_unset).then(|| words.to_owned()).into_iter().collect()
    },
    columns: &[
        Column::name(),
        Column::new("AttachRequired", "Whether volumes are attached to nodes.").boolean(),
        Column::new("PodInfoOnMount", "Whether the driver receives Pod information on mount.").boolean(),
        Column::new("StorageCapacity", "Whether the driver reports its storage capacity.").boolean(),
        Column::new("TokenRequests", "The audiences of the ServiceAccount tokens that the driver receives."),
        Column::new("RequiresRepublish", "Whether mounted volumes are republished periodically.").boolean(),
        Column::new("Modes", "The supported volume lifecycle modes."),
        Column::age(),
    ],
    cells: |tree, now| {
        let texts = |path: &str, field: Option<&str>, none: &str| -> Tree {
            let text = |entry: &Tree| match field {
                Some(field) => meta::text(entry, field).to_owned(),
                None => entry.as_str().unwrap_or_default().to_owned(),
            };
            let list: Vec<String> = meta::list(tree, path).iter().map(text).collect();
            if list.is_empty() { none.into() } else { list.join(",").into() }
        };
        let flag = |field: &str, default: bool| -> Tree {
            meta::at(tree, &format!("spec.{field}")).and_then(Tree::as_bool).unwrap_or(default).into()
        };
        vec![
            meta::name(tree).into(),
            flag("attachRequired", true),
            flag("podInfoOnMount", false),
            flag("storageCapacity", false),
            texts("spec.tokenRequests", Some("audience"), "<unset>"),
            flag("requiresRepublish", false),
            texts("spec.volumeLifecycleModes", None, "<none>"),
            crate::table::age(tree, now),
        ]
    },
    ..plain()
});

fn validate_spec(tree: &Tree, faults: &mut Faults) {
    let path = Path::root("spec");
    let policy = meta::text(tree, "spec.fsGroupPolicy");
    validate::one_of(&path.field("fsGroupPolicy"), policy, &["File", "None", "ReadWriteOnceWithFSType"], faults);
    let requests = meta::list(tree, "spec.tokenRequests");
    let at = path.field("tokenRequests");
    let mut audiences = BTreeSet::new();
    for (i, request) in requests.iter().enumerate() {
        let path = at.index(i);
        let audience = meta::text(request, "audience");
        if !audiences.insert(audience) {
            faults.push(Fault::duplicate(path.field("audience"), audience));
            continue;
        }
        let Some(seconds) = meta::int(request, "expirationSeconds") else { continue };
        let words = match seconds {
            ..TOKEN_SECONDS_MIN => "may not specify a duration less than 10 minutes",
            TOKEN_SECONDS_MIN..=TOKEN_SECONDS_MAX => continue,
            _ => "may not specify a duration larger than 2^32 seconds",
        };
        faults.push(Fault::invalid(path.field("expirationSeconds"), seconds, words));
    }
    for mode in meta::strings(tree, "spec.volumeLifecycleModes") {
        validate::one_of(&path.field("volumeLifecycleModes"), mode, &["Persistent", "Ephemeral"], faults);
    }
    let seconds = meta::int(tree, "spec.nodeAllocatableUpdatePeriodSeconds");
    if let Some(seconds) = seconds.filter(|seconds| *seconds < UPDATE_SECONDS_MIN) {
        let words = format!("must be greater than or equal to {UPDATE_SECONDS_MIN} seconds");
        faults.push(Fault::invalid(path.field("nodeAllocatableUpdatePeriodSeconds"), seconds, words));
    }
    if let Some(value) = meta::at(tree, "spec.serviceAccountTokenInSecrets").filter(|_| requests.is_empty()) {
        let words = "serviceAccountTokenInSecrets is set but no tokenRequests are specified";
        faults.push(Fault::invalid(path.field("serviceAccountTokenInSecrets"), value.clone(), words));
    }
}
