//! Watches the Secrets and ConfigMaps with TLS keys, CA certificates and passwords that routes refer to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_api::Tree;
use dhow_client::{Client, resource_path};
use dhow_ingress::{Authorities, Key, Passwords, Routes};
use dhow_routes::{Built, ObjectName, Owner, Source, SourceKind};
use dhow_tasks::{boxed, now};
use dhow_types::{Chain, NodeName, Time, is_within_share};
use serde_json::json;
use sha2::{Digest, Sha256};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

use crate::last_known::{LastKnown, ROUTE_SECRETS, content};

/// Secrets that are watched: each is a stream of the one connection to the API server. The others are looked at every
/// [`LOOK_EVERY`].
const WATCHES_MAX: usize = 256;
const LOOK_EVERY: Duration = Duration::from_secs(60);
/// How often a Secret is asked for again that the node may not read.
const REFUSED_RETRY: Duration = Duration::from_secs(5);
/// News that wait to be taken in; then the watches wait.
const NEWS_MAX: usize = 64;
/// The prefix of ConfigMaps in the saved state.
const ROUTE_CONFIG_MAPS: &str = "route-configmap/";

/// Follows the Secrets that are wanted.
pub(super) struct Secrets {
    client: Client,
    node: NodeName,
    last_known: Arc<LastKnown>,
    known: BTreeMap<Source, Known>,
    watches: JoinSet<()>,
    tell: mpsc::Sender<(Source, Option<Tree>)>,
    news: mpsc::Receiver<(Source, Option<Tree>)>,
}

struct Known {
    task: AbortHandle,
    is_watched: bool,
    uses: Uses,
    /// `None`: nobody knows yet.
    found: Option<Option<Tree>>,
    key: Option<Key>,
    passwords: Option<Arc<Passwords>>,
    authorities: Option<Arc<Authorities>>,
}

/// The object that asks for each part of a Secret or a ConfigMap.
#[derive(Clone, Default, PartialEq)]
struct Uses {
    key: Option<Owner>,
    passwords: Option<Owner>,
    authorities: Option<Owner>,
}

impl Secrets {
    pub(super) fn new(client: Client, node: NodeName, last_known: Arc<LastKnown>) -> Self {
        #[expect(clippy::disallowed_methods, reason = "its senders are watches, which have shares")]
        let (tell, news) = mpsc::channel(NEWS_MAX);
        Self { client, node, last_known, known: BTreeMap::new(), watches: JoinSet::new(), tell, news }
    }

    /// Waits until one is there, has changed, or is gone.
    pub(super) async fn changed(&mut self) {
        loop {
            // There is always a sender: this one.
            let Some((name, found)) = self.news.recv().await else { return std::future::pending().await };
            while self.watches.try_join_next().is_some() {}
            let Some(known) = self.known.get_mut(&name) else { continue };
            if known.found.as_ref() != Some(&found) {
                self.last_known.put_object(saved_as(&name), &content(found.as_ref()));
                known.found = Some(found);
                let faults = read(&name, known);
                return self.tell_owners(faults);
            }
        }
    }

    /// From now on these are followed, and no others.
    pub(super) fn want(&mut self, built: &Built) {
        let mut wanted: BTreeMap<Source, Uses> = BTreeMap::new();
        for (name, owner) in &built.keys {
            wanted.entry(Source::secret(name.clone())).or_default().key = Some(owner.clone());
        }
        for (name, owner) in &built.passwords {
            wanted.entry(Source::secret(name.clone())).or_default().passwords = Some(owner.clone());
        }
        for (source, owner) in &built.authorities {
            wanted.entry(source.clone()).or_default().authorities = Some(owner.clone());
        }
        self.known.retain(|name, known| {
            let stays = wanted.contains_key(name);
            if !stays {
                known.task.abort();
            }
            stays
        });
        let mut faults = Vec::new();
        for (name, uses) in &wanted {
            if let Some(known) = self.known.get_mut(name) {
                if known.uses != *uses {
                    known.uses = uses.clone();
                    faults.extend(read(name, known));
                }
                continue;
            }
            let watched = self.known.iter().filter(|(_, known)| known.is_watched).map(|(source, _)| &source.name);
            let is_watched = has_room(watched, &name.name);
            let client = self.client.clone();
            let tell = self.tell.clone();
            let task = match is_watched {
                true => self.watches.spawn(boxed(watch(client, name.clone(), tell))),
                false => self.watches.spawn(boxed(look(client, name.clone(), tell))),
            };
            let known = Known {
                task,
                is_watched,
                uses: uses.clone(),
                found: None,
                key: None,
                passwords: None,
                authorities: None,
            };
            self.known.insert(name.clone(), known);
        }
        let last_known = &self.last_known;
        let keys = BTreeSet::from_iter(wanted.keys().map(saved_as));
        for prefix in [ROUTE_SECRETS, ROUTE_CONFIG_MAPS] {
            last_known.retain(prefix, |key| keys.contains(key));
        }
        for (name, known) in self.known.iter_mut().filter(|(_, known)| known.found.is_none() && last_known.has_waited())
        {
            known.found = last_known.object(&saved_as(name));
            faults.extend(read(name, known));
        }
        self.tell_owners(faults);
    }

    /// Writes events about what is wrong. All nodes give an event the same name, so that there is one.
    fn tell_owners(&mut self, faults: Vec<Fault>) {
        for fault in faults {
            tracing::warn!(object = %fault.owner.name, fault.message, "cannot use a Secret of an Ingress");
            let path = resource_path("", "v1", "events", Some(&fault.owner.name.namespace), None);
            let client = self.client.clone();
            let event = fault.event(now(), self.node.as_str());
            self.watches.spawn(boxed(async move {
                match client.create(&path, &event).await {
                    Err(error) if !error.is(409) => {
                        tracing::debug!(error = %Chain(&error), "writing an event failed");
                    }
                    _ => {}
                }
            }));
        }
    }

    /// Returns whether each one has been read, or is known to be missing.
    pub(super) fn are_known(&self) -> bool {
        self.known.values().all(|known| known.found.is_some())
    }

    /// Their contents, with an empty table.
    pub(super) fn found(&self) -> Routes {
        let all = || self.known.iter();
        Routes {
            keys: all().filter_map(|(source, known)| Some((source.name.clone(), known.key.clone()?))).collect(),
            passwords: all()
                .filter_map(|(source, known)| Some((source.name.clone(), known.passwords.clone()?)))
                .collect(),
            authorities: all()
                .filter_map(|(source, known)| Some((source.clone(), known.authorities.clone()?)))
                .collect(),
            ..Routes::default()
        }
    }
}

/// Returns the key of a Secret or ConfigMap in the saved state.
fn saved_as(source: &Source) -> String {
    let prefix = match source.kind {
        SourceKind::Secret => ROUTE_SECRETS,
        SourceKind::ConfigMap => ROUTE_CONFIG_MAPS,
    };
    format!("{prefix}{}/{}", source.name.namespace, source.name.name)
}

/// Whether the namespace of a Secret may have another watch besides those of `watched`.
fn has_room<'a>(watched: impl Iterator<Item = &'a ObjectName> + Clone, secret: &ObjectName) -> bool {
    let held = watched.clone().filter(|name| name.namespace == secret.namespace).count();
    is_within_share(held, WATCHES_MAX.saturating_sub(watched.count()))
}

/// What is wrong with a Secret, for the owner of the object that asks for it.
struct Fault {
    owner: Owner,
    reason: &'static str,
    message: String,
}

/// Takes keys and passwords out of what was found. A key that was good stays until there is a better one.
fn read(name: &Source, known: &mut Known) -> Vec<Fault> {
    let Some(found) = &known.found else { return Vec::new() };
    let mut faults = Vec::new();
    let mut fault = |owner: &Owner, reason, message| faults.push(Fault { owner: owner.clone(), reason, message });
    let data = |key: &str| -> Vec<u8> {
        let encoded = found.as_ref().and_then(|secret| secret.get("data")?.get(key)?.as_str());
        match name.kind {
            SourceKind::Secret => encoded.and_then(|encoded| STANDARD.decode(encoded).ok()).unwrap_or_default(),
            SourceKind::ConfigMap => encoded.unwrap_or("").into(),
        }
    };
    // Unlike a key, a CA is not trusted any longer once it is removed.
    known.authorities = known.uses.authorities.as_ref().and_then(|owner| {
        let parsed = Authorities::parse(&data("ca.crt"), &data("ca.crl")).map(Arc::new);
        let why = |error| if found.is_some() { format!("{name}: {error}") } else { format!("{name} not found") };
        parsed.map_err(|error| fault(owner, "InvalidCACertificate", why(error) + ": no certificate is trusted")).ok()
    });
    if let Some(owner) = &known.uses.key {
        match (found, Key::parse(&data("tls.crt"), &data("tls.key"))) {
            (Some(_), Ok(key)) => known.key = Some(key),
            // The Secret of `proxy-ssl-secret` can have only a CA.
            (Some(_), Err(_)) if known.authorities.is_some() && data("tls.crt").is_empty() => {}
            (Some(_), Err(error)) => fault(owner, "InvalidCertificate", format!("{name}: {error}")),
            // It may be on its way: control nodes know.
            (None, _) => {}
        }
    }
    if let Some(owner) = &known.uses.passwords {
        known.passwords = found.as_ref().map(|secret| {
            let file = String::from_utf8_lossy(&data("auth")).into_owned();
            let keys = secret.get("data").and_then(Tree::as_object).into_iter().flat_map(|data| data.keys());
            let users = keys.map(|user| (user.clone(), String::from_utf8_lossy(&data(user)).into_owned()));
            let is_file = file.contains(':');
            Arc::new(if is_file { Passwords::from_file(&file) } else { Passwords::from_users(users) })
        });
        if let Some(why) = known.passwords.as_ref().and_then(|passwords| passwords.fault()) {
            fault(owner, "InvalidPasswords", format!("{name}: {why}"));
        }
        if known.passwords.is_none() {
            fault(owner, "MissingPasswords", format!("{name} not found: all requests are denied"));
        }
    }
    faults
}

impl Fault {
    fn event(&self, at: Time, node: &str) -> Tree {
        let Fault { owner: Owner { api_version, kind, name, uid }, reason, message } = self;
        // One for each hour that it lasts.
        let text = format!("{kind} {name} {uid} {reason} {message} {}", at.as_ms() / 3_600_000);
        let mark = Sha256::digest(text)[..8].iter().fold(0, |mark, byte| mark << 8 | u64::from(*byte));
        let at = at.to_rfc3339();
        json!({
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {"name": dhow_api::meta::event_name(&name.name, mark), "namespace": &*name.namespace},
            "involvedObject": {"apiVersion": api_version, "kind": kind, "namespace": &*name.namespace,
                "name": &*name.name, "uid": uid},
            "reason": reason,
            "message": message,
            "source": {"component": "dhow-ingress"},
            "firstTimestamp": at,
            "lastTimestamp": at,
            "count": 1,
            "type": "Warning",
            "reportingComponent": "dhow-ingress",
            "reportingInstance": node,
        })
    }
}

async fn watch(client: Client, source: Source, tell: mpsc::Sender<(Source, Option<Tree>)>) {
    let name = &source.name;
    let plural = source.kind.plural();
    // Nodes may not read a Secret of the wrong type or keys. It counts as empty, so that its owner gets an event.
    let one = resource_path("", "v1", plural, Some(&name.namespace), Some(&name.name));
    while client.get(&one).await.is_err_and(|error| error.is(403)) {
        if tell.send((source.clone(), Some(json!({})))).await.is_err() {
            return;
        }
        sleep(REFUSED_RETRY).await;
    }
    let selected = dhow_client::escape(&format!("metadata.name={}", name.name));
    let path = format!("/api/v1/namespaces/{}/{plural}?fieldSelector={selected}", name.namespace);
    let mut changes = client.watch(&path).quiet();
    loop {
        let found = changes.next().await.into_object();
        if tell.send((source.clone(), found)).await.is_err() {
            return;
        }
    }
}

async fn look(client: Client, source: Source, tell: mpsc::Sender<(Source, Option<Tree>)>) {
    let name = &source.name;
    let plural = source.kind.plural();
    let path = resource_path("", "v1", plural, Some(&name.namespace), Some(&name.name));
    loop {
        let found = match client.get(&path).await {
            Ok(tree) => Some(Some(tree)),
            Err(error) if error.is(404) => Some(None),
            Err(error) if error.is(403) => Some(Some(json!({}))),
            Err(error) => {
                tracing::debug!(secret = %name, error = %Chain(&error), "reading a Secret failed");
                None
            }
        };
        if let Some(found) = found
            && tell.send((source.clone(), found)).await.is_err()
        {
            return;
        }
        sleep(LOOK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_namespace_leaves_watches_for_the_others() {
        let watched: Vec<_> = (0..192).map(|number| ObjectName::new("a", &number.to_string())).collect();
        assert!(has_room(watched[1..].iter(), &ObjectName::new("a", "more")));
        assert!(!has_room(watched.iter(), &ObjectName::new("a", "more")));
        assert!(has_room(watched.iter(), &ObjectName::new("b", "first")));
    }
}
