//! Builds the AdmissionReview that is sent to webhooks and that policy expressions read.

use super::request::Request;
use dhow_api::Tree;
use dhow_api::kinds::Kind;
use serde_json::{Map, json};

/// The group of AdmissionReview.
pub(crate) const GROUP: &str = "admission.k8s.io";

/// Builds the AdmissionReview for a request, with its objects converted to the kind `seen`.
pub(crate) fn admission_review(request: &Request, seen: &Kind, version: &str, uid: &str) -> Tree {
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
    put("object", seen_as(request, seen, &request.object));
    put("oldObject", seen_as(request, seen, &request.old));
    put("dryRun", request.dry_run.into());
    put("options", request.options.clone());
    json!({"kind": "AdmissionReview", "apiVersion": format!("{GROUP}/{version}"), "request": asked})
}

/// An object of the request in another version of its kind.
fn seen_as(request: &Request, seen: &Kind, tree: &Tree) -> Tree {
    let mut tree = tree.clone();
    if *seen != request.kind && tree.is_object() && request.is_of_kind() {
        request.kind.to_stored(&mut tree);
        seen.from_stored(&mut tree);
    }
    tree
}
