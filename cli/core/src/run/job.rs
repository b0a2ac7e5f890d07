//! Builds the Job of `dhow run --job`.
//!
//! Its container is the toolbox, which only waits. The client copies the tool into it and runs it with `exec`. A tool
//! that was the container's own program would start before its files and its client arrive, and `attach` would miss its
//! first output. No registry is involved, so a user needs rights in only one namespace, and no other can read the data.

pub mod folder;
pub mod results;
pub mod start;

use super::extras::Extras;
use crate::project::objects::name_from;
use serde_json::{Value as Tree, json};
use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

/// The time for which a Job outlives its last renewal. The cluster then stops and deletes it.
pub const LEASE: Duration = Duration::from_secs(300);

/// The time between two renewals. Three in a row may fail.
pub const RENEWAL_PERIOD: Duration = Duration::from_secs(60);

/// The name of the Job's container.
pub const CONTAINER: &str = "tool";

/// The directory of a program that is not part of the folder.
pub const PROGRAM_DIRECTORY: &str = "/.dhow-job";

/// The part of a Job's name that comes from the tool's. With the suffix, it fits into a label.
const STEM_BYTES_MAX: usize = 48;

/// A folder of this machine, and its place in the container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory {
    /// The path on this machine.
    pub host: PathBuf,
    /// The absolute path in the container.
    pub guest: PathBuf,
}

/// One run of a tool.
#[derive(Clone, Debug)]
pub struct Job {
    /// The name of the object.
    pub name: String,
    /// The name of the toolbox's image.
    pub image: &'static str,
    /// The path of the tool in the container, and its arguments.
    pub command: Vec<String>,
    /// The environment variables.
    pub env: BTreeMap<String, String>,
    /// The place of the folder in the container.
    pub folder: Option<PathBuf>,
    /// Volumes, Secrets and limits.
    pub extras: Extras,
}

/// A volume or a Secret whose files would be taken for those of the folder.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{mount}` would be mounted inside the folder, which the tool sees at `{folder}`\nhint: give the folder another \
     place, as in `--dir .::/work`"
)]
pub struct NestedMount {
    mount: String,
    folder: PathBuf,
}

impl Directory {
    /// Parses `HOST[::GUEST]`, as Wasmtime does. A tool starts in `/`, so a relative path keeps its meaning.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let (host, place) = text.split_once("::").unwrap_or((text, text));
        if host.is_empty() || place.is_empty() {
            return Err("expected a folder, as in `.` or `data::/data`");
        }
        Ok(Self { host: host.into(), guest: absolute(place) })
    }
}

impl Job {
    /// Returns a valid name that starts like the tool's.
    pub fn name_for(tool: &str, random: u32) -> String {
        let mut stem = name_from(tool);
        stem.truncate(STEM_BYTES_MAX);
        let stem = Some(stem.trim_end_matches('-')).filter(|stem| !stem.is_empty()).unwrap_or("job");
        format!("{stem}-{random:08x}")
    }

    /// Returns the object to create.
    pub fn object(&self) -> Result<Tree, NestedMount> {
        if let Some(folder) = &self.folder
            && let Some(mount) = self.extras.mount_paths().find(|path| absolute(path).starts_with(folder))
        {
            return Err(NestedMount { mount: mount.to_owned(), folder: folder.clone() });
        }
        let command = shlex::try_join(self.command.iter().map(String::as_str)).unwrap_or_default();
        let description = format!("Waits for `dhow run --job` to copy its files in, and to run: {command}");
        Ok(json!({
            "apiVersion": "batch/v1", "kind": "Job",
            "metadata": {
                "name": self.name,
                "labels": {"app.kubernetes.io/managed-by": "dhow-run"},
                "annotations": {"kubernetes.io/description": description},
            },
            "spec": {
                "backoffLimit": 0, "activeDeadlineSeconds": LEASE.as_secs(), "ttlSecondsAfterFinished": 0,
                "template": {"spec": self.pod()},
            },
        }))
    }

    fn pod(&self) -> Tree {
        let mut container =
            json!({"name": CONTAINER, "image": self.image, "command": ["sleep", "infinity"], "workingDir": "/"});
        if !self.env.is_empty() {
            // Kubernetes would expand `$(NAME)` and `$$`.
            let literal = |(name, value): (&String, &String)| json!({"name": name, "value": value.replace('$', "$$")});
            container["env"] = self.env.iter().map(literal).collect();
        }
        // The level `restricted` of Pod Security requires these, and every Wasm container meets them.
        container["securityContext"] = json!({
            "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]},
            "runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"},
        });
        // A write outside the folder has to fail, because its file would be lost.
        if self.folder.as_deref() != Some(Path::new("/")) {
            container["securityContext"]["readOnlyRootFilesystem"] = json!(true);
        }
        let mut pod = json!({
            "restartPolicy": "Never", "terminationGracePeriodSeconds": 1,
            "automountServiceAccountToken": false, "enableServiceLinks": false,
            "containers": [container],
        });
        Extras { args: Vec::new(), ..self.extras.clone() }.add_to(&mut pod, &Tree::Null);
        if let Some(folder) = &self.folder {
            add_empty_dir(&mut pod, "dhow-folder", folder);
        }
        if self.command.first().is_some_and(|program| Path::new(program).starts_with(PROGRAM_DIRECTORY)) {
            add_empty_dir(&mut pod, "dhow-program", Path::new(PROGRAM_DIRECTORY));
        }
        pod
    }
}

/// Returns the merge patch that extends the life of a Job of this age.
pub fn renewal(age: Duration) -> Tree {
    json!({"spec": {"activeDeadlineSeconds": (age + LEASE).as_secs()}})
}

fn add_empty_dir(pod: &mut Tree, name: &str, path: &Path) {
    let push = |list: &mut Tree, item: Tree| match list {
        Tree::Array(items) => items.push(item),
        _ => *list = json!([item]),
    };
    push(&mut pod["volumes"], json!({"name": name, "emptyDir": {}}));
    push(&mut pod["containers"][0]["volumeMounts"], json!({"name": name, "mountPath": path.to_string_lossy()}));
}

/// Resolves a path from `/`, without looking at any file.
fn absolute(path: &str) -> PathBuf {
    let mut resolved = PathBuf::from("/");
    for part in Path::new(path).components() {
        match part {
            Component::Normal(name) => resolved.push(name),
            Component::ParentDir => drop(resolved.pop()),
            Component::CurDir | Component::RootDir | Component::Prefix(_) => {}
        }
    }
    resolved
}

#[cfg(test)]
mod tests;
