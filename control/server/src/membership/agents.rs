//! Signs the first certificate of an agent that joins with a token.

use crate::membership::Membership;
use crate::pki::{self, certs};
use crate::protocol::body::{RequestBody, read_body};
use crate::protocol::response::{self, ApiResponse, Style};
use dhow_api::status::{ApiError, Details, Reason};
use dhow_api::{Tree, meta};
use dhow_gate::write::View;
use dhow_state::Key;
use serde_json::json;

/// Names that a node may not have, since its certificate would then speak for another.
const RESERVED_NAMES: [&str; 3] = [pki::QUIC_SERVER_NAME, "localhost", "kubernetes"];

/// Gives a node that has a join token its certificate.
pub(crate) async fn join(membership: &Membership, body: RequestBody) -> Result<ApiResponse, ApiError> {
    let body = read_body(body).await?;
    let request: Tree = serde_json::from_slice(&body)
        .map_err(|error| ApiError::bad_request(format!("the body is not JSON: {error}")))?;
    let (name, csr) = (meta::text(&request, "name"), meta::text(&request, "csr"));
    let faults = dhow_api::validate::dns1123_subdomain(name);
    if !faults.is_empty() || RESERVED_NAMES.contains(&name) || name.starts_with("kubernetes.") {
        let why = faults.first().map_or("the name is reserved", String::as_str);
        return Err(ApiError::bad_request(format!("invalid node name `{name}`: {why}")));
    }
    membership.store.barrier().await?;
    // Its pods' Secrets would be open to the newcomer.
    if membership.store.view().get(&Key::new("nodes", "", name)).is_some() {
        let message = format!(
            "a node `{name}` exists: choose another name or, if its machine was reinstalled, remove the old \
             node first with `kubectl delete node {name}`"
        );
        return Err(ApiError::new(409, Reason::AlreadyExists, message).with_details(Details::of("nodes", name)));
    }
    let certificate = membership.certs.sign_node(name, csr).map_err(|error| {
        ApiError::bad_request(format!("invalid certificate signing request: {}", dhow_types::Chain(&error)))
    })?;
    tracing::info!(node = name, "signed a node's certificate");
    certs::record(&membership.store, &certificate, name).await;
    Ok(response::tree(200, &json!({"certificate": certificate, "ca": membership.certs.ca.cert_pem()}), Style::PLAIN))
}
