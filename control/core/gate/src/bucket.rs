//! Validates and plans a node's writes to shared buckets (`dhow_api::bucket`), within their size limits.

mod batch;

use crate::access::user::User;
use crate::media::PatchType;
use crate::options::DeleteOptions;
use crate::view::{Name, View};
use crate::write::{Context, Part, Patch, Plan, Reply, create, delete, patch};
use batch::Batch;
use dhow_api::bucket::{CHANGES_MAX, KEYS_MAX, NAME_PREFIX};
use dhow_api::decode::{self, Validation};
use dhow_api::kinds::{CONFIG_MAP, Kind};
use dhow_api::status::{ApiError, Details, success};
use dhow_api::{Tree, meta};
use dhow_state::{Key, Op, Txn};
use dhow_types::Rng;
use serde_json::Map;

/// What the buckets of a namespace may hold together, as JSON: every control node has all of it in memory, and guests write
/// it. Beyond that they can only delete.
const BYTES_MAX: usize = 64 << 20;

/// Refuses what a node would write to another ConfigMap than a bucket's, or to buckets that are full.
pub fn check(user: &User, kind: &Kind, object: Name<'_>, view: &dyn View) -> Result<(), ApiError> {
    if user.node().is_none() || !kind.group().is_empty() || kind.plural() != "configmaps" {
        return Ok(());
    }
    check_name(object.name)?;
    check_room(object.namespace, &[object.name], view)
}

fn check_name(name: &str) -> Result<(), ApiError> {
    let is_key = name.starts_with(NAME_PREFIX);
    if is_key { Ok(()) } else { Err(refused(name, "a node may only write the ConfigMaps of buckets")) }
}

fn check_room(namespace: &str, names: &[&str], view: &dyn View) -> Result<(), ApiError> {
    let Some(first) = names.first() else { return Ok(()) };
    let all = view.list_in("configmaps", namespace);
    // By their names, for a node can leave out their labels.
    let keys: Vec<_> = all.iter().filter(|one| one.key.name.starts_with(NAME_PREFIX)).collect();
    let is_there = |name: &str| view.get(&Key::new("configmaps", namespace, name)).is_some();
    let new = names.iter().filter(|name| !is_there(name)).count();
    if new > 0 && keys.len() + new > KEYS_MAX {
        return Err(refused(
            first,
            &format!("the buckets of a namespace may have at most {KEYS_MAX} keys: delete some"),
        ));
    }
    let held: usize = keys.iter().map(|one| one.json().len()).sum();
    if held > BYTES_MAX {
        let why = format!(
            "the buckets of the namespace hold more than {BYTES_MAX} bytes: delete keys, or keep large values on a volume"
        );
        return Err(refused(first, &why));
    }
    Ok(())
}

fn refused(name: &str, why: &str) -> ApiError {
    ApiError::refused(&CONFIG_MAP.resource(), name, why)
}

/// Plans changes of several keys, all of them or none: the ConfigMap of each by its name, or `null` if it is to go.
pub fn change(ctx: &Context<'_>, namespace: &str, changes: &Map<String, Tree>) -> Result<Plan, ApiError> {
    if changes.len() > CHANGES_MAX {
        let count = changes.len();
        let why = format!("cannot change {count} keys in one batch: change at most {CHANGES_MAX} at a time");
        return Err(ApiError::bad_request(why));
    }
    changes.keys().try_for_each(|name| check_name(name))?;
    let set: Vec<&str> = changes.iter().filter(|(_, map)| !map.is_null()).map(|(name, _)| name.as_str()).collect();
    check_room(namespace, &set, ctx.view)?;
    let mut rng = Rng::new(ctx.seed);
    let mut batch = Batch::new(ctx.view);
    // Deletions come first, because they make room under a quota.
    let (removed, stored): (Vec<_>, Vec<_>) = changes.iter().partition(|(_, map)| map.is_null());
    for (name, map) in removed.into_iter().chain(stored) {
        let ctx = Context { seed: rng.next_u64(), view: &batch, ..*ctx };
        let name = Name { namespace, name };
        let txn = if map.is_null() { remove(&ctx, name) } else { put(&ctx, name, map) };
        if let Some(txn) = txn? {
            batch.add(txn);
        }
    }
    let txn = batch.into_txn();
    let reply = Reply::Tree(success(&Details::of(&CONFIG_MAP.resource(), "")));
    Ok(Plan { txn, index: None, reply, code: 200, warnings: Vec::new(), lazy: false })
}

/// Plans to delete a ConfigMap, if it is there.
fn remove(ctx: &Context<'_>, name: Name<'_>) -> Result<Option<Txn>, ApiError> {
    let mut txn = match delete(ctx, &CONFIG_MAP, name, &DeleteOptions::default()) {
        Err(error) if error.code == 404 => None,
        plan => plan?.txn,
    };
    for op in txn.iter_mut().flat_map(|txn| &mut txn.ops) {
        // Watchers see the form that is stored: those of many keys would not fit into one transaction.
        if let Op::Delete { last, .. } = op {
            *last = None;
        }
    }
    Ok(txn)
}

/// Plans to store a ConfigMap in the place of whatever is there.
fn put(ctx: &Context<'_>, name: Name<'_>, map: &Tree) -> Result<Option<Txn>, ApiError> {
    let validation = Validation::Strict;
    decode::check(map, CONFIG_MAP.schema(), validation)?;
    let plan =
        match patch(ctx, &CONFIG_MAP, name, Patch { ty: PatchType::Merge, body: map, validation, of: Part::Main }) {
            Err(error) if error.code == 404 => {
                let mut map = map.clone();
                meta::set_name(&mut map, name.name);
                create(ctx, &CONFIG_MAP, name.namespace, map)
            }
            plan => plan,
        };
    Ok(plan?.txn)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::authorize::authorize;
    use crate::access::user::NODES;
    use crate::request::{Query, RequestInfo};
    use crate::write::{By, ServiceRanges};
    use dhow_api::bucket::{BUCKET, CHANGES_PATH};
    use dhow_api::kinds::SECRET;
    use dhow_api::kinds::pod_annotations::{KEYVALUE, OF_CLUSTER};
    use dhow_state::{Expect, HistoryMax, State};
    use dhow_types::Time;
    use serde_json::json;
    use std::collections::BTreeSet;

    fn put(state: &mut State, resource: &str, namespace: &str, tree: &Tree) {
        let key = Key::new(resource, namespace, meta::name(tree));
        let put = Op::Put { key, value: tree.to_string().into(), expect: Expect::Absent, expires: None };
        state.apply(state.revision().0 + 1, &Txn::one(put)).unwrap();
    }

    fn node(name: &str) -> User {
        User::authenticated(format!("system:node:{name}"), [NODES.to_owned()])
    }

    #[test]
    fn a_node_uses_the_buckets_of_its_own_pods_namespaces_and_no_other_maps() {
        let mut state = State::new(HistoryMax::default());
        for (namespace, node, annotations) in [
            ("a", "n1", json!({KEYVALUE: OF_CLUSTER})),
            ("b", "n1", json!({KEYVALUE: "no"})),
            ("c", "n1", json!({"note": KEYVALUE})),
            ("d", "n2", json!({KEYVALUE: OF_CLUSTER})),
        ] {
            let pod = json!({"metadata": {"name": "p", "annotations": annotations}, "spec": {"nodeName": node}});
            put(&mut state, "pods", namespace, &pod);
        }
        for (method, path, want) in [
            ("GET", "/dhow-keyvalue-1", true),
            ("PATCH", "/dhow-keyvalue-1", true),
            ("DELETE", "/dhow-keyvalue-1", true),
            ("POST", "", true),
            ("GET", "?labelSelector=dhow.dev%2Fbucket%3Dx&limit=9", true),
            ("GET", "?labelSelector=dhow.dev%2Fbucket%3D", true),
            ("GET", "?labelSelector=dhow.dev%2Fbucket!%3Dx", false),
            ("GET", "?labelSelector=dhow.dev%2Fbuckets%3Dx", false),
            ("GET", "?labelSelector=app%3Dx,dhow.dev%2Fbucket%3Dx", false),
            ("GET", "?watch=1&labelSelector=dhow.dev%2Fbucket%3Dx", false),
            ("GET", "", false),
            ("DELETE", "?labelSelector=dhow.dev%2Fbucket%3Dx", false),
            ("PUT", "/dhow-keyvalue-1", false),
            ("GET", "/settings", false),
            ("PATCH", "/settings", false),
            ("DELETE", "/settings", false),
        ] {
            let (path, query) = path.split_once('?').unwrap_or((path, ""));
            let may = |node: &User, namespace: &str, resource: &str| {
                let path = format!("/api/v1/namespaces/{namespace}/{resource}{path}");
                authorize(node, &RequestInfo::parse(method, &path, &Query::parse(query)), &state).is_ok()
            };
            assert_eq!(may(&node("n1"), "a", "configmaps"), want, "{method} {path}?{query}");
            assert!(!may(&node("n1"), "a", "secrets"), "{method} {path}?{query}");
            assert!(!may(&node("n2"), "a", "configmaps"), "{method} {path}?{query}");
            for namespace in ["b", "c", "d", "e"] {
                assert!(!may(&node("n1"), namespace, "configmaps"), "{method} {path}?{query} in {namespace}");
            }
        }
        for (method, node, namespace, want) in [
            ("POST", "n1", "a", true),
            ("GET", "n1", "a", false),
            ("POST", "n2", "a", false),
            ("POST", "n1", "b", false),
            ("POST", "n1", "", false),
        ] {
            let info = RequestInfo::parse(method, &format!("{CHANGES_PATH}{namespace}"), &Query::default());
            let node = User::authenticated(format!("system:node:{node}"), [NODES.to_owned()]);
            assert_eq!(authorize(&node, &info, &state).is_ok(), want, "{method} in {namespace} by {}", node.name);
        }
        let everywhere = Query::parse("labelSelector=dhow.dev%2Fbucket%3Dx");
        assert!(authorize(&node("n1"), &RequestInfo::parse("GET", "/api/v1/configmaps", &everywhere), &state).is_err());
    }

    #[test]
    fn nodes_write_keys_of_buckets_alone_and_not_without_end() {
        let mut state = State::new(HistoryMax::default());
        let value = "x".repeat(1 << 20);
        for number in 0..=BYTES_MAX >> 20 {
            let name = format!("{NAME_PREFIX}{number}");
            let map = json!({"metadata": {"name": name, "labels": {BUCKET: "x"}}, "binaryData": {"value": value}});
            put(&mut state, "configmaps", "full", &map);
        }
        for number in 0..KEYS_MAX {
            put(&mut state, "configmaps", "many", &json!({"metadata": {"name": format!("{NAME_PREFIX}{number}")}}));
        }
        let node = node("n1");
        let admin = User::system("admin");
        for (user, kind, namespace, name, want) in [
            (&node, &CONFIG_MAP, "empty", "dhow-keyvalue-1", None),
            (&node, &CONFIG_MAP, "empty", "settings", Some("only write the ConfigMaps of buckets")),
            (&node, &CONFIG_MAP, "empty", "", Some("only write the ConfigMaps of buckets")),
            (&node, &CONFIG_MAP, "full", "dhow-keyvalue-1", Some("hold more than 67108864 bytes")),
            (&node, &CONFIG_MAP, "many", "dhow-keyvalue-1", None),
            (&node, &CONFIG_MAP, "many", "dhow-keyvalue-x", Some("have at most 10000 keys")),
            (&admin, &CONFIG_MAP, "full", "settings", None),
            (&node, &SECRET, "full", "settings", None),
        ] {
            let refused = check(user, kind, Name { namespace, name }, &state).err().map(|error| error.message);
            let same = match (&refused, want) {
                (Some(refused), Some(want)) => refused.contains(want),
                (refused, want) => refused.is_none() && want.is_none(),
            };
            assert!(same, "{} {namespace}/{name}: {refused:?}", user.name);
        }
    }

    #[test]
    fn keys_change_together_or_not_at_all() {
        let mut state = State::new(HistoryMax::default());
        put(&mut state, "namespaces", "", &json!({"metadata": {"name": "a"}}));
        put(&mut state, "configmaps", "a", &json!({"metadata": {"name": "settings"}}));
        let quota = json!({"metadata": {"name": "q", "namespace": "a"}, "spec": {"hard": {"configmaps": "4"}}});
        put(&mut state, "resourcequotas", "a", &quota);
        let map = |value: &str| json!({"metadata": {"labels": {BUCKET: "x"}}, "binaryData": {"value": value}});
        let many = (0..=CHANGES_MAX).map(|number| (format!("{NAME_PREFIX}{number}"), Tree::Null)).collect();
        for (seed, (changes, refused, left)) in [
            (json!({"dhow-keyvalue-1": map("MQ=="), "dhow-keyvalue-2": map("Mg==")}), "", &["MQ==", "Mg=="][..]),
            (json!({"dhow-keyvalue-2": map("Mw=="), "dhow-keyvalue-3": map("")}), "", &["MQ==", "Mw==", ""]),
            (json!({"dhow-keyvalue-1": null, "dhow-keyvalue-2": map("?")}), "illegal base64", &["MQ==", "Mw==", ""]),
            (json!({"dhow-keyvalue-1": null, "dhow-keyvalue-2": 5}), "cannot unmarshal", &["MQ==", "Mw==", ""]),
            (
                json!({"dhow-keyvalue-1": null, "settings": null}),
                "only write the ConfigMaps of buckets",
                &["MQ==", "Mw==", ""],
            ),
            (Tree::Object(many), "change at most 2000 at a time", &["MQ==", "Mw==", ""]),
            (json!({"dhow-keyvalue-1": null, "dhow-keyvalue-2": null, "dhow-keyvalue-4": null}), "", &[""]),
            (json!({"dhow-keyvalue-4": null}), "", &[""]),
            (
                json!({"dhow-keyvalue-4": map(""), "dhow-keyvalue-5": map(""), "dhow-keyvalue-6": map("")}),
                "exceeded quota: q",
                &[""],
            ),
            (json!({"dhow-keyvalue-4": map(""), "dhow-keyvalue-5": map("")}), "", &["", "", ""]),
            (json!({"dhow-keyvalue-1": map("MQ=="), "dhow-keyvalue-5": null}), "", &["MQ==", "", ""]),
        ]
        .into_iter()
        .enumerate()
        {
            let services = ServiceRanges::parse("10.43.0.0/16").unwrap();
            let now = Time::from_ms(0);
            let seed = seed as u64;
            let context = Context {
                view: &state,
                now,
                seed,
                services,
                dry_run: false,
                by: By::Cluster,
                user: None,
                webhooks: None,
                conversions: &Default::default(),
            };
            match change(&context, "a", changes.as_object().unwrap()) {
                Ok(plan) => {
                    assert_eq!(refused, "", "{changes}");
                    if let Some(txn) = plan.txn {
                        state.apply(state.revision().0 + 1, &txn).unwrap();
                    }
                }
                Err(error) => assert!(!refused.is_empty() && error.message.contains(refused), "{}", error.message),
            }
            let keys: Vec<_> =
                state.list_in("configmaps", "a").into_iter().filter(|map| &*map.key.name != "settings").collect();
            let values: Vec<_> =
                keys.iter().map(|map| meta::text(&map.tree(), "binaryData.value").to_owned()).collect();
            assert_eq!(values, left, "{changes}");
            let uids: BTreeSet<_> = keys.iter().map(|map| &map.index.uid).collect();
            assert_eq!(uids.len(), keys.len(), "each is an object of its own");
        }
    }
}
