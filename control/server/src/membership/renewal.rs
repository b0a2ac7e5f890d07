//! Renews certificates: this control node's own, the CA's, and on request those of agents, witnesses and administrators.

use crate::access::auth::ClientCertificate;
use crate::clock::{now, seed};
use crate::error::ServerError;
use crate::membership::{Membership, agents, rotation, witness};
use crate::pki;
use crate::pki::certs::record;
use crate::protocol::body::{RequestBody, read_body};
use crate::protocol::response::{self, ApiResponse, Style};

use dhow_api::status::{ApiError, Reason};
use dhow_api::{Tree, meta};
use dhow_gate::User;
use dhow_gate::keys::KeyStatus;
use dhow_gate::user::MASTERS;
use dhow_gate::write::View;
use dhow_pki::{PkiError, SigningRequest};
use dhow_state::Key;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tracing::info;

/// How often this member looks whether its certificate is still right: a machine may have slept, or got another address.
const LOOK_EVERY: Duration = Duration::from_secs(60);

/// The shortest time between two renewals, whatever the clock says.
const REST: Duration = Duration::from_secs(60);

/// Certificates are backdated by an hour, so a caller that is further behind could not use one.
const AHEAD_MAX_MS: i64 = 3_600_000;

const DUTY: &str = "renewing this control node's certificate";

/// Renews this member's certificate for as long as it runs.
pub(crate) async fn renew_periodically(membership: Arc<Membership>) {
    let mut clock = membership.store.health.clock_changed.subscribe();
    if pki::certs::is_valid(&membership.certs.identity()) {
        record(&membership.store, &membership.certs.identity().cert_pem, &membership.member.name).await;
    } else {
        // The clock may have been set during the start, before anything listened.
        clock.mark_changed();
    }
    // A witness that was off for long begins with a certificate that is over.
    let mut least = Duration::ZERO;
    let mut chance = seed().unwrap_or_default();
    let mut ca = membership.certs.ca_changes();
    loop {
        let due =
            if membership.certs.is_from_current_ca() { membership.certs.renewal_delay(chance) } else { Duration::ZERO };
        let rest = due.max(std::mem::replace(&mut least, REST.min(membership.certs.renewal_interval_max())));
        let look = rest.min(LOOK_EVERY);
        let changed = async {
            tokio::select! {
                _ = ca.changed() => {}
                _ = clock.changed() => {}
            }
        };
        let Some(woken) = membership.store.stop.or(tokio::time::timeout(look, changed)).await else { return };
        if membership.store.clock.fault().is_some() {
            continue;
        }
        rotation::renew_if_due(&membership, now()).await;
        let is_due = (woken.is_err() && look == rest) || !pki::certs::is_valid(&membership.certs.identity());
        if !is_due && !membership.certs.lacks_names() && membership.certs.is_from_current_ca() {
            if !due.is_zero() {
                membership.store.health.duties.clear(DUTY);
            }
            continue;
        }
        let renewed = renew_own(&membership).await.map_err(|error| dhow_types::Chain(&error).to_string());
        if membership.store.health.duties.report(DUTY, renewed).is_some() {
            chance = seed().unwrap_or_default();
            info!("renewed this control node's certificate");
            record(&membership.store, &membership.certs.identity().cert_pem, &membership.member.name).await;
        }
    }
}

async fn renew_own(membership: &Membership) -> Result<(), ServerError> {
    let names = membership.certs.names.now();
    let identity = match membership.certs.founding_ca.key_pem() {
        Some(_) => membership.certs.make(&names)?,
        None => witness::renew_own(membership).await?,
    };
    membership.certs.install(identity, names)
}

/// POST `/dhow/v1/renew`: renews the certificate of the connection, even an expired one, for the same key.
pub(crate) async fn renew(
    membership: &Membership,
    user: &User,
    shown: Option<&ClientCertificate>,
    body: RequestBody,
) -> Result<ApiResponse, ApiError> {
    let body = read_body(body).await?;
    let refused = |why: String| ApiError::new(403, Reason::Forbidden, why);
    let Some(shown) = shown.filter(|shown| shown.is_of(user)) else {
        return Err(refused(format!("`{}` did not authenticate with a certificate that could be renewed", user.name)));
    };
    let request: Tree = serde_json::from_slice(&body)
        .map_err(|error| ApiError::bad_request(format!("the body is not JSON: {error}")))?;
    let csr = meta::text(&request, "csr");
    let bad = |error: PkiError| agents::invalid_request(&error);
    if SigningRequest::parse(csr.as_bytes()).map_err(bad)?.key != shown.key {
        return Err(refused("a certificate can only be renewed for its own key".to_owned()));
    }
    membership.store.barrier().await?;
    // The request was authenticated before its body arrived, and perhaps by a member that lagged.
    if shown.credential.status(&membership.store.view()) == KeyStatus::Revoked {
        return Err(shown.credential.refusal(&membership.store.view()));
    }
    membership.store.check_clock()?;
    let ahead_ms = meta::time(&request, "time").map_or(0, |time| now().as_ms() - time.as_ms());
    if ahead_ms > AHEAD_MAX_MS {
        let offset = dhow_types::clocks::describe(ahead_ms);
        let why =
            format!("no certificate is signed: this control node's clock is {offset} the caller's: set the wrong one");
        return Err(ApiError::unavailable(why).at_once());
    }
    // The caller may have learned of a rotation from a member that is ahead of this one.
    rotation::adopt_stored(membership)?;
    let (certificate, holder) = match (user.node().or(user.expired_node()), user.member().or(user.expired_member())) {
        (Some(node), _) => {
            if membership.store.view().get(&Key::new("nodes", "", node)).is_none() {
                return Err(refused(format!("node `{node}` is not registered: restart its agent")));
            }
            let names = agents::server_names(membership, node, &shown.dns_names);
            let description = shown.credential.description(&membership.store.view());
            (membership.certs.sign_node((node, description), &names, csr).map_err(bad)?, node.to_owned())
        }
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
    // A witness repeats its request until the response names the key.
    let answer = json!({"certificate": certificate, "ca": membership.certs.ca_pem(), "key": shown.key});
    Ok(response::tree(200, &answer, Style::PLAIN))
}
