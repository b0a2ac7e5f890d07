//! API aggregation: proxies requests to servers that serve their own API groups, and lists those groups in discovery.
//!
//! Each member proxies requests itself. The leader checks the servers' health (`health`). Each member caches their
//! discovery documents (`discovery`), so a discovery request never waits for a server.

mod discovery;
mod health;
mod identity;
mod link;
mod namespaces;
mod proxy;

pub(crate) use discovery::{follow as discover, openapi, openapi_index};
pub(crate) use health::reconcile;
pub(crate) use identity::{CLIENT, ensure as ensure_identity, front_proxy_ca};
pub(crate) use namespaces::empty as empty_namespace;
pub(crate) use proxy::forward;

use crate::admission::Admission;
use crate::pki::certs::Certs;
use crate::store::Store;
use crate::streams::Streams;
use dhow_api::Tree;
use dhow_gate::Target;
use dhow_gate::aggregation::{self, Remote};
use std::sync::Arc;

/// What this member knows of aggregated servers.
pub(crate) struct Aggregation {
    store: Arc<Store>,
    certs: Arc<Certs>,
    streams: Arc<Streams>,
    admission: Arc<Admission>,
    learned: discovery::Documents,
    identity: identity::Cached,
    links: link::Links,
}

impl Aggregation {
    pub(crate) fn new(certs: Arc<Certs>, streams: Arc<Streams>, admission: Arc<Admission>) -> Aggregation {
        Aggregation {
            store: streams.store.clone(),
            certs,
            streams,
            admission,
            learned: Default::default(),
            identity: Default::default(),
            links: Default::default(),
        }
    }
}

/// The other server that a request is for, if there is one.
pub(crate) fn remote(aggregation: &Aggregation, target: &Target) -> Option<Remote> {
    let remotes = aggregation.store.remotes.now()?;
    match target {
        Target::Resource(target) => remotes.find(&target.group, &target.version).cloned(),
        Target::Path(path) => {
            let (group, version) = path.trim_end_matches('/').strip_prefix("/apis/")?.split_once('/')?;
            remotes.find(group, version).cloned()
        }
    }
}

/// Adds the groups of other servers to a document of discovery.
pub(crate) fn complete(aggregation: &Aggregation, path: &str, document: Option<Tree>) -> Option<Tree> {
    let Some(remotes) = aggregation.store.remotes.now() else { return document };
    if let Some(group) = path.strip_prefix("/apis/").filter(|group| !group.contains('/')) {
        return aggregation::group(document, group, &remotes);
    }
    let mut document = document?;
    if path == "/apis" {
        aggregation::add_to_groups(&mut document, &remotes);
        aggregation::add_to_aggregated(&mut document, &remotes, &aggregation.learned.resources());
    }
    Some(document)
}
