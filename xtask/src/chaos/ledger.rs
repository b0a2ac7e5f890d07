//! Runs a SQLite guest on a replicated volume, and checks that it keeps every row that it has confirmed.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fmt;

use super::api::Api;
use super::fault::{AGENTS, Host, SERVERS};
use super::verdict::list;

pub(super) const IMAGE: &str = "ledger:1.0";
pub(super) const VOLUMES: &str = "/api/v1/persistentvolumes";
pub(super) const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
pub(super) const CLAIM: &str = "default-ledger-0";

/// A class that replaces a copy after 10 s, so that a scenario can wait for that.
pub(super) const QUICK_CLASS: &str = "quick-rebuild";

/// Holds the rows of the longest run: 15 kB a second for two hours.
const CLAIM_SIZE: &str = "150Mi";

const NODE_PORT: u16 = 30081;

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

/// Creates [`QUICK_CLASS`], the StatefulSet and its Service.
pub(super) fn deploy(api: &Api, class: &str) -> anyhow::Result<()> {
    let quick = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": QUICK_CLASS},
        "provisioner": "dhow.dev/replicated", "volumeBindingMode": "WaitForFirstConsumer",
        "parameters": {"rebuildAfterSeconds": "10"},
    });
    api.send(SERVERS[0], "POST", "/apis/storage.k8s.io/v1/storageclasses", Some(&quick))?;
    let (metadata, labels) = (json!({"name": "ledger"}), json!({"app": "ledger"}));
    let container =
        json!({"name": "ledger", "image": IMAGE, "volumeMounts": [{"name": "default", "mountPath": "/data"}]});
    let claim = json!({"metadata": {"name": "default"}, "spec": claim_spec(class)});
    let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata, "spec": {
        "selector": {"matchLabels": labels}, "volumeClaimTemplates": [claim],
        "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
    }});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {
        "type": "NodePort", "selector": labels, "ports": [{"port": 80, "targetPort": 8080, "nodePort": NODE_PORT}],
    }});
    api.send(SERVERS[0], "POST", "/apis/apps/v1/namespaces/default/statefulsets", Some(&set))?;
    api.send(SERVERS[0], "POST", "/api/v1/namespaces/default/services", Some(&service)).map(drop)
}

/// Creates the claim ahead of its Pod, so that it stays `Pending`.
pub(super) fn create_claim(api: &Api) -> anyhow::Result<()> {
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": CLAIM}, "spec": claim_spec(QUICK_CLASS),
    });
    api.send(SERVERS[0], "POST", CLAIMS, Some(&claim)).map(drop)
}

fn claim_spec(class: &str) -> Value {
    json!({"storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": CLAIM_SIZE}}})
}

pub(super) fn check_deleted(api: &Api) -> anyhow::Result<()> {
    ensure!(api.get(SERVERS[0], VOLUMES)?["items"][0].is_null(), "the volume of the deleted claim still exists");
    Ok(())
}

fn call(api: &Api, agent: Host, path: &str) -> anyhow::Result<String> {
    api.fetch(&format!("http://{}:{NODE_PORT}/{path}", agent.ip()))
}

/// Commits a row through one agent, and returns its number, which no other agent's writer uses.
pub(super) fn append(api: &Api, agent: usize, round: usize) -> anyhow::Result<usize> {
    let row = round * AGENTS.len() + agent;
    call(api, AGENTS[agent], &format!("append/{row}")).map(|_| row)
}

pub(super) fn status(api: &Api) -> anyhow::Result<Status> {
    let claim = api.get(SERVERS[0], &format!("{CLAIMS}/{CLAIM}"))?;
    let name = claim["spec"]["volumeName"].as_str().context("the ledger has no volume")?;
    let volume = api.get(SERVERS[0], &format!("{VOLUMES}/{name}"))?;
    let text = volume["metadata"]["annotations"]["dhow.dev/replication"].as_str();
    let record: Value = serde_json::from_str(text.context("the ledger's volume has no record")?)?;
    let agent = |name: &Value| AGENTS.into_iter().find(|agent| *name == agent.to_string());
    let condition = list(&claim["status"]["conditions"]).find(|condition| condition["type"] == "Replicated");
    let field = |name: &str| condition.and_then(|condition| condition[name].as_str()).unwrap_or_default().to_owned();
    Ok(Status {
        primary: agent(&record["primary"]).context("the primary is an agent")?,
        in_sync: list(&record["inSync"]).filter_map(agent).collect(),
        members: list(&record["members"]).filter_map(agent).collect(),
        reason: field("reason"),
        message: field("message"),
    })
}

/// Checks that all copies are in sync, and that every agent reaches the guest.
pub(super) fn check_healthy(api: &Api) -> anyhow::Result<()> {
    let status = status(api)?;
    ensure!(status.is_healthy(), "the ledger's volume is degraded: {status}: {}", status.message);
    AGENTS.into_iter().try_for_each(|agent| call(api, agent, "rows").map(drop))
}

/// Returns the stored rows, and the result of SQLite's integrity check.
pub(super) fn read(api: &Api) -> anyhow::Result<(String, String)> {
    Ok((call(api, AGENTS[0], "rows")?, call(api, AGENTS[0], "check")?))
}

/// Judges the result of [`read`].
pub(super) fn verify((rows, integrity): &(String, String), confirmed: &[usize]) -> anyhow::Result<()> {
    ensure!(!confirmed.is_empty(), "the ledger confirmed no row");
    ensure!(integrity == "ok", "the ledger's database is corrupt: {integrity}");
    let stored: BTreeSet<usize> = rows.split(' ').filter_map(|row| row.parse().ok()).collect();
    let lost: Vec<_> = confirmed.iter().filter(|row| !stored.contains(row)).collect();
    ensure!(lost.is_empty(), "the ledger has lost {} confirmed rows: {:.200}", lost.len(), format!("{lost:?}"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_row_or_a_corrupt_database_fails() {
        for (rows, integrity, passes) in
            [("1 2 3", "ok", true), ("1 3", "ok", false), ("1 2", "page 2 is unused", false)]
        {
            assert_eq!(verify(&(rows.into(), integrity.into()), &[1, 2]).is_ok(), passes, "{rows} {integrity}");
        }
    }
}
