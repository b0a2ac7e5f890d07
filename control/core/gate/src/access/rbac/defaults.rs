//! The default roles and bindings that manifests expect in every cluster.

use crate::access::user::{AUTHENTICATED, MASTERS, SERVICE_ACCOUNTS, UNAUTHENTICATED};
use dhow_api::kinds::CLUSTER_SIGNERS;
use dhow_api::{Tree, meta};
use serde_json::json;

const READ: &[&str] = &["get", "list", "watch"];
const WRITE: &[&str] = &["create", "update", "patch", "delete", "deletecollection"];
const CREATE: &[&str] = &["create"];

/// Verbs, a group, and resources of it.
type Grant = (&'static [&'static str], &'static str, &'static [&'static str]);

/// What whoever may look into a namespace sees: nothing by which they could do more.
const VIEW: &[Grant] = &[
    (
        READ,
        "",
        &[
            "bindings",
            "configmaps",
            "endpoints",
            "events",
            "limitranges",
            "namespaces",
            "namespaces/status",
            "persistentvolumeclaims",
            "persistentvolumeclaims/status",
            "pods",
            "pods/log",
            "pods/status",
            "replicationcontrollers",
            "replicationcontrollers/scale",
            "replicationcontrollers/status",
            "resourcequotas",
            "resourcequotas/status",
            "serviceaccounts",
            "services",
            "services/status",
        ],
    ),
    (
        READ,
        "apps",
        &[
            "controllerrevisions",
            "daemonsets",
            "daemonsets/status",
            "deployments",
            "deployments/scale",
            "deployments/status",
            "replicasets",
            "replicasets/scale",
            "replicasets/status",
            "statefulsets",
            "statefulsets/scale",
            "statefulsets/status",
        ],
    ),
    (READ, "autoscaling", &["horizontalpodautoscalers", "horizontalpodautoscalers/status"]),
    (READ, "batch", &["cronjobs", "cronjobs/status", "jobs", "jobs/status"]),
    (READ, "core.spinkube.dev", &["spinapps", "spinapps/status"]),
    (READ, "discovery.k8s.io", &["endpointslices"]),
    (READ, "events.k8s.io", &["events"]),
    (READ, "gateway.networking.k8s.io", &["backendtlspolicies", "gateways", "listenersets"]),
    (READ, "gateway.networking.k8s.io", &["grpcroutes", "httproutes", "tcproutes", "tlsroutes", "udproutes"]),
    (READ, "metrics.k8s.io", &["pods"]),
    (READ, "networking.k8s.io", &["ingresses", "ingresses/status", "networkpolicies"]),
    (READ, "policy", &["poddisruptionbudgets", "poddisruptionbudgets/status"]),
    (READ, "resource.k8s.io", &["resourceclaims", "resourceclaims/status", "resourceclaimtemplates"]),
    (READ, "snapshot.storage.k8s.io", &["volumesnapshots", "volumesnapshots/status"]),
];

/// What whoever works in a namespace may do besides: all but to set its limits and to give leave to others.
const EDIT: &[Grant] = &[
    (READ, "", &["pods/attach", "pods/exec", "pods/portforward", "pods/proxy", "secrets", "services/proxy"]),
    (&["impersonate"], "", &["serviceaccounts"]),
    (
        WRITE,
        "",
        &[
            "configmaps",
            "events",
            "persistentvolumeclaims",
            "pods",
            "pods/attach",
            "pods/exec",
            "pods/portforward",
            "pods/proxy",
            "replicationcontrollers",
            "replicationcontrollers/scale",
            "secrets",
            "serviceaccounts",
            "services",
            "services/proxy",
        ],
    ),
    (CREATE, "", &["pods/eviction", "serviceaccounts/token"]),
    (
        WRITE,
        "apps",
        &[
            "daemonsets",
            "deployments",
            "deployments/rollback",
            "deployments/scale",
            "replicasets",
            "replicasets/scale",
            "statefulsets",
            "statefulsets/scale",
        ],
    ),
    (WRITE, "autoscaling", &["horizontalpodautoscalers"]),
    (WRITE, "batch", &["cronjobs", "jobs"]),
    (READ, "coordination.k8s.io", &["leases"]),
    (WRITE, "coordination.k8s.io", &["leases"]),
    (WRITE, "core.spinkube.dev", &["spinapps"]),
    (WRITE, "events.k8s.io", &["events"]),
    (WRITE, "networking.k8s.io", &["ingresses", "networkpolicies"]),
    (WRITE, "policy", &["poddisruptionbudgets"]),
    (WRITE, "resource.k8s.io", &["resourceclaims", "resourceclaimtemplates"]),
    (WRITE, "snapshot.storage.k8s.io", &["volumesnapshots"]),
];

/// What whoever runs a namespace may do besides.
const ADMIN: &[Grant] = &[
    (CREATE, "authorization.k8s.io", &["localsubjectaccessreviews"]),
    (READ, "rbac.authorization.k8s.io", &["rolebindings", "roles"]),
    (WRITE, "rbac.authorization.k8s.io", &["rolebindings", "roles"]),
];

/// The role by which autoscalers may ask metrics adapters.
const AUTOSCALER: &str = "system:controller:horizontal-pod-autoscaler";

/// Single roles by their names.
const PLAIN: &[(&str, &[Grant])] = &[
    (
        "system:auth-delegator",
        &[
            (CREATE, "authentication.k8s.io", &["tokenreviews"]),
            (CREATE, "authorization.k8s.io", &["subjectaccessreviews"]),
        ],
    ),
    (
        "system:basic-user",
        &[
            (CREATE, "authorization.k8s.io", &["selfsubjectaccessreviews", "selfsubjectrulesreviews"]),
            (CREATE, "authentication.k8s.io", &["selfsubjectreviews"]),
        ],
    ),
    ("system:cluster-trust-bundle-discovery", &[(READ, "certificates.k8s.io", &["clustertrustbundles"])]),
    (AUTOSCALER, &[(READ, "custom.metrics.k8s.io", &["*"]), (READ, "external.metrics.k8s.io", &["*"])]),
    (
        "system:node-bootstrapper",
        &[(&["create", "get", "list", "watch"], "certificates.k8s.io", &["certificatesigningrequests"])],
    ),
    (
        "system:certificates.k8s.io:certificatesigningrequests:nodeclient",
        &[(CREATE, "certificates.k8s.io", &["certificatesigningrequests/nodeclient"])],
    ),
    (
        "system:certificates.k8s.io:certificatesigningrequests:selfnodeclient",
        &[(CREATE, "certificates.k8s.io", &["certificatesigningrequests/selfnodeclient"])],
    ),
    (
        "system:persistent-volume-provisioner",
        &[
            (&["get", "list", "watch", "create", "delete"], "", &["persistentvolumes"]),
            (&["get", "list", "watch", "update"], "", &["persistentvolumeclaims"]),
            (READ, "storage.k8s.io", &["storageclasses"]),
            (&["watch", "create", "update", "patch"], "", &["events"]),
        ],
    ),
];

/// Roles that give leave to read paths.
const PATHS: &[(&str, &[&str])] = &[
    (
        "system:discovery",
        &[
            "/api",
            "/api/*",
            "/apis",
            "/apis/*",
            "/healthz",
            "/livez",
            "/openapi",
            "/openapi/*",
            "/readyz",
            "/version",
            "/version/",
        ],
    ),
    (
        "system:monitoring",
        &[
            "/healthz",
            "/healthz/*",
            "/livez",
            "/livez/*",
            "/metrics",
            "/metrics/problems",
            "/metrics/slis",
            "/readyz",
            "/readyz/*",
        ],
    ),
    ("system:public-info-viewer", &["/healthz", "/livez", "/readyz", "/version", "/version/"]),
    ("system:service-account-issuer-discovery", &["/.well-known/openid-configuration", "/openid/v1/jwks"]),
];

/// Who has which role. What the server allows everybody by itself stands here as well, for those who look it up.
const BOUND: &[(&str, &[&str])] = &[
    ("cluster-admin", &[MASTERS]),
    ("system:basic-user", &[AUTHENTICATED]),
    ("system:cluster-trust-bundle-discovery", &[SERVICE_ACCOUNTS]),
    ("system:discovery", &[AUTHENTICATED]),
    ("system:monitoring", &["system:monitoring"]),
    ("system:public-info-viewer", &[AUTHENTICATED, UNAUTHENTICATED]),
    ("system:service-account-issuer-discovery", &[SERVICE_ACCOUNTS]),
];

/// Who approves requests for certificates of which signer: by the name of the role.
const APPROVERS: [(&str, &str); 3] = [
    ("kube-apiserver-client", CLUSTER_SIGNERS[0]),
    ("kube-apiserver-client-kubelet", CLUSTER_SIGNERS[1]),
    ("kubelet-serving", CLUSTER_SIGNERS[2]),
];

/// The annotation by which a default role is brought up to date with each start, unless it is `false`.
const AUTO_UPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";

/// A default role or binding that is there already, with what has come to the default since: what somebody has added
/// stays. `None` if it has all of it, or is not to be touched.
pub fn refresh(default: &Tree, found: &Tree) -> Option<Tree> {
    if meta::annotation(found, AUTO_UPDATE) == Some("false") {
        return None;
    }
    let mut refreshed = found.clone();
    // The rules of a sum are found anew by themselves.
    let is_sum = meta::at(default, "aggregationRule").is_some();
    let lists = [("rules", !is_sum), ("subjects", true), ("aggregationRule.clusterRoleSelectors", true)];
    for (path, _) in lists.into_iter().filter(|(path, counts)| *counts && !meta::list(default, path).is_empty()) {
        let mut entries = meta::list(found, path).to_vec();
        entries
            .extend(meta::list(default, path).iter().filter(|entry| !meta::list(found, path).contains(entry)).cloned());
        if entries.len() > meta::list(found, path).len() {
            meta::set(&mut refreshed, path, entries);
        }
    }
    (refreshed != *found).then_some(refreshed)
}

fn rules(grants: &[Grant]) -> Vec<Tree> {
    let rule =
        |(verbs, group, resources): &Grant| json!({"verbs": verbs, "apiGroups": [group], "resources": resources});
    grants.iter().map(rule).collect()
}

fn object(kind: &str, name: &str, labels: &[&str], content: Tree) -> Tree {
    let mut tree = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": kind,
        "metadata": {
            "name": name,
            "annotations": {AUTO_UPDATE: "true"},
            "labels": {"kubernetes.io/bootstrapping": "rbac-defaults"},
        },
    });
    for label in labels {
        tree["metadata"]["labels"][format!("rbac.authorization.k8s.io/aggregate-to-{label}")] = json!("true");
    }
    for (field, value) in content.as_object().into_iter().flatten() {
        tree[field] = value.clone();
    }
    tree
}

/// All of them as objects.
pub fn objects() -> Vec<Tree> {
    let role = |name: &str, labels: &[&str], rules: Tree| object("ClusterRole", name, labels, json!({"rules": rules}));
    let all = json!([
        {"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]},
        {"verbs": ["*"], "nonResourceURLs": ["*"]},
    ]);
    let mut objects = vec![role("cluster-admin", &[], all)];
    let mut sum = Vec::new();
    for (name, up, grants) in [("view", &["edit"][..], VIEW), ("edit", &["admin"], EDIT), ("admin", &[], ADMIN)] {
        objects.push(role(&format!("system:aggregate-to-{name}"), &[name], rules(grants).into()));
        // What it is the sum of is found anew whenever it counts; this is for readers.
        sum.extend(rules(grants));
        let label = format!("rbac.authorization.k8s.io/aggregate-to-{name}");
        let content =
            json!({"aggregationRule": {"clusterRoleSelectors": [{"matchLabels": {label: "true"}}]}, "rules": sum});
        objects.push(object("ClusterRole", name, up, content));
    }
    objects.extend(PLAIN.iter().map(|(name, grants)| role(name, &[], rules(grants).into())));
    objects.extend(
        PATHS.iter().map(|(name, paths)| role(name, &[], json!([{"verbs": ["get"], "nonResourceURLs": paths}]))),
    );
    objects.extend(APPROVERS.iter().map(|(name, signer)| {
        let rule = json!({
            "verbs": ["approve"], "apiGroups": ["certificates.k8s.io"], "resources": ["signers"], "resourceNames": [signer],
        });
        role(&format!("system:certificates.k8s.io:{name}-approver"), &[], json!([rule]))
    }));
    let binding = |name: &str, subjects: Vec<Tree>| {
        let role = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": name});
        object("ClusterRoleBinding", name, &[], json!({"roleRef": role, "subjects": subjects}))
    };
    objects.extend(BOUND.iter().map(|(name, groups)| {
        let subject = |group: &&str| json!({"kind": "Group", "apiGroup": "rbac.authorization.k8s.io", "name": group});
        binding(name, groups.iter().map(subject).collect())
    }));
    let account = json!({"kind": "ServiceAccount", "namespace": "kube-system", "name": "horizontal-pod-autoscaler"});
    objects.push(binding(AUTOSCALER, vec![account]));
    objects
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::authorize::authorize;
    use crate::access::user::User;
    use crate::request::{Query, RequestInfo};
    use dhow_api::kinds::Kinds;
    use dhow_api::meta;
    use dhow_state::{Expect, HistoryMax, Key, Op, State, Txn};

    #[test]
    fn a_default_role_gets_what_it_lacks_and_keeps_what_it_has() {
        let default = objects().into_iter().find(|tree| meta::name(tree) == "system:basic-user").unwrap();
        assert_eq!(refresh(&default, &default), None);
        let mut found = default.clone();
        let extra = json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]});
        found["rules"] = json!([extra, default["rules"][1]]);
        let refreshed = refresh(&default, &found).unwrap();
        assert_eq!(refreshed["rules"], json!([extra, default["rules"][1], default["rules"][0]]));
        found["metadata"]["annotations"][AUTO_UPDATE] = json!("false");
        assert_eq!(refresh(&default, &found), None);
    }

    #[test]
    fn those_who_edit_may_view_and_those_who_administer_may_both() {
        let mut state = State::new(HistoryMax::default());
        let mut binding = |name: &str| {
            let role = json!({"kind": "ClusterRole", "name": name});
            let subjects = json!([{"kind": "User", "name": name}]);
            json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": {"name": name,
                "namespace": "a"}, "roleRef": role, "subjects": subjects})
        };
        let bindings = ["view", "edit", "admin"].map(&mut binding);
        for (index, tree) in (1..).zip(objects().into_iter().chain(bindings)) {
            let kind = Kinds::built_in().by_kind(meta::api_version(&tree), meta::kind(&tree)).unwrap();
            kind.check_create(&{
                let mut tree = tree.clone();
                meta::set_uid(&mut tree, "u");
                kind.default(&mut tree);
                tree
            })
            .unwrap();
            let key = Key::new(kind.resource(), meta::namespace(&tree), meta::name(&tree));
            let op = Op::Put { key, value: tree.to_string().into(), expect: Expect::Absent, expires: None };
            state.apply(index, &Txn::one(op)).unwrap();
        }
        for (method, path, who) in [
            ("GET", "/api/v1/namespaces/a/pods", ["view", "edit", "admin"].as_slice()),
            ("GET", "/api/v1/namespaces/a/secrets", &["edit", "admin"]),
            ("POST", "/apis/apps/v1/namespaces/a/deployments", &["edit", "admin"]),
            ("GET", "/apis/core.spinkube.dev/v1alpha1/namespaces/a/spinapps", &["view", "edit", "admin"]),
            ("POST", "/apis/core.spinkube.dev/v1alpha1/namespaces/a/spinapps", &["edit", "admin"]),
            ("POST", "/apis/rbac.authorization.k8s.io/v1/namespaces/a/roles", &["admin"]),
            ("GET", "/apis/gateway.networking.k8s.io/v1/namespaces/a/httproutes", &["view", "edit", "admin"]),
            ("POST", "/apis/gateway.networking.k8s.io/v1/namespaces/a/gateways", &[]),
            ("GET", "/api/v1/namespaces/b/pods", &[]),
            ("GET", "/api/v1/nodes", &[]),
            ("PATCH", "/api/v1/namespaces/a", &[]),
            ("POST", "/apis/discovery.k8s.io/v1/namespaces/a/endpointslices", &[]),
            ("POST", "/api/v1/namespaces/a/endpoints", &[]),
            ("DELETE", "/api/v1/namespaces/a/resourcequotas/q", &[]),
            ("GET", "/dhow/v1/backup", &[]),
            ("POST", "/dhow/v1/rotation/ca/begin", &[]),
        ] {
            let info = RequestInfo::parse(method, path, &Query::parse(""));
            let may = |name: &&str| authorize(&User::authenticated(*name, []), &info, &state).is_ok();
            let found: Vec<&str> = ["view", "edit", "admin"].into_iter().filter(may).collect();
            assert_eq!(found, who, "{method} {path}");
        }
        let scaler = User::authenticated("system:serviceaccount:kube-system:horizontal-pod-autoscaler", []);
        for (path, may) in [
            ("/apis/external.metrics.k8s.io/v1beta1/namespaces/a/queue", true),
            ("/apis/custom.metrics.k8s.io/v1beta2/namespaces/a/pods/*/jobs", true),
            ("/api/v1/namespaces/a/secrets", false),
        ] {
            let info = RequestInfo::parse("GET", path, &Query::parse(""));
            assert_eq!(authorize(&scaler, &info, &state).is_ok(), may, "{path}");
        }
    }
}
