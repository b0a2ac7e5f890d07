//! Polls the other control nodes for their clocks, and stops this one if a restored cluster responds in their place.
//!
//! A restored cluster never calls the old members: restoring a backup as a rehearsal must not stop the real cluster.

use crate::membership::Membership;
use crate::membership::directory::mark_superseded;
use crate::membership::member::Member;
use dhow_client::{Client, GENERATION_HEADER, Method};
use dhow_types::Time;
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tracing::{error, warn};

const POLL_EVERY: Duration = Duration::from_secs(5);

/// Timeout of a member's response. It bounds the error of a reading.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Polls until told to stop.
pub(crate) async fn poll(membership: Arc<Membership>) {
    let polling = async {
        let mut members = membership.members.subscribe();
        loop {
            poll_once(&membership).await;
            if membership.members.borrow().len() < 2 {
                let _changed = members.changed().await;
            } else {
                tokio::time::sleep(POLL_EVERY).await;
            }
        }
    };
    membership.store.background_stop.or(polling).await;
}

async fn poll_once(membership: &Membership) {
    let others = membership.others();
    let polls = others.iter().map(async |member| {
        let Ok(Some(time)) = tokio::time::timeout(TIMEOUT, poll_one(membership, member)).await else {
            return Some(member.id);
        };
        membership.store.clock.record(member.id, time, others.len() + 1);
        None
    });
    let silent = join_all(polls).await.into_iter().flatten().collect();
    *membership.silent.lock() = silent;
}

/// Returns the member's time. The request has no certificate, which a restored cluster would refuse.
async fn poll_one(membership: &Membership, member: &Member) -> Option<Time> {
    let server = member.url();
    let ca_pem = Some(membership.certs.ca_pem());
    let config = dhow_client::Config {
        server,
        others: Vec::new(),
        ca_pem,
        identity: None,
        token: None,
        namespace: String::new(),
    };
    match Client::new(config).ok()?.request(Method::GET, "/livez", "*/*", None).await {
        Ok(response) => {
            let generation =
                response.headers.get(GENERATION_HEADER).and_then(|value| value.to_str().ok()?.parse().ok());
            // A witness is less trusted, and must not be able to stop the others.
            if generation > Some(membership.generation) && !member.witness {
                fence(membership, &member.url());
            }
            response.date()
        }
        // Whoever could forge this time could also cut this member off, which has the same effect.
        Err(error) if error.certificate_problem().is_some() => dhow_client::unverified_time(&member.url()).await,
        Err(_) => None,
    }
}

fn fence(membership: &Membership, url: &str) {
    if membership.superseded_by.send_replace(Some(url.to_owned())).is_some() {
        return;
    }
    error!(url, "a restored or recovered cluster has replaced this one; stopping");
    if let Err(error) = mark_superseded(&membership.dir(), url) {
        warn!(error = %dhow_types::Chain(&error), "recording that this cluster was replaced failed");
    }
}
