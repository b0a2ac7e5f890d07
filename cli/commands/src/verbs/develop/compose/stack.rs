//! Finds and removes the objects of a Compose project in the cluster. The project's label marks them.

use crate::kube::{Discovery, Session, escape, items, name_of};
use crate::output;
use anyhow::{Context as _, bail};
use dhow_cli_core::compose::{PROJECT_LABEL, object_name};
use dhow_cli_core::words::Scope;
use dhow_client::{PatchType, resource_path};
use serde_json::{Value as Tree, json};
use std::time::Duration;

/// The time between two checks of a state that is awaited.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A kind of object in version `v1` of its group.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Kind {
    pub(super) name: &'static str,
    group: &'static str,
    plural: &'static str,
}

pub(super) const PODS: Kind = Kind { name: "Pod", group: "", plural: "pods" };
pub(super) const SERVICES: Kind = Kind { name: "Service", group: "", plural: "services" };
pub(super) const JOBS: Kind = Kind { name: "Job", group: "batch", plural: "jobs" };
pub(super) const DEPLOYMENTS: Kind = Kind { name: "Deployment", group: "apps", plural: "deployments" };
pub(super) const POLICIES: Kind = Kind { name: "NetworkPolicy", group: "networking.k8s.io", plural: "networkpolicies" };
pub(super) const CLAIMS: Kind = Kind { name: "PersistentVolumeClaim", group: "", plural: "persistentvolumeclaims" };

/// The kinds that `up` creates, in the order of their removal.
const KINDS: [Kind; 7] = [
    DEPLOYMENTS,
    JOBS,
    SERVICES,
    POLICIES,
    Kind { name: "ConfigMap", group: "", plural: "configmaps" },
    Kind { name: "Secret", group: "", plural: "secrets" },
    CLAIMS,
];

/// Objects that the cluster itself creates in every namespace.
const AUTOMATIC: [(&str, &str); 2] = [("ServiceAccount", "default"), ("ConfigMap", "kube-root-ca.crt")];

/// A project in a cluster.
pub(super) struct Stack {
    /// A session in the project's namespace.
    pub(super) session: Session,
    pub(super) project: String,
}

impl Kind {
    pub(super) fn of(object: &Tree) -> Self {
        Self::named(object["kind"].as_str().unwrap_or_default())
    }

    /// Returns whether an object of this kind is in a list of kinds and names.
    pub(super) fn is_listed(self, object: &Tree, list: &[(&str, String)]) -> bool {
        list.iter().any(|(kind, name)| *kind == self.name && name == name_of(object))
    }

    pub(super) fn named(name: &str) -> Self {
        *KINDS.iter().find(|kind| kind.name == name).expect("a plan has only the listed kinds")
    }
}

impl Stack {
    /// Uses the namespace of `--namespace`, or else the one that is named after the project.
    pub(super) fn new(mut session: Session, project: String) -> Self {
        if let Scope::Default(_) = session.scope {
            session.namespace = object_name(&project);
            session.scope = Scope::Default(session.namespace.clone());
        }
        Self { session, project }
    }

    pub(super) fn owns(&self, object: &Tree) -> bool {
        object["metadata"]["labels"][PROJECT_LABEL] == self.project
    }

    pub(super) fn path(&self, kind: Kind, name: Option<&str>) -> String {
        resource_path(kind.group, "v1", kind.plural, Some(&self.session.namespace), name)
    }

    /// Returns the path that lists the project's objects of a kind.
    pub(super) fn selection(&self, kind: Kind) -> String {
        format!("{}?labelSelector={}", self.path(kind, None), escape(&format!("{PROJECT_LABEL}={}", self.project)))
    }

    pub(super) async fn list(&self, kind: Kind) -> anyhow::Result<Vec<Tree>> {
        Ok(items(&self.session.client.get(&self.selection(kind)).await?).to_vec())
    }

    pub(super) async fn get(&self, kind: Kind, name: &str) -> anyhow::Result<Option<Tree>> {
        self.find(&self.path(kind, Some(name))).await
    }

    /// Creates a ConfigMap or a Secret, or replaces its data. Returns the line to print.
    pub(super) async fn replace(&self, object: &Tree) -> anyhow::Result<String> {
        let kind = Kind::of(object);
        let name = name_of(object);
        let client = &self.session.client;
        let done = match self.get(kind, name).await? {
            None => client.create(&self.path(kind, None), object).await.map(|_| "created")?,
            Some(current) if ["data", "binaryData"].iter().all(|key| current[key] == object[key]) => "unchanged",
            Some(current) => {
                let mut wanted = object.clone();
                wanted["metadata"] = current["metadata"].clone();
                client.update(&self.path(kind, Some(name)), &wanted).await.map(|_| "configured")?
            }
        };
        Ok(format!("{}/{name} {done}", kind.name.to_lowercase()))
    }

    /// Takes an object out of the project, if it is in it.
    pub(super) async fn release(&self, kind: Kind, name: &str) -> anyhow::Result<()> {
        if self.get(kind, name).await?.is_some_and(|object| self.owns(&object)) {
            let patch = json!({"metadata": {"labels": {PROJECT_LABEL: null}}});
            self.session.client.patch(&self.path(kind, Some(name)), PatchType::Merge, &patch).await?;
            output::line(format!("{}/{name} is now external", kind.name.to_lowercase()));
        }
        Ok(())
    }

    /// Creates the namespace unless it exists. Only then does it get the project's label.
    pub(super) async fn create_namespace(&self) -> anyhow::Result<()> {
        let name = &self.session.namespace;
        match self.session.client.get(&self.namespace_path()).await {
            Ok(namespace) if namespace["status"]["phase"] == "Terminating" => {
                bail!("the namespace `{name}` is being deleted\nhint: try again when it is gone")
            }
            Err(err) if err.is(404) => {
                let metadata = json!({"name": name, "labels": {PROJECT_LABEL: self.project}});
                let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata});
                let created = self.session.client.create("/api/v1/namespaces", &namespace).await;
                created.with_context(|| format!("creating the namespace `{name}`"))?;
                output::line(format!("namespace/{name} created"));
            }
            // A user who may not read namespaces can still work in one.
            Err(err) if !err.is(403) => return Err(err.into()),
            _ => {}
        }
        Ok(())
    }

    /// Removes the objects for which `is_doomed` holds, and waits until they and their Pods are gone.
    pub(super) async fn remove(&self, is_doomed: impl Fn(Kind, &Tree) -> bool) -> anyhow::Result<usize> {
        let mut count = 0;
        // Policies and Services must outlast the Pods that they protect and serve.
        for kinds in [&KINDS[..2], &KINDS[2..]] {
            let mut pending = Vec::new();
            for kind in kinds {
                for object in self.list(*kind).await?.into_iter().filter(|object| is_doomed(*kind, object)) {
                    let path = self.path(*kind, Some(name_of(&object)));
                    self.delete(&path, &object).await?;
                    output::line(format!("{}/{} deleted", kind.name.to_lowercase(), name_of(&object)));
                    pending.push((path, object));
                }
            }
            for (path, object) in &pending {
                self.wait_until_gone(path, object).await?;
            }
            count += pending.len();
        }
        Ok(count)
    }

    /// Removes the namespace if `up` created it and nothing is left in it. `count` objects were removed before.
    pub(super) async fn remove_namespace(&self, count: usize) -> anyhow::Result<()> {
        let name = &self.session.namespace;
        let namespace = match self.session.client.get(&self.namespace_path()).await {
            Err(err) if err.is(403) || err.is(404) => Tree::Null,
            namespace => namespace?,
        };
        if !self.owns(&namespace) {
            if count == 0 {
                output::note(format!("the project `{}` has nothing to remove in the namespace `{name}`", self.project));
            }
            return Ok(());
        }
        if let Some(object) = self.remaining_object().await? {
            output::note(format!("namespace/{name} is kept, because it contains {object}"));
            return Ok(());
        }
        self.delete(&self.namespace_path(), &namespace).await?;
        self.wait_until_gone(&self.namespace_path(), &namespace).await?;
        output::line(format!("namespace/{name} deleted"));
        Ok(())
    }

    /// Returns an object that would be lost with the namespace.
    async fn remaining_object(&self) -> anyhow::Result<Option<String>> {
        let discovery = Discovery::fetch(&self.session.client).await?;
        let kinds = discovery
            .resources()
            .iter()
            .filter(|it| it.namespaced && it.kind != "Event" && it.group != "metrics.k8s.io");
        for resource in kinds {
            let list = match self.session.client.get(&resource.path(Some(&self.session.namespace), None)).await {
                // Bindings and reviews are not stored.
                Err(err) if err.is(404) || err.is(405) => continue,
                Err(err) if err.is(403) => return Ok(Some(format!("{} that you may not list", resource.plural))),
                list => list?,
            };
            // Endpoints and their slices inherit the label, and follow their Service.
            let is_derived = |object: &Tree| resource.kind.starts_with("Endpoint") && self.owns(object);
            let is_kept = |it: &&Tree| !is_derived(it) && !AUTOMATIC.contains(&(&resource.kind, name_of(it)));
            if let Some(object) = items(&list).iter().find(is_kept) {
                return Ok(Some(resource.label(name_of(object))));
            }
        }
        Ok(None)
    }

    fn namespace_path(&self) -> String {
        resource_path("", "v1", "namespaces", None, Some(&self.session.namespace))
    }

    pub(super) async fn find(&self, path: &str) -> anyhow::Result<Option<Tree>> {
        match self.session.client.get(path).await {
            Err(err) if err.is(404) => Ok(None),
            found => Ok(Some(found?)),
        }
    }

    pub(super) async fn delete(&self, path: &str, object: &Tree) -> anyhow::Result<()> {
        let options = json!({
            "apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Foreground",
            "preconditions": {"uid": object["metadata"]["uid"]},
        });
        match self.session.client.delete(path, Some(&options)).await {
            Err(err) if !err.is(404) => Err(err).with_context(|| format!("deleting `{}`", name_of(object))),
            _ => Ok(()),
        }
    }

    async fn wait_until_gone(&self, path: &str, object: &Tree) -> anyhow::Result<()> {
        /// The number of checks after which the user learns what takes so long.
        const QUIET_POLLS: u32 = 30;
        for poll in 0.. {
            let current = self.find(path).await?;
            if current.is_none_or(|current| current["metadata"]["uid"] != object["metadata"]["uid"]) {
                break;
            }
            if poll == QUIET_POLLS {
                output::note(format!("waiting for `{}` to be deleted", name_of(object)));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
