//! The write path: turns a request body and the current state into a [`Plan`]. Nothing is written here.
//!
//! A write has two phases. The first builds a [`Draft`]: the desired object, with defaults and the fields that
//! admission sets. The second validates it and builds the plan. Policies and webhooks run in between and may change the
//! draft.
//!
//! A plan records the revisions that it was based on, so the store rejects it if they have changed. The caller then
//! plans again (patches, unconditional updates) or reports the conflict to its client.

mod admission;
mod apply;
mod by_node;
pub mod claims;
mod consult;
mod create;
mod delete;
mod draft;
mod eviction;
pub(crate) mod managers;
mod rehearsal;
mod rules;
mod scale;
mod update;

pub use crate::view::{Name, View};
pub use admission::network::ports::RESOURCES as PORT_RESOURCES;
pub use admission::network::ranges::ServiceRanges;
pub(crate) use admission::network::ranges::{DEFAULT_SERVICE_CIDR, SERVICE_CIDRS};
pub use admission::pods::pod::bind;
pub use admission::pods::pod_security::audit as audit_pod_security;
pub use apply::{Apply, apply, apply_scale};
pub use create::{create, create_like, draft as draft_create};
pub use delete::{delete, remove};
pub use draft::{Draft, Old};
pub use eviction::evict;
pub use rehearsal::{Rehearsal, rehearse};
pub use scale::{SCALE_SCHEMA, patch_scale, scale_of, update_scale};
pub use update::{Part, Patch, draft as draft_update, draft_patch, patch, update, update_part};

use crate::access::user::User;
use crate::webhook::Consultation;
use bytes::Bytes;
use dhow_api::Tree;
use dhow_api::decode::{self, Whole};
use dhow_api::index::{Index, index};
use dhow_api::kinds::{Conversions, Kind};
use dhow_api::meta;
use dhow_api::status::{ApiError, Details};
use dhow_state::{Expect, Key, OBJECT_BYTES_MAX, Object, Op, Rejected, Txn};
use dhow_types::Time;
use managers::track;
use std::sync::Arc;

/// What every write is decided with.
pub struct Context<'a> {
    /// The present state.
    pub view: &'a dyn View,
    /// The present time.
    pub now: Time,
    /// Seeds names, UIDs, addresses.
    pub seed: u64,
    /// Where service addresses come from.
    pub services: ServiceRanges,
    /// Plan everything, write nothing.
    pub dry_run: bool,
    /// Whom the fields belong to that are written.
    pub by: By<'a>,
    /// Who asks for the write; nobody if the cluster does so itself.
    pub user: Option<&'a User>,
    /// What webhooks have said; nothing if there are none, or if none may have a say.
    pub webhooks: Option<&'a Consultation>,
    /// The results of conversion webhooks. A plan that has left conversions open is incomplete.
    pub conversions: &'a Conversions,
}

/// Whom the fields belong to that a write changes: `metadata.managedFields`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum By<'a> {
    /// The cluster's own parts. Account of them is kept only in objects that others write too, and not of statuses: there
    /// are thousands of those writes, and whoever applies to such an object begins the account.
    Cluster,
    /// The client that names itself so.
    Client(&'a str),
    /// The object says it already.
    Settled,
}

impl<'a> Context<'a> {
    /// The same context for the writes of another one.
    pub fn by(&self, by: By<'a>) -> Context<'a> {
        Context { by, ..*self }
    }

    /// The same context for a write that is no webhook's business: the cluster needs it to be one.
    pub fn unasked(&self) -> Context<'a> {
        Context { webhooks: None, ..*self }
    }

    /// The same context for a write that a user asks for.
    pub fn of(&self, user: &'a User) -> Context<'a> {
        Context { user: Some(user), ..*self }
    }
}

/// What to do.
#[derive(Clone, Debug)]
pub struct Plan {
    /// What to write; `None` if nothing has to change.
    pub txn: Option<Txn>,
    /// The index of what its first operation stores, so that the store need not read the text for it.
    pub index: Option<Index>,
    /// What to answer once that is written.
    pub reply: Reply,
    /// The HTTP status of that answer.
    pub code: u16,
    /// Sentences for `Warning` headers.
    pub warnings: Vec<String>,
    /// The write may wait for some seconds to share another one's way to the disk.
    pub lazy: bool,
}

/// What to answer.
#[derive(Clone, Debug)]
pub enum Reply {
    /// The object as it has been stored by the plan's first operation.
    Stored,
    /// The `Scale` of that object.
    StoredScale,
    /// An object that is stored already.
    Object(Arc<Object>),
    /// The `Scale` of an object that is a tree.
    ScaleOf(Tree),
    /// A tree: a `Status`, a dry run's result, the last form of a removed object.
    Tree(Tree),
}

impl Plan {
    fn write(first: impl Into<First>, reply: Reply, code: u16) -> Plan {
        let First { op, index } = first.into();
        Plan { txn: Some(Txn::one(op)), index, ..Plan::answer(reply, code) }
    }

    /// The same plan with what else has to happen in the same transaction.
    fn with(mut self, ops: Vec<Op>) -> Plan {
        if let Some(txn) = &mut self.txn {
            txn.ops.extend(ops);
        }
        self
    }

    fn answer(reply: Reply, code: u16) -> Plan {
        Plan { txn: None, index: None, reply, code, warnings: Vec::new(), lazy: false }
    }

    /// The same plan for a dry run: nothing is written, and what would be stored is the answer.
    fn dry(self, would_be: Tree) -> Result<Plan, ApiError> {
        self.check_readable()?;
        let reply = match self.reply {
            Reply::Stored => Reply::Tree(would_be),
            Reply::StoredScale => Reply::ScaleOf(would_be),
            other => other,
        };
        Ok(Plan { txn: None, reply, ..self })
    }

    /// Makes the check that the store makes before a real write.
    fn check_readable(&self) -> Result<(), ApiError> {
        self.txn.as_ref().and_then(Txn::unreadable).map_or(Ok(()), |why| Err(ApiError::bad_request(why.to_string())))
    }

    /// The same plan, or for a dry run its [`dry`](Plan::dry) form.
    fn unless_dry(self, ctx: &Context<'_>) -> Result<Plan, ApiError> {
        let text = self.txn.as_ref().and_then(|txn| txn.ops.first()?.value()).filter(|_| ctx.dry_run);
        let Some(text) = text else { return Ok(self) };
        self.check_readable()?;
        let would_be = serde_json::from_slice(text).map_err(|error| ApiError::internal(error.to_string()))?;
        self.dry(would_be)
    }
}

/// What the store's refusal means to the client.
pub fn rejection(kind: &Kind, rejected: &Rejected) -> ApiError {
    let resource = kind.stored().resource();
    match rejected {
        _ if *rejected.key().resource == *claims::CLAIMS => {
            let why = format!("{} was just allocated to another object; please try again", rejected.key().name);
            ApiError::conflict(&resource, "", &why)
        }
        Rejected::Conflict { key, .. } => ApiError::modified(&resource, &key.name),
        Rejected::Exists { key } => ApiError::already_exists(&resource, &key.name),
        Rejected::Missing { key } => ApiError::not_found(&resource, &key.name),
        Rejected::Malformed { .. } => ApiError::internal(rejected.to_string()),
    }
}

/// The key of an object.
pub fn key_of(kind: &Kind, name: Name<'_>) -> Key {
    Key::new(kind.stored().resource(), name.namespace, name.name)
}

/// The stored object, or 404.
fn existing(ctx: &Context<'_>, kind: &Kind, name: Name<'_>) -> Result<Arc<Object>, ApiError> {
    ctx.view.get(&key_of(kind, name)).ok_or_else(|| ApiError::not_found(&kind.stored().resource(), name.name))
}

/// A stored object in normal form. What older releases stored may not be: it must not count as a change, nor lead to one.
fn tree_of(kind: &Kind, object: &Object) -> Tree {
    let mut tree = object.tree();
    match kind.stored() {
        custom if custom.is_custom() => custom.from_stored(&mut tree),
        stored => decode::normalize(&mut tree, stored.schema(), Whole::Yes),
    }
    tree
}

/// Converts an object from its stored form to that of the request.
fn shown(served: &Kind, stored: &Tree) -> Tree {
    let mut tree = stored.clone();
    if !served.is_stored() {
        served.from_stored(&mut tree);
    }
    tree
}

/// Puts an object into normal form, and into that in which its kind is stored.
fn settle_form(tree: &mut Tree, served: &Kind) {
    decode::normalize(tree, served.schema(), Whole::Yes);
    if !served.is_stored() {
        served.to_stored(tree);
        decode::normalize(tree, served.stored().schema(), Whole::Yes);
    }
}

/// Refuses a write that means another life of the object.
pub fn check_uid(ctx: &Context<'_>, kind: &Kind, name: Name<'_>, uid: &str) -> Result<(), ApiError> {
    let found = existing(ctx, kind, name)?;
    if found.index.uid == uid {
        return Ok(());
    }
    Err(ApiError::uid_mismatch(&kind.qualified(), name.name, uid, &found.index.uid))
}

/// Most objects are smaller: their text is written without making room again and again.
const TYPICAL_BYTES: usize = 2 << 10;

/// The bytes that the store takes. It puts the revision in, in the place of one that is there.
fn encode(tree: &Tree) -> Result<Bytes, ApiError> {
    let mut bytes = Vec::with_capacity(TYPICAL_BYTES);
    serde_json::to_writer(&mut bytes, tree).map_err(|error| ApiError::internal(error.to_string()))?;
    fitting(bytes.into())
}

fn fitting(text: Bytes) -> Result<Bytes, ApiError> {
    if text.len() > OBJECT_BYTES_MAX { Err(ApiError::too_large(OBJECT_BYTES_MAX)) } else { Ok(text) }
}

/// The first operation of a plan.
struct First {
    op: Op,
    /// The index of the value, if it is known.
    index: Option<Index>,
}

impl From<Op> for First {
    fn from(op: Op) -> First {
        First { op, index: None }
    }
}

fn put(ctx: &Context<'_>, kind: &Kind, key: Key, tree: &Tree, expect: Expect) -> Result<First, ApiError> {
    let expires = kind.kept_ms().map(|kept_ms| ctx.now + kept_ms);
    let op = Op::Put { key, value: encode_stored(kind, tree)?, expect, expires };
    Ok(First { op, index: Some(index(kind, tree)) })
}

/// The text that is stored of an object that the write path has worked with.
fn encode_stored(kind: &Kind, tree: &Tree) -> Result<Bytes, ApiError> {
    if !kind.is_custom() {
        return encode(tree);
    }
    let mut stored = tree.clone();
    kind.to_stored(&mut stored);
    encode(&stored)
}

/// Like [`put`], for an object that differs from `from` only in `parts` and whose index is known. It edits the stored
/// text, because parsing and serializing are most of the cost of a write.
fn put_parts(
    key: Key,
    expect: Expect,
    from: &Object,
    parts: &[(&str, &Tree)],
    index: Index,
) -> Result<First, ApiError> {
    let text = from.with(parts).ok_or_else(|| ApiError::internal("the stored object lacks the field to update"))?;
    Ok(First { op: Op::Put { key, value: fitting(text)?, expect, expires: None }, index: Some(index) })
}

/// The details of a `Status` about an object.
fn details(kind: &Kind, tree: &Tree) -> Details {
    Details { uid: meta::uid(tree).to_owned(), ..Details::of(&kind.resource(), meta::name(tree)) }
}

/// Makes `apiVersion` and `kind` the endpoint's, at the front; refuses another kind's object.
fn settle_type(tree: &mut Tree, kind: &Kind) -> Result<(), ApiError> {
    let api_version = kind.api_version();
    let name = kind.kind();
    let given = (meta::api_version(tree), meta::kind(tree));
    if !given.1.is_empty() && given.1 != name {
        return Err(ApiError::bad_request(format!(
            "{} in version {} cannot be handled as a {name}: no kind {} is registered for this endpoint",
            given.1,
            dhow_api::field::quote(given.0),
            dhow_api::field::quote(given.1)
        )));
    }
    if !given.0.is_empty() && given.0 != api_version {
        return Err(ApiError::bad_request(format!(
            "the API version in the data ({}) does not match the expected API version ({api_version})",
            given.0
        )));
    }
    if given.0.is_empty() || given.1.is_empty() {
        let mut whole = serde_json::Map::new();
        whole.insert("apiVersion".to_owned(), api_version.into());
        whole.insert("kind".to_owned(), name.into());
        for (key, value) in std::mem::take(meta::map_of(tree)) {
            whole.entry(key).or_insert(value);
        }
        *tree = Tree::Object(whole);
    }
    Ok(())
}

/// Takes the namespace of the path for the object's own, unless they contradict each other. Many charts give one to objects
/// that have none, such as ClusterRoles; it does not count.
fn settle_namespace(tree: &mut Tree, kind: &Kind, namespace: &str) -> Result<(), ApiError> {
    if !kind.namespaced() {
        meta::remove(tree, "metadata.namespace");
        return Ok(());
    }
    match meta::namespace(tree) {
        "" => meta::set_namespace(tree, namespace),
        same if same == namespace => {}
        other => {
            return Err(ApiError::bad_request(format!(
                "the namespace of the provided object does not match the namespace sent on the request: {other} is \
                 not {namespace}"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
