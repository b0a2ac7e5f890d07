//! Revokes nodes and the certificates of users, and finds out which control nodes enforce that.

use crate::clock::now;
use crate::membership::member::Member;
use crate::membership::{Membership, status};
use crate::pki::certs;
use crate::protocol::body::{RequestBody, read_body};
use crate::protocol::response::{self, ApiResponse, Style};
use dhow_api::status::{ApiError, Details, Reason};
use dhow_gate::keys::{self, Holder, NODE_KEYS};
use dhow_gate::user::{CONTROL_USER_PREFIX, NODE_USER_PREFIX, SERVICE_ACCOUNT_PREFIX};
use dhow_gate::write::View;
use dhow_state::{Expect, Key, Op, Txn};
use futures_util::future::join_all;
use serde::Deserialize;
use serde_json::json;
use std::time::Duration;

/// The timeout for other control nodes' confirmations. A caller who revokes their own certificate has 5 s to get the
/// response.
const CONFIRM_MAX: Duration = Duration::from_secs(3);
/// The pause before a control node that lags is asked again.
const CONFIRM_REST: Duration = Duration::from_millis(50);
/// Maximum attempts to change a Node that others are writing. Any of their later writes has the same effect.
const ATTEMPTS_MAX: usize = 8;
/// Maximum length of a user's name, which becomes the name of a record.
const NAME_BYTES_MAX: usize = 1024;

/// DELETE `/dhow/v1/nodes/NAME`: revokes the node's keys and tells its peers, past admission and finalizers. The Node is
/// left to the client, which deletes it as usual.
pub(crate) async fn revoke_node(membership: &Membership, name: &str) -> Result<ApiResponse, ApiError> {
    let store = &membership.store;
    store.barrier().await?;
    let exists = |key: &Key| store.view().get(key).is_some();
    let certificate = certs::key_of_node(name);
    // A Node that an earlier release deleted has left only the record of its certificate.
    if ![&Key::new("nodes", "", name), &Key::new(NODE_KEYS, "", name), &certificate].into_iter().any(exists) {
        let message = format!("no node is named `{name}`");
        return Err(ApiError::new(404, Reason::NotFound, message).with_details(Details::of("nodes", name)));
    }
    for attempt in 1.. {
        let unlist = Op::Delete { key: certificate.clone(), expect: Expect::Present, last: None };
        let announce = keys::announce_revocation(name, &store.view());
        let revoke = keys::revoke_node(name, &store.view());
        let ops = [Some(revoke.clone()), announce, exists(&certificate).then_some(unlist)];
        match store.write_raw(Txn { ops: ops.into_iter().flatten().collect() }).await {
            // The node must not hold off its revocation by writing its Node without a pause.
            Err(error) if error.code == 409 && attempt < ATTEMPTS_MAX => {
                store.write_raw(Txn::one(revoke)).await?;
            }
            written => {
                written?;
                break;
            }
        }
    }
    tracing::info!(node = name, "revoked a node's keys");
    confirmed(membership, name).await
}

/// The body of a request to revoke certificates.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Target {
    /// The key of this PEM certificate.
    Certificate(String),
    /// All certificates with this common name.
    Name(String),
}

/// POST `/dhow/v1/certificates/revoke`.
///
/// This cannot lock out the last administrator: a control node replaces its kubeconfig when that is revoked.
pub(crate) async fn revoke_user(membership: &Membership, body: RequestBody) -> Result<ApiResponse, ApiError> {
    let target: Target = serde_json::from_slice(&read_body(body).await?).map_err(|error| {
        ApiError::bad_request(format!("the body must have either `certificate` or `name`: {error}"))
    })?;
    membership.store.barrier().await?;
    membership.store.check_clock()?;
    let other_command = || {
        ApiError::bad_request("nodes and control nodes are revoked with `dhow node remove` and `dhow member remove`")
    };
    let (op, name) = match target {
        Target::Certificate(pem) => {
            let credential = certs::credential_of(&pem).map_err(|error| ApiError::bad_request(error.to_string()))?;
            let is_leaf = dhow_pki::certificate_info_pem(&pem).is_ok_and(|info| info.usage.is_some());
            if !is_leaf || !dhow_pki::is_issued_by_pem(&pem, &membership.certs.ca_pem()) {
                return Err(ApiError::bad_request("this is no client certificate from a CA that this cluster trusts"));
            }
            let Holder::User { name, .. } = credential.holder else { return Err(other_command()) };
            (keys::revoke_key(&credential.key, &name), name)
        }
        Target::Name(name) if [NODE_USER_PREFIX, CONTROL_USER_PREFIX].iter().any(|it| name.starts_with(it)) => {
            return Err(other_command());
        }
        Target::Name(name) if name.starts_with(SERVICE_ACCOUNT_PREFIX) => {
            return Err(ApiError::bad_request("a service account has tokens, not certificates: delete it to end them"));
        }
        Target::Name(name) if (1..=NAME_BYTES_MAX).contains(&name.len()) => (keys::revoke_user(&name, now()), name),
        Target::Name(_) => return Err(ApiError::bad_request(format!("a name has 1 to {NAME_BYTES_MAX} bytes"))),
    };
    tracing::info!(user = name, record = &*op.key().name, "revoking certificates");
    membership.store.write_raw(Txn::one(op)).await?;
    confirmed(membership, &name).await
}

/// Responds with the control nodes that are not known to enforce all that this one has applied.
async fn confirmed(membership: &Membership, name: &str) -> Result<ApiResponse, ApiError> {
    let own = membership.store.replica.status().await;
    let applied = own.map_err(|error| ApiError::unavailable(error.to_string()))?.applied.index;
    let members: Vec<Member> = membership.others().into_iter().filter(|member| !member.witness).collect();
    let is_up_to_date = async |member: &Member| {
        loop {
            let report = status::ask(membership, member).await;
            if report["applied"].as_u64() >= Some(applied) {
                return report["revocation"] == true;
            }
            tokio::time::sleep(CONFIRM_REST).await;
        }
    };
    let replies = join_all(members.iter().map(|member| tokio::time::timeout(CONFIRM_MAX, is_up_to_date(member)))).await;
    let mut outdated = Vec::new();
    let mut silent = Vec::new();
    for (member, reply) in members.iter().zip(replies) {
        match reply {
            Ok(true) => {}
            Ok(false) => outdated.push(&member.name),
            Err(_) => silent.push(&member.name),
        }
    }
    Ok(response::tree(200, &json!({"name": name, "outdatedMembers": outdated, "silentMembers": silent}), Style::PLAIN))
}
