//! Creates and populates a Pod's volumes.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dhow_agent::k8s::Pod;
use dhow_agent::volumes::{self, MountPlan, SharedVolume, TokenRequest, VolumeContent, VolumePlan};
use dhow_image::Image;
use dhow_runtime_contract::Mount;
use dhow_types::{Chain, IpPair, Uid};
use parking_lot::{Mutex, MutexGuard};

use super::claim::MountedClaim;
use super::gates::Use;
use super::{DiskError, VolumeDir, former, local, mount, open_to_all, remove_if_there, write_files};
use crate::accounting::set_up_memory::Reserved;
use crate::layout::{AttemptDir, Layout, Removal, in_memory};
use crate::volumes::host_path::HostPaths;
use crate::volumes::mounter::Mounter;
use crate::volumes::shares::Shares;

/// What a volume should hold, or why it cannot.
type Planned = Result<VolumePlan, String>;

/// The planned volumes of a Pod, with the memory of their files.
struct Plan {
    volumes: Vec<Planned>,
    /// For files that stay in memory.
    lasting: Reserved,
    /// For the others, until they are written.
    _passing: Reserved,
}

/// The volumes of a pod that is set up.
#[derive(Debug)]
pub(crate) struct PodVolumes {
    /// Where each lies, by its name in the pod.
    pub(crate) places: BTreeMap<String, VolumeDir>,
    /// The images whose files are among them.
    pub(crate) images: Vec<Image>,
    /// The PersistentVolume of each local volume, by its name in the pod.
    local: BTreeMap<String, String>,
    /// The volumes that are in shares, by their names in the Pod.
    in_shares: BTreeMap<String, SharedVolume>,
    /// The claims whose directories are on this node, by their names in the Pod.
    claims: BTreeMap<String, MountedClaim>,
    /// Keep the claims on this node.
    _uses: Vec<Use>,
    /// The enforced sizes of local volumes, by their names in the Pod.
    pub(crate) size_limits: BTreeMap<String, u64>,
    /// Whether it has files that were made when a program looked for them.
    late_files: AtomicBool,
    /// What removes the pod's files, once that has begun: then none is replaced any more. Held while they are replaced, and
    /// while others need them to stay as they are.
    removal: Mutex<Option<Removal>>,
    /// The memory of its Secrets and tokens.
    memory: Mutex<Reserved>,
}

impl From<BTreeMap<String, VolumeDir>> for PodVolumes {
    fn from(places: BTreeMap<String, VolumeDir>) -> Self {
        Self {
            places,
            images: Vec::new(),
            local: BTreeMap::new(),
            in_shares: BTreeMap::new(),
            claims: BTreeMap::new(),
            _uses: Vec::new(),
            size_limits: BTreeMap::new(),
            late_files: AtomicBool::new(false),
            removal: Mutex::default(),
            memory: Mutex::default(),
        }
    }
}

impl PodVolumes {
    fn lock(&self) -> MutexGuard<'_, Option<Removal>> {
        self.removal.lock()
    }

    /// Makes volumes of files hold what is planned for them now, unless they are being removed. One that cannot have it stays
    /// as it is and holds no other back; gives the first fault.
    fn replace_files(&self, plans: Vec<Planned>) -> Result<(), String> {
        let removal = self.lock();
        let replace = |plan: Planned| {
            let VolumePlan { name, content } = plan?;
            if let (None, VolumeContent::Files { files, .. }, Some(place)) =
                (&*removal, &content, self.places.get(&name))
            {
                write_files(&place.root, files).map_err(|err| failed(&name, &err))?;
            }
            Ok(())
        };
        plans.into_iter().map(replace).fold(Ok(()), Result::and)
    }

    /// Whether a program has looked for files that are made then.
    pub(crate) fn has_late_files(&self) -> bool {
        self.late_files.load(Ordering::Relaxed)
    }

    /// Whether there is nothing that could have been written to.
    pub(crate) fn are_empty(&self) -> bool {
        self.places.is_empty() && !self.has_late_files()
    }

    /// Checks that its shares are mounted and respond, before a container's mounts take one of the node's disk threads.
    pub(crate) async fn check_shares(&self, shares: &Shares) -> Result<(), String> {
        for volume in self.in_shares.values() {
            Box::pin(shares.open(volume)).await?;
        }
        Ok(())
    }

    /// A mount of a container, for which `private` is.
    pub(crate) fn mount(&self, plan: &MountPlan, private: &AttemptDir) -> Result<Mount, String> {
        let name = &plan.volume;
        let place = self.places.get(name).ok_or_else(|| format!("volume \"{name}\" is not set up"))?;
        // Else half of a part might be gone before the container has it. For others nobody waits: a disk may hang.
        let _unchanged = plan.frozen.then(|| self.lock());
        let mounted = match self.local.get(name) {
            // `mount` would create it, empty.
            Some(volume) if !place.root.exists() => Err(DiskError::Vanished(volume.clone())),
            _ => self.claims.get(name).map_or_else(|| mount(place, plan, private), |claim| claim.mount(plan)),
        };
        mounted.map_err(|err| format!("mounting volume \"{name}\": {}", Chain(&err)))
    }

    /// Removes the pod's files when nobody replaces them, and lets nobody do it from now on. Blocks.
    pub(crate) fn remove(&self, removal: Removal) {
        *self.lock() = Some(removal.clone());
        removal.run();
    }

    /// For who has made files for a container: nobody has waited for them if its start was given up, and if the pod was
    /// removed meanwhile, they go as well.
    pub(crate) fn settle(&self) {
        let removal = self.lock().clone();
        if let Some(removal) = removal {
            removal.run();
        }
    }
}

fn failed(volume: &str, err: &DiskError) -> String {
    format!("MountVolume.SetUp failed for volume \"{volume}\" : {}", Chain(err))
}

/// Makes the pod's volumes hold what they should.
pub(crate) async fn set_up(mounter: &Mounter, uid: &Uid, pod: &Pod, ips: IpPair) -> Result<PodVolumes, String> {
    if pod.spec.as_ref().is_none_or(|s| s.volumes.as_ref().is_none_or(Vec::is_empty)) {
        return Ok(BTreeMap::new().into());
    }
    let Plan { volumes: plans, lasting, _passing } = Box::pin(plan(mounter, uid, pod, ips)).await?;
    let plans = plans.into_iter().collect::<Result<Vec<_>, _>>()?;
    let mut images = BTreeMap::new();
    let mut share_dirs = BTreeMap::new();
    let mut in_shares = BTreeMap::new();
    for VolumePlan { name, content } in &plans {
        let failed = |why| format!("MountVolume.SetUp failed for volume \"{name}\" : {why}");
        if let VolumeContent::Shared(volume) = content {
            share_dirs.insert(name.clone(), Box::pin(mounter.shares.open(volume)).await.map_err(failed)?);
            in_shares.insert(name.clone(), SharedVolume { was_created: true, ..volume.clone() });
        }
        if let VolumeContent::Image { reference, policy } = content {
            let pulled = Box::pin(mounter.images.pull_files(&mounter.objects, pod, reference, *policy)).await;
            images.insert(name.clone(), pulled.map_err(failed)?);
        }
    }
    Box::pin(former::take_over(mounter, pod, &plans)).await?;
    let node = Disk { layout: mounter.layout.clone(), host_paths: mounter.host_paths.clone() };
    let uid = uid.clone();
    // A restored store may lack the volumes of a kept Pod, and would refuse the report.
    let is_kept = mounter.objects.last_known().keeps(uid.as_str());
    let unreported = if is_kept { Vec::new() } else { local::unreported(&plans) };
    let local = local::volumes(&plans);
    let size_limits = local::size_limits(&plans);
    let registry = mounter.registry.clone();
    let _uses = Box::pin(mounter.gates.enter(&plans)).await?;
    let volumes = mounter
        .on_disk(namespace(pod), move || {
            let prepare = |VolumePlan { name, content }: VolumePlan| {
                let place = match images.get(&name).map(|(_, files)| files).or(share_dirs.get(&name)) {
                    Some(dir) => dir.clone().into(),
                    None => node.prepare(&uid, &name, &content).map_err(|err| failed(&name, &err))?,
                };
                Ok((name, place))
            };
            let places = plans.into_iter().map(prepare).collect::<Result<BTreeMap<_, _>, String>>()?;
            let claim =
                |name: &String| MountedClaim::open(&registry, &places[name].root, size_limits.get(name).copied());
            Ok(PodVolumes {
                images: images.into_values().map(|(image, _)| image).collect(),
                claims: local.keys().map(|name| (name.clone(), claim(name))).collect(),
                local,
                in_shares,
                _uses,
                memory: Mutex::new(lasting),
                size_limits,
                ..places.into()
            })
        })
        .await?;
    for volume in unreported {
        Box::pin(local::report_created(mounter, &volume)).await?;
    }
    Ok(volumes)
}

/// Makes the files in the volumes of a pod that runs be what their sources say now.
pub(crate) async fn refresh(
    mounter: &Mounter,
    uid: &Uid,
    pod: &Pod,
    ips: IpPair,
    volumes: Arc<PodVolumes>,
) -> Result<(), String> {
    let Plan { volumes: plans, lasting, _passing } = plan(mounter, uid, pod, ips).await?;
    let replace = move || {
        let replaced = volumes.replace_files(plans);
        let mut memory = volumes.memory.lock();
        // After a fault, some volumes keep their old files.
        if replaced.is_ok() || lasting.bytes() > memory.bytes() {
            *memory = lasting;
        }
        replaced
    };
    mounter.on_disk(namespace(pod), replace).await
}

/// Creates or refreshes the only volume of `alone` when a program accesses it, and returns its directory.
pub(crate) async fn make_on_demand(
    mounter: &Mounter,
    uid: &Uid,
    alone: &Pod,
    ips: IpPair,
    volumes: &Arc<PodVolumes>,
) -> Result<PathBuf, String> {
    let plans = plan(mounter, uid, alone, ips).await?.volumes;
    let VolumePlan { name, content } = plans.into_iter().next().ok_or("the pod has no such volume")??;
    let node = Disk { layout: mounter.layout.clone(), host_paths: mounter.host_paths.clone() };
    let uid = uid.clone();
    let volumes = volumes.clone();
    mounter
        .on_disk(namespace(alone), move || {
            let removal = volumes.lock();
            if removal.is_some() {
                return Err("the Pod no longer exists".to_owned());
            }
            volumes.late_files.store(true, Ordering::Relaxed);
            node.prepare(&uid, &name, &content).map(|place| place.path()).map_err(|err| failed(&name, &err))
        })
        .await
}

/// What the volumes should hold, as their sources are now.
async fn plan(mounter: &Mounter, uid: &Uid, pod: &Pod, ips: IpPair) -> Result<Plan, String> {
    let references = volumes::references(pod);
    let (mut objects, _sources) = mounter.objects.fetch(namespace(pod), &references, &mounter.memory).await?;
    objects.tokens = if mounter.objects.is_offline() || mounter.objects.last_known().keeps(uid.as_str()) {
        // Tokens are never saved. Their files stay empty until a control node knows the Pod.
        let last =
            |request: TokenRequest| (request.clone(), Ok(mounter.tokens.last(uid, &request).unwrap_or_default()));
        references.tokens.into_iter().map(last).collect()
    } else {
        mounter.tokens.of(uid, pod, references.tokens).await
    };
    if references.has_trust_bundles {
        objects.trust_bundles = Box::pin(mounter.certificates.trust_bundles()).await?;
    }
    if !references.certificates.is_empty() {
        objects.certificates = Box::pin(mounter.certificates.of(uid, pod, references.certificates)).await;
    }
    let copy = pod.clone();
    let location = mounter.location.of_pod(ips);
    let memory = mounter.memory.clone();
    let plan = move || {
        let (plans, bytes) = volumes::plan(&copy, &location, &objects);
        Ok(Plan {
            volumes: plans.into_iter().map(|plan| plan.map_err(|fault| fault.to_string())).collect(),
            lasting: memory.reserve(namespace(&copy), bytes.in_memory)?,
            _passing: memory.reserve(namespace(&copy), bytes.total - bytes.in_memory)?,
        })
    };
    mounter.compute(namespace(pod), plan).await
}

fn namespace(pod: &Pod) -> &str {
    pod.metadata.namespace.as_deref().unwrap_or_default()
}

/// Where volumes may lie.
struct Disk {
    layout: Layout,
    host_paths: HostPaths,
}

impl Disk {
    /// Makes the volume's content be there; gives the directory (or file) to mount. An `emptyDir` is made only when it
    /// is mounted.
    fn prepare(&self, uid: &Uid, name: &str, content: &VolumeContent) -> Result<VolumeDir, DiskError> {
        let own = || self.layout.volume(uid, name).ok_or_else(|| DiskError::BadName(name.to_owned()));
        match content {
            VolumeContent::Empty { in_memory: false } => own().map(VolumeDir::from),
            VolumeContent::Empty { in_memory: true } => {
                let dir = self.in_memory(uid, name)?;
                open_to_all(&dir)?;
                Ok(dir.into())
            }
            VolumeContent::Files { files, secret } => {
                let on_disk = own()?;
                if *secret {
                    let in_memory = self.in_memory(uid, name);
                    match in_memory.and_then(|dir| write_files(&dir, files).map(|_| dir)) {
                        Ok(dir) => {
                            // What an agent wrote that had no memory for it.
                            remove_if_there(fs::remove_dir_all(&on_disk), &on_disk)?;
                            return Ok(dir.into());
                        }
                        Err(err) => tracing::debug!(%uid, name, err = %Chain(&err), "a Secret is stored on disk"),
                    }
                }
                write_files(&on_disk, files)?;
                Ok(on_disk.into())
            }
            VolumeContent::Local { handle, volume, was_created, is_replicated, .. } => {
                let dir = self.layout.local_volume(handle).ok_or_else(|| DiskError::BadName(handle.clone()))?;
                // Replication tracks its own directories.
                if !is_replicated {
                    local::open(&dir, volume, *was_created)?;
                } else if !dir.try_exists().map_err(DiskError::Io)? {
                    return Err(DiskError::Lost(volume.clone()));
                }
                Ok(dir.into())
            }
            VolumeContent::HostPath { path, kind } => self.host_paths.open(path, kind),
            // It was opened before.
            VolumeContent::Shared(volume) => Err(DiskError::BadName(volume.handle.clone())),
            // Its files were fetched before.
            VolumeContent::Image { reference, .. } => Err(DiskError::BadName(reference.clone())),
        }
    }

    fn in_memory(&self, uid: &Uid, name: &str) -> Result<PathBuf, DiskError> {
        let (root, dir) = self.layout.memory_volume(uid, name).ok_or(DiskError::NoMemory)?;
        in_memory::make(&root, &dir).map_err(|_| DiskError::NoMemory)?;
        Ok(dir)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::container_files::ContainerFiles;
    use dhow_agent::volumes::FilePlan;
    use dhow_agent::{Keep, PodRef};
    use dhow_testing::{Capability, skip_unsupported};
    use serde_json::json;
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;

    fn files(word: &str, secret: bool) -> VolumeContent {
        let file = FilePlan { bytes: word.as_bytes().to_vec(), mode: 0o644 };
        VolumeContent::Files {
            files: BTreeMap::from([("a".to_owned(), file.clone()), ("sub/b".to_owned(), file)]),
            secret,
        }
    }

    fn plans(word: &str) -> Vec<Planned> {
        vec![Ok(VolumePlan { name: "v".to_owned(), content: files(word, false) })]
    }

    #[test]
    fn a_volume_that_cannot_be_refreshed_holds_no_other_back() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("file"), "no directory").unwrap();
        let places = ["file", "v"].map(|name| (name.to_owned(), VolumeDir::from(dir.path().join(name))));
        let volumes = PodVolumes::from(BTreeMap::from(places));
        let no_directory = Ok(VolumePlan { name: "file".to_owned(), content: files("x", false) });
        for (fault, word) in [(Err("no such key".to_owned()), "first"), (no_directory, "second")] {
            let all = [fault].into_iter().chain(plans(word)).collect();
            assert!(volumes.replace_files(all).is_err(), "it is to be tried again");
            assert_eq!(fs::read_to_string(dir.path().join("v/a")).unwrap(), word);
        }
    }

    #[test]
    fn an_empty_volume_has_the_permissions_of_kubernetes() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path());
        let uid = Uid::new("u1");
        let disk = Disk { layout: layout.clone(), host_paths: HostPaths::default() };
        let plan = MountPlan {
            volume: "v".to_owned(),
            sub_path: String::new(),
            guest: "/v".to_owned(),
            read_only: false,
            frozen: false,
            is_persistent: false,
        };
        for in_memory in [false, true] {
            let Ok(place) = disk.prepare(&uid, "v", &VolumeContent::Empty { in_memory }) else { continue };
            mount(&place, &plan, &layout.private(&uid, "c", 0).unwrap()).unwrap();
            assert_eq!(fs::metadata(place.path()).unwrap().permissions().mode() & 0o777, 0o777, "{in_memory}");
        }
        layout.free_memory(&uid);
    }

    #[test]
    fn a_local_volume_that_vanishes_is_not_created_again_for_a_container() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path());
        let uid = Uid::new("u1");
        let disk = Disk { layout: layout.clone(), host_paths: HostPaths::default() };
        let content = VolumeContent::Local {
            handle: "pvc-1".to_owned(),
            volume: "pv".to_owned(),
            was_created: false,
            is_replicated: false,
            size_limit: None,
        };
        let place = disk.prepare(&uid, "v", &content).unwrap();
        let local = local::volumes(&[VolumePlan { name: "v".to_owned(), content }]);
        let volumes = PodVolumes { local, ..BTreeMap::from([("v".to_owned(), place.clone())]).into() };
        let plan = MountPlan {
            volume: "v".to_owned(),
            sub_path: String::new(),
            guest: "/v".to_owned(),
            read_only: false,
            frozen: false,
            is_persistent: false,
        };
        let private = layout.private(&uid, "c", 0).unwrap();
        assert!(volumes.mount(&plan, &private).is_ok());
        fs::remove_dir(&place.root).unwrap();
        let error = volumes.mount(&plan, &private).err().unwrap();
        assert!(error.contains("`pv` is missing on this node") && !place.root.exists(), "{error}");
    }

    #[test]
    fn an_agent_that_stops_leaves_no_secrets_in_memory() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path());
        let uid = Uid::new("u1");
        let disk = Disk { layout: layout.clone(), host_paths: HostPaths::default() };
        let volumes =
            json!([{"name": "s", "secret": {"secretName": "s"}}, {"name": "e", "emptyDir": {"medium": "Memory"}}]);
        let pod: Pod = serde_json::from_value(json!({"spec": {"containers": [], "volumes": volumes}})).unwrap();
        let Ok(kept) = disk.prepare(&uid, "e", &VolumeContent::Empty { in_memory: true }) else {
            return skip_unsupported(Capability::Tmpfs);
        };
        let secret = disk.prepare(&uid, "s", &files("word", true)).unwrap();
        layout.forget_secrets(&uid, &pod);
        assert!(kept.root.is_dir() && !secret.root.exists());
        layout.free_memory(&uid);
    }

    #[test]
    fn secrets_lie_in_memory_if_the_host_has_such_that_is_the_agents_alone() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path());
        let uid = Uid::new("u1");
        let disk = Disk { layout: layout.clone(), host_paths: HostPaths::default() };
        let on_disk = |secret| {
            let place = disk.prepare(&uid, "v", &files("word", secret)).unwrap();
            assert_eq!(fs::read_to_string(place.root.join("sub/b")).unwrap(), "word");
            place.root.starts_with(dir.path())
        };
        assert!(on_disk(false));
        // Its name follows from the directory's, and an earlier one of that name may have left something.
        layout.free_memory(&uid);
        let Some((memory, _)) = layout.memory_volume(&uid, "v") else {
            assert!(on_disk(true));
            return skip_unsupported(Capability::Tmpfs);
        };
        assert!(!on_disk(true));
        assert!(!layout.volume(&uid, "v").unwrap().exists(), "nothing of it stays on the disk");
        fs::set_permissions(&memory, fs::Permissions::from_mode(0o755)).unwrap();
        assert!(on_disk(true), "others may look into the memory");
        layout.free_memory(&uid);
        assert!(!memory.exists());
    }

    /// A single file of a secret, mounted beside one of a ConfigMap.
    #[test]
    fn what_is_mounted_of_a_secret_lies_where_it_does() {
        let dir = tempfile::tempdir().unwrap();
        let disk = dir.path().join("disk");
        let memory = dir.path().join("memory");
        let private =
            AttemptDir { on_disk: disk.join("c/0"), in_memory: Some((memory.clone(), memory.join("u1/c.0"))) };
        let places = [("conf", disk.join("conf")), ("secret", memory.join("u1/secret"))];
        let volumes =
            PodVolumes::from(BTreeMap::from(places.map(|(name, dir)| (name.to_owned(), VolumeDir::from(dir)))));
        let all = ["conf", "secret"].map(|name| Ok(VolumePlan { name: name.to_owned(), content: files(name, false) }));
        volumes.replace_files(all.into()).unwrap();
        let mount = |volume: &str, sub_path: &str, guest: &str| {
            let volume = volume.to_owned();
            let sub_path = sub_path.to_owned();
            let guest = guest.to_owned();
            volumes
                .mount(
                    &MountPlan { volume, sub_path, guest, read_only: true, frozen: true, is_persistent: false },
                    &private,
                )
                .unwrap()
        };
        let mounted = vec![
            mount("secret", "a", "/etc/word"),
            mount("conf", "a", "/etc/conf"),
            mount("secret", "sub", "/sub"),
            mount("conf", "a", "/srv/conf"),
        ];
        let view = ContainerFiles::new(&private.on_disk, mounted, Vec::new(), Vec::new());
        let seen = |path: &str| fs::read_to_string(view.open(path).unwrap().path()).unwrap();
        let found = ["/etc/word", "/etc/conf", "/sub/b", "/srv/conf"].map(seen);
        assert_eq!(found, ["secret", "conf", "secret", "conf"]);
        assert_eq!(files_that_say("secret", &disk), 0);
        assert!(files_that_say("secret", &memory) > 0);
    }

    fn files_that_say(word: &str, dir: &Path) -> usize {
        let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap());
        let count = |entry: fs::DirEntry| match entry.file_type().unwrap() {
            kind if kind.is_dir() => files_that_say(word, &entry.path()),
            kind => usize::from(kind.is_file() && fs::read_to_string(entry.path()).unwrap() == word),
        };
        entries.map(count).sum()
    }

    #[test]
    fn nothing_is_written_to_what_is_removed() {
        let root = tempfile::tempdir().unwrap();
        let layout = Layout::new(root.path());
        for round in 0..50 {
            let uid = Uid::new(round.to_string());
            let volume = layout.volume(&uid, "v").unwrap();
            let pod = PodRef { namespace: "ns".to_owned(), name: "web".to_owned(), uid };
            let volumes = PodVolumes::from(BTreeMap::from([("v".to_owned(), VolumeDir::from(volume.clone()))]));
            volumes.replace_files(plans("first")).unwrap();
            std::thread::scope(|threads| {
                // Goes on for a while after the removal.
                threads.spawn(|| (0..50).for_each(|word| volumes.replace_files(plans(&word.to_string())).unwrap()));
                volumes.remove(Removal { layout: layout.clone(), pod, keep: Keep::Nothing });
            });
            assert!(!volume.exists(), "round {round}");
        }
    }
}
