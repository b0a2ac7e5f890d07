//! Event: a report about an object. Two groups serve it, with different field names.

use dhow_types::Time;
use serde_json::json;

use super::{Column, Form, Kind, Rules, plain};
use crate::field::{Fault, Faults, Path};
use crate::table::since;
use crate::{Tree, meta, validate};

/// How long an event is kept after it was written last.
const KEPT_MS: u64 = 3600 * 1000;

/// Event of the core group.
pub static EVENT: Kind = Kind::BuiltIn(&Rules {
    kind: "Event",
    plural: "events",
    short_names: &["ev"],
    schema: "io.k8s.api.core.v1.Event",
    allow_create_on_update: true,
    kept_ms: Some(KEPT_MS),
    validate: validate_event,
    columns: &[
        Column::new("Last Seen", "When the event last occurred."),
        Column::new("Type", "Normal or Warning."),
        Column::new("Reason", "The reason for the event."),
        Column::new("Object", "The object that the event is about."),
        Column::new("Subobject", "The part of the object that the event is about.").wide(),
        Column::new("Source", "The component that reported the event.").wide(),
        Column::new("Message", "A description of the event."),
        Column::new("First Seen", "When the event first occurred.").wide(),
        Column::new("Count", "The number of times the event occurred.").integer().wide(),
        Column { format: "name", ..Column::new("Name", "The name of the event.").wide() },
    ],
    cells,
    field_labels: FIELDS,
    fields,
    ..plain()
});

const FIELDS: &[&str] = &[
    "involvedObject.kind",
    "involvedObject.namespace",
    "involvedObject.name",
    "involvedObject.uid",
    "involvedObject.apiVersion",
    "involvedObject.resourceVersion",
    "involvedObject.fieldPath",
    "reason",
    "reportingComponent",
    "source",
    "type",
];

/// Event of the group `events.k8s.io`, which is stored as the core group's.
pub(super) static EVENT_V1: Kind = Kind::BuiltIn(&Rules {
    group: "events.k8s.io",
    kind: "Event",
    plural: "events",
    short_names: &["ev"],
    schema: "io.k8s.api.events.v1.Event",
    form: Some(Form {
        of: &EVENT,
        to_stored: |tree| rename(tree, |(stored, own)| (own, stored)),
        from_stored: |tree| rename(tree, |(stored, own)| (stored, own)),
        field_labels: &[
            ("reason", "reason"),
            ("regarding.kind", "involvedObject.kind"),
            ("regarding.namespace", "involvedObject.namespace"),
            ("regarding.name", "involvedObject.name"),
            ("regarding.uid", "involvedObject.uid"),
            ("regarding.apiVersion", "involvedObject.apiVersion"),
            ("regarding.resourceVersion", "involvedObject.resourceVersion"),
            ("regarding.fieldPath", "involvedObject.fieldPath"),
            ("reportingController", "reportingComponent"),
            ("type", "type"),
        ],
        validate: validate_v1,
    }),
    ..plain()
});

/// The fields that have two names: the core group's, which is stored, and that of `events.k8s.io`.
const RENAMED: [(&str, &str); 7] = [
    ("involvedObject", "regarding"),
    ("message", "note"),
    ("reportingComponent", "reportingController"),
    ("source", "deprecatedSource"),
    ("firstTimestamp", "deprecatedFirstTimestamp"),
    ("lastTimestamp", "deprecatedLastTimestamp"),
    ("count", "deprecatedCount"),
];

fn rename(tree: &mut Tree, direction: fn((&'static str, &'static str)) -> (&'static str, &'static str)) {
    for (from, to) in RENAMED.map(direction) {
        if let Some(value) = meta::remove(tree, from) {
            meta::set(tree, to, value);
        }
    }
}

/// Texts end here.
const TEXT_MAX: usize = 128;
const MESSAGE_MAX: usize = 1024;

/// What an event must say since it has a time of its own. Older ones are taken as they come.
fn validate_new(tree: &Tree, faults: &mut Faults) {
    let component = meta::text(tree, "reportingComponent");
    validate::push_all(&Path::root("reportingComponent"), component, validate::qualified_name(component), faults);
    for field in ["reportingComponent", "reportingInstance", "action", "reason"] {
        let text = meta::text(tree, field);
        if text.is_empty() {
            faults.push(Fault::required(field, ""));
        }
        if text.len() > TEXT_MAX && field != "reportingComponent" {
            faults.push(Fault::invalid(field, "", format!("can have at most {TEXT_MAX} characters")));
        }
    }
    if meta::text(tree, "message").len() > MESSAGE_MAX {
        faults.push(Fault::invalid("message", "", format!("can have at most {MESSAGE_MAX} characters")));
    }
}

/// What `events.k8s.io` asks for besides. Upstream names the fields as they are stored, and so do these faults.
fn validate_v1(new: &Tree, old: Option<&Tree>, faults: &mut Faults) {
    if old.is_none_or(|old| old.get("series") != new.get("series"))
        && let Some(series) = meta::at(new, "series")
    {
        if meta::int(series, "count").unwrap_or(0) < 2 {
            faults.push(Fault::invalid("series.count", "", "should be at least 2"));
        }
        if meta::time(series, "lastObservedTime").is_none() {
            faults.push(Fault::required("series.lastObservedTime", ""));
        }
    }
    let Some(old) = old else {
        if meta::time(new, "eventTime").is_none() {
            faults.push(Fault::required("eventTime", ""));
        }
        let ty = meta::text(new, "type");
        if !["Normal", "Warning"].contains(&ty) {
            faults.push(Fault::invalid("type", "", format!("has invalid value: {ty}")));
        }
        for field in ["firstTimestamp", "lastTimestamp", "count", "source"] {
            let is_set = meta::at(new, field).is_some_and(|value| *value != json!({}) && value.as_i64() != Some(0));
            if is_set {
                faults.push(Fault::invalid(field, "", "needs to be unset"));
            }
        }
        return;
    };
    const ONCE: [&str; 13] = [
        "involvedObject",
        "reason",
        "message",
        "source",
        "firstTimestamp",
        "lastTimestamp",
        "count",
        "type",
        "eventTime",
        "action",
        "related",
        "reportingComponent",
        "reportingInstance",
    ];
    for field in ONCE {
        validate::immutable(&Path::root(field), new.get(field), old.get(field), faults);
    }
}

fn validate_event(tree: &Tree, faults: &mut Faults) {
    let own = meta::namespace(tree);
    let involved = meta::text(tree, "involvedObject.namespace");
    let is_new = meta::time(tree, "eventTime").is_some();
    // Events about objects at cluster scope are kept in the namespace `default`.
    let right = match involved {
        "" => own == "default" || own == "kube-system",
        involved => is_new || own == involved,
    };
    if !right {
        faults.push(Fault::invalid("involvedObject.namespace", involved, "does not match event.namespace"));
    }
    if is_new {
        validate_new(tree, faults);
    }
}

fn cells(tree: &Tree, now: Time) -> Vec<Tree> {
    let first = meta::time(tree, "firstTimestamp").or_else(|| meta::time(tree, "eventTime"));
    let mut last = meta::time(tree, "lastTimestamp").or(first);
    let mut count = meta::int(tree, "count").filter(|count| *count != 0).unwrap_or(1);
    if let Some(series) = meta::at(tree, "series") {
        last = meta::time(series, "lastObservedTime");
        count = meta::int(series, "count").unwrap_or(0);
    }
    let kind = meta::text(tree, "involvedObject.kind").to_ascii_lowercase();
    let object = match meta::text(tree, "involvedObject.name") {
        "" => kind,
        name => format!("{kind}/{name}"),
    };
    vec![
        since(last, now).into(),
        meta::text(tree, "type").into(),
        meta::text(tree, "reason").into(),
        object.into(),
        meta::text(tree, "involvedObject.fieldPath").into(),
        source(tree).into(),
        meta::text(tree, "message").trim().into(),
        since(first, now).into(),
        count.into(),
        meta::name(tree).into(),
    ]
}

fn source(tree: &Tree) -> String {
    let first_of = |a: &str, b: &str| {
        let text = meta::text(tree, a);
        if text.is_empty() { meta::text(tree, b).to_owned() } else { text.to_owned() }
    };
    let component = first_of("source.component", "reportingComponent");
    match first_of("source.host", "reportingInstance") {
        host if host.is_empty() => component,
        host => format!("{component}, {host}"),
    }
}

fn fields(tree: &Tree) -> Vec<(&'static str, String)> {
    let plain = FIELDS.iter().filter(|label| **label != "source" && **label != "reportingComponent");
    let mut fields: Vec<(&'static str, String)> =
        plain.map(|label| (*label, meta::text(tree, label).to_owned())).collect();
    let source = match meta::text(tree, "source.component") {
        "" => meta::text(tree, "reportingComponent"),
        source => source,
    };
    fields.push(("source", source.to_owned()));
    fields.push(("reportingComponent", meta::text(tree, "reportingComponent").to_owned()));
    fields
}
