//! Keeps track of the machines that are not nodes yet, or not any more.
//!
//! | record | written | ends |
//! |---|---|---|
//! | [`APPROVALS`], by device name | by `dhow node approve`, for a device without a waiting request | with the one machine that it admits, or when it expires |
//! | [`REFUSED`], by request name | when a certificate from the cluster's CA is refused for its key | an hour after the last refusal |
//!
//! A machine that the store does not know has a certificate already, so its approval only records its key.

use super::keys::{self, Credential, Holder};
use crate::view::View;
use dhow_api::enrollment::Enrollment;
use dhow_api::enrollment::approval::{self, Approval, Devices};
use dhow_api::enrollment::refusal::{Refusal, RefusedMachine};
use dhow_api::status::{ApiError, Reason};
use dhow_api::{Tree, validate};
use dhow_pki::KeyId;
use dhow_state::{Expect, Key, Object, Op};
use dhow_types::Time;
use serde::de::DeserializeOwned;
use serde_json::json;

/// The resource of the approvals. No kind has it or that of the refusals, and no CRD can, because they have no group.
pub const APPROVALS: &str = "deviceapprovals";
const REFUSED: &str = "refusedmachines";
const FORMAT: u64 = 1;

/// Maximum unused approvals. Each request of a waiting device compares their names. Further ones are refused.
const APPROVALS_MAX: usize = 10_000;
/// The time in which a shipped device is expected to be switched on.
const APPROVAL_MS: u64 = 30 * 86_400_000;
/// Maximum refused machines in the status. Further ones are recorded when these have been dealt with.
const REFUSED_MAX: usize = 1_000;
const REFUSED_MS: u64 = 3_600_000;
/// The pause between two writes for a machine that keeps trying, which it does every few seconds.
const REFRESH_MS: u64 = 300_000;

/// Returns the unused approvals and the refused machines.
pub fn list(view: &dyn View, now: Time) -> Devices {
    let approvals = view.list(APPROVALS);
    let approvals = approvals.iter().filter_map(|record| read(record, now)).collect();
    Devices { approvals, refused: refused(view, now) }
}

/// Returns the machines that were refused lately and still would be, each with today's reason.
pub fn refused(view: &dyn View, now: Time) -> Vec<RefusedMachine> {
    let current = |machine: RefusedMachine| {
        let reason = keys::refusal_of(&machine.node, &key_of(&machine)?, machine.reason, view)?;
        Some(RefusedMachine { reason, ..machine })
    };
    view.list(REFUSED).iter().filter_map(|record| read(record, now)).filter_map(current).collect()
}

/// Returns the writes that record an approval, in place of an earlier one for the same device in any spelling.
pub fn approve(approval: &mut Approval, view: &dyn View, now: Time) -> Result<Vec<Op>, ApiError> {
    if let Some(why) = validate::dns1123_subdomain(&approval.device).first() {
        return Err(ApiError::bad_request(format!("invalid device name `{}`: {why}", approval.device)));
    }
    let labels = Enrollment::default().extend(&approval.assignment.enrollment);
    labels.map_err(|error| ApiError::bad_request(format!("the approval has an {error}")))?;
    let key = Key::new(APPROVALS, "", approval.device.as_str());
    let records = view.list(APPROVALS);
    let is_same = |name: &str| approval::selects(name, &approval.device) || approval::selects(&approval.device, name);
    let earlier: Vec<_> = records.iter().filter(|record| is_same(&record.key.name)).collect();
    if earlier.is_empty() && records.len() >= APPROVALS_MAX {
        let message = format!("{APPROVALS_MAX} approvals are unused: end some with `dhow node approve --withdraw`");
        return Err(ApiError::new(403, Reason::Forbidden, message));
    }
    let expires = now + APPROVAL_MS;
    approval.expires = expires.to_rfc3339();
    let mut ops: Vec<Op> = earlier.into_iter().filter(|it| it.key != key).map(|it| delete(it)).collect();
    ops.push(put(key, &json!(approval), expires, Expect::Any));
    Ok(ops)
}

/// Returns the write that withdraws an unused approval, or else revokes the key of an unknown machine.
pub fn withdraw(name: &str, view: &dyn View, now: Time) -> Option<Op> {
    if let Some(record) = view.get(&Key::new(APPROVALS, "", name)) {
        return Some(delete(&record));
    }
    let machine: RefusedMachine = read(&*view.get(&Key::new(REFUSED, "", name))?, now)?;
    let key = key_of(&machine)?;
    let is_unknown = keys::refusal_of(&machine.node, &key, machine.reason, view) == Some(Refusal::Unknown);
    is_unknown.then(|| keys::revoke_unknown(&machine.node, &key, view))
}

/// Returns the approval for any machine with this device name, and the write that uses it up.
pub fn approval_for(device: &str, view: &dyn View, now: Time) -> Option<(Approval, Op)> {
    let selecting = || view.list(APPROVALS).into_iter().find(|record| approval::selects(&record.key.name, device));
    let record = view.get(&Key::new(APPROVALS, "", device)).or_else(selecting)?;
    let approval = read::<Approval>(&record, now).filter(|approval| approval.key.is_none())?;
    Some((approval, delete(&record)))
}

/// Returns the writes that admit an unknown machine, if it is approved under the name in its certificate.
pub fn readmission(credential: &Credential, view: &dyn View, now: Time) -> Option<Vec<Op>> {
    let machine = refusal(credential, view, now).filter(|machine| machine.reason == Refusal::Unknown)?;
    let node = view.get(&Key::new("nodes", "", machine.node.as_str()));
    let of_key = || {
        let record = view.get(&Key::new(APPROVALS, "", machine.request()))?;
        let approval = read::<Approval>(&record, now).filter(|it| it.key.as_ref() == Some(&machine.key))?;
        Some((approval, delete(&record)))
    };
    // Only a person who has seen both machines can choose between them.
    let of_name = || approval_for(&machine.device, view, now).filter(|_| node.is_none());
    let (approval, spend) = of_key().or_else(of_name).filter(|(it, _)| it.assignment.name == machine.node)?;
    let mut enrollment = credential.enrollment.clone().unwrap_or_default();
    enrollment.extend(&approval.assignment.enrollment).ok()?;
    let mut ops = vec![spend, keys::enroll(&machine.node, &credential.key, &enrollment, view)];
    ops.extend(node.map(|node| keys::hand_over(&node, &credential.key, &enrollment)));
    ops.extend(view.get(&Key::new(REFUSED, "", machine.request())).map(|record| delete(&record)));
    Some(ops)
}

/// Returns the write that reports a refused node certificate, if one is due. The caller has verified its CA.
pub fn report(credential: &Credential, view: &dyn View, now: Time) -> Option<Op> {
    let mut machine = refusal(credential, view, now)?;
    let key = Key::new(REFUSED, "", machine.request());
    let record = view.get(&key);
    if record.is_none() && view.list(REFUSED).len() >= REFUSED_MAX {
        return None;
    }
    let earlier = record.as_ref().and_then(|record| read::<RefusedMachine>(record, now));
    if let Some(earlier) = earlier.filter(|earlier| earlier.reason == machine.reason) {
        if Time::parse(&earlier.last_seen).is_ok_and(|seen| now.ms_since(seen) < REFRESH_MS) {
            return None;
        }
        machine.since = earlier.since;
    }
    let expect = record.map_or(Expect::Absent, |record| Expect::At(record.revision));
    Some(put(key, &json!(machine), now + REFUSED_MS, expect))
}

fn refusal(credential: &Credential, view: &dyn View, now: Time) -> Option<RefusedMachine> {
    let Holder::Node(node) = &credential.holder else { return None };
    let device = credential.enrollment.as_ref().and_then(Enrollment::device).unwrap_or(node);
    Some(RefusedMachine {
        node: node.clone(),
        device: device.to_owned(),
        key: credential.key.to_string(),
        reason: credential.refusal_as(node, view)?,
        since: now.to_rfc3339(),
        last_seen: now.to_rfc3339(),
    })
}

fn key_of(machine: &RefusedMachine) -> Option<KeyId> {
    serde_json::from_value(json!(machine.key)).ok()
}

/// The store deletes an expired record only at its next sweep, and a restore brings back old ones.
fn read<T: DeserializeOwned>(record: &Object, now: Time) -> Option<T> {
    let tree = record.tree();
    let is_valid = tree["format"] == FORMAT && now < dhow_api::meta::time(&tree, "expires")?;
    T::deserialize(&tree["spec"]).ok().filter(|_| is_valid)
}

fn put(key: Key, spec: &Tree, expires: Time, expect: Expect) -> Op {
    let metadata = json!({"name": &*key.name});
    let record = json!({"metadata": metadata, "format": FORMAT, "expires": expires.to_rfc3339(), "spec": spec});
    Op::Put { key, value: record.to_string().into(), expect, expires: Some(expires) }
}

fn delete(record: &Object) -> Op {
    Op::Delete { key: record.key.clone(), expect: Expect::At(record.revision), last: None }
}

#[cfg(test)]
mod tests;
