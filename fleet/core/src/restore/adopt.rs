//! Plans the changes by which the store takes over what devices keep. The devices are not trusted.
//!
//! A device that was offline or held can have something older than the store. Unless an administrator names it, it
//! therefore changes nothing that other devices run, except with a template that is newer than all of the store's.

use std::collections::{BTreeMap, BTreeSet};

use dhow_api::kinds::per_device::{self, Device};
use dhow_api::references::{self, RESOURCES};
use dhow_api::{Tree, images, meta};
use dhow_types::Time;
use serde::{Deserialize, Serialize};

use super::{REVISION_HASH, sources};

const CONFIG_MAPS: &str = RESOURCES[0];
const SECRETS: &str = RESOURCES[1];
/// The control nodes write this ConfigMap.
const ROOT_CA: &str = "kube-root-ca.crt";
/// The fields of a volume that lead to no data besides the Pod's own, and its ConfigMaps and Secrets.
const OWN_VOLUMES: [&str; 7] = ["name", "emptyDir", "ephemeral", "downwardAPI", "configMap", "secret", "projected"];

/// A kept Pod, as its device sends it on request. It has no Secrets and no code.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Evidence {
    pub pod: Tree,
    /// Null if the device has not saved it.
    pub template: Tree,
    /// The creation of its template's ControllerRevision, in RFC 3339.
    pub applied: String,
    /// The `data` and `binaryData` of its ConfigMaps, by the names that the Pod uses.
    pub config_maps: BTreeMap<String, Tree>,
}

/// A device with its evidence. Its name and Site come from the store.
#[derive(Clone, Copy, Debug)]
pub struct Witness<'a> {
    pub device: Device<'a>,
    pub evidence: &'a Evidence,
}

/// The store's side of an adoption.
#[derive(Clone, Copy, Debug)]
pub struct Stored<'a> {
    pub set: &'a Tree,
    /// The creation of the set's latest ControllerRevision.
    pub applied: Option<Time>,
    /// The devices for which the set has a Pod.
    pub devices: &'a [Device<'a>],
    /// The contents of the namespace's ConfigMaps, by their names.
    pub config_maps: &'a BTreeMap<String, Tree>,
}

/// The state that the store is to have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Adoption {
    pub template: Tree,
    /// The contents of the originals. Null stands for one that must not exist.
    pub config_maps: BTreeMap<String, Tree>,
    /// The digest that the devices run of each image.
    pub images: BTreeMap<String, String>,
    /// The differences that are not adopted because they may be outdated, each with a node that has it.
    pub left_out: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdoptError {
    #[error("no such device has reported a kept Pod of it; try again when `dhow status` lists the devices")]
    NoWitness,
    #[error("node `{0}` has not saved its template; apply the manifest instead")]
    NoTemplate(String),
    #[error("nodes `{first}` and `{second}` keep different versions of {what}; choose one with `--from NODE`")]
    Ambiguous { what: String, first: String, second: String },
    #[error("the template of node `{node}` would give devices access to {what}; apply the manifest instead")]
    MoreAccess { node: String, what: String },
}

/// Plans the adoption for a DaemonSet. Where the devices disagree, the node `from` decides.
pub fn adopt(stored: Stored<'_>, witnesses: &[Witness<'_>], from: Option<&str>) -> Result<Adoption, AdoptError> {
    let own = &stored.set["spec"]["template"];
    let set = meta::name(stored.set);
    let leader = leader(stored, witnesses, from)?;
    let template = leader.map_or(own, |it| &it.evidence.template);
    if let Some(Witness { device, .. }) = leader {
        let node = device.node.to_owned();
        if !template.is_object() {
            return Err(AdoptError::NoTemplate(node));
        }
        let [wanted, granted] = [template, own].map(|it| access(it, stored.config_maps));
        if let Some(what) = wanted.difference(&granted).next() {
            return Err(AdoptError::MoreAccess { node, what: what.clone() });
        }
    }
    let heard: BTreeSet<&str> = witnesses.iter().map(|it| it.device.node).collect();
    let others: Vec<&Device<'_>> = stored.devices.iter().filter(|it| !heard.contains(it.node)).collect();
    let chains = others.iter().flat_map(|device| chains(set, template, **device));
    let shared: BTreeSet<String> = chains.flatten().collect();
    let mut left_out = BTreeMap::new();
    let mut found: BTreeMap<String, (&str, Tree)> = BTreeMap::new();
    for witness in leader.into_iter().chain(witnesses) {
        let node = witness.device.node;
        let has_template = witness.evidence.template == *template;
        if !has_template && witness.evidence.template != *own {
            left_out.insert(format!("the template {:?}", revision(witness)), node.to_owned());
        }
        let speaks_for_all = Some(node) == from || (has_template && template != own);
        for (name, content) in originals(set, template, witness) {
            if !speaks_for_all && shared.contains(&name) {
                if !found.contains_key(&name) && *stored.config_maps.get(&name).unwrap_or(&Tree::Null) != content {
                    left_out.insert(format!("ConfigMap {name:?}"), node.to_owned());
                }
                continue;
            }
            let (first, known) = found.entry(name.clone()).or_insert((node, content.clone()));
            if *known != content && Some(*first) != from {
                return Err(ambiguous(format!("ConfigMap {name:?}"), first, witness));
            }
        }
    }
    // Pushing a device's image again moves its tag for all devices.
    let unanimous = witnesses.iter().find(|it| others.is_empty() && it.evidence.template == *template);
    let images = leader.or(unanimous).map(|it| digests(&it.evidence.pod)).unwrap_or_default();
    let config_maps = found.into_iter().map(|(name, (_, content))| (name, content)).collect();
    Ok(Adoption { template: template.clone(), config_maps, images, left_out })
}

/// Returns the witness whose template counts, or `None` if the store's stays.
fn leader<'a, 'b>(
    stored: Stored<'_>,
    witnesses: &'a [Witness<'b>],
    from: Option<&str>,
) -> Result<Option<&'a Witness<'b>>, AdoptError> {
    if from.is_some() || witnesses.is_empty() {
        return witnesses.iter().find(|it| Some(it.device.node) == from).map(Some).ok_or(AdoptError::NoWitness);
    }
    let is_newer = |Witness { evidence, .. }: &&Witness<'_>| {
        evidence.template != stored.set["spec"]["template"] && Time::parse(&evidence.applied).ok() > stored.applied
    };
    let mut newer = witnesses.iter().filter(is_newer);
    let Some(leader) = newer.next() else { return Ok(None) };
    let Some(rival) = newer.find(|it| it.evidence.template != leader.evidence.template) else {
        return Ok(Some(leader));
    };
    Err(ambiguous(format!("the template ({:?}, {:?})", revision(leader), revision(rival)), leader.device.node, rival))
}

fn revision<'a>(witness: &Witness<'a>) -> &'a str {
    meta::label(&witness.evidence.pod, REVISION_HASH).unwrap_or_default()
}

fn digests(pod: &Tree) -> images::Pins {
    let mut digests: images::Pins = images::pulled(pod).map(|(image, it)| (image.to_owned(), it.to_owned())).collect();
    digests.extend(images::pins(pod));
    digests
}

fn ambiguous(what: String, first: &str, second: &Witness<'_>) -> AdoptError {
    AdoptError::Ambiguous { what, first: first.to_owned(), second: second.device.node.to_owned() }
}

/// Describes the credentials, data and sources of code that a template's Pods, and so their nodes, can get.
fn access(template: &Tree, config_maps: &BTreeMap<String, Tree>) -> BTreeSet<String> {
    let entries = per_device::entries(template);
    let accounts = ["spec.serviceAccountName", "spec.serviceAccount"].map(|path| meta::text(template, path));
    let account = accounts.into_iter().find(|name| !name.is_empty()).unwrap_or("default");
    let mut found = BTreeSet::from([format!("ServiceAccount {account:?}")]);
    references::each_with_pull_secrets(&mut template.clone(), &mut |resource, name, _| {
        if resource == SECRETS {
            let entry = entries.iter().find(|entry| entry.resource == SECRETS && entry.name == *name);
            let own = entry.map(|entry| entry.names("", Device { node: "node", site: Some("site") }));
            // A device that has its own Secret cannot read the more general ones.
            let chain: Vec<String> = own.into_iter().flatten().chain([name.clone()]).collect();
            found.insert(format!("Secret {:?}", chain.join(" or ")));
        }
    });
    for stem in stems(template) {
        let is_own = |name: &String| name.strip_prefix(&stem).is_some_and(|it| it.is_empty() || it.starts_with('.'));
        found.extend(config_maps.keys().any(is_own).then(|| format!("ConfigMap {stem:?}")));
    }
    for volume in meta::list(template, "spec.volumes") {
        let claim = &volume["ephemeral"]["volumeClaimTemplate"]["spec"];
        let origins = ["dataSource", "dataSourceRef", "volumeName", "selector"].map(|key| (key, &claim[key]));
        let fields = volume.as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), value));
        let foreign = fields.chain(origins).filter(|(key, value)| !OWN_VOLUMES.contains(key) && !value.is_null());
        found.extend(foreign.map(|(key, value)| format!("the volume {} {value}", key.escape_debug())));
    }
    for container in ["spec.containers", "spec.initContainers"].into_iter().flat_map(|at| meta::list(template, at)) {
        let image = meta::text(container, "image");
        let host = image.split_once('/').map(|(host, _)| host);
        // Anybody may be able to push to another repository of a public registry.
        if host.is_some_and(|host| host.contains(['.', ':']) || host == "localhost") {
            let (folder, name) = image.rsplit_once('/').unwrap_or_default();
            let name = name.split([':', '@']).next().unwrap_or_default();
            found.insert(format!("the images {:?}", format!("{folder}/{name}")));
        }
    }
    found
}

/// Returns the names of the ConfigMaps that a template names.
fn stems(template: &Tree) -> BTreeSet<String> {
    let maps = sources(template).into_iter().filter(|(resource, name)| *resource == CONFIG_MAPS && name != ROOT_CA);
    maps.map(|(_, name)| name).collect()
}

/// Returns, for each of the [`stems`], the objects of which a device gets the first that exists. The stem is the last.
fn chains(set: &str, template: &Tree, device: Device<'_>) -> Vec<Vec<String>> {
    let entries = per_device::entries(template);
    let chain = |stem: String| {
        let entry = entries.iter().find(|entry| entry.resource == CONFIG_MAPS && entry.name == stem);
        entry.into_iter().flat_map(|entry| entry.names(set, device)).chain([stem]).collect()
    };
    stems(template).into_iter().map(chain).collect()
}

/// Returns the originals that give a device the contents that it has. These are only objects that the template names for
/// that device. One that runs another template has a say only in its own objects.
fn originals(set: &str, template: &Tree, Witness { device, evidence }: &Witness<'_>) -> BTreeMap<String, Tree> {
    let stems = stems(template);
    let mut found = BTreeMap::new();
    for (stem, names) in stems.iter().zip(chains(set, template, *device)) {
        let content_of = |original: &String| {
            let owner = original.strip_prefix(stem.as_str())?;
            let is_copy = |name: &str| {
                let versioned = name.strip_suffix(owner).filter(|it| !stems.contains(*it));
                let version = versioned.and_then(|it| it.strip_prefix(stem.as_str())?.strip_prefix('-'));
                version.is_some_and(|it| it.bytes().all(|byte| byte.is_ascii_alphanumeric()))
            };
            let mut contents = evidence.config_maps.iter().filter(|(_, content)| content.is_object());
            contents.find(|(name, _)| *name == original || is_copy(name)).map(|(_, content)| content)
        };
        let Some((at, content)) = names.iter().enumerate().find_map(|(at, name)| Some((at, content_of(name)?))) else {
            continue;
        };
        if evidence.template == *template {
            found.extend(names[..at].iter().map(|name| (name.clone(), Tree::Null)));
        } else if names[at] == *stem {
            continue;
        }
        found.insert(
            names[at].clone(),
            serde_json::json!({"data": content["data"], "binaryData": content["binaryData"]}),
        );
    }
    found
}

/// Lists the fields in which two objects differ, for an administrator to review. Keys and values are escaped.
pub fn changes(old: &Tree, new: &Tree) -> Vec<String> {
    let mut lines = Vec::new();
    compare("", old, new, &mut lines);
    lines
}

fn compare(path: &str, old: &Tree, new: &Tree, lines: &mut Vec<String>) {
    match (old, new) {
        _ if old == new => {}
        (Tree::Object(_) | Tree::Null, Tree::Object(_)) => {
            let keys: BTreeSet<&String> =
                [old, new].into_iter().filter_map(Tree::as_object).flat_map(|it| it.keys()).collect();
            keys.into_iter()
                .for_each(|key| compare(&format!("{path}.{}", key.escape_debug()), &old[key], &new[key], lines));
        }
        (Tree::Array(before), Tree::Array(after)) => {
            (0..before.len().max(after.len()))
                .for_each(|at| compare(&format!("{path}[{at}]"), &old[at], &new[at], lines));
        }
        _ => lines.push(format!("{path}: {old} -> {new}")),
    }
}
