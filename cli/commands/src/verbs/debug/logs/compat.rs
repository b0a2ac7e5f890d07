//! Recognizes the control nodes of earlier releases, which cannot search logs.

use dhow_api::status::CauseReason;
use dhow_client::ClientError;

/// Checks for the error of a control node that does not know `path`. It forbids such a path to all but administrators.
pub(super) fn lacks_path(error: &ClientError, path: &str) -> bool {
    let is_anonymous = error.status_object().and_then(CauseReason::of_status) == Some(CauseReason::Anonymous);
    let names_path = error.status().is_some_and(|status| status.message.contains(path));
    error.is(404) || (error.is(403) && names_path && !is_anonymous)
}
