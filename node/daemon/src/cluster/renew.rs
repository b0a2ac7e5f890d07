//! Renews the node's certificate after two thirds of its lifetime, and when the cluster's CA changes. Everything that
//! presents the certificate then switches to the new one, without affecting Pods.
//!
//! An expired certificate is still accepted for the renewal request, so a node that was off for months recovers by
//! itself. The key does not change and the certificate is written atomically, so the two always match.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dhow_agent::renewal::{Lifetime, RenewalPlan};
use dhow_client::{Client, ClientError};
use dhow_files::Access;
use dhow_pki::{CertificateInfo, Identity, PkiError, bundle_id, certificate_info_pem, csr_for};
use dhow_quic::{Endpoint, QuicError};
use dhow_tasks::{Duties, Stop};
use dhow_types::{Chain, Time};
use http::Method;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::watch;

use crate::cluster::tls;
use crate::status::counters::Counters;

const PATH: &str = "/dhow/v1/renew";
const DUTY: &str = "renewing this node's certificate";
const SAVING: &str = "saving the renewed certificate";

/// Why a certificate was not renewed.
#[derive(Debug, thiserror::Error)]
enum RenewError {
    #[error("the control plane did not issue a new certificate")]
    Client(#[from] ClientError),
    #[error("cannot use the new certificate")]
    Pki(#[from] PkiError),
    #[error("cannot use the new certificate")]
    Quic(#[from] QuicError),
    #[error("malformed response")]
    Answer(#[from] serde_json::Error),
    #[error("the new certificate is for `{0}`")]
    OtherName(String),
    #[error("the new certificate is valid from {0} to {1}, so this node's or the control node's clock is wrong")]
    WrongClock(Time, Time),
}

#[derive(Deserialize)]
struct Answer {
    certificate: String,
    ca: String,
}

/// Renews the node's certificate, for its API client and its QUIC endpoint.
pub(crate) struct Renewal {
    pub(crate) client: Client,
    pub(crate) endpoint: Endpoint,
    pub(crate) identity: Identity,
    /// The CA bundle that this node trusts.
    pub(crate) trusted: watch::Sender<String>,
    /// The ID of the one that it should trust. This only triggers a renewal, whose response has the bundle.
    pub(crate) announced: watch::Receiver<Option<String>>,
    /// The directory of an identity that is kept; `None` where each start makes another one.
    pub(crate) kept: Option<PathBuf>,
    /// Whether the API refuses to know this node.
    pub(crate) refused: watch::Receiver<bool>,
    pub(crate) duties: Duties,
}

impl Renewal {
    /// Renews whenever it is due, until told to stop.
    pub(crate) async fn run(mut self, counters: Arc<Counters>, stop: Stop) {
        // Renewals for another bundle have their own delays: the rest after a renewal must not postpone them.
        let mut plan = RenewalPlan::default();
        let mut bundle_plan = RenewalPlan::default();
        let mut was_refused = false;
        loop {
            let facts = match certificate_info_pem(&self.identity.cert_pem) {
                Ok(facts) => facts,
                Err(err) => {
                    let why =
                        format!("this node's certificate is unreadable, and will not be renewed: {}", Chain(&err));
                    return self.duties.raise(DUTY, why);
                }
            };
            counters.set_certificate_end(facts.not_after);
            let refused = *self.refused.borrow_and_update();
            if !std::mem::replace(&mut was_refused, refused) && refused {
                plan.newly_refused(dhow_tasks::now());
            }
            let is_outdated = self.is_outdated();
            if !refused && !is_outdated && dhow_tasks::now() < lifetime(&facts).renew_after {
                self.duties.clear(DUTY);
            }
            let bundle_wait_ms =
                if is_outdated { bundle_plan.wait_ms(dhow_tasks::now(), &lifetime(&facts), true) } else { u64::MAX };
            match plan.wait_ms(dhow_tasks::now(), &lifetime(&facts), refused).min(bundle_wait_ms) {
                0 => {
                    let Some(result) = stop.or(self.renew(&facts)).await else { return };
                    self.report(&result);
                    match result {
                        Ok(fresh) => plan.renewed(dhow_tasks::now(), &lifetime(&fresh)),
                        Err(_) => {
                            counters.count_renewal_failure();
                            plan.failed(dhow_tasks::now());
                        }
                    }
                    if self.is_outdated() {
                        bundle_plan.failed(dhow_tasks::now());
                    } else {
                        bundle_plan = RenewalPlan::default();
                    }
                }
                wait_ms => {
                    let changed = async {
                        tokio::select! {
                            Ok(()) = self.refused.changed() => {}
                            Ok(()) = self.announced.changed() => {}
                            () = self.duties.until_retry(SAVING) => {}
                        }
                    };
                    let pause = tokio::time::timeout(Duration::from_millis(wait_ms), changed);
                    // Elapsed or changed: either way it is time to look again.
                    if stop.or(pause).await.is_none() {
                        return;
                    }
                    if self.duties.has_failed(SAVING) {
                        self.keep();
                    }
                }
            }
        }
    }

    /// An offline node has no fault, and its next attempt may come long after its return.
    fn report(&self, result: &Result<CertificateInfo, RenewError>) {
        match result {
            Err(err @ RenewError::Client(cause)) if cause.status().is_none() => {
                tracing::warn!(err = %Chain(err), "{DUTY} failed, retrying");
            }
            _ => _ = self.duties.report(DUTY, result.as_ref().map_err(|err| Chain(err))),
        }
    }

    fn is_outdated(&self) -> bool {
        self.announced.borrow().as_ref().is_some_and(|id| *id != bundle_id(&self.trusted.borrow()))
    }

    async fn renew(&mut self, facts: &CertificateInfo) -> Result<CertificateInfo, RenewError> {
        let name = &facts.subject.common_name;
        let csr = csr_for(&self.identity.key_pem, name)?;
        let body = Bytes::from(json!({"csr": csr, "time": dhow_tasks::now().to_rfc3339()}).to_string());
        let answer = self.client.json(Method::POST, PATH, Some(("application/json", body))).await?;
        let Answer { certificate, ca } = serde_json::from_value(answer)?;
        let fresh = certificate_info_pem(&certificate)?;
        if fresh.subject.common_name != *name {
            return Err(RenewError::OtherName(fresh.subject.common_name));
        }
        if !fresh.is_valid_at(dhow_tasks::now()) {
            return Err(RenewError::WrongClock(fresh.not_before, fresh.not_after));
        }
        let identity = Identity { cert_pem: certificate, key_pem: self.identity.key_pem.clone() };
        self.endpoint.renew(&tls(&ca, &identity))?;
        self.client.set_identity(&ca, &identity)?;
        tracing::info!(until = %fresh.not_after, "renewed this node's certificate");
        self.identity = identity;
        self.trusted.send_replace(ca);
        self.keep();
        Ok(fresh)
    }

    /// A certificate that cannot be kept is renewed again after the next start.
    fn keep(&self) {
        let Some(dir) = &self.kept else { return };
        let ca_pem = self.trusted.borrow().clone();
        // The certificate is first: with an outdated bundle, the node renews again after a restart.
        let write = |file, text: &str| dhow_files::mirrored::write(&dir.join(file), text.as_bytes(), Access::Private);
        let saved = write("node.crt", &self.identity.cert_pem).and_then(|()| write("ca.crt", &ca_pem));
        self.duties.report(SAVING, saved.map_err(|err| format!("writing to `{}`: {err}", dir.display())));
    }
}

fn lifetime(info: &CertificateInfo) -> Lifetime {
    Lifetime { renew_after: info.renew_after(), life_ms: info.life_ms() }
}

#[cfg(test)]
mod tests;
