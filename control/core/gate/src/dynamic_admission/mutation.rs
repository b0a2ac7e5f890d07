//! Checks and normalizes an object that a webhook or a policy has mutated.

use super::request::{Operation, Request};
use dhow_api::decode::{self, Validation, Whole};
use dhow_api::kinds::{Conversions, Kind};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};

pub(crate) fn patch_error(error: ApiError) -> String {
    format!("the patch cannot be applied: {}", error.message)
}

/// Checks a mutated object, which is of the kind `seen`, and fills its defaults. `shown` is the object before.
pub(crate) fn accept(request: &Request, seen: &Kind, shown: &Tree, mut new: Tree) -> Result<Tree, String> {
    check_identity(request, shown, &new)?;
    if request.is_of_kind() {
        decode::check(&new, seen.schema(), Validation::Ignore).map_err(patch_error)?;
        // The schema of another version would prune the fields that only the version of the request has.
        if !seen.is_custom() || *seen == request.kind {
            decode::normalize(&mut new, seen.schema(), Whole::Yes);
        }
        if seen.is_stored() {
            seen.default(&mut new);
        }
    }
    Ok(new)
}

/// Converts an accepted object back to the version of the request.
pub(crate) fn convert_back(
    request: &Request,
    seen: &Kind,
    new: Tree,
    conversions: &Conversions,
) -> Result<Tree, ApiError> {
    if *seen == request.kind || !request.is_of_kind() {
        return Ok(new);
    }
    let mut new = conversions.convert(&new, seen, &request.kind)?;
    decode::normalize(&mut new, request.kind.schema(), Whole::Yes);
    if request.kind.is_custom() {
        request.kind.default(&mut new);
    }
    Ok(new)
}

/// Only a new object may get another name.
fn check_identity(request: &Request, shown: &Tree, new: &Tree) -> Result<(), String> {
    let is_new = request.operation == Operation::Create && request.subresource.is_none();
    let fields = ["apiVersion", "kind", "metadata.namespace", "metadata.uid", "metadata.name"];
    let kept = if is_new { &fields[..4] } else { &fields[..] };
    match kept.iter().find(|field| meta::at(shown, field) != meta::at(new, field)) {
        Some(field) => Err(format!("the patch changes the object's identity: `{field}` may not change")),
        None => Ok(()),
    }
}
