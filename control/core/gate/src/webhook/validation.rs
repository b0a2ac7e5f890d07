//! Runs validating webhooks concurrently.

use super::consultation::{Question, Verdict};
use super::review::{self, WebhookType};
use super::{Call, Webhooks};
use crate::dynamic_admission::review::admission_review;
use crate::view::View;
use dhow_api::Tree;
use dhow_api::kinds::{Conversions, Kinds};
use dhow_api::status::ApiError;
use dhow_types::Rng;

/// The questions about one object.
#[derive(Default)]
pub struct Validation(Verdict);

impl Validation {
    /// The webhooks to call, in any order.
    pub fn calls<'a>(
        webhooks: &'a Webhooks,
        kinds: &Kinds,
        question: &Question,
        view: &dyn View,
        conversions: &Conversions,
        rng: &mut Rng,
    ) -> Result<Vec<Call<'a>>, ApiError> {
        let mut calls = Vec::new();
        for (at, webhook) in webhooks.validating.iter().enumerate() {
            if let Some(seen) = webhook.wants(&question.request, kinds, view, conversions)? {
                let uid = rng.uuid();
                let body = admission_review(&question.request, &seen, conversions, webhook.review, &uid)?;
                calls.push(Call { webhook, body, uid, seen, at });
            }
        }
        Ok(calls)
    }

    /// Takes what a webhook has answered, or why there is no answer.
    pub fn answered(&mut self, call: &Call<'_>, reply: Result<Tree, String>) -> Result<(), ApiError> {
        let webhook = call.webhook;
        let invalid = |why| format!("received invalid webhook response: {why}");
        let answer = reply.and_then(|tree| {
            review::answer(&tree, webhook.review, &call.uid, WebhookType::Validating).map_err(invalid)
        });
        match answer {
            Ok(answer) => {
                webhook.note(&answer, &mut self.0);
                if answer.allowed { Ok(()) } else { Err(review::refusal(&webhook.name, &answer.status)) }
            }
            Err(why) => {
                webhook.failed(&why)?;
                let key = format!("failed-open.validating.webhook.admission.k8s.io/round_0_index_{}", call.at);
                self.0.annotations.push((key, webhook.name.clone()));
                Ok(())
            }
        }
    }

    /// What has come of it.
    pub fn end(self) -> Verdict {
        self.0
    }
}
