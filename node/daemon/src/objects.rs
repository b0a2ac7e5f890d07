//! ConfigMaps and Secrets, fetched when a pod needs them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_agent::env::{ClaimedVolume, Entries, Objects, References};
use dhow_api::Tree;
use dhow_api::enrollment::refusal::Refusal;
use dhow_client::{Client, ClientError};
use dhow_tasks::Shares;
use dhow_types::Chain;
use serde::de::DeserializeOwned;

use crate::accounting::set_up_memory::{Reserved, SetUpMemory};
use crate::collections::singleflight::Singleflight;
use crate::last_known::contact::refusal_of;
use crate::last_known::sources::{Source, volume_name};
use crate::last_known::{LastKnown, content};

/// Requests that are under way at the same time; the others are pods that need other objects, and wait.
const READS_MAX: usize = 32;
/// The time that a node without control links tries the API server before it uses a saved object. It covers the delay
/// between attempts to link, so that a new Pod gets no outdated object when the API connection has returned first.
const DISCONNECTED_WAIT: Duration = Duration::from_secs(5);

type Key = (Source, String, String);
pub(crate) type Found = Result<Option<Arc<Entries>>, String>;
type FoundPullSecret = Result<Option<Arc<PullSecret>>, String>;

/// An image pull secret.
pub(crate) struct PullSecret {
    /// A copy that the node has saved lacks it.
    pub(crate) uid: Option<String>,
    pub(crate) entries: Entries,
}

/// Fetches ConfigMaps and Secrets; those who need the same one at the same time share a request.
pub(crate) struct ObjectReader {
    client: Client,
    last_known: Arc<LastKnown>,
    flights: Singleflight<Key, Found>,
    pull_secrets: Singleflight<(String, String), FoundPullSecret>,
    reads: Shares,
}

impl ObjectReader {
    pub(crate) fn new(client: Client, last_known: Arc<LastKnown>) -> Self {
        Self {
            client,
            last_known,
            flights: Singleflight::new(),
            pull_secrets: Singleflight::new(),
            reads: Shares::new(READS_MAX),
        }
    }

    /// Whether no control node has answered since the node was started, and nothing but what it knew can be had.
    pub(crate) fn is_offline(&self) -> bool {
        self.last_known.is_offline()
    }

    pub(crate) fn last_known(&self) -> &LastKnown {
        &self.last_known
    }

    /// Returns whether the node is offline, or has lost its links to all control nodes.
    pub(crate) fn is_disconnected(&self) -> bool {
        self.last_known.is_disconnected()
    }

    /// Returns those of the objects that exist, with their memory. Fails if the API server or that memory is unavailable.
    pub(crate) async fn fetch(
        &self,
        namespace: &str,
        refs: &References,
        memory: &SetUpMemory,
    ) -> Result<(Objects, Reserved), String> {
        let mut objects = Objects::default();
        let mut reserved = Reserved::default();
        let mut bytes = 0;
        for (source, names, found) in [
            (Source::ConfigMap, &refs.config_maps, &mut objects.config_maps),
            (Source::Secret, &refs.secrets, &mut objects.secrets),
        ] {
            for name in names {
                let Some(entries) = self.one(source, namespace, name).await? else { continue };
                bytes += entries.bytes();
                drop(reserved);
                reserved = memory.reserve(namespace, bytes)?;
                found.insert(name.clone(), entries);
            }
        }
        for name in &refs.claims {
            if let Some(claimed) = self.claim(namespace, name).await? {
                objects.claims.insert(name.clone(), claimed);
            }
        }
        Ok((objects, reserved))
    }

    /// A claim and its volume. Hardly two pods have one in common: nothing is shared here.
    async fn claim(&self, namespace: &str, name: &str) -> Result<Option<ClaimedVolume>, String> {
        let Some(claim) = self.object(Source::Claim, namespace, name).await? else { return Ok(None) };
        let volume = match volume_name(&claim) {
            Some(name) => self.object(Source::Volume, "", name).await?,
            None => None,
        };
        Ok(Some(ClaimedVolume { claim, volume }))
    }

    async fn object<T: DeserializeOwned>(
        &self,
        source: Source,
        namespace: &str,
        name: &str,
    ) -> Result<Option<T>, String> {
        let tree = self.read(source, namespace, name).await?;
        serde_json::from_value(tree).map_err(|err| format!("reading {} \"{name}\": {err}", source.plural()))
    }

    /// One image pull secret, if it exists.
    pub(crate) async fn secret(&self, namespace: &str, name: &str) -> FoundPullSecret {
        let read = || async move {
            let tree = self.read(Source::PullSecret, namespace, name).await?;
            let uid = tree["metadata"]["uid"].as_str().map(str::to_owned);
            Ok((!tree.is_null()).then(|| Arc::new(PullSecret { uid, entries: entries(Source::PullSecret, &tree) })))
        };
        self.pull_secrets.get(&(namespace.to_owned(), name.to_owned()), read).await
    }

    async fn one(&self, source: Source, namespace: &str, name: &str) -> Found {
        let read = || async move {
            let tree = self.read(source, namespace, name).await?;
            Ok((!tree.is_null()).then(|| Arc::new(entries(source, &tree))))
        };
        self.flights.get(&(source, namespace.to_owned(), name.to_owned()), read).await
    }

    /// Returns an object from the API server, or the saved one on a disconnected node; `null` if it does not exist.
    async fn read(&self, source: Source, namespace: &str, name: &str) -> Result<Tree, String> {
        if let Some(kept) = self.last_known.kept_source(&source.key(namespace, name)) {
            return Ok(kept);
        }
        let saved = self.is_disconnected().then(|| self.last_known.object(&source.key(namespace, name))).flatten();
        let mut request = std::pin::pin!(self.ask(source, namespace, name));
        let response = match saved {
            Some(saved) if self.is_offline() => return Ok(saved),
            Some(saved) => match tokio::time::timeout(DISCONNECTED_WAIT, &mut request).await {
                // A revoked node loses its links too, and must not make up for that with its saved Secrets.
                Ok(Err(err)) if !err.is(401) && !err.is(403) => return Ok(saved),
                Ok(Err(err)) if refusal_of(&err) == Some(Refusal::Unknown) => return Ok(saved),
                Ok(response) => response,
                Err(_) if self.is_disconnected() => return Ok(saved),
                Err(_) => request.await,
            },
            None if source == Source::Secret && self.is_offline() => {
                return Err(format!(
                    "secret \"{name}\" is unavailable: no control node has responded since the node started, and the \
                     node has no saved copy; see the agent's flag --keep-secrets"
                ));
            }
            None => request.await,
        };
        response.map_err(|err| format!("reading {} \"{name}\": {}", source.plural(), Chain(&err)))
    }

    async fn ask(&self, source: Source, namespace: &str, name: &str) -> Result<Tree, ClientError> {
        let _permit = self.reads.wait(namespace).await;
        let response = self.client.get(&source.path(namespace, name)).await;
        self.last_known.notice(*self.client.generation().borrow());
        if let Some(kept) = self.last_known.kept_source(&source.key(namespace, name)) {
            return Ok(kept);
        }
        let tree = match response {
            Ok(tree) if matches!(source, Source::Claim | Source::Volume | Source::PullSecret) => tree,
            Ok(tree) => content(Some(&tree)),
            Err(err) if err.is(404) => Tree::Null,
            Err(err) => return Err(err),
        };
        if source != Source::PullSecret {
            self.last_known.put_object(source.key(namespace, name), &tree);
        }
        Ok(tree)
    }
}

fn entries(source: Source, tree: &Tree) -> Entries {
    let texts = |field: &str| -> Vec<(String, String)> {
        let map = tree.get(field).and_then(Tree::as_object).into_iter().flatten();
        map.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
    };
    let decoded = |field: &str| -> BTreeMap<String, Vec<u8>> {
        texts(field).into_iter().filter_map(|(key, value)| Some((key, STANDARD.decode(value).ok()?))).collect()
    };
    match source {
        Source::ConfigMap => Entries {
            data: texts("data").into_iter().map(|(key, value)| (key, value.into_bytes())).collect(),
            binary: decoded("binaryData"),
        },
        _ => Entries { data: decoded("data"), binary: BTreeMap::new() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn entries_are_decoded() {
        let map = entries(Source::ConfigMap, &json!({"data": {"a": "1"}, "binaryData": {"b": "AAE="}}));
        assert_eq!((map.data["a"].as_slice(), map.binary["b"].as_slice()), (&b"1"[..], &[0, 1][..]));
        let secret = entries(Source::Secret, &json!({"data": {"word": "eA==", "bad": "?"}}));
        assert_eq!(secret.data.into_iter().collect::<Vec<_>>(), [("word".to_owned(), b"x".to_vec())]);
    }
}
