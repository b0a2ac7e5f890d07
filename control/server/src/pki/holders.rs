//! Checks that a certificate's key is still that of its holder, and tells connections when it is revoked.
//! The rules are in [`dhow_gate::keys`].

use crate::clock::now;
use crate::store::Store;
use dhow_api::status::ApiError;
use dhow_gate::devices;
use dhow_gate::keys::{self, Credential, Holder, KeyStatus};
use dhow_pki::{KeyId, PkiError};
use dhow_state::Txn;
use dhow_store::{Filter, From, WatchItem};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum attempts to record a key. One that loses finds the winner's record at the next attempt.
const ATTEMPTS_MAX: usize = 3;

/// The holders of revocable certificates.
pub(crate) struct Holders {
    store: Arc<Store>,
    /// A witness has no records to compare keys with.
    pub(crate) is_witness: bool,
    /// The keys of the nodes that run in this process, by name.
    local: Mutex<BTreeMap<String, LocalKey>>,
}

/// Such a key is new at every start, so it replaces the recorded one, once.
struct LocalKey {
    pem: String,
    unrecorded: Option<KeyId>,
}

impl Holders {
    pub(crate) fn new(store: Arc<Store>, is_witness: bool) -> Holders {
        Holders { store, is_witness, local: Mutex::default() }
    }

    /// The private key for a node that runs in this process.
    pub(crate) fn local_key(&self, node: &str) -> Result<String, PkiError> {
        let mut local = self.local();
        if let Some(key) = local.get(node) {
            return Ok(key.pem.clone());
        }
        let pem = dhow_pki::new_key()?;
        local.insert(node.to_owned(), LocalKey { pem: pem.clone(), unrecorded: Some(KeyId::of_private_key(&pem)?) });
        Ok(pem)
    }

    /// Refuses a revoked credential, and records the key of a holder that has none.
    pub(crate) async fn check(&self, credential: &Credential) -> Result<(), ApiError> {
        if self.is_witness || credential.status(&self.store.view()) == KeyStatus::Current {
            return Ok(());
        }
        Box::pin(self.check_with_leader(credential)).await
    }

    /// Refuses a credential whose key is not recorded. Anyone may have the key of a retired CA, so its signature cannot
    /// introduce one.
    pub(crate) async fn check_recorded(&self, credential: &Credential) -> Result<(), ApiError> {
        if self.is_witness {
            return Err(ApiError::unauthorized());
        }
        self.store.barrier().await?;
        if credential.status(&self.store.view()) == KeyStatus::Current {
            Ok(())
        } else {
            Err(credential.refusal(&self.store.view()))
        }
    }

    async fn check_with_leader(&self, credential: &Credential) -> Result<(), ApiError> {
        for _ in 0..ATTEMPTS_MAX {
            // The holder may have joined through a member that is ahead of this one.
            self.store.barrier().await?;
            let local = self.unrecorded_local_node(credential);
            let status = credential.status(&self.store.view());
            let ops = match (status, local) {
                (KeyStatus::Current, _) => return Ok(()),
                (_, Some(node)) => Some(vec![keys::assign(node, &credential.key, &self.store.view())]),
                (KeyStatus::Unrecorded(op), None) => Some(vec![op]),
                (KeyStatus::Revoked, None) => devices::readmission(credential, &self.store.view(), now()),
            };
            let Some(ops) = ops else { return Err(self.refuse(credential).await) };
            match self.store.write_raw(Txn { ops }).await {
                Err(error) if error.code == 409 => {}
                Err(error) => return Err(error),
                Ok(_) => {
                    if let Some(node) = local {
                        self.local().entry(node.to_owned()).and_modify(|key| key.unrecorded = None);
                    }
                    return Ok(());
                }
            }
        }
        Err(ApiError::unavailable("the record of this certificate's key is changing: try again"))
    }

    /// Returns the refusal, and records a refused machine for the status.
    async fn refuse(&self, credential: &Credential) -> ApiError {
        let refusal = credential.refusal(&self.store.view());
        let Some(report) = devices::report(credential, &self.store.view(), now()) else { return refusal };
        // A write that fails is repeated with the machine's next request.
        if self.store.write_raw(Txn::one(report)).await.is_ok() {
            tracing::warn!(key = %credential.key, why = refusal.message, "refused a machine");
        }
        refusal
    }

    fn unrecorded_local_node<'a>(&self, credential: &'a Credential) -> Option<&'a str> {
        let Holder::Node(node) = &credential.holder else { return None };
        (self.local().get(node)?.unrecorded.as_ref() == Some(&credential.key)).then_some(node.as_str())
    }

    fn local(&self) -> MutexGuard<'_, BTreeMap<String, LocalKey>> {
        self.local.lock()
    }

    /// Completes when a change made after this call leaves the credential revoked. Call it before [`Holders::check`], so
    /// that no change falls between the two.
    pub(crate) fn revocation(&self, credential: Credential) -> impl Future<Output = ()> + Send + use<> {
        let store = self.store.clone();
        let record = credential.record();
        let is_user = matches!(credential.holder, Holder::User { .. });
        let filter = Filter::new(record.resource.clone(), None);
        let mut watch = store.replica.watch(filter.clone(), From::Now).ok();
        async move {
            while let Some(open) = &mut watch {
                let has_changed = match open.next().await {
                    Some(WatchItem::Changes(changes)) => is_user || changes.iter().any(|change| change.key == record),
                    Some(WatchItem::Progress(_)) => false,
                    Some(WatchItem::Lagged) => {
                        watch = store.replica.watch(filter.clone(), From::Now).ok();
                        true
                    }
                    None => break,
                };
                if has_changed && credential.status(&store.view()) == KeyStatus::Revoked {
                    return;
                }
            }
            // The store is closed, and shutdown ends the connection.
            std::future::pending().await
        }
    }
}
