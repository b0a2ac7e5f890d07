//! Checks and normalizes an object that a webhook or a policy has mutated.

use super::request::{Operation, Request};
use dhow_api::decode::{self, Validation, Whole};
use dhow_api::kinds::Kind;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};

pub(crate) fn patch_error(error: ApiError) -> String {
    format!("the patch cannot be applied: {}", error.message)
}

/// The object of a request after somebody has changed it who sees it as another kind.
pub(crate) fn accept(request: &Request, seen: &Kind, shown: &Tree, mut new: Tree) -> Result<Tree, String> {
    check_identity(request, shown, &new)?;
    if request.is_of_kind() {
        settle(seen, &mut new).map_err(patch_error)?;
        if *seen != request.kind {
            seen.to_stored(&mut new);
            request.kind.from_stored(&mut new);
        }
    }
    Ok(new)
}

/// Checks the types of what a webhook has made, and fills its defaults.
fn settle(kind: &Kind, tree: &mut Tree) -> Result<(), ApiError> {
    decode::check(tree, kind.schema(), Validation::Ignore)?;
    decode::normalize(tree, kind.schema(), Whole::Yes);
    if kind.is_stored() {
        kind.default(tree);
    }
    Ok(())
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
