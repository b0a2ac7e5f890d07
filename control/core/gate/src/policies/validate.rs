//! ValidatingAdmissionPolicies.

use super::{ConfigError, Policies, PolicyContext, Variables, invocations};
use crate::dynamic_admission::Request;
use dhow_api::Tree;
use dhow_api::kinds::Kind;
use dhow_api::status::{ApiError, Cause, Details, Reason};
use dhow_cel::admission::Denial;
use serde_json::json;

/// What policies have to say of a request beside whether it may pass.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// Sentences for `Warning` headers.
    pub(crate) warnings: Vec<String>,
    /// What the audit log is to say.
    pub(crate) annotations: Vec<(String, String)>,
}

impl Findings {
    /// Notes something for the audit log. Different values of a key stand beside each other.
    fn annotate(&mut self, key: String, value: String) {
        match self.annotations.iter_mut().find(|(known, _)| *known == key) {
            Some((_, known)) if known.split(", ").any(|known| *known == value) => {}
            Some((_, known)) => *known = format!("{known}, {value}"),
            None => self.annotations.push((key, value)),
        }
    }
}

impl Policies {
    /// Judges a request. All policies are asked, and the first one that denies it is named.
    pub(crate) fn validate(&self, request: &Request, world: PolicyContext<'_>) -> (Findings, Result<(), ApiError>) {
        let mut findings = Findings::default();
        let mut failures = Vec::new();
        let mut refusal = None;
        let mut variables: Option<(Kind, Variables)> = None;
        for invocation in invocations(&self.validating, request, world) {
            let invocation = invocation.and_then(|invocation| {
                if variables.as_ref().is_none_or(|(seen, _)| *seen != invocation.seen) {
                    let misfit =
                        |why| ConfigError { policy: invocation.policy, binding: Some(invocation.binding), why };
                    variables = Some((invocation.seen.clone(), invocation.variables(request, world).map_err(misfit)?));
                }
                Ok(invocation)
            });
            let invocation = match invocation {
                Ok(invocation) => invocation,
                Err(misfit) if misfit.policy.expressions.ignores_failure => continue,
                Err(misfit) => {
                    let by = misfit.binding.map(|binding| &*binding.name);
                    refusal.get_or_insert_with(|| refuse(request, &misfit.policy.name, by, &misfit.why, ""));
                    continue;
                }
            };
            let policy = invocation.policy;
            let binding = invocation.binding;
            let Some((_, variables)) = &variables else { continue };
            let review = variables.with(&invocation.params, world.view, |input| policy.expressions.review(input));
            for Denial { index, message, reason } in review.denials {
                for action in &binding.actions {
                    match &**action {
                        "Deny" => {
                            let refuse = || refuse(request, &policy.name, Some(&binding.name), &message, &reason);
                            refusal.get_or_insert_with(refuse);
                        }
                        "Warn" => findings.warnings.push(format!(
                            "Validation failed for ValidatingAdmissionPolicy '{}' with binding '{}': {message}",
                            policy.name, binding.name
                        )),
                        _ => failures.push(json!({"message": message, "policy": policy.name, "binding": binding.name,
                            "expressionIndex": index, "validationActions": binding.actions})),
                    }
                }
            }
            for (key, value) in review.annotations {
                findings.annotate(format!("{}/{key}", policy.name), value);
            }
        }
        if !failures.is_empty() {
            // One list of all, for the log keeps one value of a key.
            let key = "validation.policy.admission.k8s.io/validation_failure";
            findings.annotations.push((key.to_owned(), Tree::Array(failures).to_string()));
        }
        (findings, refusal.map_or(Ok(()), Err))
    }
}

fn refuse(request: &Request, policy: &str, binding: Option<&str>, why: &str, reason: &str) -> ApiError {
    let by = binding.map(|binding| format!(" with binding '{binding}'")).unwrap_or_default();
    let message = format!("ValidatingAdmissionPolicy '{policy}'{by} denied request: {why}");
    let (code, reason) = match reason {
        "Forbidden" => (403, Reason::Forbidden),
        "RequestEntityTooLarge" => (413, Reason::RequestEntityTooLarge),
        _ => (422, Reason::Invalid),
    };
    with_causes(
        ApiError { code, reason, ..ApiError::refused(&request.kind.resource(), &request.name, &message) },
        vec![message],
    )
}

/// The same error with messages among its details.
pub(super) fn with_causes(error: ApiError, messages: Vec<String>) -> ApiError {
    let causes = messages.into_iter().map(|message| Cause { message, reason: String::new(), field: String::new() });
    let details = Details { causes: causes.collect(), ..error.details.as_deref().cloned().unwrap_or_default() };
    error.with_details(details)
}
