//! Service account tokens: the signing key, TokenRequest, TokenReview and OpenID Connect discovery.
//!
//! The key is stored in the replicated state, so every member and every backup has it. It is sealed with the CA's key,
//! because a witness holds the tail of the log and must not be able to impersonate anyone.

use crate::access::{Access, auth};
use crate::clock::{now, seed};
use crate::protocol::body::{RequestBody, read_typed};
use crate::protocol::request::{Call, header, style};
use crate::protocol::response::{self, ApiResponse};
use crate::store::CLUSTERS;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dhow_api::decode::Decoded;
use dhow_api::status::ApiError;
use dhow_api::{Tree, discovery, meta};
use dhow_gate::authorize::JWKS_PATH;
use dhow_gate::media::{self, Endpoint};
use dhow_gate::token::{self, ISSUER};
use dhow_gate::write::Name;
use dhow_gate::{Query, RequestInfo, ResourceRequest, User, Verb, options};
use dhow_pki::{Ca, PkiError, PublicKey, TokenKey};
use dhow_state::{Expect, Key, Object, Op, Txn};
use dhow_types::{Chain, Revision};
use http::Request;
use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use serde_json::json;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use tracing::{info, warn};

/// What the key is sealed for.
const PURPOSE: &str = "service account tokens";

/// How long verifiers may keep the keys: as upstream says.
const KEYS_KEPT: &str = "public, max-age=3600";

const TOKEN_REQUEST: &str = "io.k8s.api.authentication.v1.TokenRequest";
const TOKEN_REVIEW: &str = "io.k8s.api.authentication.v1.TokenReview";
const SELF_REVIEW: &str = "io.k8s.api.authentication.v1.SelfSubjectReview";

/// The key as it was last read, and the revision of its record.
#[derive(Default)]
pub(crate) struct CachedTokenKey(Mutex<Option<(Revision, Arc<TokenKey>)>>);

fn record() -> Key {
    Key::new(CLUSTERS, "", "service-accounts")
}

fn open(ca: &Ca, record: &Object) -> Result<TokenKey, PkiError> {
    let sealed = STANDARD.decode(meta::text(&record.tree(), "spec.sealedKey")).map_err(|_| PkiError::Sealed)?;
    let pem = String::from_utf8(ca.open(PURPOSE, &sealed)?).map_err(|_| PkiError::Sealed)?;
    TokenKey::from_pem(&pem)
}

/// The cluster's key. A cluster has one from its first moment; a member that has just joined may not know it yet.
pub(crate) fn key(access: &Access) -> Result<Arc<TokenKey>, ApiError> {
    let record = access.store.replica.state().get(&record()).cloned();
    let record = record
        .ok_or_else(|| ApiError::unavailable("the token signing key is not available on this control node yet"))?;
    let mut known = access.token_key.0.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some((revision, key)) = &*known
        && *revision == record.revision
    {
        return Ok(key.clone());
    }
    let key = open(&access.certs.ca, &record).map(Arc::new);
    let key = key.map_err(|error| ApiError::internal(format!("opening the token signing key: {}", Chain(&error))))?;
    *known = Some((record.revision, key.clone()));
    Ok(key)
}

/// Makes the cluster's key if there is none, or none that the CA of this cluster can open.
pub(crate) async fn ensure_key(access: &Access) -> Result<(), ApiError> {
    let found = access.store.replica.state().get(&record()).cloned();
    let expect = match found.as_ref().map(|found| (found.revision, open(&access.certs.ca, found))) {
        None => Expect::Absent,
        Some((_, Ok(_))) => return Ok(()),
        Some((revision, Err(error))) => {
            warn!(error = %Chain(&error), "the token signing key was sealed by another CA; existing tokens are invalid");
            Expect::At(revision)
        }
    };
    let failed = |error: PkiError| ApiError::internal(format!("generating the token signing key: {}", Chain(&error)));
    let pem = dhow_pki::new_key().map_err(failed)?;
    let sealed = access.certs.ca.seal(PURPOSE, pem.as_bytes()).map_err(failed)?;
    let value = json!({"metadata": {"name": "service-accounts"}, "spec": {"sealedKey": STANDARD.encode(sealed)}});
    let put = Op::Put { key: record(), value: value.to_string().into(), expect, expires: None };
    access.store.write_raw(Txn::one(put)).await?;
    info!("generated the signing key for service account tokens");
    Ok(())
}

/// POST of a service account's `/token`.
pub(crate) async fn create_token(call: &Call<'_, Access>, body: RequestBody) -> Result<ApiResponse, ApiError> {
    let accepted = call.accepted(Endpoint::Plain)?;
    let options = options::write_options("CreateOptions", call.query)?;
    let Decoded { tree, warnings } = read_typed(call.content_type(), body, TOKEN_REQUEST, options.validation).await?;
    // An agent may have heard of its pod from a member that is ahead of this one.
    call.state.store.barrier().await?;
    let grant = token::plan(&call.state.store.view(), call.user, call.name(), tree, (now(), seed()?))?;
    let signed = key(call.state)?.sign(&grant.claims);
    let signed = signed.map_err(|error| ApiError::internal(Chain(&error).to_string()))?;
    let mut answer = response::tree(201, &grant.answer(&signed), call.style(accepted));
    response::warn(&mut answer, &warnings);
    Ok(answer)
}

/// The token for a Secret of type `kubernetes.io/service-account-token`. It is good for as long as the Secret exists.
pub(crate) fn token_for_secret(access: &Access, secret: &Tree) -> Result<String, ApiError> {
    let name = meta::annotation(secret, "kubernetes.io/service-account.name").unwrap_or_default();
    let account = Name { namespace: meta::namespace(secret), name };
    let bound = json!({"apiVersion": "v1", "kind": "Secret", "name": meta::name(secret), "uid": meta::uid(secret)});
    let request = json!({"spec": {"expirationSeconds": 1_u64 << 32, "boundObjectRef": bound}});
    let controller = User::system("kube-controller-manager");
    let grant = token::plan(&access.store.view(), &controller, account, request, (now(), seed()?))?;
    key(access)?.sign(&grant.claims).map_err(|error| ApiError::internal(Chain(&error).to_string()))
}

/// Answers a request of the group `authentication.k8s.io`: who the caller is, or whom a token speaks for.
pub(crate) async fn review(
    access: &Access,
    user: &User,
    info: &RequestInfo,
    target: &ResourceRequest,
    query: &Query<'_>,
    request: Request<RequestBody>,
) -> Result<ApiResponse, ApiError> {
    let is_token = match (target.version.as_str(), target.resource.as_str()) {
        (discovery::AUTHENTICATION_VERSION, "tokenreviews") => true,
        (discovery::AUTHENTICATION_VERSION, "selfsubjectreviews") => false,
        _ => return Err(ApiError::no_such_path()),
    };
    if !target.namespace.is_empty() || !target.subresource.is_empty() {
        return Err(ApiError::no_such_path());
    }
    if info.verb != Verb::Create || !target.name.is_empty() {
        return Err(ApiError::method_not_allowed_here());
    }
    let (head, body) = request.into_parts();
    let accepted = media::negotiate(header(&head.headers, ACCEPT), Endpoint::Plain)?;
    let options = options::write_options("CreateOptions", query)?;
    let schema = if is_token { TOKEN_REVIEW } else { SELF_REVIEW };
    let content_type = header(&head.headers, CONTENT_TYPE);
    let Decoded { mut tree, warnings } = read_typed(content_type, body, schema, options.validation).await?;
    let status = if is_token { token_status(access, &tree).await? } else { json!({"userInfo": user.info()}) };
    if !is_token {
        meta::set_creation_timestamp(&mut tree, now());
    }
    meta::set(&mut tree, "status", status);
    let mut answer = response::tree(201, &tree, style(query, &head.headers, accepted));
    response::warn(&mut answer, &warnings);
    Ok(answer)
}

async fn token_status(access: &Access, review: &Tree) -> Result<Tree, ApiError> {
    let token = meta::text(review, "spec.token");
    if token.is_empty() {
        return Err(ApiError::bad_request("token is required for TokenReview in authentication"));
    }
    let asked = meta::list(review, "spec.audiences").iter().filter_map(Tree::as_str).map(str::to_owned);
    let mut audiences: Vec<String> = asked.collect();
    if audiences.is_empty() {
        audiences.push(ISSUER.to_owned());
    }
    access.store.barrier().await?;
    access.issuers.refresh_keys(token).await;
    Ok(match auth::bearer(access, token, &audiences) {
        Ok(holder) => {
            json!({"authenticated": true, "user": holder.user.info(), "audiences": holder.audiences})
        }
        Err(fault) => json!({"user": {}, "error": fault.to_string()}),
    })
}

/// GET `/openid/v1/jwks`: the public keys that tokens are checked with.
pub(crate) fn jwks(access: &Access) -> Result<ApiResponse, ApiError> {
    let key = key(access)?;
    let PublicKey { id, x, y } = key.public();
    let key = json!({"use": "sig", "kty": "EC", "kid": id, "crv": "P-256", "alg": "ES256", "x": x, "y": y});
    Ok(document("application/jwk-set+json", &json!({"keys": [key]})))
}

/// GET `/.well-known/openid-configuration`: who issues tokens, and where the keys are.
pub(crate) fn issuer(address: SocketAddr) -> ApiResponse {
    // Whoever asks the issuer by its name gets to the keys as well; on a loopback, pods get nowhere else.
    let keys_at = if address.ip().is_loopback() { ISSUER.to_owned() } else { format!("https://{address}") };
    let configuration = json!({
        "issuer": ISSUER,
        "jwks_uri": format!("{keys_at}{JWKS_PATH}"),
        "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": ["ES256"],
    });
    document("application/json", &configuration)
}

fn document(content_type: &'static str, tree: &Tree) -> ApiResponse {
    let mut answer = response::new(200, content_type, response::full(tree.to_string()));
    answer.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static(KEYS_KEPT));
    answer
}
