//! Fetches ServiceAccount tokens for projected volumes, and caches them until they are due for a refresh.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use dhow_agent::k8s::Pod;
use dhow_agent::volumes::{self, TokenRequest};
use dhow_api::meta;
use dhow_client::{Client, ClientError, resource_path};
use dhow_tasks::{Shares, now};
use dhow_types::clocks::SKEW_MAX_MS;
use dhow_types::{Chain, Time, Uid};
use parking_lot::{Mutex, MutexGuard};
use serde_json::json;

/// Requests that are under way at the same time; other pods wait.
const REQUESTS_MAX: usize = 32;

/// Delay before replacing a token that was issued in the future.
const WRONG_CLOCK_RETRY_MS: u64 = 60_000;

/// Why there is no token.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TokenError {
    #[error("failed to fetch token")]
    Client(#[from] ClientError),
    #[error("failed to fetch token: the response contains no token")]
    Empty,
}

struct Kept {
    token: String,
    received: Time,
    refresh_at: Time,
    ends: Time,
}

impl Kept {
    /// A token from before the clock was set back is due at once: its issuer may have had the same wrong time.
    fn due_at(&self, now: Time) -> Time {
        if self.received.ms_since(now) > SKEW_MAX_MS { now } else { self.refresh_at }
    }
}

/// The tokens of this node's pods.
pub(crate) struct Tokens {
    client: Client,
    kept: Mutex<BTreeMap<Uid, BTreeMap<TokenRequest, Kept>>>,
    requests: Shares,
    /// Makes chance of a pod's UID, another one on each node.
    chance: RandomState,
}

impl Tokens {
    pub(crate) fn new(client: Client) -> Self {
        let requests = Shares::new(REQUESTS_MAX);
        let chance = RandomState::new();
        Self { client, kept: Mutex::default(), requests, chance }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Uid, BTreeMap<TokenRequest, Kept>>> {
        self.kept.lock()
    }

    /// The tokens that a pod wants, each or why it has none. One that is to be exchanged stays if there is no other to be had
    /// and it is still good.
    pub(crate) async fn of(
        &self,
        uid: &Uid,
        pod: &Pod,
        wishes: BTreeSet<TokenRequest>,
    ) -> BTreeMap<TokenRequest, Result<String, String>> {
        let mut tokens = BTreeMap::new();
        for wish in wishes {
            let token = self.one(uid, pod, &wish).await.map_err(|err| Chain(&err).to_string());
            tokens.insert(wish, token);
        }
        tokens
    }

    /// Returns the token that a Pod has got last, without a request.
    pub(crate) fn last(&self, uid: &Uid, wish: &TokenRequest) -> Option<String> {
        Some(self.lock().get(uid)?.get(wish)?.token.clone())
    }

    /// One of them.
    pub(crate) async fn one(&self, uid: &Uid, pod: &Pod, wish: &TokenRequest) -> Result<String, TokenError> {
        let now = now();
        let known =
            self.lock().get(uid).and_then(|of_pod| of_pod.get(wish)).map(|k| (k.token.clone(), k.due_at(now), k.ends));
        match known {
            Some((token, refresh_at, _)) if now < refresh_at => Ok(token),
            known => match (self.request(uid, pod, wish).await, known) {
                (Ok(kept), _) => {
                    let token = kept.token.clone();
                    self.lock().entry(uid.clone()).or_default().insert(wish.clone(), kept);
                    Ok(token)
                }
                (Err(err), Some((token, _, ends))) if now < ends => {
                    tracing::debug!(%uid, err = %Chain(&err), "refreshing a token failed, keeping the current one");
                    Ok(token)
                }
                (Err(err), _) => Err(err),
            },
        }
    }

    async fn request(&self, uid: &Uid, pod: &Pod, wish: &TokenRequest) -> Result<Kept, TokenError> {
        let namespace = pod.metadata.namespace.as_deref();
        let name = pod.metadata.name.as_deref();
        let audiences: Vec<&str> =
            Some(wish.audience.as_str()).filter(|audience| !audience.is_empty()).into_iter().collect();
        let request = json!({
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "TokenRequest",
            "spec": {
                "audiences": audiences,
                "expirationSeconds": wish.seconds,
                "boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": name, "uid": uid.as_str()},
            },
        });
        let path = format!("{}/token", resource_path("", "v1", "serviceaccounts", namespace, Some(&wish.account)));
        let _permit = self.requests.wait(namespace.unwrap_or_default()).await;
        let answer = self.client.create(&path, &request).await?;
        let token = meta::text(&answer, "status.token");
        match meta::time(&answer, "status.expirationTimestamp") {
            Some(ends) if !token.is_empty() => {
                let refresh_at = if wish.is_from_the_future(ends, now()) {
                    now() + WRONG_CLOCK_RETRY_MS
                } else {
                    wish.refresh_at(ends, self.chance.hash_one(uid))
                };
                Ok(Kept { token: token.to_owned(), received: now(), refresh_at, ends })
            }
            _ => Err(TokenError::Empty),
        }
    }

    /// Whether a pod lacks one of these tokens, or has one that is to be exchanged.
    pub(crate) fn is_due(&self, uid: &Uid, wishes: &BTreeSet<TokenRequest>) -> bool {
        let kept = self.lock();
        let now = now();
        let of_pod = kept.get(uid);
        wishes.iter().any(|wish| of_pod.and_then(|of_pod| of_pod.get(wish)).is_none_or(|kept| kept.due_at(now) <= now))
    }

    /// For how long a pod needs no other tokens than it has.
    pub(crate) fn fresh_for(&self, uid: &Uid, pod: &Pod) -> Duration {
        let kept = self.lock();
        let now = now();
        let of_pod = kept.get(uid);
        let left = volumes::references(pod).tokens.into_iter().map(|wish| {
            let refresh_at = of_pod.and_then(|of_pod| of_pod.get(&wish)).map_or(now, |kept| kept.due_at(now));
            Duration::from_millis(u64::try_from(refresh_at.as_ms() - now.as_ms()).unwrap_or(0))
        });
        left.min().unwrap_or(Duration::MAX)
    }

    /// Forgets what no pod wants any more. One that is just being set up asks once more.
    pub(crate) fn keep(&self, is_there: impl Fn(&Uid) -> bool) {
        self.lock().retain(|uid, _| is_there(uid));
    }

    /// Forgets a pod's.
    pub(crate) fn forget(&self, uid: &Uid) {
        self.lock().remove(uid);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_client::Config;

    /// The tokens of a node that nobody answers.
    fn unreachable() -> Tokens {
        let ca = dhow_pki::Ca::create("dhow", now()).unwrap();
        let config = Config {
            // Nobody listens there: it is asked for no port.
            server: "https://127.0.0.1:0".to_owned(),
            others: Vec::new(),
            ca_pem: Some(ca.cert_pem().to_owned()),
            identity: None,
            token: None,
            namespace: "default".to_owned(),
        };
        Tokens::new(Client::new(config).unwrap())
    }

    fn wish(audience: &str) -> TokenRequest {
        TokenRequest { account: "web".to_owned(), audience: audience.to_owned(), seconds: 3600 }
    }

    #[tokio::test]
    async fn a_token_is_shown_until_it_is_over_and_asked_for_anew_before() {
        const HOUR_MS: u64 = 3600 * 1000;
        let tokens = unreachable();
        let now = now();
        let pod = Pod::default();
        for (name, refresh_at, ends, is_due, shown) in [
            ("fresh", now + HOUR_MS, now + 2 * HOUR_MS, false, Some("fresh")),
            ("old", now - HOUR_MS, now + HOUR_MS, true, Some("old")),
            ("over", now - 2 * HOUR_MS, now - HOUR_MS, true, None),
        ] {
            let uid = Uid::new(name);
            let wishes = BTreeSet::from([wish("a")]);
            assert!(tokens.is_due(&uid, &wishes), "one that is not there");
            let kept = Kept { token: name.to_owned(), received: now, refresh_at, ends };
            tokens.lock().entry(uid.clone()).or_default().insert(wish("a"), kept);
            assert_eq!(tokens.is_due(&uid, &wishes), is_due, "{name}");
            assert!(tokens.is_due(&uid, &BTreeSet::from([wish("a"), wish("b")])), "{name}: the other one");
            let found = tokens.of(&uid, &pod, wishes).await.remove(&wish("a")).unwrap();
            assert_eq!(found.as_deref().ok(), shown, "{found:?}");
            assert!(found.is_ok() || found.unwrap_err().starts_with("failed to fetch token: "));
        }
        tokens.forget(&Uid::new("old"));
        tokens.keep(|uid| ["fresh", "new"].contains(&uid.as_str()));
        assert_eq!(tokens.lock().keys().collect::<Vec<_>>(), [&Uid::new("fresh")]);
    }

    #[test]
    fn a_token_is_due_when_the_clock_is_set_back() {
        let at = Time::from_secs;
        let kept = Kept { token: String::new(), received: at(10_000), refresh_at: at(12_880), ends: at(13_600) };
        for (now, want) in [(10_100, 12_880), (9_990, 12_880), (1_000, 1_000)] {
            assert_eq!(kept.due_at(at(now)), at(want), "{now}");
        }
    }
}
