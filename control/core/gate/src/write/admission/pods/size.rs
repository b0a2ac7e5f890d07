//! Limits the lists of a Pod whose lengths multiply the work of its node.

use crate::write::Part;
use crate::write::admission::Attributes;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};

const CONTAINERS_MAX: usize = 256;
const VOLUMES_MAX: usize = 1024;
const MOUNTS_MAX: usize = 4096;

/// Rejects a Pod that grows beyond a limit. One that is already beyond it can still be changed and deleted.
pub(crate) fn admit(attributes: &Attributes<'_>, pod: &Tree) -> Result<Vec<String>, ApiError> {
    if matches!(attributes.part, Part::Status) {
        return Ok(Vec::new());
    }
    excess(pod, attributes.old).map_or(Ok(Vec::new()), |why| Err(ApiError::refused("pods", meta::name(pod), &why)))
}

fn excess(pod: &Tree, old: Option<&Tree>) -> Option<String> {
    let limits = [("containers", CONTAINERS_MAX), ("volumes", VOLUMES_MAX), ("volume mounts", MOUNTS_MAX)];
    let mut all = limits.into_iter().zip(counts(pod)).zip(old.map(counts).unwrap_or_default());
    let (((what, max), count), _) = all.find(|(((_, max), count), before)| count > max.max(before))?;
    Some(format!("a Pod may have at most {max} {what}, and this one has {count}; split it into several Pods"))
}

fn counts(pod: &Tree) -> [usize; 3] {
    let len = |list: &Tree| list.as_array().map_or(0, Vec::len);
    let lists = ["initContainers", "containers", "ephemeralContainers"].map(|field| pod["spec"][field].as_array());
    let containers = lists.into_iter().flatten().flatten();
    [containers.clone().count(), len(&pod["spec"]["volumes"]), containers.map(|it| len(&it["volumeMounts"])).sum()]
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_pod_cannot_grow_beyond_a_limit_but_may_stay_there() {
        let pod = |(containers, volumes, mounts)| {
            let containers = vec![json!({"volumeMounts": vec![(); mounts]}); containers];
            json!({"spec": {"initContainers": [{}], "containers": containers, "volumes": vec![(); volumes]}})
        };
        assert_eq!(excess(&pod((255, 1024, 16)), None), None);
        for (shape, limit) in [((256, 0, 0), "256 con"), ((1, 1025, 0), "1024 vol"), ((2, 1, 2049), "4096 vol")] {
            assert!(excess(&pod(shape), None).unwrap().contains(limit));
            assert!(excess(&pod(shape), Some(&pod((1, 1, 1)))).is_some());
            assert_eq!(excess(&pod(shape), Some(&pod(shape))), None);
        }
    }
}
