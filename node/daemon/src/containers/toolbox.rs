//! Runs the toolbox in a Pod: its arguments, and the data for its `ps`, `top`, `df` and `netstat`.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use dhow_agent::ContainerRef;
use dhow_agent::ephemeral::is_ephemeral;
use dhow_agent::eviction::{Availability, memory_volume_limits};
use dhow_agent::k8s::Pod;
use dhow_engine::Container;
use dhow_files::walk;
use dhow_runtime_contract::{Exit, Mount};
use tokio::fs;

use crate::accounting::disk_use::{self, DiskUse};
use crate::accounting::host;
use crate::containers::Containers;
use crate::images::toolbox::{BUSYBOX, is_toolbox};
use crate::layout::Layout;
use crate::sandbox::{Sandbox, Sandboxes};
use crate::volumes::container_files::ContainerFiles;
use crate::volumes::set_up::PodVolumes;

/// How often the state of a pod's containers is written anew while somebody may look.
const TELL_EVERY: Duration = Duration::from_secs(1);

/// Files in a volume in memory that are looked at for each answer of `df`. Of more, what was found some seconds ago is told.
const FILES_MAX: u64 = 10_000;

/// The program's own name: called by it, it takes its first argument for that of an applet.
const NAME: &str = "toolbox";

/// Whether a container's program is the toolbox.
pub(crate) fn runs_in(sandboxes: &Sandboxes, at: &ContainerRef) -> bool {
    let runs =
        sandboxes.with(&at.uid, |sandbox| sandbox.images.get(&at.container).is_some_and(|image| is_toolbox(image)));
    runs.unwrap_or_default()
}

/// Whether a container runs the toolbox and was added to inspect its Pod.
pub(crate) fn is_debug_container(sandboxes: &Sandboxes, pod: &Pod, at: &ContainerRef) -> bool {
    is_ephemeral(pod, &at.container) && runs_in(sandboxes, at)
}

/// What the toolbox is started with. A word that names no applet would be taken for the program's own name; behind that
/// name it is refused, and what there is is listed.
pub(crate) fn arguments(mut words: Vec<String>) -> Vec<String> {
    if let Some(word) = words.first_mut().filter(|word| *word == BUSYBOX) {
        NAME.clone_into(word);
    }
    if words.first().is_some_and(|word| word != NAME && dhow_toolbox::applet(word).is_none()) {
        words.insert(0, NAME.to_owned());
    }
    words
}

/// Returns whether a command names a utility that reads the state files. Other probes and hooks are spared their cost.
pub(crate) fn reads_state(words: &[String]) -> bool {
    let mut names = words.iter().flat_map(|word| word.split(|char: char| !char.is_alphanumeric()));
    names.any(|name| matches!(name, "df" | "netstat" | "ps" | "top"))
}

/// The directory to mount, so that `ps` and `top` see what the containers of the pod do, and `df` what room there is.
pub(crate) async fn window(
    containers: &Containers,
    at: &ContainerRef,
    attempt: u32,
    view: &ContainerFiles,
) -> Option<Mount> {
    // What is mounted there, or above, is the pod's.
    let state = format!("{}/{}", dhow_toolbox::STATE_DIR, dhow_toolbox::STATE_FILE);
    if view.is_mounted(&state) { None } else { tell(containers, at, attempt).await }
}

/// Writes what the containers of the pod do now, and how full this one's volumes are; gives the directory. Nothing of it is worth failing for.
async fn tell(containers: &Containers, at: &ContainerRef, attempt: u32) -> Option<Mount> {
    let dir = containers.layout.private(&at.uid, &at.container, attempt)?.on_disk.join("state");
    let (text, pod, volumes, net) = containers
        .sandboxes
        .with(&at.uid, |sandbox| (state(sandbox), sandbox.pod.clone(), sandbox.volumes.clone(), sandbox.net.clone()))?;
    let sockets = net.listeners().into_iter().map(|(proto, addr)| format!("{proto}\t{addr}\n").to_lowercase());
    let sockets: String = sockets.collect();
    let layout = containers.layout.clone();
    let known = containers.sandboxes.disk_of(&at.uid);
    let container = at.container.clone();
    let rooms = dhow_tasks::spawn_blocking(move || rooms(&pod, &container, &volumes, &layout, &known));
    let written = async {
        write(&dir, dhow_toolbox::VOLUMES_FILE, rooms.await?).await?;
        write(&dir, dhow_toolbox::SOCKETS_FILE, sockets).await?;
        write(&dir, dhow_toolbox::STATE_FILE, text).await
    };
    if let Err(err) = written.await {
        tracing::debug!(%err, "writing container state for the toolbox failed");
        return None;
    }
    Some(Mount {
        host: dir,
        below: PathBuf::new(),
        guest: dhow_toolbox::STATE_DIR.to_owned(),
        read_only: true,
        volume: None,
        is_persistent: false,
    })
}

/// By a new name each time: who reads sees the old state or the new one. Nobody misses it after a crash.
async fn write(dir: &Path, name: &str, text: String) -> io::Result<()> {
    let file = dir.join(name);
    let new = dir.join("next");
    fs::create_dir_all(dir).await?;
    fs::write(&new, text).await?;
    fs::rename(new, file).await
}

fn state(sandbox: &Sandbox) -> String {
    let spec = sandbox.pod.spec.as_ref();
    let all = spec.iter().flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));
    let lines = all.map(|container| {
        let name = &container.name;
        let image = container.image.as_deref().unwrap_or_default();
        match sandbox.running.get(name.as_str()) {
            Some(running) => {
                let usage = running.container.usage();
                format!("{name}\trunning\t{}\t{}\t{image}\n", usage.cpu_ns / 1_000_000, usage.memory_bytes)
            }
            None => format!("{name}\tstopped\t0\t0\t{image}\n"),
        }
    });
    lines.collect()
}

/// What `df` shows: a line for each volume that a container mounts. `known` is what the last look at the pod's files found. Blocks.
fn rooms(pod: &Pod, container: &str, volumes: &PodVolumes, layout: &Layout, known: &DiskUse) -> String {
    let bounds: BTreeMap<&str, u64> =
        memory_volume_limits(pod).chain(volumes.size_limits.iter().map(|(name, max)| (name.as_str(), *max))).collect();
    let spec = dhow_agent::spec::container(pod, container);
    let mounts = spec.iter().flat_map(|spec| spec.volume_mounts.iter().flatten());
    let lines = mounts.filter_map(|mount| {
        let name = mount.name.as_str();
        let path = volumes.places.get(name)?.path();
        let Availability { capacity, available } = match bounds.get(name) {
            Some(&capacity) => {
                let many = known.volumes.get(name).map(|(_, taken)| *taken).filter(|taken| taken.files > FILES_MAX);
                let taken = many.unwrap_or_else(|| disk_use::taken(walk(&path).flatten()));
                Availability { capacity, available: capacity.saturating_sub(taken.with_names().bytes) }
            }
            None if layout.owns(&path) => host::file_system(&path)?.bytes,
            // Elsewhere on the machine there may be a disk that hangs.
            None => return None,
        };
        Some(format!("{}\t{name}\t{capacity}\t{available}\n", mount.mount_path))
    });
    lines.collect()
}

/// Waits for a debug container to exit, and keeps its state files up to date meanwhile.
pub(crate) async fn publish_until_exit(containers: &Containers, at: &ContainerRef, container: &Container) -> Exit {
    tokio::select! {
        exit = container.wait() => exit,
        never = keep_publishing(containers, at) => match never {},
    }
}

/// Rewrites the state files periodically until dropped.
pub(crate) async fn keep_publishing(containers: &Containers, at: &ContainerRef) -> Infallible {
    loop {
        tokio::time::sleep(TELL_EVERY).await;
        match containers.sandboxes.running(&at.uid, &at.container) {
            Some(running) => drop(tell(containers, at, running.attempt).await),
            None => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::VolumeDir;
    use serde_json::json;

    #[test]
    fn volumes_have_the_room_of_their_bound_or_of_their_disk() {
        let dir = tempfile::tempdir().unwrap();
        let elsewhere = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path());
        let place = |name: &str, root: &Path| (name.to_owned(), VolumeDir::from(root.join(name)));
        let places = [place("fast", dir.path()), place("disk", dir.path()), place("host", elsewhere.path())];
        for (_, place) in &places {
            std::fs::create_dir(&place.root).unwrap();
        }
        std::fs::write(dir.path().join("fast/f"), [1; 4096]).unwrap();
        let mount = |name: &str| json!({"name": name, "mountPath": format!("/{name}")});
        let pod: Pod = serde_json::from_value(json!({"spec": {
            "containers": [{"name": "c", "volumeMounts": [mount("fast"), mount("disk"), mount("host")]}],
            "volumes": [{"name": "fast", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}},
                {"name": "disk", "emptyDir": {"sizeLimit": "1Mi"}}, {"name": "host", "hostPath": {"path": "/x"}}],
        }}))
        .unwrap();
        let text = rooms(&pod, "c", &PodVolumes::from(BTreeMap::from(places)), &layout, &DiskUse::default());
        let lines: Vec<Vec<&str>> = text.lines().map(|line| line.split('\t').collect()).collect();
        let size = 1 << 20;
        let free = (1 << 20) - 4096 - dhow_volume::NAME_BYTES;
        assert_eq!(lines[0], ["/fast", "fast", &size.to_string(), &free.to_string()]);
        assert_eq!((lines.len(), &lines[1][..2]), (2, &["/disk", "disk"][..]), "{text}");
        assert!(lines[1][2].parse::<u64>().unwrap() > size, "the disk's");
    }

    #[test]
    fn a_probe_gets_the_state_files_if_it_may_read_them() {
        for (script, expected) in [("netstat -na|grep 80", true), ("/bin/ps", true), ("wget https://stop", false)] {
            assert_eq!(reads_state(&["sh", "-c", script].map(str::to_owned)), expected, "{script}");
        }
    }

    #[test]
    fn a_word_that_is_no_applet_is_an_argument_of_the_toolbox() {
        for (words, expected) in [
            ("sh -c x", "sh -c x"),
            ("/bin/ls", "/bin/ls"),
            ("toolbox ls", "toolbox ls"),
            ("zsh", "toolbox zsh"),
            ("busybox wget x", "toolbox wget x"),
            ("zsh -c ls", "toolbox zsh -c ls"),
            ("", ""),
        ] {
            let words = words.split_whitespace().map(str::to_owned).collect();
            assert_eq!(arguments(words).join(" "), expected);
        }
    }
}
