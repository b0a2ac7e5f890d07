//! The problems that `dhow status` lists, each with what fixes it.

use crate::members::{list, text};
use serde_json::Value as Tree;

/// Maximum nodes that are named for one kind of problem.
const NAMED_MAX: usize = 5;

/// The problems in a response of `/dhow/v1/status`.
pub fn of_members(status: &Tree) -> Vec<String> {
    let (mut problems, has_leader) = (Vec::new(), !status["leader"].is_null());
    if !has_leader && status.is_object() {
        problems.push(
            "there is no leader: start the stopped control nodes; if most are lost for good, stop a survivor and run \
             `dhow recover --data-dir DIR` on it"
                .to_owned(),
        );
    }
    for member in list(&status["members"]) {
        let (name, own) = (text(&member["name"]), list(&member["problems"]));
        problems.extend(own.iter().map(|problem| format!("control node {name}: {}", text(problem))));
        if member["reachable"] == false && own.is_empty() {
            let replace = format!("; if it is lost, replace it with `dhow member add {name}`");
            let replace = if has_leader { replace.as_str() } else { "" };
            problems.push(format!("control node {name} is unreachable: start it, or check its network{replace}"));
        }
    }
    problems
}

/// The problems of a hardened cluster in a response of `/dhow/v1/status`. A leader of an earlier release reports none.
pub fn of_hardening(status: &Tree) -> Vec<String> {
    match status["hardeningProblems"].as_array() {
        Some(problems) => problems.iter().map(text).collect(),
        None => vec![format!("control node {} cannot enforce hardening: upgrade it", text(&status["leader"]["name"]))],
    }
}

/// Whether a Node has a problem, what that is called, and what to do about it.
type NodeCheck = (fn(&Tree) -> bool, &'static str, &'static str);

const NODE_CHECKS: [NodeCheck; 5] = [
    (
        |node| node["spec"]["podCIDR"].is_null(),
        "without Pod addresses",
        "add a range to `dhow server --cluster-cidr` on every control node, or delete unused Nodes",
    ),
    (
        |node| !holds(node, "Ready") && !node["spec"]["podCIDR"].is_null(),
        "not ready",
        "see `dhow describe node NAME` and the agent's log; if the machine is lost, run `dhow node remove NAME`",
    ),
    (
        |node| holds(node, "DiskPressure"),
        "low on disk",
        "free space in the agent's data directory; claims are never evicted",
    ),
    (|node| holds(node, "MemoryPressure"), "low on memory", "see `dhow top pods -A`, and set memory limits"),
    (
        |node| holds(node, "ClockSkew"),
        "with a wrong clock",
        "run `timedatectl set-ntp true` there, or on the control nodes",
    ),
];

/// The problems in a list of Nodes.
pub fn of_nodes(nodes: &Tree) -> Vec<String> {
    let describe = |(applies, what, fix): NodeCheck| {
        let affected = list(&nodes["items"]).iter().filter(|node| applies(node));
        let mut names: Vec<String> = affected.map(|node| text(&node["metadata"]["name"])).collect();
        let count = names.len();
        if count > NAMED_MAX {
            names.splice(NAMED_MAX.., ["…".to_owned()]);
        }
        let noun = if count == 1 { "node" } else { "nodes" };
        (count > 0).then(|| format!("{count} {noun} {what} ({}): {fix}", names.join(", ")))
    };
    NODE_CHECKS.into_iter().filter_map(describe).collect()
}

fn holds(node: &Tree, condition: &str) -> bool {
    list(&node["status"]["conditions"]).iter().any(|one| one["type"] == condition && one["status"] == "True")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn members_that_cannot_say_why_are_unreachable() {
        let members = json!([
            {"name": "a", "reachable": true, "problems": []},
            {"name": "b", "reachable": false},
            {"name": "c", "reachable": false, "problems": ["its disk is almost full"]},
        ]);
        let found = of_members(&json!({"leader": {"name": "a"}, "members": members}));
        assert!(found[0].starts_with("control node b is unreachable") && found[0].contains("`dhow member add b`"));
        assert_eq!(found[1..], ["control node c: its disk is almost full"]);
        let found = of_members(&json!({"leader": null, "members": members}));
        assert!(found[0].contains("`dhow recover") && !found[1].contains("member add"), "{found:?}");
    }

    #[test]
    fn nodes_are_grouped_by_problem() {
        let node = |name: String, holding: &[&str]| {
            let conditions: Vec<Tree> = holding.iter().map(|name| json!({"type": name, "status": "True"})).collect();
            json!({"metadata": {"name": name}, "spec": {"podCIDR": "x"}, "status": {"conditions": conditions}})
        };
        let mut items: Vec<Tree> = (1..=7).map(|number| node(format!("n{number}"), &[])).collect();
        items.extend([node("good".into(), &["Ready"]), node("late".into(), &["Ready", "ClockSkew"])]);
        let found = of_nodes(&json!({"items": items}));
        let heads: Vec<&str> = found.iter().filter_map(|problem| problem.split(':').next()).collect();
        assert_eq!(heads, ["7 nodes not ready (n1, n2, n3, n4, n5, …)", "1 node with a wrong clock (late)"]);
    }
}
