//! Extracts the parts of a Pod that network policies and Pods on other nodes need.

use dhow_agent::k8s::{Container, Pod};
use dhow_mesh::{NamedPort, Proto, Workload};
use dhow_switch::WORKLOAD_NAME_BYTES_MAX;

/// How many digits the time has that a CronJob puts behind its name: minutes since 1970, until 2160.
const CRON_DIGITS: usize = 8;
/// The label by which a ReplicaSet's name differs from that of its Deployment.
const TEMPLATE_HASH: &str = "pod-template-hash";

pub(crate) fn workload(pod: &Pod) -> Workload {
    let meta = &pod.metadata;
    let spec = pod.spec.as_ref();
    let init = spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
    let containers = init.chain(spec.iter().flat_map(|spec| &spec.containers));
    Workload {
        namespace: meta.namespace.clone().unwrap_or_default(),
        name: maker(pod),
        service_account: spec.and_then(|spec| spec.service_account_name.clone()).unwrap_or_default(),
        labels: meta.labels.as_deref().cloned().unwrap_or_default().into_iter().collect(),
        ports: containers.flat_map(named_ports).collect(),
    }
}

/// The name of the Deployment or whatever made the pod, or the pod's own.
pub(crate) fn maker(pod: &Pod) -> String {
    let owners = pod.metadata.owner_references.iter().flatten();
    let Some(owner) = owners.into_iter().find(|owner| owner.controller == Some(true)) else {
        return pod.metadata.name.clone().unwrap_or_default();
    };
    let parent = if owner.kind == "Job" {
        cron_job(&owner.name)
    } else {
        let hash = pod.metadata.labels.as_ref().and_then(|labels| labels.get(TEMPLATE_HASH));
        hash.and_then(|hash| owner.name.strip_suffix(hash)?.strip_suffix('-'))
    };
    let name = parent.unwrap_or(&owner.name);
    name[..name.floor_char_boundary(WORKLOAD_NAME_BYTES_MAX)].to_owned()
}

/// The name of the CronJob that made a Job, by the time behind it. Each run would be a workload of its own otherwise.
fn cron_job(job: &str) -> Option<&str> {
    let (name, minutes) = job.rsplit_once('-')?;
    (minutes.len() == CRON_DIGITS && minutes.bytes().all(|byte| byte.is_ascii_digit())).then_some(name)
}

fn named_ports(container: &Container) -> impl Iterator<Item = NamedPort> + '_ {
    container.ports.iter().flatten().filter_map(|port| {
        let proto = match port.protocol.as_deref() {
            None | Some("TCP") => Proto::Tcp,
            Some("UDP") => Proto::Udp,
            Some(_) => return None,
        };
        Some(NamedPort { name: port.name.clone()?, proto, port: u16::try_from(port.container_port).ok()? })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_pod_is_known_by_what_made_it() {
        let owner = |kind: &str, name: &str| json!([{"kind": kind, "name": name, "controller": true}]);
        for (labels, owners, name) in [
            (json!({"app": "web", "pod-template-hash": "5d4"}), owner("ReplicaSet", "web-5d4"), "web"),
            (json!({"app": "web"}), owner("StatefulSet", "db"), "db"),
            (json!({}), owner("Job", "backup-29412345"), "backup"),
            (json!({}), owner("Job", "backup-2024"), "backup-2024"),
            (json!({}), owner("Boat", &"é".repeat(50_000)), "é".repeat(126).as_str()),
            (json!({}), json!([]), "p"),
        ] {
            let ports = json!([{"name": "http", "containerPort": 80}, {"containerPort": 81},
                {"name": "dns", "containerPort": 53, "protocol": "UDP"}]);
            let pod = json!({"metadata": {"name": "p", "namespace": "n", "labels": labels, "ownerReferences": owners},
                "spec": {"serviceAccountName": "s", "containers": [{"name": "c", "ports": ports}]}});
            let found = workload(&serde_json::from_value(pod).unwrap());
            let shown: Vec<_> = found.ports.iter().map(|port| (port.name.as_str(), port.proto, port.port)).collect();
            assert_eq!(shown, [("http", Proto::Tcp, 80), ("dns", Proto::Udp, 53)]);
            assert_eq!((found.namespace.as_str(), found.name.as_str()), ("n", name));
            assert_eq!(found.labels.len(), labels.as_object().unwrap().len());
        }
    }
}
