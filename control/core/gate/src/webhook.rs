//! Admission webhooks: which requests they are asked about, what they are told, and what follows from their answers.
//!
//! The write path states a [`Request`] and looks for its [`Verdict`] in the [`Consultation`] of the write. If there is none
//! yet, the plan is given up. The caller then asks the webhooks, by [`Mutation`] or [`Validation`], which say whom to call
//! with what, and plans again: equal requests have equal verdicts.
//!
//! A webhook that cannot be called, or whose answer cannot be used, is refused or ignored as its `failurePolicy` says.

mod config;
mod consultation;
mod conversion;
mod matches;
mod mutation;
mod review;
mod validation;

pub use crate::dynamic_admission::{Operation, Request};
pub use config::{CONFIGURATIONS, ClientConfig, Endpoint, Webhook, Webhooks};
pub use consultation::{Consultation, Phase, Question, Verdict};
pub use conversion::Conversion;
pub use mutation::Mutation;
pub use validation::Validation;

use dhow_api::Tree;
use dhow_api::kinds::Kind;

/// What to send to a webhook.
#[derive(Debug)]
pub struct Call<'a> {
    /// Whom to call.
    pub webhook: &'a Webhook,
    /// The AdmissionReview.
    pub body: Tree,
    /// What the answer has to repeat.
    uid: String,
    /// The kind as which the webhook sees the object.
    seen: Kind,
    /// The place of the webhook among all.
    at: usize,
}

#[cfg(test)]
mod tests;
