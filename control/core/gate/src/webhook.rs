//! Admission webhooks: selects the webhooks to call, builds their requests and applies their responses.
//!
//! The write path builds a [`Request`] and looks up its [`Verdict`] in the write's [`Consultation`]. If there is none
//! yet, planning is aborted. The caller then calls the webhooks as directed by [`Mutation`] or [`Validation`], and
//! plans again: equal requests have equal verdicts.
//!
//! If a call fails or its response is invalid, the webhook's `failurePolicy` decides whether the request is rejected.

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
