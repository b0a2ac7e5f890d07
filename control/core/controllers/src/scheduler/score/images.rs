//! Prefers nodes that already have the Pod's images, weighted by how many nodes have them, so that an image on a single
//! node does not attract all Pods.

use super::{BEST, Case, NodeInfo};
use crate::views::read;
use serde::Deserialize;
use std::collections::BTreeSet;

#[derive(Default, Deserialize)]
#[serde(default)]
struct PodJson {
    spec: SpecJson,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct SpecJson {
    containers: Option<Vec<ContainerJson>>,
    init_containers: Option<Vec<ContainerJson>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ContainerJson {
    image: String,
}

pub(super) fn score(case: &Case<'_>) -> Vec<i64> {
    if !case.nodes.iter().any(|node| node.outline.has_images) {
        return vec![0; case.nodes.len()];
    }
    let SpecJson { containers, init_containers } = read::<PodJson>(&case.pod.object).spec;
    let containers = containers.into_iter().chain(init_containers).flatten();
    let images: BTreeSet<String> = containers.map(|container| container.image).collect();
    let has = |node: &NodeInfo<'_>, image: &str| node.node.images.contains(image);
    let mut scores = vec![0; case.nodes.len()];
    for image in &images {
        let holders: Vec<usize> = (0..case.nodes.len()).filter(|at| has(&case.nodes[*at], image)).collect();
        holders.iter().for_each(|at| scores[*at] += holders.len());
    }
    let most = (images.len() * case.nodes.len()).max(1);
    scores
        .into_iter()
        .map(|score| BEST * i64::try_from(score).unwrap_or(0) / i64::try_from(most).unwrap_or(1))
        .collect()
}
