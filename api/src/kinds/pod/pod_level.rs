//! Pod-level resources, which the containers share.

use super::container;
use super::requests;
use crate::field::{Fault, Faults, Path};
use crate::quantity::Quantity;
use crate::{Tree, meta};

/// What they can be of, beside huge pages, which mean nothing here.
const NAMES: [&str; 2] = ["cpu", "memory"];

/// Whether a pod says something of itself as a whole.
pub(super) fn is_specified(spec: &Tree) -> bool {
    ["resources.requests", "resources.limits"].iter().any(|map| meta::map(spec, map).is_some_and(|map| !map.is_empty()))
}

/// A limit without a request asks for what the containers ask for together, or else for as much as it limits.
pub(super) fn default(spec: &mut Tree) {
    if meta::map(spec, "resources.limits").is_none_or(|limits| limits.is_empty()) {
        return;
    }
    for name in NAMES {
        let request = format!("resources.requests.{name}");
        let limit = meta::at(spec, &format!("resources.limits.{name}")).cloned();
        let asked = requested(spec, name).map(|sum| sum.to_canonical().into()).or(limit);
        if let Some(asked) = asked {
            meta::set_default(spec, &request, asked);
        }
    }
}

/// What the containers request together, if one of them does.
fn requested(spec: &Tree, name: &str) -> Option<Quantity> {
    let of = |container: &Tree| Quantity::from_tree(meta::map(container, "resources.requests")?.get(name)?);
    let inits = meta::list(spec, "initContainers").iter();
    let inits = inits.map(|container| (Some(meta::text(container, "restartPolicy")), of(container)));
    requests::effective(inits, meta::list(spec, "containers").iter().map(of))
}

/// The faults of such resources, in upstream's words; `at` is the spec's path.
pub(super) fn validate(at: &Path<'_>, spec: &Tree, faults: &mut Faults) {
    if meta::at(spec, "resources").is_none() {
        return;
    }
    let path = at.field("resources");
    container::resources(&path, spec, faults);
    for map in ["limits", "requests"] {
        let path = path.field(map);
        for (name, _) in meta::map(spec, &format!("resources.{map}")).into_iter().flatten() {
            if !NAMES.contains(&name.as_str()) && !name.starts_with("hugepages-") {
                let supported = &["cpu", "hugepages-", "memory"];
                faults.push(Fault::not_supported(path.key(name), name.as_str(), supported));
            }
        }
    }
    for name in NAMES {
        let of = |tree, map| Quantity::from_tree(meta::map(tree, map)?.get(name)?);
        let requests = path.field("requests");
        if let (Some(asked), Some(sum)) = (of(spec, "resources.requests"), requested(spec, name))
            && sum > asked
        {
            let words = format!("must be greater than or equal to aggregate container requests of {sum}");
            faults.push(Fault::invalid(requests.key(name), asked.to_canonical(), words));
        }
        let Some(limit) = of(spec, "resources.limits") else { continue };
        let containers = at.field("containers");
        for (i, container) in meta::list(spec, "containers").iter().enumerate() {
            let path = containers.index(i);
            let path = path.field("resources.limits");
            if let Some(own) = of(container, "resources.limits").filter(|own| *own > limit) {
                let words = format!("must be less than or equal to pod limits of {limit}");
                faults.push(Fault::invalid(path.key(name), own.to_canonical(), words));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::pod::defaults::{self, qos_class};
    use serde_json::json;

    fn pod(resources: Tree, containers: [Tree; 2]) -> Tree {
        let [one, two] = containers.map(|resources| json!({"name": "c", "resources": resources}));
        let init = json!({"name": "i", "resources": {"requests": {"cpu": "700m"}}});
        json!({"spec": {"resources": resources, "containers": [one, two], "initContainers": [init]}})
    }

    #[test]
    fn requests_follow_from_the_containers_and_then_from_the_limits() {
        let asks = |cpu: &str| json!({"requests": {"cpu": cpu}});
        let limits = json!({"limits": {"cpu": "2", "memory": "1Gi"}});
        for (resources, cpus, requests, class) in [
            (json!({}), ["100m", "200m"], json!(null), "Burstable"),
            (json!({"requests": {"cpu": "1"}}), ["100m", "200m"], json!({"cpu": "1"}), "Burstable"),
            (limits.clone(), ["500m", "600m"], json!({"cpu": "1100m", "memory": "1Gi"}), "Burstable"),
            (limits.clone(), ["100m", "200m"], json!({"cpu": "700m", "memory": "1Gi"}), "Burstable"),
            (limits, ["1", "1"], json!({"cpu": "2", "memory": "1Gi"}), "Guaranteed"),
        ] {
            let mut tree = pod(resources, cpus.map(asks));
            defaults::pod(&mut tree);
            let found = meta::at(&tree, "spec.resources.requests").cloned().unwrap_or_default();
            assert_eq!((found, qos_class(&tree)), (requests, class), "{cpus:?}");
        }
    }

    #[test]
    fn containers_have_to_fit_into_their_pod() {
        let amounts = |request: &str, limit: &str| json!({"requests": {"cpu": request}, "limits": {"cpu": limit}});
        for (resources, wanted) in [
            (amounts("800m", "1"), vec![]),
            (
                amounts("600m", "900m"),
                vec![
                    "spec.resources.requests[cpu]: Invalid value: \"600m\": must be greater than or equal to aggregate \
                     container requests of 800m",
                    "spec.containers[1].resources.limits[cpu]: Invalid value: \"1\": must be less than or equal to pod \
                     limits of 900m",
                ],
            ),
            (
                json!({"limits": {"ephemeral-storage": "1Gi"}}),
                vec![
                    "spec.resources.limits[ephemeral-storage]: Unsupported value: \"ephemeral-storage\": supported values: \
                     \"cpu\", \"hugepages-\", \"memory\"",
                ],
            ),
        ] {
            let tree = pod(resources, [amounts("300m", "500m"), amounts("500m", "1")]);
            let mut faults = Faults::new();
            validate(&Path::root("spec"), &tree["spec"], &mut faults);
            assert_eq!(faults.iter().map(Fault::to_string).collect::<Vec<_>>(), wanted);
        }
    }
}
