//! Images in the cluster's registry that outlive the namespace for which they were pushed.

use crate::findings::Findings;
use crate::report::{Problem, Ref};
use crate::snapshot::Snapshot;
use crate::text::{count, some};
use dhow_api::{Tree, meta};
use std::collections::BTreeMap;

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    // By the namespace that now has the name, if one does.
    let mut groups: BTreeMap<Option<&str>, Vec<&str>> = BTreeMap::new();
    for image in meta::list(&cluster.images, "orphaned").iter().filter_map(Tree::as_str) {
        let namespace = image.split('/').next().filter(|name| cluster.get("Namespace", "", name).is_some());
        groups.entry(namespace).or_default().push(image);
    }
    for (namespace, images) in groups {
        let names = format!("{}: {}", count(images.len(), "image"), some(&images));
        match namespace {
            Some(name) if cluster.covers(name) => {
                let problem = Problem::warning("InheritedImages", "It has the images of an earlier namespace")
                    .cause(format!("A deleted namespace of the same name has left {names}"))
                    .next("Push them again if they are wanted, or remove them with `dhow image remove`.");
                found.add_to(Ref::core("Namespace", "", name), problem);
            }
            None if cluster.namespace.is_none() => {
                let problem = Problem::expected("OrphanedImages", "Deleted namespaces have left images")
                    .cause(format!("The registry keeps {names}"))
                    .next("Remove them with `dhow image remove`.");
                found.add_to(Ref::cluster(), problem);
            }
            _ => {}
        }
    }
}
