//! Loads the keys of a starting member, and issues its certificates.

use crate::clock::now;
use crate::config::Config;
use crate::error::ServerError;
use crate::membership::join::FormerIdentity;
use crate::membership::member::{self, Cluster, Member, MemberFile};
use crate::pki::authority::CaRecord;
use crate::pki::certs::CertificateRequest;
use crate::pki::{self, IssuedCertificates, StoredKeys};
use dhow_gate::write::ServiceRanges;
use dhow_pki::{Ca, Identity, KeyId, Usage};
use dhow_store::Replica;
use std::net::SocketAddr;
use std::path::Path;
use tracing::info;

/// Lifetime of the certificate with which a member that lost its data asks to rejoin.
const FORMER_VALID_MS: u64 = 3600 * 1000;

/// The certificates with which a member starts.
pub(super) struct Identities {
    pub(super) own: Identity,
    pub(super) admin: Identity,
}

/// Describes the member's own certificate.
pub(super) fn request(
    config: &Config,
    member: &Member,
    services: &ServiceRanges,
    bound: SocketAddr,
) -> Result<CertificateRequest, ServerError> {
    let extra = config.tls_sans.iter().map(|name| pki::read_san(name)).collect::<Result<Vec<_>, _>>()?;
    if member.witness && !extra.is_empty() {
        info!(
            "a witness keeps the additional names that it joined with, because other control nodes issue its \
         certificates"
        );
    }
    Ok(CertificateRequest {
        key_pem: pki::server_key(&config.data_dir)?,
        subject: pki::member_subject(member.id),
        names: pki::MemberNames::of(member.address, services).own(bound, extra),
        valid_ms: u64::try_from(config.certificate_life.as_millis()).unwrap_or(pki::VALID_MS),
    })
}

/// Issues the certificates. A witness has no key of the CA, and uses those that it was given.
pub(super) fn identities(kept: &StoredKeys, request: &CertificateRequest) -> Result<Identities, ServerError> {
    if let Some(IssuedCertificates { identity, admin }) = &kept.given {
        return Ok(Identities { own: identity.clone(), admin: admin.as_ref().unwrap_or(identity).clone() });
    }
    let ca = kept.record.open(&kept.ca)?;
    let own = request.issue(&ca)?;
    let admin = ca.issue(&pki::admin_subject(), &[], Usage::Client, now(), request.valid_ms)?;
    Ok(Identities { own, admin })
}

/// Returns the keys of a member. The store is the truth, once it has the cluster's record.
pub(super) fn current_keys(
    dir: &Path,
    kept: Result<StoredKeys, ServerError>,
    replica: &Replica,
) -> Result<StoredKeys, ServerError> {
    let cluster = Cluster::of(&replica.state());
    let (record, _) = CaRecord::stored(&replica.state());
    let Some((cluster, _)) = cluster else { return kept };
    pki::rebuild(dir, Ca::load(&cluster.ca_cert, &cluster.ca_key)?, record, kept.ok().map(|kept| kept.record))
}

/// Returns the proof of identity that a member still has after it has lost its data.
pub(super) fn former(dir: &Path) -> Option<FormerIdentity> {
    let file = MemberFile::load(dir)
        .ok()?
        .filter(|file| has_recorded_key(dir, file) && member::superseded_by(dir).is_none())?;
    let StoredKeys { ca, record, given } = pki::load(dir, file.witness).ok()??;
    let made = || {
        let subject = pki::member_subject(file.id);
        let key_pem = pki::server_key(dir).ok()?;
        record.open(&ca).ok()?.issue_for(&key_pem, &subject, &[], Usage::Client, now(), FORMER_VALID_MS).ok()
    };
    let identity = given.map_or_else(made, |given| Some(given.identity))?;
    Some(FormerIdentity { ca_pem: record.trusted_pem(), identity })
}

/// Whether the member still has the key that the others know it by.
pub(super) fn has_recorded_key(dir: &Path, file: &MemberFile) -> bool {
    let recorded = file.members.iter().find(|member| member.id == file.id).and_then(|member| member.key_id.as_ref());
    // A missing file yields a new key, which is not saved.
    let own = || KeyId::of_private_key(&pki::founding_key(dir).ok()?).ok();
    recorded.is_none_or(|recorded| own().as_ref() == Some(recorded))
}
