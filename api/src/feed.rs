//! The wire format of a node's feed: one stream with all objects that a node of a site needs.
//!
//! The state of a feed is a set of [`Line`]s, each identified by a hash of its text. A frame is a change of that set,
//! compressed with DEFLATE: `-ID` removes a line, and `+RESOURCE KEY JSON` adds one. A node resumes by naming the IDs
//! that it has, so resuming needs no history and works at any control node.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::Bytes;
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::Tree;

/// The path to which a node posts a [`Request`].
pub const PATH: &str = "/dhow/v1/feed";
/// The pseudo-resource that names the namespaces whose policies are all in the feed.
pub const SCOPES: &str = "scopes";
/// The pseudo-resource with the [identities](workload) of the Pods at a site that has network policies.
pub const WORKLOADS: &str = "workloads";
/// The entry of [`Request::volumes`] by which a node says that it has shares.
pub const SHARES: &str = "/shares";
/// The largest frame after decompression, which is also the limit of a list. A larger one is an error.
const FRAME_BYTES_MAX: u64 = 512 << 20;
const ID_DIGITS: usize = 16;

/// One trimmed object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// A hash of the text.
    pub id: u64,
    text: Arc<str>,
}

impl Line {
    /// Creates the line of an object. `resource` is a plural, and `key` is unique within it. Neither contains a space.
    pub fn new(resource: &str, key: &str, object: &Tree) -> Self {
        let text = format!("{resource} {key} {object}");
        Self { id: hash(text.as_bytes()), text: text.into() }
    }
}

/// Describes a Pod as policies see it, by its node, namespace, ServiceAccount and labels. Nodes hash these fields.
pub fn workload(node: &str, (namespace, account): (&str, &str), labels: &BTreeMap<&String, &String>) -> Tree {
    serde_json::json!({"node": node, "namespace": namespace, "serviceAccount": account, "labels": labels})
}

/// Returns the first 64 bits of the SHA-256 hash.
pub fn hash(bytes: &[u8]) -> u64 {
    Sha256::digest(bytes).iter().take(8).fold(0, |id, byte| (id << 8) | u64::from(*byte))
}

/// Summarizes IDs that are in ascending order.
pub fn digest(ids: impl Iterator<Item = u64>) -> u64 {
    hash(&ids.flat_map(u64::to_be_bytes).collect::<Vec<u8>>())
}

/// The body of the request that opens a feed.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Request {
    /// The [`digest`] of the node's lines, in place of `have`. If it is outdated, the response is 412.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub digest: Option<u64>,
    /// The IDs of the node's lines, with 16 hexadecimal digits each.
    #[serde(skip_serializing_if = "String::is_empty")]
    have: String,
    /// The handles of the volumes on the node's disk.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
}

impl Request {
    /// Returns the IDs of the node's lines in ascending order, or `None` if they are malformed.
    pub fn ids(&self) -> Option<Vec<u64>> {
        let starts = (0..self.have.len()).step_by(ID_DIGITS);
        let mut ids: Vec<u64> = starts.map(|at| parse_id(self.have.get(at..at + ID_DIGITS)?)).collect::<Option<_>>()?;
        ids.sort_unstable();
        Some(ids)
    }
}

fn parse_id(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
}

/// Encodes the frame that turns the lines `had` into `wanted`, after its length in four bytes. Both are ordered by ID.
pub fn frame(had: &[u64], wanted: &[Line]) -> io::Result<Bytes> {
    let mut encoder = io::BufWriter::new(DeflateEncoder::new(vec![0; 4], Compression::default()));
    for id in had.iter().filter(|id| wanted.binary_search_by_key(*id, |line| line.id).is_err()) {
        writeln!(encoder, "-{id:016x}")?;
    }
    let mut added: Vec<&str> =
        wanted.iter().filter(|line| had.binary_search(&line.id).is_err()).map(|line| &*line.text).collect();
    // Similar objects compress better next to each other.
    added.sort_unstable();
    added.into_iter().try_for_each(|text| writeln!(encoder, "+{text}"))?;
    let mut frame = encoder.into_inner().map_err(io::IntoInnerError::into_error)?.finish()?;
    let length = u32::try_from(frame.len() - 4).map_err(io::Error::other)?;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    Ok(frame.into())
}

/// The JSON of the objects of one resource, by key.
pub type Collection = Arc<BTreeMap<String, Arc<str>>>;

/// A node's copy of its feed.
#[derive(Debug, Default)]
pub struct Mirror {
    /// The resource and key of each line.
    ids: BTreeMap<u64, (String, String)>,
    collections: BTreeMap<String, Collection>,
}

impl Mirror {
    /// Encodes the request that resumes the feed: with all IDs if `is_exact`, otherwise with their digest.
    pub fn request(&self, is_exact: bool, volumes: &[String]) -> Bytes {
        let mut request = Request { volumes: volumes.to_vec(), ..Request::default() };
        if is_exact || self.ids.is_empty() {
            request.have = self.ids.keys().map(|id| format!("{id:016x}")).collect();
        } else {
            request.digest = Some(digest(self.ids.keys().copied()));
        }
        serde_json::to_vec(&request).expect("a request has only strings and numbers").into()
    }

    /// Applies a frame, without its length. After an error the mirror is incomplete, but can still be resumed.
    pub fn apply(&mut self, frame: &[u8]) -> io::Result<()> {
        let malformed = |what| io::Error::new(io::ErrorKind::InvalidData, what);
        let mut text = String::new();
        if DeflateDecoder::new(frame).take(FRAME_BYTES_MAX).read_to_string(&mut text)? as u64 == FRAME_BYTES_MAX {
            return Err(malformed("a frame of the feed is larger than 512 MiB"));
        }
        for line in text.lines() {
            if let Some(id) = line.strip_prefix('-').and_then(parse_id) {
                if let Some((resource, key)) = self.ids.remove(&id) {
                    Arc::make_mut(self.collections.entry(resource).or_default()).remove(&key);
                }
                continue;
            }
            let parts = line.strip_prefix('+').and_then(|text| {
                let (resource, rest) = text.split_once(' ')?;
                Some((hash(text.as_bytes()), resource, rest.split_once(' ')?))
            });
            let (id, resource, (key, json)) = parts.ok_or_else(|| malformed("a line of the feed is malformed"))?;
            self.ids.insert(id, (resource.to_owned(), key.to_owned()));
            Arc::make_mut(self.collections.entry(resource.to_owned()).or_default()).insert(key.to_owned(), json.into());
        }
        Ok(())
    }

    /// Returns the objects by resource. A collection keeps its pointer while it is unchanged.
    pub fn collections(&self) -> &BTreeMap<String, Collection> {
        &self.collections
    }

    /// Returns the keys and the JSON of the objects of a resource.
    pub fn objects(&self, resource: &str) -> impl Iterator<Item = (&String, &Arc<str>)> {
        self.collections.get(resource).into_iter().flat_map(|objects| objects.iter())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_types::ColdSort as _;
    use serde_json::json;

    #[test]
    fn a_mirror_follows_frames_and_refuses_damaged_ones() {
        let mut mirror = Mirror::default();
        for objects in [&[("a", 1), ("b", 1)][..], &[("a", 2), ("b", 1), ("c", 1)], &[("c", 1)], &[]] {
            let line = |(key, value): &(&str, i32)| Line::new("maps", key, &json!({"a b\n": value}));
            let mut wanted: Vec<Line> = objects.iter().map(line).collect();
            wanted.cold_sort_by_key(|line| line.id);
            let request: Request = serde_json::from_slice(&mirror.request(true, &[])).unwrap();
            mirror.apply(&frame(&request.ids().unwrap(), &wanted).unwrap()[4..]).unwrap();
            let found: Vec<_> = mirror.objects("maps").map(|(key, json)| format!("{key} {json}")).collect();
            let expected: Vec<_> = objects.iter().map(|(key, n)| format!(r#"{key} {{"a b\n":{n}}}"#)).collect();
            assert_eq!(found, expected);
            let brief: Request = serde_json::from_slice(&mirror.request(false, &[])).unwrap();
            assert_eq!(brief.digest, (!wanted.is_empty()).then(|| digest(wanted.iter().map(|line| line.id))));
        }
        assert!(mirror.apply(b"\xff\xff\xff").is_err());
        for have in ["0", "000000000000000g", "000000000000000\u{e4}"] {
            assert_eq!(Request { have: have.to_owned(), ..Request::default() }.ids(), None, "{have}");
        }
    }
}
