//! Asks a control node whether another node runs the Pod that it reports, and caches the answers.
//!
//! A Site's node also saves its confirmations and those in its feed, so that policies select its peers' Pods offline.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use dhow_api::feed::Collection;
use dhow_client::Client;
use dhow_mesh::Workload;
use dhow_switch::Verifier;
use dhow_types::{Chain, NodeName};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::time::{Instant, sleep, timeout};

use crate::collections::singleflight::Singleflight;
use crate::last_known::LastKnown;

const PATH: &str = "/dhow/v1/workloads";
/// How long a confirmation is used before it is checked again. It stays in use while no control node answers.
const CONFIRMED_FOR: Duration = Duration::from_secs(60);
/// How long a connection waits for the first answer about a workload. Without one, its Pod counts as unknown.
const FIRST_ANSWER_MAX: Duration = Duration::from_secs(4);
/// The timeout for renewing a confirmation, and for any response during an outage.
const RENEWAL_MAX: Duration = Duration::from_secs(1);
/// The assumed length of an outage after a first response timed out. A connection may need several responses, and
/// must not time out if its policies allow it without them.
const OUTAGE_FOR: Duration = Duration::from_secs(60);
/// The number of cached confirmations, about 100 bytes each. Beyond it the oldest is dropped.
const CONFIRMED_MAX: usize = 16_384;
/// The prefix of confirmations in the saved state.
const SAVED: &str = "workload/";
/// The number and the size of saved confirmations, 4 MiB in all. Further and larger ones stay in memory.
const SAVED_MAX: usize = 1_024;
const SAVED_BYTES_MAX: usize = 4_096;
/// The interval of checks of the saved confirmations, which remove those of deleted Pods. Each costs a request.
const RECHECK_EVERY: Duration = Duration::from_secs(24 * 3600);
/// The delay of the first check, and of the next one after a failure.
const RECHECK_RETRY: Duration = Duration::from_secs(600);

/// The hash of a claim, whose labels may be large.
type Key = [u8; 32];

#[derive(Default)]
struct Confirmations {
    /// When each claim was last confirmed.
    confirmed: Mutex<BTreeMap<Key, Instant>>,
    outage_since: Mutex<Option<Instant>>,
}

pub(crate) struct Workloads {
    client: Client,
    last_known: Arc<LastKnown>,
    confirmations: Confirmations,
    asking: Singleflight<Key, Option<bool>>,
}

impl Workloads {
    pub(crate) fn new(client: Client, last_known: Arc<LastKnown>) -> Arc<Self> {
        Arc::new(Self { client, last_known, confirmations: Confirmations::default(), asking: Singleflight::new() })
    }

    /// Returns the verifier for this node's switch.
    pub(crate) fn verifier(self: Arc<Self>) -> Verifier {
        Box::new(move |node, workload| Box::pin(self.clone().verify(node.clone(), workload.clone())))
    }

    /// Checks the saved confirmations from time to time. Never returns.
    pub(crate) async fn recheck(self: Arc<Self>) {
        let mut pause = RECHECK_RETRY;
        loop {
            sleep(pause).await;
            pause = RECHECK_EVERY;
            for key in self.last_known.keys(SAVED) {
                let Some(claim) = self.last_known.object(&key) else { continue };
                if self.last_known.is_disconnected() || self.ask(&claim).await.is_none() {
                    pause = RECHECK_RETRY;
                    break;
                }
            }
        }
    }

    async fn verify(self: Arc<Self>, node: NodeName, workload: Arc<Workload>) -> bool {
        let Workload { namespace, service_account, labels, .. } = &*workload;
        let by_key: BTreeMap<&String, &String> = labels.iter().map(|(key, value)| (key, value)).collect();
        // With a repeated key, policies could see another value than the one that is verified.
        if by_key.len() != labels.len() {
            return false;
        }
        let claim = dhow_api::feed::workload(node.as_str(), (namespace, service_account), &by_key);
        let key: Key = digest(&claim);
        let is_saved = || self.last_known.object::<serde_json::Value>(&saved_key(&claim)).is_some();
        let is_true = self.confirmations.check(key, is_saved, self.asking.get(&key, || self.ask(&claim))).await;
        if !is_true {
            tracing::debug!(%node, namespace, service_account, "no control node confirmed a Pod that a node reported");
        }
        is_true
    }

    /// The control node's answer; `None` if there is none.
    async fn ask(&self, claim: &serde_json::Value) -> Option<bool> {
        match self.client.create(PATH, claim).await {
            Ok(answer) if answer["bound"] == true => {
                save(&self.last_known, claim);
                Some(true)
            }
            Ok(_) => {
                self.last_known.remove(&saved_key(claim));
                Some(false)
            }
            Err(err) => {
                tracing::warn!(err = %Chain(&err), "verifying a Pod of another node failed");
                None
            }
        }
    }
}

/// Saves the confirmations that have appeared in the feed, and removes those that have left it.
pub(crate) fn follow(last_known: &LastKnown, before: Option<&Collection>, now: Option<&Collection>) {
    let only_in = |one: Option<&Collection>, other: Option<&Collection>| {
        let lines =
            one.into_iter().flat_map(|it| it.iter()).filter(|(key, _)| other.is_none_or(|it| !it.contains_key(*key)));
        lines.filter_map(|(_, json)| serde_json::from_str(json).ok()).collect::<Vec<serde_json::Value>>()
    };
    only_in(before, now).iter().for_each(|claim| last_known.remove(&saved_key(claim)));
    only_in(now, before).iter().for_each(|claim| put(last_known, claim));
}

fn save(last_known: &LastKnown, claim: &serde_json::Value) {
    if last_known.is_in_site() {
        put(last_known, claim);
    }
}

fn put(last_known: &LastKnown, claim: &serde_json::Value) {
    let key = saved_key(claim);
    let json = claim.to_string();
    let saved = last_known.keys(SAVED);
    if !saved.contains(&key) && saved.len() < SAVED_MAX && json.len() <= SAVED_BYTES_MAX {
        last_known.put_json(key, json);
    }
}

fn saved_key(claim: &serde_json::Value) -> String {
    format!("{SAVED}{}", URL_SAFE_NO_PAD.encode(digest(claim)))
}

/// Hashes the fields in a fixed order, because that of a tree depends on the features of `serde_json`. Labels are sorted.
fn digest(claim: &serde_json::Value) -> Key {
    let fields = ["node", "namespace", "serviceAccount", "labels"].map(|name| format!("\"{name}\":{}", claim[name]));
    Sha256::digest(format!("{{{}}}", fields.join(","))).into()
}

impl Confirmations {
    /// Whether a claim counts. `answer` is awaited only if there is no recent confirmation.
    async fn check(&self, key: Key, is_saved: impl Fn() -> bool, answer: impl Future<Output = Option<bool>>) -> bool {
        let known = self.confirmed.lock().get(&key).copied();
        if known.is_some_and(|since| since.elapsed() < CONFIRMED_FOR) {
            return true;
        }
        let is_brief =
            known.is_some() || is_saved() || self.outage_since.lock().is_some_and(|since| since.elapsed() < OUTAGE_FOR);
        let answer = timeout(if is_brief { RENEWAL_MAX } else { FIRST_ANSWER_MAX }, answer).await;
        match answer {
            Ok(Some(_)) => *self.outage_since.lock() = None,
            Err(_) if !is_brief => *self.outage_since.lock() = Some(Instant::now()),
            _ => {}
        }
        let mut confirmed = self.confirmed.lock();
        // Another caller may have had an answer meanwhile.
        let was_confirmed = confirmed.remove(&key).is_some();
        let is_true = answer.ok().flatten().unwrap_or_else(|| was_confirmed || is_saved());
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
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_key_does_not_depend_on_the_order_of_fields() {
        let released = r#"{"node":"a","namespace":"b","serviceAccount":"c","labels":{"d":"e","f":"g"}}"#;
        let sorted = r#"{"labels":{"d":"e","f":"g"},"namespace":"b","node":"a","serviceAccount":"c"}"#;
        let expected = format!("{SAVED}{}", URL_SAFE_NO_PAD.encode(Sha256::digest(released)));
        for text in [released, sorted] {
            assert_eq!(saved_key(&serde_json::from_str(text).unwrap()), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_confirmation_outlasts_an_outage_but_not_a_denial() {
        const SAVED_CLAIM: u8 = 3;
        let confirmations = Confirmations::default();
        // Seconds that pass, the claim, the answer (`None`: silence), whether the claim counts, and the seconds waited.
        for (after, claim, answer, want, waited) in [
            (0, 1, Some(true), true, 0),
            (0, 1, None, true, 0),
            (3600, 1, None, true, 1),
            (0, 1, None, true, 0),
            (0, 2, None, false, 4),
            (0, 2, None, false, 1),
            (60, 2, None, false, 4),
            (0, 1, Some(false), false, 0),
            (0, 1, None, false, 4),
            (60, SAVED_CLAIM, None, true, 1),
            (60, SAVED_CLAIM, Some(false), false, 0),
        ] {
            tokio::time::sleep(Duration::from_secs(after)).await;
            let began = Instant::now();
            let answer = async move { if answer.is_some() { answer } else { std::future::pending().await } };
            let counts = confirmations.check([claim; 32], || claim == SAVED_CLAIM, answer).await;
            assert_eq!((counts, began.elapsed().as_secs()), (want, waited), "claim {claim} after {after} s");
        }
    }
}
