//! Access control: authentication, service account tokens, access reviews, and API priority and fairness.

pub(crate) mod accounts;
pub(crate) mod auth;
pub(crate) mod fairness;
pub(crate) mod issuers;
pub(crate) mod reviews;
pub(crate) mod spent_tokens;
pub(crate) mod token_keys;

use crate::pki::certs::Certs;
use crate::store::Store;
use fairness::Fairness;
use issuers::Issuers;
use std::sync::Arc;
use token_keys::CachedTokenKeys;

/// The state that decides who a caller is and when a request may run.
pub(crate) struct Access {
    store: Arc<Store>,
    certs: Arc<Certs>,
    token_keys: CachedTokenKeys,
    /// OpenID Connect issuers and static tokens.
    pub(crate) issuers: Issuers,
    pub(crate) fairness: Fairness,
}

impl Access {
    pub(crate) fn new(store: Arc<Store>, certs: Arc<Certs>, issuers: Issuers) -> Access {
        let fairness = Fairness::read(&*store.replica.state());
        Access { store, certs, token_keys: CachedTokenKeys::default(), issuers, fairness }
    }
}
