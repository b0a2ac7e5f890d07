//! Images in the cluster's registry that nearly fill their namespace's limit, or outlive their namespace.

use crate::findings::Findings;
use crate::report::{Problem, Ref};
use crate::snapshot::Snapshot;
use crate::text::{count, quoted, some};
use dhow_api::{Tree, meta};
use std::collections::BTreeMap;

/// The same as for a claim.
const NEARLY_FULL_PERCENT: u64 = 85;

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    check_space(cluster, found);
    check_orphans(cluster, found);
}

fn check_space(cluster: &Snapshot, found: &mut Findings) {
    let spaces = cluster.startable.as_ref().ok().and_then(|answer| answer["spaces"].as_object());
    for (namespace, space) in spaces.into_iter().flatten() {
        for (used, limit, unit) in [("bytes", "bytesMax", "bytes"), ("files", "filesMax", "blobs, manifests and tags")]
        {
            let [used, limit] = [used, limit].map(|field| space[field].as_u64().unwrap_or(0));
            if used > 0 && u128::from(used) * 100 >= u128::from(limit) * u128::from(NEARLY_FULL_PERCENT) {
                let command = format!("dhow image remove --unused -n {}", quoted(namespace));
                let problem = Problem::warning("ImageLimitNear", "Its images nearly fill their limit")
                    .cause(format!("They take {used} of {limit} {unit}. Pushes beyond that are refused."))
                    .next(format!(
                        "Run `{command}`, raise `dhow.dev/image-storage`, or free the control nodes' disks."
                    ));
                found.add_to(Ref::core("Namespace", "", namespace), problem);
            }
        }
    }
}

fn check_orphans(cluster: &Snapshot, found: &mut Findings) {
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
