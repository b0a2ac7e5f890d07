//! The layout of the data directory.
//!
//! ```text
//! images/                                         pulled images
//! compiled/                                       compiled code
//! identity/                                       this node's key and certificate, the cluster's CA
//! lock                                            identifies the agent that owns the directory
//! checksums-generation                            tells whether the stored checksums of the volumes still hold
//! last-known, last-known.copy                     the last known cluster state
//! secrets.key                                     the key for the Secrets in it, if the node keeps any
//! address                                         this node's address at the last start
//! servers                                         the addresses of the control nodes, one per line
//! generation                                      the cluster's generation, once it has been restored
//! limits-since                                    Pods that started before this time may have more variables and files
//! scrub                                           the progress and the findings of the scrub
//! pods/<uid>/volumes/<volume>/                    volumes that are removed with their Pod
//! volumes/<handle>/                               volumes that outlive Pods
//! mqtt/<ns>/<kind>/<workload>/<container>/        the subscriptions of an MQTT session, and its failed messages
//! mqtt/<ns>/UID                                   the namespace that they belong to
//! mqtt/<ns>.<uid>/                                the same of an earlier namespace with that name
//! snapshots/<name>/                               snapshots of those volumes
//! transfers/<n>/                                  unfinished copies of volumes and snapshots
//! volumes/.replication/copies/<handle>/           copies of volumes whose primary is another node
//! volumes/.replication/set-aside/<handle>.<time>/ copies that only an administrator deletes
//! volumes/.replication/states/<handle>            the last known record of each replicated volume
//! pods/<uid>/containers/<container>/<n>/          private files of attempt n
//! logs/<xx>/<ns>_<pod>_<uid>_<container>.<n>.log  output of attempt n
//! logs/<xx>/<ns>_<pod>_<uid>_<container>.<n>.exit how attempt n ended
//! logs/<xx>/<ns>_<pod>_<uid>_<container>.<n>.core core dump of attempt n, if it trapped and the Pod enables dumps
//! retained-logs/<name of a log>                   a log of a deleted Pod
//! retained-logs/<uid>.json                        that Pod's name, labels and owners
//! log-export/positions, positions.copy            the progress of the export in each log
//! log-export/<name of a log>                      the unsent end of a log that was removed
//! ```
//!
//! Small files that an offline start needs have a `.copy` ([`dhow_files::mirrored`]).
//!
//! `<xx>` is the start of the UID: a directory per Pod would take more space than most Pods write.
//!
//! The agent's in-memory directory, if the host supports one:
//!
//! ```text
//! <uid>/<volume>/                                 volumes that must not be written to disk
//! <uid>/.containers/<container>/<n>/              files from those volumes that are private to attempt n
//! ```

pub(crate) mod in_memory;

use std::collections::BTreeSet;
use std::fs::DirEntry;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use dhow_agent::k8s::Pod;
use dhow_agent::volumes::api_access;
use dhow_agent::{Keep, PodRef};
use dhow_types::Uid;

/// Beside a pod's volumes in memory: what its containers alone have of them. No volume's name has a dot.
const PRIVATE: &str = ".containers";

/// The data directory of a node.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    root: PathBuf,
    /// What the agent keeps in memory, if the host has such; looked for once.
    memory: Arc<OnceLock<Option<PathBuf>>>,
}

/// Where the things lie that are made for one attempt of a container alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AttemptDir {
    pub(crate) on_disk: PathBuf,
    /// For what is taken from volumes in memory: behind the directory of all that this agent keeps there.
    pub(crate) in_memory: Option<(PathBuf, PathBuf)>,
}

#[cfg(test)]
impl From<PathBuf> for AttemptDir {
    fn from(on_disk: PathBuf) -> Self {
        Self { on_disk, in_memory: None }
    }
}

impl AttemptDir {
    /// The directory for what is taken from a volume: in memory if that lies there.
    pub(crate) fn beside(&self, volume: &Path) -> &Path {
        match &self.in_memory {
            Some((root, own)) if volume.starts_with(root) => own,
            _ => &self.on_disk,
        }
    }

    /// The same for all attempts of the container.
    pub(crate) fn of_all_attempts(mut self) -> Self {
        for dir in [Some(&mut self.on_disk), self.in_memory.as_mut().map(|(_, own)| own)].into_iter().flatten() {
            dir.pop();
        }
        self
    }

    /// The same for one program of an application, by its number: what each sees of its image is its own.
    pub(crate) fn of_program(mut self, number: usize) -> Self {
        if number > 0 {
            let own = self.in_memory.as_mut().map(|(_, own)| own);
            [&mut self.on_disk].into_iter().chain(own).for_each(|dir| dir.push(format!("program-{number}")));
        }
        self
    }

    /// Removes what was made, if anything was.
    pub(crate) async fn remove(self) {
        let dirs = [Some(self.on_disk), self.in_memory.map(|(_, own)| own)];
        let made: Vec<PathBuf> = dirs.into_iter().flatten().filter(|dir| dir.exists()).collect();
        if made.is_empty() {
            return;
        }
        let removed = dhow_tasks::spawn_blocking(move || {
            made.iter().for_each(|dir| remove(dhow_files::remove_dir_all(dir), dir));
        });
        if let Err(err) = removed.await {
            tracing::error!(%err, "removing a container's private files panicked");
        }
    }
}

/// The logs and dumps of a container, or of all containers of a pod: files whose names begin alike.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ContainerLogs {
    dir: PathBuf,
    /// How the names begin.
    of: String,
}

impl ContainerLogs {
    /// Those of one container.
    fn container(mut self, name: &str) -> Self {
        self.of.extend([name, "."]);
        self
    }

    /// Returns their directory and the beginning of their names.
    pub(crate) fn place(&self) -> (&Path, &str) {
        (&self.dir, &self.of)
    }

    /// The log file of an attempt.
    pub(crate) fn file(&self, attempt: u32) -> PathBuf {
        self.dir.join(format!("{}{attempt}.log", self.of))
    }

    /// The core dump of an attempt.
    pub(crate) fn core(&self, attempt: u32) -> PathBuf {
        self.dir.join(format!("{}{attempt}.core", self.of))
    }

    /// The record of how an attempt ended.
    pub(crate) fn exit(&self, attempt: u32) -> PathBuf {
        self.dir.join(format!("{}{attempt}.exit", self.of))
    }

    /// All that are there, each with the end of its name.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (String, DirEntry)> {
        let entries = std::fs::read_dir(&self.dir).into_iter().flatten().flatten();
        entries.filter_map(move |entry| Some((entry.file_name().to_str()?.strip_prefix(&self.of)?.to_owned(), entry)))
    }

    /// The latest core dump.
    pub(crate) fn latest_core(&self) -> Option<PathBuf> {
        let attempts = self.entries().filter_map(|(name, _)| name.strip_suffix(".core")?.parse().ok());
        attempts.max().map(|attempt| self.core(attempt))
    }

    /// The latest attempt that left a log.
    pub(crate) fn latest(&self) -> Option<u32> {
        self.entries().filter_map(|(name, _)| name.split_once(".log")?.0.parse().ok()).max()
    }

    /// Removes the files of attempts before this one, except the last of their exits: without it, a container that has
    /// completed could run again. The logs of the `spared` attempts stay too.
    pub(crate) fn prune(&self, first_kept: u32, spared: &[u32]) {
        let attempt = |name: &str| name.split_once('.')?.0.parse::<u32>().ok();
        let first_kept = |name: &str| first_kept.saturating_sub(name.ends_with(".exit").into());
        let is_spared = |name: &str, of: u32| name.contains(".log") && spared.contains(&of);
        self.remove(|name| attempt(name).is_some_and(|of| of < first_kept(name) && !is_spared(name, of)));
    }

    /// Removes all files of each log but the newest, as further rotations would.
    pub(crate) fn remove_rotated(&self) {
        self.remove(|name| name.contains(".log."));
    }

    fn remove(&self, which: impl Fn(&str) -> bool) {
        for (_, entry) in self.entries().filter(|(name, _)| which(name)) {
            remove(std::fs::remove_file(entry.path()), &entry.path());
        }
    }
}

impl Layout {
    /// The layout under `root`.
    pub(crate) fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), memory: Arc::default() }
    }

    /// The data directory itself.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    fn memory(&self) -> Option<&Path> {
        self.memory.get_or_init(|| in_memory::root(&self.root)).as_deref()
    }

    /// Whether a volume lies in a directory of the node's own, and not in one of the machine.
    pub(crate) fn owns(&self, volume: &Path) -> bool {
        volume.starts_with(&self.root) || self.memory().is_some_and(|root| volume.starts_with(root))
    }

    /// Makes the directories that are always there.
    pub(crate) fn create(&self) -> io::Result<()> {
        // Secrets, images and what guests write are not for other users of the machine.
        let of_pods = ["pods", "volumes", "logs"].map(|name| self.root.join(name));
        for dir in of_pods.into_iter().chain([self.images(), self.compiled()]) {
            std::fs::create_dir_all(&dir)?;
            std::fs::set_permissions(dir, std::fs::Permissions::from_mode(0o700))?;
        }
        Ok(())
    }

    /// The control nodes' addresses.
    pub(crate) fn servers(&self) -> PathBuf {
        self.root.join("servers")
    }

    /// The highest generation of the cluster that this node has seen.
    pub(crate) fn generation(&self) -> PathBuf {
        self.root.join("generation")
    }

    /// What the control plane said last.
    pub(crate) fn last_known(&self) -> PathBuf {
        self.root.join("last-known")
    }

    /// The progress of the scrub.
    pub(crate) fn scrub(&self) -> PathBuf {
        self.root.join("scrub")
    }

    /// What was pulled.
    pub(crate) fn images(&self) -> PathBuf {
        self.root.join("images")
    }

    /// Compiled code.
    pub(crate) fn compiled(&self) -> PathBuf {
        self.root.join("compiled")
    }

    /// A volume of a pod; `None` if a name could leave the directory.
    pub(crate) fn volume(&self, uid: &Uid, volume: &str) -> Option<PathBuf> {
        Some(self.root.join("pods").join(component(uid.as_str())?).join("volumes").join(component(volume)?))
    }

    /// The directory of the volumes that outlive Pods.
    pub(crate) fn local_volumes(&self) -> PathBuf {
        self.root.join("volumes")
    }

    /// The directory of this node's copies of replicated volumes. It is on the file system of the other volumes.
    pub(crate) fn volume_copies(&self) -> PathBuf {
        self.local_volumes().join(".replication/copies")
    }

    /// The directory of the state files of replicated volumes. It is lost together with their data.
    #[cfg(feature = "replication")]
    pub(crate) fn replication_states(&self) -> PathBuf {
        self.local_volumes().join(".replication/states")
    }

    /// The directory of the copies that had to make way for other data of their volume.
    #[cfg(feature = "replication")]
    pub(crate) fn set_aside_copies(&self) -> PathBuf {
        self.local_volumes().join(".replication/set-aside")
    }

    /// The directory of all MQTT sessions.
    pub(crate) fn mqtt(&self) -> PathBuf {
        self.root.join("mqtt")
    }

    /// Returns the directory of a container's MQTT session; `None` if a name could leave the directory.
    pub(crate) fn mqtt_session(&self, names: [&str; 4]) -> Option<PathBuf> {
        names.into_iter().try_fold(self.mqtt(), |dir, name| Some(dir.join(component(name)?)))
    }

    /// A volume that outlives pods; `None` if a name could leave the directory.
    pub(crate) fn local_volume(&self, handle: &str) -> Option<PathBuf> {
        Some(self.local_volumes().join(component(handle)?))
    }

    /// Returns the directory of all snapshots.
    #[cfg(feature = "snapshots")]
    pub(crate) fn snapshots(&self) -> PathBuf {
        self.root.join("snapshots")
    }

    /// Returns the directory of a snapshot; `None` if the name could leave the directory of snapshots.
    #[cfg(feature = "snapshots")]
    pub(crate) fn snapshot(&self, name: &str) -> Option<PathBuf> {
        Some(self.snapshots().join(component(name)?))
    }

    /// Returns the file with the checksums of a snapshot. Those of earlier releases get it from the scrub.
    #[cfg(feature = "snapshots")]
    pub(crate) fn snapshot_checksums(&self, name: &str) -> Option<PathBuf> {
        Some(self.root.join("snapshot-checksums").join(component(name)?))
    }

    /// Returns the directory of this node's replica of a volume; `None` if the handle could leave the directory.
    #[cfg(feature = "snapshots")]
    pub(crate) fn replica(&self, handle: &str) -> Option<PathBuf> {
        Some(self.volume_copies().join(component(handle)?))
    }

    /// Returns the directory of unfinished copies of volumes.
    #[cfg(feature = "snapshots")]
    pub(crate) fn transfers(&self) -> PathBuf {
        self.root.join("transfers")
    }

    /// Returns the directory of unfinished copies on the disk of the volumes, which may be a separate one.
    #[cfg(feature = "snapshots")]
    pub(crate) fn volume_transfers(&self) -> PathBuf {
        self.local_volumes().join(".replication/transfers")
    }

    /// A volume of a pod that is kept in memory, behind the directory of all that this agent keeps there; `None` if the
    /// host has no such memory, or a name could leave the directory.
    pub(crate) fn memory_volume(&self, uid: &Uid, volume: &str) -> Option<(PathBuf, PathBuf)> {
        let root = self.memory()?;
        let dir = root.join(component(uid.as_str())?).join(component(volume)?);
        Some((root.to_owned(), dir))
    }

    /// Removes what a pod kept in memory.
    pub(crate) fn free_memory(&self, uid: &Uid) {
        if let (Some(root), Some(uid)) = (self.memory(), component(uid.as_str())) {
            let path = root.join(uid);
            remove(in_memory::free(root, &path), &path);
        }
    }

    /// Removes the secrets that a pod has in memory: they are written again when it is set up again.
    pub(crate) fn forget_secrets(&self, uid: &Uid, pod: &Pod) {
        let (Some(root), Some(uid)) = (self.memory(), component(uid.as_str())) else { return };
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let secret = volumes.filter(|volume| volume.empty_dir.is_none()).filter_map(|volume| component(&volume.name));
        for name in secret.chain([PRIVATE, api_access::NAME]) {
            let path = root.join(uid).join(name);
            remove(in_memory::free(root, &path), &path);
        }
        // An `emptyDir` stays, and with it the directories that it lies in.
        let _kept = std::fs::remove_dir(root.join(uid)).and_then(|()| std::fs::remove_dir(root));
    }

    /// What is made for one attempt of a container alone; `None` if a name could leave the directory.
    pub(crate) fn private(&self, uid: &Uid, container: &str, attempt: u32) -> Option<AttemptDir> {
        let uid = component(uid.as_str())?;
        let container = component(container)?;
        let on_disk = self.root.join(format!("pods/{uid}/containers/{container}/{attempt}"));
        let own = |root: &Path| (root.to_owned(), root.join(format!("{uid}/{PRIVATE}/{container}/{attempt}")));
        Some(AttemptDir { on_disk, in_memory: self.memory().map(own) })
    }

    /// The logs of a container; `None` if a name could leave the directory.
    pub(crate) fn logs(&self, pod: &Pod, container: &str) -> Option<ContainerLogs> {
        let meta = &pod.metadata;
        let logs = self.pod_logs(meta.namespace.as_deref()?, meta.name.as_deref()?, meta.uid.as_deref()?)?;
        Some(logs.container(component(container)?))
    }

    fn pod_logs(&self, namespace: &str, name: &str, uid: &str) -> Option<ContainerLogs> {
        // The uid tells pods apart; their names are for people, and that of a file has no room for a long one.
        let of = format!("{namespace}_{name:.63}_{uid}_");
        component(&of)?;
        Some(ContainerLogs { dir: self.log_dir(uid)?, of })
    }

    /// Returns the directory with the logs of a Pod, and those of others whose UIDs begin alike.
    pub(crate) fn log_dir(&self, uid: &str) -> Option<PathBuf> {
        Some(self.root.join("logs").join(component(&uid[..uid.floor_char_boundary(2)])?))
    }

    /// Returns the directory with the logs of deleted Pods.
    pub(crate) fn retained_logs(&self) -> PathBuf {
        self.root.join("retained-logs")
    }

    /// Returns the directory with the state of the log export.
    pub(crate) fn log_export(&self) -> PathBuf {
        self.root.join("log-export")
    }

    /// Removes a Pod's own volumes and files, but not its logs.
    fn remove_files(&self, uid: &Uid) {
        self.free_memory(uid);
        if let Some(entry) = component(uid.as_str()) {
            let path = self.root.join("pods").join(entry);
            remove(dhow_files::remove_dir_all(&path), &path);
        }
    }

    /// Removes everything of a pod.
    pub(crate) fn remove_pod(&self, namespace: &str, name: &str, uid: &Uid) {
        self.remove_files(uid);
        if let Some(logs) = self.pod_logs(namespace, name, uid.as_str()) {
            logs.remove(|_| true);
        }
    }

    /// The records of how containers ended, of all Pods.
    pub(crate) fn exits(&self) -> impl Iterator<Item = PathBuf> {
        self.log_files().filter(|path| path.extension().is_some_and(|extension| extension == "exit"))
    }

    /// Lists the logs, exits and core dumps of all Pods.
    pub(crate) fn log_files(&self) -> impl Iterator<Item = PathBuf> + use<> {
        let entries = |dir: PathBuf| std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
        entries(self.root.join("logs")).flat_map(entries)
    }

    /// Returns the Pods that have any file or directory.
    pub(crate) fn pods_with_files(&self) -> BTreeSet<Uid> {
        let all = self.orphans(&BTreeSet::new());
        all.iter().filter_map(|path| Some(Uid::new(owner_of(path.file_name()?.to_str()?)))).collect()
    }

    /// What pods left that are not in `known`.
    pub(crate) fn orphans(&self, known: &BTreeSet<String>) -> Vec<PathBuf> {
        let mut orphans = Vec::new();
        let logs = std::fs::read_dir(self.root.join("logs")).into_iter().flatten().flatten();
        for dir in std::iter::once(self.root.join("pods")).chain(logs.map(|dir| dir.path())) {
            let Ok(entries) = std::fs::read_dir(dir) else { continue };
            for entry in entries.flatten() {
                let name = entry.file_name();
                let uid = name.to_str().map(owner_of);
                if uid.is_some_and(|uid| !known.contains(uid)) {
                    orphans.push(entry.path());
                }
            }
        }
        let in_memory = self.memory().and_then(|root| std::fs::read_dir(root).ok());
        let unknown = |name: &std::ffi::OsStr| name.to_str().is_some_and(|uid| !known.contains(uid));
        let entries = in_memory.into_iter().flatten().flatten();
        orphans.extend(entries.filter(|entry| unknown(&entry.file_name())).map(|entry| entry.path()));
        orphans
    }
}

/// Returns the UID in a name of the form `<uid>` or `<namespace>_<name>_<uid>_<container>.<n>.log`.
fn owner_of(name: &str) -> &str {
    name.split('_').nth(2).unwrap_or(name)
}

/// What is to go of a pod.
#[derive(Clone, Debug)]
pub(crate) struct Removal {
    pub(crate) layout: Layout,
    pub(crate) pod: PodRef,
    pub(crate) keep: Keep,
}

impl Removal {
    /// Blocks.
    pub(crate) fn run(&self) {
        let PodRef { namespace, name, uid } = &self.pod;
        match self.keep {
            Keep::Nothing => self.layout.remove_pod(namespace, name, uid),
            Keep::Logs => self.layout.remove_files(uid),
        }
    }
}

/// Removes what [`Layout::orphans`] found.
pub(crate) fn remove_orphans(orphans: &[PathBuf]) {
    for path in orphans {
        tracing::info!(path = %path.display(), "removing the files of a deleted Pod");
        let removed = if path.is_dir() { dhow_files::remove_dir_all(path) } else { std::fs::remove_file(path) };
        remove(removed, path);
    }
}

/// The text, if it is one ordinary component of a path.
pub(crate) fn component(text: &str) -> Option<&str> {
    let plain = !text.is_empty() && text != "." && text != ".." && !text.contains(['/', '\\', '\0']);
    plain.then_some(text)
}

/// Logs the failure of a removal, unless the file was gone already.
pub(crate) fn remove(result: io::Result<()>, path: &Path) {
    match result {
        Err(err) if err.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(path = %path.display(), %err, "removing the files of a Pod failed");
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn names_cannot_leave_the_directory() {
        let layout = Layout::new(Path::new("/d"));
        for (uid, volume, ok) in [("u1", "v", true), ("..", "v", false), ("u1", "a/b", false), ("", "v", false)] {
            assert_eq!(layout.volume(&Uid::new(uid), volume).is_some(), ok, "{uid} {volume}");
        }
    }

    #[test]
    fn volumes_of_the_node_are_told_from_directories_of_the_machine() {
        let dir = tempfile::tempdir().unwrap();
        let uid = Uid::new("u1");
        let layout = Layout::new(dir.path());
        let in_memory = layout.memory_volume(&uid, "v").map(|(_, volume)| volume);
        let own = [layout.volume(&uid, "v"), layout.local_volume("pvc-1"), in_memory];
        assert!(own.iter().flatten().all(|volume| layout.owns(volume)), "{own:?}");
        assert!(!layout.owns(Path::new("/mnt/disk")) && !layout.owns(Path::new("/dev/shm/other")));
    }

    #[test]
    fn orphans_go_and_known_pods_stay() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path());
        std::fs::create_dir(dir.path().join("pods")).unwrap();
        layout.create().unwrap();
        for name in ["pods", "volumes", "logs", "images", "compiled"] {
            let mode = std::fs::metadata(dir.path().join(name)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o700, "{name}");
        }
        let log = |uid: &str, container: &str| {
            let pod = json!({"metadata": {"namespace": "ns", "name": "web", "uid": uid}});
            layout.logs(&serde_json::from_value(pod).unwrap(), container).unwrap().file(0)
        };
        let logs = [("u1", "c"), ("u1", "d"), ("u2", "c"), ("u11", "c")].map(|(uid, container)| log(uid, container));
        for path in ["pods/u1/volumes/v", "pods/u2"] {
            std::fs::create_dir_all(dir.path().join(path)).unwrap();
        }
        for log in &logs {
            std::fs::create_dir_all(log.parent().unwrap()).unwrap();
            std::fs::write(log, "").unwrap();
        }
        let left = |path: &str| dir.path().join(path).exists();
        let logs_left = || logs.each_ref().map(|log| log.exists());
        remove_orphans(&layout.orphans(&["u1", "u11"].map(str::to_owned).into()));
        assert!(left("pods/u1/volumes/v") && !left("pods/u2"));
        assert_eq!(logs_left(), [true, true, false, true]);
        layout.remove_pod("ns", "web", &Uid::new("u1"));
        assert!(!left("pods/u1"));
        assert_eq!(logs_left(), [false, false, false, true]);
    }

    #[test]
    fn logs_have_names_that_a_file_can_have() {
        let layout = Layout::new(Path::new("/d"));
        let long = "n".repeat(253);
        for (name, uid, container, expected) in [
            ("web", "0a1b", "c", Some("/d/logs/0a/ns_web_0a1b_c.0.log".to_owned())),
            (long.as_str(), "0a1b", "c", Some(format!("/d/logs/0a/ns_{}_0a1b_c.0.log", &long[..63]))),
            ("web", "0a1b", "../c", None),
            ("web", "../c", "c", None),
            ("a/b", "0a1b", "c", None),
        ] {
            let pod = json!({"metadata": {"namespace": "ns", "name": name, "uid": uid}});
            let logs = layout.logs(&serde_json::from_value(pod).unwrap(), container);
            assert_eq!(logs.map(|logs| logs.file(0)), expected.map(PathBuf::from), "{name} {uid} {container}");
        }
    }

    /// A command that was begun as its attempt ended may have made them again.
    #[tokio::test]
    async fn what_any_attempt_left_goes_before_the_next() {
        let dir = tempfile::tempdir().unwrap();
        let uid = Uid::new("u1");
        let layout = Layout::new(dir.path());
        let dirs = |container: &str, attempt: u32| {
            let AttemptDir { on_disk, in_memory } = layout.private(&uid, container, attempt).unwrap();
            [Some(on_disk), in_memory.map(|(_, own)| own)].into_iter().flatten()
        };
        let all =
            || [("a", 0), ("a", 1), ("ab", 0)].into_iter().flat_map(|(container, attempt)| dirs(container, attempt));
        all().for_each(|dir| std::fs::create_dir_all(dir).unwrap());
        layout.private(&uid, "a", 2).unwrap().of_all_attempts().remove().await;
        assert!(all().filter(|dir| dir.exists()).eq(dirs("ab", 0)));
        layout.free_memory(&uid);
    }

    #[test]
    fn the_logs_of_the_two_latest_attempts_stay() {
        let dir = tempfile::tempdir().unwrap();
        let logs = ContainerLogs { dir: dir.path().to_owned(), of: "pod_".to_owned() }.container("c");
        for name in ["c.0.log", "c.1.log", "c.1.log.1", "c.1.core", "c.2.log", "c.2.core", "c.3.log", "cc.0.log"] {
            std::fs::write(dir.path().join(format!("pod_{name}")), "").unwrap();
        }
        (0..2).for_each(|attempt| std::fs::write(logs.exit(attempt), "").unwrap());
        logs.prune(2, &[]);
        assert_eq!((logs.latest(), logs.latest_core()), (Some(3), Some(logs.core(2))));
        let mut left: Vec<_> = std::fs::read_dir(dir.path()).unwrap().flatten().map(|e| e.file_name()).collect();
        left.sort();
        assert_eq!(left, ["pod_c.1.exit", "pod_c.2.core", "pod_c.2.log", "pod_c.3.log", "pod_cc.0.log"]);
    }
}
