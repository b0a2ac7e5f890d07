//! Renews the CA's certificate, with the same name and key.
//!
//! Dhow's own connections check only the CA's name and key, so they use the certificate in the data directory for ever.
//! Other clients check its dates, and join tokens pin its hash: all members therefore hand out the one in the state.

use crate::pki::certs::Certs;
use crate::store::{CLUSTERS, Store};
use dhow_api::meta;
use dhow_api::status::ApiError;
use dhow_state::{Expect, Key, Op, Txn};
use dhow_types::{Chain, Time};
use serde_json::json;
use tracing::{info, warn};

/// 2026-01-01. A clock before it has not been set, and a CA created by it would be expired once it is.
const FOUNDING_TIME_MIN: Time = Time::from_secs(1_767_225_600);

/// The name of the record. It is separate from the cluster's, whose key must not pass through a witness's log.
const RECORD: &str = "ca";

/// Returns why a cluster cannot be created at this time.
pub(crate) fn check_founding_time(now: Time) -> Result<(), String> {
    if now < FOUNDING_TIME_MIN {
        return Err(format!("the system clock is at {}: set it, then start again", now.to_rfc3339()));
    }
    Ok(())
}

/// The CA certificate that clients and joining nodes are given.
pub(crate) fn published(store: &Store, certs: &Certs) -> String {
    stored(store, certs).0
}

fn stored(store: &Store, certs: &Certs) -> (String, Expect) {
    let record = store.replica.state().get(&Key::new(CLUSTERS, "", RECORD)).cloned();
    match record {
        Some(record) => (meta::text(&record.tree(), "spec.caCert").to_owned(), Expect::At(record.revision)),
        None => (certs.ca.cert_pem().to_owned(), Expect::Absent),
    }
}

/// Renews the certificate if that is due and this member is the leader.
pub(crate) async fn renew_if_due(store: &Store, certs: &Certs, now: Time) {
    let (current, expect) = stored(store, certs);
    let is_due = dhow_pki::certificate_info_pem(&current).is_ok_and(|info| info.renew_after() < now);
    if !is_due || !store.is_leader() || certs.ca.key_pem().is_none() {
        return;
    }
    let renewed = async {
        let cert_pem = certs.ca.renewed_cert_pem(now).map_err(|error| ApiError::internal(Chain(&error).to_string()))?;
        let value = json!({"metadata": {"name": RECORD}, "spec": {"caCert": cert_pem}}).to_string().into();
        store.write_raw(Txn::one(Op::Put { key: Key::new(CLUSTERS, "", RECORD), value, expect, expires: None })).await
    };
    match renewed.await {
        Ok(_) => info!("renewed the CA's certificate"),
        Err(error) => warn!(error = error.message, "renewing the CA's certificate failed; retrying"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_cluster_is_created_by_a_clock_that_was_not_set() {
        for (time, want) in
            [("1970-01-01T00:00:09Z", false), ("2025-12-31T23:59:59Z", false), ("2026-01-01T00:00:00Z", true)]
        {
            assert_eq!(check_founding_time(Time::parse(time).unwrap()).is_ok(), want, "{time}");
        }
    }
}
