//! The front proxy's client certificate, issued by a CA that signs nothing else. Aggregated servers trust its holder to
//! name the user of a request.

use crate::aggregation::Aggregation;
use crate::clock::now;
use crate::store::CLUSTERS;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_pki::{Ca, Identity, PkiError, Subject, Usage, certificate_info_pem};
use dhow_state::{Expect, Key, Object, Op, Txn};
use dhow_types::Chain;
use parking_lot::Mutex;
use serde_json::json;
use std::sync::Arc;

/// The name in the certificate, which those servers ask for.
pub(crate) const CLIENT: &str = "front-proxy-client";
/// What the authority's key is sealed for.
const PURPOSE: &str = "front proxy";
/// How long a certificate is good.
const VALID_MS: u64 = 365 * 24 * 3600 * 1000;

/// The certificate of this member.
#[derive(Default)]
pub(super) struct Cached(Mutex<Option<Arc<Identity>>>);

fn record() -> Key {
    Key::new(CLUSTERS, "", "front-proxy")
}

fn open(cluster: &Ca, record: &Tree) -> Result<Ca, PkiError> {
    let sealed = STANDARD.decode(meta::text(record, "spec.sealedKey")).map_err(|_| PkiError::Sealed)?;
    let key_pem = String::from_utf8(cluster.open(PURPOSE, &sealed)?).map_err(|_| PkiError::Sealed)?;
    Ca::load(meta::text(record, "spec.ca"), &key_pem)
}

fn failed(error: &PkiError) -> ApiError {
    ApiError::internal(format!("front proxy CA: {}", Chain(error)))
}

/// Makes the authority if there is none, or none that this cluster's CA can open.
pub(crate) async fn ensure(aggregation: &Aggregation) -> Result<(), ApiError> {
    let found: Option<Arc<Object>> = aggregation.store.replica.state().get(&record()).cloned();
    let expect = match &found {
        None => Expect::Absent,
        Some(found) if open(&aggregation.certs.founding_ca, &found.tree()).is_ok() => return Ok(()),
        Some(found) => Expect::At(found.revision),
    };
    let ca = Ca::create("dhow-front-proxy-ca", now()).map_err(|error| failed(&error))?;
    let sealed = aggregation.certs.founding_ca.seal(PURPOSE, ca.key_pem().unwrap_or_default().as_bytes());
    let sealed = sealed.map_err(|error| failed(&error))?;
    let spec = json!({"ca": ca.cert_pem(), "sealedKey": STANDARD.encode(sealed)});
    let value = json!({"metadata": {"name": "front-proxy"}, "spec": spec});
    let put = Op::Put { key: record(), value: value.to_string().into(), expect, expires: None };
    aggregation.store.write_raw(Txn::one(put)).await.map(drop)
}

/// The authority's certificate.
pub(crate) fn front_proxy_ca(aggregation: &Aggregation) -> Option<String> {
    let record = aggregation.store.replica.state().get(&record()).cloned()?.tree();
    Some(meta::text(&record, "spec.ca").to_owned())
}

/// The certificate of this member, made when it is first needed.
pub(super) fn of(aggregation: &Aggregation) -> Result<Arc<Identity>, ApiError> {
    let mut known = aggregation.identity.0.lock();
    let is_fresh =
        |identity: &Identity| certificate_info_pem(&identity.cert_pem).is_ok_and(|facts| now() < facts.renew_after());
    if let Some(identity) = known.as_ref().filter(|identity| is_fresh(identity)) {
        return Ok(identity.clone());
    }
    let record = aggregation.store.replica.state().get(&record()).cloned();
    let record =
        record.ok_or_else(|| ApiError::unavailable("the front proxy CA is not available on this control node yet"))?;
    let subject = Subject { common_name: CLIENT.to_owned(), organizations: Vec::new() };
    let issued = open(&aggregation.certs.founding_ca, &record.tree())
        .and_then(|ca| ca.issue(&subject, &[], Usage::Client, now(), VALID_MS));
    let identity = Arc::new(issued.map_err(|error| failed(&error))?);
    *known = Some(identity.clone());
    Ok(identity)
}
