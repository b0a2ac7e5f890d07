//! ACME challenge responses as Ingress backends: a resource backend whose name is the response.

use dhow_api::{Tree, meta};
use serde_json::json;

const GROUP: &str = "dhow.dev";
const KIND: &str = "AcmeChallenge";

/// The backend that stands for an answer.
pub fn challenge_backend(answer: &str) -> Tree {
    json!({"resource": {"apiGroup": GROUP, "kind": KIND, "name": answer}})
}

/// The answer that a backend stands for.
pub(crate) fn read(backend: &Tree) -> Option<&str> {
    let resource = meta::at(backend, "resource")?;
    let is_answer = meta::text(resource, "apiGroup") == GROUP && meta::text(resource, "kind") == KIND;
    is_answer.then(|| meta::text(resource, "name"))
}
