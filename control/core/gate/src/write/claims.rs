//! Claims: separate records that reserve a unique value, such as an address or a port, for one object.
//!
//! A claim is written and removed in the transaction of the object that holds it, and requires that no such claim
//! exists. Two members that plan concurrently therefore cannot get the same address: the state rejects the second
//! transaction, and it is planned again.

use super::Context;
use bytes::Bytes;
use dhow_api::meta;
use dhow_state::{Expect, Key, Object, Op};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The resource under which claims are kept. No kind has it, so that no client sees or writes it.
pub const CLAIMS: &str = "claims.dhow.dev";

/// Claims `what` for the object with the UID `holder`; refused by the state if it is taken.
pub fn claim(what: &str, holder: &str) -> Op {
    let record = json!({"metadata": {"name": what}, "holder": holder});
    Op::Put { key: claim_key(what), value: Bytes::from(record.to_string()), expect: Expect::Absent, expires: None }
}

/// The record that orders the writes which add claims to ports and hosts.
pub(super) const TURN: &str = "ports-and-hosts";

/// An operation that fails if another write has added such a claim since this call. Call it before reading the claims.
pub(super) fn take_turn(ctx: &Context<'_>) -> Op {
    let last = ctx.view.get(&claim_key(TURN)).map(|record| record.revision);
    let record = json!({"metadata": {"name": TURN}, "after": last.unwrap_or_default().0});
    let expect = last.map_or(Expect::Absent, Expect::At);
    Op::Put { key: claim_key(TURN), value: Bytes::from(record.to_string()), expect, expires: None }
}

/// The key of a claim.
pub fn claim_key(what: &str) -> Key {
    Key::new(CLAIMS, "", what)
}

/// What a write of an object does to its claims: takes what the new form needs, gives back what only the old one had. `uid`
/// is the object's.
pub(super) fn changes(ctx: &Context<'_>, had: BTreeSet<String>, needs: BTreeSet<String>, uid: &str) -> Vec<Op> {
    let held = |what: &String| ctx.view.get(&claim_key(what)).filter(|record| holder(record) == uid);
    let given_back = had.into_iter().filter(|what| !needs.contains(what)).filter_map(|what| {
        let expect = Expect::At(held(&what)?.revision);
        Some(Op::Delete { key: claim_key(&what), expect, last: None })
    });
    let mut ops: Vec<Op> = given_back.collect();
    ops.extend(needs.iter().filter(|what| held(what).is_none()).map(|what| claim(what, uid)));
    ops
}

/// Whether another object than that with the UID `uid` has claimed `what`.
pub(super) fn is_taken(ctx: &Context<'_>, what: &str, uid: &str) -> bool {
    ctx.view.get(&claim_key(what)).is_some_and(|record| holder(&record) != uid)
}

fn holder(record: &Arc<Object>) -> String {
    meta::text(&record.tree(), "holder").to_owned()
}
