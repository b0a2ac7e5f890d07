//! Renews and rotates the cluster's CA, and makes this control node follow its record. The decisions are in
//! [`crate::pki::authority`].

use crate::access::auth::ClientCertificate;
use crate::clock::now;
use crate::error::ServerError;
use crate::membership::members::conflict;
use crate::membership::{Membership, member, status};
use crate::pki;
use crate::pki::authority::CaRecord;
use crate::store::CLUSTERS;
use dhow_api::status::ApiError;
use dhow_state::{Expect, Txn};
use dhow_store::{Filter, From, WatchItem};
use dhow_types::{Chain, Time};
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tracing::info;

/// The delay after a failure, such as a full disk.
const RETRY: Duration = Duration::from_secs(10);

pub(super) const ADOPTING: &str = "switching to the cluster's new CA";
const RENEWING: &str = "renewing the CA's certificate";

/// Puts a record into use on this control node, if it is newer than the one in use.
pub(crate) fn adopt(membership: &Membership, record: CaRecord) -> Result<(), ServerError> {
    let (dir, file) = &mut *membership.file.lock();
    if record.is_rotated() || membership.certs.ca().record.is_rotated() {
        file.mark_rotated(dir)?;
    }
    membership.certs.adopt(record, |record| pki::save_ca_record(dir, record))
}

/// Adopts the record in this control node's state.
pub(crate) fn adopt_stored(membership: &Membership) -> Result<(), ApiError> {
    let (record, _) = stored(membership);
    adopt(membership, record).map_err(|error| failed(&error))
}

fn stored(membership: &Membership) -> (CaRecord, Expect) {
    let (record, expect) = CaRecord::stored(&membership.store.replica.state());
    (record.unwrap_or_else(|| CaRecord::of(&membership.certs.founding_ca)), expect)
}

fn failed(error: &(impl std::error::Error + 'static)) -> ApiError {
    ApiError::internal(format!("changing the cluster's CA: {}", Chain(error)))
}

async fn write(membership: &Membership, record: CaRecord, expect: Expect) -> Result<(), ApiError> {
    membership.store.write_raw(Txn::one(record.put(expect))).await?;
    adopt(membership, record).map_err(|error| failed(&error))
}

/// Adopts every change of the record, until told to stop.
pub(crate) async fn follow(membership: Arc<Membership>) {
    let following = async {
        loop {
            // The watch begins first, so that no change is missed.
            let watch = membership.store.replica.watch(Filter::new(CLUSTERS, None), From::Now);
            let adopted = adopt_stored(&membership).map_err(|error| error.message.clone());
            match (watch, membership.store.health.duties.report(ADOPTING, adopted)) {
                (Ok(mut watch), Some(())) => while let Some(WatchItem::Progress(_)) = watch.next().await {},
                _ => tokio::time::sleep(RETRY).await,
            }
        }
    };
    membership.store.background_stop.or(following).await;
}

/// Renews the CA's certificate if that is due and this member is the leader.
pub(crate) async fn renew_if_due(membership: &Membership, now: Time) {
    let (record, expect) = stored(membership);
    if !record.is_renewal_due(now)
        || !membership.store.is_leader()
        || membership.member.witness
        || membership.store.clock.doubt().is_some()
    {
        return membership.store.health.duties.clear(RENEWING);
    }
    let renewal = async {
        let renewed = record.renewed(&membership.certs.founding_ca, now).map_err(|error| failed(&error))?;
        write(membership, renewed, expect).await
    };
    let renewed = renewal.await.map_err(|error| error.message.clone());
    if membership.store.health.duties.report(RENEWING, renewed).is_some() {
        info!("renewed the CA's certificate");
    }
}

/// Creates a new CA, which issues all certificates from now on. The previous one stays trusted.
pub(crate) async fn begin(membership: &Membership) -> Result<(), ApiError> {
    membership.store.barrier().await?;
    membership.store.check_clock()?;
    let (record, expect) = stored(membership);
    if record.overlapping().is_some() {
        return Err(conflict(
            "a rotation is in progress: end it with `dhow certificate rotate-ca --finish`".to_owned(),
        ));
    }
    let rotated = record.rotated(&membership.certs.founding_ca, now()).map_err(|error| failed(&error))?;
    write(membership, rotated, expect).await?;
    info!("began to rotate the CA");
    Ok(())
}

/// Stops trusting the previous CA, unless that would lock out the caller or a control node.
pub(crate) async fn finish(membership: &Membership, shown: Option<&ClientCertificate>) -> Result<(), ApiError> {
    membership.store.barrier().await?;
    let (record, expect) = stored(membership);
    if record.overlapping().is_none() {
        return Err(conflict("no rotation is in progress: begin one with `dhow certificate rotate-ca`".to_owned()));
    }
    if shown.is_some_and(|shown| !dhow_pki::is_issued_by(&shown.der, &record.ca_cert)) {
        let why = "your certificate is from the previous CA and would stop working: try again with the current \
                   kubeconfig of a control node";
        return Err(conflict(why.to_owned()));
    }
    let all = member::all(&membership.store.replica.state());
    let reports = join_all(all.iter().map(|member| status::ask(membership, member))).await;
    let lagging = all.iter().zip(reports).filter(|(_, report)| report["caGeneration"] != record.generation);
    let lagging: Vec<&str> = lagging.map(|(member, _)| member.name.as_str()).collect();
    if !lagging.is_empty() {
        return Err(conflict(format!(
            "these control nodes have not switched to the new CA: {}; start, upgrade or remove them (a witness needs \
             up to a minute), then try again",
            lagging.join(", ")
        )));
    }
    write(membership, record.finished(), expect).await?;
    info!("finished rotating the CA");
    Ok(())
}
