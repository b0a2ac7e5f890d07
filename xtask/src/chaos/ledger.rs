//! Runs a SQLite guest on a replicated volume, and checks that it keeps every row that it has confirmed.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use std::collections::BTreeSet;

use super::api::Api;
use super::fault::{AGENTS, Host, SERVERS};

pub(super) const IMAGE: &str = "ledger:1.0";
pub(super) const VOLUMES: &str = "/api/v1/persistentvolumes";

const NODE_PORT: u16 = 30081;

/// Creates the StatefulSet and its Service.
pub(super) fn deploy(api: &Api) -> anyhow::Result<()> {
    let (metadata, labels) = (json!({"name": "ledger"}), json!({"app": "ledger"}));
    let container =
        json!({"name": "ledger", "image": IMAGE, "volumeMounts": [{"name": "default", "mountPath": "/data"}]});
    let claim = json!({"metadata": {"name": "default"}, "spec": {
        "storageClassName": "replicated", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "50Mi"}},
    }});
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

fn call(api: &Api, agent: Host, path: &str) -> anyhow::Result<String> {
    api.fetch(&format!("http://{}:{NODE_PORT}/{path}", agent.ip()))
}

/// Commits a row through one agent, and returns its number, which no other agent's writer uses.
pub(super) fn append(api: &Api, agent: usize, round: usize) -> anyhow::Result<usize> {
    let row = round * AGENTS.len() + agent;
    call(api, AGENTS[agent], &format!("append/{row}")).map(|_| row)
}

/// Returns the primary, if all copies are in sync and every agent reaches the guest.
pub(super) fn healthy_primary(api: &Api) -> anyhow::Result<Host> {
    let volumes = api.get(SERVERS[0], VOLUMES)?;
    let text = volumes["items"][0]["metadata"]["annotations"]["dhow.dev/replication"].as_str();
    let record: Value = serde_json::from_str(text.context("the ledger has no volume")?)?;
    let is_redundant = record["members"].as_array().is_some_and(|members| members.len() > 1);
    ensure!(is_redundant && record["inSync"] == record["members"], "the ledger's volume is degraded: {record}");
    AGENTS.into_iter().try_for_each(|agent| call(api, agent, "rows").map(drop))?;
    AGENTS.into_iter().find(|agent| record["primary"] == agent.to_string()).context("the primary is an agent")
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
