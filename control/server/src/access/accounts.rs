//! Service account tokens: TokenRequest, TokenReview and OpenID Connect discovery.

use crate::access::{Access, auth, token_keys};
use crate::clock::{now, seed};
use crate::protocol::body::{RequestBody, read_typed};
use crate::protocol::request::{Call, header, style};
use crate::protocol::response::{self, ApiResponse};
use dhow_api::decode::Decoded;
use dhow_api::status::ApiError;
use dhow_api::{Tree, discovery, meta};
use dhow_gate::authorize::JWKS_PATH;
use dhow_gate::media::{self, Endpoint};
use dhow_gate::token::{self, ISSUER};
use dhow_gate::write::Name;
use dhow_gate::{Query, RequestInfo, ResourceRequest, User, Verb, options};
use dhow_pki::{PublicKey, TokenKey};
use dhow_types::Chain;
use http::Request;
use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use serde_json::json;
use std::net::SocketAddr;

/// How long verifiers may keep the keys: as upstream says.
const KEYS_KEPT: &str = "public, max-age=3600";

const TOKEN_REQUEST: &str = "io.k8s.api.authentication.v1.TokenRequest";
const TOKEN_REVIEW: &str = "io.k8s.api.authentication.v1.TokenReview";
const SELF_REVIEW: &str = "io.k8s.api.authentication.v1.SelfSubjectReview";

/// POST of a service account's `/token`.
pub(crate) async fn create_token(call: &Call<'_, Access>, body: RequestBody) -> Result<ApiResponse, ApiError> {
    let accepted = call.accepted(Endpoint::Plain)?;
    let options = options::write_options("CreateOptions", call.query)?;
    let Decoded { tree, warnings } =
        read_typed(call.user, call.content_type(), body, TOKEN_REQUEST, options.validation).await?;
    // An agent may have heard of its pod from a member that is ahead of this one.
    call.state.store.barrier().await?;
    let grant = token::plan(&call.state.store.view(), call.user, call.name(), tree, (now(), seed()?))?;
    let signed = token_keys::current(call.state)?.signing.sign(&grant.claims);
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
    token_keys::current(access)?
        .signing
        .sign(&grant.claims)
        .map_err(|error| ApiError::internal(Chain(&error).to_string()))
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
    let Decoded { mut tree, warnings } = read_typed(user, content_type, body, schema, options.validation).await?;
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
    access.issuers.refresh_keys(token, &access.store.health.duties).await;
    Ok(match auth::bearer(access, token, &audiences) {
        Ok(holder) => {
            json!({"authenticated": true, "user": holder.user.info(), "audiences": holder.audiences})
        }
        Err(fault) => json!({"user": {}, "error": fault.to_string()}),
    })
}

/// GET `/openid/v1/jwks`: the public keys that tokens are checked with.
pub(crate) fn jwks(access: &Access) -> Result<ApiResponse, ApiError> {
    let describe = |key: &TokenKey| {
        let PublicKey { id, x, y } = key.public();
        json!({"use": "sig", "kty": "EC", "kid": id, "crv": "P-256", "alg": "ES256", "x": x, "y": y})
    };
    let keys: Vec<Tree> = token_keys::current(access)?.verifying().map(describe).collect();
    Ok(document("application/jwk-set+json", &json!({"keys": keys})))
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
