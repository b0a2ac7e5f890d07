//! Remembers who spent a single-use join token, so that a join whose response was lost can be repeated.
//!
//! The record replaces the token's Secret and expires when that would have. It holds only a hash of the token.

use crate::access::auth;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dhow_api::{Tree, meta};
use dhow_gate::User;
use dhow_gate::keys::{Credential, KeyStatus};
use dhow_gate::user::BOOTSTRAPPERS;
use dhow_gate::write::View;
use dhow_pki::KeyId;
use dhow_state::{Expect, Key, Op};
use dhow_types::Time;
use serde_json::json;
use sha2::{Digest, Sha256};

/// No kind has this resource, and no CRD can, because it has no group.
const RESOURCE: &str = "spenttokens";
const FORMAT: u64 = 1;
/// Marks the holder of a spent token, who must not pass for the holder of a new token with the same ID.
const MARK: &str = "dhow.dev/spent-token";
/// How long a token without an expiration is remembered.
const KEPT_MS: u64 = 24 * 3_600_000;

/// Records that a node has spent the token in `secret`.
pub(crate) fn record(secret: &Tree, node: &str, key: &KeyId, now: Time) -> Op {
    let value = |key: &str| auth::secret_value(secret, key).unwrap_or_default();
    let id = value("token-id");
    let expires = Time::parse(&value("expiration")).unwrap_or(now + KEPT_MS);
    let record = json!({
        "metadata": {"name": id}, "format": FORMAT, "hash": hash(&value("token-secret")),
        "node": node, "key": key, "expires": expires.to_rfc3339(),
    });
    let value = record.to_string().into();
    Op::Put { key: Key::new(RESOURCE, "", id), value, expect: Expect::Any, expires: Some(expires) }
}

/// Authenticates a spent token. The result is valid only for an agent's join.
pub(crate) fn user(token: &str, view: &dyn View, now: Time) -> Option<User> {
    let (id, secret) = token.split_once('.')?;
    find(id, view, now).filter(|record| meta::text(record, "hash") == hash(secret))?;
    let mut user = User::authenticated(format!("system:bootstrap:{id}"), [BOOTSTRAPPERS.to_owned()]);
    user.extra.insert(MARK.to_owned(), vec!["true".to_owned()]);
    Some(user)
}

pub(crate) fn is_holder(user: &User) -> bool {
    user.extra.contains_key(MARK)
}

/// Whether the user's token was spent on this name and key, and the key has not been revoked since.
pub(crate) fn is_repeat(user: &User, node: &str, key: &KeyId, view: &dyn View, now: Time) -> bool {
    let record = auth::token_id(user).and_then(|id| find(id, view, now));
    let credential = Credential::of_node(node, key.clone());
    record.is_some_and(|record| record["node"] == node && record["key"] == key.as_str())
        && credential.status(view) == KeyStatus::Current
}

fn find(id: &str, view: &dyn View, now: Time) -> Option<Tree> {
    let record = view.get(&Key::new(RESOURCE, "", id))?.tree();
    (record["format"] == FORMAT && now < meta::time(&record, "expires")?).then_some(record)
}

fn hash(secret: &str) -> String {
    STANDARD.encode(Sha256::digest(secret.as_bytes()))
}
