//! Ties identities to keys, so that certificates can be revoked.
//!
//! There is no list of revoked certificates: a renewal changes no record, and one write revokes all of a name.
//!
//! | record | lists | written |
//! |---|---|---|
//! | [`NODE_KEYS`], by node name | the keys that authenticate as the node; the labels and taints of its token; its latest revoked keys | when it joins; emptied by `dhow node remove` |
//! | [`MEMBERS`], by member ID | the key of the control node | when it joins; deleted with the member |
//! | [`REVOKED_KEYS`], by key | the key of a user or administrator | by `dhow certificate revoke`; for a witness, when it is removed or the cluster is hardened |
//! | [`REVOKED_KEYS`], by `user:NAME` | the time up to which the user's certificates are revoked, and the exceptions | by `dhow certificate revoke --name` |
//!
//! Earlier releases recorded no keys, and a restore forgets the nodes that joined after its backup. The first key that
//! connects under such a name becomes its key. A node's record therefore outlives its Node: without it, a replaced key
//! would count as the first. A device that needed an approval needs one again ([`super::devices`]).

use super::authorize::MEMBERS;
use super::certificates::BACKDATED_MS;
use super::user::{MASTERS, User};
use crate::view::View;
use dhow_api::enrollment::refusal::Refusal;
use dhow_api::enrollment::{DEVICE_LABEL, Enrollment};
use dhow_api::status::{ApiError, CauseReason, Reason};
use dhow_api::{Tree, meta};
use dhow_pki::{CLOCK_SKEW_MS, KEY_ANNOTATION, KeyId, NO_KEY};
use dhow_state::{Expect, Key, Object, Op};
use dhow_types::Time;
use dhow_types::clocks::SKEW_MAX_MS;
use serde_json::json;
use std::sync::Arc;

/// The resource of the nodes' records. No kind has it, so clients can neither read nor write it.
pub const NODE_KEYS: &str = "nodekeys.dhow.dev";
/// The resource of the revocations of users and administrators. No kind has it.
pub const REVOKED_KEYS: &str = "revokedkeys.dhow.dev";

/// The prefix of a user's name in [`REVOKED_KEYS`].
pub const USER_PREFIX: &str = "user:";

/// The refusal after `dhow certificate revoke`.
const REVOKED_USER: &str = "this certificate is revoked: ask an administrator for a new one, or use the current \
                                kubeconfig of a control node";
/// The refusal of a witness's revoked administrator key. A witness that gets either refusal deletes that key. Witnesses
/// up to 0.6 compare the whole text.
pub const REVOKED_ADMINISTRATOR: &str = "this certificate belongs to a witness that was removed, or whose cluster was \
                                         hardened: use another control node's kubeconfig";

/// Maximum keys of a node. It has one, plus those of approved CertificateSigningRequests; a client that rotates its key
/// needs two at a time. Beyond the limit, the oldest is revoked.
const NODE_KEYS_MAX: usize = 8;
/// Maximum revoked keys that a node's record remembers. A machine with an older one counts as unknown.
const REVOKED_KEYS_MAX: usize = 16;
/// Maximum certificates that a user gets in the minutes after a revocation by name. Beyond it, the oldest is revoked.
const EXCEPTIONS_MAX: usize = 64;
/// Maximum size of the labels and taints in a certificate, which every handshake carries. Larger ones are left out.
pub const DESCRIPTION_BYTES_MAX: usize = 4096;

/// An identity whose certificates can be revoked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Holder {
    Node(String),
    Member(u64),
    /// A user or an administrator, and the time at which the certificate was signed.
    User {
        name: String,
        issued: Time,
    },
}

/// The holder and key of a verified certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credential {
    pub holder: Holder,
    pub key: KeyId,
    /// The labels and taints of a node's join token, if its certificate has them.
    pub enrollment: Option<Enrollment>,
}

/// Whether a [`Credential`] authenticates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyStatus {
    Current,
    /// The holder's record lacks the key or the enrollment. The credential is current once this operation has been applied.
    Unrecorded(Op),
    Revoked,
}

impl Credential {
    /// The credential of a certificate for `user`.
    pub fn of(user: &User, key: KeyId, not_before: Time) -> Credential {
        // The signer of requests, which backdates less, refuses the group of administrators.
        let issued = not_before + if user.is_in(MASTERS) { CLOCK_SKEW_MS } else { BACKDATED_MS };
        let holder = match (user.node(), user.member()) {
            (Some(node), _) => Holder::Node(node.to_owned()),
            (None, Some(id)) => Holder::Member(id),
            (None, None) => Holder::User { name: user.name.clone(), issued },
        };
        Credential { holder, key, enrollment: None }
    }

    /// The credential of a node's key.
    pub fn of_node(node: &str, key: KeyId) -> Credential {
        Credential { holder: Holder::Node(node.to_owned()), key, enrollment: None }
    }

    /// The record of the credential's key. A user's status also depends on other records of that resource.
    pub fn record(&self) -> Key {
        match &self.holder {
            Holder::Node(name) => node_key(name),
            Holder::Member(id) => Key::new(MEMBERS, "", id.to_string()),
            Holder::User { .. } => Key::new(REVOKED_KEYS, "", self.key.as_str()),
        }
    }

    /// Compares the key with the holder's record.
    pub fn status(&self, view: &dyn View) -> KeyStatus {
        match (&self.holder, view.get(&self.record())) {
            (Holder::Node(name), None) if self.enrollment.as_ref().and_then(Enrollment::device).is_none() => {
                let tree = node_record(name, &[json!(self.key)], self.enrollment.as_ref(), view);
                KeyStatus::Unrecorded(put(self.record(), &tree, Expect::Absent))
            }
            (Holder::Node(name), Some(record)) if self.is_in(&record, "spec.keys") => match &self.enrollment {
                // An earlier release has recorded the key.
                Some(enrollment) if record.text("spec.enrollment").is_none() => {
                    let tree = node_record(name, &keys_in(&record), Some(enrollment), view);
                    KeyStatus::Unrecorded(put(self.record(), &tree, Expect::At(record.revision)))
                }
                _ => KeyStatus::Current,
            },
            (Holder::Member(_), Some(record)) if self.is_in(&record, "spec.key") => KeyStatus::Current,
            (Holder::Member(_), Some(record)) if record.text("spec.key").is_none() => {
                let mut tree = record.tree();
                meta::set(&mut tree, "spec.key", self.key.as_str());
                KeyStatus::Unrecorded(put(record.key.clone(), &tree, Expect::At(record.revision)))
            }
            (Holder::User { .. }, None) if self.revocation_by_name(view).is_none() => KeyStatus::Current,
            _ => KeyStatus::Revoked,
        }
    }

    /// Returns the user's record if it revokes this certificate, and the entry that would be its exception.
    fn revocation_by_name(&self, view: &dyn View) -> Option<(Arc<Object>, Tree)> {
        let Holder::User { name, issued } = &self.holder else { return None };
        let record = view.get(&user_record(name))?;
        let spec = record.part("spec");
        let entry = json!(format!("{}@{}", self.key, issued.as_ms()));
        let is_later = meta::int(&spec, "untilMs").is_some_and(|until_ms| issued.as_ms() > until_ms);
        (!is_later && !meta::list(&spec, "except").contains(&entry)).then_some((record, entry))
    }

    /// Returns the write that a newly signed certificate needs in order to authenticate, if any.
    ///
    /// For a node, it adds the key. A removed node stays removed, and a node without a record gets it when it connects.
    pub fn introduction(&self, view: &dyn View) -> Option<Op> {
        let ((record, entry), path, entries_max) = match &self.holder {
            Holder::Node(_) => {
                let lacks_key = |it: &Arc<Object>| !keys_in(it).is_empty() && !self.is_in(it, "spec.keys");
                ((view.get(&self.record()).filter(lacks_key)?, json!(self.key)), "spec.keys", NODE_KEYS_MAX)
            }
            _ => (self.revocation_by_name(view)?, "spec.except", EXCEPTIONS_MAX),
        };
        let mut tree = record.tree();
        let entries = [meta::list(&tree, path), &[entry]].concat();
        meta::set(&mut tree, path, &entries[entries.len().saturating_sub(entries_max)..]);
        Some(put(record.key.clone(), &tree, Expect::At(record.revision)))
    }

    /// Returns the recorded labels and taints of this node and key, as the description for its certificate.
    pub fn description(&self, view: &dyn View) -> Option<String> {
        let record = view.get(&self.record()).filter(|record| self.is_in(record, "spec.keys"))?;
        String::from_utf8(record.text("spec.enrollment")?.to_vec()).ok()
    }

    /// Runs for every request of a node, so it searches the text instead of parsing it.
    fn is_in(&self, record: &Object, path: &str) -> bool {
        let mut strings = record.text(path).unwrap_or_default().split(|byte| *byte == b'"');
        strings.any(|key| key == self.key.as_str().as_bytes())
    }

    /// Returns the reason why this key is not among a node's recorded keys, unless it is.
    pub(super) fn refusal_as(&self, node: &str, view: &dyn View) -> Option<Refusal> {
        // Releases up to 0.6 name no device in a certificate, so this one is later than their removals.
        let is_later = self.enrollment.as_ref().and_then(Enrollment::device).is_some();
        refusal_of(node, &self.key, if is_later { Refusal::Unknown } else { Refusal::Removed }, view)
    }

    /// The response to a request with a revoked credential.
    pub fn refusal(&self, view: &dyn View) -> ApiError {
        let refused = |message: &str| ApiError::new(401, Reason::Unauthorized, message);
        match &self.holder {
            Holder::Node(name) => self.refusal_as(name, view).unwrap_or(Refusal::Unknown).error(name),
            Holder::Member(id) => {
                refused(&format!("control node {id} was removed: to rejoin, use a token from `dhow member add`"))
            }
            Holder::User { .. } => {
                let is_of_witness = view.get(&self.record()).is_some_and(|it| it.text("spec").is_none());
                let message = if is_of_witness { REVOKED_ADMINISTRATOR } else { REVOKED_USER };
                refused(message).with_cause(CauseReason::CertificateRevoked)
            }
        }
    }
}

/// Returns the reason why a key is not among a node's recorded keys, unless it is. `old_removal` is the reason if a
/// release up to 0.6 has removed the node.
pub(super) fn refusal_of(node: &str, key: &KeyId, old_removal: Refusal, view: &dyn View) -> Option<Refusal> {
    let Some(record) = view.get(&node_key(node)) else { return Some(Refusal::Unknown) };
    let spec = record.part("spec");
    let keys = meta::list(&spec, "keys");
    let revoked = meta::list(&spec, "revoked");
    let key = json!(key);
    match (keys.is_empty(), revoked.contains(&key)) {
        _ if keys.contains(&key) => None,
        (true, true) => Some(Refusal::Removed),
        (true, false) if revoked.is_empty() && spec["former"].is_null() => Some(old_removal),
        // The store knew no key, so the removal is for every key.
        (true, false) if revoked.is_empty() => Some(Refusal::Removed),
        (false, true) => Some(Refusal::Replaced),
        (_, false) => Some(Refusal::Unknown),
    }
}

/// Makes `key` the only key of a node.
pub fn assign(node: &str, key: &KeyId, view: &dyn View) -> Op {
    enroll(node, key, &Enrollment::default(), view)
}

/// Makes `key` the only key of a node that joins, and records the labels and taints of its token.
pub fn enroll(node: &str, key: &KeyId, enrollment: &Enrollment, view: &dyn View) -> Op {
    let enrollment = Some(enrollment).filter(|it| **it != Enrollment::default());
    put(node_key(node), &node_record(node, &[json!(key)], enrollment, view), Expect::Any)
}

/// Gives a Node the key, labels and taints of the machine that takes it over.
pub fn hand_over(node: &Object, key: &KeyId, enrollment: &Enrollment) -> Op {
    let mut tree = node.tree();
    if let Some(Tree::Object(labels)) = meta::at_mut(&mut tree, "metadata.labels") {
        labels.retain(|label, _| label != DEVICE_LABEL);
    }
    enrollment.apply(&mut tree);
    meta::set_annotation(&mut tree, KEY_ANNOTATION, key.as_str());
    put(node.key.clone(), &tree, Expect::At(node.revision))
}

/// Returns the labels and taints of the token that a node joined with.
pub(crate) fn enrollment(node: &str, view: &dyn View) -> Enrollment {
    let record = view.get(&node_key(node));
    record.and_then(|record| serde_json::from_slice(record.text("spec.enrollment")?).ok()).unwrap_or_default()
}

/// Revokes all keys of a node, including one that is not recorded yet. Keeps its labels and taints for a successor.
pub fn revoke_node(node: &str, view: &dyn View) -> Op {
    let mut record = node_record(node, &[], None, view);
    let of_node = view.get(&Key::new("nodes", "", node)).map(|node| Enrollment::of_node(&node.tree()));
    let mut former = of_node.or_else(|| inheritance(node, view)).unwrap_or_else(|| enrollment(node, view));
    former.labels.remove(DEVICE_LABEL);
    // This also bounds its size.
    if Enrollment::default().extend(&former).is_ok() {
        record["spec"]["former"] = json!(former);
    }
    put(node_key(node), &record, Expect::Any)
}

/// Returns the labels and taints that a removed node had.
pub fn inheritance(node: &str, view: &dyn View) -> Option<Enrollment> {
    serde_json::from_slice(view.get(&node_key(node))?.text("spec.former")?).ok()
}

/// Revokes a key that a node's record does not have, and leaves its other keys alone.
pub(super) fn revoke_unknown(node: &str, key: &KeyId, view: &dyn View) -> Op {
    let record = view.get(&node_key(node));
    let expect = record.as_ref().map_or(Expect::Absent, |record| Expect::At(record.revision));
    let mut tree = record.map_or_else(|| node_record(node, &[], None, view), |record| record.tree());
    let revoked = [meta::list(&tree, "spec.revoked"), &[json!(key)]].concat();
    set_revoked(&mut tree, &revoked);
    put(node_key(node), &tree, expect)
}

/// Whether `dhow node remove` has revoked the node, and no machine has joined under its name since.
pub(crate) fn is_removed(node: &str, view: &dyn View) -> bool {
    view.get(&node_key(node)).is_some_and(|record| keys_in(&record).is_empty())
}

/// Returns the keys in a node's record, the latest last.
pub fn keys_in(record: &Object) -> Vec<Tree> {
    meta::list(&record.part("spec"), "keys").to_vec()
}

/// Makes a node's peers refuse all its keys while its Node exists. Agents read the annotation, not the record.
pub fn announce_revocation(node: &str, view: &dyn View) -> Option<Op> {
    let object = view.get(&Key::new("nodes", "", node))?;
    let mut tree = object.tree();
    meta::set_annotation(&mut tree, KEY_ANNOTATION, NO_KEY);
    Some(put(object.key.clone(), &tree, Expect::At(object.revision)))
}

/// Revokes the administrator certificates of a witness.
pub fn revoke_administrator(key: &KeyId) -> Op {
    put(Key::new(REVOKED_KEYS, "", key.as_str()), &json!({"metadata": {"name": key}}), Expect::Any)
}

/// Revokes all certificates of users and administrators with this key, also those signed later.
pub fn revoke_key(key: &KeyId, user: &str) -> Op {
    let record = json!({"metadata": {"name": key}, "spec": {"user": user}});
    put(Key::new(REVOKED_KEYS, "", key.as_str()), &record, Expect::Any)
}

/// Revokes all certificates that a user has got so far. They are not recorded, so their dates decide.
///
/// The revocation reaches some minutes ahead, to cover a renewal in progress and a control node whose clock is ahead.
/// Certificates signed in those minutes need an [introduction](Credential::introduction), which renewals do not get.
pub fn revoke_user(name: &str, now: Time) -> Op {
    let key = user_record(name);
    let spec = json!({"user": name, "untilMs": (now + SKEW_MAX_MS).as_ms()});
    put(key.clone(), &json!({"metadata": {"name": &*key.name}, "spec": spec}), Expect::Any)
}

fn user_record(name: &str) -> Key {
    Key::new(REVOKED_KEYS, "", [USER_PREFIX, name].concat())
}

fn node_key(name: &str) -> Key {
    Key::new(NODE_KEYS, "", name)
}

/// Returns a node's next record. The keys that it loses are revoked.
fn node_record(name: &str, keys: &[Tree], enrollment: Option<&Enrollment>, view: &dyn View) -> Tree {
    let mut record = json!({"metadata": {"name": name}, "spec": {"keys": keys}});
    if let Some(enrollment) = enrollment {
        record["spec"]["enrollment"] = json!(enrollment);
    }
    let former = view.get(&node_key(name)).map(|record| record.part("spec")).unwrap_or_default();
    let mut revoked = [meta::list(&former, "revoked"), meta::list(&former, "keys")].concat();
    revoked.retain(|key| !keys.contains(key));
    set_revoked(&mut record, &revoked);
    record
}

fn set_revoked(record: &mut Tree, keys: &[Tree]) {
    if !keys.is_empty() {
        meta::set(record, "spec.revoked", &keys[keys.len().saturating_sub(REVOKED_KEYS_MAX)..]);
    }
}

fn put(key: Key, tree: &Tree, expect: Expect) -> Op {
    Op::Put { key, value: tree.to_string().into(), expect, expires: None }
}

#[cfg(test)]
mod tests;
