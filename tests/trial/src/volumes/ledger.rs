//! The claim of the workers' ledger, and the status of its volume.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use std::fmt;

use crate::api::{Api, list};
use crate::host::{Host, WORKERS};

pub(super) const CLAIM: &str = "default-ledger-0";
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const VOLUMES: &str = "/api/v1/persistentvolumes";

/// The volume's record, and the condition `Replicated` of its claim.
pub(super) struct Status {
    pub(super) primary: Host,
    pub(super) in_sync: Vec<Host>,
    members: Vec<Host>,
    pub(super) reason: String,
    pub(super) message: String,
}

impl Status {
    pub(super) fn is_healthy(&self) -> bool {
        self.reason == "InSync" && self.members.len() == 2 && self.in_sync == self.members
    }

    /// Returns true if a user would conclude that this node has a working copy.
    pub(super) fn vouches_for(&self, node: Host) -> bool {
        self.reason == "InSync" && self.members.contains(&node)
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = |nodes: &[Host]| nodes.iter().map(Host::to_string).collect::<Vec<_>>().join(" ");
        let Self { reason, primary, in_sync, members, .. } = self;
        write!(f, "{reason} (primary {primary}, in sync [{}] of [{}])", names(in_sync), names(members))
    }
}

/// Creates the claim ahead of its Pod, so that it stays `Pending`.
pub(super) fn create_claim(api: &Api) -> anyhow::Result<()> {
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": CLAIM}, "spec": {
        "storageClassName": "quick-rebuild", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "16Mi"}},
    }});
    api.send("POST", CLAIMS, Some(&claim)).map(drop)
}

pub(super) fn check_deleted(api: &Api) -> anyhow::Result<()> {
    let exists = list(&api.get(VOLUMES)?["items"]).any(|volume| volume["spec"]["claimRef"]["name"] == CLAIM);
    ensure!(!exists, "the volume of the deleted claim still exists");
    Ok(())
}

pub(super) fn status(api: &Api) -> anyhow::Result<Status> {
    let claim = api.get(&format!("{CLAIMS}/{CLAIM}"))?;
    let name = claim["spec"]["volumeName"].as_str().context("the ledger has no volume")?;
    let volume = api.get(&format!("{VOLUMES}/{name}"))?;
    let text = volume["metadata"]["annotations"]["dhow.dev/replication"].as_str();
    let record: Value = serde_json::from_str(text.context("the ledger's volume has no record")?)?;
    let agent = |name: &Value| WORKERS.into_iter().find(|agent| *name == agent.to_string());
    let condition = list(&claim["status"]["conditions"]).find(|condition| condition["type"] == "Replicated");
    let field = |name: &str| condition.and_then(|condition| condition[name].as_str()).unwrap_or_default().to_owned();
    Ok(Status {
        primary: agent(&record["primary"]).context("the primary is a worker")?,
        in_sync: list(&record["inSync"]).filter_map(agent).collect(),
        members: list(&record["members"]).filter_map(agent).collect(),
        reason: field("reason"),
        message: field("message"),
    })
}
