//! Stores and rotates the key that signs service account tokens.
//!
//! The key is in the replicated state, so every member and every backup has it. It is sealed with the founding CA's key,
//! because a witness holds the tail of the log and must not be able to impersonate anyone.

use crate::access::Access;
use crate::store::CLUSTERS;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dhow_api::status::{ApiError, Reason};
use dhow_api::{Tree, meta};
use dhow_pki::{Ca, PkiError, TokenKey};
use dhow_state::{Expect, Key, Object, Op, Txn};
use dhow_types::{Chain, Revision};
use parking_lot::Mutex;
use serde_json::json;
use std::sync::Arc;
use tracing::{info, warn};

/// The purpose for which keys are sealed.
const PURPOSE: &str = "service account tokens";
const RECORD: &str = "service-accounts";

/// The keys of one revision of the record.
pub(crate) struct TokenKeys {
    pub(crate) signing: TokenKey,
    /// The previous key, until its rotation is finished.
    previous: Option<TokenKey>,
}

impl TokenKeys {
    /// The keys whose tokens are accepted.
    pub(crate) fn verifying(&self) -> impl Iterator<Item = &TokenKey> {
        std::iter::once(&self.signing).chain(&self.previous)
    }
}

/// The keys as they were last read, and the revision of their record.
#[derive(Default)]
pub(crate) struct CachedTokenKeys(Mutex<Option<(Revision, Arc<TokenKeys>)>>);

fn stored(access: &Access) -> Result<Arc<Object>, ApiError> {
    let record = access.store.replica.state().get(&Key::new(CLUSTERS, "", RECORD)).cloned();
    record.ok_or_else(|| ApiError::unavailable("the token signing key is not available on this control node yet"))
}

fn open(ca: &Ca, record: &Object) -> Result<TokenKeys, PkiError> {
    let unseal = |text: &str| {
        let sealed = STANDARD.decode(text).map_err(|_| PkiError::Sealed)?;
        TokenKey::from_pem(&String::from_utf8(ca.open(PURPOSE, &sealed)?).map_err(|_| PkiError::Sealed)?)
    };
    let spec = record.part("spec");
    let previous = spec["previousSealedKey"].as_str().map(unseal).transpose()?;
    Ok(TokenKeys { signing: unseal(meta::text(&spec, "sealedKey"))?, previous })
}

fn generate(access: &Access) -> Result<String, ApiError> {
    let sealed = dhow_pki::new_key().and_then(|pem| access.certs.founding_ca.seal(PURPOSE, pem.as_bytes()));
    let failed = |error: PkiError| ApiError::internal(format!("generating the token signing key: {}", Chain(&error)));
    Ok(STANDARD.encode(sealed.map_err(failed)?))
}

async fn write(access: &Access, spec: Tree, expect: Expect) -> Result<(), ApiError> {
    let value = json!({"metadata": {"name": RECORD}, "spec": spec}).to_string().into();
    let put = Op::Put { key: Key::new(CLUSTERS, "", RECORD), value, expect, expires: None };
    access.store.write_raw(Txn::one(put)).await.map(drop)
}

/// The cluster's keys. A member that has just joined may not have them yet.
pub(crate) fn current(access: &Access) -> Result<Arc<TokenKeys>, ApiError> {
    let record = stored(access)?;
    let mut known = access.token_keys.0.lock();
    if let Some((revision, keys)) = &*known
        && *revision == record.revision
    {
        return Ok(keys.clone());
    }
    let keys = open(&access.certs.founding_ca, &record).map(Arc::new);
    let keys = keys.map_err(|error| ApiError::internal(format!("opening the token signing key: {}", Chain(&error))))?;
    *known = Some((record.revision, keys.clone()));
    Ok(keys)
}

/// Generates the cluster's key if there is none, or none that the CA of this cluster can open.
pub(crate) async fn ensure(access: &Access) -> Result<(), ApiError> {
    let expect = match stored(access).ok().map(|found| (found.revision, open(&access.certs.founding_ca, &found))) {
        None => Expect::Absent,
        Some((_, Ok(_))) => return Ok(()),
        Some((revision, Err(error))) => {
            warn!(error = %Chain(&error), "the token signing key was sealed by another CA; existing tokens are invalid");
            Expect::At(revision)
        }
    };
    write(access, json!({"sealedKey": generate(access)?}), expect).await?;
    info!("generated the signing key for service account tokens");
    Ok(())
}

/// Signs with a new key from now on, and still accepts tokens of the previous one.
pub(crate) async fn begin_rotation(access: &Access) -> Result<(), ApiError> {
    access.store.barrier().await?;
    let record = stored(access)?;
    let spec = record.part("spec");
    if spec["previousSealedKey"].is_string() {
        let why = "a rotation is in progress: end it with `dhow certificate rotate-token-key --finish`";
        return Err(ApiError::new(409, Reason::Conflict, why));
    }
    let spec = json!({"sealedKey": generate(access)?, "previousSealedKey": spec["sealedKey"]});
    write(access, spec, Expect::At(record.revision)).await?;
    info!("began to rotate the signing key for service account tokens");
    Ok(())
}

/// Stops accepting tokens of the previous key.
pub(crate) async fn finish_rotation(access: &Access) -> Result<(), ApiError> {
    access.store.barrier().await?;
    let record = stored(access)?;
    let spec = record.part("spec");
    if !spec["previousSealedKey"].is_string() {
        let why = "no rotation is in progress: begin one with `dhow certificate rotate-token-key`";
        return Err(ApiError::new(409, Reason::Conflict, why));
    }
    write(access, json!({"sealedKey": spec["sealedKey"]}), Expect::At(record.revision)).await?;
    info!("finished rotating the signing key for service account tokens");
    Ok(())
}
