//! Carries anonymous volumes across updates, and shares volumes with a `name` between projects.

use super::stack::{CLAIMS, DEPLOYMENTS, JOBS, Kind, PODS, Stack};
use crate::apply::LAST_APPLIED;
use crate::kube::{escape, items, name_of};
use crate::output;
use anyhow::Context as _;
use dhow_api::meta;
use dhow_cli_core::compose::anonymous::{DETACHED_ANNOTATION, to_detach};
use dhow_cli_core::compose::shared::{self, SharedVolume, has_same_data, namespace_of};
use dhow_cli_core::compose::status::service_of;
use dhow_cli_core::compose::{PROJECT_LABEL, Plan, VOLUME_ANNOTATION};
use dhow_client::{PatchType, resource_path};
use serde_json::{Value as Tree, json};

const VOLUMES: &str = "/api/v1/persistentvolumes";

/// Gives the plan's services the anonymous volumes that they have in the cluster. A renewed one stops and gets new ones.
pub(super) async fn attach(stack: &Stack, plan: &mut Plan, is_renewed: impl Fn(&str) -> bool) -> anyhow::Result<()> {
    let services: Vec<_> = plan.services.iter_mut().filter(|service| service.has_anonymous_volumes()).collect();
    let is_chosen = |name: &str| is_renewed(name) && services.iter().any(|service| service.name == name);
    if services.iter().any(|service| is_renewed(&service.name)) {
        stack.remove(|kind, object| [DEPLOYMENTS, JOBS].contains(&kind) && is_chosen(service_of(object))).await?;
        detach(stack, is_chosen).await?;
    }
    let claims = stack.list(CLAIMS).await?;
    for service in services {
        let current = stack.get(Kind::of(&service.workload), name_of(&service.workload)).await?;
        if let Some(warning) = current.and_then(|current| service.keep_empty_dirs(&current)) {
            output::note(format!("warning: {warning}"));
        }
        service.attach(&claims);
    }
    Ok(())
}

/// Detaches the anonymous volumes of stopped services.
pub(super) async fn detach(stack: &Stack, is_chosen: impl Fn(&str) -> bool) -> anyhow::Result<()> {
    let detached = to_detach(&stack.list(CLAIMS).await?, is_chosen);
    let patch = json!({"metadata": {"annotations": {DETACHED_ANNOTATION: "true"}}});
    for name in detached {
        stack.session.client.patch(&stack.path(CLAIMS, Some(&name)), PatchType::Merge, &patch).await?;
        output::line(format!("persistentvolumeclaim/{name} detached; `down -v` or `dhow delete pvc` frees its space"));
    }
    Ok(())
}

/// Fails if a volume of another project cannot be shared. Takes the claims that others provide out of the plan.
pub(super) async fn check_shared(stack: &Stack, plan: &mut Plan) -> anyhow::Result<()> {
    for volume in &plan.shared {
        match stack.get(CLAIMS, &volume.claim).await? {
            // Another project in this namespace has created it, or an `external` volume has linked it.
            Some(claim) if !stack.owns(&claim) && has_name(&claim, volume) => {
                plan.objects.retain(|it| Kind::of(it) != CLAIMS || name_of(it) != volume.claim);
            }
            None if source(stack, volume).await?.is_some() => {
                plan.required.retain(|(kind, name)| *kind != CLAIMS.name || *name != volume.claim);
            }
            _ => {}
        }
    }
    Ok(())
}

/// Creates the claims for the volumes that other namespaces have. An existing claim always keeps its data.
pub(super) async fn link(stack: &Stack, plan: &Plan) -> anyhow::Result<()> {
    let client = &stack.session.client;
    for volume in &plan.shared {
        if stack.get(CLAIMS, &volume.claim).await?.is_some() {
            continue;
        }
        let Some(source) = source(stack, volume).await? else {
            warn_of_unpublished(stack, volume).await?;
            continue;
        };
        let subject = format!("the volume `{}` of the namespace `{}`", volume.name, namespace_of(&source));
        let linked = async {
            let source = client.patch(&path_of(&source), PatchType::Merge, &shared::retain(&source)).await?;
            let link = client.create(VOLUMES, &volume.link(&source, &stack.session.namespace)).await?;
            let mut claim = volume.claim_of(&link);
            claim["metadata"]["annotations"][VOLUME_ANNOTATION] = json!(volume.name);
            // Otherwise applying the plan's claim to it would print a warning.
            claim["metadata"]["annotations"][LAST_APPLIED] = json!("{}");
            if !volume.is_external {
                claim["metadata"]["labels"][PROJECT_LABEL] = json!(stack.project);
            }
            let created = client.create(&stack.path(CLAIMS, None), &claim).await;
            // A link without a claim would keep the files forever.
            if created.as_ref().is_err_and(|err| err.status().is_some_and(|status| status.code < 500)) {
                stack.delete(&path_of(&link), &link).await?;
            }
            anyhow::Ok(created?)
        };
        linked.await.with_context(|| format!("sharing {subject}"))?;
        output::line(format!("persistentvolumeclaim/{} shares {subject}", volume.claim));
    }
    Ok(())
}

/// Warns of claims that may be this volume, although [`publish`] has not run for them.
async fn warn_of_unpublished(stack: &Stack, volume: &SharedVolume) -> anyhow::Result<()> {
    let claims =
        list(stack, &format!("/api/v1/persistentvolumeclaims?labelSelector={}", escape(PROJECT_LABEL))).await?;
    for claim in claims.iter().filter(|claim| has_name(claim, volume)) {
        output::note(format!(
            "warning: the namespace `{}` has a volume `{}` that is not shared, so this project gets a separate one\n\
             hint: a volume is shared once `dhow compose up` has run with its `name`",
            meta::text(claim, "metadata.namespace"),
            volume.name
        ));
    }
    Ok(())
}

/// Records the names of the project's volumes on their PersistentVolumes, where other projects find them.
pub(super) async fn publish(stack: &Stack, plan: &Plan) -> anyhow::Result<()> {
    for volume in plan.shared.iter().filter(|volume| !volume.is_external) {
        let name = &volume.name;
        let claim = stack.get(CLAIMS, &volume.claim).await?.unwrap_or_default();
        if claim["status"]["phase"] != "Bound" {
            continue;
        }
        let path = format!("{VOLUMES}/{}", meta::text(&claim, "spec.volumeName"));
        let patch = json!({"metadata": {"annotations": {VOLUME_ANNOTATION: name}}});
        let own = match stack.session.client.patch(&path, PatchType::Merge, &patch).await {
            Err(err) if err.is(403) => {
                output::note(format!("warning: sharing the volume `{name}` needs access to PersistentVolumes: {err}"));
                continue;
            }
            own => own?,
        };
        if let Some(other) = volume.among(&list(stack, VOLUMES).await?).iter().find(|it| !has_same_data(it, &own)) {
            output::note(format!(
                "warning: the namespace `{}` has a separate volume named `{name}`, and both keep their files\nhint: to \
                 share one, remove the other with `dhow compose down -v`",
                namespace_of(other)
            ));
        }
    }
    Ok(())
}

/// Removes the project's claims, and their files unless another project shares them. Returns the number of claims.
pub(super) async fn remove(stack: &Stack, external: &[(&str, String)]) -> anyhow::Result<usize> {
    let claims = remove_claims(stack, |claim| !CLAIMS.is_listed(claim, external)).await?;
    let volumes = list(stack, VOLUMES).await?;
    let was_bound = |it: &&Tree| claims.iter().any(|claim| claim["metadata"]["uid"] == it["spec"]["claimRef"]["uid"]);
    for own in volumes.iter().filter(was_bound).filter(|it| shared::original_policy(it).is_some()) {
        let links: Vec<_> = volumes.iter().filter(|it| has_same_data(it, own)).collect();
        if let Some(namespace) = user(stack, &links).await? {
            stack.delete(&path_of(own), own).await?;
            let name = meta::annotation(own, VOLUME_ANNOTATION).unwrap_or_default();
            output::note(format!("the files of the volume `{name}` are kept for the namespace `{namespace}`"));
            continue;
        }
        for (link, patch) in links.iter().filter_map(|link| Some((link, shared::discard(link)?))) {
            match stack.session.client.patch(&path_of(link), PatchType::Merge, &patch).await {
                Err(err) if !err.is(404) => return Err(err.into()),
                _ => {}
            }
        }
    }
    Ok(claims.len())
}

/// Removes and returns claims, except those that a Pod of another project mounts: their deletion would never end.
async fn remove_claims(stack: &Stack, is_doomed: impl Fn(&Tree) -> bool) -> anyhow::Result<Vec<Tree>> {
    let mut claims = stack.list(CLAIMS).await?;
    let pods = list(stack, &stack.path(PODS, None)).await?;
    claims.retain(is_doomed);
    claims.retain(|claim| {
        let is_claim = |volume: &Tree| volume["persistentVolumeClaim"]["claimName"] == name_of(claim);
        let user = pods.iter().find(|pod| !stack.owns(pod) && meta::list(pod, "spec.volumes").iter().any(is_claim));
        if let Some(pod) = user.map(name_of) {
            output::note(format!("persistentvolumeclaim/{} is kept, because pod/{pod} uses it", name_of(claim)));
        }
        user.is_none()
    });
    stack.remove(|kind, object| kind == CLAIMS && claims.iter().any(|it| name_of(it) == name_of(object))).await?;
    Ok(claims)
}

/// Returns a namespace that has a claim for one of these PersistentVolumes, or is about to get one.
async fn user<'a>(stack: &Stack, volumes: &[&'a Tree]) -> anyhow::Result<Option<&'a str>> {
    for volume in volumes {
        let namespace = namespace_of(volume);
        let name = meta::text(volume, "spec.claimRef.name");
        let path = resource_path("", "v1", "persistentvolumeclaims", Some(namespace), Some(name));
        let uid = &volume["spec"]["claimRef"]["uid"];
        if uid.is_null() || stack.find(&path).await?.is_some_and(|claim| claim["metadata"]["uid"] == *uid) {
            return Ok(Some(namespace));
        }
    }
    Ok(None)
}

/// Returns the PersistentVolume that a new claim for this volume must share.
async fn source(stack: &Stack, volume: &SharedVolume) -> anyhow::Result<Option<Tree>> {
    let mut volumes = Vec::new();
    for found in volume.among(&list(stack, VOLUMES).await?) {
        // An unlinked volume ends with its claim, which its phase shows only later.
        if shared::original_policy(found).is_some() || user(stack, &[found]).await?.is_some() {
            volumes.push(found.clone());
        }
    }
    Ok(volume.source(&volumes).map_err(anyhow::Error::msg)?.cloned())
}

/// Lists objects. A user of one namespace sees none outside it, and gets a warning from [`publish`].
async fn list(stack: &Stack, path: &str) -> anyhow::Result<Vec<Tree>> {
    match stack.session.client.get(path).await {
        Err(err) if err.is(403) => Ok(Vec::new()),
        list => Ok(items(&list?).to_vec()),
    }
}

fn has_name(claim: &Tree, volume: &SharedVolume) -> bool {
    meta::annotation(claim, VOLUME_ANNOTATION) == Some(&volume.name)
}

fn path_of(volume: &Tree) -> String {
    format!("{VOLUMES}/{}", name_of(volume))
}
