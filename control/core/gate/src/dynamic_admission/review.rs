//! Builds the AdmissionReview that is sent to webhooks and that policy expressions read.

use super::request::Request;
use dhow_api::Tree;
use dhow_api::kinds::{Conversions, Kind};
use dhow_api::status::ApiError;
use serde_json::{Map, json};

/// The group of AdmissionReview.
pub(crate) const GROUP: &str = "admission.k8s.io";

/// Builds the AdmissionReview for a request, with its objects converted to the kind `seen`.
pub(crate) fn admission_review(
    request: &Request,
    seen: &Kind,
    conversions: &Conversions,
    version: &str,
    uid: &str,
) -> Result<Tree, ApiError> {
    // Both are requested before either result is used, so that one webhook call converts both.
    let [object, old] = [&request.object, &request.old].map(|tree| match tree.is_object() && request.is_of_kind() {
        true => conversions.convert(tree, &request.kind, seen),
        false => Ok(tree.clone()),
    });
    let kind = |kind: &Kind| {
        let (group, version, name) = match request.subresource {
            Some(below) => below.response(kind),
            None => (kind.group(), kind.version(), kind.kind()),
        };
        json!({"group": group, "version": version, "kind": name})
    };
    let resource = |kind: &Kind| json!({"group": kind.group(), "version": kind.version(), "resource": kind.plural()});
    let mut asked = Map::new();
    let mut put = |key: &str, value: Tree| {
        if value != "" {
            asked.insert(key.to_owned(), value);
        }
    };
    put("uid", uid.into());
    put("kind", kind(seen));
    put("resource", resource(seen));
    put("subResource", request.below().into());
    put("requestKind", kind(&request.kind));
    put("requestResource", resource(&request.kind));
    put("requestSubResource", request.below().into());
    put("name", request.name.as_str().into());
    put("namespace", request.namespace.as_str().into());
    put("operation", request.operation.name().into());
    put("userInfo", request.user.clone());
    put("object", object?);
    put("oldObject", old?);
    put("dryRun", request.dry_run.into());
    put("options", request.options.clone());
    Ok(json!({"kind": "AdmissionReview", "apiVersion": format!("{GROUP}/{version}"), "request": asked}))
}
