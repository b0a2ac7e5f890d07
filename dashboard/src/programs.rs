//! Describes the programs of a Pod, and uploads new ones.

use crate::pod_row::statuses;
use crate::response::{Failure, Request, pod_path, read_body, required, without_nulls};
use bytes::Bytes;
use dhow_api::{Tree, meta};
use dhow_client::{Client, escape, resource_path};
use dhow_gate::Query;
use dhow_health::phrase::{Phrase, split_backtrace};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::json;
use std::collections::VecDeque;
use std::time::Duration;

/// Maximum size of an upload: that of an image.
const UPLOAD_BYTES_MAX: usize = 256 << 20;
/// Maximum images whose descriptions are kept. The oldest is dropped first.
const DESCRIPTIONS_MAX: usize = 64;
const PULL_TIMEOUT: Duration = Duration::from_secs(60);

/// Access to images. The command line provides it, so the dashboard treats a program exactly as `dhow inspect` and
/// `dhow run` do. Errors are messages for the user.
pub trait Images: Send + Sync {
    /// Returns a `Program` of `protocol.ts` for each program of an image.
    fn describe<'a>(&'a self, image: &'a str) -> BoxFuture<'a, Result<Vec<Tree>, String>>;

    /// Pushes a program, and returns an `Upload` of `protocol.ts` for an application in `namespace`.
    fn upload<'a>(&'a self, namespace: &'a str, name: &'a str, program: Bytes) -> BoxFuture<'a, Result<Tree, String>>;
}

pub(crate) struct Programs {
    images: Box<dyn Images>,
    /// By a reference with a digest.
    described: Mutex<VecDeque<(String, Vec<Tree>)>>,
}

impl Programs {
    pub(crate) fn new(images: Box<dyn Images>) -> Self {
        Self { images, described: Mutex::default() }
    }

    /// Returns `Programs` of `protocol.ts`.
    pub(crate) async fn of_pod(&self, client: &Client, query: &Query<'_>) -> Result<Tree, Failure> {
        let pod = client.get(&pod_path(query)?).await?;
        let events = resource_path("", "v1", "events", Some(meta::namespace(&pod)), None);
        let selector = escape(&format!("involvedObject.uid={},reason=Compiled", meta::uid(&pod)));
        // Events only add the compile time, so the page works without the right to list them.
        let events = client.get(&format!("{events}?fieldSelector={selector}")).await.unwrap_or_default();
        let mut containers = Vec::new();
        for container in meta::list(&pod, "spec.initContainers").iter().chain(meta::list(&pod, "spec.containers")) {
            let name = meta::text(container, "name");
            let image = meta::text(container, "image");
            let status = statuses(&pod).find(|status| status["name"] == name).unwrap_or(&Tree::Null);
            let described = self.describe(&running_image(image, meta::text(status, "imageID"))).await;
            let (fault, notice) = match handler_failure(client, &pod, status).await {
                Ok(fault) => (fault, None),
                Err(failure) => (None, Some(failure.message)),
            };
            containers.push(without_nulls(json!({
                "container": name,
                "image": image,
                "programs": described.as_deref().unwrap_or_default(),
                "error": described.as_ref().err(),
                "compile": compile_state(status, meta::list(&events, "items")),
                "lastFailure": fault.or_else(|| last_failure(status)),
                "faultError": notice,
            })));
        }
        Ok(json!({"containers": containers}))
    }

    pub(crate) async fn upload(&self, query: &Query<'_>, request: Request) -> Result<Tree, Failure> {
        let namespace = required(query, "namespace")?;
        let name = required(query, "name")?;
        let program = read_body(request.into_body(), UPLOAD_BYTES_MAX).await?;
        self.images.upload(namespace, name, program).await.map_err(|message| Failure::new(422, "Invalid", message))
    }

    async fn describe(&self, image: &str) -> Result<Vec<Tree>, String> {
        if let Some((_, programs)) = self.described.lock().iter().find(|(known, _)| known == image) {
            return Ok(programs.clone());
        }
        let pulled = tokio::time::timeout(PULL_TIMEOUT, self.images.describe(image)).await;
        let programs = pulled.map_err(|_| format!("pulling `{image}` timed out"))??;
        if image.contains('@') {
            let mut described = self.described.lock();
            described.push_front((image.to_owned(), programs.clone()));
            described.truncate(DESCRIPTIONS_MAX);
        }
        Ok(programs)
    }
}

/// Pins an image to the digest that the node runs, because its tag may have moved since.
fn running_image(image: &str, image_id: &str) -> String {
    match image_id.rsplit_once('@') {
        // Built-in images are known by their names alone.
        Some((_, digest)) if !image.contains('@') && !image_id.starts_with("dhow.dev/") => format!("{image}@{digest}"),
        Some((built_in, _)) if image_id.starts_with("dhow.dev/") => built_in.to_owned(),
        _ => image.to_owned(),
    }
}

fn compile_state(status: &Tree, events: &[Tree]) -> Tree {
    let waiting = &status["state"]["waiting"];
    let message = meta::text(status, "state.waiting.message");
    let has_run =
        ["state.running", "state.terminated", "lastState.terminated"].iter().any(|at| meta::at(status, at).is_some());
    let state = match meta::text(waiting, "reason") {
        "CreateContainerError" => "failed",
        _ if Phrase::Compiling.begins(message) => "compiling",
        _ if Phrase::CompileQueued.is_in(message) => "queued",
        _ if has_run => "compiled",
        _ => "unknown",
    };
    let field = format!("{{{}}}", meta::text(status, "name"));
    let event = events.iter().rfind(|event| meta::text(event, "involvedObject.fieldPath").ends_with(&field));
    let message = if state == "compiled" { event.map(|event| &event["message"]) } else { waiting.get("message") };
    without_nulls(json!({"state": state, "message": message}))
}

/// Returns the last request or event that a running container failed. Its node knows it, and the Pod's status does not.
async fn handler_failure(client: &Client, pod: &Tree, status: &Tree) -> Result<Option<Tree>, Failure> {
    if meta::at(status, "state.running").is_none() {
        return Ok(None);
    }
    let [namespace, pod, container] = [meta::namespace(pod), meta::name(pod), meta::text(status, "name")].map(escape);
    let fault = client.get(&format!("/dhow/v1/fault?namespace={namespace}&pod={pod}&container={container}")).await?;
    Ok(fault.is_object().then_some(fault))
}

fn last_failure(status: &Tree) -> Option<Tree> {
    let ends = ["state.terminated", "lastState.terminated"].into_iter().filter_map(|at| meta::at(status, at));
    let end = ends.into_iter().find(|end| meta::int(end, "exitCode") != Some(0))?;
    let (message, frames) = split_backtrace(meta::text(end, "message"));
    Some(without_nulls(json!({
        "reason": meta::text(end, "reason"),
        "exitCode": end["exitCode"],
        "time": end["finishedAt"],
        "message": message,
        "stack": frames,
    })))
}
