//! `dhow fleet adopt`: writes to a restored cluster what its devices have kept of a DaemonSet.

use crate::output;
use anyhow::{Context as _, bail};
use dhow_api::kinds::per_device::Device;
use dhow_api::{Tree, images, meta, site};
use dhow_client::{Client, Method, PatchType, escape, resource_path};
use dhow_diagnosis::fleet::RolloutName;
use dhow_fleet::restore::{self, Adoption, Evidence, Kept, Stored, Witness};
use dhow_fleet::waves::{PAUSED, RESTORED};
use dhow_image::Reference;
use futures_util::{StreamExt as _, stream};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Devices that are asked at a time.
const REQUESTS_MAX: usize = 16;
/// The time that a device has to answer.
const ANSWER_MAX: Duration = Duration::from_secs(60);

#[derive(clap::Args)]
pub(super) struct Args {
    /// daemonset/NAME
    pub(super) rollout: String,
    /// The node whose version counts where the devices differ
    #[arg(long, value_name = "NODE")]
    from: Option<String>,
    /// Only show the changes
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(args: &Args, rollout: &RolloutName, client: &Client) -> anyhow::Result<()> {
    let label = &args.rollout;
    let namespace = rollout.namespace.as_deref().context("only a DaemonSet can be adopted")?;
    let path = resource_path("apps", "v1", "daemonsets", Some(namespace), Some(&rollout.name));
    let set = client.get(&path).await?;
    let nodes = selected_nodes(client, &set).await?;
    let answers = ask_devices(client, &set, &nodes).await;
    let witnesses: Vec<Witness<'_>> =
        answers.iter().map(|(node, evidence)| Witness { device: device(node), evidence }).collect();
    let revisions = client.get(&resource_path("apps", "v1", "controllerrevisions", Some(namespace), None)).await?;
    let maps = client.get(&resource_path("", "v1", "configmaps", Some(namespace), None)).await?;
    let maps = meta::list(&maps, "items");
    let content = |map: &Tree| json!({"data": map["data"], "binaryData": map["binaryData"]});
    let contents: BTreeMap<String, Tree> = maps.iter().map(|map| (meta::name(map).to_owned(), content(map))).collect();
    let devices: Vec<Device<'_>> = nodes.iter().map(device).collect();
    let applied = owned(&revisions, &set).filter_map(meta::creation_timestamp).max();
    let stored = Stored { set: &set, applied, devices: &devices, config_maps: &contents };
    let adoption = restore::adopt(stored, &witnesses, args.from.as_deref());
    let Adoption { template, config_maps, images, left_out } =
        adoption.with_context(|| format!("{label} was not changed"))?;

    let mut writes = Vec::new();
    for (name, content) in config_maps {
        if show(&format!("configmap/{}", name.escape_debug()), contents.get(&name).unwrap_or(&Tree::Null), &content) {
            let stored = maps.iter().find(|map| meta::name(map) == name).cloned().unwrap_or_default();
            writes.push((name, stored, content));
        }
    }
    let is_new = show(label, &set["spec"]["template"], &template);
    for (what, node) in &left_out {
        output::note(format!(
            "warning: {what} of node `{node}` may be older than the cluster's, and is left out: give it to all devices \
             with `--from {node}`, or replace it with `dhow rollout restart {rollout}`"
        ));
    }
    let is_decided = is_new || left_out.is_empty();
    if !is_decided && writes.is_empty() {
        bail!("{label} was not changed");
    }
    check_images(client, &images).await.with_context(|| format!("{label} was not changed"))?;
    if args.dry_run {
        return Ok(());
    }
    for (name, stored, content) in writes {
        write_config_map(client, (namespace, &name), stored, &content).await?;
    }
    // The status changes all the time, so the write tests only the spec.
    let mut patch = vec![json!({"op": "test", "path": "/metadata/generation", "value": meta::generation(&set)})];
    patch.extend(is_new.then(|| json!({"op": "replace", "path": "/spec/template", "value": template})));
    client.patch(&path, PatchType::Json, &patch.into()).await?;
    return_fields(client, &path, &set).await?;
    // The paused release may be one that the devices have undone.
    if is_decided && meta::annotation(&set, RESTORED).is_some() {
        let resumed = json!({"metadata": {"annotations": {PAUSED: null, RESTORED: null}}});
        client.patch(&path, PatchType::Merge, &resumed).await?;
    }
    output::line(format!("{label} adopted"));
    output::note("Secrets, Services and routes are not adopted: apply those that `dhow status` still lists.");
    Ok(())
}

fn device(node: &Tree) -> Device<'_> {
    Device { node: meta::name(node), site: site::of_node(node) }
}

fn owned<'a>(list: &'a Tree, set: &Tree) -> impl Iterator<Item = &'a Tree> {
    let items = meta::list(list, "items").iter();
    items.filter(|it| meta::controller_of(it).is_some_and(|owner| owner.uid == meta::uid(set)))
}

/// Returns the Nodes for which the set has a Pod. Any other node could adopt a selector that gives it the set's Secrets.
async fn selected_nodes(client: &Client, set: &Tree) -> anyhow::Result<Vec<Tree>> {
    let pods = client.get(&resource_path("", "v1", "pods", Some(meta::namespace(set)), None)).await?;
    let selected: BTreeSet<&str> = owned(&pods, set).map(|pod| meta::text(pod, "spec.nodeName")).collect();
    let nodes = client.get("/api/v1/nodes").await?;
    Ok(meta::list(&nodes, "items").iter().filter(|node| selected.contains(meta::name(node))).cloned().collect())
}

/// Returns the Nodes that keep a Pod of the set, with their evidence.
async fn ask_devices(client: &Client, set: &Tree, nodes: &[Tree]) -> Vec<(Tree, Evidence)> {
    let namespace = meta::namespace(set);
    let is_own = |kept: &Kept| kept.namespace == namespace && kept.daemon_set == meta::name(set);
    let nodes: Vec<Tree> = nodes.iter().filter(|node| Kept::of(node).iter().any(is_own)).cloned().collect();
    let ask = async |node: Tree| {
        let [name, namespace, set] = [meta::name(&node), namespace, meta::name(set)].map(escape);
        let path = format!("/api/v1/nodes/{name}/proxy/kept/{namespace}/{set}");
        let answer = tokio::time::timeout(ANSWER_MAX, client.get(&path)).await.context("it does not respond");
        let evidence = answer.and_then(|answer| Ok(serde_json::from_value(answer?)?));
        (node, evidence)
    };
    let answers: Vec<(Tree, anyhow::Result<Evidence>)> =
        stream::iter(nodes).map(ask).buffered(REQUESTS_MAX).collect().await;
    let mut found = Vec::new();
    for (node, answer) in answers {
        match answer {
            Ok(evidence) => found.push((node, evidence)),
            Err(error) => output::note(format!(
                "warning: node `{}` is left out; run this command again when it is back: {error:#}",
                meta::name(&node)
            )),
        }
    }
    found
}

/// Prints the changes of an object, and returns whether there are any.
fn show(label: &str, old: &Tree, new: &Tree) -> bool {
    if old != new {
        output::line(format!("{label}{}:", if new.is_null() { " (deleted)" } else { "" }));
        restore::changes(old, new).iter().for_each(|line| output::line(format!("  {line}")));
    }
    old != new
}

/// A device sends no images, so the cluster's registry must have what the devices run.
async fn check_images(client: &Client, wanted: &images::Pins) -> anyhow::Result<()> {
    let mut missing = Vec::new();
    for (image, digest) in wanted {
        let Some(reference) = Reference::parse(image).ok().filter(|it| it.registry.is_none()) else { continue };
        let path = format!("/v2/{}/manifests/{}", reference.repository, reference.wanted());
        let response = client.request(Method::GET, &path, "*/*", None).await?;
        if !response.status.is_success() || hex_digest(&response.body) != *digest {
            missing.push(format!("{} ({})", image.escape_debug(), images::short(digest)));
        }
    }
    if !missing.is_empty() {
        bail!(
            "the registry lacks images that the devices run: {}\nhint: push the same files again",
            missing.join(", ")
        );
    }
    Ok(())
}

fn hex_digest(bytes: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(bytes)))
}

async fn write_config_map(
    client: &Client,
    (namespace, name): (&str, &str),
    stored: Tree,
    content: &Tree,
) -> anyhow::Result<()> {
    let path = |name| resource_path("", "v1", "configmaps", Some(namespace), name);
    let exists = stored.is_object();
    let mut object = if exists { stored.clone() } else { json!({"metadata": {"name": name}}) };
    object["apiVersion"] = "v1".into();
    object["kind"] = "ConfigMap".into();
    for field in ["data", "binaryData"] {
        meta::set_or_remove(&mut object, field, Some(content[field].clone()).filter(|it| !it.is_null()));
    }
    let written = match exists {
        true if content.is_null() => client.delete(&path(Some(name)), None).await.map(drop),
        true => client.update(&path(Some(name)), &object).await.map(drop),
        false => client.create(&path(None), &object).await.map(drop),
    };
    written.with_context(|| format!("writing ConfigMap {name:?}"))?;
    if content.is_null() { Ok(()) } else { return_fields(client, &path(Some(name)), &stored).await }
}

/// Gives the changed fields back to their managers, whose next server-side apply would otherwise conflict with ours.
async fn return_fields(client: &Client, path: &str, before: &Tree) -> anyhow::Result<()> {
    if let Some(managers) = meta::at(before, "metadata.managedFields") {
        client.patch(path, PatchType::Merge, &json!({"metadata": {"managedFields": managers}})).await?;
    }
    Ok(())
}
