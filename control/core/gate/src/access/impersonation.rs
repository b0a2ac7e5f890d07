//! Impersonation: lets a caller act as another user, as `kubectl --as` does.

use super::authorize::authorize;
use super::rbac::ask;
use super::user::{AUTHENTICATED, SERVICE_ACCOUNT_PREFIX, SERVICE_ACCOUNTS, UNAUTHENTICATED, User};
use crate::view::{Name, View};
use dhow_api::status::ApiError;
use dhow_api::validate::{dns1123_label, dns1123_subdomain};

/// Gives the user that the request counts as. `wanted` has what the request names and nothing more; the caller needs the
/// leave to `impersonate` each part of it.
pub fn impersonate(caller: &User, wanted: User, view: &dyn View) -> Result<User, ApiError> {
    if wanted.name.is_empty() {
        return Err(ApiError::bad_request("requested groups, a UID or extra fields without impersonating a user"));
    }
    let check = |group: &str, resource: &str, namespace: &str, name: &str| {
        authorize(caller, &ask("impersonate", group, resource, (namespace, name)), view)
    };
    let account = account_of(&wanted.name);
    match account {
        Some(Name { namespace, name }) => check("", "serviceaccounts", namespace, name)?,
        None => check("", "users", "", &wanted.name)?,
    }
    wanted.groups.iter().try_for_each(|group| check("", "groups", "", group))?;
    for (key, values) in &wanted.extra {
        let resource = format!("userextras/{key}");
        values.iter().try_for_each(|value| check(AUTHENTICATION, &resource, "", value))?;
    }
    if !wanted.uid.is_empty() {
        check(AUTHENTICATION, "uids", "", &wanted.uid)?;
    }
    let mut groups = match account {
        // Which groups an account is in is no choice.
        Some(Name { namespace, .. }) if wanted.groups.is_empty() => {
            vec![SERVICE_ACCOUNTS.to_owned(), format!("{SERVICE_ACCOUNTS}:{namespace}")]
        }
        _ => wanted.groups.clone(),
    };
    let is_nobody = wanted.name == User::anonymous().name;
    if !groups.iter().any(|group| group == UNAUTHENTICATED || (group == AUTHENTICATED && !is_nobody)) {
        groups.push(if is_nobody { UNAUTHENTICATED } else { AUTHENTICATED }.to_owned());
    }
    Ok(User { groups, ..wanted })
}

const AUTHENTICATION: &str = "authentication.k8s.io";

/// The service account whose user has this name.
fn account_of(user: &str) -> Option<Name<'_>> {
    let (namespace, name) = user.strip_prefix(SERVICE_ACCOUNT_PREFIX)?.split_once(':')?;
    (dns1123_label(namespace).is_empty() && dns1123_subdomain(name).is_empty()).then_some(Name { namespace, name })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::user::MASTERS;
    use dhow_api::Tree;
    use dhow_state::{Expect, HistoryMax, Key, Op, State, Txn};
    use serde_json::json;
    use std::collections::BTreeMap;

    /// `jane` may impersonate the accounts of the namespace `a`, the user `joe`, the group `ops` and the scope `read`.
    fn world() -> State {
        let rule = |group: &str, resource: &str, names: Tree| json!({"verbs": ["impersonate"], "apiGroups": [group], "resources": [resource], "resourceNames": names});
        let rules = json!([
            rule("", "users", json!(["joe"])),
            rule("", "groups", json!(["ops"])),
            rule(AUTHENTICATION, "userextras/scopes", json!(["read"])),
        ]);
        let accounts = json!([rule("", "serviceaccounts", json!([]))]);
        let subjects = json!([{"kind": "User", "name": "jane"}]);
        let mut state = State::new(HistoryMax::default());
        for (index, (resource, namespace, tree)) in (1..).zip([
            ("clusterroles", "", json!({"metadata": {"name": "r"}, "rules": rules})),
            ("clusterroles", "", json!({"metadata": {"name": "s"}, "rules": accounts})),
            (
                "clusterrolebindings",
                "",
                json!({"metadata": {"name": "r"}, "roleRef": {"kind": "ClusterRole", "name": "r"}}),
            ),
            ("rolebindings", "a", json!({"metadata": {"name": "s"}, "roleRef": {"kind": "ClusterRole", "name": "s"}})),
        ]) {
            let mut tree = tree;
            let name = tree["metadata"]["name"].as_str().unwrap().to_owned();
            tree["subjects"] = subjects.clone();
            let key = Key::new(format!("{resource}.rbac.authorization.k8s.io"), namespace, name);
            let op = Op::Put { key, value: tree.to_string().into(), expect: Expect::Absent, expires: None };
            state.apply(index, &Txn::one(op)).unwrap();
        }
        state
    }

    #[test]
    fn a_refusal_names_the_verb() {
        let wanted = User { groups: vec!["dev".to_owned()], ..User::authenticated("joe", []) };
        let message = impersonate(&User::authenticated("jane", []), wanted, &world()).unwrap_err().message;
        assert!(message.contains("User \"jane\" cannot impersonate resource \"groups\""), "{message}");
    }

    #[test]
    fn nobody_is_taken_for_somebody_else_without_leave() {
        let state = world();
        let jane = User::authenticated("jane", []);
        let admin = User::authenticated("admin", [MASTERS.to_owned()]);
        for (caller, name, group, scope, want) in [
            (&jane, "joe", "", "", Ok("system:authenticated")),
            (&jane, "joe", "ops", "read", Ok("ops system:authenticated")),
            (&jane, "joe", "ops", "write", Err(403)),
            (&jane, "joe", MASTERS, "", Err(403)),
            (&jane, "ann", "", "", Err(403)),
            (&jane, "", "ops", "", Err(400)),
            (
                &jane,
                "system:serviceaccount:a:web",
                "",
                "",
                Ok("system:serviceaccounts system:serviceaccounts:a system:authenticated"),
            ),
            (&jane, "system:serviceaccount:b:web", "", "", Err(403)),
            (&jane, "system:serviceaccount:a:b:c", "", "", Err(403)),
            (&admin, "system:anonymous", "", "", Ok("system:unauthenticated")),
            (&admin, "ann", AUTHENTICATED, "", Ok("system:authenticated")),
        ] {
            let extra = (!scope.is_empty()).then(|| ("scopes".to_owned(), vec![scope.to_owned()]));
            let groups = (!group.is_empty()).then(|| group.to_owned());
            let wanted = User {
                name: name.to_owned(),
                uid: String::new(),
                groups: groups.into_iter().collect(),
                extra: BTreeMap::from_iter(extra),
            };
            let found = impersonate(caller, wanted, &state).map(|user| user.groups.join(" "));
            assert_eq!(found.map_err(|error| error.code), want.map(str::to_owned), "{name} {group} {scope}");
        }
    }
}
