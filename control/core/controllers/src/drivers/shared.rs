//! The driver `dhow.dev/shared`: a directory in a share, a network file system that the nodes have mounted.

use super::{DATA_FINALIZER, Driver, Provisioned, Request};
use crate::cache::Cache;
use crate::views::{Node, Volume};
use std::collections::BTreeMap;

/// The parameter of a class, and the attribute of a volume, with the name of its share.
const SHARE: &str = "share";

pub(crate) static DRIVER: Driver = Driver {
    name: "dhow.dev/shared",
    modes: &["ReadWriteMany", "ReadOnlyMany", "ReadWriteOnce", "ReadWriteOncePod"],
    // It depends on the share; see `feature`.
    feature: None,
    on_node_disk: false,
    provision,
};

fn provision(cache: &Cache, request: &Request<'_>) -> Result<Provisioned, String> {
    let parameters = &request.class.parameters;
    if let Some(unknown) = parameters.keys().find(|name| *name != SHARE) {
        return Err(format!("{} does not support the parameter \"{unknown}\"", DRIVER.name));
    }
    let Some(share) = parameters.get(SHARE) else {
        return Err(format!("set the parameter \"{SHARE}\" to the name in the agents' --share NAME=DIR"));
    };
    let feature = feature_of(parameters);
    if !cache.all::<Node>("").any(|node| node.supports(&feature)) {
        return Err(format!("no node has the share \"{share}\"; start the agents with --share {share}=DIR"));
    }
    Ok(Provisioned { attributes: parameters.clone(), finalizer: Some(DATA_FINALIZER), ..Provisioned::default() })
}

/// Returns the feature that a node must announce, for a class's parameters or a volume's attributes.
pub(crate) fn feature(driver: Option<&Driver>, settings: &BTreeMap<String, String>) -> Option<String> {
    driver.is_some_and(|driver| driver.name == DRIVER.name).then(|| feature_of(settings))
}

/// Returns whether a volume is in a share and keeps its data, so that its deletion waits for no node.
pub(crate) fn is_retained(volume: &Volume) -> bool {
    volume.driver.is_some_and(|driver| driver.name == DRIVER.name) && volume.reclaim != "Delete"
}

fn feature_of(settings: &BTreeMap<String, String>) -> String {
    format!("shared:{}", settings.get(SHARE).map_or("", String::as_str))
}
