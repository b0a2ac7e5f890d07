//! Handles `/dhow/v1/logs`: authorizes a search, sends it to all nodes and merges their results.

use crate::clock;
use crate::protocol::response::{self, ApiResponse, Style};
use crate::streams::Streams;
use crate::streams::kubelet::{get, post, text_of};
use bytes::Bytes;
use dhow_api::status::{ApiError, Reason};
use dhow_gate::User;
use dhow_gate::authorize::authorize_log;
use dhow_gate::user::SERVICE_ACCOUNT_PREFIX;
use dhow_gate::view::{Name, View};
use dhow_logs::WarningReason::{Busy, Failed, Incomplete, Unreachable, Unsupported};
use dhow_logs::{
    NODE_SEARCH_PATH, Newest, NodePage, NodeSearch, PAGE_BYTES_MAX, Page, Query, Scope, Warning, WarningReason, record,
};
use dhow_state::Key;
use futures_util::{StreamExt, stream};
use http::{HeaderMap, StatusCode};
use http_body_util::{BodyExt, Limited};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Searches that a control node serves at the same time; one caller gets twelve. Further ones get status 429.
pub(crate) const SEARCHES_MAX: usize = 16;
/// Nodes that one search waits for at the same time.
const NODES_AT_ONCE: usize = 16;
/// Maximum time of a search. Nodes that have not responded by then are named in a warning.
const TIME_MAX: Duration = Duration::from_secs(20);
/// While a node searches, its health is checked at this interval. One that does not respond in [`SILENCE_MAX`] is skipped.
const CHECK_EVERY: Duration = Duration::from_secs(1);
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// Maximum size of a node's response: JSON takes up to six bytes for one of text. A larger one gives a warning.
const RESPONSE_BYTES_MAX: usize = 7 * PAGE_BYTES_MAX;

/// GET.
pub(crate) async fn search(
    streams: &Streams,
    user: &User,
    parameters: &dhow_gate::Query<'_>,
    headers: &HeaderMap,
) -> Result<ApiResponse, ApiError> {
    let now = clock::now();
    let query = Query::parse(parameters.iter(), now).map_err(|error| ApiError::bad_request(error.to_string()))?;
    streams.store.barrier().await?;
    let scopes = scopes(user, &query, &streams.store.view())?;
    let caller = caller(user).to_owned();
    let _share = streams.log_searches.take(&caller).ok_or_else(|| {
        ApiError::new(429, Reason::TooManyRequests, "too many log searches are running; retry in a few seconds")
    })?;
    let (mut newest, mut warnings) = (Newest::new(query.limit), Vec::new());
    let request = Bytes::from(serde_json::to_vec(&NodeSearch { query, scopes, caller }).expect("it is serializable"));
    // Any node may have retained the logs of a deleted Pod.
    let nodes: Vec<String> = streams.store.view().list("nodes").iter().map(|node| node.key.name.to_string()).collect();
    let deadline = Instant::now() + TIME_MAX;
    let asked = stream::iter(nodes).map(|node| {
        let request = request.clone();
        async move {
            let response = tokio::select! {
                response = ask(streams, &node, request) => response,
                () = sleep_until(deadline) => Err((Incomplete, format!("node {node} did not finish the search in time"))),
                () = until_silent(streams, &node) => Err((Unreachable, format!("node {node} did not respond"))),
            };
            (response, node)
        }
    });
    let mut responses = asked.buffer_unordered(NODES_AT_ONCE);
    while let Some((response, node)) = responses.next().await {
        let fault = response.map_or_else(Some, |mut page| {
            page.lines.iter_mut().for_each(|line| line.node.clone_from(&node));
            let fault = page.incomplete.take().map(|why| (Incomplete, format!("node {node} skipped logs: {why}")));
            newest.merge(page);
            fault
        });
        warnings.extend(fault.map(|(reason, message)| Warning { node, reason, message }));
    }
    warnings.sort();
    let NodePage { mut lines, cut, .. } = newest.finish();
    let view = streams.store.view();
    for line in &mut lines {
        let pod = view.get(&Key::new("pods", line.namespace.as_str(), line.pod.as_str()));
        line.deleted = pod.is_none_or(|pod| pod.index.uid != line.uid);
    }
    let older = cut.and(lines.first()).map(|oldest| oldest.id.clone());
    let page =
        serde_json::to_vec(&Page { time: record::stamp(now), lines, older, warnings }).expect("it is serializable");
    Ok(response::json_bytes(200, page.into(), Style { gzip: response::accepts_gzip(headers), ..Style::PLAIN }))
}

/// Returns the logs that a user may read among those of a query, or the refusal if there are none.
fn scopes(user: &User, query: &Query, view: &dyn View) -> Result<Vec<Scope>, ApiError> {
    let authorize = |namespace: &str, name: &str| authorize_log(user, Name { namespace, name }, view);
    if authorize("", "").is_ok() {
        return Ok(vec![Scope::Cluster]);
    }
    let pod = query.pod.as_ref().or(query.workload.as_ref().filter(|workload| !workload.contains('/')));
    let namespaces = match &query.namespace {
        Some(name) => view.get(&Key::new("namespaces", "", name.as_str())).into_iter().collect(),
        None => view.list("namespaces"),
    };
    let scopes = namespaces.iter().filter_map(|namespace| {
        let (name, uid) = (&*namespace.key.name, namespace.index.uid.clone());
        match authorize(name, "") {
            Ok(()) => Some(Scope::Namespace { uid, pod: None }),
            Err(_) => {
                pod.filter(|pod| authorize(name, pod).is_ok()).map(|_| Scope::Namespace { uid, pod: pod.cloned() })
            }
        }
    });
    let scopes: Vec<Scope> = scopes.collect();
    if scopes.is_empty() {
        authorize(query.namespace.as_deref().unwrap_or_default(), pod.map_or("", String::as_str))?;
    }
    Ok(scopes)
}

/// Returns the name under which a user's searches are counted. The service accounts of a namespace count together.
fn caller(user: &User) -> &str {
    let namespace = user.name.rsplit_once(':').filter(|_| user.name.starts_with(SERVICE_ACCOUNT_PREFIX));
    namespace.map_or(&user.name, |(namespace, _)| namespace)
}

/// Returns when a node fails a health check. The connection of a node that has lost power stays open much longer.
async fn until_silent(streams: &Streams, node: &str) {
    loop {
        sleep(CHECK_EVERY).await;
        if !matches!(timeout(SILENCE_MAX, get(streams, node, "/healthz", None)).await, Ok(Ok(_))) {
            return;
        }
    }
}

async fn ask(streams: &Streams, node: &str, request: Bytes) -> Result<NodePage, (WarningReason, String)> {
    let response =
        post(streams, node, NODE_SEARCH_PATH, request).await.map_err(|error| (Unreachable, error.message))?;
    let failed = |why: String| (Failed, format!("the search on node {node} failed: {why}"));
    match response.status() {
        StatusCode::OK => {}
        StatusCode::NOT_FOUND => {
            return Err((Unsupported, format!("node {node} cannot search logs: upgrade its agent")));
        }
        StatusCode::TOO_MANY_REQUESTS => return Err((Busy, format!("node {node} is busy with other searches"))),
        _ => return Err(failed(text_of(response).await)),
    }
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
    let body = body.map_err(|error| failed(error.to_string()))?.to_bytes();
    serde_json::from_slice(&body).map_err(|error| failed(error.to_string()))
}
