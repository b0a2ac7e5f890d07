//! Validates a CRD, with upstream's messages. Some of them use field names from older API versions.

use std::collections::BTreeSet;

use serde_json::json;

use super::{paths, schema};
use crate::field::{Fault, FaultKind, Faults, Path};
use crate::{Tree, meta, validate};

/// Most selectable fields of one version.
const SELECTABLE_FIELDS_MAX: usize = 8;
/// Most bytes of a sentence that warns of a version.
const WARNING_BYTES_MAX: usize = 256;
const COLUMN_TYPES: &[&str] = &["boolean", "date", "integer", "number", "string"];
const COLUMN_FORMATS: &[&str] = &["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];
/// The annotation by which definitions of Kubernetes' own groups say where they were agreed on.
const APPROVED: &str = "api-approved.kubernetes.io";

/// The name of a definition follows from its content.
pub(super) fn check_name(tree: &Tree, faults: &mut Faults) {
    let name = meta::name(tree);
    if name != format!("{}.{}", meta::text(tree, "spec.names.plural"), meta::text(tree, "spec.group")) {
        let words = "must be spec.names.plural+\".\"+spec.group";
        faults.push(Fault::invalid("metadata.name", name, words));
    }
    check_approval(tree, faults);
}

pub(super) fn check(tree: &Tree, faults: &mut Faults) {
    let path = Path::root("spec");
    let group = meta::text(tree, "spec.group");
    let group_faults = validate::dns1123_subdomain(group);
    if group.is_empty() {
        faults.push(Fault::required(path.field("group"), ""));
    } else if !group_faults.is_empty() {
        faults.push(Fault::invalid(path.field("group"), group, group_faults.join(",")));
    } else if !group.contains('.') {
        faults.push(Fault::invalid(path.field("group"), group, "should be a domain with at least one dot"));
    }
    validate::required_one_of(&path.field("scope"), meta::text(tree, "spec.scope"), &["Cluster", "Namespaced"], faults);
    check_versions(&path.field("versions"), meta::list(tree, "spec.versions"), faults);
    let names = path.field("names");
    for field in ["plural", "singular", "kind", "listKind"] {
        if meta::text(tree, &format!("spec.names.{field}")).is_empty() {
            faults.push(Fault::required(names.field(field), ""));
        }
    }
    check_names(&names, meta::at(tree, "spec.names"), faults);
    check_conversion(&path.field("conversion"), tree, faults);
    if meta::truth(tree, "spec.preserveUnknownFields") {
        let words =
            "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead";
        faults.push(Fault::invalid(path.field("preserveUnknownFields"), true, words));
    }
    check_stored_versions(tree, faults);
}

pub(super) fn check_update(new: &Tree, old: &Tree, faults: &mut Faults) {
    let mut fixed = vec!["spec.group", "spec.names.plural"];
    if meta::has_condition(old, "Established") {
        fixed.extend(["spec.scope", "spec.names.kind"]);
    }
    for path in fixed {
        validate::immutable(&Path::root(path), meta::at(new, path), meta::at(old, path), faults);
    }
    if approval(new).map(|(_, reason, _)| reason) != approval(old).map(|(_, reason, _)| reason) {
        check_approval(new, faults);
    }
    allow_stored_patterns(old, faults);
}

/// Drops the errors about patterns that the stored CRD already has. Otherwise a CRD that an older version accepted could
/// not be updated, not even to remove a finalizer.
fn allow_stored_patterns(old: &Tree, faults: &mut Faults) {
    let is_bad_pattern = |fault: &Fault| fault.kind == FaultKind::InvalidPattern;
    if faults.iter().any(is_bad_pattern) {
        let mut stored = Faults::new();
        check(old, &mut stored);
        stored.retain(is_bad_pattern);
        faults.retain(|fault| !is_bad_pattern(fault) || !stored.iter().any(|stored| stored.value == fault.value));
    }
}

// ------------------------------------------------------------------------------------------------------------ versions

fn check_versions(path: &Path<'_>, versions: &[Tree], faults: &mut Faults) {
    let mut names = BTreeSet::new();
    for (index, version) in versions.iter().enumerate() {
        let path = path.index(index);
        let name = meta::text(version, "name");
        names.insert(name);
        let words = validate::dns1035_label(name);
        if !words.is_empty() {
            faults.push(Fault::invalid(path.field("name"), name, words.join(",")));
        }
        check_deprecation(&path, version, faults);
        match meta::at(version, "schema.openAPIV3Schema") {
            None => faults.push(Fault::required(path.field("schema.openAPIV3Schema"), "")),
            Some(schema) => {
                let has_status = meta::at(version, "subresources.status").is_some();
                schema::check(&path.field("schema.openAPIV3Schema"), schema, has_status, faults);
            }
        }
        check_scale(&path.field("subresources"), version, faults);
        for (index, column) in meta::list(version, "additionalPrinterColumns").iter().enumerate() {
            check_column(&path.field("additionalPrinterColumns").index(index), column, faults);
        }
        check_selectable(&path.field("selectableFields"), version, faults);
    }
    let shown = || json!(versions.iter().map(|version| meta::text(version, "name")).collect::<Vec<_>>());
    if names.len() < versions.len() {
        faults.push(Fault::invalid(path, shown(), "must contain unique version names"));
    }
    if versions.iter().filter(|version| meta::truth(version, "storage")).count() != 1 {
        faults.push(Fault::invalid(path, shown(), "must have exactly one version marked as storage version"));
    }
}

fn check_deprecation(path: &Path<'_>, version: &Tree, faults: &mut Faults) {
    let Some(warning) = meta::at(version, "deprecationWarning").and_then(Tree::as_str) else { return };
    let mut say = |words: String| faults.push(Fault::invalid(path.field("deprecationWarning"), warning, words));
    if !meta::truth(version, "deprecated") {
        return say("can only be set for deprecated versions".to_owned());
    }
    if warning.len() > WARNING_BYTES_MAX {
        say(format!("must be <= {WARNING_BYTES_MAX} characters long"));
    }
    if warning.is_empty() {
        say("must not be an empty string".to_owned());
    }
    if let Some((at, _)) = warning.char_indices().find(|(_, c)| c.is_control() || (c.is_whitespace() && *c != ' ')) {
        say(format!("must only contain printable UTF-8 characters; non-printable character found at index {at}"));
    }
}

fn check_scale(path: &Path<'_>, version: &Tree, faults: &mut Faults) {
    let Some(scale) = meta::at(version, "subresources.scale") else { return };
    let rows: [(&str, &[&str], &str); 3] = [
        ("specReplicasPath", &[".spec."], "should be a json path under .spec"),
        ("statusReplicasPath", &[".status."], "should be a json path under .status"),
        ("labelSelectorPath", &[".spec.", ".status."], "should be a json path under either .spec or .status"),
    ];
    for (field, roots, words) in rows {
        let place = format!("scale.{field}");
        let path = path.field(&place);
        match meta::text(scale, field) {
            "" if field == "labelSelectorPath" => {}
            "" => faults.push(Fault::required(path, "")),
            text if !text.starts_with('.') => {
                faults.push(Fault::invalid(path, text, "must be a simple json path starting with ."));
            }
            text if !roots.iter().any(|root| text.starts_with(root)) => {
                faults.push(Fault::invalid(path, text, words));
            }
            _ => {}
        }
    }
}

fn check_column(path: &Path<'_>, column: &Tree, faults: &mut Faults) {
    validate::required(path, column, "name", faults);
    let one_of = |supported: &[&str]| format!("must be one of {}", supported.join(","));
    match meta::text(column, "type") {
        "" => faults.push(Fault::required(path.field("type"), one_of(COLUMN_TYPES))),
        ty if !COLUMN_TYPES.contains(&ty) => faults.push(Fault::invalid(path.field("type"), ty, one_of(COLUMN_TYPES))),
        _ => {}
    }
    let format = meta::text(column, "format");
    if !format.is_empty() && !COLUMN_FORMATS.contains(&format) {
        faults.push(Fault::invalid(path.field("format"), format, one_of(COLUMN_FORMATS)));
    }
    match meta::text(column, "jsonPath") {
        "" => faults.push(Fault::required(path.field("JSONPath"), "")),
        text if !text.starts_with('.') => {
            faults.push(Fault::invalid(path.field("JSONPath"), text, "must be a simple json path starting with ."));
        }
        _ => {}
    }
}

fn check_selectable(path: &Path<'_>, version: &Tree, faults: &mut Faults) {
    let fields = meta::list(version, "selectableFields");
    let Some(schema) = meta::at(version, "schema.openAPIV3Schema").filter(|_| !fields.is_empty()) else { return };
    let mut seen = BTreeSet::new();
    for (index, field) in fields.iter().enumerate() {
        let path = path.index(index);
        let path = path.field("jsonPath");
        let text = meta::text(field, "jsonPath");
        if text.is_empty() {
            faults.push(Fault::required(path, ""));
            continue;
        }
        let (root, found) = match paths::follow(schema, text, false) {
            Ok(found) => found,
            Err(why) => {
                faults.push(Fault::invalid(path, text, format!("is an invalid path: {why}")));
                continue;
            }
        };
        if root == "metadata" {
            faults.push(Fault::invalid(path, text, "must not point to fields in metadata"));
        }
        if !matches!(meta::text(found, "type"), "string" | "boolean" | "integer") {
            let words = "must point to a field of type string, boolean or integer. Enum string fields and strings with \
                         formats are allowed.";
            faults.push(Fault::invalid(path, text, words));
        }
        if !seen.insert(text) {
            faults.push(Fault::duplicate(path, text));
        }
    }
    if seen.len() > SELECTABLE_FIELDS_MAX {
        faults.push(Fault::too_many(path, seen.len(), SELECTABLE_FIELDS_MAX));
    }
}

fn check_stored_versions(tree: &Tree, faults: &mut Faults) {
    let stored = meta::list(tree, "status.storedVersions");
    let path = Path::root("status.storedVersions");
    let versions = meta::list(tree, "spec.versions");
    for (index, name) in stored.iter().enumerate() {
        if !versions.iter().any(|version| version.get("name") == Some(name)) {
            let shown = name.as_str().unwrap_or("");
            let words = format!(
                "missing from spec.versions; {shown} was previously a storage version, and must remain in spec.versions \
                 until a storage migration ensures no data remains persisted in {shown} and removes {shown} from \
                 status.storedVersions"
            );
            faults.push(Fault::invalid(path.index(index), shown, words));
        }
    }
}

// --------------------------------------------------------------------------------------------------------------- names

fn check_names(path: &Path<'_>, names: Option<&Tree>, faults: &mut Faults) {
    let Some(names) = names else { return };
    let text = |field: &str| meta::text(names, field);
    for field in ["plural", "singular", "kind", "listKind"] {
        let is_type = field.ends_with("ind");
        let words = validate::dns1035_label(&if is_type { text(field).to_lowercase() } else { text(field).to_owned() });
        if !words.is_empty() && !text(field).is_empty() {
            let mixed = if is_type { "may have mixed case, but should otherwise match: " } else { "" };
            faults.push(Fault::invalid(path.field(field), text(field), format!("{mixed}{}", words.join(","))));
        }
    }
    if !text("kind").is_empty() && text("kind") == text("listKind") {
        faults.push(Fault::invalid(path.field("listKind"), text("listKind"), "kind and listKind may not be the same"));
    }
    for field in ["shortNames", "categories"] {
        for (index, name) in meta::list(names, field).iter().enumerate() {
            let name = name.as_str().unwrap_or("");
            let words = validate::dns1035_label(name);
            if !words.is_empty() {
                faults.push(Fault::invalid(path.field(field).index(index), name, words.join(",")));
            }
        }
    }
}

// ---------------------------------------------------------------------------------------------------------- conversion

fn check_conversion(path: &Path<'_>, tree: &Tree, faults: &mut Faults) {
    let Some(conversion) = meta::at(tree, "spec.conversion") else { return };
    let client = path.field("webhookClientConfig");
    let versions = path.field("conversionReviewVersions");
    let config = meta::at(conversion, "webhook.clientConfig");
    let reviews = meta::list(conversion, "webhook.conversionReviewVersions");
    match meta::text(conversion, "strategy") {
        "" => return faults.push(Fault::required(path.field("strategy"), "")),
        "Webhook" => {}
        strategy => {
            validate::one_of(&path.field("strategy"), strategy, &["None", "Webhook"], faults);
            let words = "should not be set when strategy is not set to Webhook";
            for (path, _) in
                [(&client, config.is_some()), (&versions, !reviews.is_empty())].into_iter().filter(|it| it.1)
            {
                faults.push(Fault::forbidden(path, words));
            }
            return;
        }
    }
    match config.map(|config| (meta::at(config, "url").and_then(Tree::as_str), meta::at(config, "service"))) {
        None => faults.push(Fault::required(client, "required when strategy is set to Webhook")),
        Some((Some(url), None)) => check_url(&client.field("url"), url, faults),
        Some((None, Some(service))) => check_service(&client.field("service"), service, faults),
        Some(_) => faults.push(Fault::required(client, "exactly one of url or service is required")),
    }
    if reviews.is_empty() {
        return faults.push(Fault::required(versions, ""));
    }
    let mut seen = BTreeSet::new();
    for (index, version) in reviews.iter().enumerate() {
        let text = version.as_str().unwrap_or("");
        if !seen.insert(text) {
            faults.push(Fault::invalid(versions.index(index), text, "duplicate version"));
        } else {
            validate::push_all(&versions.index(index), text, validate::dns1035_label(text), faults);
        }
    }
    if !reviews.iter().any(|version| version == "v1" || version == "v1beta1") {
        faults.push(Fault::invalid(versions, json!(reviews), "must include at least one of v1, v1beta1"));
    }
}

fn check_url(path: &Path<'_>, url: &str, faults: &mut Faults) {
    const FORM: &str = "; desired format: https://host[/path]";
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    if scheme != "https" {
        faults.push(Fault::invalid(path, scheme, format!("'https' is the only allowed URL scheme{FORM}")));
    }
    let (rest, fragment) = rest.split_once('#').unwrap_or((rest, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let authority = if scheme.is_empty() { "" } else { rest.split('/').next().unwrap_or("") };
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    if host.is_empty() {
        faults.push(Fault::invalid(path, host, format!("host must be specified{FORM}")));
    }
    for (value, words) in [
        (user, "user information is not permitted in the URL"),
        (fragment, "fragments are not permitted in the URL"),
        (query, "query parameters are not permitted in the URL"),
    ] {
        if !value.is_empty() {
            faults.push(Fault::invalid(path, value, words));
        }
    }
}

fn check_service(path: &Path<'_>, service: &Tree, faults: &mut Faults) {
    for field in ["name", "namespace"] {
        validate::required(path, service, field, faults);
    }
    let port = meta::int(service, "port").unwrap_or(443);
    let words = validate::port(port);
    if !words.is_empty() {
        faults.push(Fault::invalid(path.field("port"), port, format!("port is not valid: {}", words.join(", "))));
    }
    let url_path = meta::text(service, "path");
    if matches!(url_path, "" | "/") {
        return;
    }
    let path = path.field("path");
    let Some(rest) = url_path.strip_prefix('/') else {
        return faults.push(Fault::invalid(path, url_path, "must start with a '/'"));
    };
    for (index, step) in rest.strip_suffix('/').unwrap_or(rest).split('/').enumerate() {
        if step.is_empty() {
            faults.push(Fault::invalid(path, url_path, format!("segment[{index}] may not be empty")));
            continue;
        }
        for words in validate::dns1123_subdomain(step) {
            faults.push(Fault::invalid(path, url_path, format!("segment[{index}]: {words}")));
        }
    }
}

// ------------------------------------------------------------------------------------------------------------ approval

/// Whether a definition of one of Kubernetes' own groups was agreed on: that, a reason and a sentence. Nothing for other
/// groups.
pub(super) fn approval(tree: &Tree) -> Option<(bool, &'static str, String)> {
    let group = meta::text(tree, "spec.group");
    let is_own = ["k8s.io", "kubernetes.io"]
        .iter()
        .any(|domain| group == *domain || group.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.')));
    if !is_own {
        return None;
    }
    const SEE: &str = "see https://github.com/kubernetes/enhancements/pull/1111";
    let text = meta::annotation(tree, APPROVED).unwrap_or("");
    let is_url = text.split_once("://").is_some_and(|(scheme, rest)| !scheme.is_empty() && !rest.is_empty());
    Some(match text {
        "" => (
            false,
            "MissingAnnotation",
            format!("protected groups must have approval annotation \"{APPROVED}\", {SEE}"),
        ),
        text if text.starts_with("unapproved") => (false, "UnapprovedAnnotation", format!("not approved: \"{text}\"")),
        text if is_url => (true, "ApprovedAnnotation", format!("approved in {text}")),
        _ => {
            let with = "with either a URL or a reason starting with \"unapproved\"";
            let words = format!("protected groups must have approval annotation \"{APPROVED}\" {with}, {SEE}");
            (false, "InvalidAnnotation", words)
        }
    })
}

fn check_approval(tree: &Tree, faults: &mut Faults) {
    let path = Path::root("metadata.annotations");
    match approval(tree) {
        Some((_, "MissingAnnotation", words)) => faults.push(Fault::required(path.key(APPROVED), words)),
        Some((_, "InvalidAnnotation", words)) => {
            let text = meta::annotation(tree, APPROVED).unwrap_or("");
            faults.push(Fault::invalid(path.key(APPROVED), text, words));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_may_keep_a_bad_pattern_but_not_add_one() {
        let crd = |pattern: &str| {
            let schema = json!({"type": "object", "properties": {"a": {"type": "string", "pattern": pattern}}});
            json!({"spec": {"versions": [{"name": "v1", "schema": {"openAPIV3Schema": schema}}]}})
        };
        for (old, new, is_rejected) in [
            ("a", r"\p{Greek}", false),
            ("a", r"\p{Nope}", true),
            (r"\p{Nope}", r"\p{Nope}", false),
            (r"\p{Nope}", "(", true),
        ] {
            let mut faults = Faults::new();
            check(&crd(new), &mut faults);
            check_update(&crd(new), &crd(old), &mut faults);
            assert_eq!(faults.iter().any(|fault| fault.path.ends_with(".pattern")), is_rejected, "{old} {new}");
        }
    }
}
