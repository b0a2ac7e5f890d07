//! Sets up a Pod's volumes and network before its first container starts, and tears them down after the last one exits.

use std::sync::Arc;

use dhow_agent::eviction::empty_dir_names;
use dhow_agent::k8s::{Pod, PodDNSConfigOption};
use dhow_agent::{In, Keep, PodRef, env, files};
use dhow_switch::{DnsPolicy, PodDns, PodIdentity, Switch};
use dhow_types::{IpPair, Uid};

use crate::collections::small_map::SmallMap;
use crate::events::Recorder;
use crate::layout::{Layout, Removal};
use crate::logs::Logs;
use crate::pod_views::workload::workload;
use crate::pods::host_ports;
use crate::pods::refresh::Refresh;
use crate::sandbox::{Sandbox, Sandboxes};
use crate::volumes;
use crate::volumes::mounter::Mounter;
use crate::volumes::removal::if_there;

/// How many name servers and domains of a spec count: as many as Kubernetes lets a pod have. The rest is passed over.
const SERVERS_MAX: usize = 3;
const SEARCHES_MAX: usize = 32;

/// Creates, updates and removes the sandboxes of Pods.
pub(crate) struct SandboxSetUp {
    /// The addresses on which host ports open; `None` opens none.
    pub(crate) host_port_ips: Option<IpPair>,
    pub(crate) refresh: Refresh,
    pub(crate) sandboxes: Arc<Sandboxes>,
    pub(crate) mounter: Arc<Mounter>,
    pub(crate) switch: Switch,
    pub(crate) layout: Layout,
    pub(crate) logs: Arc<Logs>,
    pub(crate) events: Recorder,
}

impl SandboxSetUp {
    /// Makes the volumes of a pod and connects it to the pod network.
    pub(crate) async fn create(&self, uid: &Uid, pod: Arc<Pod>, ips: IpPair) -> Result<(), String> {
        let volumes = volumes::set_up::set_up(&self.mounter, uid, &pod, ips).await?;
        let text = |value: &Option<String>| value.clone().unwrap_or_default();
        let net = self.switch.add_pod(PodIdentity {
            uid: uid.clone(),
            namespace: text(&pod.metadata.namespace),
            name: text(&pod.metadata.name),
            ips,
            hostname: env::short_name(&pod),
            service_account: pod.spec.as_ref().and_then(|s| s.service_account_name.clone()).unwrap_or_default(),
        });
        net.set_dns(dns(&pod));
        if pod.spec.as_ref().and_then(|spec| spec.host_network).unwrap_or_default() {
            net.join_host();
        }
        let hosts = files::host_names(&pod, ips);
        if !hosts.is_empty() {
            net.set_hosts(hosts);
        }
        self.switch.set_workload(uid, workload(&pod));
        let _host_ports = host_ports::open(self.host_port_ips, &self.events, &pod, &net);
        let images = SmallMap::default();
        let running = SmallMap::default();
        let volumes = Arc::new(volumes);
        let hardware = Arc::default();
        let sandbox =
            Sandbox { pod: pod.clone(), ips, net, volumes, _host_ports, hardware, images, running, disk: None };
        self.sandboxes.insert(uid.clone(), sandbox);
        // It may have changed meanwhile.
        self.update(uid, &pod);
        Ok(())
    }

    /// Removes the logs and `emptyDir` volumes of a suspended Pod. The next mount creates each directory again.
    pub(crate) async fn clear_files(&self, uid: Uid) -> In {
        let found = self.sandboxes.with(&uid, |sandbox| (sandbox.pod.clone(), sandbox.volumes.clone()));
        let Some((pod, volumes)) = found else { return In::Cleared(uid) };
        let dirs: Vec<_> = empty_dir_names(&pod).filter_map(|name| Some(volumes.places.get(name)?.path())).collect();
        let layout = self.layout.clone();
        let readers = self.logs.readers.clone();
        let cleared = dhow_tasks::spawn_blocking(move || {
            for dir in dirs {
                if let Err(err) = if_there(dhow_files::remove_dir_all(&dir)) {
                    tracing::warn!(dir = %dir.display(), %err, "emptying a volume failed");
                }
            }
            let all =
                pod.spec.iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
            for logs in all.filter_map(|container| layout.logs(&pod, &container.name)) {
                logs.latest().into_iter().for_each(|latest| readers.prune(&logs, latest.saturating_add(1), &[]));
            }
        });
        if let Err(err) = cleared.await {
            tracing::error!(%err, "removing a Pod's files panicked");
        }
        In::Cleared(uid)
    }

    /// Disconnects a pod and removes its files, or those that `keep` does not name. Its logs may be retained.
    pub(crate) async fn tear_down(&self, pod: PodRef, object: Option<Arc<Pod>>, keep: Keep) -> In {
        let volumes = self.sandboxes.remove(&pod.uid).map(|sandbox| {
            self.refresh.tell(&pod.uid, &sandbox.pod);
            sandbox.volumes
        });
        self.mounter.tokens.forget(&pod.uid);
        self.mounter.certificates.forget(&pod.uid);
        self.switch.remove_pod(&pod.uid);
        // Only volumes would go: a container's own files are removed when it exits.
        if keep == Keep::Logs && volumes.as_ref().is_some_and(|volumes| volumes.are_empty()) {
            return In::SandboxRemoved(pod.uid);
        }
        let removal = Removal { layout: self.layout.clone(), pod: pod.clone(), keep };
        let logs = self.logs.clone();
        let removed = dhow_tasks::spawn_blocking(move || {
            if keep == Keep::Nothing {
                logs.release_pod(&removal.layout, removal.pod.uid.as_str(), object.as_deref());
            }
            match volumes {
                Some(volumes) => volumes.remove(removal),
                None => removal.run(),
            }
        });
        if let Err(err) = removed.await {
            tracing::error!(%err, "removing a Pod's files panicked");
        }
        In::SandboxRemoved(pod.uid)
    }

    /// Updates the Pod's entry in the Pod network, if it is attached.
    fn update_network(&self, uid: &Uid) {
        let mut told: Option<Arc<Pod>> = None;
        // The object may change before its word is given; then the old one must not be the last.
        while let Some(pod) = self.sandboxes.object(uid)
            && told.as_ref().is_none_or(|told| !Arc::ptr_eq(told, &pod))
        {
            self.switch.set_workload(uid, workload(&pod));
            told = Some(pod);
        }
    }

    /// Applies a Pod's latest object to its network entry and its volumes.
    pub(crate) fn update(&self, uid: &Uid, pod: &Pod) {
        self.update_network(uid);
        self.refresh.tell(uid, pod);
    }

    /// Disconnects and forgets all Pods. Their files stay.
    pub(crate) fn clear(&self) {
        for uid in self.sandboxes.clear() {
            self.switch.remove_pod(&uid);
        }
    }
}

/// What a pod's spec says about names.
fn dns(pod: &Pod) -> PodDns {
    let spec = pod.spec.as_ref();
    let policy = match spec.and_then(|spec| spec.dns_policy.as_deref()) {
        Some("Default") => DnsPolicy::Machine,
        Some("None") => DnsPolicy::Own,
        _ => DnsPolicy::Cluster,
    };
    let config = spec.and_then(|spec| spec.dns_config.clone()).unwrap_or_default();
    let option = |option: PodDNSConfigOption| {
        let value = option.value.map(|value| format!(":{value}")).unwrap_or_default();
        option.name.map(|name| name + &value)
    };
    PodDns {
        policy,
        servers: config.nameservers.into_iter().flatten().filter_map(|ip| ip.parse().ok()).take(SERVERS_MAX).collect(),
        searches: config.searches.into_iter().flatten().take(SEARCHES_MAX).collect(),
        options: config.options.into_iter().flatten().filter_map(option).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_spec_says_whose_names_count() {
        let options = json!([{"name": "ndots", "value": "2"}, {"name": "rotate"}]);
        let config = json!({"nameservers": ["192.0.2.1"], "searches": ["corp"], "options": options});
        for (spec, policy, options) in [
            (json!({}), DnsPolicy::Cluster, &[][..]),
            (json!({"dnsPolicy": "ClusterFirstWithHostNet"}), DnsPolicy::Cluster, &[]),
            (json!({"dnsPolicy": "Default"}), DnsPolicy::Machine, &[]),
            (json!({"dnsPolicy": "None", "dnsConfig": config}), DnsPolicy::Own, &["ndots:2", "rotate"]),
        ] {
            let mut pod = json!({"metadata": {"name": "a"}, "spec": {"containers": []}});
            pod["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
            let dns = dns(&serde_json::from_value(pod).unwrap());
            assert_eq!(
                (dns.policy, &dns.options[..]),
                (policy, &options.iter().map(ToString::to_string).collect::<Vec<_>>()[..])
            );
            assert_eq!(dns.servers.len(), options.len() / 2);
        }
    }
}
