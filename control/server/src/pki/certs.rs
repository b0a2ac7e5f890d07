//! Issues, records and lists certificates.
//!
//! A control node holds the CA and issues its own certificate at every start and after two thirds of its lifetime; the
//! certificate for serving and dialing is replaced without a restart. Agents request theirs (`POST /dhow/v1/renew`),
//! and so does a witness, which lacks the CA's key. Every issued certificate is recorded, so that `dhow certificate
//! list` can show when each expires.

use crate::clock::now;
use crate::error::ServerError;
use crate::pki::authority::CaRecord;
use crate::pki::{self, MemberNames};
use crate::protocol::response::{self, ApiResponse, Style};
use crate::store::Store;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_gate::keys::{Credential, DESCRIPTION_BYTES_MAX, Holder};
use dhow_gate::write::View;
use dhow_gate::{User, certificates};
use dhow_pki::{Ca, CertificateInfo, Identity, KeyId, KeyUse, PkiError, San, ServerCert, Subject, Usage};
use dhow_quic::{Endpoint, Tls};
use dhow_state::{Expect, Key, Op, State, Txn};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tracing::{info, warn};

/// The resource of the records. No kind has it.
const CERTIFICATES: &str = "certificates.dhow.dev";

/// Not all members renew at the same moment: each does it up to a tenth of the time earlier.
const JITTER_PARTS: u64 = 10;

/// Maximum attempts to introduce a certificate. After a revocation by name, up to nine control nodes compete.
const INTRODUCTIONS_MAX: usize = 10;

/// A [`CaRecord`] that this member has put into use.
pub(crate) struct ActiveCa {
    pub(crate) record: CaRecord,
    /// Issues certificates, unless this member is a witness.
    pub(crate) signer: Ca,
    /// The API server's side of TLS.
    pub(crate) acceptor: TlsAcceptor,
}

impl ActiveCa {
    fn new(record: CaRecord, founding: &Ca, shown: &ServerCert) -> Result<Arc<ActiveCa>, PkiError> {
        let tls = dhow_pki::api_server_config(
            shown,
            &record.renewable_pem(),
            &["h2", "http/1.1", dhow_quic::TUNNEL_PROTOCOL],
        )?;
        Ok(Arc::new(ActiveCa { signer: record.open(founding)?, record, acceptor: Arc::new(tls).into() }))
    }

    /// Whether a certificate that passed the handshake is from a CA that is no longer trusted.
    pub(crate) fn has_retired(&self, cert_der: &[u8]) -> bool {
        self.record.is_rotated() && !dhow_pki::is_issued_by(cert_der, &self.record.trusted_pem())
    }

    pub(crate) fn has_issued(&self, identity: &Identity) -> bool {
        dhow_pki::is_issued_by_pem(&identity.cert_pem, &self.record.ca_cert)
    }
}

/// What issues certificates, and what this member shows.
pub(crate) struct Certs {
    /// Seals the keys in the state. See [`crate::pki::authority`].
    pub(crate) founding_ca: Ca,
    active: watch::Sender<Arc<ActiveCa>>,
    key_pem: String,
    subject: Subject,
    pub(crate) names: MemberNames,
    valid_ms: u64,
    shown: ServerCert,
    endpoint: Endpoint,
    /// The one that is shown now, and the names in it.
    current: parking_lot::RwLock<(Identity, Vec<San>)>,
}

/// What a member's own certificate is made of.
pub(crate) struct CertificateRequest {
    pub(crate) key_pem: String,
    pub(crate) subject: Subject,
    pub(crate) names: MemberNames,
    pub(crate) valid_ms: u64,
}

impl CertificateRequest {
    pub(crate) fn issue(&self, ca: &Ca) -> Result<Identity, PkiError> {
        ca.issue_for(&self.key_pem, &self.subject, &self.names.now(), Usage::Both, now(), self.valid_ms)
    }
}

pub(crate) fn quic_tls(ca: &CaRecord, identity: &Identity) -> Tls {
    Tls { ca_pem: ca.trusted_pem(), cert_pem: identity.cert_pem.clone(), key_pem: identity.key_pem.clone() }
}

impl Certs {
    pub(crate) fn new(
        (founding_ca, record): (Ca, CaRecord),
        own: CertificateRequest,
        identity: Identity,
        endpoint: Endpoint,
    ) -> Result<Certs, PkiError> {
        let shown = ServerCert::new(&identity)?;
        let CertificateRequest { key_pem, subject, names, valid_ms } = own;
        let current = parking_lot::RwLock::new((identity, names.now()));
        let active = watch::Sender::new(ActiveCa::new(record, &founding_ca, &shown)?);
        Ok(Certs { founding_ca, active, key_pem, subject, names, valid_ms, shown, endpoint, current })
    }

    pub(crate) fn ca(&self) -> Arc<ActiveCa> {
        self.active.borrow().clone()
    }

    /// Reports every renewal and rotation of the CA after this call.
    pub(crate) fn ca_changes(&self) -> watch::Receiver<Arc<ActiveCa>> {
        self.active.subscribe()
    }

    /// The bundle that clients and nodes are given to trust.
    pub(crate) fn ca_pem(&self) -> String {
        self.ca().record.trusted_pem()
    }

    /// Saves a record and puts it into use, if it is newer than the one in use.
    pub(crate) fn adopt(
        &self,
        record: CaRecord,
        save: impl FnOnce(&CaRecord) -> Result<(), ServerError>,
    ) -> Result<(), ServerError> {
        // The lock orders this with other calls and with `install`.
        let current = self.current.write();
        if record.generation <= self.ca().record.generation {
            return Ok(());
        }
        let active = ActiveCa::new(record, &self.founding_ca, &self.shown)?;
        save(&active.record)?;
        self.renew_endpoint(&active.record, &current.0)?;
        info!(generation = active.record.generation, "the cluster's CA has changed");
        self.active.send_replace(active);
        Ok(())
    }

    fn renew_endpoint(&self, ca: &CaRecord, identity: &Identity) -> Result<(), ServerError> {
        self.endpoint.renew(&quic_tls(ca, identity)).map_err(|error| ServerError::Refused(error.to_string()))
    }

    /// What this member shows, for its own calls to others.
    pub(crate) fn identity(&self) -> Identity {
        self.current.read().0.clone()
    }

    /// Whether the machine has an address by now that the certificate does not name. One that has gone does no harm. A
    /// witness cannot say what stands in its certificate.
    pub(crate) fn lacks_names(&self) -> bool {
        let current = self.current.read();
        self.founding_ca.key_pem().is_some() && self.names.now().iter().any(|name| !current.1.contains(name))
    }

    /// A certificate with a new key.
    pub(crate) fn issue(&self, subject: &Subject, names: &[San], usage: Usage) -> Result<Identity, PkiError> {
        self.ca().signer.issue(subject, names, usage, now(), self.valid_ms)
    }

    /// A node's certificate for a key that only the node knows. Its description has the labels and taints of the node's
    /// token, so that they survive the restore of an earlier backup.
    pub(crate) fn sign_node(
        &self,
        (name, mut description): (&str, Option<String>),
        names: &[San],
        csr_pem: &str,
    ) -> Result<String, PkiError> {
        if description.take_if(|text| text.len() > DESCRIPTION_BYTES_MAX).is_some() {
            warn!(
                node = name,
                "the token's labels and taints exceed {DESCRIPTION_BYTES_MAX} bytes, so only backups keep them"
            );
        }
        let subject = (&pki::node_subject(name), description.as_deref());
        self.ca().signer.sign_described_csr(csr_pem, subject, names, Usage::Both, now(), self.valid_ms)
    }

    /// The identity of a node that runs in this process.
    pub(crate) fn issue_node(&self, name: &str, key_pem: &str) -> Result<Identity, PkiError> {
        let subject = pki::node_subject(name);
        let names = [San::Dns(name.to_owned())];
        self.ca().signer.issue_for(key_pem, &subject, &names, Usage::Both, now(), self.valid_ms)
    }

    /// An administrator's certificate for a key that only they know.
    pub(crate) fn sign_admin(&self, csr_pem: &str) -> Result<String, PkiError> {
        self.ca().signer.sign_csr(csr_pem, &pki::admin_subject(), &[], Usage::Client, now(), self.valid_ms)
    }

    /// A control node's certificate for a key that only it knows.
    pub(crate) fn sign_member(&self, id: u64, names: &[San], csr_pem: &str) -> Result<String, PkiError> {
        self.ca().signer.sign_csr(csr_pem, &pki::member_subject(id), names, Usage::Both, now(), self.valid_ms)
    }

    /// Makes this member's certificate anew.
    pub(crate) fn make(&self, names: &[San]) -> Result<Identity, PkiError> {
        self.ca().signer.issue_for(&self.key_pem, &self.subject, names, Usage::Both, now(), self.valid_ms)
    }

    /// Shows a certificate of this member from now on.
    pub(crate) fn install(&self, identity: Identity, names: Vec<San>) -> Result<(), ServerError> {
        let mut current = self.current.write();
        self.shown.replace(&identity)?;
        self.renew_endpoint(&self.ca().record, &identity)?;
        *current = (identity, names);
        Ok(())
    }

    /// Whether this member's certificate is from the current CA.
    pub(crate) fn is_from_current_ca(&self) -> bool {
        self.ca().has_issued(&self.identity())
    }

    /// The longest time between two looks at certificates: a third of the life of those that are made here. Only a
    /// test's is so short that it matters.
    pub(crate) fn renewal_interval_max(&self) -> Duration {
        Duration::from_millis(self.valid_ms / 3)
    }

    /// How long this member's certificate needs no renewal. `chance` spreads the renewals of several members.
    pub(crate) fn renewal_delay(&self, chance: u64) -> Duration {
        let Ok(facts) = dhow_pki::certificate_info_pem(&self.identity().cert_pem) else { return Duration::ZERO };
        let jitter_ms = chance % (facts.renew_after().ms_since(facts.not_before) / JITTER_PARTS + 1);
        Duration::from_millis(facts.renew_after().ms_since(now()).saturating_sub(jitter_ms))
    }
}

/// Whether a certificate is valid by this machine's clock.
pub(crate) fn is_valid(identity: &Identity) -> bool {
    dhow_pki::certificate_info_pem(&identity.cert_pem).is_ok_and(|info| info.is_valid_at(now()))
}

/// Returns the credential of a PEM certificate, without an enrollment. Does not verify the certificate.
pub(crate) fn credential_of(cert_pem: &str) -> Result<Credential, PkiError> {
    let CertificateInfo { subject, not_before, .. } = dhow_pki::certificate_info_pem(cert_pem)?;
    let user = User::authenticated(subject.common_name, subject.organizations);
    Ok(Credential::of(&user, KeyId::of_certificate_pem(cert_pem)?, not_before))
}

/// Makes a newly signed certificate current, unless its key or its node is revoked.
pub(crate) async fn introduce(store: &Store, credential: &Credential) -> Result<(), ApiError> {
    let mut attempts = 0;
    loop {
        let Some(op) = credential.introduction(&store.view()) else { return Ok(()) };
        attempts += 1;
        match store.write_raw(Txn::one(op)).await {
            Err(error) if error.code == 409 && attempts < INTRODUCTIONS_MAX => {}
            written => return written.map(drop),
        }
    }
}

/// Writes down that a certificate was made. The list is for people: a member that cannot write now goes without.
pub(crate) async fn record(store: &Store, cert_pem: &str, holder: &str) {
    let facts = match dhow_pki::certificate_info_pem(cert_pem) {
        Ok(facts) => facts,
        Err(error) => return warn!(%error, "parsing an issued certificate failed"),
    };
    let key = key_of(&facts.subject.common_name, holder);
    let key_id = KeyId::of_certificate_pem(cert_pem).ok();
    let record = json!({"metadata": {"name": &*key.name}, "spec": describe(&facts, holder), "key": key_id});
    let put = Op::Put { key, value: record.to_string().into(), expect: Expect::Any, expires: Some(facts.not_after) };
    if let Some(Err(error)) = store.stop.or(store.replica.write(Txn::one(put))).await {
        tracing::debug!(%error, "recording a certificate failed");
    }
}

/// Each control node has a certificate of the same administrator.
fn key_of(common_name: &str, holder: &str) -> Key {
    Key::new(CERTIFICATES, "", format!("{common_name}@{holder}"))
}

/// The records of what a control node holds.
pub(crate) fn keys_of_member(id: u64, name: &str) -> [Key; 2] {
    [key_of(&pki::member_subject(id).common_name, name), key_of(&pki::admin_subject().common_name, name)]
}

/// The record of a node's certificate.
pub(crate) fn key_of_node(name: &str) -> Key {
    key_of(&pki::node_subject(name).common_name, name)
}

/// The key of the latest administrator certificate that a control node holds.
pub(crate) fn admin_key_of(state: &State, name: &str) -> Option<KeyId> {
    let record = state.get(&key_of(&pki::admin_subject().common_name, name))?;
    serde_json::from_value(record.part("key")).ok()
}

fn describe(facts: &CertificateInfo, holder: &str) -> Tree {
    let usage = match facts.usage {
        Some(Usage::Server) => "server",
        Some(Usage::Client) => "client",
        Some(Usage::Both) => "server, client",
        None => "authority",
    };
    let organizations: String = facts.subject.organizations.iter().map(|group| format!("O={group}, ")).collect();
    json!({
        "name": facts.subject.common_name,
        "subject": format!("{organizations}CN={}", facts.subject.common_name),
        "usage": usage,
        "notBefore": facts.not_before.to_rfc3339(),
        "notAfter": facts.not_after.to_rfc3339(),
        "renewAfter": facts.renew_after().to_rfc3339(),
        "holder": holder,
    })
}

/// An approved request with its certificate, or with the reason why there is none.
pub(crate) async fn sign_request(store: &Store, certs: &Certs, mut tree: Tree) -> Result<Tree, ApiError> {
    store.check_clock()?;
    let made = certificates::read(&tree).and_then(|request| {
        let uses = certificates::uses(&tree, &request)?;
        let (from, to) = certificates::validity(&tree, now(), certs.valid_ms);
        let ca = certs.ca();
        let to = dhow_pki::certificate_info_pem(&ca.record.ca_cert).map_or(to, |ca| to.min(ca.not_after));
        let signed = ca.signer.sign_request(&request, &uses, (from, to));
        let cert_pem = signed.map_err(|error| dhow_types::Chain(&error).to_string())?;
        let credential = credential_of(&cert_pem).map_err(|error| error.to_string())?;
        if matches!(credential.holder, Holder::User { .. }) && store.view().get(&credential.record()).is_some() {
            return Err("the key of this request is revoked: make a request with a new key".to_owned());
        }
        Ok((cert_pem, uses.contains(&KeyUse::CLIENT_AUTH).then_some(credential)))
    });
    match made {
        Ok((cert_pem, client)) => {
            if let Some(credential) = client {
                introduce(store, &credential).await?;
            }
            info!(request = meta::name(&tree), user = meta::text(&tree, "spec.username"), "signed a certificate");
            meta::set(&mut tree, "status.certificate", STANDARD.encode(cert_pem));
        }
        Err(why) => {
            let mut conditions = meta::list(&tree, "status.conditions").to_vec();
            let failed =
                json!({"type": "Failed", "status": "True", "reason": "SignerValidationFailure", "message": why});
            conditions.push(failed);
            meta::set(&mut tree, "status.conditions", conditions);
        }
    }
    Ok(tree)
}

/// GET `/dhow/v1/certificates`: the CA, then all that were written down and are not over.
pub(crate) fn list(store: &Store, certs: &Certs) -> Result<ApiResponse, ApiError> {
    let read = |pem: &str| dhow_pki::certificate_info_pem(pem).map_err(|error| ApiError::internal(error.to_string()));
    let ca = certs.ca();
    let mut certificates = vec![describe(&read(&ca.record.ca_cert)?, "all control nodes")];
    if let Some(previous) = ca.record.overlapping() {
        certificates.push(describe(&read(previous)?, "trusted until the rotation is finished"));
    }
    let state = store.replica.state();
    certificates.extend(state.list(CERTIFICATES, None).filter_map(|record| record.tree().get("spec").cloned()));
    drop(state);
    Ok(response::tree(200, &json!({"certificates": certificates}), Style::PLAIN))
}
