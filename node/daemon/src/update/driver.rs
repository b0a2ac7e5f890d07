//! The agent's task for updates: it feeds the [`Updater`] and executes its actions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use dhow_api::Tree;
use dhow_client::{Method, resource_path};
use dhow_fleet::update::Message;
use dhow_fleet::update::starter::CONTACT_EVERY_MS;
use dhow_fleet::update::updater::{Asked, Contact, In, Out, Updater};
use dhow_fleet::{REPORT_ANNOTATION, REQUEST_ANNOTATION, RESTART_ANNOTATION};
use dhow_tasks::{BoxFuture, Stop};
use dhow_types::{Machine as _, NodeName, Time};
use serde_json::json;
use tokio::sync::watch;

use super::prepare::Preparation;
use super::{StarterLink, contact, to_json};
use crate::cluster::register::ONLY_METADATA;
use crate::status::pod_census::PodCensus;

/// The timeout of a report. One with log lines and its response take 10 s at 9 kbit/s.
const SYNC_MAX: Duration = Duration::from_secs(20);

/// The digits of a key's fingerprint in a report.
const KEY_DIGITS: usize = 16;

type Work<'a> = Option<BoxFuture<'a, In>>;

pub(crate) struct Driver {
    pub(crate) link: StarterLink,
    pub(crate) preparation: Preparation,
    pub(crate) node: NodeName,
    /// The annotations of the Node; `None` until a control node has sent them.
    pub(crate) annotations: watch::Receiver<Option<Tree>>,
    pub(crate) ready: watch::Receiver<bool>,
    pub(crate) heard: watch::Receiver<bool>,
    pub(crate) links: watch::Receiver<usize>,
    pub(crate) census: Arc<PodCensus>,
}

impl Driver {
    pub(crate) async fn run(self, stop: Stop) {
        stop.or(futures_util::future::join(self.follow(), self.report_contact())).await;
    }

    /// Tells the starter that the cluster can reach this version. That costs no request while heartbeats succeed.
    async fn report_contact(&self) {
        while self.link.protocol() > 1 {
            let beats = *self.heard.borrow() && *self.links.borrow() > 0;
            let is_watching = self.annotations.borrow().is_some();
            if is_watching && (beats || contact::reaches(&self.preparation.client, &self.node).await) {
                self.link.send(Message::Contact);
            }
            tokio::time::sleep(Duration::from_millis(CONTACT_EVERY_MS)).await;
        }
    }

    async fn follow(&self) {
        let began = Instant::now();
        let now = || Time::from_ms(i64::try_from(began.elapsed().as_millis()).unwrap_or(i64::MAX));
        let mut statuses = self.link.status.clone();
        let mut annotations = self.annotations.clone();
        let mut out = Vec::new();
        let mut updater = Updater::new(now(), statuses.borrow_and_update().clone(), &mut out);
        let mut preparing: Work<'_> = None;
        let mut syncing: Work<'_> = None;
        let mut written = String::new();
        loop {
            self.preparation.engine.volumes().set_allows_new_formats(self.link.allows_new_formats());
            for action in std::mem::take(&mut out) {
                match action {
                    Out::Keep(versions) => {
                        preparing = None;
                        self.preparation.keep_only(versions).await;
                    }
                    Out::Prepare(request) => {
                        let status = updater.status().clone();
                        preparing = Some(Box::pin(async { In::Prepared(self.preparation.run(request, status).await) }));
                    }
                    Out::Sync(mut report) => {
                        report.keys = self
                            .preparation
                            .keys
                            .lock()
                            .trusted
                            .keys()
                            .map(|key| key[..KEY_DIGITS].to_owned())
                            .collect();
                        let report = to_json(&report);
                        if report != written {
                            tracing::info!(%report, "the state of updates changed");
                            written.clone_from(&report);
                        }
                        syncing = Some(Box::pin(async {
                            In::Synced(tokio::time::timeout(SYNC_MAX, self.sync(report)).await.ok().flatten())
                        }));
                    }
                    Out::Send(message) => self.link.send(message),
                }
            }
            let wait = updater.next_wake().map(|at| Duration::from_millis(at.ms_since(now())));
            let input = tokio::select! {
                Some(input) = finish(&mut preparing) => input,
                Some(input) = finish(&mut syncing) => input,
                Ok(()) = statuses.changed() => In::Starter(statuses.borrow_and_update().clone()),
                Ok(()) = annotations.changed() => {
                    let Some(seen) = annotations.borrow_and_update().clone() else { continue };
                    if syncing.is_none() && !written.is_empty() && seen[REPORT_ANNOTATION] != written {
                        updater.handle(now(), In::ReportLost, &mut out);
                    }
                    In::Asked(asked(&seen))
                }
                () = tokio::time::sleep(wait.unwrap_or(Duration::MAX)) => {
                    updater.wake(now(), &mut out);
                    continue;
                }
            };
            updater.handle(now(), input, &mut out);
        }
    }

    async fn sync(&self, report: String) -> Option<Contact> {
        let path = resource_path("", "v1", "nodes", None, Some(self.node.as_str()));
        let patch = json!({"metadata": {"annotations": {REPORT_ANNOTATION: report}}});
        let body = Some(("application/merge-patch+json", patch.to_string().into()));
        let response = self.preparation.client.request(Method::PATCH, &path, ONLY_METADATA, body).await.ok()?;
        if !response.status.is_success() {
            tracing::warn!(status = %response.status, "the control node refused the report on updates");
            return None;
        }
        let node: Tree = serde_json::from_slice(&response.body).ok()?;
        let is_ready = *self.ready.borrow() && *self.links.borrow() > 0;
        let pods = if is_ready { self.census.take().await } else { None };
        let time = response.date().unwrap_or_else(dhow_tasks::now);
        Some(Contact { asked: asked(&node["metadata"]["annotations"]), time, pods })
    }
}

async fn finish(work: &mut Work<'_>) -> Option<In> {
    let input = work.as_mut()?.await;
    *work = None;
    Some(input)
}

fn asked(annotations: &Tree) -> Asked {
    let request = annotations[REQUEST_ANNOTATION].as_str().and_then(|text| {
        let warn = |err: &serde_json::Error| tracing::warn!(%err, "ignoring an invalid `{REQUEST_ANNOTATION}`");
        serde_json::from_slice(text.as_bytes()).inspect_err(warn).ok()
    });
    Asked { request, restart: annotations[RESTART_ANNOTATION].as_str().unwrap_or_default().to_owned() }
}
