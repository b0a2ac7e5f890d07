//! Runs mutating webhooks in order, so that each sees the changes made by the previous ones.

use super::consultation::{Phase, Question, Verdict};
use super::review::{self, WebhookType};
use super::{Call, Webhook, Webhooks};
use crate::dynamic_admission::Request;
use crate::dynamic_admission::mutation::{accept, convert_back, patch_error};
use crate::dynamic_admission::review::admission_review;
use crate::view::View;
use dhow_api::kinds::{Conversions, Kinds};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta, patch};
use dhow_types::Rng;
use serde_json::json;
use std::collections::BTreeSet;

/// One round of questions. A step that fails because a conversion is open changes nothing and can be repeated.
pub struct Mutation<'a> {
    webhooks: &'a Webhooks,
    kinds: &'a Kinds,
    conversions: &'a Conversions,
    request: Request,
    /// The places of those that are asked, if not all are.
    only: Option<&'a BTreeSet<usize>>,
    next: usize,
    verdict: Verdict,
}

impl<'a> Mutation<'a> {
    /// Nobody has been asked yet.
    pub fn new(
        webhooks: &'a Webhooks,
        kinds: &'a Kinds,
        conversions: &'a Conversions,
        question: &'a Question,
    ) -> Mutation<'a> {
        let only = match &question.phase {
            Phase::MutateAgain(places) => Some(places),
            _ => None,
        };
        Mutation {
            webhooks,
            kinds,
            conversions,
            request: question.request.clone(),
            only,
            next: 0,
            verdict: Verdict::default(),
        }
    }

    /// The next webhook to call; its answer comes before the call after it.
    pub fn next(&mut self, view: &dyn View, rng: &mut Rng) -> Result<Option<Call<'a>>, ApiError> {
        let webhooks = self.webhooks;
        while let Some(webhook) = webhooks.mutating.get(self.next) {
            let at = self.next;
            if self.only.is_none_or(|only| only.contains(&at))
                && let Some(seen) = webhook.wants(&self.request, self.kinds, view, self.conversions)?
            {
                let uid = rng.uuid();
                let body = admission_review(&self.request, &seen, self.conversions, webhook.review, &uid)?;
                self.next += 1;
                return Ok(Some(Call { webhook, body, uid, seen, at }));
            }
            self.next += 1;
        }
        Ok(None)
    }

    /// Takes what a webhook has answered, or why there is no answer.
    pub fn answered(&mut self, call: &Call<'_>, reply: Result<Tree, String>) -> Result<(), ApiError> {
        let webhook = call.webhook;
        let round = usize::from(self.only.is_some());
        let place = format!("webhook.admission.k8s.io/round_{round}_index_{}", call.at);
        let (answer, changed) = match self.read(call, reply) {
            Ok(read) => read,
            Err(why) => {
                webhook.failed(&why)?;
                self.verdict.annotations.push((format!("failed-open.mutation.{place}"), webhook.name.clone()));
                return Ok(());
            }
        };
        // A failed conversion is not the webhook's failure, so `failurePolicy` does not apply.
        let changed = changed.map(|new| convert_back(&self.request, &call.seen, new, self.conversions)).transpose()?;
        webhook.note(&answer, &mut self.verdict);
        if !answer.allowed {
            return Err(review::refusal(&webhook.name, &answer.status));
        }
        let mutated = changed.as_ref().is_some_and(|changed| *changed != self.request.object);
        let note = json!({"configuration": webhook.configuration, "webhook": webhook.name, "mutated": mutated});
        self.verdict.annotations.push((format!("mutation.{place}"), note.to_string()));
        if let Some(changed) = changed.filter(|_| mutated) {
            self.request.object = changed;
            let watching = std::mem::take(&mut self.verdict.watching);
            self.verdict.again.extend(watching);
        }
        if webhook.is_reinvoked {
            self.verdict.watching.insert(call.at);
        }
        Ok(())
    }

    /// What has come of it.
    pub fn end(self) -> Verdict {
        Verdict { object: self.request.object, ..self.verdict }
    }

    /// The answer, and the object as the webhook wants it, if it wants to change it.
    fn read(&self, call: &Call<'_>, reply: Result<Tree, String>) -> Result<(review::Answer, Option<Tree>), String> {
        let invalid = |why| format!("received invalid webhook response: {why}");
        let answer = review::answer(&reply?, call.webhook.review, &call.uid, WebhookType::Mutating).map_err(invalid)?;
        let patch = answer.patch.as_ref().filter(|_| answer.allowed);
        let changed = patch.map(|ops| self.patched(call, ops)).transpose().map_err(invalid)?;
        Ok((answer, changed))
    }

    fn patched(&self, call: &Call<'_>, ops: &Tree) -> Result<Tree, String> {
        if !self.request.object.is_object() {
            return Err("attempted to modify the object, which is not supported for this operation".to_owned());
        }
        let shown = meta::at(&call.body, "request.object").ok_or("the request has no object to patch")?;
        let new = patch::json(shown, ops).map_err(patch_error)?;
        accept(&self.request, &call.seen, shown, new)
    }
}

impl Webhook {
    /// Refuses the request for a webhook that has failed, unless that is to be ignored.
    pub(super) fn failed(&self, why: &str) -> Result<(), ApiError> {
        if self.ignores_failure {
            return Ok(());
        }
        Err(ApiError::internal(format!("failed calling webhook {}: {why}", dhow_api::field::quote(&self.name))))
    }

    /// Takes over what an answer says beside its decision.
    pub(super) fn note(&self, answer: &review::Answer, verdict: &mut Verdict) {
        verdict.warnings.extend(answer.warnings.iter().cloned());
        let annotations = answer.annotations.iter().map(|(key, value)| (format!("{}/{key}", self.name), value.clone()));
        verdict.annotations.extend(annotations);
    }
}
