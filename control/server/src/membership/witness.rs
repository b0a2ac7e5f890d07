//! The certificates of a witness. It has no CA key, so it receives its certificates when it joins and asks other
//! control nodes to renew them.
//!
//! A witness runs at a site that is less trusted or has few resources. It holds the tail of the log, but neither the
//! objects nor the CA's key, and its own certificate grants access only to the list of members. Unless the cluster
//! is hardened, it still has an administrator's kubeconfig.

use crate::clock::now;
use crate::error::ServerError;
use crate::membership::Membership;
use crate::pki::{self, IssuedCertificates};
use bytes::Bytes;
use dhow_api::status::CauseReason;
use dhow_api::{Tree, meta};
use dhow_client::{Client, Method};
use dhow_gate::authorize::RENEW_PATH;
use dhow_pki::{Identity, certificate_info_pem};
use dhow_types::Chain;
use serde_json::json;
use std::time::Duration;

/// How long another control node may take to answer before the next one is asked.
const ASK: Duration = Duration::from_secs(5);

/// A renewed certificate.
pub(crate) struct Renewed {
    pub(crate) identity: Identity,
    /// Whether its issuer records keys. Earlier releases do not.
    pub(crate) is_recorded: bool,
}

/// This member's own certificate, fresh and kept.
pub(crate) async fn renew_own(membership: &Membership) -> Result<Identity, ServerError> {
    let Renewed { identity, .. } = renewed(membership, membership.certs.identity()).await?;
    keep(membership, |given| given.identity = identity.clone())?;
    Ok(identity)
}

/// The administrator's, fresh and kept. It is asked for by itself: this member's own certificate gives no right to it.
pub(crate) async fn renew_admin(membership: &Membership, admin: &Identity) -> Result<Renewed, ServerError> {
    let admin = match renewed(membership, admin.clone()).await {
        // Keeping it would block the next rotation of the CA.
        Err(ServerError::Revoked) => {
            pki::remove_admin(&membership.file.lock().0)?;
            return Ok(Renewed { identity: membership.certs.identity(), is_recorded: true });
        }
        other => other?,
    };
    keep(membership, |given| given.admin = given.admin.as_ref().map(|_| admin.identity.clone()))?;
    Ok(admin)
}

/// Whether this member is a witness that has yet to renew its administrator's certificate during a rotation of the CA.
pub(crate) fn has_outdated_admin(membership: &Membership) -> bool {
    let ca = membership.certs.ca();
    if !membership.member.witness || ca.record.overlapping().is_none() {
        return false;
    }
    let dir = membership.file.lock().0.clone();
    let admin = pki::load(&dir, true).ok().flatten().and_then(|kept| kept.given?.admin);
    // An expired one cannot be renewed.
    let is_valid = |admin: &Identity| certificate_info_pem(&admin.cert_pem).is_ok_and(|info| !info.is_expired(now()));
    admin.is_some_and(|admin| is_valid(&admin) && !ca.has_issued(&admin))
}

fn keep(membership: &Membership, change: impl FnOnce(&mut IssuedCertificates)) -> Result<(), ServerError> {
    // Both certificates are written back, so the lock is held throughout: the other one may be renewed at the same time.
    let (dir, _) = &*membership.file.lock();
    let Some(mut given) = pki::load(dir, true)?.and_then(|kept| kept.given) else { return Ok(()) };
    change(&mut given);
    pki::save_issued(dir, &given)
}

/// Who keeps an administrator's certificate, by the request for it.
pub(crate) fn holder_of(request: &Tree) -> &str {
    meta::text(request, "holder")
}

/// Asks one full member after the other for a fresh certificate of the same key.
async fn renewed(membership: &Membership, identity: Identity) -> Result<Renewed, ServerError> {
    let refused = |why: String| ServerError::Refused(why);
    let csr = dhow_pki::csr_for(&identity.key_pem, "")?;
    let request = Bytes::from(json!({"csr": csr, "holder": membership.member.name}).to_string());
    let mut last = "no known control node has the CA's key".to_owned();
    for member in membership.known_members().into_iter().filter(|member| !member.witness) {
        let config = dhow_client::Config {
            server: member.url(),
            others: Vec::new(),
            ca_pem: Some(membership.certs.ca_pem()),
            identity: Some(identity.clone()),
            token: None,
            namespace: "default".to_owned(),
        };
        let client = Client::new(config).map_err(|error| refused(Chain(&error).to_string()))?;
        let asked = client.json(Method::POST, RENEW_PATH, Some(("application/json", request.clone())));
        match tokio::time::timeout(ASK, asked).await {
            Ok(Ok(answer)) => {
                let cert_pem = meta::text(&answer, "certificate").to_owned();
                if !certificate_info_pem(&cert_pem)?.is_valid_at(now()) {
                    last = format!("the certificate from `{}` is not valid by this machine's clock", member.name);
                    continue;
                }
                let is_recorded = answer["key"].is_string();
                return Ok(Renewed { identity: Identity { cert_pem, key_pem: identity.key_pem }, is_recorded });
            }
            Ok(Err(error))
                if error.status_object().and_then(CauseReason::of_status) == Some(CauseReason::CertificateRevoked) =>
            {
                return Err(ServerError::Revoked);
            }
            Ok(Err(error)) => last = format!("`{}` rejected the request: {}", member.name, Chain(&error)),
            Err(_) => last = format!("`{}` did not respond", member.name),
        }
    }
    Err(refused(last))
}
