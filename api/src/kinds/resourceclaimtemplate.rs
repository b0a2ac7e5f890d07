//! ResourceClaimTemplate: a template for the ResourceClaims of Pods.

use super::{Kind, Rules, plain, resourceclaim};
use crate::field::Path;
use crate::validate;

/// Where the requests of a claim stand in its template.
const REQUESTS: &str = "spec.spec.devices.requests";

/// ResourceClaimTemplate.
pub(super) static RESOURCE_CLAIM_TEMPLATE: Kind = Kind::BuiltIn(&Rules {
    group: "resource.k8s.io",
    kind: "ResourceClaimTemplate",
    plural: "resourceclaimtemplates",
    schema: "io.k8s.api.resource.v1.ResourceClaimTemplate",
    returns_deleted: true,
    default: |tree| resourceclaim::default_requests(tree, REQUESTS),
    validate: |tree, faults| resourceclaim::requests(&Path::root(REQUESTS), tree, REQUESTS, faults),
    validate_update: |new, old, faults| {
        validate::immutable(&Path::root("spec"), new.get("spec"), old.get("spec"), faults);
    },
    ..plain()
});
