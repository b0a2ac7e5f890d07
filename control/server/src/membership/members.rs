//! The members API: list, promote, remove, and create join tokens. Joining itself is in `admit`.
//!
//! The leader handles all of it, because only the leader knows the others' progress and can serialize changes. Other
//! members forward the request with their own certificate.

use crate::access::auth;
use crate::clock::now;
use crate::membership::Membership;
use crate::membership::admit::{self, BOUND_WITNESS, JoinRequest};
use crate::membership::member::{self, Member};
use crate::membership::status::{about_self, list};
use crate::pki::certs;
use crate::protocol::body::{RequestBody, read_body};
use crate::protocol::response::{self, ApiResponse, Style};
use crate::store::LEADER_WAIT;
use bytes::Bytes;
use dhow_api::kinds::SECRET;
use dhow_api::status::{ApiError, Details, Reason};
use dhow_api::{Tree, meta};
use dhow_client::{Client, ClientError};
use dhow_gate::user::CONTROL_BOOTSTRAPPERS;
use dhow_gate::write::claims;
use dhow_gate::{User, authorize, keys};
use dhow_pki::token::{JoinToken, MEMBER_NAME};
use dhow_state::{Expect, Key, Op, Txn};
use dhow_store::{MemberChange, Status};
use http::Method;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};

/// How long the leader may take for a request that is passed on to it.
const FORWARD: Duration = Duration::from_secs(30);

/// How long the list waits for a leader before it tells what is known without one.
const LIST_WAIT: Duration = Duration::from_secs(1);

/// A learner counts as caught up when it lacks no more entries than come in while it is promoted.
pub(crate) const LAG_MAX: u64 = 256;

/// A join token is good for a day: long enough to set up machines, short enough to be forgotten.
const TOKEN_VALID_MS: u64 = 24 * 3600 * 1000;

const ROOT: &str = "/dhow/v1/members";

/// Answers what is below `/dhow/v1/members`, and `/dhow/v1/status`.
pub(crate) async fn handle(
    membership: &Arc<Membership>,
    user: &User,
    method: &Method,
    path: &str,
    body: RequestBody,
) -> Result<ApiResponse, ApiError> {
    let body = read_body(body).await?;
    if method == Method::GET && path == "/dhow/v1/members/self" {
        return Ok(response::tree(200, &about_self(membership).await, Style::PLAIN));
    }
    if method == Method::GET && path == "/dhow/v1/members/records" {
        let ca = membership.certs.ca().record.without_key();
        let mut addresses = membership.links.linked();
        addresses.push((membership.member.id, membership.member.address));
        let members = membership.known_members();
        let removed = membership.links.removed();
        let records = json!({"members": members, "removed": removed, "ca": ca, "addresses": addresses});
        return Ok(response::tree(200, &records, Style::PLAIN));
    }
    if membership.member.witness && method != Method::GET {
        // It may not ask for it in its own name.
        return Err(membership.witness_error());
    }
    let is_join = method == Method::POST && path == authorize::MEMBER_JOIN_PATH;
    let (body, is_direct) =
        if is_join { admit::attest(membership, user, &body)? } else { (body, user.member().is_none()) };
    if leads(membership, method).await {
        return handle_as_leader(membership, method, path, &body).await;
    }
    // Whoever passed it on took this member for the leader: it looks again, or the two would ask each other for ever.
    if !is_direct {
        return Err(ApiError::unavailable("the leader of the control nodes is changing: try again"));
    }
    match forward(membership, method, path, &body).await {
        // Without a leader the list is all the more wanted: of what this member knows by itself.
        Err(error) if error.code == 503 && method == Method::GET => {
            let status = membership.store.replica.status().await.map_err(unavailable)?;
            Ok(response::tree(200, &list(membership, &status, path.ends_with("/status")).await, Style::PLAIN))
        }
        other => other,
    }
}

/// The leader's response to `/dhow/v1/status`, for this member's own use.
pub(crate) async fn leaders_status(membership: &Membership) -> Result<Tree, ApiError> {
    if leads(membership, &Method::GET).await {
        let status = membership.store.replica.status().await.map_err(unavailable)?;
        return Ok(list(membership, &status, true).await);
    }
    let client = client_of(membership, &leader(membership)?).map_err(unavailable)?;
    let asked = tokio::time::timeout(FORWARD, client.get(dhow_diagnosis::CONTROL_STATUS)).await;
    asked.map_err(|_| no_leader())?.map_err(|error| unavailable(dhow_types::Chain(&error)))
}

/// Waits briefly for an election to end, and returns whether this member is the leader.
async fn leads(membership: &Membership, method: &Method) -> bool {
    let patience = if method == Method::GET { LIST_WAIT } else { LEADER_WAIT };
    membership.store.wait_for_leader(patience).await;
    if membership.store.is_leader() && membership.store.replica.barrier().await.is_err() {
        // It was deposed and has not heard of it yet, or nobody hears it: whoever leads now tells for all.
        membership.store.wait_for_leader(patience).await;
    }
    membership.store.is_leader()
}

async fn handle_as_leader(
    membership: &Arc<Membership>,
    method: &Method,
    path: &str,
    body: &Bytes,
) -> Result<ApiResponse, ApiError> {
    let rest = path.strip_prefix(ROOT).map(|rest| rest.trim_matches('/'));
    match (method, rest) {
        (&Method::GET, None | Some("")) => {
            let status = membership.store.replica.status().await.map_err(unavailable)?;
            Ok(response::tree(200, &list(membership, &status, rest.is_none()).await, Style::PLAIN))
        }
        (&Method::POST, Some("")) => add(membership, body).await,
        (&Method::POST, Some("join")) => admit::join(membership, body).await,
        (&Method::POST, Some(rest)) if rest.ends_with("/promote") => {
            promote(membership, rest.trim_end_matches("/promote")).await
        }
        (&Method::DELETE, Some(name)) if !name.is_empty() && !name.contains('/') => remove(membership, name).await,
        _ => Err(ApiError::method_not_allowed_here()),
    }
}

pub(crate) fn unavailable(error: impl std::fmt::Display) -> ApiError {
    ApiError::unavailable(error.to_string())
}

pub(crate) fn conflict(message: String) -> ApiError {
    ApiError::new(409, Reason::Conflict, message).with_details(Details::default())
}

/// The changes of members are carried out one after the other: two that see the same state could each be harmless, and
/// both together not.
pub(crate) async fn turn(membership: &Membership) -> tokio::sync::MutexGuard<'_, ()> {
    membership.change_lock.lock().await
}

/// A client of another member, with this member's certificate.
pub(crate) fn client_of(membership: &Membership, member: &Member) -> Result<Client, ClientError> {
    client_at(membership, member.url())
}

/// The same for the member at a URL.
pub(crate) fn client_at(membership: &Membership, server: String) -> Result<Client, ClientError> {
    Client::new(dhow_client::Config {
        server,
        others: Vec::new(),
        ca_pem: Some(membership.certs.ca_pem()),
        identity: Some(membership.certs.identity()),
        token: None,
        namespace: "default".to_owned(),
    })
}

async fn forward(membership: &Membership, method: &Method, path: &str, body: &Bytes) -> Result<ApiResponse, ApiError> {
    let member = leader(membership)?;
    let client = client_of(membership, &member).map_err(unavailable)?;
    let body = (!body.is_empty()).then(|| ("application/json", body.clone()));
    let asked = tokio::time::timeout(FORWARD, client.request(method.clone(), path, "application/json", body)).await;
    let answered = asked.map_err(|_| no_leader())?.map_err(|error| {
        ApiError::unavailable(format!(
            "forwarding the request to the leader `{}` failed: {}",
            member.name,
            dhow_types::Chain(&error)
        ))
    })?;
    let code = answered.status.as_u16();
    Ok(response::new(code, "application/json", response::full(answered.body)))
}

fn leader(membership: &Membership) -> Result<Member, ApiError> {
    let leader = membership.store.role.borrow().leader;
    membership.known_members().into_iter().find(|member| Some(member.id) == leader).ok_or_else(no_leader)
}

fn no_leader() -> ApiError {
    ApiError::unavailable(
        "the control nodes have no leader: check that more than half of them are running and can reach each other; if \
         they are lost, run `dhow recover` on a survivor",
    )
}

/// POST `{name}`: a token with which the machine of that name may join, once, also in the place of a member that is
/// lost.
async fn add(membership: &Membership, body: &Bytes) -> Result<ApiResponse, ApiError> {
    let request = read_json(body)?;
    let name = meta::text(&request, "name");
    let witness = request["witness"] == true;
    member::check_name(name).map_err(ApiError::bad_request)?;
    let former = admit::check_name(membership, &JoinRequest { name, address: None, witness }).await?;
    let what = if witness { TokenFor::Witness(name) } else { TokenFor::Member(Some(name)) };
    let token = create_token(membership, what).await?;
    let replaces = former.map(|former| former.id);
    let options = membership.ranges.options();
    let answer = json!({"name": name, "token": token.to_string(), "replaces": replaces, "options": options});
    Ok(response::tree(201, &answer, Style::PLAIN))
}

/// What a token lets join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenFor<'a> {
    /// Any number of agents.
    Agents,
    /// A control node; the one of this name alone, and once, if it has one.
    Member(Option<&'a str>),
    /// A witness of this name, once.
    Witness(&'a str),
}

/// Makes a join token and keeps it as Kubernetes keeps bootstrap tokens.
pub(crate) async fn create_token(membership: &Membership, what: TokenFor<'_>) -> Result<JoinToken, ApiError> {
    let token = dhow_pki::certificate_sha256_hex(&membership.certs.ca_pem()).and_then(|hash| JoinToken::random(&hash));
    let token = token.map_err(|error| ApiError::internal(error.to_string()))?;
    let mut data = json!({
        "token-id": token.id,
        "token-secret": token.secret,
        "expiration": (now() + TOKEN_VALID_MS).to_rfc3339(),
        "usage-bootstrap-authentication": "true",
        "usage-bootstrap-signing": "true",
    });
    if what != TokenFor::Agents {
        data[auth::EXTRA_GROUPS] = CONTROL_BOOTSTRAPPERS.into();
        data[admit::CONFIRMED_CONTROL] = "true".into();
    }
    if let TokenFor::Member(Some(name)) | TokenFor::Witness(name) = what {
        data[MEMBER_NAME] = name.into();
    }
    if let TokenFor::Witness(_) = what {
        data[BOUND_WITNESS] = "true".into();
    }
    let secret = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": auth::token_secret_name(&token.id), "namespace": "kube-system"},
        "type": auth::TOKEN_SECRET_TYPE,
        "stringData": data,
    });
    membership
        .admission
        .write(&SECRET, false, |ctx| dhow_gate::write::create(ctx, &SECRET, "kube-system", secret.clone()))
        .await?;
    Ok(token)
}

fn read_json(body: &Bytes) -> Result<Tree, ApiError> {
    serde_json::from_slice(body).map_err(|error| ApiError::bad_request(format!("the body is not JSON: {error}")))
}

/// Takes the records away of members that consensus does not know: a leader that takes one in may die in between.
pub(crate) async fn remove_orphans(membership: &Membership) -> Result<(), ApiError> {
    let _turn = turn(membership).await;
    let status = membership.store.replica.status().await.map_err(unavailable)?;
    let members = status.members;
    let known = |id: u64| {
        [&members.voters, &members.learners, &members.voters_outgoing, &members.learners_next]
            .iter()
            .any(|ids| ids.contains(&id))
    };
    let recorded = member::all(&membership.store.replica.state());
    let (kept, orphans): (Vec<&Member>, Vec<&Member>) = recorded.iter().partition(|member| known(member.id));
    for orphan in orphans {
        warn!(member = orphan.id, name = orphan.name, "removing the record of a control node that is not a member");
        forget(membership, orphan).await;
    }
    for member in kept {
        // A newcomer that was to have its place may have claimed them.
        admit::restore_claims(membership, member).await;
    }
    Ok(())
}

/// Takes a member's record away, with what it had claimed.
pub(crate) async fn forget(membership: &Membership, member: &Member) {
    write_forgetting(membership, member, forgetting(membership, member)).await;
}

/// Forgets a member whose successor has its name. Call it before the successor's administrator key is recorded.
pub(crate) async fn forget_replaced(membership: &Membership, member: &Member) {
    let mut ops = forgetting(membership, member);
    let admin_key = certs::admin_key_of(&membership.store.replica.state(), &member.name).filter(|_| member.witness);
    ops.extend(admin_key.as_ref().map(keys::revoke_administrator));
    write_forgetting(membership, member, ops).await;
}

async fn write_forgetting(membership: &Membership, member: &Member, ops: Vec<Op>) {
    if let Err(error) = membership.store.replica.write(Txn { ops }).await {
        warn!(member = member.id, %error, "removing the record of a control node failed");
    }
}

fn forgetting(membership: &Membership, member: &Member) -> Vec<Op> {
    let state = membership.store.replica.state();
    // Another one may have its name by now, and with it what is kept under that.
    let claimed = member.claims().map(|what| claims::claim_key(&what));
    let is_its = |key: &Key| state.get(key).is_some_and(|claim| admit::is_held_by(&claim.tree(), member));
    let has_heir = member::all(&state).iter().any(|other| other.name == member.name && other.id != member.id);
    let [own, admin] = certs::keys_of_member(member.id, &member.name);
    let options = Key::new("configmaps", "kube-system", format!("{}{}", member::OPTIONS_PREFIX, member.name));
    let records = [member.key(), own].into_iter().chain([admin, options].into_iter().filter(|_| !has_heir));
    let gone = claimed.into_iter().filter(is_its).chain(records.filter(|key| state.get(key).is_some()));
    // Any other control node has the CA's key, and could issue itself another administrator certificate.
    let admin_key = certs::admin_key_of(&state, &member.name).filter(|_| member.witness && !has_heir);
    let deletions = gone.map(|key| Op::Delete { key, expect: Expect::Present, last: None });
    deletions.chain(admin_key.as_ref().map(keys::revoke_administrator)).collect()
}

fn named(membership: &Membership, name: &str) -> Result<Member, ApiError> {
    let members = member::all(&membership.store.replica.state());
    member::find(&members, name).cloned().ok_or_else(|| {
        let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
        let message = format!("no control node is named `{name}`; the members are {}", names.join(", "));
        ApiError::new(404, Reason::NotFound, message).with_details(Details::default())
    })
}

/// POST `promote`: lets a learner vote that has caught up. It happens by itself; this is for who does not want to wait.
async fn promote(membership: &Membership, name: &str) -> Result<ApiResponse, ApiError> {
    let member = named(membership, name)?;
    let _turn = turn(membership).await;
    let status = membership.store.replica.status().await.map_err(unavailable)?;
    if status.members.voters.contains(&member.id) {
        return Err(conflict(format!("the control node `{}` is already a voter", member.name)));
    }
    let progress = status.progress.iter().find(|progress| progress.member == member.id);
    let lag = progress.map(|progress| status.last.index.saturating_sub(progress.matched));
    if lag.is_none_or(|lag| lag > LAG_MAX) {
        let behind = lag.map_or("has not responded yet".to_owned(), |lag| format!("is {lag} entries behind"));
        return Err(conflict(format!(
            "the control node `{}` {behind}: it can be promoted when it has caught up",
            member.name
        )));
    }
    membership.store.replica.change_members(vec![MemberChange::Promote(member.id)]).await.map_err(unavailable)?;
    info!(member = member.id, name = member.name, "promoted a control node to voter");
    admit::delete_used_tokens(membership, member.id).await;
    Ok(response::tree(200, &json!({"id": member.id, "name": member.name}), Style::PLAIN))
}

/// DELETE: lets a member go.
async fn remove(membership: &Membership, name: &str) -> Result<ApiResponse, ApiError> {
    let member = named(membership, name)?;
    let _turn = turn(membership).await;
    let status = membership.store.replica.status().await.map_err(unavailable)?;
    if member.id == membership.member.id && status.members.voters.len() > 1 {
        // Who is no member any more cannot take its own record away: another one leads first.
        check_removal(&member, membership.member.id, &status)?;
        membership.store.replica.transfer_leadership(None).await.map_err(unavailable)?;
        return forward(membership, &Method::DELETE, &format!("{ROOT}/{}", member.id), &Bytes::new()).await;
    }
    check_removal(&member, membership.member.id, &status)?;
    let is_in = |ids: &[u64]| ids.contains(&member.id);
    if is_in(&status.members.voters) || is_in(&status.members.learners) {
        membership.store.replica.change_members(vec![MemberChange::Remove(member.id)]).await.map_err(unavailable)?;
    }
    let is_revoked = member.witness && certs::admin_key_of(&membership.store.replica.state(), &member.name).is_some();
    let ops = forgetting(membership, &member);
    if !ops.is_empty() {
        // The member keeps its access until this succeeds, so a failure is the caller's to retry.
        membership.store.write_raw(Txn { ops }).await?;
    }
    admit::delete_used_tokens(membership, member.id).await;
    info!(member = member.id, name = member.name, "removed a control node");
    let answer = json!({"id": member.id, "name": member.name, "revokedKubeconfig": is_revoked});
    Ok(response::tree(200, &answer, Style::PLAIN))
}

/// Refuses what would leave the cluster without a majority that is there.
pub(crate) fn check_removal(member: &Member, leader: u64, status: &Status) -> Result<(), ApiError> {
    let voters: BTreeSet<u64> = status.members.voters.iter().copied().collect();
    if !voters.contains(&member.id) {
        return Ok(());
    }
    let rest: Vec<u64> = voters.into_iter().filter(|id| *id != member.id).collect();
    if rest.is_empty() {
        return Err(conflict(format!(
            "`{}` is the only voting control node: to delete the cluster, stop it and delete its data \
             directory",
            member.name
        )));
    }
    let is_there = |id: &&u64| **id == leader || status.progress.iter().any(|one| one.member == **id && one.active);
    let there = rest.iter().filter(is_there).count();
    if there * 2 <= rest.len() {
        return Err(conflict(format!(
            "without `{}`, only {there} of {} voting control nodes would be reachable, which is not a \
             quorum: bring the others back or remove them first",
            member.name,
            rest.len()
        )));
    }
    Ok(())
}
