//! Applies a project's objects, and waits for its workloads.

use crate::apply::{self, DryRun};
use crate::kube::{Discovery, Resource, Session, escape, items, name_of};
use crate::output;
use crate::waiting::explaining;
use anyhow::{Context as _, anyhow, bail};
use dhow_api::meta;
use dhow_cli_core::project::objects::{self, Images};
use dhow_cli_core::project::rollout::{
    has_crashed, has_images_of, is_complete, is_running, is_serving, is_workload, replaces_quick_code,
};
use dhow_cli_core::project::start::{self, Sample, Start};
use dhow_cli_core::selector;
use dhow_client::{Event, resource_path};
use dhow_diagnosis::{container_failure, creation_failure};
use futures_util::future::{join_all, try_join_all};
use serde_json::Value as Tree;
use std::collections::BTreeSet;
use std::time::Duration;

/// The time that the kinds of a new CustomResourceDefinition may take to appear, and the interval of the checks.
const NEW_KIND_TIMEOUT: Duration = Duration::from_secs(5);
const NEW_KIND_RETRY: Duration = Duration::from_millis(20);

/// The interval at which terminating Pods are checked.
const STOP_RETRY: Duration = Duration::from_millis(10);

/// The interval at which the earlier run of a Job is checked.
const JOB_RETRY: Duration = Duration::from_millis(200);

/// The time for which a new program without a readiness probe may compute before a command stops watching it.
const LOADING_MAX: Duration = Duration::from_secs(60);

/// The place of an object in the API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Location {
    pub(crate) resource: Resource,
    pub(crate) namespace: String,
    pub(crate) name: String,
}

impl Location {
    pub(crate) fn path(&self) -> String {
        self.resource.path(Some(&self.namespace), Some(&self.name))
    }

    /// The list that has only this object.
    fn alone(&self) -> String {
        format!(
            "{}?fieldSelector=metadata.name%3D{}",
            self.resource.path(Some(&self.namespace), None),
            escape(&self.name)
        )
    }

    /// Compares all but the API version.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.label() == other.label() && self.namespace == other.namespace
    }

    pub(crate) fn label(&self) -> String {
        self.resource.label(&self.name)
    }
}

/// Pins the images of the manifests, and warns about components that they do not use.
pub(crate) fn plan(manifests: Vec<Tree>, images: &Images) -> Vec<Tree> {
    let plan = objects::plan(manifests, images);
    for name in plan.unused {
        output::note(format!("warning: component `{name}` does not run, because no manifest has `image: {name}`"));
    }
    plan.objects
}

/// One application of a project's objects.
pub(crate) struct Rollout<'a> {
    session: &'a Session,
    discovery: Discovery,
    has_definitions: bool,
    workloads: Vec<Workload>,
}

struct Workload {
    at: Location,
    /// The list of its Pods.
    pods: String,
    /// The UIDs of its Pods from before a change, whose failures say nothing about the new version.
    earlier: BTreeSet<String>,
    manifest: Tree,
}

impl<'a> Rollout<'a> {
    pub(crate) async fn begin(session: &'a Session) -> anyhow::Result<Self> {
        let discovery = Discovery::fetch(&session.client).await?;
        Ok(Self { session, discovery, has_definitions: false, workloads: Vec::new() })
    }

    pub(crate) async fn locate(&mut self, object: &Tree) -> anyhow::Result<Location> {
        let deadline = tokio::time::Instant::now() + NEW_KIND_TIMEOUT;
        while self.has_definitions && self.discovery.of(object).is_err() && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(NEW_KIND_RETRY).await;
            self.discovery = Discovery::fetch(&self.session.client).await?;
        }
        let resource = self.discovery.of(object)?.clone();
        anyhow::ensure!(!name_of(object).is_empty(), "a {} has no `metadata.name`", resource.kind);
        let named = object["metadata"]["namespace"].as_str().filter(|_| resource.namespaced);
        Ok(Location { namespace: self.session.scope.of(named)?.to_owned(), name: name_of(object).to_owned(), resource })
    }

    /// Applies an object, and returns the line that `dhow apply` prints for it.
    pub(crate) async fn apply(&mut self, at: &Location, object: &Tree) -> anyhow::Result<String> {
        let pods = selector::of_pods(object).filter(|_| is_workload(object)).map(|selector| {
            let pods = resource_path("", "v1", "pods", Some(&at.namespace), None);
            format!("{pods}?labelSelector={}", escape(&selector.to_string()))
        });
        let before = match &pods {
            Some(pods) => self.session.client.get(pods).await?,
            None => Tree::Null,
        };
        let applied = apply::apply_one(self.session, &self.discovery, object, DryRun::None).await;
        let line = applied.with_context(|| format!("applying {}", at.label()))?;
        self.has_definitions |= object["kind"] == "CustomResourceDefinition";
        if let Some(pods) = pods {
            let earlier = items(&before).iter().filter(|_| !line.ends_with("unchanged")).map(uid).collect();
            self.workloads.push(Workload { at: at.clone(), pods, earlier, manifest: object.clone() });
        }
        Ok(line)
    }

    /// Runs a Job to its end, in place of its earlier run. Fails at once if one of its containers cannot start.
    pub(crate) async fn run_job(&mut self, at: &Location, object: &Tree) -> anyhow::Result<()> {
        self.remove_earlier_run(at).await?;
        output::line(self.apply(at, object).await?);
        let pods = pods_of_job(at, &self.session.client.get(&at.path()).await?);
        let job = tokio::select! {
            job = self.ended_job(at) => job.with_context(|| format!("{} was deleted before it ended", at.label()))?,
            failure = self.first_start_failure(&pods) => {
                bail!("{} cannot start, so no workload was changed: {failure}", at.label())
            }
        };
        if !has_condition(&job, "Complete") {
            bail!(
                "{} failed, so no workload was changed\nhint: `dhow logs job/{} --search` shows why",
                at.label(),
                at.name
            );
        }
        output::line(format!("{} completed", at.label()));
        Ok(())
    }

    /// Deletes a Job as soon as it has ended or runs nothing, because one that cannot start never ends.
    async fn remove_earlier_run(&self, at: &Location) -> anyhow::Result<()> {
        let client = &self.session.client;
        let mut has_said = false;
        let is_busy = |pod: &Tree| is_running(pod) && start_failure(pod).is_none();
        while let Some(job) = items(&client.get(&at.alone()).await?).first() {
            let pods = pods_of_job(at, job);
            if has_ended(job) || !items(&client.get(&pods).await?).iter().any(is_busy) {
                let options =
                    serde_json::json!({"propagationPolicy": "Background", "preconditions": {"uid": uid(job)}});
                client.delete(&at.path(), Some(&options)).await?;
                // A Pod may have started meanwhile, and two runs must not overlap.
                let may_run = |pod: &Tree| !matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
                while !has_ended(job) && items(&client.get(&pods).await?).iter().any(may_run) {
                    tokio::time::sleep(JOB_RETRY).await;
                }
                break;
            }
            if !std::mem::replace(&mut has_said, true) {
                let label = at.label();
                let name = &at.name;
                output::note(format!("waiting for the earlier run of {label}; `dhow delete job {name}` stops it"));
            }
            tokio::time::sleep(JOB_RETRY).await;
        }
        Ok(())
    }

    /// Resolves when a Pod of a list cannot start.
    async fn first_start_failure(&self, pods: &str) -> String {
        let mut watcher = self.session.client.watch(pods);
        loop {
            if let Some(failure) = present(watcher.next().await).iter().find_map(start_failure) {
                return failure;
            }
        }
    }

    /// Waits until a Job has ended or does not exist.
    async fn ended_job(&self, at: &Location) -> Option<Tree> {
        let mut watcher = self.session.client.watch(&at.alone());
        loop {
            let job = present(watcher.next().await).pop()?;
            if has_ended(&job) {
                return Some(job);
            }
        }
    }

    /// Deletes the failing Pods of StatefulSets that have changed, because such a Pod blocks the update.
    pub(crate) async fn unblock_stateful_sets(&self) -> anyhow::Result<()> {
        for workload in self.workloads.iter().filter(|workload| workload.at.resource.kind == "StatefulSet") {
            let pods = self.session.client.get(&workload.pods).await?;
            let is_blocking = |pod: &&Tree| {
                let owner = &pod["metadata"]["ownerReferences"][0];
                let is_own = owner["kind"] == "StatefulSet" && owner["name"] == *workload.at.name;
                is_own && workload.earlier.contains(&uid(pod)) && container_failure(pod).is_some()
            };
            for pod in items(&pods).iter().filter(is_blocking) {
                let path = resource_path("", "v1", "pods", Some(&workload.at.namespace), Some(name_of(pod)));
                let only_this = serde_json::json!({"preconditions": {"uid": uid(pod)}});
                // The controller may have replaced it meanwhile.
                let _deleted = self.session.client.delete(&path, Some(&only_this)).await;
            }
        }
        Ok(())
    }

    /// Waits until all workloads run their new version, or a Pod of that version fails.
    pub(crate) async fn wait(&self) -> anyhow::Result<()> {
        let completions = self.workloads.iter().map(|workload| async {
            let completion = self.completion(&workload.at);
            let completed = explaining(self.session, &workload.at.namespace, &workload.manifest, completion).await;
            completed.with_context(|| format!("rolling out {}", workload.at.label()))
        });
        tokio::select! {
            completed = try_join_all(completions) => completed.map(drop),
            failure = self.failure() => Err(failure),
        }
    }

    /// Waits until the new programs have [loaded](until_loaded).
    pub(crate) async fn wait_for_loading(&self) {
        let each = self
            .workloads
            .iter()
            .map(|Workload { pods, earlier, .. }| until_loaded(self.session, pods, |pod| !earlier.contains(&uid(pod))));
        join_all(each).await;
    }

    /// Waits until the nodes have stopped the terminating Pods. A rollout is complete before that, while a node may
    /// still send them requests.
    pub(crate) async fn wait_for_stops(&self) -> anyhow::Result<()> {
        let is_stopping = |pod: &Tree| dhow_api::meta::is_ready(pod) && !is_serving(pod);
        for workload in &self.workloads {
            while items(&self.session.client.get(&workload.pods).await?).iter().any(is_stopping) {
                tokio::time::sleep(STOP_RETRY).await;
            }
        }
        Ok(())
    }

    /// Resolves when a Pod of the new version fails.
    pub(crate) async fn failure(&self) -> anyhow::Error {
        let failures = self.workloads.iter().map(|Workload { at, pods, earlier, manifest }| async move {
            let mut pods = self.session.client.watch(pods);
            loop {
                let mut new = present(pods.next().await);
                new.retain(|pod| {
                    !earlier.contains(&uid(pod)) && has_images_of(manifest, pod) && !replaces_quick_code(pod)
                });
                if let Some(failure) = new.iter().find_map(container_failure) {
                    return Err::<(), _>(anyhow!("rolling out {}: {failure}", at.label()));
                }
            }
        });
        match try_join_all(failures).await {
            Err(failure) => failure,
            Ok(_) => std::future::pending().await,
        }
    }

    async fn completion(&self, at: &Location) -> anyhow::Result<()> {
        let mut watcher = self.session.client.watch(&at.alone());
        loop {
            let workload = present(watcher.next().await).pop().context("it was deleted")?;
            if is_complete(&workload) {
                return Ok(());
            }
            if let Some(reason) = creation_failure(&workload) {
                bail!("{reason}");
            }
        }
    }
}

/// Waits until the program in one new Pod of a list first waits. Without a readiness probe, a Pod is available while it
/// loads, and may still fail. Returns at once for a user who cannot read the node's statistics.
pub(crate) async fn until_loaded(session: &Session, pods: &str, is_new: impl Fn(&Tree) -> bool) {
    let list = session.client.get(pods).await.unwrap_or_default();
    let has_probe = |it: &Tree| it["readinessProbe"].is_object() || it["startupProbe"].is_object();
    let is_watched =
        |pod: &&Tree| is_new(pod) && is_serving(pod) && !meta::list(pod, "spec.containers").iter().any(has_probe);
    let Some(pod) = items(&list).iter().find(is_watched) else { return };
    let began = tokio::time::Instant::now();
    let mut samples = Start::default();
    while began.elapsed() < LOADING_MAX {
        let summary = node_summary(session, meta::text(pod, "spec.nodeName"));
        let Ok(Ok(summary)) = tokio::time::timeout_at(began + LOADING_MAX + start::WINDOW, summary).await else {
            return;
        };
        let statistics = start::statistics(&summary, pod).filter(|it| !start::has_clients(it));
        let Some(cpu) = statistics.and_then(start::cpu_time) else { return };
        samples.add(Sample { age: began.elapsed(), cpu, has_slept: None });
        if samples.has_waited(start::WINDOW) {
            return;
        }
        tokio::time::sleep(start::WINDOW).await;
    }
    output::note(format!("warning: Pod {} has not waited yet, so it may still be loading", name_of(pod)));
}

/// Reads the processor time of a node's Pods.
pub(crate) async fn node_summary(session: &Session, node: &str) -> anyhow::Result<Tree> {
    let path = format!("/api/v1/nodes/{node}/proxy/stats/summary?only_cpu_and_memory=true");
    session.client.get(&path).await.context("reading the node's statistics")
}

/// The list of the Pods of this run of a Job.
fn pods_of_job(at: &Location, job: &Tree) -> String {
    let own = || format!("batch.kubernetes.io/controller-uid={}", uid(job));
    let selector = selector::of_pods(job).map_or_else(own, |selector| selector.to_string());
    format!("{}?labelSelector={}", resource_path("", "v1", "pods", Some(&at.namespace), None), escape(&selector))
}

/// Explains a container that cannot start. After a crash, the Job decides whether to try again.
fn start_failure(pod: &Tree) -> Option<String> {
    container_failure(pod).filter(|_| !has_crashed(pod)).map(|failure| failure.to_string())
}

fn has_ended(job: &Tree) -> bool {
    has_condition(job, "Complete") || has_condition(job, "Failed")
}

fn has_condition(job: &Tree, kind: &str) -> bool {
    dhow_api::meta::condition(job, kind).is_some_and(|condition| condition["status"] == "True")
}

/// The objects that exist according to an event.
pub(crate) fn present(event: Event) -> Vec<Tree> {
    match event {
        Event::Restarted(objects) => objects,
        Event::Applied(object) => vec![object],
        Event::Deleted(_) => Vec::new(),
    }
}

pub(crate) fn uid(object: &Tree) -> String {
    object["metadata"]["uid"].as_str().unwrap_or_default().to_owned()
}
