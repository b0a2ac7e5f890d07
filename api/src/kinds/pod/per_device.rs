//! The annotations of a DaemonSet's Pod template that give each node or Site its own Secrets, ConfigMaps and claims.
//!
//! A node can choose its name when it joins. So the name of an object contains its scope, and an entry's name has no dot:
//! no choice then leads to the object of a Site, of another entry, or to a revision's copy, which is `ENTRY-VERSION.node.NODE`.

use crate::field::{Fault, Faults, Path};
use crate::kinds::persistentvolumeclaim;
use crate::{Tree, meta, references, validate};
use sha2::{Digest as _, Sha256};

/// Lists what each node has of its own.
pub const PER_NODE: &str = "dhow.dev/per-node";
/// Lists what each Site has of its own.
pub const PER_SITE: &str = "dhow.dev/per-site";
/// Set on a Pod by its DaemonSet: the names that it chose, comma-separated, in the order of [`entries`].
pub const CHOSEN: &str = "dhow.dev/device-objects";
/// Set on a Pod by a DaemonSet with waves: identifies the versions of the ConfigMaps and Secrets that it got.
pub const CONFIGURATION: &str = "dhow.dev/configuration";
/// The resource of a `volume/` entry.
pub const CLAIMS: &str = "persistentvolumeclaims";

/// The prefix of an entry, and its resource.
const TYPES: [(&str, &str); 3] = [("configmap", "configmaps"), ("secret", "secrets"), ("volume", CLAIMS)];
/// Entries of one annotation. Each is looked up for every node whenever the DaemonSet is reconciled.
const ENTRIES_MAX: usize = 16;

/// A ConfigMap, Secret or volume that one or both annotations list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// `configmaps`, `secrets` or [`CLAIMS`].
    pub resource: &'static str,
    /// The name in the template. A ConfigMap or Secret of this name is the default.
    pub name: String,
    per_node: bool,
    per_site: bool,
}

/// A node and its Site.
#[derive(Clone, Copy, Debug)]
pub struct Device<'a> {
    /// The name of the Node.
    pub node: &'a str,
    /// The value of its Site label, whether or not the Site exists.
    pub site: Option<&'a str>,
}

impl Entry {
    /// Returns the names of a device's own objects, the most specific first. A node without a Site is its own Site.
    pub fn names(&self, set: &str, Device { node, site }: Device<'_>) -> Vec<String> {
        let of_node = (self.per_node || site.is_none()).then_some(("node", node));
        let of_site = site.filter(|_| self.per_site).map(|site| ("site", site));
        let infix = if self.resource == CLAIMS { format!(".{set}") } else { String::new() };
        let name = |(scope, owner): (&str, &str)| {
            let plain = format!("{}{infix}.{scope}.{owner}", self.name);
            if validate::dns1123_subdomain(&plain).is_empty() {
                return plain;
            }
            format!("{}.{scope}-{}", self.name, hex::encode(&Sha256::digest(plain)[..16]))
        };
        of_node.into_iter().chain(of_site).map(name).collect()
    }

    /// Returns the template of the claims, if this is a volume of the Pod template.
    pub fn claim_template<'a>(&self, template: &'a Tree) -> Option<&'a Tree> {
        let volume = meta::list(template, "spec.volumes").iter().find(|volume| volume["name"] == *self.name)?;
        meta::at(volume, "ephemeral.volumeClaimTemplate").filter(|_| self.resource == CLAIMS)
    }
}

/// Checks whether an object's name can be one of [`Entry::names`].
pub fn may_be_own(name: &str) -> bool {
    name.contains(".node") || name.contains(".site")
}

/// Returns the valid entries of a Pod template, or of a Pod that was made from it.
pub fn entries(template: &Tree) -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    for key in [PER_NODE, PER_SITE] {
        for entry in items(template, key).take(ENTRIES_MAX).filter_map(|item| parse(key, item).ok()) {
            match entries.iter_mut().find(|known| (known.resource, &known.name) == (entry.resource, &entry.name)) {
                Some(known) => known.per_site |= entry.per_site,
                None => entries.push(entry),
            }
        }
    }
    entries
}

fn items<'a>(template: &'a Tree, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    meta::annotation(template, key).unwrap_or_default().split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn parse(key: &str, item: &str) -> Result<Entry, &'static str> {
    let (prefix, name) = item.split_once('/').unwrap_or_default();
    let known = TYPES.into_iter().find(|(known, _)| *known == prefix);
    let (_, resource) = known.ok_or("must be `secret/NAME`, `configmap/NAME` or `volume/NAME`, separated by commas")?;
    if !validate::dns1123_label(name).is_empty() {
        return Err("the name must have at most 63 lowercase letters, digits and `-`, and no dot");
    }
    Ok(Entry { resource, name: name.to_owned(), per_node: key == PER_NODE, per_site: key == PER_SITE })
}

/// Validates the annotations of a DaemonSet.
pub(in crate::kinds) fn validate(set: &Tree, faults: &mut Faults) {
    // Ignoring them there would leave a volume ephemeral, and so delete its data in the next rollout.
    forbid(&Path::root("metadata.annotations"), set, "must be in spec.template.metadata.annotations", faults);
    let path = Path::root("spec.template.metadata.annotations");
    let template = &set["spec"]["template"];
    for key in [PER_NODE, PER_SITE] {
        let count = items(template, key).count();
        if count > ENTRIES_MAX {
            faults.push(Fault::too_many(path.key(key), count, ENTRIES_MAX));
            continue;
        }
        for item in items(template, key) {
            if let Err(words) = parse(key, item).and_then(|entry| check_use(&entry, template)) {
                faults.push(Fault::invalid(path.key(key), item, words));
            }
        }
    }
    let entries = entries(template);
    let volumes = Path::root("spec.template.spec.volumes");
    for (index, volume) in meta::list(template, "spec.volumes").iter().enumerate() {
        let entry = entries.iter().find(|entry| entry.resource == CLAIMS && volume["name"] == *entry.name);
        if let Some(claim) = entry.and_then(|entry| entry.claim_template(template)) {
            let volume = volumes.index(index);
            let path = volume.field("ephemeral.volumeClaimTemplate.spec");
            persistentvolumeclaim::validate_spec(&path, &claim["spec"], faults);
        }
    }
}

fn check_use(entry: &Entry, template: &Tree) -> Result<(), &'static str> {
    if entry.resource != CLAIMS {
        let mut is_used = false;
        references::each_with_pull_secrets(&mut template.clone(), &mut |resource, name, _| {
            is_used |= resource == entry.resource && *name == entry.name;
        });
        return is_used.then_some(()).ok_or("no volume, variable or pull secret of the template names this object");
    }
    let claim = entry.claim_template(template);
    let claim = claim.ok_or("the template must have a volume of this name with `ephemeral.volumeClaimTemplate`")?;
    let is_shared = meta::list(claim, "spec.accessModes").iter().any(|mode| mode == "ReadWriteMany");
    if entry.per_site && items(template, PER_NODE).any(|item| item.strip_prefix("volume/") == Some(&entry.name)) {
        Err("a volume belongs either to a node or to a Site")
    } else if entry.per_site && !is_shared {
        Err("the nodes of a Site share the claim, so it needs the access mode ReadWriteMany")
    } else {
        Ok(())
    }
}

/// Refuses the annotations in the template of another workload; `path` is the template's.
pub(in crate::kinds) fn refuse(path: &Path<'_>, template: &Tree, faults: &mut Faults) {
    forbid(&path.field("metadata.annotations"), template, "only a DaemonSet supports this annotation", faults);
}

fn forbid(path: &Path<'_>, tree: &Tree, words: &str, faults: &mut Faults) {
    let present = [PER_NODE, PER_SITE].into_iter().filter(|key| meta::annotation(tree, key).is_some());
    faults.extend(present.map(|key| Fault::forbidden(path.key(key), words)));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::Kinds;
    use serde_json::json;

    fn template(per_node: &str, per_site: &str) -> Tree {
        let volume = |name: &str, mode: &str, size: Tree| {
            let spec = json!({"accessModes": [mode], "resources": {"requests": size}});
            json!({"name": name, "ephemeral": {"volumeClaimTemplate": {"spec": spec}}})
        };
        let size = || json!({"storage": "1Mi"});
        json!({"metadata": {"labels": {"a": "b"}, "annotations": {PER_NODE: per_node, PER_SITE: per_site}}, "spec": {
            "imagePullSecrets": [{"name": "pull"}],
            "containers": [{"name": "c", "image": "i", "envFrom": [{"configMapRef": {"name": "conf"}}]}],
            "volumes": [{"name": "tls", "secret": {"secretName": "key"}}, volume("own", "ReadWriteOnce", size()),
                volume("all", "ReadWriteMany", size()), volume("sizeless", "ReadWriteOnce", json!({}))]}})
    }

    fn refusal(group_version: &str, kind: &str, annotations: &Tree, template: &Tree) -> String {
        let mut tree = json!({"apiVersion": group_version, "kind": kind,
            "metadata": {"name": "x", "namespace": "d", "annotations": annotations},
            "spec": {"selector": {"matchLabels": {"a": "b"}}, "template": template}});
        let kinds = Kinds::default();
        let kind = kinds.by_kind(group_version, kind).unwrap();
        kind.default(&mut tree);
        kind.check_create(&tree).err().map(|error| error.message).unwrap_or_default()
    }

    #[test]
    fn only_entries_that_the_template_of_a_daemon_set_uses_are_accepted() {
        for (per_node, per_site, words) in [
            ("secret/key, secret/pull,\n configmap/conf, volume/own,", "configmap/conf,volume/all", ""),
            ("", "", ""),
            ("key", "", "per-node]: Invalid value: \"key\": must be `secret/NAME`"),
            ("secret/key configmap/conf", "", "the name must have"),
            ("secret/a.b", "", "no dot"),
            ("secret/tls", "", "no volume, variable or pull secret"),
            ("", "secret/conf", "per-site]: Invalid value: \"secret/conf\": no volume"),
            ("volume/tls", "", "ephemeral.volumeClaimTemplate"),
            ("volume/sizeless", "", "volumes[3].ephemeral.volumeClaimTemplate.spec.resources[storage]: Required"),
            ("", "volume/own", "ReadWriteMany"),
            ("volume/all", "volume/all", "either"),
            (&"secret/key,".repeat(17), "", "at most 16"),
        ] {
            let found = refusal("apps/v1", "DaemonSet", &json!({}), &template(per_node, per_site));
            assert!(found.contains(words) && found.is_empty() == words.is_empty(), "{per_node} {per_site}: {found}");
        }
        let template = template("secret/key", "");
        assert!(
            refusal("apps/v1", "DaemonSet", &json!({PER_NODE: ""}), &template).contains("must be in spec.template")
        );
        for (group, kind) in [("apps/v1", "Deployment"), ("apps/v1", "StatefulSet"), ("batch/v1", "Job")] {
            assert!(refusal(group, kind, &json!({}), &template).contains("only a DaemonSet"), "{kind}");
        }
    }

    #[test]
    fn names_are_valid_and_belong_to_one_device() {
        let names = |per_node: &str, per_site: &str, node: &str, site: Option<&str>| {
            entries(&template(per_node, per_site))[0].names("set", Device { node, site }).join(" ")
        };
        for (per_node, per_site, site, expected) in [
            ("secret/key", "", Some("s"), "key.node.n"),
            ("", "secret/key", Some("s"), "key.site.s"),
            ("", "secret/key", None, "key.node.n"),
            ("secret/key", "secret/key", Some("n"), "key.node.n key.site.n"),
            ("volume/own", "", Some("s"), "own.set.node.n"),
            ("", "volume/all", Some("s"), "all.set.site.s"),
            // Users create objects with these names, so the hash must never change.
            ("", "secret/key", Some("Shop_1"), "key.site-a317ce6c08e3708021bc3d66cb2f386e"),
        ] {
            assert_eq!(names(per_node, per_site, "n", site), expected);
        }
        let long = |last: &str| names("secret/key", "", &format!("{}{last}", "n".repeat(252)), None);
        assert!(long("a") != long("b") && validate::dns1123_subdomain(&long("a")).is_empty() && may_be_own(&long("a")));
    }
}
