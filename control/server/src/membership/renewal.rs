//! Renews certificates: this control node's own, and on request those of agents, witnesses and administrators.

use crate::clock::seed;
use crate::error::ServerError;
use crate::membership::{Membership, witness};
use crate::pki;
use crate::pki::certs::record;
use crate::protocol::body::{RequestBody, read_body};
use crate::protocol::response::{self, ApiResponse, Style};

use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_gate::User;
use dhow_gate::user::MASTERS;
use dhow_pki::PkiError;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};

/// How often this member looks whether its certificate is still right: a machine may have slept, or got another address.
const LOOK_EVERY: Duration = Duration::from_secs(60);

/// The shortest time between two renewals, whatever the clock says.
const REST: Duration = Duration::from_secs(60);

/// Renews this member's certificate for as long as it runs.
pub(crate) async fn renew_periodically(membership: Arc<Membership>) {
    record(&membership.store, &membership.certs.identity().cert_pem, &membership.member.name).await;
    // A witness that was off for long begins with a certificate that is over.
    let (mut least, mut chance) = (Duration::ZERO, seed().unwrap_or_default());
    loop {
        let rest = membership
            .certs
            .renewal_delay(chance)
            .max(std::mem::replace(&mut least, REST.min(membership.certs.renewal_interval_max())));
        let look = rest.min(LOOK_EVERY);
        if membership.store.stop.or(tokio::time::sleep(look)).await.is_none() {
            return;
        }
        if look < rest && !membership.certs.lacks_names() {
            continue;
        }
        match renew_own(&membership).await {
            Ok(()) => {
                chance = seed().unwrap_or_default();
                info!("renewed this control node's certificate");
                record(&membership.store, &membership.certs.identity().cert_pem, &membership.member.name).await;
            }
            Err(error) => {
                warn!(error = %dhow_types::Chain(&error), "renewing this control node's certificate failed; retrying")
            }
        }
    }
}

async fn renew_own(membership: &Membership) -> Result<(), ServerError> {
    let names = membership.certs.names.now();
    let identity = match membership.certs.ca.key_pem() {
        Some(_) => membership.certs.make(&names)?,
        None => witness::renew_own(membership).await?,
    };
    membership.certs.install(identity, names)
}

/// POST `/dhow/v1/renew`: a fresh certificate for whoever shows a good one, or one that was.
pub(crate) async fn renew(membership: &Membership, user: &User, body: RequestBody) -> Result<ApiResponse, ApiError> {
    let body = read_body(body).await?;
    let request: Tree = serde_json::from_slice(&body)
        .map_err(|error| ApiError::bad_request(format!("the body is not JSON: {error}")))?;
    let csr = meta::text(&request, "csr");
    let bad = |error: PkiError| {
        ApiError::bad_request(format!("invalid certificate signing request: {}", dhow_types::Chain(&error)))
    };
    let (certificate, holder) = match (user.node().or(user.expired_node()), user.member().or(user.expired_member())) {
        (Some(node), _) => (membership.certs.sign_node(node, csr).map_err(bad)?, node.to_owned()),
        (None, Some(id)) => {
            let member = crate::membership::member::all(&membership.store.replica.state())
                .into_iter()
                .find(|member| member.id == id);
            let member = member.ok_or_else(|| {
                ApiError::bad_request(format!("member {id} was removed: rejoin with an empty data directory"))
            })?;
            let names = member.names(&membership.store.services);
            (membership.certs.sign_member(id, &names, csr).map_err(bad)?, member.name)
        }
        (None, None) if user.name == pki::admin_subject().common_name && user.is_in(MASTERS) => {
            (membership.certs.sign_admin(csr).map_err(bad)?, witness::holder_of(&request).to_owned())
        }
        (None, None) => {
            return Err(ApiError::bad_request(format!(
                "`{}` is not a node, a control node or the administrator: only their certificates can be \
                 renewed here",
                user.name
            )));
        }
    };
    info!(user = user.name, "renewed a certificate");
    record(&membership.store, &certificate, &holder).await;
    Ok(response::tree(200, &json!({"certificate": certificate, "ca": membership.certs.ca.cert_pem()}), Style::PLAIN))
}
