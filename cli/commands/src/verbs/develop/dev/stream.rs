//! Prints the logs of a project's Pods, and the problems of its objects.

use crate::kube::{Session, escape, name_of};
use crate::output;
use crate::project::rollout::{Location, present, uid};
use dhow_cli_core::project::rollout::container_statuses;
use dhow_client::{Event, Method, resource_path};
use dhow_diagnosis::Ref;
use dhow_tasks::boxed;
use http_body_util::BodyExt as _;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::instrument::WithSubscriber as _;
use tracing::subscriber::NoSubscriber;

/// The logs that are followed at a time in a namespace. Further containers are named in a warning.
const FOLLOWED_MAX: usize = 100;

/// The length at which a line without an end is printed.
const LINE_BYTES_MAX: usize = 64 << 10;

/// The interval at which the connection to the cluster is checked.
const OUTAGE_CHECK: Duration = Duration::from_secs(2);

/// The pause between two diagnoses. It is at least ten times as long as the last one took.
const DIAGNOSIS_PAUSE: Duration = Duration::from_secs(5);

pub(super) struct Stream {
    session: Arc<Session>,
    /// The query that selects the project's Pods.
    selector: String,
    objects: watch::Sender<Vec<Location>>,
    namespaces: BTreeSet<String>,
    tasks: JoinSet<()>,
}

impl Stream {
    pub(super) fn new(session: Arc<Session>, selector: String) -> Self {
        let mut tasks = JoinSet::new();
        tasks.spawn(boxed(outages(session.clone())));
        Self { session, selector, objects: watch::Sender::default(), namespaces: BTreeSet::new(), tasks }
    }

    /// Follows the namespaces of these objects.
    pub(super) fn follow(&mut self, objects: Vec<Location>) {
        let namespaces: Vec<String> = objects.iter().map(|at| at.namespace.clone()).collect();
        self.objects.send_replace(objects);
        for namespace in namespaces.into_iter().filter(|namespace| self.namespaces.insert(namespace.clone())) {
            self.tasks.spawn(boxed(
                problems(self.session.clone(), namespace.clone(), self.objects.subscribe())
                    .with_subscriber(NoSubscriber::new()),
            ));
            self.tasks.spawn(boxed(
                logs(self.session.clone(), namespace, self.selector.clone()).with_subscriber(NoSubscriber::new()),
            ));
        }
    }
}

/// Reports once that the cluster is unreachable, in place of the warnings that each watch would log at each retry.
async fn outages(session: Arc<Session>) {
    let mut was_reachable = true;
    loop {
        tokio::time::sleep(OUTAGE_CHECK).await;
        let is_reachable = session.client.get("/version").await.is_ok();
        match (std::mem::replace(&mut was_reachable, is_reachable), is_reachable) {
            (true, false) => output::note("warning: the cluster is unreachable; if it has stopped, run `dhow up -d`"),
            (false, true) => output::note("the cluster is reachable again"),
            _ => {}
        }
    }
}

/// Prints each problem when it appears, if it concerns the objects or those whose names derive from them.
async fn problems(session: Arc<Session>, namespace: String, objects: watch::Receiver<Vec<Location>>) {
    let is_own = |object: &Ref| {
        let derives = |at: &Location| {
            object.name.strip_prefix(&at.name).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
        };
        object.namespace == namespace && objects.borrow().iter().any(derives)
    };
    let mut printed = BTreeSet::new();
    let mut pause = DIAGNOSIS_PAUSE;
    loop {
        tokio::time::sleep(pause).await;
        let began = Instant::now();
        let report = dhow_diagnosis::examine(&session.client, Some(&namespace)).await;
        pause = DIAGNOSIS_PAUSE.max(10 * began.elapsed());
        let before = std::mem::take(&mut printed);
        for problem in report.problems.iter().filter(|one| is_own(&one.object) || one.affects.iter().any(is_own)) {
            let key = (problem.object.clone(), problem.code);
            if !before.contains(&key) {
                output::line(format!("problem: {}", problem.heading()));
                problem.details().iter().for_each(|detail| output::line(format!("  {detail}")));
            }
            printed.insert(key);
        }
    }
}

/// Prints the log and the exit code of each run of each container.
async fn logs(session: Arc<Session>, namespace: String, selector: String) {
    let pods = resource_path("", "v1", "pods", Some(&namespace), None);
    let mut watcher = session.client.watch(&format!("{pods}?{selector}"));
    // The logs and exits that have been printed, by Pod UID.
    let mut seen: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let mut tasks = JoinSet::new();
    loop {
        let event = watcher.next().await;
        while tasks.try_join_next().is_some() {}
        if let Event::Deleted(pod) = &event {
            seen.remove(&uid(pod));
        }
        for pod in present(event) {
            for status in container_statuses(&pod) {
                if let Some(code) = status["state"]["terminated"]["exitCode"].as_i64()
                    && pod["metadata"]["deletionTimestamp"].is_null()
                    && seen
                        .entry(uid(&pod))
                        .or_default()
                        .insert(format!("exit {} {}", status["name"], status["restartCount"]))
                {
                    let [name, reason] = [&status["name"], &status["state"]["terminated"]["reason"]]
                        .map(|it| it.as_str().unwrap_or_default());
                    output::line(format!("{name} exited with code {code} ({reason})"));
                }
                let has_run = status["state"]["waiting"].is_null() || status["lastState"]["terminated"].is_object();
                let container = status["name"].as_str().unwrap_or_default().to_owned();
                let run = format!("log {container} {}", status["restartCount"]);
                if !has_run || !seen.entry(uid(&pod)).or_default().insert(run) {
                    continue;
                }
                if tasks.len() >= FOLLOWED_MAX {
                    output::note(format!(
                        "warning: more than {FOLLOWED_MAX} containers run; see `dhow logs {}`",
                        name_of(&pod)
                    ));
                    continue;
                }
                let path = format!("{pods}/{}/log?follow=true&container={}", name_of(&pod), escape(&container));
                tasks.spawn(boxed(print_log(session.clone(), path, container)));
            }
        }
    }
}

async fn print_log(session: Arc<Session>, path: String, container: String) {
    // The Pod may be gone already.
    let response = session.client.stream(Method::GET, &path, "*/*", None).await;
    let Some(response) = response.ok().filter(|response| response.status().is_success()) else { return };
    let print = |line: &[u8]| output::line(format!("{container} | {}", String::from_utf8_lossy(line).trim_end()));
    let mut body = response.into_body();
    let mut line = Vec::new();
    while let Some(Ok(frame)) = body.frame().await {
        for piece in frame.data_ref().into_iter().flat_map(|data| data.split_inclusive(|byte| *byte == b'\n')) {
            line.extend_from_slice(piece);
            if line.ends_with(b"\n") || line.len() >= LINE_BYTES_MAX {
                print(&std::mem::take(&mut line));
            }
        }
    }
    if !line.is_empty() {
        print(&line);
    }
}
