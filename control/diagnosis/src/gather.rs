//! Sends the requests of one examination.

use dhow_client::{Client, ClientError, Method, Response, escape, refusal, resource_path};
use dhow_diagnosis_core::fleet::{self, Fleet};
use dhow_diagnosis_core::{Gap, KINDS, Kind, Page, Report, Snapshot, diagnose};
use dhow_tasks::spawn_blocking;
use dhow_types::Chain;
use futures_util::future::{BoxFuture, join_all};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use serde_json::Value as Tree;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The path of the control nodes' status.
pub const CONTROL_STATUS: &str = "/dhow/v1/status";

/// The time for all requests together. What has not arrived by then is reported as not checked.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Objects in one response: about 10 MB of Pods.
const PAGE_OBJECTS: usize = 2500;
const SECRETS_AT_ONCE: usize = 16;

const JSON: &str = "application/json";
const METADATA_LIST: &str = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";

/// Diagnoses a namespace, or the whole cluster.
pub async fn examine(client: &Client, namespace: Option<&str>) -> Report {
    let reader = Reader::new(client, namespace);
    reader.examine(reader.document(CONTROL_STATUS).await).await
}

/// Like [`examine`], for a caller that has requested [`CONTROL_STATUS`] itself.
pub async fn examine_with(client: &Client, namespace: Option<&str>, control: Result<Tree, ClientError>) -> Report {
    Reader::new(client, namespace).examine(control.map_err(|error| gap(&error))).await
}

/// Reads the view of the fleet, with the DaemonSets of one namespace or of all. Leaves out forbidden kinds, and fails on
/// any other error.
pub fn read_fleet<'a>(client: &'a Client, namespace: Option<&'a str>) -> BoxFuture<'a, Result<Fleet, Gap>> {
    Box::pin(async move {
        let reader = Reader::new(client, namespace);
        let mut lists = Vec::new();
        for (kind, fixed) in fleet::KINDS {
            lists.push(Reader { namespace: fixed.or(namespace), ..reader }.list(kind).boxed());
        }
        let lists = join_all(lists).await;
        let now = reader.get("/version", JSON).await?.date().unwrap_or_else(dhow_tasks::now);
        let mut snapshot = Snapshot::new(now, namespace, Err(Gap::NotFound));
        let view = spawn_blocking(move || {
            for ((kind, _), pages) in fleet::KINDS.iter().zip(lists) {
                match pages {
                    Err(Gap::Failed(why)) => return Err(failed(format!("listing {}: {why}", kind.plural))),
                    pages => snapshot.add(kind, pages),
                }
            }
            Ok(Fleet::of(&snapshot))
        });
        view.await.map_err(failed)?
    })
}

#[derive(Clone, Copy)]
struct Reader<'a> {
    client: &'a Client,
    namespace: Option<&'a str>,
    deadline: Instant,
}

impl<'a> Reader<'a> {
    fn new(client: &'a Client, namespace: Option<&'a str>) -> Self {
        Self { client, namespace, deadline: Instant::now() + TIMEOUT }
    }

    fn examine(self, control: Result<Tree, Gap>) -> BoxFuture<'a, Report> {
        Box::pin(async move {
            let snapshot = Snapshot::new(dhow_tasks::now(), self.namespace, control);
            let report = match self.fill(&snapshot).await {
                Ok(filled) => spawn_blocking(move || diagnose(&filled)).await.map_err(failed),
                Err(why) => Err(why),
            };
            report.unwrap_or_else(|why| Report::without_objects(&snapshot, &why))
        })
    }

    /// Returns a snapshot with all that can be read. Fails if it makes no sense to read objects.
    async fn fill(self, empty: &Snapshot) -> Result<Snapshot, Gap> {
        if empty.control.as_ref().is_ok_and(|status| status["leader"].is_null()) {
            return Err(failed("there is no leader"));
        }
        // Ages are measured on the clock that stamped the objects.
        let now = self.get("/version", JSON).await?.date().unwrap_or(empty.now);
        let mut snapshot = Snapshot::new(now, self.namespace, empty.control.clone());
        let mut traffic = "/dhow/v1/traffic?only=failures".to_owned();
        let mut startable = "/dhow/v1/startable".to_owned();
        if let Some(namespace) = self.namespace {
            if self.document(&resource_path("", "v1", "namespaces", None, Some(namespace))).await == Err(Gap::NotFound)
            {
                return Err(failed(format!("namespace `{namespace}` does not exist")));
            }
            traffic = format!("{traffic}&namespace={}", escape(namespace));
            startable = format!("{startable}?namespace={}", escape(namespace));
        }
        let kinds: Vec<&Kind> = KINDS.iter().filter(|kind| kind.is_read_for(self.namespace)).collect();
        let lists: Vec<_> = kinds.iter().map(|kind| self.list(kind).boxed()).collect();
        let (lists, traffic, authority, images, startable) = tokio::join!(
            join_all(lists),
            self.document(&traffic),
            self.document("/dhow/v1/certificates"),
            self.document("/dhow/v1/images?orphaned=true"),
            self.document(&startable)
        );
        snapshot.startable = startable;
        snapshot.images = images.unwrap_or_default();
        (snapshot.traffic, snapshot.cluster_certificates) = (traffic, authority);
        let added = spawn_blocking(move || {
            kinds.into_iter().zip(lists).for_each(|(kind, pages)| snapshot.add(kind, pages));
            snapshot
        });
        let mut snapshot = added.await.map_err(failed)?;
        let secrets = stream::iter(snapshot.wanted_certificates()).map(move |secret| async move {
            let path = resource_path("", "v1", "secrets", Some(&secret.namespace), Some(&secret.name));
            (secret, self.document(&path).await)
        });
        snapshot.certificates = secrets.buffer_unordered(SECRETS_AT_ONCE).collect().await;
        Ok(snapshot)
    }

    /// A kind that is served in none of its versions has no objects.
    async fn list(self, kind: &'static Kind) -> Result<Vec<Page>, Gap> {
        for version in kind.versions {
            match self.list_version(kind, version).await {
                Err(Gap::NotFound) => {}
                listed => return listed,
            }
        }
        Ok(Vec::new())
    }

    async fn list_version(self, kind: &'static Kind, version: &'static str) -> Result<Vec<Page>, Gap> {
        let path =
            resource_path(kind.group, version, kind.plural, self.namespace.filter(|_| kind.is_namespaced()), None);
        let accept = if kind.needs_only_names() { METADATA_LIST } else { JSON };
        let mut pages = Vec::new();
        let mut next = String::new();
        loop {
            let body = self.get(&format!("{path}?limit={PAGE_OBJECTS}{}{next}", kind.query), accept).await?.body;
            let page = spawn_blocking(move || Page::parse(kind, version, &body)).await.map_err(failed)??;
            let token = escape(&page.next);
            pages.push(page);
            if token.is_empty() {
                return Ok(pages);
            }
            next = format!("&continue={token}");
        }
    }

    async fn document(self, path: &str) -> Result<Tree, Gap> {
        serde_json::from_slice(&self.get(path, JSON).await?.body).map_err(failed)
    }

    async fn get(self, path: &str, accept: &str) -> Result<Response, Gap> {
        match timeout_at(self.deadline, self.client.request(Method::GET, path, accept, None)).await {
            Ok(Ok(response)) if response.status.is_success() => Ok(response),
            Ok(Ok(response)) => Err(gap(&refusal(response.status.as_u16(), &response.body))),
            Ok(Err(error)) => Err(gap(&error)),
            Err(_) => Err(failed(format!("the API did not respond within {} seconds", TIMEOUT.as_secs()))),
        }
    }
}

fn gap(error: &ClientError) -> Gap {
    match error.status().map(|status| status.code) {
        Some(403) => Gap::Forbidden,
        Some(404) => Gap::NotFound,
        _ => failed(Chain(error)),
    }
}

fn failed(why: impl ToString) -> Gap {
    Gap::Failed(why.to_string())
}
