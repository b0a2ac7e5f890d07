//! Describes who has access to a restored cluster. A restore undoes every revocation since its backup.

use crate::access::auth::token_secret_name;
use dhow_gate::devices::APPROVALS;
use dhow_gate::keys::{NODE_KEYS, REVOKED_KEYS, USER_PREFIX, keys_in};
use dhow_state::Object;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns the lines that a restore prints about the access to a cluster with these objects.
pub(super) fn describe(objects: &[Arc<Object>]) -> Vec<String> {
    let [mut nodes, mut removed, mut tokens, mut revoked, mut approved]: [BTreeSet<String>; 5] = Default::default();
    let token_prefix = token_secret_name("");
    for object in objects {
        let name = &*object.key.name;
        match (&*object.key.resource, &*object.key.namespace) {
            (NODE_KEYS, _) if keys_in(object).is_empty() => removed.extend([name.to_owned()]),
            (NODE_KEYS | "nodes", _) => nodes.extend([name.to_owned()]),
            (APPROVALS, _) => approved.extend([name.to_owned()]),
            ("secrets", "kube-system") => tokens.extend(name.strip_prefix(&token_prefix).map(str::to_owned)),
            (REVOKED_KEYS, _) => revoked.extend(object.part("spec")["user"].as_str().map(|user| {
                if name.starts_with(USER_PREFIX) {
                    format!("{user} (by name)")
                } else {
                    format!("{user} (key {name:.12})")
                }
            })),
            _ => {}
        }
    }
    let list = |names: &BTreeSet<String>| match names.len() {
        0 => "none".to_owned(),
        _ => names.iter().map(String::as_str).collect::<Vec<_>>().join(", "),
    };
    vec![
        format!(
            "admitted nodes: {}; and every node that joined after the backup without an approval",
            list(&(&nodes - &removed))
        ),
        format!("join tokens: {}", list(&tokens)),
        format!("devices approved in advance: {}", list(&approved)),
        format!("still revoked: nodes: {}; certificates: {}", list(&removed), list(&revoked)),
        "warning: all other revocations are undone: repeat each `dhow node remove`, `dhow token remove`, `dhow \
         certificate revoke` and `dhow node approve --withdraw` since the backup"
            .to_owned(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_gate::keys;
    use dhow_state::{Expect, HistoryMax, Key, Op, State, Txn};
    use serde_json::json;

    #[test]
    fn a_restore_names_who_is_admitted_and_who_stays_revoked() {
        let key = serde_json::from_value(json!("ab".repeat(32))).unwrap();
        let object = |resource: &str, namespace: &str, name: &str| {
            let value = json!({"metadata": {"name": name}}).to_string().into();
            Op::Put { key: Key::new(resource, namespace, name), value, expect: Expect::Any, expires: None }
        };
        let mut state = State::new(HistoryMax::default());
        let ops = vec![
            keys::assign("deleted", &key, &state),
            object("nodes", "", "unrecorded"),
            keys::revoke_node("stuck", &state),
            object("nodes", "", "stuck"),
            object("secrets", "kube-system", "bootstrap-token-abcdef"),
            object("secrets", "default", "bootstrap-token-nobody"),
            object(APPROVALS, "", "sn1"),
            keys::revoke_user("jane", Default::default()),
            keys::revoke_key(&key, "joe"),
        ];
        state.apply(1, &Txn { ops }).unwrap();
        assert_eq!(
            describe(&state.iter().cloned().collect::<Vec<_>>())[..4],
            [
                "admitted nodes: deleted, unrecorded; and every node that joined after the backup without an approval",
                "join tokens: abcdef",
                "devices approved in advance: sn1",
                "still revoked: nodes: stuck; certificates: jane (by name), joe (key abababababab)",
            ]
        );
    }
}
