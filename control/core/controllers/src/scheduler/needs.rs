//! Requirements of a pod on its node, read from its spec when it is scheduled.

use super::volumes::VolumeNeeds;
use crate::views::{Pod, Resources, Taint, Term, Toleration, read};
use dhow_api::Tree;
use serde::Deserialize;
use std::collections::BTreeMap;

/// Requirements of a pod on its node. Ordered, so that equal ones are found again.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Needs {
    pub(super) requests: Resources,
    pub(super) selector: BTreeMap<String, String>,
    /// One of these must match; no restriction if `None`.
    pub(super) required: Option<Vec<Term>>,
    pub(super) preferred: Vec<(i64, Term)>,
    pub(super) tolerations: Vec<Toleration>,
    /// Filled in from the claims.
    pub(super) volumes: VolumeNeeds,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PodJson {
    spec: SpecJson,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct SpecJson {
    node_selector: Option<BTreeMap<String, String>>,
    affinity: Option<AffinityJson>,
    tolerations: Option<Vec<Toleration>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct AffinityJson {
    node_affinity: Option<NodeAffinityJson>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeAffinityJson {
    #[serde(rename = "requiredDuringSchedulingIgnoredDuringExecution")]
    required: Option<RequiredJson>,
    #[serde(rename = "preferredDuringSchedulingIgnoredDuringExecution")]
    preferred: Option<Vec<PreferredJson>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RequiredJson {
    node_selector_terms: Option<Vec<Term>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PreferredJson {
    weight: i64,
    preference: Term,
}

impl Needs {
    pub(super) fn of(pod: &Pod) -> Self {
        Self::new(read::<PodJson>(&pod.object).spec, pod.requests.clone())
    }

    /// The requirements in a pod template's spec, without those on resources and volumes.
    pub(super) fn of_spec(spec: &Tree) -> Self {
        Self::new(serde_json::from_value(spec.clone()).unwrap_or_default(), Resources::default())
    }

    fn new(spec: SpecJson, requests: Resources) -> Self {
        let affinity = spec.affinity.and_then(|affinity| affinity.node_affinity).unwrap_or_default();
        Self {
            requests,
            selector: spec.node_selector.unwrap_or_default(),
            required: affinity.required.map(|required| required.node_selector_terms.unwrap_or_default()),
            preferred: affinity.preferred.into_iter().flatten().map(|term| (term.weight, term.preference)).collect(),
            tolerations: spec.tolerations.unwrap_or_default(),
            volumes: VolumeNeeds::default(),
        }
    }

    /// Only what it asks of a node's labels and fields.
    pub(super) fn of_labels(&self) -> Self {
        let selector = self.selector.clone();
        let required = self.required.clone();
        Self { selector, required, ..Self::new(SpecJson::default(), Resources::default()) }
    }

    pub(super) fn tolerates(&self, taint: &Taint) -> bool {
        self.tolerations.iter().any(|toleration| toleration.covers(taint))
    }
}
