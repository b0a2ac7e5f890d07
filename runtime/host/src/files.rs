//! The files of a container: its [`Tree`], with the limits and services that guests get through any version of WASI.

pub(crate) mod api_access;
pub(crate) mod calls;
pub(crate) mod claims;
pub(crate) mod devices;
pub(crate) mod handles;
pub(crate) mod reader;
pub(crate) mod view;
pub(crate) mod working_dir;
mod writer;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dhow_runtime_contract::{ImageDir, Mount, Scratch};
use dhow_switch::descriptors;
use dhow_tasks::{Share, spawn_blocking};
use dhow_tree::{Base, HostPath, Last, Place, Provider, Root, Tree};
use dhow_volume::Volume;
use rustix::fs::FileType;

use crate::accounts::file_account::FileAccount;
use crate::accounts::quota::Quota;
use crate::error::SetupError;
use crate::files::api_access::AccessDir;

/// The files that SQLite keeps beside a database, and without which it may be incomplete.
const DATABASE_SUFFIXES: [&str; 3] = ["-wal", "-journal", ""];

/// The files of one container, shared by its instances.
#[derive(Clone)]
pub struct Files(Arc<Shared>);

struct Shared {
    tree: Tree,
    /// Of each mount, in order.
    quotas: Vec<Option<Arc<Quota>>>,
    account: Arc<FileAccount>,
    access: Option<Arc<AccessDir>>,
    /// The container's own root directory on the node.
    own_root: Option<PathBuf>,
    _descriptors: Option<Share>,
}

/// The parts of [`Files`].
#[derive(Default)]
pub(crate) struct Setup {
    pub(crate) mounts: Vec<Mount>,
    pub(crate) scratch: Vec<Scratch>,
    pub(crate) image: Vec<ImageDir>,
    pub(crate) working_dir: Option<String>,
    pub(crate) access: Option<Arc<AccessDir>>,
    pub(crate) account: Arc<FileAccount>,
}

/// The location of a database that a program names by its path.
#[derive(Debug)]
pub struct DatabaseLocation {
    pub host: HostPath,
    pub claim: Option<Arc<Volume>>,
    pub is_in_volume: bool,
    /// See [`Mount::is_persistent`].
    pub is_persistent: bool,
    /// Whether it is mounted without its directory.
    pub is_single_file: bool,
}

impl Files {
    /// Opens the mounts, within the namespace's share of the node's descriptors. Blocks if there are any.
    pub(crate) fn open(setup: Setup) -> Result<Self, SetupError> {
        let Setup { mounts, scratch, image, working_dir, access, account } = setup;
        let take = |last: &Mount| {
            let namespace = account.namespace();
            let refused = || SetupError::Mount { guest: last.guest.clone(), detail: descriptors::refusal(namespace) };
            descriptors::take(namespace, mounts.len()).ok_or_else(refused)
        };
        let _descriptors = mounts.last().map(take).transpose()?;
        let (mounts, quotas) = mounts.into_iter().map(|mount| open_mount(mount, &account)).collect::<Result<_, _>>()?;
        let provided = access.clone().map(|access| {
            let guest = access.guest().to_owned();
            (guest, Box::new(move || access.dir()) as Provider)
        });
        let own_root = scratch.iter().find(|dir| dir.guest == "/").map(|dir| dir.host.clone());
        let layer = account.layer.clone();
        let tree = Tree::new(dhow_tree::Setup { mounts, scratch, provided, image, working_dir, layer });
        Ok(Self(Arc::new(Shared { tree, quotas, account, access, own_root, _descriptors })))
    }

    pub(crate) fn tree(&self) -> &Tree {
        &self.0.tree
    }

    pub(crate) fn account(&self) -> &Arc<FileAccount> {
        &self.0.account
    }

    pub(crate) fn access(&self) -> Option<&Arc<AccessDir>> {
        self.0.access.as_ref()
    }

    /// Whether `/` is a directory of the container's own, and not a volume.
    pub(crate) fn has_own_root(&self) -> bool {
        self.0.own_root.is_some()
    }

    /// Returns the mounted directories, each with its claim.
    pub(crate) fn mounts(&self) -> impl Iterator<Item = (&Mount, Option<Arc<Volume>>)> {
        let dirs = self.tree().roots().iter().filter(|root| !root.is_file());
        dirs.filter_map(|root| Some((root.mounted()?.0, root.claim.clone())))
    }

    /// Returns the claims that are mounted.
    pub(crate) fn claims(&self) -> impl Iterator<Item = &Arc<Volume>> + Clone {
        self.tree().roots().iter().filter_map(|root| root.claim.as_ref())
    }

    /// Whether opening the mounts again finds the same directories and volumes. A guest can replace a `subPath`, and the
    /// volume of a claim can be closed.
    pub(crate) fn can_be_reopened(&self) -> bool {
        let mut mounts = self.tree().roots().iter().filter_map(Root::mounted);
        self.claims().next().is_none() && mounts.all(|(mount, _)| mount.below.as_os_str().is_empty())
    }

    /// Returns what limits the size of the volume that holds a place.
    pub(crate) fn quota(&self, place: &Place) -> Option<&Arc<Quota>> {
        self.0.quotas.get(place.root())?.as_ref()
    }

    /// Returns the service account's directory, if a place is in it and the node has to renew its files first.
    pub(crate) fn stale_access(&self, place: &Place) -> Option<&Arc<AccessDir>> {
        self.access().filter(|access| self.tree().root_of(place).is_provided() && !access.is_fresh())
    }

    /// Resolves an absolute path for the node itself, and calls `read` on a blocking thread.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        path: &str,
        read: impl FnOnce(&Tree, Place) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let find = || {
            let files = self.clone();
            let path = path.to_owned();
            async move { spawn_blocking(move || files.tree().find(&path)).await? }
        };
        let mut place = find().await?;
        if let Some(access) = self.stale_access(&place) {
            access.renew().await?;
            place = find().await?;
        }
        let files = self.clone();
        spawn_blocking(move || read(files.tree(), place)).await?
    }

    /// Returns a path on the node that two containers share only if they mount the same file. Links are not followed.
    pub(crate) fn identity(&self, path: &str) -> Option<PathBuf> {
        let path = Path::new(path);
        let mounts = self.tree().roots().iter().filter_map(Root::mounted);
        let holders = mounts.filter_map(|(mount, _)| Some((mount, path.strip_prefix(&mount.guest).ok()?)));
        match holders.max_by_key(|(mount, _)| mount.guest.len()) {
            Some((mount, rest)) => Some(mount.host.join(&mount.below).join(rest)),
            None => Some(self.0.own_root.as_ref()?.join(path.strip_prefix("/").unwrap_or(path))),
        }
    }

    /// Finds a database. One of the image is copied first, if it `may_change`. `None` if nothing can be at its path.
    /// Blocks.
    pub fn locate_database(&self, path: &str, may_change: bool) -> io::Result<Option<DatabaseLocation>> {
        let tree = self.tree();
        let Some(mut place) = dhow_files::if_found(tree.find(path))? else { return Ok(None) };
        let root = tree.root_of(&place);
        if may_change && !root.read_only && root.mounted().is_none() {
            if place.kind() == Some(FileType::RegularFile) {
                for suffix in DATABASE_SUFFIXES {
                    let mut file =
                        tree.resolve(&Base::at("/"), &format!(".{}{suffix}", place.path()), Last::NoFollow)?;
                    tree.copy_up(&mut file)?;
                }
                place = tree.find(path)?;
            }
            dhow_files::if_found(tree.writable_parent(&place))?;
        }
        let mount = root.mounted().map(|(mount, _)| mount);
        Ok(tree.host_path(&place)?.map(|host| DatabaseLocation {
            host,
            claim: root.claim.clone(),
            is_in_volume: mount.is_some_and(|mount| mount.volume.is_some()) && !root.is_file(),
            is_persistent: mount.is_some_and(|mount| mount.is_persistent) && !root.is_file(),
            is_single_file: root.is_file(),
        }))
    }

    /// Reports a file that a guest writes, unless the node provides it, like that for the termination message.
    pub(crate) fn note_written(&self, place: &Place) {
        let root = self.tree().root_of(place);
        let path = Path::new(place.path());
        if root.mounted().is_some() {
            self.account().note_saved(path);
        } else if !root.provides(place.path()) {
            self.account().note_unsaved(path);
        }
    }
}

/// The message of a failure names no path of the node.
fn open_mount(mount: Mount, account: &FileAccount) -> Result<(Root, Option<Arc<Quota>>), SetupError> {
    let guest = mount.guest.clone();
    let claim = account.volume(&mount.host);
    let open = || {
        let root = Root::mount(mount, claim)?;
        let quota = match (&root.claim, root.mounted()) {
            (Some(claim), _) => account.claim_quota(claim),
            (None, mounted) => mounted.map_or(Ok(None), |(_, file)| account.quota(file))?,
        };
        io::Result::Ok((root, quota))
    };
    open().map_err(|error| SetupError::Mount { guest, detail: error.to_string() })
}

#[cfg(test)]
impl Files {
    /// Returns the files of a container that mounts these directories of the node at these paths.
    pub(crate) fn mounting(dirs: &[(&Path, &str)], account: Arc<FileAccount>) -> Result<Self, SetupError> {
        let mount = |&(host, guest): &(&Path, &str)| Mount {
            host: host.to_owned(),
            below: PathBuf::new(),
            guest: guest.to_owned(),
            read_only: false,
            volume: None,
            is_persistent: false,
        };
        Self::open(Setup { mounts: dirs.iter().map(mount).collect(), account, ..Setup::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_must_be_a_directory_or_a_file_and_the_message_does_not_name_the_hosts_path() {
        let open = |host: &str| Files::mounting(&[(Path::new(host), "/x")], Arc::default());
        assert!(open("/").is_ok() && open("/proc/self/exe").is_ok());
        for host in ["/does/not/exist", "/dev/null"] {
            let Err(error) = open(host) else { panic!("{host} was mounted") };
            let message = error.to_string();
            assert!(message.contains("`/x`") && !message.contains(host), "{message}");
        }
    }
}
