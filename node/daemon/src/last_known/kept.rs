//! The part of the saved state that outlasts a restore of the control nodes, until an administrator has decided.
//!
//! A response of a restored cluster has a new generation. Whoever is about to act on one calls [`LastKnown::notice`] first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dhow_agent::k8s::Pod;
use dhow_agent::volumes::LOCAL_DRIVER;
use dhow_api::feed::Collection;
use dhow_api::site::PREFETCH;
use dhow_api::{Tree, meta};
use dhow_fleet::restore::{Evidence, Mark, Version, sources};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::sources::{Source, keys_of, revision_name};
use super::{LastKnown, OBJECTS, PODS};

pub(super) const KEY: &str = "kept";
const NAMESPACES: &str = "namespaces";
const SLICES: &str = "endpointslices";
/// The prefixes of the network's saved objects, with their resources in the feed.
const TABLES: [(&str, &str); 4] =
    [("service/", "services"), ("slice/", SLICES), ("networkpolicy/", "networkpolicies"), ("namespace/", NAMESPACES)];

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Kept {
    /// The generation of the cluster that the node has last heard from.
    generation: u64,
    /// The Pods that the store lacks, or has not listed yet, by their UIDs. Each has a mark once it is reported.
    pub(crate) pods: BTreeMap<String, Option<Mark>>,
    /// The directories of `local` volumes that the store lacks, by the `NAMESPACE/NAME` of their claims.
    volumes: BTreeMap<String, String>,
    /// The Services, routes and policies that it lacks, by resource and `NAMESPACE/NAME`.
    network: BTreeMap<String, BTreeMap<String, String>>,
}

/// Returns the namespace and name of the DaemonSet that a Pod runs for.
pub(crate) fn daemon_set_of(pod: &Pod) -> Option<(&str, &str)> {
    let owner = pod.metadata.owner_references.as_ref()?.iter().find(|owner| owner.controller == Some(true))?;
    let only_prefetches = || pod.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(PREFETCH));
    (owner.kind == "DaemonSet" && !only_prefetches()).then_some((pod.metadata.namespace.as_deref()?, &owner.name))
}

impl LastKnown {
    /// Keeps what the node of a Site has, if the cluster has been restored.
    pub(crate) fn notice(&self, generation: u64) {
        if self.kept.borrow().generation == generation {
            return;
        }
        self.change_kept(|kept| {
            if std::mem::replace(&mut kept.generation, generation) == generation || !self.is_in_site() {
                return;
            }
            let mut sets = BTreeSet::new();
            let pods = self.pods();
            let pods = pods.iter().filter(|pod| pod.metadata.deletion_timestamp.is_none());
            let pods = pods.filter(|pod| daemon_set_of(pod).is_some_and(|set| sets.insert(set)));
            kept.pods = pods.filter_map(|pod| Some((pod.metadata.uid.clone()?, None))).collect();
            for (claim, handle) in self.local_volumes() {
                // The data is still in the directory from an earlier restore, if no Pod has taken it over.
                kept.volumes.entry(claim).or_insert(handle);
            }
            kept.network = self.network();
        });
    }

    /// Returns the claims of the saved `local` volumes, with their directories.
    pub(super) fn local_volumes(&self) -> impl Iterator<Item = (String, String)> {
        // Only PersistentVolumes have no namespace.
        let volumes = self.keys(&format!("{OBJECTS}/")).into_iter().filter_map(|key| self.object::<Tree>(&key));
        volumes.filter(|volume| volume["spec"]["csi"]["driver"] == LOCAL_DRIVER).filter_map(|volume| {
            let [namespace, name] = ["namespace", "name"].map(|field| meta::text(&volume["spec"]["claimRef"], field));
            // An earlier volume of the claim stays in the saved state for a while.
            let claim: Tree = self.object(&Source::Claim.key(namespace, name))?;
            let handle = meta::text(&volume, "spec.csi.volumeHandle").to_owned();
            (meta::text(&claim, "spec.volumeName") == meta::name(&volume))
                .then(|| (format!("{namespace}/{name}"), handle))
        })
    }

    fn network(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        let mut found: BTreeMap<String, BTreeMap<String, String>> = BTreeMap::new();
        let mut add = |resource: &str, name: &str, key: &str| {
            found.entry(resource.to_owned()).or_default().extend(self.text(key).map(|json| (name.to_owned(), json)));
        };
        for (prefix, resource) in TABLES {
            self.keys(prefix).iter().for_each(|key| add(resource, &key[prefix.len()..], key));
        }
        for key in self.keys("route/") {
            if let [_, stored, name] = key.splitn(3, '/').collect::<Vec<_>>()[..] {
                add(stored.split('.').next().unwrap_or(stored), name, &key);
            }
        }
        found
    }

    pub(crate) fn change_kept(&self, change: impl FnOnce(&mut Kept)) {
        self.kept.send_if_modified(|kept| {
            let before = kept.clone();
            change(kept);
            let is_changed = *kept != before;
            if is_changed {
                self.put_json(KEY.to_owned(), serde_json::to_string(kept).expect("its keys are strings"));
                self.hurry.notify_one();
            }
            is_changed
        });
    }

    pub(crate) fn kept(&self) -> watch::Receiver<Kept> {
        self.kept.subscribe()
    }

    pub(crate) fn keeps(&self, uid: &str) -> bool {
        self.kept.borrow().pods.contains_key(uid)
    }

    pub(crate) fn kept_pods(&self) -> Vec<Pod> {
        let uids: Vec<String> = self.kept.borrow().pods.keys().cloned().collect();
        uids.iter().filter_map(|uid| self.object(&format!("{PODS}{uid}"))).collect()
    }

    /// Returns a saved object that a kept Pod reads. The store's object of that name must not replace it.
    pub(crate) fn kept_source(&self, key: &str) -> Option<Tree> {
        let is_kept = self.kept_pods().iter().any(|pod| keys_of(pod, self).iter().any(|own| own == key));
        is_kept.then(|| self.object(key)).flatten()
    }

    /// Returns a kept Pod with its saved configuration.
    pub(crate) fn version_of(&self, pod: &Pod) -> Version {
        let pod = serde_json::json!(pod);
        let saved = |(resource, name): (&'static str, String)| {
            let source = if resource == Source::Secret.plural() { Source::Secret } else { Source::ConfigMap };
            self.object(&source.key(meta::namespace(&pod), &name)).map(|content| ((resource, name), content))
        };
        let contents = sources(&pod).into_iter().filter_map(saved).collect();
        Version { pod, contents }
    }

    /// Returns what an adoption needs of the kept Pod of a DaemonSet.
    pub(crate) fn evidence(&self, namespace: &str, set: &str) -> Option<Evidence> {
        let kept = self.kept_pods().into_iter().find(|pod| daemon_set_of(pod) == Some((namespace, set)))?;
        let saved: Option<Evidence> =
            revision_name(&kept).and_then(|name| self.object(&Source::Template.key(namespace, &name)));
        let Version { pod, contents } = self.version_of(&kept);
        let maps = contents.into_iter().filter(|((resource, _), _)| *resource == Source::ConfigMap.plural());
        let config_maps = maps.map(|((_, name), content)| (name, content)).collect();
        Some(Evidence { pod, config_maps, ..saved.unwrap_or_default() })
    }

    /// Returns the directory that a claim had before the restore, unless the store knows that volume.
    pub(crate) fn former_volume(&self, claim: &str) -> Option<String> {
        self.kept.borrow().volumes.get(claim).cloned()
    }

    pub(crate) fn is_former_volume(&self, handle: &str) -> bool {
        self.kept.borrow().volumes.values().any(|own| own == handle)
    }

    pub(crate) fn forget_volume(&self, claim: &str) {
        self.change_kept(|kept| _ = kept.volumes.remove(claim));
    }

    /// Names the Services, routes and policies of a namespace that only this node has, as `RESOURCE/NAME`.
    pub(crate) fn lost_in(&self, namespace: &str) -> Vec<String> {
        let kept = self.kept.borrow();
        let written = kept.network.iter().filter(|(resource, _)| *resource != SLICES);
        let all = written.flat_map(|(resource, objects)| objects.keys().map(move |key| (resource, key)));
        all.filter_map(|(resource, key)| {
            Some(format!("{resource}{}", key.strip_prefix(namespace).filter(|it| it.starts_with('/'))?))
        })
        .collect()
    }

    /// Adds to the content of a feed what it lacks in the namespaces of kept Pods, and forgets all that the store has.
    /// `generation` is that of the cluster which has sent the feed.
    pub(crate) fn complete(
        &self,
        mut feed: BTreeMap<String, Collection>,
        generation: u64,
    ) -> BTreeMap<String, Collection> {
        let is_empty = |kept: &Kept| kept.network.is_empty() && kept.volumes.is_empty();
        if is_empty(&self.kept.borrow()) {
            return feed;
        }
        let namespaces: BTreeSet<String> =
            self.kept_pods().into_iter().filter_map(|pod| pod.metadata.namespace).collect();
        let volumes = feed.get(Source::Volume.plural()).into_iter().flat_map(|all| all.values());
        let volumes = volumes.filter_map(|json| serde_json::from_str::<Tree>(json).ok());
        let handles: BTreeSet<String> = volumes.map(|it| meta::text(&it, "spec.csi.volumeHandle").to_owned()).collect();
        self.change_kept(|kept| {
            // A feed from before the restore still lists all that the store has lost.
            let is_outdated = generation < kept.generation;
            kept.volumes.retain(|_, handle| is_outdated || !handles.contains(handle));
            kept.network.retain(|resource, objects| {
                objects.retain(|key, _| {
                    let (namespace, name) = key.split_once('/').unwrap_or_default();
                    namespaces.contains(if resource == NAMESPACES { name } else { namespace })
                        && (is_outdated || feed.get(resource).is_none_or(|all| !all.contains_key(key)))
                });
                !objects.is_empty()
            });
            for (resource, objects) in &kept.network {
                let objects = objects.iter().map(|(key, json)| (key.clone(), json.as_str().into()));
                Arc::make_mut(feed.entry(resource.clone()).or_default()).extend(objects);
            }
        });
        feed
    }
}
