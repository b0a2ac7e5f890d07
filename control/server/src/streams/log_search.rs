//! Handles `/dhow/v1/logs`: authorizes a search, sends it to the nodes and merges their results.

use crate::clock;
use crate::protocol::response::{self, ApiResponse, Body, Style};
use crate::streams::Streams;
use crate::streams::kubelet::{get, post, text_of};
use bytes::Bytes;
use dhow_api::status::{ApiError, Reason};
use dhow_gate::User;
use dhow_gate::access::log_sources::LogSources;
use dhow_gate::authorize::authorize_log;
use dhow_gate::user::SERVICE_ACCOUNT_PREFIX;
use dhow_gate::view::{Name, View};
use dhow_logs::WarningReason::{Busy, Failed, Incomplete, Unreachable, Unsupported};
use dhow_logs::{
    Line, NODE_SEARCH_PATH, Newest, NodePage, NodeSearch, PAGE_BYTES_MAX, Page, Query, Scope, Warning, WarningReason,
    record,
};
use dhow_state::Key;
use dhow_tasks::boxed;
use dhow_types::ColdSort as _;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::{HeaderMap, StatusCode};
use http_body_util::{BodyExt, Limited};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Searches that a control node serves at the same time; one caller gets twelve. Further ones get status 429.
pub(crate) const SEARCHES_MAX: usize = 16;
/// Nodes that one search waits for at the same time.
const NODES_AT_ONCE: usize = 16;
/// Maximum time of a search. Nodes that have not responded by then are named in a warning.
const TIME_MAX: Duration = Duration::from_secs(20);
/// Maximum time for the client to read a response. Then the response fails.
const SEND_MAX: Duration = Duration::from_secs(60);
/// While a node searches, its health is checked at this interval. One that does not respond in [`SILENCE_MAX`] is skipped.
const CHECK_EVERY: Duration = Duration::from_secs(1);
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// Maximum size of a node's response: a full page, with room for its other fields. A larger one gives a warning.
const RESPONSE_BYTES_MAX: usize = PAGE_BYTES_MAX + (16 << 10);
/// Maximum length of a warning, which may quote a node. The rest is dropped.
const WARNING_CHARS_MAX: usize = 1024;
/// The unit in which a response is handed to the connection.
const PIECE_BYTES: usize = 64 << 10;

/// The reason and the message of a warning.
type Fault = (WarningReason, String);

/// The logs that a caller may read.
enum Access {
    Cluster,
    /// The scopes, by the name of their namespace.
    Namespaces(BTreeMap<String, Scope>),
}

impl Access {
    fn scopes(&self) -> Vec<Scope> {
        match self {
            Self::Cluster => vec![Scope::Cluster],
            Self::Namespaces(scopes) => scopes.values().cloned().collect(),
        }
    }

    fn covers(&self, namespace: &str) -> bool {
        match self {
            Self::Cluster => true,
            Self::Namespaces(scopes) => scopes.contains_key(namespace),
        }
    }

    /// Returns the name under which a search is counted. A namespace's users count with its service accounts, because
    /// they can act as those.
    fn caller(&self, user: &str) -> String {
        match self {
            Self::Namespaces(scopes) if scopes.len() == 1 => {
                scopes.keys().map(|namespace| format!("{SERVICE_ACCOUNT_PREFIX}{namespace}")).collect()
            }
            _ => account(user).to_owned(),
        }
    }
}

/// GET.
pub(crate) async fn search(
    streams: &Streams,
    user: &User,
    parameters: &dhow_gate::Query<'_>,
    headers: &HeaderMap,
) -> Result<ApiResponse, ApiError> {
    let now = clock::now();
    let query = Query::parse(parameters.iter(), now).map_err(|error| ApiError::bad_request(error.to_string()))?;
    let take = |caller: &str| {
        streams.log_searches.take(caller).ok_or_else(|| {
            ApiError::new(429, Reason::TooManyRequests, "too many log searches are running; retry in a few seconds")
        })
    };
    // Authorization visits every namespace, so it needs a place too.
    let own = take(account(&user.name))?;
    streams.store.barrier().await?;
    let access = access(user, &query, &streams.store.view())?;
    let caller = access.caller(&user.name);
    // The user's place is kept, so that permissions in several namespaces give no more places.
    let namespace = (caller != account(&user.name)).then(|| take(&caller)).transpose()?;
    let shares = (own, namespace);
    let mut newest = Newest::new(query.limit);
    let mut warnings = Vec::new();
    let search = NodeSearch { query, scopes: access.scopes(), caller };
    let request = Bytes::from(serde_json::to_vec(&search).expect("it is serializable"));
    let is_searched =
        |name: &str| access.covers(name) && search.query.namespace.as_ref().is_none_or(|only| only == name);
    let sources = LogSources::find(&streams.store.view(), is_searched);
    let mut nodes: Vec<String> =
        streams.store.view().list("nodes").iter().map(|node| node.key.name.to_string()).collect();
    nodes.retain(|node| sources.includes(node) && search.query.node.as_ref().is_none_or(|only| only == node));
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
        let is_own = |line: &Line| {
            let pod = Name { namespace: &line.namespace, name: &line.pod };
            sources.allows(&node, pod, &line.uid, &streams.store.view())
        };
        let merged = response.and_then(|page| merge(&mut newest, &node, page, &search.query, &access, is_own));
        warnings.extend(merged.err().map(|fault| warning(node, fault)));
    }
    warnings.cold_sort();
    let NodePage { mut lines, cut, .. } = newest.finish();
    let view = streams.store.view();
    for line in &mut lines {
        let pod = view.get(&Key::new("pods", line.namespace.as_str(), line.pod.as_str()));
        line.deleted = pod.is_none_or(|pod| pod.index.uid != line.uid);
    }
    let older = cut.and(lines.first()).map(|oldest| oldest.id.clone());
    let page =
        serde_json::to_vec(&Page { time: record::stamp(now), lines, older, warnings }).expect("it is serializable");
    let style = Style { gzip: response::accepts_gzip(headers), ..Style::PLAIN };
    Ok(response::json_bytes(200, page.into(), style).map(|body| holding(shares, body)))
}

/// Adds a node's lines, unless its page is invalid. Returns an error if lines may be missing.
fn merge(
    newest: &mut Newest,
    node: &str,
    mut page: NodePage,
    query: &Query,
    access: &Access,
    is_own: impl Fn(&Line) -> bool,
) -> Result<(), Fault> {
    page.check(query, |namespace| access.covers(namespace)).map_err(|why| failure(node, why))?;
    let returned = page.lines.len();
    page.lines.retain(is_own);
    if page.lines.len() < returned {
        // Dropped lines must not displace those of other nodes.
        page.cut = None;
        page.incomplete = Some("it returned lines of Pods that it is not known to have run".to_owned());
    }
    page.lines.iter_mut().for_each(|line| node.clone_into(&mut line.node));
    let incomplete = page.incomplete.take();
    newest.merge(page);
    incomplete.map_or(Ok(()), |why| Err((Incomplete, format!("node {node} skipped logs: {why}"))))
}

fn failure(node: &str, why: &str) -> Fault {
    (Failed, format!("the search on node {node} failed: {why}"))
}

fn warning(node: String, (reason, message): Fault) -> Warning {
    Warning { node, reason, message: message.chars().take(WARNING_CHARS_MAX).collect() }
}

/// Keeps places until a body is sent, for at most [`SEND_MAX`]. A connection would buffer a single piece at once, and a
/// slice would keep the whole page in memory, so the pieces are small copies.
pub(crate) fn holding(shares: impl Send + 'static, body: Body) -> Body {
    let pieces = body.into_data_stream().map_ok(move |bytes| {
        let _kept = &shares;
        let starts = (0..bytes.len()).step_by(PIECE_BYTES);
        stream::iter(starts.map(move |at| Ok(Bytes::copy_from_slice(&bytes[at..bytes.len().min(at + PIECE_BYTES)]))))
    });
    let unsent = Arc::new(Mutex::new(Some(Box::pin(pieces.try_flatten()))));
    let expiring = Arc::downgrade(&unsent);
    // The body is not polled while the client does not read.
    tokio::spawn(boxed(async move {
        sleep(SEND_MAX).await;
        if let Some(unsent) = expiring.upgrade() {
            *unsent.lock() = None;
        }
    }));
    response::streamed(stream::poll_fn(move |context| match unsent.lock().as_mut() {
        Some(pieces) => pieces.poll_next_unpin(context),
        None => Poll::Ready(Some(Err("the client did not read the response in time".into()))),
    }))
}

/// Returns the logs that a user may read among those of a query, or the refusal if there are none.
fn access(user: &User, query: &Query, view: &dyn View) -> Result<Access, ApiError> {
    // `resourceNames` may list any text, also the empty one. Only a rule for all Pods allows a random, invalid name.
    let unlisted = format!("/{:x}", RandomState::new().hash_one(0));
    let authorize = |namespace: &str, pod: Option<&str>| {
        let ask = |name: &str| authorize_log(user, Name { namespace, name }, view);
        pod.map_or_else(|| ask("").and_then(|()| ask(&unlisted)), ask)
    };
    if authorize("", None).is_ok() {
        return Ok(Access::Cluster);
    }
    let pod = query.pod.as_ref().or(query.workload.as_ref().filter(|workload| !workload.contains('/')));
    let namespaces = match &query.namespace {
        Some(name) => view.get(&Key::new("namespaces", "", name.as_str())).into_iter().collect(),
        None => view.list("namespaces"),
    };
    let scopes = namespaces.iter().filter_map(|namespace| {
        let name = &*namespace.key.name;
        let uid = namespace.index.uid.clone();
        let pod = match authorize(name, None) {
            Ok(()) => None,
            Err(_) => Some(pod.filter(|pod| authorize(name, Some(pod)).is_ok())?.clone()),
        };
        Some((name.to_owned(), Scope::Namespace { uid, pod }))
    });
    let scopes: BTreeMap<_, _> = scopes.collect();
    if scopes.is_empty() {
        authorize(query.namespace.as_deref().unwrap_or_default(), pod.map(String::as_str))?;
    }
    Ok(Access::Namespaces(scopes))
}

/// Returns a user's name, or the part that the service accounts of a namespace have in common.
pub(crate) fn account(user: &str) -> &str {
    let namespace = user.rsplit_once(':').filter(|_| user.starts_with(SERVICE_ACCOUNT_PREFIX));
    namespace.map_or(user, |(namespace, _)| namespace)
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

async fn ask(streams: &Streams, node: &str, request: Bytes) -> Result<NodePage, Fault> {
    let response =
        post(streams, node, NODE_SEARCH_PATH, request).await.map_err(|error| (Unreachable, error.message))?;
    let failed = |why: String| failure(node, &why);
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

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_tasks::Shares;
    use futures_util::FutureExt;

    fn within(namespaces: &[&str]) -> Access {
        let scope = Scope::Namespace { uid: String::new(), pod: None };
        Access::Namespaces(namespaces.iter().map(|name| ((*name).to_owned(), scope.clone())).collect())
    }

    #[test]
    fn the_users_and_accounts_of_a_namespace_are_one_caller() {
        for (user, access, caller) in [
            ("alice", within(&["shop"]), "system:serviceaccount:shop"),
            ("system:serviceaccount:shop:web", within(&["shop"]), "system:serviceaccount:shop"),
            ("system:serviceaccount:ci:runner", within(&["shop"]), "system:serviceaccount:shop"),
            ("system:serviceaccount:ci:runner", Access::Cluster, "system:serviceaccount:ci"),
            ("alice", within(&["bank", "shop"]), "alice"),
            ("alice", Access::Cluster, "alice"),
        ] {
            assert_eq!(access.caller(user), caller, "{user}");
        }
    }

    #[test]
    fn an_invalid_page_changes_nothing_and_warnings_are_short() {
        let time = "2026-01-02T15:04:05.000000000Z";
        let page = |namespace: &str| {
            let id = format!("{time}/{namespace}");
            let time = time.to_owned();
            let line = Line { id, time, namespace: namespace.into(), node: "other".into(), ..Line::default() };
            NodePage { lines: vec![line], ..NodePage::default() }
        };
        let mut newest = Newest::new(9);
        let query = Query { limit: 9, ..Query::default() };
        let mut add = |page| {
            let fault =
                merge(&mut newest, "n", page, &query, &within(&["shop", "far"]), |line| line.namespace != "far")
                    .unwrap_err();
            warning("n".into(), fault)
        };
        let long = add(NodePage { incomplete: Some("ä".repeat(5000)), ..page("shop") });
        assert_eq!((long.reason, long.message.chars().count()), (Incomplete, 1024));
        assert_eq!(add(NodePage { cut: Some("~".into()), ..NodePage::default() }).reason, Failed);
        assert_eq!(add(page("bank")).message, "the search on node n failed: it returned lines outside the search");
        assert!(add(page("far")).message.ends_with("Pods that it is not known to have run"));
        let NodePage { lines, cut, .. } = newest.finish();
        let lines: Vec<_> = lines.iter().map(|line| (&*line.namespace, &*line.node)).collect();
        assert_eq!((lines, cut), (vec![("shop", "n")], None));
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_stops_reading_loses_its_place() {
        let pool = Shares::new(4);
        let mut body = holding(pool.take("a").unwrap(), response::full("abc".repeat(PIECE_BYTES)));
        body.frame().await.unwrap().unwrap();
        assert_eq!(pool.held("a"), 1);
        sleep(SEND_MAX * 2).await;
        assert_eq!(pool.held("a"), 0);
        assert!(body.frame().await.unwrap().is_err());
    }

    #[tokio::test]
    async fn a_place_is_held_until_the_last_piece_is_sent() {
        let pool = Shares::new(4);
        let page = "abc".repeat(PIECE_BYTES - 1);
        let mut body = holding(pool.take("a").unwrap(), response::full(page.clone()));
        let mut pieces = Vec::new();
        while let Some(frame) = body.frame().now_or_never().unwrap() {
            pieces.push(frame.unwrap().into_data().unwrap());
            assert_eq!(pool.held("a"), 1);
        }
        drop(body);
        assert_eq!((pieces.len(), pool.held("a")), (3, 0));
        assert!(pieces.concat() == page.as_bytes());
    }
}
