//! API aggregation: passes requests on to servers that serve groups of their own, and shows those groups in discovery.
//!
//! Each member passes requests on by itself. The leader looks whether the servers are well (`health`); each member learns
//! what they serve (`learn`), so that discovery never waits for one.

mod health;
mod identity;
mod learn;
mod link;
mod proxy;

pub(crate) use health::keep;
pub(crate) use identity::{CLIENT, ensure as ensure_identity, front_proxy_ca};
pub(crate) use learn::{follow as learn, openapi, openapi_index};
pub(crate) use proxy::pass;

use crate::app::App;
use crate::known::{Known, Registry};
use dhow_api::Tree;
use dhow_gate::Target;
use dhow_gate::aggregation::{self, Remote, Remotes, SOURCES};
use dhow_gate::write::View;

/// What this member knows of aggregated servers.
#[derive(Default)]
pub(crate) struct Aggregation {
    pub(crate) remotes: Known<Remotes>,
    learned: learn::Documents,
    identity: identity::Cached,
    links: link::Links,
}

impl Registry for Remotes {
    const RESOURCES: &'static [&'static str] = &SOURCES;

    fn read(view: &dyn View) -> Remotes {
        Remotes::read(view)
    }

    fn is_empty(&self) -> bool {
        self.all().is_empty()
    }

    fn known(app: &App) -> &Known<Remotes> {
        &app.aggregation.remotes
    }
}

/// The other server that a request is for, if there is one.
pub(crate) fn remote(app: &App, target: &Target) -> Option<Remote> {
    let remotes = app.aggregation.remotes.now()?;
    match target {
        Target::Resource(target) => remotes.find(&target.group, &target.version).cloned(),
        Target::Path(path) => {
            let (group, version) = path.trim_end_matches('/').strip_prefix("/apis/")?.split_once('/')?;
            remotes.find(group, version).cloned()
        }
    }
}

/// Adds the groups of other servers to a document of discovery.
pub(crate) fn complete(app: &App, path: &str, document: Option<Tree>) -> Option<Tree> {
    let Some(remotes) = app.aggregation.remotes.now() else { return document };
    if let Some(group) = path.strip_prefix("/apis/").filter(|group| !group.contains('/')) {
        return aggregation::group(document, group, &remotes);
    }
    let mut document = document?;
    if path == "/apis" {
        aggregation::add_to_groups(&mut document, &remotes);
        aggregation::add_to_aggregated(&mut document, &remotes, &app.aggregation.learned.resources());
    }
    Some(document)
}
