//! API aggregation: the group versions that APIServices delegate to other servers, and their entries in discovery.

use crate::access::user::User;
use crate::view::View;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dhow_api::kinds::{DEFINITIONS, Kinds};
use dhow_api::{Tree, discovery, meta};
use dhow_types::ColdSort;
use serde_json::{Map, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The resource of APIServices.
pub const API_SERVICES: &str = "apiservices.apiregistration.k8s.io";

/// What decides which groups are served by whom: APIServices, and the definitions of custom kinds.
pub const SOURCES: [&str; 2] = [API_SERVICES, DEFINITIONS];

/// By which label APIServices say that the server keeps them itself.
const AUTOMANAGED: &str = "kube-aggregator.kubernetes.io/automanaged";

/// A version of a group that another server serves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remote {
    /// `v1alpha1.wardle.example.com`
    pub name: String,
    /// The API group.
    pub group: String,
    /// Its version.
    pub version: String,
    /// The namespace, the name and the port of the Service that leads to the server.
    pub service: (String, String, u16),
    /// Whom the server's certificate has to be from, PEM.
    pub ca_pem: Vec<u8>,
    /// Whether its certificate does not matter.
    pub is_insecure: bool,
    /// Whether it was well when it was looked at last.
    pub is_available: bool,
    /// The order of groups and versions: those with more come first.
    priority: (i64, i64),
}

/// All of them, in discovery's order.
#[derive(Debug, Default)]
pub struct Remotes(Vec<Remote>);

impl Remotes {
    /// Reads all APIServices.
    pub fn read(view: &dyn View) -> Remotes {
        let mut all: Vec<Remote> =
            view.list(API_SERVICES).iter().filter_map(|object| Remote::read(&object.tree())).collect();
        all.cold_sort_by_key(|remote| (Reverse(remote.priority.0), remote.group.clone(), Reverse(remote.priority.1)));
        Remotes(all)
    }

    /// All of them.
    pub fn all(&self) -> &[Remote] {
        &self.0
    }

    /// Whether the same servers serve the same versions as in another reading, well or not.
    pub fn has_servers_of(&self, other: &Remotes) -> bool {
        let is_same = |(one, other): (&Remote, &Remote)| one.name == other.name && one.is_same_server(other);
        self.0.len() == other.0.len() && self.0.iter().zip(&other.0).all(is_same)
    }

    /// Who serves a version of a group, if it is another server.
    pub fn find(&self, group: &str, version: &str) -> Option<&Remote> {
        self.0.iter().find(|remote| (remote.group.as_str(), remote.version.as_str()) == (group, version))
    }
}

impl Remote {
    /// Reads an APIService; nothing if this server serves the version itself.
    pub fn read(tree: &Tree) -> Option<Remote> {
        let service = meta::at(tree, "spec.service")?;
        let number = |path| meta::int(tree, path).unwrap_or(0);
        let is_well = |it: &Tree| meta::text(it, "type") == "Available" && meta::text(it, "status") == "True";
        Some(Remote {
            name: meta::name(tree).to_owned(),
            group: meta::text(tree, "spec.group").to_owned(),
            version: meta::text(tree, "spec.version").to_owned(),
            service: (
                meta::text(service, "namespace").to_owned(),
                meta::text(service, "name").to_owned(),
                meta::int(service, "port").and_then(|port| u16::try_from(port).ok()).unwrap_or(443),
            ),
            ca_pem: STANDARD.decode(meta::text(tree, "spec.caBundle")).unwrap_or_default(),
            is_insecure: meta::truth(tree, "spec.insecureSkipTLSVerify"),
            is_available: meta::list(tree, "status.conditions").iter().any(is_well),
            priority: (number("spec.groupPriorityMinimum"), number("spec.versionPriority")),
        })
    }

    /// Whether both lead to the same server, by the same certificates.
    pub fn is_same_server(&self, other: &Remote) -> bool {
        (&self.service, &self.ca_pem, self.is_insecure) == (&other.service, &other.ca_pem, other.is_insecure)
    }

    /// Where its documents lie.
    pub fn path(&self) -> String {
        format!("/apis/{}/{}", self.group, self.version)
    }
}

/// Who asks, in the headers by which an aggregated server is told.
pub fn user_headers(user: &User) -> Vec<(String, String)> {
    let mut headers = vec![("x-remote-user".to_owned(), user.name.clone())];
    if !user.uid.is_empty() {
        headers.push(("x-remote-uid".to_owned(), user.uid.clone()));
    }
    headers.extend(user.groups.iter().map(|group| ("x-remote-group".to_owned(), group.clone())));
    for (key, values) in &user.extra {
        let name = format!("x-remote-extra-{}", escape(key));
        headers.extend(values.iter().map(|value| (name.clone(), value.clone())));
    }
    headers
}

/// Percent-encodes what the name of a header may not hold.
fn escape(key: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$&'*+-.^_`|~".contains(&byte);
    key.bytes().map(|byte| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") }).collect()
}

/// The priorities of the groups that every cluster has: upstream's figures. Those of custom kinds come after them.
const PRIORITIES: [(&str, i64); 22] = [
    ("", 18_000),
    ("apps", 17_800),
    ("events.k8s.io", 17_750),
    ("authentication.k8s.io", 17_700),
    ("authorization.k8s.io", 17_600),
    ("autoscaling", 17_500),
    ("batch", 17_400),
    ("certificates.k8s.io", 17_300),
    ("networking.k8s.io", 17_200),
    ("policy", 17_100),
    ("rbac.authorization.k8s.io", 17_000),
    ("storage.k8s.io", 16_800),
    ("apiextensions.k8s.io", 16_700),
    ("admissionregistration.k8s.io", 16_700),
    ("scheduling.k8s.io", 16_600),
    ("coordination.k8s.io", 16_500),
    ("node.k8s.io", 16_300),
    ("discovery.k8s.io", 16_200),
    ("resource.k8s.io", 16_200),
    ("flowcontrol.apiserver.k8s.io", 16_100),
    ("apiregistration.k8s.io", 16_000),
    ("metrics.k8s.io", 100),
];

/// The APIServices of what this server serves itself.
pub fn local_services(kinds: &Kinds) -> Vec<Tree> {
    let groups = discovery::api_group_list(kinds);
    let mut services = vec![local_service("", "v1", 1)];
    for group in meta::list(&groups, "groups") {
        let versions = meta::list(group, "versions");
        for (version, priority) in versions.iter().rev().zip((15..).step_by(15)) {
            services.push(local_service(meta::text(group, "name"), meta::text(version, "version"), priority));
        }
    }
    services
}

fn local_service(group: &str, version: &str, version_priority: i64) -> Tree {
    let known = PRIORITIES.iter().find(|(known, _)| *known == group);
    let managed = if known.is_some() { "onstart" } else { "true" };
    json!({
        "apiVersion": "apiregistration.k8s.io/v1",
        "kind": "APIService",
        "metadata": {"name": format!("{version}.{group}"), "labels": {AUTOMANAGED: managed}},
        "spec": {
            "group": group,
            "version": version,
            "groupPriorityMinimum": known.map_or(1000, |(_, priority)| *priority),
            "versionPriority": if known.is_some() { version_priority } else { 100 },
        },
    })
}

/// Whether an APIService stands for something that this server served once and does not any more.
pub fn is_stale(service: &Tree, wanted: &[Tree]) -> bool {
    let is_wanted = || wanted.iter().any(|wanted| meta::name(wanted) == meta::name(service));
    meta::label(service, AUTOMANAGED).is_some() && meta::at(service, "spec.service").is_none() && !is_wanted()
}

/// How an aggregated server was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    /// Whether it can serve.
    pub is_available: bool,
    /// One word.
    pub reason: &'static str,
    /// A sentence.
    pub message: String,
}

impl Health {
    /// Something that keeps it from serving.
    pub fn fault(reason: &'static str, message: String) -> Health {
        Health { is_available: false, reason, message }
    }
}

/// Looks for what has to be there before a server can be asked: its Service, the port, and somebody behind it.
pub fn find_fault(view: &dyn View, remote: &Remote) -> Option<Health> {
    let (namespace, name, port) = &remote.service;
    let fault = |reason, what: String| Some(Health::fault(reason, what));
    let of = format!("service/{name} in \"{namespace}\"");
    let Some(service) = view.get(&dhow_state::Key::new("services", namespace.as_str(), name.as_str())) else {
        return fault("ServiceNotFound", format!("{of} is not present"));
    };
    let service = service.tree();
    if !matches!(meta::text(&service, "spec.type"), "" | "ClusterIP") {
        return None;
    }
    let mut ports = meta::list(&service, "spec.ports").iter();
    let Some(port) = ports.find(|known| meta::int(known, "port") == Some(i64::from(*port))) else {
        return fault("ServicePortError", format!("{of} is not listening on port {port}"));
    };
    let port = meta::text(port, "name");
    let mut slices = view.list_in("endpointslices.discovery.k8s.io", namespace);
    slices.retain(|slice| slice.index.label("kubernetes.io/service-name") == Some(name));
    if slices.is_empty() {
        return fault("EndpointsNotFound", format!("cannot find endpointslices for {of}"));
    }
    let is_ready = |slice: &Tree| {
        let mut endpoints = meta::list(slice, "endpoints").iter();
        let mut ports = meta::list(slice, "ports").iter();
        endpoints.any(|endpoint| meta::at(endpoint, "conditions.ready") != Some(&Tree::Bool(false)))
            && ports.any(|known| meta::text(known, "name") == port)
    };
    if slices.iter().any(|slice| is_ready(&slice.tree())) {
        return None;
    }
    fault("MissingEndpoints", format!("endpointslices for {of} have no addresses with port name \"{port}\""))
}

/// The status of an APIService whose server was found so; nothing if it says that already.
pub fn status(service: &Tree, health: &Health, now: &str) -> Option<Tree> {
    let Health { is_available, reason, message } = health;
    let status = if *is_available { "True" } else { "False" };
    let old = meta::list(service, "status.conditions").iter().find(|it| meta::text(it, "type") == "Available");
    let since = old.filter(|old| meta::text(old, "status") == status);
    let since = since.map_or(now, |old| meta::text(old, "lastTransitionTime"));
    let new = json!({
        "type": "Available", "status": status, "lastTransitionTime": since, "reason": reason, "message": message,
    });
    (old != Some(&new)).then(|| json!({"conditions": [new]}))
}

/// What an aggregated server has said of itself.
#[derive(Clone, Debug, Default)]
pub struct RemoteDiscovery {
    /// The resources of each APIService by its name, as aggregated discovery has them, and whether that is fresh.
    pub resources: BTreeMap<String, (Tree, bool)>,
}

/// Adds the groups of other servers to an `APIGroupList`.
pub fn add_to_groups(list: &mut Tree, remotes: &Remotes) {
    let Some(Tree::Array(groups)) = list.get_mut("groups") else { return };
    for remote in &remotes.0 {
        match groups.iter_mut().find(|group| meta::text(group, "name") == remote.group) {
            Some(group) => add_version(group, remote),
            None => groups.push(new_group(remote)),
        }
    }
}

/// The `APIGroup` of a group that other servers serve, also.
pub fn group(local: Option<Tree>, name: &str, remotes: &Remotes) -> Option<Tree> {
    let mut found = local;
    for remote in remotes.0.iter().filter(|remote| remote.group == name) {
        match &mut found {
            Some(group) => add_version(group, remote),
            None => {
                let mut group = json!({"kind": "APIGroup", "apiVersion": "v1"});
                meta::map_of(&mut group).extend(meta::map_of(&mut new_group(remote)).clone());
                found = Some(group);
            }
        }
    }
    found
}

fn version_of(remote: &Remote) -> Tree {
    json!({"groupVersion": format!("{}/{}", remote.group, remote.version), "version": remote.version})
}

fn new_group(remote: &Remote) -> Tree {
    let version = version_of(remote);
    json!({"name": remote.group, "versions": [version], "preferredVersion": version})
}

fn add_version(group: &mut Tree, remote: &Remote) {
    if let Some(Tree::Array(versions)) = group.get_mut("versions")
        && !versions.iter().any(|version| version["version"] == remote.version.as_str())
    {
        versions.push(version_of(remote));
    }
}

/// Adds the groups of other servers to an `APIGroupDiscoveryList`. Of one that cannot be asked the last known resources are
/// shown, as stale.
pub fn add_to_aggregated(document: &mut Tree, remotes: &Remotes, learned: &RemoteDiscovery) {
    let Some(Tree::Array(items)) = document.get_mut("items") else { return };
    for remote in &remotes.0 {
        let (resources, is_fresh) = learned.resources.get(&remote.name).cloned().unwrap_or((json!([]), false));
        let freshness = if is_fresh && remote.is_available { "Current" } else { "Stale" };
        let version = json!({"version": remote.version, "resources": resources, "freshness": freshness});
        let group = items.iter_mut().find(|group| meta::text(group, "metadata.name") == remote.group);
        match group.and_then(|group| group.get_mut("versions")).and_then(Tree::as_array_mut) {
            Some(versions) => {
                versions.retain(|known| known["version"] != remote.version.as_str());
                versions.push(version);
            }
            None => items.push(json!({
                "metadata": {"name": remote.group, "creationTimestamp": null}, "versions": [version],
            })),
        }
    }
}

/// The resources of an `APIResourceList` as aggregated discovery has them.
pub fn aggregated_resources(list: &Tree, remote: &Remote) -> Tree {
    let text = |entry: &Tree, field: &str, or: &str| match meta::text(entry, field) {
        "" => or.to_owned(),
        text => text.to_owned(),
    };
    let kind = |entry: &Tree| {
        json!({
            "group": text(entry, "group", &remote.group),
            "version": text(entry, "version", &remote.version),
            "kind": meta::text(entry, "kind"),
        })
    };
    let entries = meta::list(list, "resources");
    let below = |plural: &str| -> Vec<Tree> {
        let below = entries.iter().filter_map(|entry| {
            let name = meta::text(entry, "name").strip_prefix(plural)?.strip_prefix('/')?;
            Some(json!({"subresource": name, "responseKind": kind(entry), "verbs": entry["verbs"]}))
        });
        below.collect()
    };
    let resources = entries.iter().filter(|entry| !meta::text(entry, "name").contains('/')).map(|entry| {
        let plural = meta::text(entry, "name");
        let scope = if meta::truth(entry, "namespaced") { "Namespaced" } else { "Cluster" };
        let mut resource = Map::from_iter([
            ("resource".to_owned(), plural.into()),
            ("responseKind".to_owned(), kind(entry)),
            ("scope".to_owned(), scope.into()),
            ("singularResource".to_owned(), meta::text(entry, "singularName").into()),
            ("verbs".to_owned(), entry["verbs"].clone()),
        ]);
        for field in ["shortNames", "categories"] {
            if let Some(value) = entry.get(field) {
                resource.insert(field.to_owned(), value.clone());
            }
        }
        let below = below(plural);
        if !below.is_empty() {
            resource.insert("subresources".to_owned(), below.into());
        }
        Tree::Object(resource)
    });
    resources.collect::<Vec<_>>().into()
}

#[cfg(test)]
mod tests;
