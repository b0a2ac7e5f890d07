//! Node groups: identical nodes whose count is a field of an object.
//!
//! The object can be of any kind with a `scale` subresource. It uses the annotations of Cluster API's autoscaler, and
//! has the same label as its nodes.
//!
//! A group is an object, and not a plug-in with an RPC contract, so that any script or Wasm controller that reconciles
//! these objects can create machines, and the binary contains no cloud provider code.

use crate::cache::{Cache, Seen, Side};
use crate::events::Note;
use crate::io::Write;
use crate::views::{ConditionStatus, Node, custom_scale};
use dhow_api::kinds::{Custom, Kind};
use dhow_api::{Tree, meta};
use dhow_state::{Key, Object};
use dhow_types::{Time, duration_ms};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The label of a group and of its nodes: the group's name.
pub(super) const MEMBER: &str = "dhow.dev/node-group";
/// On a group: the nodes whose machines it is to remove, separated by commas.
const LEAVING: &str = "dhow.dev/nodes-to-remove";
/// On a group: among several that would help, the greatest number is chosen.
const PRIORITY: &str = "dhow.dev/node-group-priority";
const MIN: &str = "cluster.x-k8s.io/cluster-api-autoscaler-node-group-min-size";
const MAX: &str = "cluster.x-k8s.io/cluster-api-autoscaler-node-group-max-size";
/// The beginning of the annotations that change the settings for one group.
const OPTION: &str = "cluster.x-k8s.io/autoscaling-options-";

/// On a node: the Machine of Cluster API that it is, and the namespace of that.
const MACHINE: &str = "cluster.x-k8s.io/machine";
const MACHINE_NAMESPACE: &str = "cluster.x-k8s.io/cluster-namespace";
const MACHINES: &str = "machines.cluster.x-k8s.io";
/// On a Machine: it goes first when its owner shrinks.
const DELETE_MACHINE: &str = "cluster.x-k8s.io/delete-machine";
/// Owners above a Machine: its MachineSet, and the MachineDeployment of that.
const OWNERS_MAX: usize = 2;

/// Settings that a group may have of its own. The defaults are those of Kubernetes' cluster autoscaler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Options {
    /// How long a node has not been needed when it is given back.
    pub(super) unneeded_ms: u64,
    /// The same of a node that is not ready.
    pub(super) unready_ms: u64,
    /// How long a new node may take to come, and to be ready.
    pub(super) provision_ms: u64,
    /// The share of its processor or memory, in thousandths, from which on a node counts as needed.
    pub(super) load_max: i64,
}

impl Default for Options {
    fn default() -> Self {
        Self { unneeded_ms: 600_000, unready_ms: 1_200_000, provision_ms: 900_000, load_max: 500 }
    }
}

/// The state of a node that belongs to a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemberState {
    Ready,
    /// It is there and has not been ready for long enough to be given up.
    Starting,
    Broken,
}

/// A group with the nodes that it is to keep.
#[derive(Clone, Debug)]
pub(super) struct Group<'a> {
    pub(super) object: &'a Arc<Object>,
    kind: &'a str,
    replicas_path: &'a str,
    pub(super) annotations: BTreeMap<String, String>,
    pub(super) min: i64,
    pub(super) max: i64,
    pub(super) priority: i64,
    pub(super) options: Options,
    /// The number of nodes that the object asks for now.
    asked: i64,
    /// The number that it is to ask for.
    pub(super) wanted: i64,
    /// Nodes whose machines are to be removed: as the object says, and as it is to say.
    told_to_leave: BTreeSet<String>,
    pub(super) leaving: BTreeSet<String>,
    pub(super) nodes: Vec<(&'a Arc<Node>, MemberState)>,
}

/// Whether a change is one of a group.
pub(super) fn is_group(cache: &Cache, seen: &Seen) -> bool {
    let has_label = |side: &Option<Side>| side.as_ref().is_some_and(|side| side.object.index.label(MEMBER).is_some());
    (has_label(&seen.old) || has_label(&seen.new)) && cache.kinds().custom(&seen.key.resource).is_some()
}

/// Reads all groups. What is wrong with one is said about its object.
pub(super) fn all<'a>(cache: &'a Cache, now: Time, faults: &mut Vec<Note>) -> Vec<Group<'a>> {
    let mut groups: BTreeMap<&str, Group<'_>> = BTreeMap::new();
    let kinds = cache.kinds();
    let scalable =
        kinds.all().iter().chain(kinds.stored()).filter(|kind| kind.custom().and_then(Custom::scale).is_some());
    for resource in scalable.map(Kind::resource).collect::<BTreeSet<_>>() {
        for object in cache.everywhere_of(&resource).filter(|object| !object.index.deleting) {
            let Some(name) = object.index.label(MEMBER) else { continue };
            let scale = custom_scale(kinds, object);
            let scale = scale.ok_or_else(|| "the version in which it is stored has no scale subresource".to_owned());
            match scale.and_then(|(kind, scale)| Group::read(kind, &scale.spec_replicas, object)) {
                Ok(_) if groups.contains_key(name) => {
                    let why = format!("another object also has the label {MEMBER}={name}");
                    faults.push(Note::warning(object, "InvalidNodeGroup", why));
                }
                Ok(group) => drop(groups.insert(name, group)),
                Err(why) => faults.push(Note::warning(object, "InvalidNodeGroup", why)),
            }
        }
    }
    if groups.is_empty() {
        return Vec::new();
    }
    for node in cache.all::<Node>("") {
        let by_label = node.object.index.label(MEMBER).filter(|name| groups.contains_key(name));
        let Some(name) = by_label.or_else(|| owner(cache, node)) else { continue };
        if let Some(group) = groups.get_mut(name)
            && !group.leaving.contains(&*node.object.key.name)
        {
            group.nodes.push((node, standing(node, now, &group.options)));
        }
    }
    groups.into_values().collect()
}

/// The name of the group that owns a node's Machine.
fn owner<'a>(cache: &'a Cache, node: &Node) -> Option<&'a str> {
    let mut object = machine(cache, node)?;
    for _ in 0..=OWNERS_MAX {
        if let Some(name) = object.index.label(MEMBER) {
            return Some(name);
        }
        object = object.index.owners.iter().find_map(|uid| cache.by_uid(uid))?;
    }
    None
}

/// The Machine of Cluster API that a node is.
pub(super) fn machine<'a>(cache: &'a Cache, node: &Node) -> Option<&'a Arc<Object>> {
    cache.kinds().by_group_resource(MACHINES)?;
    let metadata = node.object.metadata();
    let named = |key| meta::annotation(&metadata, key);
    cache.object(&Key::new(MACHINES, named(MACHINE_NAMESPACE)?, named(MACHINE)?))
}

/// The write by which a Machine goes first when its owner shrinks, unless it does already.
pub(super) fn mark_machine(machine: &Object, now: Time) -> Option<Write> {
    let mut tree = machine.tree();
    if meta::annotation(&tree, DELETE_MACHINE).is_some() {
        return None;
    }
    meta::set_annotation(&mut tree, DELETE_MACHINE, &now.to_rfc3339());
    Some(Write::Update { tree })
}

fn standing(node: &Node, now: Time, options: &Options) -> MemberState {
    let created = || meta::creation_timestamp(&node.object.metadata()).unwrap_or_default();
    match node.ready {
        Some(ConditionStatus::True) => MemberState::Ready,
        _ if now.ms_since(created()) < options.provision_ms => MemberState::Starting,
        _ => MemberState::Broken,
    }
}

impl<'a> Group<'a> {
    fn read(kind: &'a Kind, replicas_path: &'a str, object: &'a Arc<Object>) -> Result<Self, String> {
        let tree = object.tree();
        let annotations: BTreeMap<String, String> =
            meta::annotations(&tree).map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let min = number(&annotations, MIN)?;
        let max = number(&annotations, MAX)?;
        let max = max.ok_or_else(|| format!("the annotation {MAX} is missing"))?;
        let min = min.unwrap_or(0);
        if !(0..=max).contains(&min) {
            return Err(format!("{MIN} is {min}, which is not between 0 and the maximum of {max}"));
        }
        let asked = meta::int(&tree, replicas_path).unwrap_or(0);
        let leaving = annotations.get(LEAVING).map_or("", String::as_str).split(',');
        let leaving: BTreeSet<String> = leaving.filter(|name| !name.is_empty()).map(str::to_owned).collect();
        Ok(Self {
            object,
            kind: kind.kind(),
            replicas_path,
            min,
            max,
            priority: number(&annotations, PRIORITY)?.unwrap_or(0),
            options: Options::read(&annotations)?,
            annotations,
            asked,
            wanted: asked,
            told_to_leave: leaving.clone(),
            leaving,
            nodes: Vec::new(),
        })
    }

    /// Returns the number of its nodes in a state.
    pub(super) fn count(&self, standing: MemberState) -> i64 {
        i64::try_from(self.nodes.iter().filter(|(_, it)| *it == standing).count()).unwrap_or(i64::MAX)
    }

    /// Returns the number of nodes that are on their way.
    pub(super) fn upcoming(&self) -> i64 {
        (self.wanted - self.count(MemberState::Ready) - self.count(MemberState::Broken)).max(0)
    }

    /// The group in an event: `MachineDeployment/default/small`.
    pub(super) fn words(&self) -> String {
        let Key { namespace, name, .. } = &self.object.key;
        let parts = [self.kind, namespace, name];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/")
    }

    /// The write of what has been decided, if anything has. It is refused if the object has changed meanwhile, so that no
    /// node is counted twice.
    pub(super) fn write(&self) -> Option<Write> {
        if self.wanted == self.asked && self.leaving == self.told_to_leave {
            return None;
        }
        let mut tree = self.object.tree();
        meta::set(&mut tree, self.replicas_path, self.wanted);
        if self.leaving != self.told_to_leave {
            let names: Vec<&str> = self.leaving.iter().map(String::as_str).collect();
            match meta::at_mut(&mut tree, "metadata.annotations").and_then(Tree::as_object_mut) {
                Some(annotations) if names.is_empty() => drop(annotations.shift_remove(LEAVING)),
                _ => meta::set_annotation(&mut tree, LEAVING, &names.join(",")),
            }
        }
        Some(Write::Update { tree })
    }
}

impl Options {
    fn read(annotations: &BTreeMap<String, String>) -> Result<Self, String> {
        let default = Self::default();
        let time = |name: &str, default: u64| {
            let key = format!("{OPTION}{name}");
            let Some(text) = annotations.get(&key) else { return Ok(default) };
            duration_ms(text)
                .ok_or_else(|| format!("the annotation {key} is {text:?}, not a duration like 10m or 1h30m"))
        };
        let key = format!("{OPTION}scaledownutilizationthreshold");
        let load = annotations.get(&key).map(|text| {
            let share = text.parse::<f64>().ok().filter(|share| (0.0..=1.0).contains(share));
            share.ok_or_else(|| format!("the annotation {key} is {text:?}, not a fraction between 0 and 1"))
        });
        Ok(Self {
            unneeded_ms: time("scaledownunneededtime", default.unneeded_ms)?,
            unready_ms: time("scaledownunreadytime", default.unready_ms)?,
            provision_ms: time("maxnodeprovisiontime", default.provision_ms)?,
            load_max: load.transpose()?.map_or(default.load_max, |share| (share * 1000.0).round() as i64),
        })
    }
}

fn number(annotations: &BTreeMap<String, String>, key: &str) -> Result<Option<i64>, String> {
    let parse = |text: &String| {
        text.parse::<i32>().map(i64::from).map_err(|_| format!("the annotation {key} is {text:?}, not an integer"))
    };
    annotations.get(key).map(parse).transpose()
}
