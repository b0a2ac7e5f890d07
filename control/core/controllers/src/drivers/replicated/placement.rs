//! Decides which nodes may hold the copies of a replicated volume, and chooses among them.
//!
//! A volume lives in one Site, or outside all Sites. Only an administrator changes that, by moving the volume or by
//! relabelling its primary's node. A failover to a misplaced copy does not, and neither does a deleted Node that
//! returns without its label. A node's label counts even if no such Site exists, so deleting a Site moves no data.

use super::{DRIVER, FEATURE, FORMATS_FEATURE, parameters};
use crate::cache::Cache;
use crate::drivers::{Disks, Driver};
use crate::views::{Class, ConditionStatus, Node, Taint, Volume, resource};
use dhow_api::{Tree, meta};
use dhow_net_types::{HARDENED_LABEL, HARDENED_NAMESPACE, VOLUME_NODE_LABEL, is_hardened};
use dhow_replication::Parameters;
use dhow_state::Key;
use dhow_types::NodeName;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The label of a node that, with the value `false`, keeps copies off it.
const COPIES_LABEL: &str = "dhow.dev/volume-copies";
/// The prefix of the taints for a node's state, such as a shortage of disk space.
const STATE_TAINTS: &str = "node.kubernetes.io/";
/// The annotation with a volume's [`Home`]. A volume that never had a copy in a Site has none.
const HOME_ANNOTATION: &str = "dhow.dev/volume-site";

/// The nodes that may hold a volume. The default admits all.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Scope {
    area: Area,
    labels: BTreeMap<String, String>,
    /// True if a new copy needs [`FORMATS_FEATURE`].
    new_formats: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Area {
    #[default]
    Anywhere,
    OutsideSites,
    Site(String),
}

/// The Site of a volume, and the last node that was its primary there.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Home {
    site: Option<String>,
    node_uid: String,
}

impl Scope {
    /// Returns the nodes on which a volume of a class may be created.
    pub(crate) fn of_class(cache: &Cache, class: &Class) -> Self {
        let labels = settings(class.driver, &class.parameters).map(|parameters| required_labels(cache, &parameters));
        Self { labels: labels.unwrap_or_default(), ..Self::default() }
    }

    /// Returns the nodes that may hold an existing volume.
    pub(crate) fn of_volume(cache: &Cache, volume: &Volume) -> Self {
        let Some(parameters) = settings(volume.driver, &volume.attributes) else { return Self::default() };
        let scope = Self::new(cache, &parameters, Home::of(cache, volume).and_then(|home| home.site).as_deref());
        Self { new_formats: volume.record.as_ref().is_some_and(|record| record.new_formats), ..scope }
    }

    pub(super) fn new(cache: &Cache, parameters: &Parameters, site: Option<&str>) -> Self {
        let area = match site {
            _ if parameters.across_sites => Area::Anywhere,
            Some(site) => Area::Site(site.to_owned()),
            None => Area::OutsideSites,
        };
        Self { area, labels: required_labels(cache, parameters), new_formats: false }
    }

    pub(crate) fn admits(&self, node: &Node) -> bool {
        let is_inside = match &self.area {
            Area::Anywhere => true,
            Area::OutsideSites => node.site().is_none(),
            Area::Site(site) => node.site() == Some(site),
        };
        is_inside && self.selects(node)
    }

    /// Returns whether a node has the required labels, whatever its Site.
    pub(crate) fn selects(&self, node: &Node) -> bool {
        self.labels.iter().all(|(key, value)| node.object.index.label(key) == Some(value))
    }

    /// Returns whether a copy on this node should be replaced.
    pub(crate) fn excludes(&self, node: &Node) -> bool {
        !self.admits(node) || node.object.index.label(COPIES_LABEL) == Some("false")
    }

    /// Describes an admitted node, as in `node in Site shop`.
    pub(crate) fn describe(&self) -> String {
        let node = match &self.area {
            Area::Anywhere => "node".to_owned(),
            Area::OutsideSites => "node outside all Sites".to_owned(),
            Area::Site(site) => format!("node in Site {site}"),
        };
        let labels: Vec<String> = self.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
        if labels.is_empty() { node } else { format!("{node} labelled {}", labels.join(",")) }
    }

    /// Describes the requirements of [`Self::spare`].
    pub(crate) fn spare_needs(&self) -> String {
        format!(
            "a copy needs a ready, schedulable {}, without taints, with enough free storage and an agent that supports \
             replication{}",
            self.describe(),
            if self.new_formats { " and the volume's formats" } else { "" }
        )
    }

    /// Chooses a node for one more copy: in a zone that has none of the `staying` ones, and with the most free storage.
    pub(crate) fn spare(
        &self,
        cache: &Cache,
        bytes: i64,
        members: &BTreeSet<NodeName>,
        staying: &[&NodeName],
    ) -> Option<NodeName> {
        let disks = Disks::of(cache);
        let holders: Vec<_> = staying.iter().filter_map(|name| cache.named::<Node>(name.as_str())).collect();
        let zones: Vec<Option<&str>> = holders.iter().map(|node| node.zone()).collect();
        // The nodes of a Site, or those with the class's label, often share a taint that reserves them.
        let is_reserved = matches!(self.area, Area::Site(_)) || !self.labels.is_empty();
        let is_shared = |taint: &Taint| {
            let is_same =
                |own: &Taint| (&own.key, &own.value, &own.effect) == (&taint.key, &taint.value, &taint.effect);
            let is_state = taint.key.starts_with(STATE_TAINTS);
            is_reserved && !is_state && holders.iter().any(|node| node.taints.iter().any(is_same))
        };
        let candidates = cache.all::<Node>("").filter(|node| {
            node.ready == Some(ConditionStatus::True)
                && node.blocking_taints.iter().all(is_shared)
                && !(node.unschedulable || node.object.index.deleting || self.excludes(node))
                && node.supports(FEATURE)
                && (!self.new_formats || node.supports(FORMATS_FEATURE))
                && disks.free_bytes(node) >= bytes
                && !members.contains(&node.name())
        });
        let best = candidates.min_by_key(|node| (zones.contains(&node.zone()), Reverse(disks.free_bytes(node))));
        best.map(|node| node.name())
    }
}

/// Returns the volume with its Site recorded, if the annotation is out of date. This write has to precede a change of
/// the primary, and the end of a move.
pub(crate) fn with_home(cache: &Cache, volume: &Volume) -> Option<Tree> {
    settings(volume.driver, &volume.attributes).filter(|parameters| !parameters.across_sites)?;
    let home = Home::of(cache, volume)?;
    let is_due = match Home::stored(volume) {
        Some(stored) => stored != home,
        None => volume.holders().filter_map(|name| cache.named::<Node>(name)).any(|node| node.site().is_some()),
    };
    is_due.then(|| {
        let mut tree = volume.object.tree();
        meta::set_annotation(&mut tree, HOME_ANNOTATION, &serde_json::json!(home).to_string());
        tree
    })
}

impl Home {
    fn of(cache: &Cache, volume: &Volume) -> Option<Self> {
        let stored = Self::stored(volume);
        let Some(primary) = volume.primary().and_then(|name| cache.named::<Node>(name)) else { return stored };
        let here = Self { site: primary.site().map(str::to_owned), node_uid: primary.object.index.uid.clone() };
        let is_moved = volume.move_to == Some(primary.name());
        let has_strayed = |home: &Self| home.site != here.site && home.node_uid != here.node_uid && !is_moved;
        stored.filter(has_strayed).or(Some(here))
    }

    fn stored(volume: &Volume) -> Option<Self> {
        serde_json::from_str(meta::annotation(&volume.object.metadata(), HOME_ANNOTATION)?).ok()
    }
}

/// Returns the labels that a node needs for a copy. A class's own selector is enough in a hardened cluster too, because
/// admission allows only labels that agents cannot set.
fn required_labels(cache: &Cache, parameters: &Parameters) -> BTreeMap<String, String> {
    let system = cache.object(&Key::new(resource::NAMESPACES, "", HARDENED_NAMESPACE));
    if parameters.node_selector.is_empty() && system.is_some_and(|one| is_hardened(one.index.label(HARDENED_LABEL))) {
        return BTreeMap::from([(VOLUME_NODE_LABEL.to_owned(), "true".to_owned())]);
    }
    parameters.node_selector.clone()
}

/// Returns the parameters of a class or a volume, if it is replicated.
fn settings(driver: Option<&Driver>, texts: &BTreeMap<String, String>) -> Option<Parameters> {
    driver.filter(|driver| driver.name == DRIVER.name).map(|_| parameters(texts).unwrap_or_default())
}
