//! Tests of the table of kinds.

use serde_json::json;

use super::customresourcedefinition::CUSTOM_RESOURCE_DEFINITION as CUSTOM_DEFINITION;
use super::*;
use crate::selector::FieldSelector;
use crate::table::{Include, table};
use crate::{discovery, index, openapi};

mod gadget;

/// What a kind needs to be usable: a path, an entry in discovery, a document, an index, a table.
fn is_served(kinds: &Kinds, kind: &Kind, sample: &Tree, field: (&str, &str)) {
    let (group, version) = (kind.group(), kind.version());
    assert_eq!(kinds.by_resource(group, version, kind.plural()), Some(kind));
    assert_eq!(kinds.by_kind(&kind.api_version(), kind.kind()), Some(kind));
    let list = discovery::resource_list(kinds, group, version).unwrap();
    let resource = meta::list(&list, "resources").iter().find(|resource| resource["name"] == kind.plural()).unwrap();
    assert_eq!(resource["kind"], kind.kind());
    assert_eq!(resource["shortNames"], json!(kind.short_names()));
    assert_eq!(discovery::api_group(kinds, group).unwrap()["preferredVersion"]["version"], version);

    let document = openapi::v3_document(kinds, &format!("apis/{}", kind.api_version())).unwrap();
    let document: Tree = serde_json::from_slice(&document).unwrap();
    let path = format!("/apis/{}/namespaces/{{namespace}}/{}/{{name}}", kind.api_version(), kind.plural());
    assert_eq!(document["paths"][&path]["get"]["x-kubernetes-group-version-kind"]["kind"], kind.kind());

    let (label, value) = field;
    let index = index::index(kind, sample);
    for (selector, wanted) in [(format!("{label}={value}"), true), (format!("{label}=other"), false)] {
        let selector = FieldSelector::parse(&selector, kind).unwrap();
        assert_eq!(selector.matches(|label| index.field(label)), wanted);
    }
    assert!(FieldSelector::parse("spec.bogus=1", kind).is_err());
    let table = table(kind, &[sample], &json!({}), Include::None, Time::default(), true);
    assert_eq!(table["rows"][0]["cells"][0], "a");
}

#[test]
fn a_kind_of_the_binary_is_one_file_and_one_line() {
    let kinds = Kinds::of(BUILT_IN.iter().copied().chain([&gadget::GADGET]).cloned().collect());
    let sample = json!({
        "apiVersion": "example.org/v1", "kind": "Gadget", "metadata": {"name": "a", "namespace": "d"},
        "data": {"size": "7"},
    });
    is_served(&kinds, &gadget::GADGET, &sample, ("data.size", "7"));
    assert!(gadget::GADGET.check_create(&sample).is_ok());
    let error = gadget::GADGET.check_create(&json!({"metadata": {"name": "a", "namespace": "d"}})).unwrap_err();
    assert_eq!(error.message, "Gadget.example.org \"a\" is invalid: data.size: Required value");
}

/// A definition as it is stored: with its names.
fn defined(mut definition: Tree) -> bytes::Bytes {
    CUSTOM_DEFINITION.default(&mut definition);
    CUSTOM_DEFINITION.prepare_create(&mut definition);
    accept_names(&mut definition, Kinds::built_in(), Time::default());
    definition.to_string().into()
}

#[test]
fn a_definition_adds_and_removes_a_kind_at_run_time() {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let definition = defined(json!({
        "metadata": {"name": "widgets.example.com"},
        "spec": {
            "group": "example.com",
            "names": {"plural": "widgets", "kind": "Widget", "shortNames": ["wd"]},
            "scope": "Namespaced",
            "versions": [
                {"name": "v1beta1", "served": true, "storage": false, "deprecated": true, "schema": schema},
                {
                    "name": "v1", "served": true, "storage": true, "subresources": {"status": {}}, "schema": schema,
                    "selectableFields": [{"jsonPath": ".spec.color"}],
                },
                {"name": "v2alpha1", "served": false, "storage": false},
            ],
        },
    }));
    let before = Kinds::built_in();
    let kinds = before.define(&definition).define(&definition);
    assert_eq!((kinds.all().len(), kinds.stored().len()), (before.all().len() + 2, before.stored().len() + 1));
    let kind = kinds.by_resource("example.com", "v1", "widgets").unwrap();
    let sample = json!({
        "apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "a", "namespace": "d"},
        "spec": {"color": "red"},
    });
    is_served(&kinds, kind, &sample, ("spec.color", "red"));
    // What has not changed is not made again.
    let unchanged = |kinds: &Kinds| openapi::v3_hash(kinds, "apis/apps/v1").unwrap().as_ptr();
    assert_eq!(unchanged(&kinds), unchanged(before));

    let old = kinds.by_resource("example.com", "v1beta1", "widgets").unwrap();
    assert_eq!(old.deprecation(), Some("example.com/v1beta1 Widget is deprecated; use example.com/v1 Widget"));
    assert_eq!(kinds.by_group_resource("widgets.example.com"), Some(kind));
    assert!(
        kinds.by_kind("example.com/v2alpha1", "Widget").is_some()
            && kinds.by_kind("example.com/v3", "Widget").is_none()
    );
    let mut tree = sample.clone();
    old.from_stored(&mut tree);
    assert_eq!(meta::api_version(&tree), "example.com/v1beta1");
    old.to_stored(&mut tree);
    assert_eq!(tree, sample);

    let mut new = sample.clone();
    kind.prepare_create(&mut new);
    let mut next = new.clone();
    meta::set(&mut next, "spec.color", "blue");
    meta::set(&mut next, "status.ready", true);
    kind.prepare_update(&mut next, &new);
    assert_eq!((meta::generation(&next), next.get("status")), (2, None));

    let without = kinds.undefine("widgets.example.com");
    assert!(without.by_group_resource("widgets.example.com").is_none());
    assert_eq!(without.all().len(), before.all().len());
}

#[test]
fn a_column_shows_what_one_path_leads_to() {
    let column = |path: &str| json!({"name": "X", "type": "string", "jsonPath": path});
    let endless = format!(".spec}}{}", "{range .color}".repeat(100_000));
    let definition = defined(json!({
        "metadata": {"name": "widgets.example.com"},
        "spec": {"group": "example.com", "names": {"plural": "widgets", "kind": "Widget"}, "scope": "Cluster",
            "versions": [{"name": "v1", "served": true, "storage": true,
                "additionalPrinterColumns": [column(".spec.color"), column(".spec.color}{.spec"), column(&endless)]}]},
    }));
    let kinds = Kinds::built_in().define(&definition);
    let kind = kinds.by_resource("example.com", "v1", "widgets").unwrap();
    let sample = json!({"metadata": {"name": "a"}, "spec": {"color": "red"}});
    let table = table(kind, &[&sample], &json!({}), Include::None, Time::default(), true);
    assert_eq!(table["rows"][0]["cells"], json!(["a", "red", null, null]));
}

#[test]
fn of_usages_that_are_too_many_only_the_first_are_looked_at() {
    let usages: Vec<String> = (0..300_000).map(|n| n.to_string()).collect();
    let request =
        json!({"metadata": {"name": "a"}, "spec": {"request": "QQ==", "signerName": "a.b/c", "usages": usages}});
    let kind = Kinds::built_in().by_group_resource("certificatesigningrequests.certificates.k8s.io").unwrap();
    let message = kind.check_create(&request).unwrap_err().message;
    assert!(
        message.contains("spec.usages[23]: Unsupported value") && !message.contains("spec.usages[24]"),
        "{message}"
    );
}

#[test]
fn a_name_belongs_to_the_definition_that_had_it_first() {
    let definition = |plural: &str, kind: &str| {
        json!({
            "metadata": {"name": format!("{plural}.example.com")},
            "spec": {
                "group": "example.com", "names": {"plural": plural, "kind": kind, "shortNames": ["wd"]}, "scope": "Cluster",
                "versions": [{"name": "v1", "served": true, "storage": true}],
            },
        })
    };
    let kinds = Kinds::built_in().define(&defined(definition("widgets", "Widget")));
    let condition = |kinds: &Kinds, tree: &mut Tree, ty: &str| {
        accept_names(tree, kinds, Time::default());
        let found = meta::list(tree, "status.conditions").iter().find(|condition| condition["type"] == ty).cloned();
        let found = found.unwrap();
        format!("{} {}: {}", meta::text(&found, "status"), meta::text(&found, "reason"), meta::text(&found, "message"))
    };
    let mut second = definition("gears", "Widget");
    CUSTOM_DEFINITION.default(&mut second);
    let words = "False ShortNamesConflict: \"wd\" is already in use";
    assert_eq!(condition(&kinds, &mut second, "NamesAccepted"), words);
    assert_eq!(condition(&kinds, &mut second, "Established"), "False NotAccepted: not all names are accepted");
    assert!(kinds.define(&second.to_string().into()).by_group_resource("gears.example.com").is_none());
    // Once the first is gone, the names are free.
    let kinds = kinds.undefine("widgets.example.com");
    assert_eq!(condition(&kinds, &mut second, "NamesAccepted"), "True NoConflicts: no conflicts found");
    let kinds = kinds.define(&second.to_string().into());
    assert_eq!(kinds.by_group_resource("gears.example.com").unwrap().kind(), "Widget");
}

#[test]
fn events_have_the_fields_of_the_group_that_asks() {
    let kinds = Kinds::built_in();
    let kind = kinds.by_resource("events.k8s.io", "v1", "events").unwrap();
    assert_eq!((kind.stored(), kind.is_stored()), (&EVENT, false));
    let shown = json!({
        "apiVersion": "events.k8s.io/v1", "kind": "Event", "metadata": {"name": "e", "namespace": "d"},
        "regarding": {"kind": "Pod", "name": "p"}, "note": "words", "reportingController": "c/d",
        "reportingInstance": "c-1", "deprecatedSource": {"component": "c"}, "deprecatedCount": 2,
        "deprecatedFirstTimestamp": "2026-01-02T15:04:05Z", "deprecatedLastTimestamp": "2026-01-02T15:04:05Z",
        "series": {"count": 2, "lastObservedTime": "2026-01-02T15:04:05.000000Z"},
    });
    let stored = json!({
        "apiVersion": "v1", "kind": "Event", "metadata": {"name": "e", "namespace": "d"},
        "involvedObject": {"kind": "Pod", "name": "p"}, "message": "words", "reportingComponent": "c/d",
        "reportingInstance": "c-1", "source": {"component": "c"}, "count": 2,
        "firstTimestamp": "2026-01-02T15:04:05Z", "lastTimestamp": "2026-01-02T15:04:05Z",
        "series": {"count": 2, "lastObservedTime": "2026-01-02T15:04:05.000000Z"},
    });
    let (mut there, mut back) = (shown.clone(), stored.clone());
    kind.to_stored(&mut there);
    kind.from_stored(&mut back);
    assert_eq!((&there, &back), (&stored, &shown));
    let index = index::index(&EVENT, &stored);
    for (selector, wanted) in
        [("regarding.name=p", true), ("regarding.name=q", false), ("reportingController=c/d", true)]
    {
        let selector = FieldSelector::parse(selector, kind).unwrap();
        assert_eq!(selector.matches(|label| index.field(label)), wanted);
    }
    assert!(FieldSelector::parse("involvedObject.name=p", kind).is_err());
    // Anything else that an answer may hold stays as it is.
    let status = json!({"apiVersion": "v1", "kind": "Status"});
    let mut same = status.clone();
    kind.from_stored(&mut same);
    assert_eq!(same, status);
}
