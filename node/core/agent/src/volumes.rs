//! Plans the content of a Pod's volumes and their mounts in containers.

use std::cell::RefCell;
use std::collections::BTreeMap;

use dhow_runtime_contract::PullPolicy;

use crate::container::pull_policy;
use crate::env::{self, ConfigFault, Entries, Objects, PodLocation, References};
use crate::k8s::{Container, DownwardAPIVolumeFile, KeyToPath, Pod, ProjectedVolumeSource, Volume, VolumeMount};

pub mod api_access;
mod budget;
mod certificates;
mod claims;
mod shared;
mod tokens;

use budget::Budget;
pub use budget::FileBytes;
pub use certificates::{CertificateRequest, Credential, TrustBundle};
use claims::claimed;
pub use claims::{
    CREATED_ANNOTATION, DATA_FINALIZER, LOCAL_DRIVER, PersistentVolume, PersistentVolumeSpec, Replication, claim_name,
    directory, size, to_release,
};
pub use shared::SharedVolume;
pub use tokens::TokenRequest;

/// One volume of a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumePlan {
    /// Its name in the pod.
    pub name: String,
    /// What it holds.
    pub content: VolumeContent,
}

/// What a volume holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VolumeContent {
    /// Whatever the containers write, as long as the pod exists; or as long as it runs, if it is kept in memory.
    Empty {
        /// Whether it is kept in memory.
        in_memory: bool,
    },
    /// A directory of this node that outlives pods.
    Local {
        /// How its volume names it.
        handle: String,
        /// The name of the PersistentVolume.
        volume: String,
        /// Whether a node has reported the directory's creation. If it is missing then, its data is lost.
        was_created: bool,
        /// True if the volume has a replication record. Then that decides where it can be mounted, and creates it.
        is_replicated: bool,
        /// The size beyond which writes fail, if it is enforced.
        size_limit: Option<u64>,
    },
    /// A directory in a network file system.
    Shared(SharedVolume),
    /// These files; replaced together when one of them changes. Read-only.
    Files {
        /// By relative path.
        files: BTreeMap<String, FilePlan>,
        /// Whether secrets or tokens may be among them, so that no disk should have them.
        secret: bool,
    },
    /// The files of an image. Read-only.
    Image {
        /// The image.
        reference: String,
        /// When it is fetched.
        policy: PullPolicy,
    },
    HostPath {
        path: String,
        /// `type`: whether it must exist and as what.
        kind: String,
    },
}

/// One file of a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilePlan {
    /// Its content.
    pub bytes: Vec<u8>,
    /// Its permission bits.
    pub mode: u32,
}

/// One mount of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MountPlan {
    /// The volume's name in the pod.
    pub volume: String,
    /// The part of the volume that is mounted; empty for all of it.
    pub sub_path: String,
    /// Where the container sees it.
    pub guest: String,
    /// Whether writes fail.
    pub read_only: bool,
    /// Whether the container keeps what is there when it starts: a part of a volume whose files are replaced together.
    pub frozen: bool,
    /// Whether its files can outlive the Pod: it is a claim or a `hostPath`.
    pub is_persistent: bool,
}

/// Why a volume cannot be made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VolumeFault {
    /// What the volume's content comes from is missing.
    #[error("MountVolume.SetUp failed for volume \"{volume}\" : {fault}")]
    Source {
        /// The volume's name in the pod.
        volume: String,
        /// What is missing.
        fault: ConfigFault,
    },
    /// A listed key is missing.
    #[error("MountVolume.SetUp failed for volume \"{volume}\" : references non-existent {kind} key: {key}")]
    NoKey {
        /// The volume's name in the pod.
        volume: String,
        /// `config` or `secret`.
        kind: &'static str,
        /// The missing key.
        key: String,
    },
    /// The claim does not exist, is not bound, or is not for this pod.
    #[error("MountVolume.SetUp failed for volume \"{volume}\" : {why}")]
    Claim {
        /// The volume's name in the pod.
        volume: String,
        /// What is wrong with the claim.
        why: String,
    },
    /// A token, a certificate or a trust bundle is not there.
    #[error("MountVolume.SetUp failed for volume \"{volume}\" : {why}")]
    NoCredential {
        /// The volume's name in the pod.
        volume: String,
        /// Why there is none.
        why: String,
    },
    /// `subPathExpr` names a variable that the container does not have.
    #[error("container cannot mount volume \"{volume}\": missing value for \"{variable}\"")]
    NoVariable {
        /// The volume's name in the pod.
        volume: String,
        /// The missing variable.
        variable: String,
    },
    #[error(
        "MountVolume.SetUp failed for volume \"{volume}\" : the files of the Pod's configMap, secret, downwardAPI and projected volumes exceed its limit of {mebibytes} MiB; mount fewer files, put them into an image, or raise the Pod's memory limit (up to 128Mi counts)"
    )]
    TooLarge { volume: String, mebibytes: usize },
    /// A path that leaves the volume.
    #[error("MountVolume.SetUp failed for volume \"{volume}\" : path `{path}` must stay inside the volume")]
    Path {
        /// The volume's name in the pod.
        volume: String,
        /// The bad path.
        path: String,
    },
    /// A kind of volume that this node does not have.
    #[error(
        "MountVolume.SetUp failed for volume \"{volume}\" : this node does not support this volume type; use emptyDir, configMap, secret, downwardAPI, projected, image or persistentVolumeClaim"
    )]
    Unsupported {
        /// The volume's name in the pod.
        volume: String,
    },
    /// A medium of an `emptyDir` that this node does not have. A secret may be meant for memory: it must not land on a disk.
    #[error(
        "MountVolume.SetUp failed for volume \"{volume}\" : unknown storage medium \"{medium}\"; use Memory, or omit it to use the disk"
    )]
    Medium {
        /// The volume's name in the pod.
        volume: String,
        /// The medium as the pod names it.
        medium: String,
    },
    /// A mount names a volume that the pod does not have.
    #[error("container mounts volume \"{0}\", which the pod does not have")]
    NoVolume(String),
}

/// The objects that a pod's volumes need.
pub fn references(pod: &Pod) -> References {
    let mut refs = References::default();
    for volume in volumes(pod) {
        refs.config_maps.extend(volume.config_map.as_ref().map(|s| s.name.clone()));
        refs.secrets.extend(volume.secret.as_ref().and_then(|s| s.secret_name.clone()));
        refs.claims.extend(claim_name(pod, volume));
        for source in volume.projected.iter().flat_map(|p| p.sources.iter().flatten()) {
            refs.config_maps.extend(source.config_map.as_ref().map(|s| s.name.clone()));
            refs.secrets.extend(source.secret.as_ref().map(|s| s.name.clone()));
            refs.tokens.extend(source.service_account_token.as_ref().map(|s| TokenRequest::of(pod, s)));
            refs.certificates.extend(source.pod_certificate.as_deref().map(CertificateRequest::of));
            refs.has_trust_bundles |= source.cluster_trust_bundle.is_some();
        }
    }
    refs
}

/// Whether a pod has volumes whose content may change while it runs.
pub fn changeable(pod: &Pod) -> bool {
    volumes(pod)
        .any(|v| v.config_map.is_some() || v.secret.is_some() || v.downward_api.is_some() || v.projected.is_some())
}

/// Whether a pod has volumes in memory that it writes to.
pub fn in_memory(pod: &Pod) -> bool {
    volumes(pod).filter_map(|v| v.empty_dir.as_ref()).any(|dir| dir.medium.as_deref() == Some("Memory"))
}

/// Returns the content or the fault of each volume, and the size of their files.
pub fn plan(pod: &Pod, place: &PodLocation, objects: &Objects) -> (Vec<Result<VolumePlan, VolumeFault>>, FileBytes) {
    let mut budget = Budget::of(pod, place);
    let plan = |volume: &Volume| {
        Ok(VolumePlan { name: volume.name.clone(), content: content(pod, volume, place, objects, &mut budget)? })
    };
    (volumes(pod).map(plan).collect(), budget.used)
}

/// Where a container sees which volumes, in the order of its spec.
pub fn mounts(pod: &Pod, container: &Container, env: &[(String, String)]) -> Result<Vec<MountPlan>, VolumeFault> {
    let Some(mounts) = &container.volume_mounts else { return Ok(Vec::new()) };
    let values = env::referenced(env, mounts.iter().filter_map(|mount| mount.sub_path_expr.as_ref()));
    let value = |name: &str| values.get(name).copied();
    let by_name: BTreeMap<&str, &Volume> = volumes(pod).map(|volume| (volume.name.as_str(), volume)).collect();
    let mount = |m: &VolumeMount| {
        let volume = by_name.get(m.name.as_str()).ok_or_else(|| VolumeFault::NoVolume(m.name.clone()))?;
        let sub_path = match (&m.sub_path, &m.sub_path_expr) {
            (_, Some(expr)) if !expr.is_empty() => expanded(&m.name, expr, value)?,
            (path, _) => path.clone().unwrap_or_default(),
        };
        let Some(sub_path) = plain(&sub_path) else {
            return Err(VolumeFault::Path { volume: m.name.clone(), path: sub_path });
        };
        let files = volume.config_map.is_some()
            || volume.secret.is_some()
            || volume.downward_api.is_some()
            || volume.projected.is_some()
            || volume.image.is_some();
        let claimed = volume.persistent_volume_claim.as_ref().is_some_and(|source| source.read_only == Some(true));
        let read_only = files || claimed || m.read_only == Some(true);
        let frozen = files && !sub_path.is_empty();
        let is_persistent = !files && volume.empty_dir.is_none();
        Ok(MountPlan {
            volume: m.name.clone(),
            sub_path,
            guest: absolute(&m.mount_path),
            read_only,
            frozen,
            is_persistent,
        })
    };
    mounts.iter().map(mount).collect()
}

fn expanded<'a>(volume: &str, expr: &str, value: impl Fn(&str) -> Option<&'a str>) -> Result<String, VolumeFault> {
    let missing = RefCell::new(None);
    let found = env::expand(expr, |name: &str| {
        let found = value(name);
        if found.is_none() {
            missing.borrow_mut().get_or_insert_with(|| name.to_owned());
        }
        found
    });
    match missing.into_inner() {
        None => Ok(found),
        Some(variable) => Err(VolumeFault::NoVariable { volume: volume.to_owned(), variable }),
    }
}

fn volumes(pod: &Pod) -> impl Iterator<Item = &Volume> {
    pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten())
}

fn content(
    pod: &Pod,
    volume: &Volume,
    place: &PodLocation,
    objects: &Objects,
    budget: &mut Budget<'_>,
) -> Result<VolumeContent, VolumeFault> {
    let mut files = Files { volume: &volume.name, is_secret: shows_secrets(volume), files: BTreeMap::new(), budget };
    if let Some(source) = &volume.config_map {
        let wanted = Wanted::config_map(&source.name, source.items.as_deref(), source.optional, source.default_mode);
        files.add(&wanted, objects.config_maps.get(&source.name).map(|e| &**e))?;
    } else if let Some(source) = &volume.secret {
        let name = source.secret_name.clone().unwrap_or_default();
        let wanted = Wanted::secret(&name, source.items.as_deref(), source.optional, source.default_mode);
        files.add(&wanted, objects.secrets.get(&name).map(|e| &**e))?;
    } else if let Some(source) = &volume.downward_api {
        files.downward(pod, place, source.items.as_deref(), source.default_mode)?;
    } else if let Some(source) = &volume.projected {
        projected(pod, place, objects, source, &mut files)?;
    } else if let Some(source) = &volume.image {
        let reference = source.reference.clone().unwrap_or_default();
        let policy = pull_policy(source.pull_policy.as_deref(), &reference);
        return Ok(VolumeContent::Image { reference, policy });
    } else if let Some(source) = &volume.host_path {
        return Ok(VolumeContent::HostPath {
            path: source.path.clone(),
            kind: source.type_.clone().unwrap_or_default(),
        });
    } else if let Some(source) = &volume.empty_dir {
        return match source.medium.as_deref().unwrap_or_default() {
            "" => Ok(VolumeContent::Empty { in_memory: false }),
            "Memory" => Ok(VolumeContent::Empty { in_memory: true }),
            other => Err(VolumeFault::Medium { volume: volume.name.clone(), medium: other.to_owned() }),
        };
    } else if let Some(name) = claim_name(pod, volume) {
        return claimed(pod, &name, place, objects)
            .map_err(|why| VolumeFault::Claim { volume: volume.name.clone(), why })?
            .ok_or_else(|| VolumeFault::Unsupported { volume: volume.name.clone() });
    } else {
        return Err(VolumeFault::Unsupported { volume: volume.name.clone() });
    }
    files.budget.add_sub_paths(&volume.name, files.is_secret, &files.files)?;
    Ok(VolumeContent::Files { files: files.files, secret: files.is_secret })
}

fn shows_secrets(volume: &Volume) -> bool {
    let mut projected = volume.projected.iter().flat_map(|p| p.sources.iter().flatten());
    volume.secret.is_some()
        || projected.any(|s| s.secret.is_some() || s.service_account_token.is_some() || s.pod_certificate.is_some())
}

fn projected(
    pod: &Pod,
    place: &PodLocation,
    objects: &Objects,
    source: &ProjectedVolumeSource,
    files: &mut Files<'_, '_>,
) -> Result<(), VolumeFault> {
    let mode = source.default_mode;
    let volume = files.volume;
    let missing = |why| VolumeFault::NoCredential { volume: volume.to_owned(), why };
    for source in source.sources.iter().flatten() {
        if let Some(s) = &source.config_map {
            let wanted = Wanted::config_map(&s.name, s.items.as_deref(), s.optional, mode);
            files.add(&wanted, objects.config_maps.get(&s.name).map(|e| &**e))?;
        } else if let Some(s) = &source.secret {
            let wanted = Wanted::secret(&s.name, s.items.as_deref(), s.optional, mode);
            files.add(&wanted, objects.secrets.get(&s.name).map(|e| &**e))?;
        } else if let Some(s) = &source.downward_api {
            files.downward(pod, place, s.items.as_deref(), mode)?;
        } else if let Some(s) = &source.service_account_token {
            let wish = TokenRequest::of(pod, s);
            let none = || Err(format!("no token for service account \"{}\"", wish.account));
            let token = objects.tokens.get(&wish).cloned().unwrap_or_else(none);
            files.put(&s.path, token.map_err(missing)?.as_bytes(), mode)?;
        } else if let Some(s) = &source.cluster_trust_bundle {
            files.put(&s.path, certificates::anchors(s, &objects.trust_bundles).map_err(missing)?.as_bytes(), mode)?;
        } else if let Some(s) = &source.pod_certificate {
            let none = || Err(format!("no certificate from the signer \"{}\"", s.signer_name));
            let credential = objects.certificates.get(&CertificateRequest::of(s)).cloned().unwrap_or_else(none);
            credential
                .map_err(missing)?
                .files(s)
                .try_for_each(|(path, text)| files.put(path, text.as_bytes(), mode))?;
        } else {
            return Err(VolumeFault::Unsupported { volume: files.volume.to_owned() });
        }
    }
    Ok(())
}

/// What a volume takes from a ConfigMap or a Secret.
struct Wanted<'a> {
    kind: &'static str,
    missing: ConfigFault,
    items: &'a [KeyToPath],
    optional: bool,
    mode: Option<i32>,
}

impl<'a> Wanted<'a> {
    fn config_map(name: &str, items: Option<&'a [KeyToPath]>, optional: Option<bool>, mode: Option<i32>) -> Self {
        let missing = ConfigFault::NoConfigMap(name.to_owned());
        Self { kind: "config", missing, items: items.unwrap_or_default(), optional: optional == Some(true), mode }
    }

    fn secret(name: &str, items: Option<&'a [KeyToPath]>, optional: Option<bool>, mode: Option<i32>) -> Self {
        let missing = ConfigFault::NoSecret(name.to_owned());
        Self { kind: "secret", missing, items: items.unwrap_or_default(), optional: optional == Some(true), mode }
    }
}

/// The files of one volume, as they are collected.
struct Files<'a, 'pod> {
    volume: &'a str,
    is_secret: bool,
    budget: &'a mut Budget<'pod>,
    files: BTreeMap<String, FilePlan>,
}

impl Files<'_, '_> {
    fn add(&mut self, wanted: &Wanted<'_>, found: Option<&Entries>) -> Result<(), VolumeFault> {
        let Some(found) = found else {
            if wanted.optional {
                return Ok(());
            }
            return Err(VolumeFault::Source { volume: self.volume.to_owned(), fault: wanted.missing.clone() });
        };
        if wanted.items.is_empty() {
            for (key, bytes) in found.data.iter().chain(&found.binary) {
                self.put(key, bytes, wanted.mode)?;
            }
            return Ok(());
        }
        for item in wanted.items {
            match found.data.get(&item.key).or_else(|| found.binary.get(&item.key)) {
                Some(bytes) => self.put(&item.path, bytes, item.mode.or(wanted.mode))?,
                None if wanted.optional => {}
                None => {
                    let volume = self.volume.to_owned();
                    let key = item.key.clone();
                    return Err(VolumeFault::NoKey { volume, kind: wanted.kind, key });
                }
            }
        }
        Ok(())
    }

    fn downward(
        &mut self,
        pod: &Pod,
        place: &PodLocation,
        items: Option<&[DownwardAPIVolumeFile]>,
        mode: Option<i32>,
    ) -> Result<(), VolumeFault> {
        for item in items.unwrap_or_default() {
            let text = match (&item.field_ref, &item.resource_field_ref) {
                (Some(r), _) => env::field(pod, place, &r.field_path),
                (None, Some(r)) => env::resource(pod, None, r, place),
                (None, None) => Ok(String::new()),
            };
            let text = text.map_err(|fault| VolumeFault::Source { volume: self.volume.to_owned(), fault })?;
            self.put(&item.path, text.as_bytes(), item.mode.or(mode))?;
        }
        Ok(())
    }

    fn put(&mut self, path: &str, bytes: &[u8], mode: Option<i32>) -> Result<(), VolumeFault> {
        if !stays_inside(path) || path.starts_with("..") {
            return Err(VolumeFault::Path { volume: self.volume.to_owned(), path: path.to_owned() });
        }
        let mode = mode.map_or(0o644, |m| u32::try_from(m).unwrap_or(0o644) & 0o777);
        self.budget.add(self.volume, self.is_secret, path, bytes.len())?;
        self.files.insert(path.to_owned(), FilePlan { bytes: bytes.to_vec(), mode });
        Ok(())
    }
}

/// A path of a container as its programs write it: they find nothing at `/data` if what they are given is called `/data/`.
fn absolute(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

/// A relative path of ordinary components; `None` if it is none.
fn plain(path: &str) -> Option<String> {
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty() && *part != ".").collect();
    (!path.starts_with('/') && !parts.contains(&"..")).then(|| parts.join("/"))
}

/// Whether a relative path has only ordinary components.
fn stays_inside(path: &str) -> bool {
    !path.starts_with('/') && path.split('/').all(|part| !part.is_empty() && part != "." && part != "..")
}

#[cfg(test)]
mod tests;
