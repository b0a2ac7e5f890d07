//! Buckets shared by the Pods of a namespace, stored in the API server as one ConfigMap per key.

mod write_limit;

use std::fmt;
use std::io;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use dhow_api::bucket::{BUCKET, CHANGES_MAX, CHANGES_PATH, KEY, KEYS_MAX, NAME_PREFIX};
use dhow_api::kinds::CONFIG_MAP_BYTES_MAX as VALUE_BYTES_MAX;
use dhow_api::{Tree, meta, validate};
use dhow_client::{Client, ClientError, PatchType, escape, resource_path};
use dhow_engine::{Answer, BucketId, Change, ClusterBuckets, Entry};
use dhow_types::{Chain, Uid};
use parking_lot::Mutex;
use serde_json::{Map, json};
use sha2::{Digest, Sha256};

use crate::guests::request_limit::RequestLimit;
use write_limit::WriteLimits;

/// Requests that are under way for all guests of the node; others wait. The agent's own share the connection.
const REQUESTS_MAX: usize = 32;
/// The longest key: a list holds all of them.
const KEY_BYTES_MAX: usize = 1024;
/// The values that are set together. The API takes them also with as many keys as may be, and the longest.
const CHANGES_BYTES_MAX: usize = 2 << 20;
/// The entry of the ConfigMap that is the value.
const VALUE: &str = "value";
/// Lists without values.
const METADATA: &str = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";

/// The API server's buckets.
pub(crate) struct Buckets {
    client: Client,
    turns: RequestLimit,
    paces: Mutex<WriteLimits>,
}

impl fmt::Debug for Buckets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Buckets")
    }
}

impl Buckets {
    /// Asks from the runtime that it is made in.
    pub(crate) fn new(client: Client) -> Self {
        Self { client, turns: RequestLimit::new(REQUESTS_MAX), paces: Mutex::default() }
    }

    fn ask<T: Send + 'static>(
        &self,
        bucket: &BucketId,
        work: impl Future<Output = io::Result<T>> + Send + 'static,
    ) -> Answer<T> {
        let done = self.turns.take(&bucket.namespace, work);
        Box::pin(async move { done.await.unwrap_or_else(|err| Err(io::Error::other(err))) })
    }
}

impl ClusterBuckets for Buckets {
    fn charge(&self, pod: &Uid, keys: usize, bytes: usize) -> Duration {
        // What is more is refused, and costs nobody anything.
        let keys = keys.min(CHANGES_MAX);
        let bytes = bytes.min(CHANGES_BYTES_MAX);
        self.paces.lock().charge(pod, keys, bytes, Instant::now())
    }

    fn read(&self, bucket: &BucketId, key: &str) -> Answer<Option<Entry>> {
        let client = self.client.clone();
        let name = name(bucket, key);
        let collection = collection(bucket);
        self.ask(bucket, async move {
            match client.get(&format!("{collection}/{name}")).await {
                Ok(map) => entry(&map).map(Some),
                Err(err) if err.is(404) => Ok(None),
                Err(err) => Err(failed(err)),
            }
        })
    }

    fn write(&self, bucket: &BucketId, key: &str, value: Bytes, seen: Option<String>) -> Answer<bool> {
        let client = self.client.clone();
        let collection = collection(bucket);
        let id = bucket.clone();
        let key = key.to_owned();
        self.ask(bucket, async move {
            let name = name(&id, &key);
            let mut map = config_map(&id, &key, &value)?;
            let is_new = seen.is_none();
            let written = match seen {
                Some(version) => {
                    meta::set_resource_version(&mut map, &version);
                    client.patch(&format!("{collection}/{name}"), PatchType::Merge, &map).await
                }
                None => {
                    meta::set_name(&mut map, &name);
                    client.create(&collection, &map).await
                }
            };
            match written {
                // Somebody has removed it.
                Err(err) if err.is(404) && !is_new => Ok(false),
                written => is_first(written),
            }
        })
    }

    fn change(&self, bucket: &BucketId, changes: &[Change]) -> Answer<bool> {
        let client = self.client.clone();
        let id = bucket.clone();
        let changes = changes.to_vec();
        self.ask(bucket, async move {
            let mut maps = Map::new();
            let mut bytes = 0;
            for (key, value) in &changes {
                let map = value.as_ref().map_or(Ok(Tree::Null), |value| config_map(&id, key, value))?;
                maps.insert(name(&id, key), map);
                bytes += value.as_ref().map_or(0, Bytes::len);
                if bytes > CHANGES_BYTES_MAX {
                    return Err(refused(format!(
                        "the values exceed {CHANGES_BYTES_MAX} bytes in total: set fewer at a time"
                    )));
                }
            }
            is_first(client.create(&format!("{CHANGES_PATH}{}", id.namespace), &Tree::Object(maps)).await)
        })
    }

    fn keys(&self, bucket: &BucketId) -> Answer<Vec<String>> {
        let client = self.client.clone();
        let selector = escape(&format!("{BUCKET}={}", label(bucket)));
        let path = format!("{}?limit={KEYS_MAX}&labelSelector={selector}", collection(bucket));
        self.ask(bucket, async move {
            let list = client.get_as(&path, METADATA).await.map_err(failed)?;
            if !meta::text(&list, "metadata.continue").is_empty() {
                return Err(refused(format!("cannot list more than {KEYS_MAX} keys")));
            }
            let keys = meta::list(&list, "items").iter().filter_map(|map| meta::annotation(map, KEY));
            Ok(keys.map(str::to_owned).collect())
        })
    }
}

fn collection(bucket: &BucketId) -> String {
    resource_path("", "v1", "configmaps", Some(&bucket.namespace), None)
}

/// The bucket's name, or its digest if the name is not a valid label value.
fn label(bucket: &BucketId) -> String {
    if validate::label_value(&bucket.name).is_empty() {
        return bucket.name.clone();
    }
    let digest = hex::encode(Sha256::digest(&bucket.name));
    format!("sha256-{digest:.56}")
}

/// The name of a key's ConfigMap.
fn name(bucket: &BucketId, key: &str) -> String {
    // No label has a zero byte.
    let hash = Sha256::new().chain_update(label(bucket)).chain_update([0]).chain_update(key).finalize();
    format!("{NAME_PREFIX}{}", hex::encode(hash))
}

/// What a key's ConfigMap says.
fn config_map(bucket: &BucketId, key: &str, value: &[u8]) -> io::Result<Tree> {
    if key.len() > KEY_BYTES_MAX {
        return Err(refused(format!("keys are limited to {KEY_BYTES_MAX} bytes, got {}", key.len())));
    }
    if value.len() > VALUE_BYTES_MAX {
        let len = value.len();
        return Err(refused(format!("values are limited to {VALUE_BYTES_MAX} bytes, got {len}")));
    }
    let meta = json!({"labels": {BUCKET: label(bucket)}, "annotations": {KEY: key}});
    Ok(json!({"metadata": meta, "binaryData": {VALUE: STANDARD.encode(value)}}))
}

/// Whether a write was done, and not somebody else's before it.
fn is_first(written: Result<Tree, ClientError>) -> io::Result<bool> {
    match written {
        Ok(_) => Ok(true),
        Err(err) if err.is(409) => Ok(false),
        Err(err) => Err(failed(err)),
    }
}

fn entry(map: &Tree) -> io::Result<Entry> {
    let value = STANDARD.decode(meta::text(map, &format!("binaryData.{VALUE}")));
    let value = value.map_err(|err| refused(format!("ConfigMap `{}` has no valid value: {err}", meta::name(map))))?;
    Ok(Entry { value, version: meta::resource_version(map).to_owned() })
}

fn failed(err: ClientError) -> io::Error {
    refused(Chain(&err).to_string())
}

fn refused(why: String) -> io::Error {
    io::Error::other(format!("cluster buckets: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_has_a_map_of_its_own() {
        let id = |bucket: &str| BucketId { namespace: "a".to_owned(), name: bucket.to_owned() };
        let names = [("", ""), ("a", ""), ("", "a"), ("a", "b"), ("ab", ""), ("a", "\0b"), ("a", "../b"), ("a\0", "b")];
        let names = names.map(|(bucket, key)| name(&id(bucket), key));
        for (at, name) in names.iter().enumerate() {
            assert_eq!(validate::dns1123_subdomain(name), [""; 0]);
            assert!(!names[..at].contains(name), "{name}");
        }
        let long = "x".repeat(KEY_BYTES_MAX + 1);
        for bucket in ["a/b", "键", &long] {
            assert_eq!(validate::label_value(&label(&id(bucket))), [""; 0]);
        }
        assert_eq!(
            name(&id("a"), "b"),
            "dhow-keyvalue-59b271ae1bbcb1d31d41929817f4b16fb439eb4f31520b5ad1d5ce98920a7138"
        );
        let refused = config_map(&id("a"), &long, &[]).unwrap_err().to_string();
        assert!(refused.contains("keys are limited to 1024 bytes, got 1025"), "{refused}");
    }

    #[test]
    fn a_map_is_a_value_at_a_version() {
        let map = |value: &str| {
            entry(&json!({"metadata": {"name": "m", "resourceVersion": "7"}, "binaryData": {VALUE: value}}))
        };
        assert_eq!(map("AAE=").unwrap(), Entry { value: vec![0, 1], version: "7".to_owned() });
        assert_eq!(map("").unwrap().value, [0; 0]);
        assert!(map("?").unwrap_err().to_string().contains("ConfigMap `m` has no valid value"));
    }
}
