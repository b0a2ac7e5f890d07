//! The index of the hosts and costs of Ingresses, Gateways and routes.

use super::Index;
use dhow_routes::{Directory, HostSet, Kind, ObjectName, Summary};
use dhow_state::{Key, Object};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A directory for each kind that names hosts.
#[derive(Default)]
pub struct HostIndex {
    directories: BTreeMap<Kind, Directory>,
    objects: BTreeMap<(Kind, ObjectName), Arc<Object>>,
}

impl HostIndex {
    pub(crate) fn of(&mut self, kind: Kind) -> &mut Directory {
        self.directories.entry(kind).or_default()
    }

    /// The objects of a kind whose hosts overlap with these.
    pub(crate) fn overlapping(&mut self, kind: Kind, hosts: &HostSet) -> Vec<Arc<Object>> {
        let names = self.of(kind).overlapping(hosts);
        names.into_iter().filter_map(|name| self.objects.get(&(kind, name)).cloned()).collect()
    }
}

impl Index for HostIndex {
    fn resources() -> Vec<String> {
        kinds().map(Kind::stored).collect()
    }

    fn put(&mut self, key: &Key, object: Option<&Arc<Object>>) {
        let Some(kind) = kinds().find(|kind| kind.stored() == *key.resource) else { return };
        let name = ObjectName::new(&key.namespace, &key.name);
        if let Some(object) = object {
            let summary = Summary::read(kind, &object.without(&["metadata.managedFields", "status"]));
            self.of(kind).put(name.clone(), summary.hosts, summary.cost);
            self.objects.insert((kind, name), object.clone());
        } else {
            self.of(kind).remove(&name);
            self.objects.remove(&(kind, name));
        }
    }
}

fn kinds() -> impl Iterator<Item = Kind> {
    [Kind::Ingress].into_iter().chain(Kind::OF_GATEWAYS)
}
