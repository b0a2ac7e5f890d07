//! Parses and validates a webhook's AdmissionReview response.

use crate::dynamic_admission::review::GROUP;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dhow_api::status::{ApiError, Cause, Details, Reason};
use dhow_api::{Tree, field, meta};

/// What a webhook has said.
#[derive(Debug, PartialEq)]
pub(super) struct Answer {
    pub(super) allowed: bool,
    /// A `Status`, or null.
    pub(super) status: Tree,
    /// The operations of a JSON patch.
    pub(super) patch: Option<Tree>,
    pub(super) warnings: Vec<String>,
    pub(super) annotations: Vec<(String, String)>,
}

/// The type of a webhook, which determines whether it may return a patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WebhookType {
    Mutating,
    Validating,
}

/// Reads an answer, or says what is wrong with it.
pub(super) fn answer(tree: &Tree, version: &str, uid: &str, webhook_type: WebhookType) -> Result<Answer, String> {
    let response = match meta::at(tree, "response") {
        Some(response) if response.is_object() => response,
        _ => return Err("webhook response was absent".to_owned()),
    };
    // The older version asked for less.
    let is_strict = version == "v1";
    if is_strict {
        let told = meta::text(response, "uid");
        if told != uid {
            return Err(format!("expected response.uid={}, got {}", field::quote(uid), field::quote(told)));
        }
        let group_version = meta::api_version(tree);
        let kind = meta::kind(tree);
        if (group_version, kind) != ("admission.k8s.io/v1", "AdmissionReview") {
            let slash = if group_version.contains('/') { "" } else { "/" };
            return Err(format!(
                "expected webhook response of {GROUP}/{version}, Kind=AdmissionReview, got {slash}{group_version}, \
                 Kind={kind}"
            ));
        }
    }
    let allowed = match response.get("allowed") {
        None | Some(Tree::Null) => false,
        Some(Tree::Bool(allowed)) => *allowed,
        Some(_) => return Err("response.allowed is not a boolean".to_owned()),
    };
    Ok(Answer {
        allowed,
        status: response.get("status").cloned().unwrap_or_default(),
        patch: patch(response, is_strict, webhook_type)?,
        warnings: meta::strings(response, "warnings").map(str::to_owned).collect(),
        annotations: meta::texts(response, "auditAnnotations").map(|(k, v)| (k.to_owned(), v.to_owned())).collect(),
    })
}

fn patch(response: &Tree, is_strict: bool, webhook_type: WebhookType) -> Result<Option<Tree>, String> {
    let text = meta::text(response, "patch");
    let ty = meta::at(response, "patchType");
    if webhook_type == WebhookType::Validating {
        return match (text.is_empty(), ty) {
            (false, _) if is_strict => Err("validating webhook may not return response.patch".to_owned()),
            (_, Some(_)) if is_strict => Err("validating webhook may not return response.patchType".to_owned()),
            _ => Ok(None),
        };
    }
    match (text.is_empty(), ty.and_then(Tree::as_str)) {
        (true, Some(_)) if is_strict => {
            return Err("webhook returned response.patchType but not response.patch".to_owned());
        }
        (true, _) => return Ok(None),
        (false, None) if is_strict => {
            return Err("webhook returned response.patch but not response.patchType".to_owned());
        }
        (false, Some(other)) if is_strict && other != "JSONPatch" => {
            return Err(format!("unsupported patch type {}", field::quote(other)));
        }
        (false, _) => {}
    }
    let undecodable = |why: String| format!("received undecodable patch in webhook response: {why}");
    let bytes = STANDARD.decode(text).map_err(|error| undecodable(error.to_string()))?;
    let ops: Tree = serde_json::from_slice(&bytes).map_err(|error| undecodable(error.to_string()))?;
    match ops {
        Tree::Array(ops) if ops.is_empty() => Ok(None),
        Tree::Null => Ok(None),
        ops => Ok(Some(ops)),
    }
}

/// The refusal that a webhook has asked for.
pub(super) fn refusal(webhook: &str, status: &Tree) -> ApiError {
    let denied = format!("admission webhook {} denied the request", field::quote(webhook));
    let message = meta::text(status, "message");
    let reason = meta::text(status, "reason");
    let message = match (message, reason) {
        ("", "") => format!("{denied} without explanation"),
        ("", reason) => format!("{denied}: {reason}"),
        (message, _) => format!("{denied}: {message}"),
    };
    let code = meta::int(status, "code").and_then(|code| u16::try_from(code).ok()).unwrap_or(0);
    let error = ApiError::new(code.clamp(400, 599), Reason::read(reason), message);
    match meta::at(status, "details") {
        Some(details) => error.with_details(read_details(details)),
        None => error,
    }
}

fn read_details(tree: &Tree) -> Details {
    let text = |tree: &Tree, field| meta::text(tree, field).to_owned();
    let causes = meta::list(tree, "causes").iter().map(|cause| Cause {
        reason: text(cause, "reason"),
        message: text(cause, "message"),
        field: text(cause, "field"),
    });
    Details {
        name: text(tree, "name"),
        group: text(tree, "group"),
        kind: text(tree, "kind"),
        uid: text(tree, "uid"),
        causes: causes.collect(),
        retry_after_seconds: meta::int(tree, "retryAfterSeconds")
            .and_then(|s| u32::try_from(s).ok())
            .filter(|s| *s > 0),
    }
}
