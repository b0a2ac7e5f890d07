//! The table of `dhow volume list`, and the consequences of `dhow volume promote`.

use dhow_api::table::since;
use dhow_api::{Tree, meta};
use dhow_health::claim::Usage;
use dhow_replication::{
    PromotionError, RECORD_ANNOTATION, REPORTS_ANNOTATION, RESTORED_ANNOTATION, Record, Reports, aside,
};
use dhow_types::{ColdSort, NodeName, Time};
use std::collections::BTreeMap;

/// The reason why a copy cannot be promoted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PromoteError {
    #[error("the volume is not replicated")]
    NotReplicated,
    #[error("{0}; see `dhow volume list`")]
    Refused(PromotionError),
}

/// Returns a heading, and a row for each copy of each volume that has a claim in `namespace`. If that is `None`,
/// all copies have a row, also those without a claim or a volume.
pub fn rows(volumes: &[Tree], claims: &[Tree], nodes: &[Tree], namespace: Option<&str>) -> Vec<Vec<String>> {
    let used: BTreeMap<&str, Usage> =
        claims.iter().filter_map(|claim| Some((meta::text(claim, "spec.volumeName"), Usage::of(claim)?))).collect();
    let in_use = volumes.iter().flat_map(|volume| {
        copies(volume, nodes, used.get(meta::name(volume))).into_iter().map(move |copy| (volume, copy))
    });
    let set_aside = nodes.iter().flat_map(|node| {
        aside::parse(meta::annotation(node, aside::ANNOTATION)).into_iter().map(move |copy| {
            let volume = volumes.iter().find(|volume| meta::text(volume, "spec.csi.volumeHandle") == copy.volume);
            let since = copy.since.map(|at| format!(" since {}", Time::from_secs(at).to_rfc3339())).unwrap_or_default();
            let size = copy.bytes.map(|bytes| format!(", {}", crate::members::bytes(bytes))).unwrap_or_default();
            let written = copy.modified.map(|at| format!(", last written {}", Time::from_secs(at).to_rfc3339()));
            let state = format!("set aside as {}{since}{size}{}", copy.name, written.unwrap_or_default());
            (volume.unwrap_or(&Tree::Null), (meta::name(node).to_owned(), state))
        })
    });
    let mut rows = Vec::new();
    for (volume, (node, state)) in in_use.chain(set_aside) {
        let text = |path| Some(meta::text(volume, path)).filter(|it| !it.is_empty()).unwrap_or("<none>").to_owned();
        let paths = [
            "spec.claimRef.namespace",
            "spec.claimRef.name",
            "metadata.name",
            "spec.storageClassName",
            "spec.capacity.storage",
        ];
        if namespace.is_none_or(|namespace| namespace == text(paths[0])) {
            let used = used
                .get(meta::name(volume))
                .map_or_else(|| "<none>".to_owned(), |it| crate::members::bytes(it.bytes).replace(' ', ""));
            rows.push(paths.map(text).into_iter().chain([used, node, state]).collect());
        }
    }
    rows.cold_sort_by(|a: &Vec<String>, b| a[..2].cmp(&b[..2]));
    rows.insert(
        0,
        ["NAMESPACE", "CLAIM", "VOLUME", "CLASS", "SIZE", "USED", "NODE", "STATE"].map(str::to_owned).to_vec(),
    );
    rows.into_iter().map(|row| row[usize::from(namespace.is_some())..].to_vec()).collect()
}

/// Returns a heading, and what each claim says about its volume, for a user who can read nothing else.
pub fn claim_rows(claims: &[Tree]) -> Vec<Vec<String>> {
    let row = |claim: &Tree| {
        let used =
            Usage::of(claim).map(|usage| crate::members::bytes(usage.bytes).replace(' ', "")).unwrap_or_default();
        let paths = ["metadata.name", "spec.volumeName", "spec.storageClassName", "status.capacity.storage"];
        let cells = paths
            .map(|path| meta::text(claim, path))
            .into_iter()
            .chain([used.as_str(), meta::text(claim, "status.phase")]);
        cells.map(|cell| if cell.is_empty() { "<none>" } else { cell }.to_owned()).collect()
    };
    let heading = ["CLAIM", "VOLUME", "CLASS", "SIZE", "USED", "STATUS"].map(str::to_owned).to_vec();
    std::iter::once(heading).chain(claims.iter().map(row)).collect()
}

/// Explains what is lost if the copy on `node` becomes the volume.
pub fn promotion_loss(volume: &Tree, nodes: &[Tree], node: &NodeName, now: Time) -> Result<String, PromoteError> {
    let (record, reports) = replication(volume).or_else(|| restored(volume)).ok_or(PromoteError::NotReplicated)?;
    // The syncs of a local volume do not wait for the target of its move.
    let is_target = |name: &NodeName| local_node(volume).is_some() && *name != record.primary;
    let is_current = |name: &NodeName| is_ready(nodes, name.as_str()) && !is_target(name);
    reports.check_promotion(&record, node, is_current).map_err(PromoteError::Refused)?;
    let mut lines = vec![match reports.of(node).and_then(|report| report.synced_at).map(Time::from_secs) {
        _ if record.restore.is_some() || reports.diverged().next().is_some() => {
            "The cluster was restored from a backup, and other nodes may have newer data. Writes that this copy lacks \
             are lost."
                .to_owned()
        }
        _ if record.in_sync.contains(node) && is_target(node) => {
            format!(
                "The copy on {node} is from an unfinished move. The last writes may be lost, even if they were synced."
            )
        }
        _ if record.in_sync.contains(node) => {
            format!("The copy on {node} is current, but its node is not ready. The volume then waits for that node.")
        }
        Some(at) => format!(
            "The copy on {node} was last current at {} ({} ago). All writes since then are lost.",
            at.to_rfc3339(),
            since(Some(at), now)
        ),
        None => {
            format!("It is not known when the copy on {node} was last current. Any or all of the data may be lost.")
        }
    }];
    lines.extend(reports.fault(node).map(|fault| format!("Its node reports: {fault}.")));
    let others = list(record.members.iter().filter(|member| *member != node));
    if !others.is_empty() {
        lines.push(format!(
            "The copies on {others} are overwritten with it as soon as they can be reached. One that has \
             newer data is set aside first."
        ));
    }
    let is_old = |name: &&NodeName| {
        let node = nodes.iter().find(|node| meta::text(node, "metadata.name") == name.as_str());
        node.is_some_and(|node| meta::text(node, "status.nodeInfo.kubeletVersion").ends_with("+dhow.0.1.0"))
    };
    let old = list(record.members.iter().filter(is_old));
    if !old.is_empty() {
        lines.push(format!(
            "Warning: the agents on {old} are older than 0.4, so newer data may be erased instead. Upgrade them first."
        ));
    }
    Ok(lines.join("\n"))
}

/// Returns the record of a PersistentVolume, and the reports of its nodes.
pub fn replication(volume: &Tree) -> Option<(Record, Reports)> {
    let record = Record::parse(meta::annotation(volume, RECORD_ANNOTATION)?).ok()?;
    Some((record, Reports::parse(meta::annotation(volume, REPORTS_ANNOTATION))))
}

/// Returns the state of a local volume that was restored without a record, and may have been moved after the backup.
fn restored(volume: &Tree) -> Option<(Record, Reports)> {
    let generation = meta::annotation(volume, RESTORED_ANNOTATION)?.parse().ok()?;
    Some((Record::new(NodeName::new(local_node(volume)?), [], 1, 0).in_generation(generation), Reports::default()))
}

/// Returns the node in the affinity of a local volume.
fn local_node(volume: &Tree) -> Option<&str> {
    let term = &volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"][0];
    term["matchExpressions"][0]["values"][0]
        .as_str()
        .filter(|_| meta::text(volume, "spec.csi.driver") == "dhow.dev/local")
}

/// Returns the node and the state of each copy.
fn copies(volume: &Tree, nodes: &[Tree], usage: Option<&Usage>) -> Vec<(String, String)> {
    let copy = |node: &str, state: String| {
        let state = match nodes.iter().find(|it| meta::name(it) == node) {
            None => "lost, node not in the cluster".to_owned(),
            Some(it) if meta::is_ready(it) => state,
            Some(_) => format!("{state}, node not ready"),
        };
        (node.to_owned(), state)
    };
    if let Some((record, reports)) = replication(volume) {
        return record.members.iter().map(|node| copy(node.as_str(), reports.describe(&record, node))).collect();
    }
    match local_node(volume) {
        Some(node) if usage.is_some_and(|it| it.missing) => vec![copy(node, "lost, directory missing".to_owned())],
        Some(node) => vec![copy(node, "primary".to_owned())],
        None => vec![("<none>".to_owned(), "external".to_owned())],
    }
}

fn is_ready(nodes: &[Tree], name: &str) -> bool {
    nodes.iter().any(|node| meta::name(node) == name && meta::is_ready(node))
}

fn list<'a>(nodes: impl Iterator<Item = &'a NodeName>) -> String {
    nodes.map(NodeName::as_str).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn volume(reports: &Tree) -> Tree {
        let record = Record::new(NodeName::new("a"), ["b", "c"].map(NodeName::new), 1, 0).to_json();
        json!({"metadata": {"name": "pv", "annotations": {RECORD_ANNOTATION: record, REPORTS_ANNOTATION: reports.to_string()}},
            "spec": {"claimRef": {"namespace": "shop", "name": "db"}, "storageClassName": "replicated",
                "capacity": {"storage": "1Gi"}}})
    }

    fn ready(names: &[&str]) -> Vec<Tree> {
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        names.iter().map(|name| json!({"metadata": {"name": name}, "status": status})).collect()
    }

    #[test]
    fn each_copy_has_a_row() {
        let volumes = [volume(&json!({"a": {"copies": {"b": {"rebuildPercent": 40}}}, "c": {"fault": "disk full"}}))];
        let usage = json!({"dhow.dev/usage": r#"{"bytes": 12}"#});
        let claims = [json!({"metadata": {"annotations": usage}, "spec": {"volumeName": "pv"}})];
        let nodes = [ready(&["a", "b"]), vec![json!({"metadata": {"name": "c"}})]].concat();
        let lines = |namespace| -> Vec<String> {
            rows(&volumes, &claims, &nodes, namespace).iter().map(|row| row.join(" ")).collect()
        };
        let want = [
            "CLAIM VOLUME CLASS SIZE USED NODE STATE",
            "db pv replicated 1Gi 12B a primary",
            "db pv replicated 1Gi 12B b rebuilding (40%)",
            "db pv replicated 1Gi 12B c failed (disk full), node not ready",
        ];
        assert_eq!(lines(Some("shop")), want);
        assert_eq!(lines(Some("other")), want[..1]);
        assert_eq!(lines(None)[1], "shop db pv replicated 1Gi 12B a primary");
    }

    #[test]
    fn a_volume_without_its_node_or_its_directory_is_lost() {
        let local = json!({"spec": {"csi": {"driver": "dhow.dev/local"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"values": ["a"]}]}]}}}});
        let missing =
            Usage::of(&json!({"metadata": {"annotations": {"dhow.dev/usage": r#"{"bytes": 0, "missing": true}"#}}}));
        assert_eq!(copies(&local, &ready(&["a"]), missing.as_ref())[0].1, "lost, directory missing");
        for volume in [local, volume(&json!({}))] {
            assert_eq!(copies(&volume, &ready(&["a"]), None)[0].1, "primary");
            assert_eq!(copies(&volume, &ready(&["b"]), None)[0].1, "lost, node not in the cluster");
        }
    }

    #[test]
    fn copies_that_are_set_aside_and_volumes_without_a_claim_have_rows() {
        let mut retained = volume(&json!({}));
        let mut nodes = ready(&["a", "b", "c"]);
        retained["spec"] = json!({"csi": {"volumeHandle": "h"}});
        let listed = json!([{"name": "h.60", "volume": "h", "since": 60}, {"name": "x", "volume": "x", "bytes": 12, "modified": 1}, {"name": "$(y)", "volume": "h"}]);
        meta::set_annotation(&mut nodes[1], aside::ANNOTATION, &listed.to_string());
        let lines: Vec<String> =
            rows(&[retained], &[], &nodes, None).iter().map(|row| row.join(" ").replace("<none>", "-")).collect();
        assert_eq!(lines[1], "- - pv - - - a primary");
        assert_eq!(
            lines[4..],
            [
                "- - pv - - - b set aside as h.60 since 1970-01-01T00:01:00Z",
                "- - - - - - b set aside as x, 12 B, last written 1970-01-01T00:00:01Z"
            ]
        );
    }

    #[test]
    fn a_local_volume_can_be_promoted_where_a_move_has_left_it() {
        let moving = Record::new(NodeName::new("a"), [NodeName::new("b")], 1, 0);
        let moving = Record { in_sync: moving.members.clone(), ..moving }.to_json();
        for (annotations, up, want) in [
            (json!({RECORD_ANNOTATION: moving}), &["b"][..], "from an unfinished move"),
            (json!({RECORD_ANNOTATION: moving}), &["a", "b"], "node `a` is ready"),
            (json!({RESTORED_ANNOTATION: "5"}), &["b"], "restored from a backup"),
            (json!({}), &["b"], "not replicated"),
        ] {
            let volume = json!({"metadata": {"annotations": annotations}, "spec": {"csi": {"driver": "dhow.dev/local"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"values": ["a"]}]}]}}}});
            let loss = promotion_loss(&volume, &ready(up), &NodeName::new("b"), Time::from_secs(0));
            let said = loss.unwrap_or_else(|error| error.to_string());
            assert!(said.contains(want), "{said}");
        }
    }

    #[test]
    fn a_promotion_names_its_loss_or_is_refused() {
        let volume = volume(&json!({"b": {"syncedAt": 60}}));
        for (up, node, want) in [
            (&["b"][..], "b", "last current at 1970-01-01T00:01:00Z (9m ago). All writes since then are lost"),
            (&["b"], "b", "The copies on a, c are overwritten"),
            (&["c"], "c", "Any or all of the data may be lost"),
            (&["b"], "d", "node `d` has no copy of the volume"),
            (&["a", "b"], "b", "node `a` is ready and has a current copy"),
        ] {
            let loss = promotion_loss(&volume, &ready(up), &NodeName::new(node), Time::from_secs(600));
            let said = loss.unwrap_or_else(|error| error.to_string());
            assert!(said.contains(want), "{said}");
        }
        let old = json!({"metadata": {"name": "b"}, "status": {"nodeInfo": {"kubeletVersion": "v1.36.0+dhow.0.1.0"}}});
        let said = promotion_loss(&volume, &[old], &NodeName::new("b"), Time::from_secs(600)).unwrap();
        assert!(said.contains("the agents on b are older than 0.4"), "{said}");
    }
}
