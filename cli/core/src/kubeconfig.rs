//! Merges a cluster's kubeconfig into a file that may hold other clusters.
//!
//! Only the cluster's own entries change, and the form of Dhow's extension in those of other clusters. Everything else
//! keeps its content and order, but not its comments.

use crate::compat::kubeconfig::{remove_common_user, wrap_server_lists};
use crate::yaml;
use dhow_yaml::YamlError;
use serde_json::{Map, Value as Tree, json};

/// The extension by which an own entry is known: it lists all addresses of the cluster's API.
pub(crate) const SERVERS_EXTENSION: &str = "dhow.dev/servers";

/// The name of the administrator in the cluster's own kubeconfig. kubeadm gives it to its administrators, too.
pub(crate) const USER_COMMON: &str = "kubernetes-admin";

/// The administrator's name in a merged file.
const USER: &str = "dhow-admin";

/// The lists of a kubeconfig, whose entries are known by name.
const LISTS: [&str; 3] = ["clusters", "users", "contexts"];

const NO_LISTS: &str = "`clusters`, `users` and `contexts` must be lists of maps";

/// Whether the merged file's `current-context` becomes the cluster's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Current {
    /// Yes.
    Switch,
    /// Only if the file has none.
    Keep,
}

/// Why a file was not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MergeError {
    /// It is not YAML.
    #[error("invalid YAML: {0}")]
    Yaml(#[from] YamlError),
    /// It is YAML, but no kubeconfig.
    #[error("invalid kubeconfig: {0}")]
    Form(&'static str),
}

/// Checks that a file can be merged into.
pub fn check(existing: &str) -> Result<(), MergeError> {
    parse(existing).map(drop)
}

/// The text of `existing` with the entries of the kubeconfig `own`.
pub fn merge(existing: &str, own: &str, current: Current) -> Result<String, MergeError> {
    let before = parse(existing)?;
    let own = beside_others(renamed(parse(own)?), &before);
    let mut file = before.clone();
    file.entry("apiVersion").or_insert_with(|| json!("v1"));
    file.entry("kind").or_insert_with(|| json!("Config"));
    remove_former_members(&mut file, &own);
    for list in LISTS {
        let slot = file.entry(list).or_insert(Tree::Null);
        if slot.is_null() {
            *slot = json!([]);
        }
        let known = slot.as_array_mut().ok_or(MergeError::Form(NO_LISTS))?;
        entries(&own, list).for_each(|entry| put(known, entry));
    }
    remove_common_user(&mut file, &before, &own);
    wrap_server_lists(&mut file);
    let has_context = file.get("current-context").and_then(Tree::as_str).is_some_and(|name| !name.is_empty());
    if current == Current::Switch || !has_context {
        file.insert("current-context".to_owned(), own.get("current-context").cloned().unwrap_or_default());
    }
    // A file that says the same already keeps its comments.
    Ok(if file == before { existing.to_owned() } else { yaml::write_in_order(&Tree::Object(file)) })
}

/// Adds an entry, or replaces the one of its name.
fn put(known: &mut Vec<Tree>, entry: &Tree) {
    let Some(former) = known.iter_mut().find(|former| former["name"] == entry["name"]) else {
        known.push(entry.clone());
        return;
    };
    match (former.get_mut("context").and_then(Tree::as_object_mut), entry["context"].as_object()) {
        // A namespace that the user has set for the context stays.
        (Some(former), Some(new)) => former.extend(new.clone()),
        _ => *former = entry.clone(),
    }
}

fn parse(text: &str) -> Result<Map<String, Tree>, MergeError> {
    let mut documents = yaml::read(text)?;
    let file = match (documents.pop(), documents.is_empty()) {
        (None | Some(Tree::Null), true) => Map::new(),
        (Some(Tree::Object(file)), true) => file,
        (_, true) => return Err(MergeError::Form("expected a map")),
        (_, false) => return Err(MergeError::Form("expected a single document")),
    };
    for list in LISTS {
        let entries = file.get(list).unwrap_or(&Tree::Null);
        if !entries.is_null() && !entries.as_array().is_some_and(|list| list.iter().all(Tree::is_object)) {
            return Err(MergeError::Form(NO_LISTS));
        }
    }
    Ok(file)
}

/// Gives the administrator a name that other clusters do not use.
fn renamed(mut own: Map<String, Tree>) -> Map<String, Tree> {
    for (list, path) in [("users", "/name"), ("contexts", "/context/user")] {
        let found = own.get_mut(list).and_then(Tree::as_array_mut).into_iter().flatten();
        found.filter_map(|entry| entry.pointer_mut(path)).filter(|name| **name == USER_COMMON).for_each(|name| {
            *name = json!(USER);
        });
    }
    own
}

/// Gives the cluster another name if the file has another one of its name: one with another authority at another address. A
/// cluster that was made anew takes the place of the former at its address.
fn beside_others(mut own: Map<String, Tree>, file: &Map<String, Tree>) -> Map<String, Tree> {
    let Some(cluster) = entries(&own, "clusters").next().cloned() else { return own };
    let said = |of: &Tree, key: &str| of["cluster"][key].clone();
    let same = |known: &Tree, key: &str| said(known, key) == said(&cluster, key);
    let called = |name: &str| entries(file, "clusters").find(|known| known["name"] == name);
    let name = cluster["name"].as_str().unwrap_or_default();
    let names: Vec<String> = std::iter::once(name.to_owned())
        .chain((2..entries(file, "clusters").count() + 3).map(|number| format!("{name}-{number}")))
        .collect();
    let is_own = |name: &&String| called(name).is_some_and(|known| same(known, "certificate-authority-data"));
    let is_free = |name: &&String| called(name).is_none_or(|known| same(known, "server"));
    let Some(new) = names.iter().find(is_own).or_else(|| names.iter().find(is_free)).filter(|new| *new != name) else {
        return own;
    };
    let rename = |text: &mut Tree| {
        let rest = text.as_str().and_then(|text| text.strip_prefix(name)).map(str::to_owned);
        if let Some(rest) = rest.filter(|rest| rest.is_empty() || rest.starts_with('-')) {
            *text = json!(format!("{new}{rest}"));
        }
    };
    for list in LISTS {
        for entry in own.get_mut(list).and_then(Tree::as_array_mut).into_iter().flatten() {
            for path in ["/name", "/context/cluster", "/context/user"] {
                entry.pointer_mut(path).into_iter().for_each(rename);
            }
        }
    }
    own.get_mut("current-context").into_iter().for_each(rename);
    own
}

pub(crate) fn entries<'a>(file: &'a Map<String, Tree>, list: &str) -> impl Iterator<Item = &'a Tree> + Clone {
    file.get(list).and_then(Tree::as_array).into_iter().flatten()
}

pub(crate) fn retain(file: &mut Map<String, Tree>, list: &str, keep: impl Fn(&Tree) -> bool) {
    if let Some(entries) = file.get_mut(list).and_then(Tree::as_array_mut) {
        entries.retain(keep);
    }
}

/// Removes the entries of control nodes that the cluster had and has no more.
fn remove_former_members(file: &mut Map<String, Tree>, own: &Map<String, Tree>) {
    let authority = |cluster: &Tree| cluster["cluster"]["certificate-authority-data"].clone();
    let is_own = |cluster: &&Tree| {
        let mut extensions = cluster["cluster"]["extensions"].as_array().into_iter().flatten();
        entries(own, "clusters").any(|known| authority(known) == authority(cluster))
            && extensions.any(|extension| extension["name"] == SERVERS_EXTENSION)
            && !entries(own, "clusters").any(|known| known["name"] == cluster["name"])
    };
    let gone: Vec<Tree> = entries(file, "clusters").filter(is_own).map(|cluster| cluster["name"].clone()).collect();
    retain(file, "clusters", |cluster| !gone.contains(&cluster["name"]));
    retain(file, "contexts", |context| !gone.contains(&context["context"]["cluster"]));
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: &str = "
apiVersion: v1
kind: Config
clusters:
- {name: dhow, cluster: {server: 'https://a:1', certificate-authority-data: CA, extensions: [{name: dhow.dev/servers, extension: {servers: []}}]}}
- {name: dhow-b, cluster: {server: 'https://b:1', certificate-authority-data: CA, extensions: [{name: dhow.dev/servers, extension: {servers: []}}]}}
users: [{name: kubernetes-admin, user: {client-key-data: K}}]
contexts: [{name: dhow, context: {cluster: dhow, user: kubernetes-admin}}, {name: dhow-b, context: {cluster: dhow-b, user: kubernetes-admin}}]
current-context: dhow
";

    /// A file of somebody who has a cluster of kubeadm's.
    const PROD: &str = "# mine
kind: Config
preferences: {colors: true}
users:
- name: kubernetes-admin
  user:
    token: 'yes'
    exec: {command: get-token, args: [--old, '0123']}
clusters:
- cluster: {server: https://prod, proxy-url: http://p}
  name: prod
contexts:
- context: {user: kubernetes-admin, cluster: prod, namespace: shop}
  name: prod
current-context: prod
x-own: {b: 1, a: 2}
";

    fn tree(text: &str) -> Tree {
        yaml::read(text).unwrap().remove(0)
    }

    #[test]
    fn what_belongs_to_others_stays_as_it_was() {
        let before = tree(PROD);
        let text = merge(PROD, OWN, Current::Switch).unwrap();
        let after = tree(&text);
        assert_eq!(after["current-context"], "dhow");
        for list in LISTS {
            assert_eq!(after[list][0], before[list][0], "{text}");
        }
        for field in ["preferences", "x-own", "kind"] {
            assert_eq!(after[field].to_string(), before[field].to_string(), "{text}");
        }
        let keys: Vec<_> = after.as_object().unwrap().keys().take(4).collect();
        assert_eq!(keys, ["kind", "preferences", "users", "clusters"]);
        assert_eq!(after["users"][1]["name"], "dhow-admin");
        assert_eq!(after["contexts"][2]["context"], json!({"cluster": "dhow-b", "user": "dhow-admin"}));
    }

    #[test]
    fn a_later_change_leaves_the_users_choices_alone() {
        let first = merge(PROD, OWN, Current::Switch).unwrap();
        assert_eq!(merge(&first, OWN, Current::Keep).unwrap(), first);
        let commented = format!("# mine\n{first}");
        assert_eq!(merge(&commented, OWN, Current::Keep).unwrap(), commented);
        let chosen = first.replace("current-context: dhow", "current-context: prod").replace(
            "    cluster: dhow\n    user: dhow-admin\n",
            "    cluster: dhow\n    user: dhow-admin\n    namespace: mine\n",
        );
        // The other control node has gone, and the certificate is new.
        let (kept, _) = OWN.split_once("- {name: dhow-b").unwrap();
        let newer = format!(
            "{kept}users: [{{name: kubernetes-admin, user: {{client-key-data: K2}}}}]\ncontexts: [{{name: dhow, context: {{cluster: dhow, user: kubernetes-admin}}}}]\ncurrent-context: dhow\n"
        );
        let after = tree(&merge(&chosen, &newer, Current::Keep).unwrap());
        assert_eq!(after["current-context"], "prod");
        assert_eq!(after["users"][1]["user"]["client-key-data"], "K2");
        let names =
            |list: &str| after[list].as_array().unwrap().iter().map(|it| it["name"].clone()).collect::<Vec<_>>();
        assert_eq!(
            (names("clusters"), names("contexts")),
            (vec!["prod".into(), "dhow".into()], vec!["prod".into(), "dhow".into()])
        );
        assert_eq!(after["contexts"][1]["context"]["namespace"], "mine");
    }

    #[test]
    fn a_file_of_an_earlier_version_and_an_empty_one_become_the_same() {
        let fresh = merge("", OWN, Current::Keep).unwrap();
        assert_eq!(tree(&fresh)["current-context"], "dhow");
        assert_eq!(tree(&merge(OWN, OWN, Current::Keep).unwrap()), tree(&fresh));
        assert_eq!(
            merge("clusters: null\n", OWN, Current::Keep).map(|text| tree(&text)["users"].clone()),
            Ok(tree(&fresh)["users"].clone())
        );
    }

    #[test]
    fn two_clusters_of_one_name_stand_side_by_side() {
        let first = merge("", OWN, Current::Switch).unwrap();
        let other =
            OWN.replace("data: CA", "data: CA2").replace("https://", "https://x").replace("data: K", "data: K2");
        let both = merge(&first, &other, Current::Switch).unwrap();
        let after = tree(&both);
        let names = |list: &str| {
            after[list].as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(names("clusters"), ["dhow", "dhow-b", "dhow-2", "dhow-2-b"]);
        assert_eq!(names("users"), ["dhow-admin", "dhow-2-admin"]);
        assert_eq!(after["current-context"], "dhow-2");
        assert_eq!(after["contexts"][2]["context"], json!({"cluster": "dhow-2", "user": "dhow-2-admin"}));
        assert_eq!(after["clusters"][0], tree(&first)["clusters"][0]);
        // Either is written again now and then.
        assert_eq!(merge(&both, &other, Current::Keep).unwrap(), both);
        assert_eq!(merge(&both, OWN, Current::Keep).unwrap(), both);
        // One that was made anew at its address.
        let anew = merge(&first, &OWN.replace("data: CA", "data: CA3"), Current::Keep).unwrap();
        assert_eq!(tree(&anew)["clusters"].as_array().unwrap().len(), 2);
    }

    #[test]
    fn the_server_lists_of_earlier_releases_become_objects() {
        let other = "{name: x, extension: [a]}";
        let old = format!(
            "clusters: [{{name: old, cluster: {{extensions: [{other}, {{name: {SERVERS_EXTENSION}, extension: [b]}}]}}}}]"
        );
        let after = tree(&merge(&old, OWN, Current::Keep).unwrap());
        assert_eq!(
            after["clusters"][0]["cluster"]["extensions"],
            json!([tree(other), {"name": SERVERS_EXTENSION, "extension": {"servers": ["b"]}}])
        );
    }

    #[test]
    fn what_is_no_kubeconfig_is_refused() {
        for (text, why) in [
            ("{", "invalid YAML: line 1"),
            ("a: b: c", "invalid YAML: line 1"),
            ("just words", "invalid kubeconfig: expected a map"),
            ("a: 1\n---\nb: 1", "invalid kubeconfig: expected a single document"),
            ("clusters: {a: b}", "invalid kubeconfig: `clusters`"),
            ("users: [a]", "invalid kubeconfig: `clusters`"),
        ] {
            let err = merge(text, OWN, Current::Switch).unwrap_err().to_string();
            assert!(err.starts_with(why), "{text}: {err}");
            assert!(check(text).is_err());
        }
    }
}
