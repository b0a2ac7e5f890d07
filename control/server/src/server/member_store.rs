//! Opens the store of a member whose identity is known.

use super::keys::current_keys;
use crate::config::Config;
use crate::error::ServerError;
use crate::membership::links::Links;
use crate::membership::member::{ClusterId, FOUNDER, Member, MemberFile};
use crate::pki::{StoreKeys, StoredKeys};
use dhow_store::{OpenError, Replica, Start, Thread};
use dhow_tasks::Tasks;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A member with its store open.
pub(super) struct Opened {
    pub(super) replica: Replica,
    pub(super) links: Links,
    pub(super) store_keys: StoreKeys,
    pub(super) kept: StoredKeys,
    pub(super) file: MemberFile,
    pub(super) member: Member,
    /// The cluster begins with this start.
    pub(super) is_founding: bool,
    /// The directory to which the remains of a lost member were moved.
    pub(super) set_aside: Option<PathBuf>,
    /// The safe defaults of the cluster that it has just joined, whose state it lacks so far.
    pub(super) joined_defaults: Option<String>,
}

pub(super) fn has_store(dir: &Path) -> bool {
    std::fs::read_dir(dir.join("store")).is_ok_and(|mut entries| entries.next().is_some())
}

pub(super) async fn open_member(
    config: &Config,
    mut file: MemberFile,
    kept: Result<StoredKeys, ServerError>,
    address: SocketAddr,
    tasks: &Tasks,
) -> Result<Opened, ServerError> {
    let dir = &config.data_dir;
    let cluster = file.cluster(dir)?;
    // A member that starts before its network must not announce a loopback address to the others.
    let is_offline = config.bind.ip().is_unspecified() && address.ip().is_loopback() && file.members.len() > 1;
    let recorded = file.members.iter().find(|member| is_offline && member.id == file.id);
    let address = recorded.map_or(address, |member| SocketAddr::new(member.address.ip(), address.port()));
    let member = Member { witness: file.witness, ..Member::new(file.id, &file.name, address) };
    let start = if file.id == FOUNDER { Start::New } else { Start::Join };
    let (replica, links, store_keys) = open_store(config, &member, start, (cluster, &file.members), tasks).await?;
    let kept = match if file.witness { kept } else { current_keys(dir, kept, &replica) } {
        Ok(kept) => kept,
        Err(error) => {
            replica.close().await;
            return Err(error);
        }
    };
    if std::mem::take(&mut file.fresh) {
        file.save(dir)?;
    }
    Ok(Opened {
        replica,
        links,
        store_keys,
        kept,
        file,
        member,
        is_founding: false,
        set_aside: None,
        joined_defaults: None,
    })
}

/// Opens the store of a member, with links to the members that it knows.
pub(super) async fn open_store(
    config: &Config,
    member: &Member,
    start: Start,
    (cluster, members): (ClusterId, &[Member]),
    tasks: &Tasks,
) -> Result<(Replica, Links, StoreKeys), ServerError> {
    let dir = &config.data_dir;
    let keys = StoreKeys::open(dir, config.encryption_key_file.as_deref())?;
    let (thread, handle) = Thread::new().map_err(|source| ServerError::Io { path: dir.to_owned(), source })?;
    let links = Links::new(member.id, cluster, members, handle, tasks);
    let mut store = dhow_store::Config::new(dir.join("store"));
    store.member = member.id;
    store.start = start;
    store.witness = member.witness;
    store.encryption = Some(keys.encryption.clone());
    if !member.witness {
        // Read while the disk works: the first write needs it.
        drop(dhow_tasks::spawn_blocking(dhow_api::schema::table));
    }
    let peers = Arc::new(links.clone());
    let opening = dhow_tasks::spawn_blocking(move || Replica::open_on(thread, store, peers)).await;
    let opened = opening.map_err(|error| ServerError::Refused(format!("opening the store: {error}")))?;
    match opened {
        Ok(replica) => {
            keys.remove_usual(dir)?;
            Ok((replica, links, keys))
        }
        Err(error @ OpenError::NoKey { .. }) => {
            let error = keys.mismatch(dir).unwrap_or_else(|| error.into());
            if keys.is_new {
                keys.discard();
            }
            Err(error)
        }
        Err(error) => Err(error.into()),
    }
}
