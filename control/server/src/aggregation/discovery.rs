//! Fetches and caches the discovery and OpenAPI documents of aggregated servers in the background.

use super::{link, proxy};
use crate::aggregation::Aggregation;
use bytes::Bytes;
use dhow_api::{Tree, meta};
use dhow_gate::User;
use dhow_gate::aggregation::{Remote, RemoteDiscovery, aggregated_resources, user_headers};
use http::header::ACCEPT;
use http::{Method, Request, StatusCode, Uri};
use http_body_util::{BodyExt, Empty, Limited};
use parking_lot::{Mutex, MutexGuard};
use serde_json::json;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long a server may take to answer: upstream's figure.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The largest document that is read. Those of Kubernetes itself have less than 2 MiB.
const DOCUMENT_BYTES_MAX: usize = 16 << 20;
/// How often documents are read again: a server may have a newer version.
const LEARN_EVERY: Duration = Duration::from_secs(60);
/// The pause after a failed fetch, which doubles up to [`LEARN_EVERY`]. A server that has just started often fails at first.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// What has been learned.
#[derive(Default)]
pub(super) struct Documents(Mutex<Fetched>);

#[derive(Default)]
struct Fetched {
    learned: RemoteDiscovery,
    /// The OpenAPI documents by their paths: `apis/wardle.example.com/v1`.
    openapi: BTreeMap<String, Document>,
}

/// An OpenAPI document.
struct Document {
    hash: String,
    text: Bytes,
}

impl Documents {
    fn lock(&self) -> MutexGuard<'_, Fetched> {
        self.0.lock()
    }

    pub(super) fn resources(&self) -> RemoteDiscovery {
        self.lock().learned.clone()
    }
}

/// Learns from all servers until this one stops.
pub(crate) async fn follow(aggregation: Arc<Aggregation>) {
    let mut remotes = aggregation.store.remotes.subscribe();
    let mut retry = RETRY_AFTER;
    loop {
        let now = remotes.borrow_and_update().1.clone();
        let is_known = |name: &String| now.all().iter().any(|remote| remote.name == *name);
        {
            let mut known = aggregation.learned.lock();
            known.learned.resources.retain(|name, _| is_known(name));
            known.openapi.retain(|path, _| now.all().iter().any(|remote| remote.path()[1..] == *path));
        }
        let well = now.all().iter().filter(|remote| remote.is_available);
        let learning = futures_util::future::join_all(well.map(|remote| learn(&aggregation, remote)));
        let Some(fetched) = aggregation.store.background_stop.or(learning).await else { return };
        let pause = if fetched.contains(&false) { retry } else { LEARN_EVERY };
        retry = (retry * 2).min(LEARN_EVERY);
        // The APIServices of this server itself, and the words of a status, change nothing here.
        let changed = async { remotes.wait_for(|(_, remotes)| remotes.all() != now.all()).await.is_ok() };
        let next = async {
            tokio::select! {
                is_open = changed => {
                    retry = RETRY_AFTER;
                    is_open
                }
                () = tokio::time::sleep(pause), if !now.all().is_empty() => true,
            }
        };
        if aggregation.store.background_stop.or(next).await != Some(true) {
            return;
        }
    }
}

/// Fetches the documents of a server, and returns whether it got both.
async fn learn(aggregation: &Aggregation, remote: &Remote) -> bool {
    let path = remote.path();
    let documents = &aggregation.learned;
    let list = get(aggregation, remote, &path).await.and_then(|text| {
        serde_json::from_slice::<Tree>(&text).map_err(|error| format!("the response is not JSON: {error}"))
    });
    let has_list = list.is_ok();
    match list {
        Ok(list) => {
            let resources = (aggregated_resources(&list, remote), true);
            documents.lock().learned.resources.insert(remote.name.clone(), resources);
        }
        Err(why) => {
            tracing::debug!(service = remote.name, why, "fetching the resources of an aggregated server failed");
            if let Some(known) = documents.lock().learned.resources.get_mut(&remote.name) {
                known.1 = false;
            }
        }
    }
    match get(aggregation, remote, &format!("/openapi/v3{path}")).await {
        Ok(text) => {
            let hash: String = Sha256::digest(&text).iter().map(|byte| format!("{byte:02X}")).collect();
            documents.lock().openapi.insert(path[1..].to_owned(), Document { hash, text });
            has_list
        }
        Err(why) => {
            tracing::debug!(service = remote.name, why, "fetching the OpenAPI document of an aggregated server failed");
            false
        }
    }
}

/// Reads a document of a server, in the name of the cluster; the error is in words.
pub(super) async fn get(aggregation: &Aggregation, remote: &Remote, path: &str) -> Result<Bytes, String> {
    let (status, text) = call(aggregation, remote, Method::GET, path).await?;
    if status.is_success() { Ok(text) } else { Err(format!("bad status: {}", status.as_u16())) }
}

/// Sends a request without a body to a server, in the name of the cluster, and reads the response.
pub(super) async fn call(
    aggregation: &Aggregation,
    remote: &Remote,
    method: Method,
    path: &str,
) -> Result<(StatusCode, Bytes), String> {
    let reading = async {
        let uri: Uri = path.parse().map_err(|error: http::uri::InvalidUri| error.to_string())?;
        let uri = proxy::address(remote, &uri).map_err(|error| error.message)?;
        let mut request = Request::builder().method(method).uri(uri).header(ACCEPT, "application/json");
        for (name, value) in user_headers(&User::system("kube-aggregator")) {
            request = request.header(name, value.as_bytes());
        }
        let request = request.body(link::body(Empty::new())).map_err(|error| error.to_string())?;
        let answer = link::send(aggregation, remote, request, false).await?;
        let status = answer.status();
        let text = Limited::new(answer.into_body(), DOCUMENT_BYTES_MAX).collect().await;
        Ok((status, text.map_err(|error| error.to_string())?.to_bytes()))
    };
    tokio::time::timeout(ANSWER_TIMEOUT, reading).await.unwrap_or_else(|_| Err("context deadline exceeded".to_owned()))
}

/// Adds the documents of other servers to the index of OpenAPI.
pub(crate) fn openapi_index(aggregation: &Aggregation, mut index: Tree) -> Tree {
    if aggregation.store.remotes.now().is_some() {
        for (path, document) in &aggregation.learned.lock().openapi {
            let url = format!("/openapi/v3/{path}?hash={}", document.hash);
            if let Some(Tree::Object(paths)) = meta::at_mut(&mut index, "paths") {
                paths.insert(path.clone(), json!({"serverRelativeURL": url}));
            }
        }
    }
    index
}

/// The OpenAPI document of another server.
pub(crate) fn openapi(aggregation: &Aggregation, path: &str) -> Option<Bytes> {
    aggregation.store.remotes.now()?;
    aggregation.learned.lock().openapi.get(path).map(|document| document.text.clone())
}
