//! Selects the webhooks to call for a request.

use super::config::{Webhook, Webhooks};
use crate::dynamic_admission::rules::{RuleTarget, is_exempt, seen_as, selects_namespace, selects_object};
use crate::dynamic_admission::{Operation, Request, Variables};
use crate::view::View;
use dhow_api::Tree;
use dhow_api::kinds::{Conversions, Kind, Kinds};
use dhow_api::status::ApiError;

impl Webhook {
    /// As which kind its rules mean the request: as the one of the request, or as another version of the same objects.
    fn seen_as<'k>(&self, place: RuleTarget<'k>, kinds: &'k Kinds) -> Option<&'k Kind> {
        let is_meant = |place: RuleTarget<'_>| self.rules.iter().any(|rule| rule.matches(place));
        seen_as(place, self.matches_equivalent, kinds, is_meant)
    }

    /// Says as which kind the webhook is to see a request; nothing if it is not to be called.
    pub(super) fn wants(
        &self,
        request: &Request,
        kinds: &Kinds,
        view: &dyn View,
        conversions: &Conversions,
    ) -> Result<Option<Kind>, ApiError> {
        let place = RuleTarget { operation: request.operation, kind: &request.kind, below: request.below() };
        let Some(seen) = self.seen_as(place, kinds) else { return Ok(None) };
        if !selects_namespace(&self.namespaces, request, view)? || !selects_object(&self.objects, request) {
            return Ok(None);
        }
        Ok(self.conditions_hold(request, seen, view, conversions)?.then(|| seen.clone()))
    }

    /// Whether all its match conditions hold.
    fn conditions_hold(
        &self,
        request: &Request,
        seen: &Kind,
        view: &dyn View,
        conversions: &Conversions,
    ) -> Result<bool, ApiError> {
        if self.conditions.is_empty() {
            return Ok(true);
        }
        let variables = Variables::new(request, seen, view, conversions)?;
        match variables.with(&Tree::Null, view, |input| self.conditions.hold(input)) {
            Err(_) if self.ignores_failure => Ok(false),
            answer => answer.map_err(|why| ApiError::refused(&request.kind.resource(), &request.name, &why)),
        }
    }
}

impl Webhooks {
    /// Returns whether any rule may match such requests. Checked before the admission request is built.
    pub(super) fn may_match(&self, operation: Operation, kind: &Kind, below: &str, kinds: &Kinds) -> bool {
        let place = RuleTarget { operation, kind, below };
        let mut all = self.mutating.iter().chain(&self.validating);
        !is_exempt(kind) && all.any(|webhook| webhook.seen_as(place, kinds).is_some())
    }
}
