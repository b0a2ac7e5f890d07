//! Creates, updates and deletes the objects and images of `dhow dev`, and leaves all others alone.

use super::inventory;
use crate::kube::{Session, escape, items, name_of};
use crate::output;
use crate::project::rollout::{Location, Rollout, uid};
use crate::verbs::develop::images;
use anyhow::{Context as _, bail};
use dhow_cli_core::project::development::{Development, Existing, OWNER, claim_prefixes, holds_data, is_replaceable};
use dhow_cli_core::project::objects::Images;
use dhow_client::{ClientError, Method, resource_path};
use dhow_image::DEVELOPMENT_REPOSITORIES;
use dhow_types::ColdSort;
use serde_json::{Value as Tree, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The longest wait for deleted objects to disappear, and the interval of the checks. Pods get 30 s by default.
const DELETION_TIMEOUT: Duration = Duration::from_secs(45);
const DELETION_CHECK: Duration = Duration::from_millis(20);

pub(super) struct Owned {
    session: Arc<Session>,
    development: Development,
    /// The prefix of the names of its repositories.
    repositories: String,
    /// The objects that have been applied, in order.
    objects: Vec<Location>,
    /// The UIDs of the claims that each namespace had when it was first used.
    earlier_claims: BTreeMap<String, BTreeSet<String>>,
    /// The StatefulSets that have been applied, each with a prefix of the names of its claims.
    claim_owners: Vec<(Location, String)>,
    /// The manifests of the Jobs that have been applied. One that its TTL has removed does not run again.
    jobs: BTreeMap<String, Tree>,
}

impl Owned {
    /// Takes over the objects that a killed run has left.
    pub(super) async fn new(session: Arc<Session>, development: Development) -> anyhow::Result<Self> {
        let earlier_claims = BTreeMap::new();
        let jobs = BTreeMap::new();
        // A user of one namespace can push only below its name.
        let is_confined = session.client.get("/dhow/v1/images").await.is_err_and(|err| err.is(403))
            && images::list(&session).await.is_ok();
        let owner = if is_confined { format!("{}/", session.namespace) } else { String::new() };
        let repositories = format!("{owner}{DEVELOPMENT_REPOSITORIES}{}/", development.project);
        let mut owned =
            Self { session, development, repositories, objects: vec![], earlier_claims, claim_owners: vec![], jobs };
        owned.objects = inventory::search(&owned.session, None, &owned.selector()).await?;
        Ok(owned)
    }

    /// The query that selects the project's objects.
    pub(super) fn selector(&self) -> String {
        format!("labelSelector={}", escape(&format!("{OWNER}={}", self.development.project)))
    }

    pub(super) fn repository(&self, component: &str) -> String {
        format!("{}{component}", self.repositories)
    }

    /// Applies the objects, deletes those whose manifests are gone, and returns the places of all.
    pub(super) async fn apply(
        &mut self,
        rollout: &mut Rollout<'_>,
        mut objects: Vec<Tree>,
    ) -> anyhow::Result<Vec<Location>> {
        let namespace = &self.session.namespace;
        let is_listed = objects.iter().any(|object| object["kind"] == "Namespace" && name_of(object) == namespace);
        if !is_listed
            && self.session.client.get(&format!("/api/v1/namespaces/{namespace}")).await.is_err_and(|err| err.is(404))
        {
            objects.insert(0, json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}));
        }
        self.development.adjust(&mut objects);
        let mut wanted = Vec::new();
        for object in &objects {
            let at = rollout.locate(object).await?;
            self.apply_one(rollout, &at, object).await?;
            wanted.push(at);
        }
        // A claim outlasts its manifest until the end, so that a slip in the editor deletes no data.
        let is_gone =
            |at: &mut Location| !wanted.iter().any(|other| other.is_same(at)) && !holds_data(&at.resource.kind);
        for at in self.objects.extract_if(.., is_gone).collect::<Vec<_>>() {
            self.jobs.remove(&at.path());
            self.delete(&at).await?;
        }
        Ok(wanted)
    }

    async fn apply_one(&mut self, rollout: &mut Rollout<'_>, at: &Location, object: &Tree) -> anyhow::Result<()> {
        let existing = self.get(&at.path()).await?;
        match existing.as_ref().map(|existing| self.development.existing(existing)) {
            Some(Existing::Use) => return Ok(()),
            Some(Existing::Refuse) => bail!(
                "{} exists and was not created by `dhow dev`\nhint: use another namespace with `dhow dev -n NAME`, or \
                 delete the object",
                at.label()
            ),
            Some(Existing::Update) | None => {}
        }
        if at.resource.kind == "Job" && self.jobs.get(&at.path()) == Some(object) {
            return Ok(());
        }
        self.remember(at, object).await?;
        let line = match rollout.apply(at, object).await {
            Err(err)
                if existing.as_ref().is_some_and(is_replaceable) && self.needs_replacement(&err, at, object).await =>
            {
                self.delete(at).await?;
                self.wait_until_gone(&at.path()).await?;
                rollout.apply(at, object).await?
            }
            line => line?,
        };
        if at.resource.kind == "Job" {
            self.jobs.insert(at.path(), object.clone());
        }
        if line.ends_with("created") {
            output::line(line);
        }
        Ok(())
    }

    /// Records an object before it is applied, so that an interruption cannot leave it behind.
    async fn remember(&mut self, at: &Location, object: &Tree) -> anyhow::Result<()> {
        if !self.objects.iter().any(|known| known.is_same(at)) {
            self.objects.push(at.clone());
        }
        for owner in claim_prefixes(object).into_iter().map(|prefix| (at.clone(), prefix)) {
            if !self.earlier_claims.contains_key(&at.namespace) {
                let claims = self.session.client.get(&list("persistentvolumeclaims", &at.namespace)).await?;
                self.earlier_claims.insert(at.namespace.clone(), items(&claims).iter().map(uid).collect());
            }
            if !self.claim_owners.contains(&owner) {
                self.claim_owners.push(owner);
            }
        }
        Ok(())
    }

    /// Checks whether an update was refused only because it changes an immutable field.
    async fn needs_replacement(&self, refusal: &anyhow::Error, at: &Location, object: &Tree) -> bool {
        let is_invalid = refusal.downcast_ref::<ClientError>().is_some_and(|err| err.is(422));
        let trial = format!("{}?dryRun=All&fieldValidation=Strict", at.resource.path(Some(&at.namespace), None));
        // A valid object fails only because its name is taken.
        is_invalid && self.session.client.create(&trial, object).await.is_err_and(|err| err.is(409))
    }

    /// Deletes all objects and images of the project.
    pub(super) async fn remove_all(&self) -> anyhow::Result<()> {
        let is_container = |at: &&Location| matches!(&*at.resource.kind, "Namespace" | "CustomResourceDefinition");
        let (mut containers, others): (Vec<&Location>, Vec<&Location>) =
            self.objects.iter().rev().partition(is_container);
        let mut result = Ok(());
        for at in &others {
            result = result.and(self.delete(at).await.with_context(|| format!("deleting {}", at.label())));
        }
        result?;
        for namespace in others.iter().map(|at| &at.namespace).collect::<BTreeSet<_>>() {
            self.wait_until_gone(&format!("{}?{}", list("pods", namespace), self.selector())).await?;
        }
        if !self.development.keeps_volumes {
            self.remove_claims(&others).await?;
        }
        containers.cold_sort_by_key(|at| at.resource.kind == "Namespace");
        for at in containers {
            match inventory::content(&self.session, at).await? {
                Some(other) => output::note(format!("{} is kept, because of {other}", at.label())),
                None => self.delete(at).await?,
            }
        }
        self.remove_images(&Images::new()).await;
        Ok(())
    }

    /// Leaves the objects that hold data in place from now on.
    pub(super) fn keep_volumes(&mut self) {
        self.development.keeps_volumes = true;
    }

    /// Deletes the claims that the project's StatefulSets have created during this run, and waits for all claims.
    async fn remove_claims(&self, deleted: &[&Location]) -> anyhow::Result<()> {
        for (owner, prefix) in &self.claim_owners {
            if self.get(&owner.path()).await?.is_some() {
                continue;
            }
            let collection = list("persistentvolumeclaims", &owner.namespace);
            for claim in items(&self.session.client.get(&collection).await?) {
                let is_of_set = name_of(claim).strip_prefix(prefix).is_some_and(|rest| rest.parse::<u32>().is_ok());
                if is_of_set && self.earlier_claims.get(&owner.namespace).is_some_and(|all| !all.contains(&uid(claim)))
                {
                    self.session.client.delete(&format!("{collection}/{}", name_of(claim)), None).await?;
                    output::note(format!("persistentvolumeclaim/{} deleted", name_of(claim)));
                }
            }
        }
        for at in deleted.iter().filter(|at| at.resource.kind == "PersistentVolumeClaim") {
            self.wait_until_gone(&format!("{}?{}", list("persistentvolumeclaims", &at.namespace), self.selector()))
                .await?;
        }
        Ok(())
    }

    /// Removes the project's images from the registry, except for the `current` ones.
    pub(super) async fn remove_images(&self, current: &Images) {
        let removed = async {
            let list = images::list(&self.session).await?;
            for image in list["images"].as_array().into_iter().flatten() {
                let [name, tag, digest] =
                    ["name", "tag", "digest"].map(|field| image[field].as_str().unwrap_or_default());
                let reference = format!("{name}:{tag}@{digest}");
                if name.starts_with(&self.repository("")) && !current.values().any(|it| *it == reference) {
                    self.session.client.text(Method::DELETE, &format!("/v2/{name}/manifests/{tag}"), None).await?;
                }
            }
            anyhow::Ok(())
        };
        if let Err(err) = removed.await {
            output::note(format!("warning: removing old images failed: {err:#}"));
        }
    }

    /// Deletes an object unless something else, such as `dhow deploy`, has taken it over.
    async fn delete(&self, at: &Location) -> anyhow::Result<()> {
        let is_kept = self.development.keeps_volumes && holds_data(&at.resource.kind);
        let Some(object) = self.get(&at.path()).await?.filter(|it| self.development.owns(it) && !is_kept) else {
            return Ok(());
        };
        let options = json!({"propagationPolicy": "Background", "preconditions": {"uid": uid(&object)}});
        match self.session.client.delete(&at.path(), Some(&options)).await {
            Err(err) if !err.is(404) => return Err(err.into()),
            _ => output::note(format!("{} deleted", at.label())),
        }
        Ok(())
    }

    /// Waits until an object does not exist, or a list is empty.
    async fn wait_until_gone(&self, path: &str) -> anyhow::Result<()> {
        let deadline = Instant::now() + DELETION_TIMEOUT;
        while let Some(found) = self.get(path).await? {
            let Some(left) = (if found["items"].is_array() { items(&found).first() } else { Some(&found) }) else {
                break;
            };
            if Instant::now() > deadline {
                output::note(format!(
                    "warning: `{}` still exists after {} s",
                    name_of(left),
                    DELETION_TIMEOUT.as_secs()
                ));
                break;
            }
            tokio::time::sleep(DELETION_CHECK).await;
        }
        Ok(())
    }

    async fn get(&self, path: &str) -> Result<Option<Tree>, ClientError> {
        match self.session.client.get(path).await {
            Err(err) if err.is(404) => Ok(None),
            found => found.map(Some),
        }
    }
}

fn list(plural: &str, namespace: &str) -> String {
    resource_path("", "v1", plural, Some(namespace), None)
}
