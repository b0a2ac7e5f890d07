//! The requests of the keeper. A node that keeps nothing sends only one for each new template.

use std::collections::BTreeMap;
use std::time::Duration;

use dhow_agent::k8s::Pod;
use dhow_agent::{PodRef, Written};
use dhow_api::{Tree, meta};
use dhow_client::{Client, ClientError, Method, refusal, resource_path};
use dhow_fleet::restore::{DISCARD, KEPT, Kept, Mark, Verdict, Version, WITHHELD, judge, sources, stand_in};
use dhow_types::Uid;
use serde_json::json;
use tokio::time::Instant;

use super::{Hold, Keeper, uid_of};
use crate::cluster::register::ONLY_METADATA;
use crate::last_known::content;
use crate::last_known::sources::{Source, revision_name};
use crate::pods::{Pods, api};

/// The interval of comparisons with an unchanged Pod. Without waves, its ConfigMaps can change.
const COMPARE_EVERY: Duration = Duration::from_secs(300);
/// The time that a DaemonSet has to give the node a Pod, before its lack is a difference.
const ABSENCE: Duration = Duration::from_secs(15);

#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("writing a withheld Pod failed")]
    Unwritten,
}

impl Keeper {
    pub(super) async fn reconcile(&mut self) -> Result<(), RequestError> {
        let annotations = self.pods.node_annotations.borrow().clone();
        let annotation = |key: &str| annotations.as_ref().and_then(|all| all[key].as_str());
        let mut result = Ok(());
        for ((namespace, set), hold) in &mut self.holds {
            let mut discarded = annotation(DISCARD).unwrap_or_default().split(',');
            let is_discarded = discarded.any(|name| name.trim().split_once('/') == Some((namespace, set)));
            let step = async {
                if !hold.is_ending() && (is_discarded || hold.compare(&self.pods).await?) {
                    self.out.push(hold.end());
                }
                hold.tend(&self.pods).await
            };
            result = result.and(step.await);
        }
        if annotations.is_some() {
            self.report(annotation(KEPT)).await?;
        }
        while let Some(pod) = self.marked.last() {
            let status = json!({"conditions": [{"type": WITHHELD, "$patch": "delete"}]});
            write_status(&self.pods, pod, status.to_string()).await?;
            self.marked.pop();
        }
        self.save_templates().await?;
        result
    }

    /// Lists the differences on the Node. A release after that is a decision about them.
    async fn report(&self, shown: Option<&str>) -> Result<(), ClientError> {
        let saved = &self.pods.last_known;
        let reported = || self.holds.values().filter(|hold| hold.differences.is_some());
        let is_unmarked = |hold: &Hold| saved.kept().borrow().pods.get(uid_of(&hold.own)) == Some(&None);
        let report = Kept::report(reported().filter_map(|hold| hold.differences.clone()));
        if report.as_deref() == shown && !reported().any(is_unmarked) {
            return Ok(());
        }
        let path = resource_path("", "v1", "nodes", None, Some(self.pods.location.node.as_str()));
        let patch = json!({"metadata": {"annotations": {KEPT: report}}}).to_string();
        let body = Some(("application/merge-patch+json", patch.into()));
        let response = self.pods.client.request(Method::PATCH, &path, ONLY_METADATA, body).await?;
        if !response.status.is_success() {
            return Err(refusal(response.status.as_u16(), &response.body));
        }
        let node: Tree = serde_json::from_slice(&response.body).unwrap_or_default();
        let revision = meta::text(&node, "metadata.resourceVersion").parse().ok();
        let mark = revision.zip(response.date()).map(|(revision, time)| Mark { revision, time });
        saved.change_kept(|kept| {
            for hold in reported() {
                kept.pods.entry(uid_of(&hold.own).to_owned()).and_modify(|known| *known = known.or(mark));
            }
        });
        Ok(())
    }

    async fn save_templates(&mut self) -> Result<(), ClientError> {
        while let Some((namespace, name)) = self.templates.first() {
            let revision = match self.pods.client.get(&Source::Template.path(namespace, name)).await {
                // A control node of an earlier release refuses.
                Err(err) if err.is(403) || err.is(404) => Tree::Null,
                result => result?,
            };
            let mut template = revision["data"]["spec"]["template"].clone();
            meta::remove(&mut template, "$patch");
            let saved = json!({"template": template, "applied": meta::text(&revision, "metadata.creationTimestamp")});
            self.pods.last_known.put_object(Source::Template.key(namespace, name), &saved);
            self.templates.pop_first();
        }
        Ok(())
    }
}

impl Hold {
    /// Returns the Pod that would replace the kept one. During a surge, that is the one without the kept Pod's status.
    fn successor(&self) -> Option<&Pod> {
        let active = self.withheld.values().filter(|pod| pod.metadata.deletion_timestamp.is_none());
        active.min_by_key(|pod| is_marked(pod)).map(|pod| &**pod)
    }

    /// Returns whether the node is to follow the store, and otherwise updates the differences.
    async fn compare(&mut self, pods: &Pods) -> Result<bool, ClientError> {
        let now = Instant::now();
        let uid = self.successor().map(|pod| uid_of(pod).to_owned());
        if self.compared.as_ref().is_some_and(|(known, until)| *known == uid && now < *until) {
            return Ok(false);
        }
        self.absent_from = uid.is_none().then(|| self.absent_from.unwrap_or(now + ABSENCE));
        if let Some(until) = self.absent_from.filter(|until| now < *until) {
            self.compared = Some((uid, until));
            return Ok(false);
        }
        let stored = match self.successor() {
            Some(pod) => Some(read(&pods.client, pod).await?),
            None => None,
        };
        let own = pods.last_known.version_of(&self.own);
        let lost = pods.last_known.lost_in(meta::namespace(&own.pod));
        let mark = pods.last_known.kept().borrow().pods.get(uid_of(&self.own)).copied().flatten();
        let stored = stored.as_ref().map(|(version, revision)| (version, revision));
        let Verdict::Keep(differences) = judge(&own, stored, &lost, mark) else { return Ok(true) };
        self.differences = Some(differences);
        self.compared = Some((uid, now + COMPARE_EVERY));
        Ok(false)
    }

    /// Does for the withheld Pods what the runner would: confirms their deletion, and reports a status.
    async fn tend(&mut self, pods: &Pods) -> Result<(), RequestError> {
        for pod in self.withheld.values().filter(|pod| pod.metadata.deletion_timestamp.is_some()) {
            // Only finalizers keep a Pod whose deletion is confirmed.
            if pod.metadata.deletion_grace_period_seconds != Some(0) {
                written(api::delete_pod(&pods.client, &pods.duties, &reference(pod)).await)?;
            }
        }
        let Some(pod) = self.successor().filter(|_| !self.is_ending()) else { return Ok(()) };
        let [own, withheld] = [&*self.own, pod].map(|pod| json!(pod));
        let wanted = (uid_of(pod).to_owned(), stand_in(&own, &withheld).to_string());
        // A control node marks the Pods of a silent node as not ready.
        if wanted != self.stood_in || meta::is_ready(&own) != meta::is_ready(&withheld) {
            write_status(pods, pod, wanted.1.clone()).await?;
            self.stood_in = wanted;
        }
        Ok(())
    }
}

/// Reads the configuration and the ControllerRevision of the store's Pod.
async fn read(client: &Client, pod: &Pod) -> Result<(Version, Tree), ClientError> {
    let get = async |path: String| match client.get(&path).await {
        Err(err) if err.is(404) => Ok(None),
        result => result.map(Some),
    };
    let tree = json!(pod);
    let namespace = meta::namespace(&tree);
    let mut contents = BTreeMap::new();
    for (resource, name) in sources(&tree) {
        let object = get(resource_path("", "v1", resource, Some(namespace), Some(&name))).await?;
        contents.insert((resource, name), content(object.as_ref()));
    }
    let revision = match get(Source::Template.path(namespace, &revision_name(pod).unwrap_or_default())).await {
        // The revision has been deleted, or the control node is of an earlier release.
        Err(err) if err.is(403) => None,
        result => result?,
    };
    Ok((Version { pod: tree, contents }, revision.unwrap_or_default()))
}

pub(super) fn is_marked(pod: &Pod) -> bool {
    pod.status.iter().flat_map(|status| status.conditions.iter().flatten()).any(|it| it.type_ == WITHHELD)
}

async fn write_status(pods: &Pods, pod: &Pod, status: String) -> Result<(), RequestError> {
    let outcomes = api::write_statuses(&pods.client, &pods.duties, &[(reference(pod), status)]).await;
    outcomes.into_iter().try_for_each(|(_, outcome)| written(outcome))
}

fn written(outcome: Written) -> Result<(), RequestError> {
    if matches!(outcome, Written::Retry) { Err(RequestError::Unwritten) } else { Ok(()) }
}

fn reference(pod: &Pod) -> PodRef {
    let [namespace, name] = [&pod.metadata.namespace, &pod.metadata.name].map(|it| it.as_deref().unwrap_or_default());
    PodRef { namespace: namespace.into(), name: name.into(), uid: Uid::new(uid_of(pod)) }
}
