//! The default priority levels and FlowSchemas, as in Kubernetes.

use crate::access::user::{AUTHENTICATED, MASTERS, NODES, SERVICE_ACCOUNTS, UNAUTHENTICATED};
use dhow_api::{Tree, meta};
use serde_json::json;

/// The annotation that leaves an object's spec to the cluster.
const AUTO_UPDATE: &str = "apf.kubernetes.io/autoupdate-spec";

const API_VERSION: &str = "flowcontrol.apiserver.k8s.io/v1";

/// Name, shares, lendable percent, queues and how many of them a flow may use.
const LEVELS: [(&str, u32, u32, u32, u32); 6] = [
    ("system", 30, 33, 64, 6),
    ("node-high", 40, 25, 64, 6),
    ("leader-election", 10, 0, 16, 4),
    ("workload-high", 40, 50, 128, 6),
    ("workload-low", 100, 90, 128, 6),
    ("global-default", 20, 50, 128, 6),
];

fn object(kind: &str, name: &str, spec: &Tree) -> Tree {
    let metadata = json!({"name": name, "annotations": {AUTO_UPDATE: "true"}});
    json!({"apiVersion": API_VERSION, "kind": kind, "metadata": metadata, "spec": spec})
}

fn level(name: &str, spec: &Tree) -> Tree {
    object("PriorityLevelConfiguration", name, spec)
}

/// Name, level and precedence of a schema, by what flows are told apart, and whose requests they are.
type Schema<'a> = (&'a str, &'a str, u32, Option<&'a str>, Tree);

fn schema((name, level, precedence, distinguisher, subjects): Schema<'_>, mut rules: Tree) -> Tree {
    rules["subjects"] = subjects;
    let mut spec = json!({
        "priorityLevelConfiguration": {"name": level}, "matchingPrecedence": precedence, "rules": [rules],
    });
    if let Some(method) = distinguisher {
        spec["distinguisherMethod"] = json!({"type": method});
    }
    object("FlowSchema", name, &spec)
}

fn groups(names: &[&str]) -> Tree {
    names.iter().map(|name| json!({"kind": "Group", "group": {"name": name}})).collect()
}

fn users(names: &[&str]) -> Tree {
    names.iter().map(|name| json!({"kind": "User", "user": {"name": name}})).collect()
}

fn system_accounts() -> Tree {
    json!([{"kind": "ServiceAccount", "serviceAccount": {"name": "*", "namespace": "kube-system"}}])
}

fn everything() -> Tree {
    json!({
        "resourceRules": [
            {"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "clusterScope": true, "namespaces": ["*"]},
        ],
        "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
    })
}

fn resources(rules: &[(&[&str], &str, &[&str], bool)]) -> Tree {
    let rule = |(verbs, group, resources, cluster_scope): &(&[&str], &str, &[&str], bool)| {
        let mut rule = json!({"verbs": verbs, "apiGroups": [group], "resources": resources, "namespaces": ["*"]});
        if *cluster_scope {
            rule["clusterScope"] = json!(true);
        }
        rule
    };
    json!({"resourceRules": rules.iter().map(rule).collect::<Vec<_>>()})
}

/// What no cluster can do without.
pub(super) fn mandatory() -> impl Iterator<Item = Tree> {
    let catch_all = json!({"nominalConcurrencyShares": 5, "lendablePercent": 0, "limitResponse": {"type": "Reject"}});
    let exempt = json!({"nominalConcurrencyShares": 0, "lendablePercent": 0});
    let all = [AUTHENTICATED, UNAUTHENTICATED];
    [
        level("exempt", &json!({"type": "Exempt", "exempt": exempt})),
        level("catch-all", &json!({"type": "Limited", "limited": catch_all})),
        schema(("exempt", "exempt", 1, None, groups(&[MASTERS])), everything()),
        schema(("catch-all", "catch-all", 10_000, Some("ByUser"), groups(&all)), everything()),
    ]
    .into_iter()
}

/// A default object that is there already, as it is to be now; `None` if it is so, or is somebody else's affair.
pub fn refresh(default: &Tree, found: &Tree) -> Option<Tree> {
    let is_ours = meta::annotation(found, AUTO_UPDATE) == Some("true");
    let mut refreshed = found.clone();
    refreshed["spec"] = default["spec"].clone();
    (is_ours && refreshed != *found).then_some(refreshed)
}

/// All of them, the levels first.
pub fn objects() -> impl Iterator<Item = Tree> {
    let levels = LEVELS.into_iter().map(|(name, shares, lendable, queues, hand)| {
        let queuing = json!({"queues": queues, "handSize": hand, "queueLengthLimit": 50});
        let limited = json!({
            "nominalConcurrencyShares": shares, "lendablePercent": lendable,
            "limitResponse": {"type": "Queue", "queuing": queuing},
        });
        level(name, &json!({"type": "Limited", "limited": limited}))
    });
    let manager = "system:kube-controller-manager";
    let scheduler = "system:kube-scheduler";
    let mut leaders = users(&[manager, scheduler]);
    if let (Tree::Array(leaders), Tree::Array(accounts)) = (&mut leaders, system_accounts()) {
        leaders.extend(accounts);
    }
    let all = [AUTHENTICATED, UNAUTHENTICATED];
    let probes =
        json!({"nonResourceRules": [{"verbs": ["get"], "nonResourceURLs": ["/healthz", "/readyz", "/livez"]}]});
    let leases = ("coordination.k8s.io", &["leases"][..]);
    let elections = resources(&[(&["get", "create", "update"], leases.0, leases.1, false)]);
    let health = resources(&[(&["*"], "", &["nodes", "nodes/status"], true), (&["*"], leases.0, leases.1, false)]);
    let by_user = Some("ByUser");
    let by_namespace = Some("ByNamespace");
    let schemas = [
        schema(("probes", "exempt", 2, None, groups(&all)), probes),
        schema(("system-leader-election", "leader-election", 100, by_user, leaders), elections),
        schema(("system-node-high", "node-high", 400, by_user, groups(&[NODES])), health),
        schema(("system-nodes", "system", 500, by_user, groups(&[NODES])), everything()),
        schema(("kube-controller-manager", "workload-high", 800, by_namespace, users(&[manager])), everything()),
        schema(("kube-scheduler", "workload-high", 800, by_namespace, users(&[scheduler])), everything()),
        schema(("kube-system-service-accounts", "workload-high", 900, by_namespace, system_accounts()), everything()),
        schema(("service-accounts", "workload-low", 9000, by_user, groups(&[SERVICE_ACCOUNTS])), everything()),
        schema(("global-default", "global-default", 9900, by_user, groups(&all)), everything()),
    ];
    let mandatory: Vec<Tree> = mandatory().collect();
    levels.chain(mandatory).chain(schemas)
}
