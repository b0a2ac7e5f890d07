//! RBAC authorization and the prevention of privilege escalation.
//!
//! Bindings and roles are indexed in a [`Policy`], which is valid until one of them changes. A change therefore applies
//! from the next request on, and most requests read no roles or bindings.

use super::authorize::authorize;
use super::user::{SERVICE_ACCOUNT_PREFIX, User};
use crate::request::{RequestInfo, ResourceRequest, Target, Verb};
use crate::view::View;
use crate::view::roles::{Binding, CLUSTER_ROLE_BINDINGS, CLUSTER_ROLES, ROLE_BINDINGS, ROLES, role_key, rules_of};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};

mod defaults;
mod escalation;

pub use crate::view::roles::Policy;
pub use defaults::{objects as default_roles, refresh as refresh_default_role};

const GROUP: &str = "rbac.authorization.k8s.io";

/// The rule among [`crate::access::authorize::RULES`].
pub(crate) fn allows(user: &User, info: &RequestInfo, view: &dyn View) -> bool {
    !is_expired(user) && policy_allows(&view.policy(), user, info)
}

/// An expired certificate no longer proves a name.
fn is_expired(user: &User) -> bool {
    user.expired_node().is_some() || user.expired_member().is_some()
}

/// [`allows`] for a path, counting only the URLs of rules that start with `root`.
pub(super) fn allows_below(user: &User, info: &RequestInfo, root: &str, view: &dyn View) -> bool {
    let narrowed = |rule: &Tree| {
        let urls = meta::strings(rule, "nonResourceURLs");
        let urls: Tree = urls.filter(|url| url.starts_with(root)).collect();
        Tree::from_iter([("verbs", rule["verbs"].clone()), ("nonResourceURLs", urls)])
    };
    allows(user, info, view)
        && view.policy().bindings_in("").any(|binding| {
            binding.subjects.iter().any(|subject| means(subject, "", user))
                && binding.rules.iter().any(|rule| covers(&narrowed(rule), info))
        })
}

fn policy_allows(policy: &Policy, user: &User, info: &RequestInfo) -> bool {
    let namespace = info.resource().map_or("", ResourceRequest::scope);
    let allows_in = |namespace: &str| rules_in(policy, user, namespace).any(|rule| covers(rule, info));
    allows_in("") || (!namespace.is_empty() && allows_in(namespace))
}

/// The rules that the bindings of a namespace give to a user; those of the cluster if `namespace` is empty.
fn rules_in<'a>(policy: &'a Policy, user: &'a User, namespace: &'a str) -> impl Iterator<Item = &'a Tree> {
    bindings_of(policy, user, namespace).flat_map(|binding| binding.rules.iter())
}

fn bindings_of<'a>(policy: &'a Policy, user: &'a User, namespace: &'a str) -> impl Iterator<Item = &'a Binding> {
    let bindings = policy.bindings_in(namespace);
    bindings.filter(move |binding| binding.subjects.iter().any(|subject| means(subject, namespace, user)))
}

/// Whether the subject of a binding is the user, or a group of the user's.
fn means(subject: &Tree, namespace: &str, user: &User) -> bool {
    let name = meta::text(subject, "name");
    match meta::text(subject, "kind") {
        "User" => name == user.name,
        "Group" => user.is_in(name),
        "ServiceAccount" => {
            let own = meta::text(subject, "namespace");
            let namespace = if own.is_empty() { namespace } else { own };
            let account = user.name.strip_prefix(SERVICE_ACCOUNT_PREFIX).and_then(|account| account.split_once(':'));
            !namespace.is_empty() && account == Some((namespace, name))
        }
        _ => false,
    }
}

fn has(rule: &Tree, field: &str, wanted: &str) -> bool {
    meta::list(rule, field).iter().any(|one| one == "*" || one == wanted)
}

/// Whether one rule of a role allows a request.
fn covers(rule: &Tree, info: &RequestInfo) -> bool {
    match &info.target {
        // A role that may fetch a backup may also confirm that it has stored it.
        Target::Path(path) if path == "/dhow/v1/backup" && info.method == "post" => {
            (has(rule, "verbs", "get") || has(rule, "verbs", "post")) && has_url(rule, path)
        }
        Target::Path(path) => has(rule, "verbs", &info.method) && has_url(rule, path),
        Target::Resource(request) => {
            let name = if request.name.is_empty() { &request.selected } else { &request.name };
            has(rule, "verbs", verb(info))
                && has(rule, "apiGroups", &request.group)
                && has_resource(rule, (&request.resource, &request.subresource))
                && has_name(rule, name)
        }
    }
}

fn has_url(rule: &Tree, path: &str) -> bool {
    let mut urls = meta::strings(rule, "nonResourceURLs");
    urls.any(|url| url == path || url.strip_suffix('*').is_some_and(|begin| path.starts_with(begin)))
}

fn has_resource(rule: &Tree, (resource, sub): (&str, &str)) -> bool {
    meta::strings(rule, "resources").any(|one| match one.split_once('/') {
        _ if one == "*" => true,
        Some((of, named)) => named == sub && !sub.is_empty() && (of == "*" || of == resource),
        None => one == resource && sub.is_empty(),
    })
}

fn has_name(rule: &Tree, name: &str) -> bool {
    let names = meta::list(rule, "resourceNames");
    names.is_empty() || names.iter().any(|one| one == name)
}

/// The verb as roles name it. Those that no request has by its method (`bind`, `use`) stand beside it.
pub(super) fn verb(info: &RequestInfo) -> &str {
    if info.verb == Verb::Other { &info.method } else { info.verb.as_str() }
}

/// A question about one verb on one kind of thing.
pub(crate) fn ask(verb: &str, group: &str, resource: &str, (namespace, name): (&str, &str)) -> RequestInfo {
    let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
    let target = ResourceRequest {
        group: group.to_owned(),
        namespace: namespace.to_owned(),
        resource: resource.to_owned(),
        subresource: subresource.to_owned(),
        name: name.to_owned(),
        ..ResourceRequest::default()
    };
    RequestInfo { verb: Verb::named(verb), method: verb.to_owned(), target: Target::Resource(target) }
}

/// Whether a write changes nothing but what the garbage collector and the account of writers need. All else counts: by a
/// label, a role becomes a part of others.
fn is_upkeep(old: &Tree, new: &Tree) -> bool {
    let bare = |tree: &Tree| {
        let mut tree = tree.clone();
        for field in ["finalizers", "managedFields", "ownerReferences"] {
            meta::remove(&mut tree, &format!("metadata.{field}"));
        }
        tree
    };
    bare(old) == bare(new)
}

/// Refuses a role that allows more than who writes it may do, and a binding that gives such a role to somebody. Whoever may
/// `escalate` roles or `bind` them is free to.
pub(crate) fn check_grant(
    user: &User,
    resource: &str,
    tree: &Tree,
    old: Option<&Tree>,
    view: &dyn View,
) -> Result<(), ApiError> {
    if old.is_some_and(|old| is_upkeep(old, tree)) {
        return Ok(());
    }
    let namespace = meta::namespace(tree);
    let name = meta::name(tree);
    let may = |info: &RequestInfo| authorize(user, info, view).is_ok();
    let policy = view.policy();
    let rules = match resource {
        ROLES | CLUSTER_ROLES => {
            let plural = if resource == ROLES { "roles" } else { "clusterroles" };
            if may(&ask("escalate", GROUP, plural, (namespace, name))) {
                return Ok(());
            }
            let mut rules = meta::list(tree, "rules").to_vec();
            if [Some(tree), old].into_iter().flatten().any(|tree| meta::at(tree, "aggregationRule").is_some()) {
                // Nobody knows what it will be the sum of.
                rules.push(serde_json::json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}));
                rules.push(serde_json::json!({"verbs": ["*"], "nonResourceURLs": ["*"]}));
            }
            rules
        }
        ROLE_BINDINGS | CLUSTER_ROLE_BINDINGS => {
            let reference = &tree["roleRef"];
            let plural = if meta::text(reference, "kind") == "Role" { "roles" } else { "clusterroles" };
            let role = meta::text(reference, "name");
            if may(&ask("bind", GROUP, plural, (namespace, role))) {
                return Ok(());
            }
            // Nobody knows what a role will allow that is not there yet.
            let found = role_key(reference, namespace).and_then(|key| Some((rules_of(&key, view)?, key)));
            let (rules, key) = found.ok_or_else(|| ApiError::not_found(&format!("{plural}.{GROUP}"), role))?;
            // A user who has the role may pass it on, however many custom resources have extended it.
            let mut own = ["", namespace].into_iter().flat_map(|namespace| bindings_of(&policy, user, namespace));
            if !is_expired(user) && own.any(|binding| binding.role == key) {
                return Ok(());
            }
            rules
        }
        _ => return Ok(()),
    };
    let held = ["", namespace].map(|namespace| rules_in(&policy, user, namespace).filter(|_| !is_expired(user)));
    let missing = escalation::missing(&rules, namespace, held, &may).map_err(|escalation::TooLarge| {
        let why = "its rules have too many combinations of verbs, API groups, resources and names to compare with the \
                   user's own permissions; split the role, or ask a user with the `escalate` or `bind` permission";
        ApiError::refused(resource, name, why)
    })?;
    if missing.is_empty() {
        return Ok(());
    }
    let groups: Vec<String> = user.groups.iter().map(|group| format!("{group:?}")).collect();
    let why = format!(
        "user {:?} (groups=[{}]) is attempting to grant RBAC permissions not currently held:\n{}",
        user.name,
        groups.join(" "),
        missing.join("\n")
    );
    Err(ApiError::refused(resource, name, &why))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::authorize::authorize_request;
    use crate::access::user::SERVICE_ACCOUNTS;
    use crate::request::Query;
    use dhow_state::{Expect, HistoryMax, Key, Op, State, Txn};
    use serde_json::json;

    fn state(objects: &[(&str, &str, Tree)]) -> State {
        let mut state = State::new(HistoryMax::default());
        for (index, (resource, namespace, tree)) in (1..).zip(objects) {
            let key = Key::new(*resource, *namespace, meta::name(tree));
            let op = Op::Put { key, value: tree.to_string().into(), expect: Expect::Absent, expires: None };
            state.apply(index, &Txn::one(op)).unwrap();
        }
        state
    }

    fn role(name: &str, rules: Tree) -> Tree {
        json!({"metadata": {"name": name}, "rules": rules})
    }

    fn binding(name: &str, kind: &str, role: &str, subject: Tree) -> Tree {
        json!({"metadata": {"name": name}, "roleRef": {"kind": kind, "name": role}, "subjects": [subject]})
    }

    fn world() -> State {
        let reads = json!(["get", "list"]);
        let pods = json!([{"apiGroups": [""], "resources": ["namespaces", "pods", "pods/log"], "verbs": reads}]);
        let one = json!([{"apiGroups": [""], "resources": ["configmaps"], "resourceNames": ["c"], "verbs": ["*"]}]);
        let urls = json!([{"nonResourceURLs": ["/metrics", "/logs/*", "/dhow/v1/backup"], "verbs": ["get"]}]);
        let mut part = role("part", json!([{"apiGroups": ["apps"], "resources": ["*"], "verbs": ["*"]}]));
        part["metadata"]["labels"] = json!({"to": "sum"});
        let mut sum = role("sum", Tree::Null);
        sum["aggregationRule"] = json!({"clusterRoleSelectors": [{"matchLabels": {"to": "sum"}}]});
        let user = |name: &str| json!({"kind": "User", "name": name});
        state(&[
            (CLUSTER_ROLES, "", role("pods", pods)),
            (ROLES, "a", role("one", one)),
            (CLUSTER_ROLES, "", role("urls", urls)),
            (CLUSTER_ROLES, "", part),
            (CLUSTER_ROLES, "", sum),
            (
                CLUSTER_ROLE_BINDINGS,
                "",
                binding("urls", "ClusterRole", "urls", json!({"kind": "Group", "name": "ops"})),
            ),
            (CLUSTER_ROLE_BINDINGS, "", binding("sum", "ClusterRole", "sum", user("joe"))),
            (ROLE_BINDINGS, "a", binding("pods", "ClusterRole", "pods", user("jane"))),
            (ROLE_BINDINGS, "a", binding("one", "Role", "one", json!({"kind": "ServiceAccount", "name": "web"}))),
            (ROLE_BINDINGS, "b", binding("gone", "Role", "gone", user("jane"))),
        ])
    }

    #[test]
    fn roles_allow_what_they_say_where_they_are_bound() {
        let state = world();
        let jane = User::authenticated("jane", ["ops".to_owned()]);
        let joe = User::authenticated("joe", []);
        let web = User::authenticated("system:serviceaccount:a:web", [SERVICE_ACCOUNTS.to_owned()]);
        let other = User::authenticated("system:serviceaccount:b:web", [SERVICE_ACCOUNTS.to_owned()]);
        for (user, method, path, want) in [
            (&jane, "GET", "/api/v1/namespaces/a/pods", true),
            (&jane, "GET", "/api/v1/namespaces/a/pods/p/log", true),
            (&jane, "GET", "/api/v1/namespaces/a/pods/p/exec", false),
            (&jane, "DELETE", "/api/v1/namespaces/a/pods/p", false),
            (&jane, "GET", "/api/v1/namespaces/b/pods", false),
            (&jane, "GET", "/api/v1/pods", false),
            (&jane, "GET", "/api/v1/namespaces/a", true),
            (&jane, "GET", "/api/v1/namespaces/b", false),
            (&jane, "GET", "/api/v1/namespaces", false),
            (&jane, "GET", "/metrics", true),
            (&jane, "POST", "/metrics", false),
            (&jane, "POST", "/dhow/v1/backup", true),
            (&jane, "PUT", "/dhow/v1/backup", false),
            (&joe, "POST", "/dhow/v1/backup", false),
            (&jane, "GET", "/logs/x", true),
            (&joe, "GET", "/metrics", false),
            (&joe, "PUT", "/apis/apps/v1/namespaces/b/deployments/d/scale", true),
            (&joe, "GET", "/api/v1/namespaces/b/pods", false),
            (&web, "PUT", "/api/v1/namespaces/a/configmaps/c", true),
            (&web, "PUT", "/api/v1/namespaces/a/configmaps/d", false),
            (&web, "GET", "/api/v1/namespaces/a/configmaps", false),
            (&web, "GET", "/api/v1/namespaces/a/configmaps?fieldSelector=metadata.name%3Dc", true),
            (&other, "GET", "/api/v1/namespaces/a/configmaps/c", false),
        ] {
            let (path, query) = path.split_once('?').unwrap_or((path, ""));
            let info = RequestInfo::parse(method, path, &Query::parse(query));
            assert_eq!(authorize(user, &info, &state).is_ok(), want, "{} {method} {path}", user.name);
        }
    }

    #[test]
    fn whoever_may_read_everything_opens_no_shell() {
        let reads = json!([{"apiGroups": ["*"], "resources": ["*"], "verbs": ["get", "list", "watch"]}]);
        let node = json!({"kind": "User", "name": "system:node:n1"});
        let state = state(&[
            (CLUSTER_ROLES, "", role("reads", reads)),
            (
                CLUSTER_ROLE_BINDINGS,
                "",
                binding("jane", "ClusterRole", "reads", json!({"kind": "User", "name": "jane"})),
            ),
            (CLUSTER_ROLE_BINDINGS, "", binding("n1", "ClusterRole", "reads", node)),
        ]);
        let jane = User::authenticated("jane", []);
        let expired = User::authenticated("system:node:n1", [crate::access::user::NODES.to_owned()]).expired().unwrap();
        for (user, path, want) in [
            (&jane, "pods/p/log", true),
            (&jane, "pods/p/exec", false),
            (&jane, "pods/p/attach", false),
            (&jane, "pods/p/portforward", false),
            (&expired, "pods/p/log", false),
        ] {
            let info = RequestInfo::parse("GET", &format!("/api/v1/namespaces/a/{path}"), &Query::default());
            assert_eq!(authorize_request(user, &info, &state).is_ok(), want, "{} {path}", user.name);
        }
    }

    #[test]
    fn nobody_gives_away_what_they_do_not_have() {
        let state = world();
        let jane = User::authenticated("jane", []);
        let mut own = role("r", json!([{"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}]));
        own["metadata"]["namespace"] = json!("a");
        check_grant(&jane, ROLES, &own, None, &state).unwrap();
        let mut more = own.clone();
        more["rules"][0]["verbs"] = json!(["get", "delete"]);
        let error = check_grant(&jane, ROLES, &more, Some(&own), &state).unwrap_err();
        assert_eq!(
            error.message,
            "roles.rbac.authorization.k8s.io \"r\" is forbidden: user \"jane\" (groups=[\"system:authenticated\"]) is \
             attempting to grant RBAC permissions not currently held:\n{APIGroups:[\"\"], Resources:[\"pods\"], \
             Verbs:[\"delete\"]}"
        );
        check_grant(&jane, ROLES, &more, Some(&more), &state).unwrap();
        let mut kept = more.clone();
        kept["metadata"]["finalizers"] = json!(["example.com/f"]);
        check_grant(&jane, ROLES, &kept, Some(&more), &state).unwrap();
        let mut part = more.clone();
        part["metadata"]["labels"] = json!({"to": "sum"});
        check_grant(&jane, ROLES, &part, Some(&more), &state).unwrap_err();
        let give = |role: &str| {
            let mut tree = binding("x", "ClusterRole", role, json!({"kind": "User", "name": "joe"}));
            tree["metadata"]["namespace"] = json!("a");
            check_grant(&jane, ROLE_BINDINGS, &tree, None, &state)
        };
        assert!(give("pods").is_ok() && give("sum").is_err());
        assert_eq!(give("later").unwrap_err().code, 404, "what it will allow is not known");
        let admin = User::system("admin");
        check_grant(&admin, ROLES, &more, None, &state).unwrap();
    }

    #[test]
    fn large_roles_cost_a_bounded_check_and_a_short_refusal() {
        let names = |count: usize| (0..count).map(|n| format!("n{n}")).collect::<Vec<_>>();
        let rule =
            |n| json!({"verbs": names(n), "apiGroups": names(n), "resources": names(n), "resourceNames": names(n)});
        let subject = json!({"kind": "User", "name": "jane"});
        let state = state(&[
            (CLUSTER_ROLES, "", role("held", json!([rule(100)]))),
            (CLUSTER_ROLE_BINDINGS, "", binding("held", "ClusterRole", "held", subject)),
        ]);
        let grant = |user: &str, rule: Tree| {
            let user = User::authenticated(user, []);
            check_grant(&user, CLUSTER_ROLES, &role("r", json!([rule])), None, &state).map_err(|error| error.message)
        };
        grant("jane", rule(10)).unwrap();
        assert!(grant("jane", rule(100)).unwrap_err().contains("too many combinations"));
        let passed_on = binding("b", "ClusterRole", "held", json!({"kind": "User", "name": "joe"}));
        check_grant(&User::authenticated("jane", []), CLUSTER_ROLE_BINDINGS, &passed_on, None, &state).unwrap();
        let refusal = grant("joe", rule(100)).unwrap_err();
        assert_eq!((refusal.lines().count(), refusal.lines().last()), (102, Some("(further permissions are omitted)")));
        let long = json!({"verbs": names(200), "nonResourceURLs": ["/".repeat(100_000)]});
        assert!(grant("joe", long).unwrap_err().len() < 64 << 10);
    }

    #[test]
    fn an_updated_policy_equals_one_that_is_read_from_scratch() {
        let mut state = world();
        let mut rng = dhow_types::Rng::new(1);
        let mut policy = Policy::read(&state);
        for index in 100..600 {
            let mut pick = |all: &[&'static str]| all[rng.below(all.len() as u64) as usize];
            let resource = pick(&[ROLES, ROLE_BINDINGS, CLUSTER_ROLES, CLUSTER_ROLE_BINDINGS]);
            let name = pick(&["one", "part"]);
            let key = Key::new(resource, if resource.starts_with("cluster") { "" } else { pick(&["a", "b"]) }, name);
            let subject = json!({"kind": "User", "name": format!("u{index}")});
            let mut tree = binding(name, pick(&["Role", "ClusterRole"]), pick(&["one", "part", "sum"]), subject);
            (tree["rules"], tree["metadata"]["labels"]) = (json!([{"verbs": [index]}]), json!({"to": "sum"}));
            let op = match state.get(&key) {
                Some(_) if rng.chance(1, 2) => Op::Delete { key: key.clone(), expect: Expect::Any, last: None },
                _ => Op::Put { key: key.clone(), value: tree.to_string().into(), expect: Expect::Any, expires: None },
            };
            state.apply(index, &Txn::one(op)).unwrap();
            policy.update(&state, &[key].into());
            let fresh = Policy::read(&state);
            for namespace in ["", "a", "b"] {
                assert!(policy.bindings_in(namespace).eq(fresh.bindings_in(namespace)), "{index} {namespace}");
            }
        }
    }
}
