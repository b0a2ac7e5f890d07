//! Distributes and rotates the key with which control nodes encrypt their stores (`dhow encryption rotate`).
//!
//! The key is a record in the state, sealed with the CA's key like the token signing key. Each control node watches it:
//! it adds a new key to its key file, writes with it, re-encrypts everything on its disk, and then removes the old key
//! from the file. If that is interrupted, the next start finds the old key and finishes the job. A second record for
//! each member names the key that decrypts all of its data.
//!
//! A witness has neither the state nor the CA's key, so it keeps its initial key.

use crate::error::ServerError;
use crate::membership::{Membership, member};
use crate::pki;
use crate::protocol::response::{self, ApiResponse, Style};
use crate::store::CLUSTERS;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dhow_api::meta;
use dhow_api::status::ApiError;
use dhow_pki::{Ca, PkiError};
use dhow_state::{Expect, Key, Object, Op, State, Txn};
use dhow_store::{DataKey, Filter, From, WatchItem};
use dhow_types::Chain;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};

/// What the key is sealed for.
const PURPOSE: &str = "encryption at rest";

/// How soon it is tried again after something stood in the way, a full disk for instance.
const AGAIN: Duration = Duration::from_secs(10);

/// The name of the record, and what those of the members begin with.
const RECORD: &str = "encryption";

fn record() -> Key {
    Key::new(CLUSTERS, "", RECORD)
}

fn record_of(member: u64) -> Key {
    Key::new(CLUSTERS, "", format!("{RECORD}-{member}"))
}

fn put(key: Key, spec: &dhow_api::Tree, expect: Expect) -> Op {
    let value = json!({"metadata": {"name": &*key.name}, "spec": spec}).to_string().into();
    Op::Put { key, value, expect, expires: None }
}

fn share(ca: &Ca, key: &DataKey, expect: Expect) -> Result<Txn, PkiError> {
    let sealed = STANDARD.encode(ca.seal(PURPOSE, key.as_bytes())?);
    Ok(Txn::one(put(record(), &json!({"sealedKey": sealed, "id": key.id().to_string()}), expect)))
}

fn open(ca: &Ca, record: &Object) -> Result<DataKey, PkiError> {
    let sealed = STANDARD.decode(meta::text(&record.tree(), "spec.sealedKey")).map_err(|_| PkiError::Sealed)?;
    let bytes = ca.open(PURPOSE, &sealed)?.try_into().map_err(|_| PkiError::Sealed)?;
    Ok(DataKey::from_bytes(bytes))
}

/// What a restored cluster forgets: its key is not the one that a copy of the backup may hold.
pub(crate) fn forget(state: &State) -> Vec<Op> {
    let records = state.list(CLUSTERS, None).filter(|object| object.key.name.starts_with(RECORD));
    records.map(|object| Op::Delete { key: object.key.clone(), expect: Expect::Present, last: None }).collect()
}

/// On the leader: shares the key of this member if none is shared, or none that the CA of this cluster can open.
pub(crate) async fn ensure(membership: &Membership) -> Result<(), ApiError> {
    let found = membership.store.replica.state().get(&record()).cloned();
    let expect = match found.map(|found| (found.revision, open(&membership.certs.founding_ca, &found))) {
        None => Expect::Absent,
        Some((_, Ok(_))) => return Ok(()),
        Some((revision, Err(_))) => Expect::At(revision),
    };
    let txn = share(&membership.certs.founding_ca, &membership.store_keys.encryption.key(), expect);
    let txn = txn.map_err(|error| ApiError::internal(Chain(&error).to_string()))?;
    membership.store.write_raw(txn).await.map(drop)
}

/// Encrypts with the shared key, whenever it changes, until told to stop.
pub(crate) async fn follow(membership: Arc<Membership>) {
    let stop = membership.store.background_stop.clone();
    stop.or(async {
        loop {
            // The watch begins first, so that no change is missed.
            let watch = membership.store.replica.watch(Filter::new(CLUSTERS, None), From::Now);
            let followed = follow_once(&membership).await;
            let failure = followed.as_ref().err().filter(|error| !matches!(error, ServerError::Refused(_)));
            let advice = "fix that, or make the key file writable";
            let failure =
                failure.map(|error| format!("it cannot switch to the new encryption key ({}): {advice}", Chain(error)));
            membership.store.health.report("encryption", failure);
            let rest = match (watch, followed) {
                (Ok(mut watch), Ok(())) => {
                    while let Some(WatchItem::Progress(_)) = watch.next().await {}
                    Duration::ZERO
                }
                (_, Err(error)) => {
                    warn!(error = %Chain(&error), "re-encrypting the store with the cluster's key failed; retrying");
                    AGAIN
                }
                (Err(_), Ok(())) => AGAIN,
            };
            tokio::time::sleep(rest).await;
        }
    })
    .await;
}

async fn follow_once(membership: &Membership) -> Result<(), ServerError> {
    let shared = membership.store.replica.state().get(&record()).cloned();
    // The leader shares one in a moment.
    let Some(shared) = shared else { return Ok(()) };
    let keys = &membership.store_keys;
    let key = open(&membership.certs.founding_ca, &shared)?;
    if keys.encryption.key() != key {
        keys.change(key.clone())?;
    }
    if keys.has_former()? {
        info!(key = %key.id(), "re-encrypting the store with the cluster's key");
        let written = membership.store.replica.rewrite().await;
        written.map_err(|error| ServerError::Refused(Chain(&error).to_string()))?;
        keys.forget_former()?;
        if keys.is_apart {
            membership.rekeyed.send_replace(());
        }
        info!(key = %key.id(), "the store is encrypted with the cluster's key");
    }
    let done = json!({"key": key.id().to_string()});
    let record = record_of(membership.member.id);
    if membership.store.replica.state().get(&record).is_none_or(|known| known.tree()["spec"] != done) {
        membership.store.write_raw(Txn::one(put(record, &done, Expect::Any))).await?;
    }
    Ok(())
}

/// POST `/dhow/v1/encryption`: begins to use a new key.
pub(crate) async fn rotate(membership: &Membership) -> Result<ApiResponse, ApiError> {
    let key = pki::random_data_key().map_err(|error| ApiError::internal(error.to_string()))?;
    let shared = share(&membership.certs.founding_ca, &key, Expect::Any);
    membership.store.write_raw(shared.map_err(|error| ApiError::internal(Chain(&error).to_string()))?).await?;
    info!(key = %key.id(), "rotating the store's encryption key");
    status(membership).await
}

/// GET `/dhow/v1/encryption`: the name of the key, and that by which everything of each control node can be read.
pub(crate) async fn status(membership: &Membership) -> Result<ApiResponse, ApiError> {
    membership.store.barrier().await?;
    let state = membership.store.replica.state();
    let text = |key: &Key, path: &str| {
        state.get(key).map(|object| meta::text(&object.tree(), path).to_owned()).unwrap_or_default()
    };
    let members: Vec<_> = member::all(&state)
        .iter()
        .filter(|member| !member.witness)
        .map(|member| json!({"name": member.name, "key": text(&record_of(member.id), "spec.key")}))
        .collect();
    let answer = json!({"key": text(&record(), "spec.id"), "members": members});
    drop(state);
    Ok(response::tree(200, &answer, Style::PLAIN))
}
