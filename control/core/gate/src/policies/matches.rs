//! `MatchResources`: selects the requests that a policy or a binding applies to.

use super::PolicyContext;
use crate::dynamic_admission::rules::{Rule, RuleTarget, is_exempt, seen_as, selects_namespace, selects_object};
use crate::dynamic_admission::{Operation, Request};
use dhow_api::kinds::{Kind, Kinds};
use dhow_api::selector::LabelSelector;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};

#[derive(Debug)]
pub(super) struct Matches {
    /// Everything if there are none.
    rules: Vec<Named>,
    excluded: Vec<Named>,
    matches_equivalent: bool,
    namespaces: LabelSelector,
    objects: LabelSelector,
}

/// A rule that may be about some objects alone.
#[derive(Debug)]
struct Named {
    rule: Rule,
    names: Vec<String>,
}

impl Matches {
    pub(super) fn read(tree: &Tree) -> Matches {
        let rules = |field| -> Vec<Named> {
            let read = |tree: &Tree| Named {
                rule: Rule::read(tree),
                names: meta::strings(tree, "resourceNames").map(str::to_owned).collect(),
            };
            meta::list(tree, field).iter().map(read).collect()
        };
        // A selector with a fault was refused when it was written; one that is not there selects everything.
        let selector = |field| match meta::at(tree, field) {
            Some(selector) => LabelSelector::from_tree(selector).unwrap_or_default(),
            None => LabelSelector::everything(),
        };
        Matches {
            rules: rules("resourceRules"),
            excluded: rules("excludeResourceRules"),
            matches_equivalent: meta::text(tree, "matchPolicy") != "Exact",
            namespaces: selector("namespaceSelector"),
            objects: selector("objectSelector"),
        }
    }

    /// Whether its rules may be about such requests, whatever the object is called.
    pub(super) fn may_match(&self, operation: Operation, kind: &Kind, below: &str, kinds: &Kinds) -> bool {
        let place = RuleTarget { operation, kind, below };
        self.rules.is_empty() || self.kind_for(&self.rules, place, None, kinds).is_some()
    }

    fn kind_for<'k>(
        &self,
        rules: &[Named],
        place: RuleTarget<'k>,
        name: Option<&str>,
        kinds: &'k Kinds,
    ) -> Option<&'k Kind> {
        let is_named = |rule: &Named| {
            rule.names.is_empty() || name.is_none_or(|name| rule.names.iter().any(|wanted| wanted == name))
        };
        seen_as(place, self.matches_equivalent, kinds, |place| {
            rules.iter().any(|rule| rule.rule.matches(place) && is_named(rule))
        })
    }

    /// As which kind a request is to be seen; nothing if it is not meant.
    pub(super) fn seen_as(&self, request: &Request, world: PolicyContext<'_>) -> Result<Option<Kind>, ApiError> {
        let place = RuleTarget { operation: request.operation, kind: &request.kind, below: request.below() };
        let find = |rules: &[Named]| self.kind_for(rules, place, Some(&request.name), world.kinds);
        if is_exempt(&request.kind) || find(&self.excluded).is_some() || !selects_object(&self.objects, request) {
            return Ok(None);
        }
        let seen = if self.rules.is_empty() { Some(&request.kind) } else { find(&self.rules) };
        let Some(seen) = seen else { return Ok(None) };
        Ok(selects_namespace(&self.namespaces, request, world.view)?.then(|| seen.clone()))
    }
}
