//! Deletes expired objects, on the leader.

use crate::clock::now;
use crate::store::Store;
use dhow_state::{Expect, Op, Txn};
use std::sync::Arc;
use std::time::Duration;
use tracing::debug;

/// How often things that are over are looked for.
const SWEEP_EVERY: Duration = Duration::from_secs(60);

/// How many of them one transaction removes: beyond that, watchers would get them in bursts that they cannot take.
const SWEEP_MAX: usize = 500;

/// Removes what is over, on the leader.
pub(crate) async fn sweep(store: Arc<Store>) {
    while store.background_stop.or(tokio::time::sleep(SWEEP_EVERY)).await.is_some() {
        while store.is_leader() && store.clock.is_steady() {
            let reader = store.clone();
            // Many take a while to read: not on a thread that answers requests.
            let Ok(ops) = dhow_tasks::spawn_blocking(move || expired(&reader)).await else { return };
            let more = ops.len() == SWEEP_MAX;
            if ops.is_empty() {
                break;
            }
            if let Err(error) = store.replica.write(Txn { ops }).await {
                debug!(%error, "deleting expired objects failed; retrying at the next sweep");
                break;
            }
            if !more {
                break;
            }
        }
    }
}

fn expired(store: &Store) -> Vec<Op> {
    let state = store.replica.state();
    let over = state.expired(now()).take(SWEEP_MAX);
    over.map(|object| Op::Delete { key: object.key.clone(), expect: Expect::At(object.revision), last: None }).collect()
}
