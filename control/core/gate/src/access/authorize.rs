//! Authorization. Each [`Rule`] either allows a request or has no opinion; a request that no rule allows is denied.

use super::user::{ANONYMOUS, AUTHENTICATED, BOOTSTRAPPERS, CONTROL_BOOTSTRAPPERS, MASTERS, SERVICE_ACCOUNTS, User};
use super::{bucket, certificates, node, registry};
use crate::request::{RequestInfo, ResourceRequest, Target, Verb};
use crate::view::{Name, View};
use dhow_api::meta;
use dhow_api::status::{Access, ApiError, CauseReason};
use dhow_state::Key;

/// One authoriser: `true` allows, `false` has no opinion. What depends on the stored objects asks the view.
pub type Rule = fn(&User, &RequestInfo, &dyn View) -> bool;

/// The rules, asked in this order.
///
/// Service accounts get what everybody gets, the keys that their tokens are checked with, and what roles give them.
pub const RULES: [Rule; 11] = [
    masters,
    control_nodes,
    public_paths,
    discovery,
    own_review,
    self_authorizing,
    issuer_discovery,
    bootstrappers,
    nodes,
    expired_nodes,
    registry::roles_allow,
];

/// Allows the request or says, in Kubernetes' words, who may not do what.
pub fn authorize(user: &User, info: &RequestInfo, view: &dyn View) -> Result<(), ApiError> {
    if RULES.iter().any(|rule| rule(user, info, view)) { Ok(()) } else { Err(refusal(user, info)) }
}

/// [`authorize`] for a request that has come, not for a question about one. A stream into a pod needs the leave to `create`
/// it also where it is opened by GET, as WebSockets are: whoever may read everything gets no shell by that.
pub fn authorize_request(user: &User, info: &RequestInfo, view: &dyn View) -> Result<(), ApiError> {
    authorize(user, info, view)?;
    certificates::check_signer(user, info, view)?;
    match &info.target {
        Target::Resource(request) if info.verb == Verb::Get && is_stream(request) => {
            authorize(user, &RequestInfo { verb: Verb::Create, ..info.clone() }, view)
        }
        _ => Ok(()),
    }
}

fn is_stream(request: &ResourceRequest) -> bool {
    request.group.is_empty()
        && request.resource == "pods"
        && matches!(request.subresource.as_str(), "attach" | "exec" | "portforward")
}

fn masters(user: &User, _: &RequestInfo, _: &dyn View) -> bool {
    user.is_in(MASTERS)
}

/// The resource under which the records of control nodes are kept, which no kind has.
pub const MEMBERS: &str = "members.dhow.dev";

/// A control node holds the key of the cluster's CA: to forbid it anything would only seem to. A witness does not, and
/// must not have it by asking for it.
fn control_nodes(user: &User, info: &RequestInfo, view: &dyn View) -> bool {
    let Some(member) = user.member() else { return false };
    match view.get(&Key::new(MEMBERS, "", member.to_string())) {
        Some(record) => record.tree()["spec"]["witness"] != true || witness_may(info),
        // A witness has no records, and serves nothing but the members and their status.
        None => view.list(MEMBERS).is_empty(),
    }
}

/// What a witness needs: to know the other members, and to renew its certificate or join anew.
fn witness_may(info: &RequestInfo) -> bool {
    let Target::Path(path) = &info.target else { return false };
    let below = |root: &str| path.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    match info.method.as_str() {
        "get" => below(MEMBERS_PATH) || below("/dhow/v1/status"),
        "post" => path == RENEW_PATH || path == MEMBER_JOIN_PATH,
        _ => false,
    }
}

/// Where control nodes are listed and changed.
const MEMBERS_PATH: &str = "/dhow/v1/members";

/// Paths that tell nothing secret and that a client needs before it has a credential.
const PUBLIC_PATHS: [&str; 5] = ["/version", "/healthz", "/livez", "/readyz", "/cacerts"];

fn public_paths(_: &User, info: &RequestInfo, _: &dyn View) -> bool {
    let Target::Path(path) = &info.target else { return false };
    info.verb == Verb::Get
        && PUBLIC_PATHS
            .iter()
            .any(|public| path.strip_prefix(public).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')))
}

fn discovery(user: &User, info: &RequestInfo, _: &dyn View) -> bool {
    let Target::Path(path) = &info.target else { return false };
    user.is_in(AUTHENTICATED)
        && info.verb == Verb::Get
        && (path == "/"
            || ["/api", "/apis", "/openapi"]
                .iter()
                .any(|root| path.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))))
}

/// What people ask about themselves: group and resource.
pub(crate) const OWN_REVIEWS: [(&str, &str); 3] = [
    ("authentication.k8s.io", "selfsubjectreviews"),
    ("authorization.k8s.io", "selfsubjectaccessreviews"),
    ("authorization.k8s.io", "selfsubjectrulesreviews"),
];

/// Who has a credential may ask whom the server takes them for, and what they may do.
fn own_review(user: &User, info: &RequestInfo, _: &dyn View) -> bool {
    let Target::Resource(resource) = &info.target else { return false };
    user.is_in(AUTHENTICATED)
        && info.verb == Verb::Create
        && resource.subresource.is_empty()
        && OWN_REVIEWS.contains(&(&*resource.group, &*resource.resource))
}

/// The path of the log search.
pub const LOGS_PATH: &str = "/dhow/v1/logs";
/// The path of a handler's last trap.
pub const FAULT_PATH: &str = "/dhow/v1/fault";
/// The path of the traffic counters of a namespace, or of all.
pub const TRAFFIC_PATH: &str = "/dhow/v1/traffic";
/// The path of the usage of the Pods of a namespace, or of all.
pub const USAGE_PATH: &str = "/dhow/v1/usage";
/// The path of the obstacles to starting the workloads of a namespace, or of all, again.
pub const STARTABLE_PATH: &str = "/dhow/v1/startable";

/// Any authenticated user may ask. The handlers return only what [`authorize_log`], [`authorize_metrics`] or
/// [`authorize_list`] allows.
fn self_authorizing(user: &User, info: &RequestInfo, _: &dyn View) -> bool {
    user.is_in(AUTHENTICATED)
        && info.verb == Verb::Get
        && matches!(&info.target, Target::Path(path) if [LOGS_PATH, FAULT_PATH, TRAFFIC_PATH, USAGE_PATH, STARTABLE_PATH].contains(&path.as_str()))
}

/// Authorizes `list` on a resource, such as `deployments.apps`. An empty namespace stands for all namespaces.
pub fn authorize_list(user: &User, resource: &str, namespace: &str, view: &dyn View) -> Result<(), ApiError> {
    let (plural, group) = resource.split_once('.').unwrap_or((resource, ""));
    authorize(user, &super::rbac::ask("list", group, plural, (namespace, "")), view)
}

/// Authorizes `list` on `pods.metrics.k8s.io`. An empty namespace stands for all namespaces.
pub fn authorize_metrics(user: &User, namespace: &str, view: &dyn View) -> Result<(), ApiError> {
    authorize(user, &super::rbac::ask("list", "metrics.k8s.io", "pods", (namespace, "")), view)
}

/// Authorizes `get` on `pods/log`. An empty name stands for all Pods, and an empty namespace for all namespaces.
pub fn authorize_log(user: &User, pod: Name<'_>, view: &dyn View) -> Result<(), ApiError> {
    authorize(user, &super::rbac::ask("get", "", "pods/log", (pod.namespace, pod.name)), view)
}

/// Where verifiers of tokens read which keys sign them.
pub const JWKS_PATH: &str = "/openid/v1/jwks";
/// Where they read who has issued them.
pub const ISSUER_PATH: &str = "/.well-known/openid-configuration";

/// Upstream's `system:service-account-issuer-discovery`.
fn issuer_discovery(user: &User, info: &RequestInfo, _: &dyn View) -> bool {
    let Target::Path(path) = &info.target else { return false };
    user.is_in(SERVICE_ACCOUNTS) && info.verb == Verb::Get && [JWKS_PATH, ISSUER_PATH].contains(&path.as_str())
}

/// Where agents trade a join token for a certificate.
pub const JOIN_PATH: &str = "/dhow/v1/join";
/// Where control nodes do.
pub const MEMBER_JOIN_PATH: &str = "/dhow/v1/members/join";
/// Where whoever has a certificate gets a fresh one.
pub const RENEW_PATH: &str = "/dhow/v1/renew";

/// Where agents tell how many of their pods are at once.
pub const STATUSES_PATH: &str = "/dhow/v1/statuses";

/// The path at which agents report that they have created the directory of a local volume.
pub const VOLUMES_PATH: &str = "/dhow/v1/volumes";

/// The path at which agents verify what another node claims about one of its Pods.
pub const WORKLOADS_PATH: &str = "/dhow/v1/workloads";

/// Below it agents get programs compiled.
pub const COMPILED_PATH: &str = "/dhow/v1/compiled/";

/// A join token opens the one door to a certificate, and nothing else.
fn bootstrappers(user: &User, info: &RequestInfo, _: &dyn View) -> bool {
    let Target::Path(path) = &info.target else { return false };
    let door = match path.as_str() {
        JOIN_PATH => BOOTSTRAPPERS,
        MEMBER_JOIN_PATH => CONTROL_BOOTSTRAPPERS,
        _ => return false,
    };
    user.is_in(door) && info.method == "post"
}

/// What an agent needs: to read what pods refer to, and to write its own node, its own lease, pods' status, events.
fn nodes(user: &User, info: &RequestInfo, view: &dyn View) -> bool {
    let Some(node) = user.node() else { return false };
    match &info.target {
        // Whose pods they are is looked at one by one.
        Target::Path(path) if [RENEW_PATH, STATUSES_PATH, VOLUMES_PATH, WORKLOADS_PATH].contains(&path.as_str()) => {
            info.method == "post"
        }
        Target::Path(path) if path == dhow_replication::ROUTE || path == dhow_api::feed::PATH => info.method == "post",
        Target::Path(path) if path.starts_with(COMPILED_PATH) => matches!(info.method.as_str(), "get" | "post"),
        Target::Path(path) if bucket::allows_batch(node, &info.method, path, view) => true,
        Target::Path(path) => info.verb == Verb::Get && registry::node_may_pull(node, path, view),
        Target::Resource(resource) if bucket::allows(node, info.verb, resource, view) => true,
        Target::Resource(resource) if info.verb.is_read() && resource.subresource.is_empty() => {
            node::may_read(node, info.verb, resource, view)
        }
        Target::Resource(resource) if is_of_pod(info.verb, resource) => {
            is_bound_to(node, Name { namespace: &resource.namespace, name: &resource.name }, view)
        }
        Target::Resource(resource) if is_of_volume(info.verb, resource) => holds_volume(node, resource, view),
        Target::Resource(resource) => node_may(node, info.verb, resource),
    }
}

/// Whether this is what an agent does to its own pods: it says how they are, and takes the last step of a graceful
/// deletion.
fn is_of_pod(verb: Verb, request: &ResourceRequest) -> bool {
    request.group.is_empty()
        && request.resource == "pods"
        && matches!(
            (request.subresource.as_str(), verb),
            ("status", Verb::Get | Verb::Update | Verb::Patch) | ("", Verb::Delete)
        )
}

/// Whether the pod is the node's; one that is gone is nobody's, and the request will find that out.
pub fn is_bound_to(node: &str, pod: Name<'_>, view: &dyn View) -> bool {
    let pod = view.get(&Key::new("pods", pod.namespace, pod.name));
    pod.is_none_or(|pod| pod.index.field("spec.nodeName") == Some(node))
}

/// Whether this is what an agent does to the volumes of its disk: it lets go of those that are deleted.
fn is_of_volume(verb: Verb, request: &ResourceRequest) -> bool {
    let resource = (request.group.as_str(), request.resource.as_str(), request.subresource.as_str());
    resource == ("", "persistentvolumes", "") && matches!(verb, Verb::Update | Verb::Patch)
}

/// Tells whether the volume is on that node alone or in one of its shares, and is on its way out.
fn holds_volume(node: &str, request: &ResourceRequest, view: &dyn View) -> bool {
    let Some(volume) = view.get(&Key::new("persistentvolumes", "", request.name.as_str())) else { return false };
    let tree = volume.tree();
    let here = match meta::list(&tree, "spec.nodeAffinity.required.nodeSelectorTerms") {
        [term] => meta::list(term, "matchExpressions").iter().any(|one| {
            let names_it = meta::list(one, "values") == [node];
            meta::text(one, "key") == "kubernetes.io/hostname" && meta::text(one, "operator") == "In" && names_it
        }),
        _ => false,
    };
    volume.index.deleting && (here || super::shares::may_release(node, &tree, view))
}

/// A node or a witness that was off until its certificate was over gets a fresh one, unless it was taken out of the
/// cluster meanwhile.
fn expired_nodes(user: &User, info: &RequestInfo, view: &dyn View) -> bool {
    let record = match (user.expired_node(), user.expired_member()) {
        (Some(node), _) => Key::new("nodes", "", node),
        (None, Some(member)) => Key::new(MEMBERS, "", member.to_string()),
        (None, None) => return false,
    };
    info.target == Target::Path(RENEW_PATH.to_owned()) && info.method == "post" && view.get(&record).is_some()
}

pub(crate) fn contains(text: &[u8], part: &[u8]) -> bool {
    // Only the search in a `str` is vectorized.
    match (str::from_utf8(text), str::from_utf8(part)) {
        (Ok(text), Ok(part)) => text.contains(part),
        _ => text.windows(part.len()).any(|window| window == part),
    }
}

fn node_may(node: &str, verb: Verb, request: &ResourceRequest) -> bool {
    let resource = (request.group.as_str(), request.resource.as_str());
    let sub = request.subresource.as_str();
    match (resource, sub, verb) {
        (("", "nodes"), "", Verb::Create) => true,
        (("", "nodes"), "" | "status", Verb::Update | Verb::Patch) => request.name == node,
        (("", "nodes"), "status", Verb::Get) => request.name == node,
        (("", "events"), "", Verb::Create | Verb::Update | Verb::Patch) => true,
        // Which ones depends on the pod that they are for: `token::plan` looks at it.
        (("", "serviceaccounts"), "token", Verb::Create) => true,
        // As kubelets do to renew their certificates; what for is looked at when it is written.
        (("certificates.k8s.io", "certificatesigningrequests"), "", Verb::Create) => true,
        // Admission checks that the request is for one of the node's Pods.
        (("certificates.k8s.io", "podcertificaterequests"), "", Verb::Create) => true,
        (("coordination.k8s.io", "leases"), "", Verb::Create) => request.namespace == NODE_LEASES,
        (("coordination.k8s.io", "leases"), "", Verb::Update | Verb::Patch | Verb::Delete) => {
            request.namespace == NODE_LEASES && request.name == node
        }
        _ => false,
    }
}

/// Where the heartbeats of nodes live.
pub(super) const NODE_LEASES: &str = "kube-node-lease";

fn refusal(user: &User, info: &RequestInfo) -> ApiError {
    let error = match &info.target {
        Target::Path(path) => ApiError::forbidden_path(&user.name, &info.method, path),
        Target::Resource(r) => {
            let resource =
                if r.subresource.is_empty() { r.resource.clone() } else { format!("{}/{}", r.resource, r.subresource) };
            // A rule about a namespace object is a rule in that namespace.
            let is_namespace = r.resource == "namespaces" && r.group.is_empty();
            ApiError::forbidden(&Access {
                user: &user.name,
                verb: super::rbac::verb(info),
                group: &r.group,
                resource: &resource,
                namespace: if is_namespace { &r.name } else { &r.namespace },
                name: &r.name,
            })
        }
    };
    if user.name == ANONYMOUS { error.with_cause(CauseReason::Anonymous) } else { error }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::user::{CONTROL_NODES, NODES};
    use crate::request::Query;
    use dhow_state::{Expect, HistoryMax, Op, State, Txn};
    use serde_json::json;

    fn may_in(state: &State, user: &User, method: &str, path: &str) -> bool {
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        authorize(user, &RequestInfo::parse(method, path, &Query::parse(query)), state).is_ok()
    }

    fn may(user: &User, method: &str, path: &str) -> bool {
        may_in(&State::new(HistoryMax::default()), user, method, path)
    }

    #[test]
    fn who_may_do_what() {
        let admin = User::authenticated("kubernetes-admin", [MASTERS.to_owned()]);
        let node = User::authenticated("system:node:n1", [NODES.to_owned()]);
        let joiner = User::authenticated("system:bootstrap:abcdef", [BOOTSTRAPPERS.to_owned()]);
        let control_joiner = User::authenticated("system:bootstrap:abcdef", [CONTROL_BOOTSTRAPPERS.to_owned()]);
        let member = User::authenticated("dhow:control:2", [CONTROL_NODES.to_owned()]);
        let nobody = User::anonymous();
        let plain = User::authenticated("jane", []);
        let account = User::authenticated("system:serviceaccount:a:default", [SERVICE_ACCOUNTS.to_owned()]);
        for (user, method, path, want) in [
            (&admin, "DELETE", "/api/v1/namespaces/a/secrets", true),
            (&node, "GET", "/api/v1/pods?watch=true&fieldSelector=spec.nodeName%3Dn1", true),
            (&node, "PUT", "/api/v1/nodes/n1/status", true),
            (&node, "PUT", "/api/v1/nodes/n2/status", false),
            (&node, "PATCH", "/api/v1/namespaces/a/pods/p/status", true),
            (&node, "PATCH", "/api/v1/namespaces/a/pods/p", false),
            (&node, "POST", "/api/v1/namespaces/a/pods", false),
            (&node, "PUT", "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/n1", true),
            (&node, "PUT", "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/n2", false),
            (&node, "PUT", "/apis/coordination.k8s.io/v1/namespaces/a/leases/n1", false),
            (&node, "GET", "/apis/networking.k8s.io/v1/networkpolicies?watch=true", true),
            (&node, "POST", "/apis/networking.k8s.io/v1/namespaces/a/networkpolicies", false),
            (&node, "GET", "/v2/hello/manifests/1.0", false),
            (&node, "PUT", "/v2/hello/manifests/1.0", false),
            (&node, "POST", "/apis/certificates.k8s.io/v1/certificatesigningrequests", true),
            (&node, "PUT", "/apis/certificates.k8s.io/v1/certificatesigningrequests/r/approval", false),
            (&node, "POST", "/dhow/v1/join", false),
            (&node, "POST", "/dhow/v1/renew", true),
            (&node, "POST", "/dhow/v1/statuses", true),
            (&node, "GET", "/dhow/v1/statuses", false),
            (&account, "POST", "/dhow/v1/statuses", false),
            (&node, "POST", "/dhow/v1/compiled/sha256:a", true),
            (&node, "DELETE", "/dhow/v1/compiled/sha256:a", false),
            (&joiner, "POST", "/dhow/v1/compiled/sha256:a", false),
            (&plain, "GET", "/dhow/v1/compiled/sha256:a", false),
            (&node, "GET", "/api/v1/namespaces/a/secrets/s", false),
            (&node, "GET", "/dhow/v1/backup", false),
            (&member, "GET", "/api/v1/secrets", true),
            (&joiner, "POST", "/dhow/v1/join", true),
            (&joiner, "POST", "/dhow/v1/members/join", false),
            (&joiner, "POST", "/dhow/v1/renew", false),
            (&control_joiner, "POST", "/dhow/v1/members/join", true),
            (&control_joiner, "GET", "/dhow/v1/members", false),
            (&joiner, "GET", "/api/v1/secrets", false),
            (&nobody, "GET", "/version", true),
            (&nobody, "GET", "/readyz/ping", true),
            (&nobody, "GET", "/cacerts", true),
            (&nobody, "GET", "/api", false),
            (&nobody, "GET", "/versions", false),
            (&plain, "GET", "/apis/apps/v1", true),
            (&plain, "GET", "/openapi/v3", true),
            (&plain, "GET", "/api/v1/pods", false),
            (&plain, "GET", "/v2/_catalog", false),
            (&plain, "POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", true),
            (&plain, "POST", "/apis/authentication.k8s.io/v1/tokenreviews", false),
            (&plain, "GET", "/openid/v1/jwks", false),
            (&node, "POST", "/api/v1/namespaces/a/serviceaccounts/default/token", true),
            (&node, "POST", "/api/v1/namespaces/a/serviceaccounts", false),
            (&account, "GET", "/api", true),
            (&account, "GET", "/version", true),
            (&account, "GET", "/openid/v1/jwks", true),
            (&account, "GET", "/.well-known/openid-configuration", true),
            (&account, "POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", true),
            (&account, "POST", "/apis/authentication.k8s.io/v1/tokenreviews", false),
            (&account, "POST", "/api/v1/namespaces/a/serviceaccounts/default/token", false),
            (&account, "GET", "/api/v1/namespaces/a/pods", false),
            (&account, "GET", "/api/v1/namespaces/a/serviceaccounts/default", false),
            (&account, "GET", "/api/v1/namespaces/a/secrets", false),
            (&account, "GET", "/metrics", false),
            (&account, "GET", "/v2/", true),
            (&account, "GET", "/v2/_catalog", false),
            (&account, "GET", "/dhow/v1/backup", false),
            (&account, "POST", "/dhow/v1/renew", false),
            (&nobody, "POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", false),
        ] {
            assert_eq!(may(user, method, path), want, "{} {method} {path}", user.name);
        }
    }

    #[test]
    fn refusals_are_worded_as_clients_know_them() {
        let user = User::authenticated("jane", []);
        for (method, path, want) in [
            (
                "GET",
                "/api/v1/namespaces/a/pods",
                "pods is forbidden: User \"jane\" cannot list resource \"pods\" in API group \"\" in the namespace \"a\"",
            ),
            (
                "PUT",
                "/apis/apps/v1/namespaces/a/deployments/d/status",
                "deployments.apps \"d\" is forbidden: User \"jane\" cannot update resource \"deployments/status\" in API \
                 group \"apps\" in the namespace \"a\"",
            ),
            (
                "GET",
                "/api/v1/nodes/n",
                "nodes \"n\" is forbidden: User \"jane\" cannot get resource \"nodes\" in API group \"\" at the cluster scope",
            ),
            ("POST", "/logs", "forbidden: User \"jane\" cannot post path \"/logs\""),
        ] {
            let info = RequestInfo::parse(method, path, &Query::default());
            let state = State::new(HistoryMax::default());
            assert_eq!(authorize(&user, &info, &state).unwrap_err().message, want);
        }
    }

    #[test]
    fn a_node_reads_what_its_own_pods_name_and_no_more() {
        let pod = |node: &str| {
            json!({"metadata": {"name": "p", "namespace": "a", "labels": {"app": "unnamed"}}, "spec": {
                "nodeName": node,
                "imagePullSecrets": [{"name": "pull"}],
                "initContainers": [{"name": "i", "envFrom": [{"secretRef": {"name": "all"}}, {"configMapRef": {"name": "base"}}]}],
                "containers": [{"name": "c", "env": [
                    {"name": "X", "valueFrom": {"secretKeyRef": {"name": "one", "key": "k"}}},
                    {"name": "Y", "valueFrom": {"configMapKeyRef": {"name": "two", "key": "k"}}},
                ]}],
                "volumes": [
                    {"name": "v", "secret": {"secretName": "files"}}, {"name": "w", "configMap": {"name": "conf"}},
                    {"name": "x", "projected": {"sources": [{"secret": {"name": "part"}}, {"configMap": {"name": "bit"}}]}},
                    {"name": "y", "persistentVolumeClaim": {"claimName": "data"}}, {"name": "z", "ephemeral": {}},
                ],
            }})
        };
        let mut state = State::new(HistoryMax::default());
        for (index, (name, node)) in [("p1", "n1"), ("p2", "n2")].into_iter().enumerate() {
            let mut pod = pod(node);
            pod["metadata"]["name"] = name.into();
            if node == "n2" {
                pod["spec"]["imagePullSecrets"][0]["name"] = "other".into();
            }
            let put = Op::Put {
                key: Key::new("pods", "a", name),
                value: pod.to_string().into(),
                expect: Expect::Absent,
                expires: None,
            };
            state.apply(index as u64 + 1, &Txn::one(put)).unwrap();
        }
        let node = User::authenticated("system:node:n1", [NODES.to_owned()]);
        for name in ["pull", "all", "one", "files", "part"] {
            assert!(may_in(&state, &node, "GET", &format!("/api/v1/namespaces/a/secrets/{name}")), "{name}");
            assert!(!may_in(&state, &node, "GET", &format!("/api/v1/namespaces/a/configmaps/{name}")), "{name}");
            assert!(!may_in(&state, &node, "GET", &format!("/api/v1/namespaces/b/secrets/{name}")), "{name}");
            assert!(!may_in(&state, &node, "DELETE", &format!("/api/v1/namespaces/a/secrets/{name}")), "{name}");
        }
        for name in ["base", "two", "conf", "bit"] {
            assert!(may_in(&state, &node, "GET", &format!("/api/v1/namespaces/a/configmaps/{name}")), "{name}");
            let watch = format!("/api/v1/namespaces/a/configmaps?watch=1&fieldSelector=metadata.name%3D{name}");
            assert!(may_in(&state, &node, "GET", &watch), "{name}");
        }
        for (name, want) in [("data", true), ("p1-z", true), ("p1-y", false), ("other", false)] {
            let path = format!("/api/v1/namespaces/a/persistentvolumeclaims/{name}");
            assert_eq!(may_in(&state, &node, "GET", &path), want, "{name}");
            assert!(!may_in(&state, &node, "PATCH", &path), "{name}");
        }
        for (method, path, want) in [
            ("PATCH", "pods/p1/status", true),
            ("PUT", "pods/p2/status", false),
            ("GET", "pods/p2/status", false),
            ("DELETE", "pods/p1", true),
            ("DELETE", "pods/p2", false),
            ("DELETE", "pods/gone", true),
            ("DELETE", "pods", false),
            ("GET", "pods/p2", false),
            ("PATCH", "pods/p1", false),
        ] {
            assert_eq!(may_in(&state, &node, method, &format!("/api/v1/namespaces/a/{path}")), want, "{method} {path}");
        }
        for path in ["secrets/other", "secrets/unnamed", "secrets", "secrets?fieldSelector=metadata.name!%3Dpull"] {
            assert!(!may_in(&state, &node, "GET", &format!("/api/v1/namespaces/a/{path}")), "{path}");
        }
        assert!(!may_in(&state, &node, "GET", "/api/v1/secrets?fieldSelector=metadata.name%3Dpull"));
    }

    #[test]
    fn a_node_lets_go_of_the_deleted_volumes_of_its_own_disk() {
        let mut state = State::new(HistoryMax::default());
        let cases = [
            ("own", "n1", true, true),
            ("used", "n1", false, false),
            ("other", "n2", true, false),
            ("any", "", true, false),
        ];
        for (index, (name, node, deleting, _)) in cases.into_iter().enumerate() {
            let mut volume = json!({"metadata": {"name": name}, "spec": {}});
            if deleting {
                volume["metadata"]["deletionTimestamp"] = "2026-01-02T15:04:05Z".into();
            }
            if !node.is_empty() {
                volume["spec"]["nodeAffinity"] = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [
                    {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}]}});
            }
            let key = Key::new("persistentvolumes", "", name);
            let put = Op::Put { key, value: volume.to_string().into(), expect: Expect::Absent, expires: None };
            state.apply(index as u64 + 1, &Txn::one(put)).unwrap();
        }
        let node = User::authenticated("system:node:n1", [NODES.to_owned()]);
        for (name, _, _, want) in cases {
            let path = format!("/api/v1/persistentvolumes/{name}");
            assert_eq!(may_in(&state, &node, "PATCH", &path), want, "{name}");
            assert!(may_in(&state, &node, "GET", &path) && !may_in(&state, &node, "DELETE", &path), "{name}");
        }
    }

    #[test]
    fn a_node_whose_certificate_is_over_may_renew_it_if_it_is_still_there() {
        let mut state = State::new(HistoryMax::default());
        let value = json!({"metadata": {"name": "n1"}}).to_string().into();
        let put = Op::Put { key: Key::new("nodes", "", "n1"), value, expect: Expect::Absent, expires: None };
        state.apply(1, &Txn::one(put)).unwrap();
        let expired = |name: &str| User::authenticated(name, [NODES.to_owned()]).expired();
        let there = expired("system:node:n1").unwrap();
        let gone = expired("system:node:n2").unwrap();
        for (user, method, path, want) in [
            (&there, "POST", "/dhow/v1/renew", true),
            (&there, "GET", "/dhow/v1/renew", false),
            (&there, "GET", "/api/v1/pods", false),
            (&there, "GET", "/api", false),
            (&gone, "POST", "/dhow/v1/renew", false),
        ] {
            assert_eq!(may_in(&state, user, method, path), want, "{} {method} {path}", user.name);
        }
        assert_eq!(User::authenticated("kubernetes-admin", [MASTERS.to_owned()]).expired(), None);
    }

    #[test]
    fn a_witness_has_no_way_to_what_it_must_not_hold() {
        let mut state = State::new(HistoryMax::default());
        for (index, (id, witness)) in [(2, false), (3, true)].into_iter().enumerate() {
            let value = json!({"metadata": {"name": id.to_string()}, "spec": {"id": id, "witness": witness}});
            let key = Key::new(MEMBERS, "", id.to_string());
            let put = Op::Put { key, value: value.to_string().into(), expect: Expect::Absent, expires: None };
            state.apply(index as u64 + 1, &Txn::one(put)).unwrap();
        }
        let member = |id: u64| User::authenticated(format!("dhow:control:{id}"), [CONTROL_NODES.to_owned()]);
        let full = member(2);
        let witness = member(3);
        let away = witness.clone().expired().unwrap();
        let gone = member(4).expired().unwrap();
        for (user, method, path, want) in [
            (&full, "GET", "/dhow/v1/backup", true),
            (&member(4), "GET", "/dhow/v1/backup", false),
            (&witness, "GET", "/dhow/v1/backup", false),
            (&witness, "GET", "/api/v1/secrets", false),
            (&witness, "POST", "/dhow/v1/members", false),
            (&witness, "DELETE", "/dhow/v1/members/m2", false),
            (&witness, "GET", "/dhow/v1/members", true),
            (&witness, "GET", "/dhow/v1/members/records", true),
            (&witness, "GET", "/dhow/v1/membership", false),
            (&witness, "GET", "/dhow/v1/status", true),
            (&witness, "POST", "/dhow/v1/members/join", true),
            (&witness, "POST", "/dhow/v1/renew", true),
            (&away, "POST", "/dhow/v1/renew", true),
            (&away, "GET", "/dhow/v1/members", false),
            (&gone, "POST", "/dhow/v1/renew", false),
        ] {
            assert_eq!(may_in(&state, user, method, path), want, "{} {method} {path}", user.name);
        }
    }
}
