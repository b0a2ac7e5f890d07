//! Admits agents that join with a token.

use crate::access::{auth, spent_tokens};
use crate::clock::now;
use crate::membership::member::{self, Member};
use crate::membership::{Membership, waiting};
use crate::pki::{self, certs};
use crate::protocol::body::{RequestBody, read_body};
use crate::protocol::response::{self, ApiResponse, Style};
use crate::store::Store;
use dhow_api::enrollment::Enrollment;
use dhow_api::status::{ApiError, Details, Reason};
use dhow_api::{Tree, meta};
use dhow_gate::User;
use dhow_gate::keys::{self, Credential};
use dhow_gate::write::View;
use dhow_health::restore::UNCONFIRMED;
use dhow_pki::token::{NODE_LABELS, NODE_NAME, NODE_TAINTS, PROOF_KEY, SINGLE_USE, USAGE_PENDING};
use dhow_pki::{KeyId, PkiError, San};
use dhow_state::{Expect, Key, Object, Op, Txn};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

/// Names that a node may not have, since its certificate would then speak for another.
const RESERVED_NAMES: [&str; 3] = [pki::QUIC_SERVER_NAME, "localhost", "kubernetes"];

/// Authenticates the tokens that are valid only at the join. Reports a refusal at most once a minute, because anyone
/// can cause one.
pub(crate) fn joiner(token: &str, view: &dyn View) -> Option<User> {
    static REPORTED_MINUTE: AtomicI64 = AtomicI64::new(0);
    let user = auth::pending_user(token, view, now()).or_else(|| spent_tokens::user(token, view, now()));
    let minute = now().as_ms() / 60_000;
    if user.is_none() && REPORTED_MINUTE.swap(minute, Ordering::Relaxed) != minute {
        let id = token.split_once('.').map(|(id, _)| id).filter(|id| id.len() == 6);
        tracing::warn!(token = id, "refused an agent's join, because its token is unknown, expired or used");
    }
    user
}

/// Gives a node that has a join token its certificate. From then on, the name belongs to that certificate's key.
pub(crate) async fn join(membership: &Membership, user: &User, body: RequestBody) -> Result<ApiResponse, ApiError> {
    let body = read_body(body).await?;
    let request: Tree = serde_json::from_slice(&body)
        .map_err(|error| ApiError::bad_request(format!("the body is not JSON: {error}")))?;
    let name = meta::text(&request, "name");
    let csr = meta::text(&request, "csr");
    check_name(name)?;
    membership.store.barrier().await?;
    membership.store.check_clock()?;
    let secret = auth::token_id(user).and_then(|id| membership.store.view().get(&auth::token_key(id)));
    if secret
        .is_some_and(|it| !spent_tokens::is_holder(user) && auth::secret_value(&it.tree(), USAGE_PENDING).is_some())
    {
        return waiting::join(membership, user, &request).await;
    }
    let names = server_names(membership, name, &[]);
    let sign = |description| {
        membership.certs.sign_node((name, description), &names, csr).map_err(|error| invalid_request(&error))
    };
    let mut certificate = sign(None)?;
    let key = KeyId::of_certificate_pem(&certificate).map_err(|error| invalid_request(&error))?;
    match enroll(&membership.store, user, name, &key).await {
        // The first response was lost. Signing has verified that the caller has the private key.
        Err(error)
            if error.code == 401 && spent_tokens::is_repeat(user, name, &key, &membership.store.view(), now()) => {}
        enrolled => enrolled?,
    }
    let description = Credential::of_node(name, key.clone()).description(&membership.store.view());
    if description.is_some() {
        certificate = sign(description)?;
    }
    tracing::info!(node = name, %key, "signed a node's certificate");
    certs::record(&membership.store, &certificate, name).await;
    Ok(response::tree(200, &json!({"certificate": certificate, "ca": membership.certs.ca_pem()}), Style::PLAIN))
}

pub(super) fn check_name(name: &str) -> Result<(), ApiError> {
    let faults = dhow_api::validate::dns1123_subdomain(name);
    if !faults.is_empty() || RESERVED_NAMES.contains(&name) || name.starts_with("kubernetes.") {
        let why = faults.first().map_or("the name is reserved", String::as_str);
        return Err(ApiError::bad_request(format!("invalid node name `{name}`: {why}")));
    }
    Ok(())
}

/// Refuses the name of an existing Node, whose Pods' Secrets would be open to the newcomer.
pub(super) fn check_free(store: &Store, name: &str) -> Result<(), ApiError> {
    let Some(node) = store.view().get(&Key::new("nodes", "", name)) else { return Ok(()) };
    let remedy = match is_unconfirmed(&node.tree()) {
        true => format!(
            "if its machine was lost before the restore, use a new token from `dhow token create --name {name}`"
        ),
        false => format!(
            "if its machine was reinstalled, remove the old node first with `dhow node remove {name}` or `kubectl \
             delete node {name}`"
        ),
    };
    let message = format!("a node `{name}` exists: choose another name or, {remedy}");
    Err(ApiError::new(409, Reason::AlreadyExists, message).with_details(Details::of("nodes", name)))
}

fn is_unconfirmed(node: &Tree) -> bool {
    meta::condition(node, "Ready").is_some_and(|ready| ready["reason"] == UNCONFIRMED)
}

/// Returns the labels and taints in a token's Secret.
pub(super) fn enrollment_of(secret: &Tree) -> Result<Enrollment, ApiError> {
    let [labels, taints] = [NODE_LABELS, NODE_TAINTS].map(|key| auth::secret_value(secret, key).unwrap_or_default());
    Enrollment::parse(&labels, &taints)
        .map_err(|error| ApiError::bad_request(format!("the token has an {error}; create another one")))
}

/// GET `/cacerts?proof=ID&nonce=TEXT`: vouches for the CA to the holder of a preset token.
pub(crate) fn prove_ca(membership: &Membership, id: &str, nonce: &str) -> Result<ApiResponse, ApiError> {
    let secret = membership.store.view().get(&auth::token_key(id));
    let Some(key) = secret.and_then(|secret| auth::secret_value(&secret.tree(), PROOF_KEY)) else {
        let message = "the cluster does not know this preset token: give it to the control nodes with \
                       --agent-token-file or --control-token-file";
        return Err(ApiError::new(404, Reason::NotFound, message.to_owned()));
    };
    let proof = dhow_pki::token::prove(&key, &membership.certs.ca_pem(), nonce);
    Ok(response::text(200, proof.map_err(|error| ApiError::internal(error.to_string()))?))
}

/// Gives the name to the key, and spends a single-use token.
async fn enroll(store: &Store, user: &User, name: &str, key: &KeyId) -> Result<(), ApiError> {
    let (spend_token, enrollment) = check_token(store, user, name, key)?;
    if let Some(node) = replaced_node(store, user, name) {
        let ops = spend_token.into_iter().chain(take_over(store, &node, key, &enrollment)?).collect();
        let changed = || ApiError::unavailable(format!("the node `{name}` or the token has just changed: try again"));
        let written = store.write_raw(Txn { ops }).await;
        return written.map(drop).map_err(|error| if error.code == 409 { changed() } else { error });
    }
    check_free(store, name)?;
    let ops = spend_token.into_iter().chain([keys::enroll(name, key, &enrollment, &store.view())]).collect();
    // Only the token has a precondition: another node has just used it.
    let used = |error: ApiError| if error.code == 409 { ApiError::unauthorized() } else { error };
    store.write_raw(Txn { ops }).await.map(drop).map_err(used)
}

/// Returns the Node of this name if the user's token may replace its machine.
fn replaced_node(store: &Store, user: &User, name: &str) -> Option<Arc<Object>> {
    let node = store.view().get(&Key::new("nodes", "", name))?;
    let token = store.view().get(&auth::token_key(auth::token_id(user)?))?;
    let (cluster, _) = member::Cluster::of(&store.replica.state())?;
    may_replace(&token.tree(), &node.tree(), cluster.generation).then_some(node)
}

/// Allows it for a node that has not reported since the restore, and a token that was created for it since. One from the
/// backup does not count, because it may have been used or removed later.
fn may_replace(token: &Tree, node: &Tree, restored_ms: u64) -> bool {
    let created_ms = meta::creation_timestamp(token).map_or(0, |time| time.as_ms().unsigned_abs());
    is_unconfirmed(node)
        && auth::secret_value(token, NODE_NAME).is_some_and(|name| name == meta::name(node))
        && created_ms / 1000 >= restored_ms / 1000
}

/// Returns the writes that give a Node to another key. It keeps its labels and taints, and gets those of the token.
fn take_over(store: &Store, node: &Object, key: &KeyId, of_token: &Enrollment) -> Result<[Op; 2], ApiError> {
    let mut enrollment = Enrollment::of_node(&node.tree());
    enrollment.extend(of_token).map_err(|error| ApiError::bad_request(format!("the node would have an {error}")))?;
    Ok([keys::hand_over(node, key, &enrollment), keys::enroll(&node.key.name, key, &enrollment, &store.view())])
}

/// Refuses a token that is for another name. Returns the writes that spend a single-use token, and its labels and taints.
fn check_token(store: &Store, user: &User, name: &str, node_key: &KeyId) -> Result<(Vec<Op>, Enrollment), ApiError> {
    let Some(id) = auth::token_id(user) else { return Ok((Vec::new(), Enrollment::default())) };
    let key = auth::token_key(id);
    let secret =
        store.view().get(&key).filter(|_| !spent_tokens::is_holder(user)).ok_or_else(ApiError::unauthorized)?;
    let tree = secret.tree();
    if let Some(bound) = auth::secret_value(&tree, NODE_NAME).filter(|bound| bound != name) {
        return Err(ApiError::bad_request(format!(
            "the token was created for the node `{bound}`, not for `{name}`: start the agent with `--name {bound}`"
        )));
    }
    let delete = Op::Delete { key, expect: Expect::At(secret.revision), last: None };
    let enrollment = enrollment_of(&tree)?;
    let spend =
        auth::secret_value(&tree, SINGLE_USE).map(|_| vec![delete, spent_tokens::record(&tree, name, node_key, now())]);
    Ok((spend.unwrap_or_default(), enrollment))
}

pub(crate) fn invalid_request(error: &PkiError) -> ApiError {
    ApiError::bad_request(format!("invalid certificate signing request: {}", dhow_types::Chain(error)))
}

/// The names that a node's certificate is valid for as a server. `had` are those of the certificate that is renewed.
///
/// Agents of earlier releases dial a node by its name, so that name is included unless clients use it for another server.
pub(crate) fn server_names(membership: &Membership, node: &str, had: &[String]) -> Vec<San> {
    let mut members = member::all(&membership.store.replica.state());
    members.push(membership.member.clone());
    if may_serve_as(node, &members, had) { vec![San::Dns(node.to_owned())] } else { Vec::new() }
}

fn may_serve_as(node: &str, members: &[Member], had: &[String]) -> bool {
    let parent = node.split_once('.').map(|(_, parent)| parent);
    let covers = |name: &String| {
        let name = name.trim().to_ascii_lowercase();
        name == node || name.strip_prefix("*.").is_some_and(|domain| Some(domain) == parent)
    };
    let is_service = [".svc", ".svc.cluster.local"].iter().any(|suffix| node.ends_with(suffix));
    // An agent on a control node's machine has that hostname by default. If it had the name before, it stays reachable.
    let is_host = members.iter().any(|member| member.host.as_deref() == Some(node));
    let is_api = members.iter().any(|member| member.names.iter().any(covers));
    !is_service && !is_api && (!is_host || had.iter().any(|name| name == node))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_token_for_its_name_replaces_a_node_that_is_silent_since_a_restore() {
        // The names are `n1` and `n2` in Base64.
        for (reason, name, created, expected) in [
            (UNCONFIRMED, Some("bjE="), "1970-01-01T00:00:10Z", true),
            (UNCONFIRMED, Some("bjE="), "1970-01-01T00:00:09Z", false),
            (UNCONFIRMED, Some("bjI="), "1970-01-01T00:00:10Z", false),
            (UNCONFIRMED, None, "1970-01-01T00:00:10Z", false),
            ("NodeStatusUnknown", Some("bjE="), "1970-01-01T00:00:10Z", false),
        ] {
            let token = json!({"metadata": {"creationTimestamp": created}, "data": {NODE_NAME: name}});
            let node =
                json!({"metadata": {"name": "n1"}, "status": {"conditions": [{"type": "Ready", "reason": reason}]}});
            assert_eq!(may_replace(&token, &node, 10_500), expected, "{reason} {name:?} {created}");
        }
    }

    #[test]
    fn a_node_is_no_server_for_the_names_of_other_servers() {
        let names = ["API.example.test", "*.cp.example.test", "192.0.2.7"].map(str::to_owned).to_vec();
        let member = Member::new(2, "m2", "192.0.2.2:6443".parse().unwrap());
        let members = [Member { names, host: Some("alpha".to_owned()), ..member }];
        for (node, at_join, at_renewal) in [
            ("n1", true, true),
            ("n1.example.test", true, true),
            ("api.example.test", false, false),
            ("a.cp.example.test", false, false),
            ("hook.default.svc", false, false),
            ("alpha", false, true),
        ] {
            let found = (may_serve_as(node, &members, &[]), may_serve_as(node, &members, &[node.to_owned()]));
            assert_eq!(found, (at_join, at_renewal), "{node}");
        }
    }
}
