//! Carries all watches and logs of a page on one WebSocket, in batches.

use crate::outbox::{Item, Outbox, Sink};
use crate::pod_row::PodRow;
use crate::response::{Failure, Request, Response};
use crate::server::Shared;
use crate::socket::{self, Socket};
use crate::watch::{self, Form};
use crate::{api, logs};
use dhow_api::{Tree, meta};
use dhow_client::Client;
use dhow_tasks::boxed;
use futures_util::{SinkExt, StreamExt};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tokio_tungstenite::tungstenite::Message;

/// Minimum time between two batches.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum streams of one page. Further ones are refused.
const STREAMS_MAX: usize = 128;
/// A page that reads nothing for this long is disconnected, so that its batch stops growing. It reconnects by itself.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The annotation in which `kubectl apply` keeps a copy of the object.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

#[derive(Deserialize)]
struct Head {
    op: String,
    id: u64,
}

#[derive(Deserialize)]
struct WatchRequest {
    path: String,
    view: View,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
enum View {
    Objects,
    Table,
    Pods,
}

pub(crate) fn open(shared: &Arc<Shared>, request: Request) -> Result<Response, Failure> {
    let own = shared.clone();
    socket::accept(&shared.tasks, request, move |socket| serve(own, socket))
}

async fn serve(shared: Arc<Shared>, socket: Socket) {
    let (mut sender, mut receiver) = socket.split();
    let outbox = Arc::new(Outbox::default());
    let send = async {
        while let Ok(Ok(())) = timeout(SEND_TIMEOUT, sender.send(Message::text(outbox.take().await))).await {
            sleep(BATCH_INTERVAL).await;
        }
    };
    let receive = async {
        // Dropping the set ends all streams.
        let mut tasks = JoinSet::new();
        let mut running = BTreeMap::<u64, AbortHandle>::new();
        while let Some(Ok(message)) = receiver.next().await {
            let Message::Text(text) = message else { continue };
            let Ok(Head { op, id }) = serde_json::from_str(&text) else { return };
            while tasks.try_join_next().is_some() {}
            running.retain(|_, task| !task.is_finished());
            running.remove(&id).inspect(|task| task.abort());
            let shared = shared.clone();
            let mut sink = Sink::new(outbox.clone(), id);
            if op == "stop" {
                continue;
            } else if running.len() >= STREAMS_MAX {
                sink.end(&Failure::new(429, "TooManyRequests", format!("a page can have {STREAMS_MAX} streams")));
                continue;
            }
            let stream = async move {
                if let Err(failure) = run(&shared, &op, &text, &mut sink).await {
                    sink.end(&failure);
                }
            };
            running.insert(id, tasks.spawn(boxed(stream)));
        }
    };
    tokio::select! {
        () = send => {}
        () = receive => {}
        never = probe(&shared.client, &outbox) => match never {},
    }
}

async fn run(shared: &Shared, op: &str, request: &str, sink: &mut Sink) -> Result<(), Failure> {
    let invalid = |error: serde_json::Error| Failure::bad_request(error.to_string());
    match op {
        "watch" => run_watch(shared, serde_json::from_str(request).map_err(invalid)?, sink).await,
        "logs" => logs::follow(&shared.client, serde_json::from_str(request).map_err(invalid)?, sink).await,
        _ => Err(Failure::bad_request(format!("there is no operation `{op}`"))),
    }
}

async fn run_watch(shared: &Shared, WatchRequest { path, view }: WatchRequest, sink: &mut Sink) -> Result<(), Failure> {
    let collection = api::collection(&path)?;
    if view == View::Pods {
        if collection.group_resource() != "pods" {
            return Err(Failure::bad_request(format!("`{path}` is not a collection of Pods")));
        }
        if !path.contains('?') {
            shared.pods.replay(&collection.namespace, sink).await;
        }
    }
    let form = if view == View::Table { Form::Table } else { Form::Objects };
    let report = |update: watch::Update<Tree>| {
        if let Some(update) = update.filter_map(|tree| Some(item(view, tree))) {
            sink.update(update);
        }
    };
    Err(watch::follow(&shared.client, &path, form, report).await)
}

fn item(view: View, mut tree: Tree) -> Item {
    match view {
        View::Pods => PodRow::of(&tree).item(),
        View::Table => {
            let mut metadata = meta::remove(&mut tree, "object.metadata").unwrap_or_default();
            meta::remove(&mut metadata, "managedFields");
            meta::remove(&mut metadata, "annotations");
            Item::new(meta::text(&metadata, "uid"), &json!({"cells": tree["cells"], "metadata": metadata}))
        }
        View::Objects => {
            meta::remove(&mut tree, "metadata.managedFields");
            if meta::kind(&tree) == "Secret" && meta::api_version(&tree) == "v1" {
                hide_values(&mut tree);
            }
            Item::new(meta::uid(&tree), &tree)
        }
    }
}

fn hide_values(secret: &mut Tree) {
    if let Some(Tree::Object(data)) = secret.get_mut("data") {
        data.values_mut().for_each(|value| *value = "".into());
    }
    if let Some(Tree::Object(annotations)) = meta::at_mut(secret, "metadata.annotations") {
        annotations.shift_remove(LAST_APPLIED);
    }
}

/// Tells the page whenever the API starts or stops responding.
async fn probe(client: &Client, outbox: &Outbox) -> Infallible {
    let mut was_reachable = None;
    loop {
        let failure = match timeout(PROBE_TIMEOUT, client.get("/version")).await {
            Ok(answer) => answer.err().map(Failure::from).filter(|failure| failure.code >= 500),
            Err(_) => Some(Failure::unreachable(format!("`{}` does not respond", client.server()))),
        };
        if was_reachable.replace(failure.is_none()) != Some(failure.is_none()) {
            outbox.set_cluster(failure.as_ref());
        }
        sleep(PROBE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watched_secret_has_keys_but_no_values() {
        let metadata = json!({"uid": "u", "annotations": {LAST_APPLIED: "c2VjcmV0"}});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": {"key": "c2VjcmV0"}});
        let row = json!({"cells": ["name"], "object": {"metadata": metadata}});
        for (view, tree, shown) in [(View::Objects, secret, r#""data":{"key":""}"#), (View::Table, row, "name")] {
            let item = item(view, tree);
            assert!(item.json.get().contains(shown) && !item.json.get().contains("c2VjcmV0"), "{}", item.json);
        }
    }
}
