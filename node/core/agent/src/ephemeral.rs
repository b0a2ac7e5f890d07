//! Ephemeral containers, which are added to a running Pod.
//!
//! Most code looks containers up by name and treats these like any other. To allow that, [`join`] appends them to the
//! ordinary containers once, when a Pod is received. Their original list is kept to tell them apart.

use std::sync::Arc;

use crate::k8s::{Container, EphemeralContainer, Pod};

/// Puts the pod's ephemeral containers behind its ordinary ones.
pub fn join(pod: &mut Pod) {
    if let Some(spec) = pod.spec.as_mut().map(Arc::make_mut) {
        let ephemeral = spec.ephemeral_containers.iter().flatten().map(container);
        spec.containers.extend(ephemeral);
    }
}

/// Whether a container is an ephemeral one.
pub fn is_ephemeral(pod: &Pod, name: &str) -> bool {
    let spec = pod.spec.as_ref();
    spec.is_some_and(|spec| spec.ephemeral_containers.iter().flatten().any(|container| container.name == name))
}

/// What it may not have (ports, probes, resources…) it has not.
fn container(from: &EphemeralContainer) -> Container {
    let from = from.clone();
    Container {
        args: from.args,
        command: from.command,
        env: from.env,
        env_from: from.env_from,
        image: from.image,
        image_pull_policy: from.image_pull_policy,
        name: from.name,
        security_context: from.security_context,
        stdin: from.stdin,
        stdin_once: from.stdin_once,
        termination_message_path: from.termination_message_path,
        termination_message_policy: from.termination_message_policy,
        tty: from.tty,
        volume_devices: from.volume_devices,
        volume_mounts: from.volume_mounts,
        working_dir: from.working_dir,
        ..Container::default()
    }
}
