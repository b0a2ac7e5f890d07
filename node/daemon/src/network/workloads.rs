//! Asks a control node whether another node runs the Pod that it reports, and caches the answers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dhow_client::Client;
use dhow_mesh::Workload;
use dhow_switch::Verifier;
use dhow_types::{Chain, NodeName};
use parking_lot::Mutex;
use serde_json::json;
use sha2::{Digest, Sha256};
use tokio::time::{Instant, timeout};

use crate::singleflight::Singleflight;

const PATH: &str = "/dhow/v1/workloads";
/// How long a confirmation is used before it is checked again. It stays in use while no control node answers.
const CONFIRMED_FOR: Duration = Duration::from_secs(60);
/// How long a connection waits for the first answer about a workload. Without one, its Pod counts as unknown.
const FIRST_ANSWER_MAX: Duration = Duration::from_secs(4);
/// How long it waits for a confirmation to be renewed.
const RENEWAL_MAX: Duration = Duration::from_secs(1);
/// The number of cached confirmations, about 100 bytes each. Beyond it the oldest is dropped.
const CONFIRMED_MAX: usize = 16_384;

/// The hash of a claim, whose labels may be large.
type Key = [u8; 32];

struct Workloads {
    client: Client,
    confirmed: Mutex<BTreeMap<Key, Instant>>,
    asking: Singleflight<Key, Option<bool>>,
}

/// The verifier for this node's switch.
pub(crate) fn verifier(client: Client) -> Verifier {
    let workloads = Arc::new(Workloads { client, confirmed: Mutex::default(), asking: Singleflight::new() });
    Box::new(move |node, workload| Box::pin(workloads.clone().verify(node.clone(), workload.clone())))
}

impl Workloads {
    async fn verify(self: Arc<Self>, node: NodeName, workload: Arc<Workload>) -> bool {
        let Workload { namespace, service_account, labels, .. } = &*workload;
        let by_key: BTreeMap<&String, &String> = labels.iter().map(|(key, value)| (key, value)).collect();
        // With a repeated key, policies could see another value than the one that is verified.
        if by_key.len() != labels.len() {
            return false;
        }
        let claim =
            json!({"node": node.as_str(), "namespace": namespace, "serviceAccount": service_account, "labels": by_key});
        let key: Key = Sha256::digest(claim.to_string()).into();
        let known = self.confirmed.lock().get(&key).copied();
        if known.is_some_and(|since| since.elapsed() < CONFIRMED_FOR) {
            return true;
        }
        let patience = if known.is_some() { RENEWAL_MAX } else { FIRST_ANSWER_MAX };
        let answer = timeout(patience, self.asking.get(&key, || self.ask(&claim))).await.ok().flatten();
        if answer == Some(false) {
            tracing::debug!(%node, namespace, service_account, "a node reported a Pod that is not bound to it");
        }
        let is_true = answer.unwrap_or(known.is_some());
        let mut confirmed = self.confirmed.lock();
        confirmed.remove(&key);
        if is_true {
            if confirmed.len() >= CONFIRMED_MAX
                && let Some(oldest) = confirmed.iter().min_by_key(|(_, since)| **since).map(|(key, _)| *key)
            {
                confirmed.remove(&oldest);
            }
            confirmed.insert(key, Instant::now());
        }
        is_true
    }

    /// The control node's answer; `None` if there is none.
    async fn ask(&self, claim: &serde_json::Value) -> Option<bool> {
        match self.client.create(PATH, claim).await {
            Ok(answer) => Some(answer["bound"] == true),
            Err(err) => {
                tracing::warn!(err = %Chain(&err), "verifying a Pod of another node failed");
                None
            }
        }
    }
}
