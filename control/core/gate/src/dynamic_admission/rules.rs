//! Matches requests against the rules and selectors of webhooks and policies.

use super::request::{Operation, Request};
use crate::view::View;
use dhow_api::Tree;
use dhow_api::kinds::{Kind, Kinds};
use dhow_api::meta;
use dhow_api::selector::LabelSelector;
use dhow_api::status::ApiError;
use dhow_state::Key;

/// A rule of a webhook; `*` stands for anything.
#[derive(Debug)]
pub(crate) struct Rule {
    operations: Vec<String>,
    groups: Vec<String>,
    versions: Vec<String>,
    /// `pods`, `pods/status`, `*/scale`.
    resources: Vec<(String, String)>,
    scope: Scope,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    Any,
    Cluster,
    Namespaced,
}

/// The attributes of a request that rules are matched against.
#[derive(Clone, Copy)]
pub(crate) struct RuleTarget<'a> {
    pub(crate) operation: Operation,
    pub(crate) kind: &'a Kind,
    /// The sub-resource, or nothing.
    pub(crate) below: &'a str,
}

/// As which kind somebody means a request: as the one of the request, or as another version of the same objects.
pub(crate) fn seen_as<'k>(
    place: RuleTarget<'k>,
    matches_equivalent: bool,
    kinds: &'k Kinds,
    is_meant: impl Fn(RuleTarget<'_>) -> bool,
) -> Option<&'k Kind> {
    let is_meant = |kind: &&Kind| is_meant(RuleTarget { kind, ..place });
    let own = Some(place.kind).filter(is_meant);
    if own.is_some() || !matches_equivalent {
        return own;
    }
    kinds.versions(place.kind).find(is_meant)
}

fn has(list: &[String], wanted: &str) -> bool {
    list.iter().any(|entry| entry == "*" || entry == wanted)
}

impl Rule {
    pub(crate) fn read(tree: &Tree) -> Rule {
        let texts = |field| -> Vec<String> { meta::strings(tree, field).map(str::to_owned).collect() };
        let resources = texts("resources").into_iter().map(|entry| match entry.split_once('/') {
            Some((resource, below)) => (resource.to_owned(), below.to_owned()),
            None => (entry, String::new()),
        });
        Rule {
            resources: resources.collect(),
            operations: texts("operations"),
            groups: texts("apiGroups"),
            versions: texts("apiVersions"),
            scope: match meta::text(tree, "scope") {
                "Cluster" => Scope::Cluster,
                "Namespaced" => Scope::Namespaced,
                _ => Scope::Any,
            },
        }
    }

    pub(crate) fn matches(&self, place: RuleTarget<'_>) -> bool {
        let RuleTarget { operation, kind, below } = place;
        let matches = |text: &str, wanted: &str| text == "*" || text == wanted;
        let is_in_scope = match self.scope {
            Scope::Any => true,
            Scope::Cluster => !kind.namespaced(),
            Scope::Namespaced => kind.namespaced(),
        };
        is_in_scope
            && has(&self.operations, operation.name())
            && has(&self.groups, kind.group())
            && has(&self.versions, kind.version())
            && self.resources.iter().any(|(res, sub)| matches(res, kind.plural()) && matches(sub, below))
    }
}

/// Objects of no namespace are selected, but for namespaces: they by their own labels.
pub(crate) fn selects_namespace(
    selector: &LabelSelector,
    request: &Request,
    view: &dyn View,
) -> Result<bool, ApiError> {
    if selector.is_everything() || request.namespace.is_empty() {
        return Ok(true);
    }
    let is_written = matches!(request.operation, Operation::Create | Operation::Update);
    if request.kind.resource() == "namespaces" && request.subresource.is_none() && is_written {
        return Ok(selector.matches_tree(&request.object));
    }
    let namespace = view.get(&Key::new("namespaces", "", request.namespace.as_str()));
    let namespace = namespace.ok_or_else(|| ApiError::not_found("namespaces", &request.namespace))?;
    Ok(selector.matches_labels(&namespace.index.labels))
}

/// Either form of an object may be the one that is selected. What has no labels is never selected by them.
pub(crate) fn selects_object(selector: &LabelSelector, request: &Request) -> bool {
    let has_labels = |tree: &&Tree| tree.get("metadata").is_some();
    let mut forms = [&request.object, &request.old].into_iter().filter(has_labels);
    selector.is_everything() || forms.any(|tree| selector.matches_tree(tree))
}

/// Webhooks and policies never apply to their own configuration: otherwise a broken one could not be removed.
pub(crate) fn is_exempt(kind: &Kind) -> bool {
    kind.group() == "admissionregistration.k8s.io"
}
