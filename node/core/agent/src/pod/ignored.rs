//! Warns, once per Pod, about fields of its spec that are ignored.

use dhow_types::Time;

use super::PodRun;
use crate::k8s::{Container, PodSpec};
use crate::message::{EventKind, Out};

/// A reason for programs and a sentence for people.
type Word = (&'static str, String);

impl PodRun {
    /// Records a warning for each ignored field of the spec.
    pub(super) fn warn_of_ignored_fields(&self, now: Time, out: &mut Vec<Out>) {
        let Some(spec) = self.spec() else { return };
        let words = network(spec).into_iter().chain(processes(spec)).chain(devices(spec));
        for (reason, message) in words {
            self.event(now, None, EventKind::Warning, reason, message, out);
        }
    }
}

fn containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.containers.iter().chain(spec.init_containers.iter().flatten())
}

/// The names of those containers of which something is true, as a list; `None` if it is true of none.
fn those(spec: &PodSpec, is: impl Fn(&Container) -> bool) -> Option<String> {
    let names: Vec<_> = containers(spec).filter(|c| is(c)).map(|c| c.name.as_str()).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// Nothing of a pod is in the host's network. The API server gives each port of one that asks for it a hostPort, which is open.
fn network(spec: &PodSpec) -> Option<Word> {
    let message = "hostNetwork is ignored except for ports: the Pod has its own address, and the node forwards its \
                   ports to it";
    (spec.host_network == Some(true)).then(|| ("HostNetworkIgnored", message.to_owned()))
}

/// A container is a Wasm instance: there is no process that could be shared or seen.
fn processes(spec: &PodSpec) -> Vec<Word> {
    let asked = [
        (spec.host_pid, "HostPIDIgnored", "hostPID"),
        (spec.host_ipc, "HostIPCIgnored", "hostIPC"),
        (spec.share_process_namespace, "ShareProcessNamespaceIgnored", "shareProcessNamespace"),
    ];
    let word = |(_, reason, field): (_, &'static str, &str)| {
        (
            reason,
            format!(
                "{field} is ignored: a container is a Wasm instance, not a process; share files or localhost instead"
            ),
        )
    };
    let mut words: Vec<_> = asked.into_iter().filter(|(asked, ..)| *asked == Some(true)).map(word).collect();
    let signal = |c: &Container| c.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.stop_signal.is_some());
    if let Some(names) = those(spec, signal) {
        let message =
            format!("stopSignal is ignored for {names}: a Wasm instance does not receive signals; use a preStop hook");
        words.push(("StopSignalIgnored", message));
    }
    words
}

/// A guest reaches nothing but its volumes and its network.
fn devices(spec: &PodSpec) -> Vec<Word> {
    let mut words = Vec::new();
    let privileged = |c: &Container| c.security_context.as_ref().is_some_and(|s| s.privileged == Some(true));
    if let Some(names) = those(spec, privileged) {
        let message = format!("privileged is ignored for {names}: a Wasm guest always runs in its sandbox");
        words.push(("PrivilegedIgnored", message));
    }
    if let Some(names) = those(spec, |c| c.volume_devices.as_ref().is_some_and(|list| !list.is_empty())) {
        let message = format!(
            "volumeDevices are ignored for {names}: a Wasm guest cannot access block devices; use volumeMounts"
        );
        words.push(("VolumeDevicesIgnored", message));
    }
    words
}
