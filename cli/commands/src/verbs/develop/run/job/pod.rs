//! Manages the life of the Job: its creation, the start of its Pod, the renewal of its deadline, and its deletion.

use super::tell;
use crate::kube::{Session, escape, items, name_of};
use anyhow::{Context as _, bail};
use dhow_cli_core::run::job::start::{Step, Wait, end_of};
use dhow_cli_core::run::job::{LEASE, RENEWAL_PERIOD, renewal};
use dhow_client::{ClientError, PatchType, resource_path};
use serde_json::{Value as Tree, json};
use std::convert::Infallible;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// The first and the longest pause between two looks at the cluster.
const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_secs(1);

/// The time for the Job and its Pod to disappear. After it, the user is told.
const DELETION_TIMEOUT: Duration = Duration::from_secs(15);

/// The time for a node to report the end of a Pod whose session has failed.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// A Job that lives as long as this process renews it.
pub(super) struct Lease<'a> {
    session: &'a Session,
    name: &'a str,
    began: Instant,
}

impl<'a> Lease<'a> {
    pub(super) fn new(session: &'a Session, name: &'a str) -> Self {
        Self { session, name, began: Instant::now() }
    }

    pub(super) async fn create(&self, job: &Tree) -> anyhow::Result<()> {
        let jobs = resource_path("batch", "v1", "jobs", Some(&self.session.namespace), None);
        self.session.client.create(&jobs, job).await.map(drop).context("creating the Job")
    }

    /// Waits for the container to run, and returns the name of its Pod.
    pub(super) async fn running_pod(&self) -> anyhow::Result<String> {
        let mut wait = Wait::default();
        loop {
            let pod = self.pod().await.context("looking for the Job's Pod")?;
            let events = self.events(if pod.is_null() { self.name } else { name_of(&pod) }).await;
            match wait.observe(self.began.elapsed(), &pod, items(&events)) {
                Step::Running => return Ok(name_of(&pod).to_owned()),
                Step::Continue => {}
                Step::Tell(why) => tell(format!("waiting: {why}")),
                Step::GiveUp(why) => bail!("the Job's Pod cannot start: {why}"),
            }
            pause(self.began).await;
        }
    }

    /// Adds the reason for the end of the Pod to an error, if the Pod has ended.
    pub(super) async fn explain(&self, err: anyhow::Error) -> anyhow::Error {
        let began = Instant::now();
        let ended = async {
            loop {
                let pod = self.pod().await.ok()?;
                let why = if pod.is_null() { Some("it was deleted".to_owned()) } else { end_of(&pod) };
                if why.is_some() {
                    return why;
                }
                pause(began).await;
            }
        };
        match timeout(STATUS_TIMEOUT, ended).await {
            Ok(Some(why)) => err.context(format!("the Job's Pod has ended ({why})")),
            _ => err,
        }
    }

    /// Moves the Job's deadline ahead, until it is dropped.
    pub(super) async fn renew(&self) -> Infallible {
        let path = self.path();
        loop {
            sleep(RENEWAL_PERIOD).await;
            let patch = renewal(self.began.elapsed());
            let renewed = timeout(RENEWAL_PERIOD / 4, self.session.client.patch(&path, PatchType::Merge, &patch)).await;
            if let Ok(Err(err)) = renewed {
                tell(format!("warning: extending the Job's deadline failed, so the tool may be stopped: {err}"));
            }
        }
    }

    /// Deletes the Job and its Pod, and waits until they are gone. A failure does not change the tool's result.
    pub(super) async fn delete(&self) {
        let path = self.path();
        let began = Instant::now();
        let deleted = async {
            let mut answer = self.session.client.delete(&path, Some(&json!({"propagationPolicy": "Foreground"}))).await;
            while answer.is_ok() {
                pause(began).await;
                answer = self.session.client.get(&path).await;
            }
            answer.err().filter(|err| !err.is(404))
        };
        let why = match timeout(DELETION_TIMEOUT, deleted).await {
            Ok(None) => return,
            Ok(Some(err)) => err.to_string(),
            Err(_) => "the cluster has not confirmed it in time".to_owned(),
        };
        let minutes = LEASE.as_secs() / 60;
        tell(format!("warning: deleting job/{} failed: {why}; it expires within {minutes} minutes", self.name));
    }

    /// Returns the Job's Pod, or null.
    async fn pod(&self) -> Result<Tree, ClientError> {
        let pods = resource_path("", "v1", "pods", Some(&self.session.namespace), None);
        let selector = escape(&format!("batch.kubernetes.io/job-name={}", self.name));
        let list = self.session.client.get(&format!("{pods}?labelSelector={selector}")).await?;
        Ok(items(&list).first().cloned().unwrap_or_default())
    }

    /// Lists the events of an object. They only explain a delay, so a user who may not read them gets none.
    async fn events(&self, object: &str) -> Tree {
        let events = resource_path("", "v1", "events", Some(&self.session.namespace), None);
        let selector = escape(&format!("involvedObject.name={object}"));
        self.session.client.get(&format!("{events}?fieldSelector={selector}")).await.unwrap_or_default()
    }

    fn path(&self) -> String {
        resource_path("batch", "v1", "jobs", Some(&self.session.namespace), Some(self.name))
    }
}

/// Sleeps between two looks. Most waits are short, so the pause grows with the time since `began`.
async fn pause(began: Instant) {
    sleep((began.elapsed() / 10).clamp(POLL_MIN, POLL_MAX)).await;
}
