//! Membership of control nodes: joining, leaving, the links between them, and their certificates and keys.

pub(crate) mod addresses;
pub(crate) mod admit;
pub(crate) mod agents;
pub(crate) mod devices;
pub(crate) mod directory;
pub(crate) mod encryption;
pub(crate) mod follow;
pub(crate) mod forwarding;
pub(crate) mod hardening;
pub(crate) mod health;
pub(crate) mod heartbeats;
pub(crate) mod join;
pub(crate) mod kubeconfig;
pub(crate) mod links;
pub(crate) mod member;
pub(crate) mod members;
pub(crate) mod peers;
pub(crate) mod ranges;
pub(crate) mod rebuild;
pub(crate) mod renewal;
pub(crate) mod revocation;
pub(crate) mod rotation;
pub(crate) mod status;
mod waiting;
pub(crate) mod witness;

use crate::admission::Admission;
use crate::error::{Rebuild, ServerError};
use crate::pki::StoreKeys;
use crate::pki::certs::Certs;
use crate::store::Store;
use dhow_api::status::{ApiError, CauseReason};
use dhow_store::Failure;
use links::Links;
use member::{Member, MemberFile};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::watch;

/// This control node and its peers.
pub(crate) struct Membership {
    pub(crate) store: Arc<Store>,
    pub(crate) certs: Arc<Certs>,
    /// Writes the Secrets of join tokens.
    pub(crate) admission: Arc<Admission>,
    /// The keys that encrypt this member's store.
    pub(crate) store_keys: StoreKeys,
    pub(crate) ranges: ranges::Ranges,
    /// This member.
    pub(crate) member: Member,
    pub(crate) links: Links,
    /// All members, as last seen here.
    pub(crate) members: watch::Sender<Vec<Member>>,
    /// The other members that did not answer the latest poll.
    pub(crate) silent: Mutex<Vec<u64>>,
    /// Held while the leader changes the membership.
    pub(crate) change_lock: tokio::sync::Mutex<()>,
    /// The data directory, and the contents of the member file in it.
    pub(crate) file: Mutex<(PathBuf, MemberFile)>,
    /// Describes this member's backups. They are a higher layer, because they include images.
    pub(crate) backups: Box<dyn Fn() -> status::BackupStatus + Send + Sync>,
    /// The cluster's generation; see [`member::Cluster::generation`].
    pub(crate) generation: u64,
    /// The URL of a control node whose cluster has replaced this one.
    pub(crate) superseded_by: watch::Sender<Option<String>>,
    /// The URL from `--join`, at which a member is now.
    pub(crate) join_url: Option<String>,
    /// Signals that the store was re-encrypted with a key that earlier backups do not use.
    pub(crate) rekeyed: watch::Sender<()>,
}

impl Membership {
    /// What to tell of a member that is none any more.
    pub(crate) fn removed(&self) -> ServerError {
        let dir = self.dir();
        let why = format!(
            "belongs to the control node `{}`, which was removed from its cluster: {}",
            self.member.name,
            member::AFTER_REMOVAL
        );
        ServerError::Place { dir, why }
    }

    /// Waits until a restored cluster has replaced this member's.
    pub(crate) async fn until_superseded(&self) -> ServerError {
        let mut replacement = self.superseded_by.subscribe();
        let url = replacement.wait_for(Option::is_some).await.ok().and_then(|url| url.clone()).unwrap_or_default();
        rebuild::superseded(&self.dir(), &self.member.name, self.member.witness, &url)
    }

    pub(crate) fn dir(&self) -> PathBuf {
        self.file.lock().0.clone()
    }

    /// The other members, as they are known here.
    pub(crate) fn others(&self) -> Vec<Member> {
        self.members.borrow().iter().filter(|member| member.id != self.member.id).cloned().collect()
    }

    /// What to tell of a store that cannot go on.
    pub(crate) fn failed(&self, failure: Failure) -> ServerError {
        let Failure { why, is_loss } = failure;
        if !is_loss {
            return ServerError::Failed(why);
        }
        let dir = self.dir();
        let Member { id, name, witness, .. } = &self.member;
        // Its certificates are as good as before.
        let rebuild = Rebuild { has_certificate: true, ..Rebuild::new(name, *witness, *id, &self.known_members()) };
        ServerError::Lost { dir, why, rebuild }
    }

    /// All members, as they are known here.
    pub(crate) fn known_members(&self) -> Vec<Member> {
        self.members.borrow().clone()
    }

    /// Keeps the list of members for the next start.
    pub(crate) fn save_members(&self, members: Vec<Member>) -> Result<(), ServerError> {
        let mut file = self.file.lock();
        file.1.members = members;
        file.1.save(&file.0)
    }

    /// A witness holds no objects to show, and gives no leave to write any.
    pub(crate) fn witness_error(&self) -> ApiError {
        let others = self.known_members().into_iter().filter(|member| !member.witness);
        let others: Vec<String> = others.map(|member| member.url()).collect();
        ApiError::unavailable(format!(
            "this control node is a witness and stores no objects: use {}",
            others.join(" or ")
        ))
        .with_cause(CauseReason::Witness)
    }
}
