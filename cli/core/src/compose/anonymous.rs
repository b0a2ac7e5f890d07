//! Gives each replica of a service its own claim for each anonymous volume.
//!
//! The Pods of a Deployment share their claims, so each such replica is a workload of its own. A claim belongs to a
//! *slot*: a service, a replica and a path. It passes from one version of the service to the next until it is
//! *detached*, by `down` or `--renew-anon-volumes`.

use super::convert::{Service, hash};
use super::{PROJECT_LABEL, object_name};
use crate::run::extras::claim_spec;
use dhow_api::meta;
use serde_json::{Value as Tree, json};

/// The annotation of a claim that no later version of its service gets.
pub const DETACHED_ANNOTATION: &str = "dhow.dev/compose-detached";

/// The annotation of a claim with its slot, as `SERVICE:REPLICA:PATH`.
const SLOT_ANNOTATION: &str = "dhow.dev/compose-anonymous";

/// The label with the number of a replica that is its own workload, except the first.
const REPLICA_LABEL: &str = "dhow.dev/compose-replica";

/// Maximum replicas that get claims, each of which reserves disk space. A larger service gets a warning and `emptyDir`s.
pub(super) const REPLICAS_MAX: usize = 100;

/// An anonymous volume of a service.
#[derive(Debug)]
pub(super) struct Volume {
    /// Its index in the Pod's `volumes`.
    pub(super) index: usize,
    pub(super) target: String,
}

/// Returns the attached anonymous claims of the services for which `is_chosen` holds.
pub fn to_detach(claims: &[Tree], is_chosen: impl Fn(&str) -> bool) -> Vec<String> {
    let is_due = |claim: &&Tree| {
        !is_detached(claim) && slot_of(claim).and_then(|slot| slot.split(':').next()).is_some_and(&is_chosen)
    };
    claims.iter().filter(is_due).map(|claim| meta::name(claim).to_owned()).collect()
}

impl Service {
    /// Returns whether it has anonymous volumes that become claims.
    pub fn has_anonymous_volumes(&self) -> bool {
        !self.anonymous.is_empty()
    }

    /// Sets [`Self::objects`], given the project's claims. A slot without an attached claim gets a new one.
    pub fn attach(&mut self, claims: &[Tree]) {
        self.objects = if self.anonymous.is_empty() || self.replicas == 0 {
            vec![self.workload.clone()]
        } else {
            (1..=self.replicas).flat_map(|number| self.replica(number, claims)).collect()
        };
    }

    /// Returns the claims and the workload of one replica.
    fn replica(&self, number: usize, claims: &[Tree]) -> Vec<Tree> {
        let mut objects = Vec::new();
        let mut workload = self.workload.clone();
        let name = object_name(&self.name);
        let project = &self.workload["metadata"]["labels"][PROJECT_LABEL];
        for Volume { index, target } in &self.anonymous {
            let slot = format!("{}:{number}:{target}", self.name);
            let attached = claims.iter().find(|it| slot_of(it) == Some(&slot) && !is_detached(it));
            let mut unused = (0..=claims.len())
                .map(|generation| format!("{name:.40}-{}", hash(&json!([project, slot, generation]))))
                .filter(|name| claims.iter().all(|it| meta::name(it) != name));
            let claim = attached.map(|it| meta::name(it).to_owned()).or_else(|| unused.next());
            let volume = &mut workload["spec"]["template"]["spec"]["volumes"][index];
            *volume = json!({"name": volume["name"], "persistentVolumeClaim": {"claimName": claim}});
            objects.push(json!({
                "apiVersion": "v1", "kind": "PersistentVolumeClaim",
                "metadata": {"name": claim, "labels": {PROJECT_LABEL: project}, "annotations": {SLOT_ANNOTATION: slot}},
                "spec": claim_spec(),
            }));
        }
        for key in ["replicas", "completions", "parallelism"] {
            if let Some(count) = workload["spec"].get_mut(key) {
                *count = json!(1);
            }
        }
        if number > 1 {
            // The hash keeps the name apart from that of a service such as `web-2`.
            workload["metadata"]["name"] = json!(format!("{name:.40}-{number}-{:.5}", hash(&json!(name))));
            for path in ["/spec/selector/matchLabels", "/spec/template/metadata/labels"] {
                if let Some(labels) = workload.pointer_mut(path) {
                    labels[REPLICA_LABEL] = json!(number.to_string());
                }
            }
        }
        objects.push(workload);
        objects
    }
}

fn slot_of(claim: &Tree) -> Option<&str> {
    meta::annotation(claim, SLOT_ANNOTATION)
}

fn is_detached(claim: &Tree) -> bool {
    meta::annotation(claim, DETACHED_ANNOTATION).is_some()
}
