//! Plans the changes by which the store takes over what devices keep. The devices are not trusted.

use std::collections::{BTreeMap, BTreeSet};

use dhow_api::kinds::per_device::{self, Device};
use dhow_api::references::{self, RESOURCES};
use dhow_api::{Tree, images, meta};
use serde::{Deserialize, Serialize};

use super::{REVISION_HASH, sources};

const CONFIG_MAPS: &str = RESOURCES[0];
const SECRETS: &str = RESOURCES[1];
/// The control nodes write this ConfigMap.
const ROOT_CA: &str = "kube-root-ca.crt";

/// A kept Pod, as its device sends it on request. It has no Secrets and no code.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Evidence {
    pub pod: Tree,
    /// Null if the device has not saved it.
    pub template: Tree,
    /// The `data` and `binaryData` of its ConfigMaps, by the names that the Pod uses.
    pub config_maps: BTreeMap<String, Tree>,
}

/// A device with its evidence. Its name and Site come from the store.
#[derive(Clone, Copy, Debug)]
pub struct Witness<'a> {
    pub device: Device<'a>,
    pub evidence: &'a Evidence,
}

/// The state that the store is to have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Adoption {
    pub template: Tree,
    /// The contents of the originals. Null stands for one that must not exist.
    pub config_maps: BTreeMap<String, Tree>,
    /// The digest that the devices run of each image.
    pub images: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdoptError {
    #[error("no such device keeps a Pod of it")]
    NoWitness,
    #[error("node `{0}` has not saved its template; apply the manifest instead")]
    NoTemplate(String),
    #[error("nodes `{first}` and `{second}` keep different versions of {what}; choose one with `--from NODE`")]
    Ambiguous { what: String, first: String, second: String },
    #[error("the template of node `{node}` would give devices access to {what}; apply the manifest instead")]
    MoreAccess { node: String, what: String },
}

/// Plans the adoption for a DaemonSet. Where the devices disagree, the node `from` decides.
pub fn adopt(set: &Tree, witnesses: &[Witness<'_>], from: Option<&str>) -> Result<Adoption, AdoptError> {
    let stored = &set["spec"]["template"];
    let is_named = |witness: &Witness<'_>| Some(witness.device.node) == from;
    // A device that still has the store's template differs only in its configuration.
    let has_news = |witness: &&Witness<'_>| witness.evidence.template != *stored;
    let leader = match from {
        Some(_) => witnesses.iter().find(|it| is_named(it)),
        None => witnesses.iter().find(has_news).or(witnesses.first()),
    };
    let leader = leader.ok_or(AdoptError::NoWitness)?;
    let node = leader.device.node;
    let template = &leader.evidence.template;
    if !template.is_object() {
        return Err(AdoptError::NoTemplate(node.to_owned()));
    }
    let rival = witnesses.iter().filter(has_news).find(|it| from.is_none() && it.evidence.template != *template);
    if let Some(rival) = rival {
        let revision = |it: &Witness<'_>| meta::label(&it.evidence.pod, REVISION_HASH).map(str::to_owned);
        let [one, other] = [leader, rival].map(|it| revision(it).unwrap_or_default());
        return Err(ambiguous(format!("the template ({one:?}, {other:?})"), node, rival));
    }
    if let Some(what) = access(template).difference(&access(stored)).next() {
        return Err(AdoptError::MoreAccess { node: node.to_owned(), what: what.clone() });
    }
    let mut found: BTreeMap<String, (&str, Tree)> = BTreeMap::new();
    for witness in [leader].into_iter().chain(witnesses) {
        for (name, content) in originals(meta::name(set), template, witness) {
            let (first, known) = found.entry(name.clone()).or_insert((witness.device.node, content.clone()));
            if *known != content && Some(*first) != from {
                return Err(ambiguous(format!("ConfigMap {name:?}"), first, witness));
            }
        }
    }
    let pod = &leader.evidence.pod;
    let mut digests: images::Pins = images::pulled(pod).map(|(image, it)| (image.to_owned(), it.to_owned())).collect();
    digests.extend(images::pins(pod));
    let config_maps = found.into_iter().map(|(name, (_, content))| (name, content)).collect();
    Ok(Adoption { template: template.clone(), config_maps, images: digests })
}

fn ambiguous(what: String, first: &str, second: &Witness<'_>) -> AdoptError {
    AdoptError::Ambiguous { what, first: first.to_owned(), second: second.device.node.to_owned() }
}

/// Describes the credentials that a template's Pods, and so their nodes, can get.
fn access(template: &Tree) -> BTreeSet<String> {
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
    found
}

/// Returns the originals that give a device the contents that it has. These are only objects that the template names for
/// that device. One that runs another template has a say only in its own objects.
fn originals(set: &str, template: &Tree, Witness { device, evidence }: &Witness<'_>) -> BTreeMap<String, Tree> {
    let stems = sources(template).into_iter().filter(|(resource, name)| *resource == CONFIG_MAPS && name != ROOT_CA);
    let stems: BTreeSet<String> = stems.map(|(_, name)| name).collect();
    let entries = per_device::entries(template);
    let mut found = BTreeMap::new();
    for stem in &stems {
        let entry = entries.iter().find(|entry| entry.resource == CONFIG_MAPS && entry.name == *stem);
        let mut names = entry.map(|entry| entry.names(set, *device)).unwrap_or_default();
        names.push(stem.clone());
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
