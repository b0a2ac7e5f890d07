//! Serves non-resource URLs: discovery, health, version, OpenAPI, the CA, joining, and the registry.

use crate::access::auth::ClientCertificate;
use crate::access::{accounts, token_keys};
use crate::aggregation::{self, Aggregation};
use crate::api::{feed, replication, statuses, volumes, workloads, write};
use crate::backup;
use crate::images::{self, compiled};
use crate::membership::{agents, devices, encryption, members, renewal, revocation, rotation};
use crate::metrics::{namespaced, problems, prometheus};
use crate::pki::certs;
use crate::protocol::body::RequestBody;
use crate::protocol::request::{header, style};
use crate::protocol::response::{self, ApiResponse, Style};
use crate::router::App;
use crate::startable;
use crate::store::Store;
use crate::streams::log_search;
use bytes::Bytes;
use dhow_api::kinds::Kinds;
use dhow_api::status::ApiError;
use dhow_api::{Tree, discovery, openapi};
use dhow_gate::authorize::{
    FAULT_PATH, ISSUER_PATH, JWKS_PATH, LOGS_PATH, RENEW_PATH, STARTABLE_PATH, TRAFFIC_PATH, USAGE_PATH,
};
use dhow_gate::media::{self, Accepted, Encoding, Endpoint, Shape};
use dhow_gate::{Query, User};
use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE, ETAG, HeaderValue, IF_NONE_MATCH};
use http::{HeaderMap, Method, Request};
use serde_json::json;
use std::sync::Arc;

/// Where the control node runs, in Go's words.
const PLATFORM: &str = if cfg!(target_arch = "aarch64") { "linux/arm64" } else { "linux/amd64" };

/// The Kubernetes release whose API is served.
const MINOR: &str = "37";

/// Answers a request for a path that is no object.
pub(crate) async fn handle(
    app: &Arc<App>,
    (user, certificate): (&User, Option<&ClientCertificate>),
    path: &str,
    query: &Query<'_>,
    request: Request<RequestBody>,
) -> Result<ApiResponse, ApiError> {
    if images::is_registry_path(path) {
        return images::handle(&app.images, user, request).await;
    }
    if path == RENEW_PATH && request.method() == Method::POST {
        return renewal::renew(&app.membership, user, certificate, request.into_body()).await;
    }
    if path == LOGS_PATH && request.method() == Method::GET {
        return log_search::search(&app.streams, user, query, request.headers()).await;
    }
    if [FAULT_PATH, TRAFFIC_PATH, USAGE_PATH].contains(&path) && request.method() == Method::GET {
        return namespaced::handle(&app.metrics, user, path, query, request.headers()).await;
    }
    if path == STARTABLE_PATH && request.method() == Method::GET {
        return startable::report(&app.examinations, &app.images, user, query.non_empty("namespace")).await;
    }
    if let Some(step) = path.strip_prefix("/dhow/v1/rotation/") {
        return rotate(app, certificate, request.method(), step).await;
    }
    if let Some(rest) = path.strip_prefix("/dhow/v1/") {
        return own(app, user, rest, request).await;
    }
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return Err(ApiError::method_not_allowed_here());
    }
    let headers = request.headers();
    match path.trim_end_matches('/') {
        "" => root(query, headers),
        "/version" => show(&version(), query, headers),
        "/cacerts" => match query.non_empty("proof").zip(query.non_empty("nonce")) {
            Some((id, nonce)) => agents::prove_ca(&app.membership, id, nonce),
            None => Ok(response::new(200, "application/x-pem-file", response::full(app.membership.certs.ca_pem()))),
        },
        "/healthz" | "/livez" | "/readyz" => health(&app.store, path.trim_matches('/'), query).await,
        "/metrics" => prometheus::page(&app.membership, &app.access, &app.metrics, &app.spans).await,
        problems::PATH => problems::page(&app.membership, &app.metrics).await,
        "/metrics/slis" => health_metrics(&app.store).await,
        JWKS_PATH => accounts::jwks(&app.access),
        ISSUER_PATH => Ok(accounts::issuer(app.membership.member.address)),
        "/openapi/v2" => Ok(schema_v2(&app.store.kinds(), headers)),
        "/openapi/v3" => {
            show(&aggregation::openapi_index(&app.aggregation, openapi::v3_index(&app.store.kinds())), query, headers)
        }
        other => {
            if let Some(document) = other.strip_prefix("/openapi/v3/") {
                if let Some(text) = aggregation::openapi(&app.aggregation, document) {
                    let style = Style { gzip: response::accepts_gzip(headers), ..Style::PLAIN };
                    return Ok(response::json_bytes(200, text, style));
                }
                return schema(&app.store.kinds(), document, query, headers);
            }
            if let Some((probe, check)) = probe_of(other) {
                return match check {
                    "ping" | "log" => Ok(response::text(200, "ok")),
                    "store" | "etcd" => store_check(&app.store, probe).await,
                    _ => Err(ApiError::no_such_path()),
                };
            }
            find(&app.store.kinds(), &app.aggregation, other, query, headers)
        }
    }
}

/// What is Dhow's own: joining, certificates, members, backups, compiled code, buckets, statuses of many pods.
async fn own(app: &Arc<App>, user: &User, rest: &str, request: Request<RequestBody>) -> Result<ApiResponse, ApiError> {
    if let Some(digest) = rest.strip_prefix("compiled/") {
        return compiled::handle(&app.images, user, digest, request).await;
    }
    if rest == "restore" {
        return backup::upload(app.volumes(), request).await;
    }
    let (head, body) = request.into_parts();
    if let (&Method::POST, Some(namespace)) = (&head.method, rest.strip_prefix("buckets/")) {
        return write::change_keys(&app.admission, user, namespace, body).await;
    }
    if let (&Method::DELETE, Some(name)) = (&head.method, rest.strip_prefix("nodes/")) {
        return revocation::revoke_node(&app.membership, name).await;
    }
    let is_for_unused = head.uri.query() == Some("unused=true");
    match (&head.method, rest) {
        (&Method::POST, "join") => agents::join(&app.membership, user, body).await,
        (&Method::GET, "devices") => devices::list(&app.store).await,
        (&Method::POST, "devices") => devices::approve(&app.store, body).await,
        (&Method::DELETE, _) if let Some(name) = rest.strip_prefix("devices/") => {
            devices::withdraw(&app.store, name).await
        }
        (&Method::GET, _) if let Some(name) = rest.strip_prefix("nodes/") => {
            devices::inheritance(&app.store, name).await
        }
        (&Method::POST, "volumes") => volumes::mark_created(&app.admission, user, body).await,
        (&Method::POST, "volumes/replication") => replication::call(&app.store, &app.admission, user, body).await,
        (&Method::POST, "volumes/set-aside") => replication::order(&app.volumes().streams, body).await,
        (&Method::POST, "statuses") => statuses::write(&app.admission, user, body).await,
        (&Method::GET, "certificates") => {
            app.store.barrier().await?;
            certs::list(&app.store, &app.certs)
        }
        (&Method::POST, "certificates/revoke") => revocation::revoke_user(&app.membership, body).await,
        (&Method::GET, "backup") => {
            backup::download(&app.backups, &app.images, &app.volumes(), head.uri.query().unwrap_or("")).await
        }
        (&Method::POST, "backup") => backup::confirm(&app.backups, &app.membership, body).await,
        (&Method::GET, "encryption") => encryption::status(&app.membership).await,
        (&Method::POST, "encryption") => encryption::rotate(&app.membership).await,
        (&Method::POST, "feed") => feed::open(&app.feeds, user, body).await,
        (&Method::POST, "workloads") => workloads::verify(&app.store, body).await,
        (&Method::GET, "images") if head.uri.query() == Some("orphaned=true") => Ok(images::orphaned(&app.images)),
        (&Method::GET, "images") => images::list(&app.images, None).await,
        (&Method::GET, _) if rest.starts_with("images/") => {
            images::list(&app.images, rest.strip_prefix("images/")).await
        }
        (&Method::DELETE, _) if is_for_unused && (rest == "images" || rest.starts_with("images/")) => {
            images::remove_unused(&app.images, user, rest.strip_prefix("images/")).await
        }
        (&Method::GET, "status") => members::handle(&app.membership, user, &head.method, head.uri.path(), body).await,
        _ if rest == "members" || rest.starts_with("members/") => {
            members::handle(&app.membership, user, &head.method, head.uri.path(), body).await
        }
        (
            _,
            "join" | "renew" | "statuses" | "certificates" | "backup" | "encryption" | "images" | "status" | "logs",
        ) => Err(ApiError::method_not_allowed_here()),
        _ => Err(ApiError::no_such_path()),
    }
}

/// Begins or finishes the rotation of a key.
async fn rotate(
    app: &App,
    certificate: Option<&ClientCertificate>,
    method: &Method,
    step: &str,
) -> Result<ApiResponse, ApiError> {
    if method != Method::POST {
        return Err(ApiError::method_not_allowed_here());
    }
    match step {
        "ca/begin" => rotation::begin(&app.membership).await?,
        "ca/finish" => rotation::finish(&app.membership, certificate).await?,
        "token-key/begin" => token_keys::begin_rotation(&app.access).await?,
        "token-key/finish" => token_keys::finish_rotation(&app.access).await?,
        _ => return Err(ApiError::no_such_path()),
    }
    Ok(response::tree(200, &json!({"kind": "Status", "apiVersion": "v1", "status": "Success"}), Style::PLAIN))
}

fn probe_of(path: &str) -> Option<(&str, &str)> {
    let (probe, check) = path.strip_prefix('/')?.split_once('/')?;
    matches!(probe, "healthz" | "livez" | "readyz").then_some((probe, check))
}

fn show(tree: &Tree, query: &Query<'_>, headers: &HeaderMap) -> Result<ApiResponse, ApiError> {
    let accepted = accepted(headers, Endpoint::Plain)?;
    Ok(response::tree(200, tree, style(query, headers, accepted)))
}

/// What a client wants to read. Documents that have no protobuf form are JSON for those who would take that too.
fn accepted(headers: &HeaderMap, endpoint: Endpoint) -> Result<Accepted, ApiError> {
    let accepted = media::negotiate(header(headers, ACCEPT), endpoint)?;
    match accepted.encoding {
        Encoding::Protobuf => Err(ApiError::not_acceptable(media::MEDIA_TYPES)),
        Encoding::Json | Encoding::Yaml => Ok(accepted),
    }
}

fn version() -> Tree {
    json!({
        "major": "1",
        "minor": MINOR,
        "emulationMajor": "1",
        "emulationMinor": MINOR,
        "minCompatibilityMajor": "1",
        "minCompatibilityMinor": "35",
        "gitVersion": dhow_metrics::process::git_version(),
        "gitCommit": dhow_metrics::process::commit().unwrap_or_default(),
        "gitTreeState": "clean",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "none",
        "compiler": "rustc",
        "platform": PLATFORM,
    })
}

fn root(query: &Query<'_>, headers: &HeaderMap) -> Result<ApiResponse, ApiError> {
    let paths = [
        ISSUER_PATH,
        "/api",
        "/api/v1",
        "/apis",
        "/healthz",
        "/livez",
        "/metrics",
        problems::PATH,
        "/metrics/slis",
        "/openapi/v2",
        "/openapi/v3",
        JWKS_PATH,
        "/readyz",
        "/v2/",
        "/version",
    ];
    show(&json!({"paths": paths}), query, headers)
}

/// Discovery: all groups in one document for those who ask for that, else the classic documents.
fn find(
    kinds: &Kinds,
    aggregation: &Aggregation,
    path: &str,
    query: &Query<'_>,
    headers: &HeaderMap,
) -> Result<ApiResponse, ApiError> {
    if matches!(path, "/api" | "/apis") {
        let accepted = accepted(headers, Endpoint::Discovery)?;
        let style = style(query, headers, accepted);
        let Shape::Discovery(version) = accepted.shape else {
            let tree = if path == "/api" { discovery::api_versions() } else { discovery::api_group_list(kinds) };
            let tree = aggregation::complete(aggregation, path, Some(tree)).unwrap_or_default();
            return Ok(response::tree(200, &tree, style));
        };
        let version = version.as_str();
        let tree = if path == "/api" {
            discovery::aggregated_core(kinds, version)
        } else {
            discovery::aggregated_groups(kinds, version)
        };
        let tree = aggregation::complete(aggregation, path, Some(tree)).unwrap_or_default();
        let mut answer = response::tree(200, &tree, style);
        // The content type must be the variant that was asked for: older clients find no resources otherwise.
        let content_type = format!("application/json;g=apidiscovery.k8s.io;v={version};as=APIGroupDiscoveryList");
        if let Ok(value) = HeaderValue::from_str(&content_type) {
            answer.headers_mut().insert(CONTENT_TYPE, value);
        }
        return Ok(answer);
    }
    let tree = match path.strip_prefix("/api/") {
        Some(version) => discovery::resource_list(kinds, "", version),
        None => path.strip_prefix("/apis/").and_then(|rest| match rest.split_once('/') {
            None => discovery::api_group(kinds, rest),
            Some((group, version)) => discovery::resource_list(kinds, group, version),
        }),
    };
    show(&aggregation::complete(aggregation, path, tree).ok_or_else(ApiError::no_such_path)?, query, headers)
}

/// What older clients (kubectl up to 1.28, helm 3) read schemas in.
const V2_PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";

/// All schemas in one document.
fn schema_v2(kinds: &Kinds, headers: &HeaderMap) -> ApiResponse {
    let gzip = response::accepts_gzip(headers);
    // Clients name the protobuf form with a dot or with an at sign; Go's own parser takes only the dot in an answer.
    let accept = header(headers, ACCEPT).unwrap_or("").replace('@', ".");
    if accept.contains(V2_PROTOBUF) {
        let style = Style { encoding: Encoding::Protobuf, pretty: false, gzip };
        let mut answer = response::json_bytes(200, Bytes::from_owner(openapi::v2_protobuf(kinds)), style);
        answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(V2_PROTOBUF));
        return answer;
    }
    response::json_bytes(200, Bytes::from_owner(openapi::v2(kinds)), Style { gzip, ..Style::PLAIN })
}

/// A schema document. Its URL in the index carries its hash, so it may be kept for ever under that URL.
fn schema(kinds: &Kinds, document: &str, query: &Query<'_>, headers: &HeaderMap) -> Result<ApiResponse, ApiError> {
    let hash = openapi::v3_hash(kinds, document).ok_or_else(ApiError::no_such_path)?;
    let etag = format!("\"{hash}\"");
    let mut answer = if header(headers, IF_NONE_MATCH) == Some(etag.as_str()) {
        response::new(304, "application/json", response::empty())
    } else {
        let bytes = openapi::v3_document(kinds, document).ok_or_else(ApiError::no_such_path)?;
        response::json_bytes(
            200,
            Bytes::from_owner(bytes),
            Style { gzip: response::accepts_gzip(headers), ..Style::PLAIN },
        )
    };
    if query.non_empty("hash").is_some() {
        answer.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("public, immutable"));
    }
    if let Ok(value) = HeaderValue::from_str(&etag) {
        answer.headers_mut().insert(ETAG, value);
    }
    Ok(answer)
}

/// Runs the checks of a probe, and returns each one's name and whether it passed.
async fn checks(store: &Store, probe: &str) -> [(&'static str, bool); 4] {
    let readable = if probe == "livez" { true } else { store.replica.barrier().await.is_ok() };
    let running = probe != "readyz" || !store.stop.is_stopped();
    let has_time = probe != "readyz" || store.clock.fault().is_none();
    [("ping", true), ("store", readable), ("running", running), ("clock", has_time)]
}

/// Serves the results of all health checks for Prometheus.
async fn health_metrics(store: &Store) -> Result<ApiResponse, ApiError> {
    let probes = ["healthz", "livez", "readyz"];
    let results = futures_util::future::join_all(probes.map(|probe| checks(store, probe))).await;
    let samples = probes.into_iter().zip(results).flat_map(|(probe, checks)| {
        checks.map(|(name, passed)| (vec![("name", name.to_owned()), ("type", probe.to_owned())], f64::from(passed)))
    });
    let mut page = dhow_metrics::Page { has_integers: true, ..Default::default() };
    page.gauge("kubernetes_healthcheck", "The result of a health check", samples.collect());
    let text = page.text().map_err(|error| ApiError::internal(error.to_string()))?;
    Ok(response::text(200, dhow_metrics::plain_text(&text)))
}

/// `healthz`, `livez`, `readyz`: whether the store answers; `?verbose` says which parts were looked at.
async fn health(store: &Store, probe: &str, query: &Query<'_>) -> Result<ApiResponse, ApiError> {
    let checks = checks(store, probe).await;
    let healthy = checks.iter().all(|(_, good)| *good);
    if healthy && !query.is_true("verbose") {
        return Ok(response::text(200, "ok"));
    }
    let mut lines: String = checks
        .iter()
        .map(|(name, good)| if *good { format!("[+]{name} ok\n") } else { format!("[-]{name} failed\n") })
        .collect();
    lines.push_str(&format!("{probe} check {}\n", if healthy { "passed" } else { "failed" }));
    Ok(response::text(if healthy { 200 } else { 500 }, lines))
}

async fn store_check(store: &Store, probe: &str) -> Result<ApiResponse, ApiError> {
    match store.replica.barrier().await {
        Ok(_) => Ok(response::text(200, "ok")),
        Err(error) => Ok(response::text(500, format!("{probe}: {error}\n"))),
    }
}
