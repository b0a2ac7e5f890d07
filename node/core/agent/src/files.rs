//! The small files that every container gets, and its termination message.

use std::net::IpAddr;

use dhow_runtime_contract::{Bounds, Exit};
use dhow_types::IpPair;

use crate::k8s::{Container, Pod};
use crate::{env, spec};

/// What is taken of a termination message, as a kubelet does: of the file…
pub const MESSAGE_BYTES_MAX: u64 = 4096;
/// …and of the log in its stead.
pub const MESSAGE_LOG_LINES: u64 = 80;
/// The end of those lines, in bytes.
pub const MESSAGE_LOG_BYTES_MAX: usize = 2048;
/// The path of a container that names none.
const MESSAGE_PATH: &str = "/dev/termination-log";
/// Where programs look for what they may use: Linux has the files of control groups there.
pub const LIMITS_DIR: &str = "/sys/fs/cgroup";
/// The microseconds of which `cpu.max` states a part.
const CPU_PERIOD_US: u64 = 100_000;

/// Path and first content of each file that the container has, whatever its image and volumes hold. The node adds
/// `/etc/resolv.conf`, which depends on its network.
pub fn own_files(pod: &Pod, container: &Container, ips: IpPair) -> Vec<(String, String)> {
    let mut files = vec![
        ("/etc/hosts".to_owned(), hosts(pod, ips)),
        ("/etc/hostname".to_owned(), format!("{}\n", env::hostname(pod))),
        (message_path(container).to_owned(), String::new()),
    ];
    // Most containers state no resources, and go without.
    if container.resources.as_ref().is_some_and(|stated| stated.requests.is_some() || stated.limits.is_some()) {
        let limits = limit_files(&spec::bounds(pod, container));
        files.extend(limits.map(|(name, text)| (format!("{LIMITS_DIR}/{name}"), text)));
    }
    files
}

/// Names and contents of the files in [`LIMITS_DIR`], as version 2 of control groups has them.
pub fn limit_files(bounds: &Bounds) -> [(&'static str, String); 3] {
    let most = |amount: Option<u64>| amount.map_or_else(|| "max".to_owned(), |amount| amount.to_string());
    let quota_us = bounds.cpu_limit_m.map(|milli| u64::from(milli) * CPU_PERIOD_US / 1000);
    // A kubelet asks for shares between 2 and 2^18, and runtimes stretch them to weights between 1 and 10,000.
    let shares = u64::from(bounds.cpu_request_m.or(bounds.cpu_limit_m).unwrap_or(0)) * 1024 / 1000;
    let weight = 1 + (shares.clamp(2, 1 << 18) - 2) * 9_999 / ((1 << 18) - 2);
    [
        ("cpu.max", format!("{} {CPU_PERIOD_US}\n", most(quota_us.map(|quota| quota.max(1_000))))),
        ("cpu.weight", format!("{weight}\n")),
        ("memory.max", format!("{}\n", most(bounds.memory_limit))),
    ]
}

/// Where the container leaves a last word.
pub fn message_path(container: &Container) -> &str {
    container.termination_message_path.as_deref().filter(|path| !path.is_empty()).unwrap_or(MESSAGE_PATH)
}

/// Whether the log stands in for a message that was not left, if the container failed.
pub fn falls_back_to_log(container: &Container) -> bool {
    container.termination_message_policy.as_deref() == Some("FallbackToLogsOnError")
}

/// The message of an ended container: what it left in its file, else the end of its log if that was asked for, else
/// what the runtime says.
pub fn message(exit: &Exit, left: String, log: String) -> String {
    [left, log].into_iter().find(|text| !text.is_empty()).unwrap_or_else(|| exit.message.clone())
}

/// Names and addresses that the pod's spec adds to those of the cluster: its own full name, and its aliases.
pub fn host_names(pod: &Pod, ips: IpPair) -> Vec<(String, IpAddr)> {
    let aliases = pod.spec.iter().flat_map(|spec| spec.host_aliases.iter().flatten());
    let names = aliases.filter_map(|alias| {
        let ip: IpAddr = alias.ip.parse().ok()?;
        Some(alias.hostnames.iter().flatten().map(move |name| (name.clone(), ip)))
    });
    let own = env::full_name(pod).into_iter().flat_map(|name| ips.iter().map(move |ip| (name.clone(), ip)));
    own.chain(names.flatten()).collect()
}

fn hosts(pod: &Pod, ips: IpPair) -> String {
    let mut text = "# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost\n::1\tlocalhost\n".to_owned();
    let full = env::full_name(pod).map(|name| format!("{name}\t")).unwrap_or_default();
    for ip in ips.iter() {
        text.push_str(&format!("{ip}\t{full}{}\n", env::short_name(pod)));
    }
    for alias in pod.spec.iter().flat_map(|spec| spec.host_aliases.iter().flatten()) {
        let names: Vec<&str> = alias.hostnames.iter().flatten().map(String::as_str).collect();
        text.push_str(&format!("{}\t{}\n", alias.ip, names.join("\t")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_runtime_contract::ExitReason;
    use dhow_types::Time;
    use serde_json::json;

    fn container(fields: serde_json::Value) -> Container {
        let mut container = json!({"name": "c"});
        container.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        serde_json::from_value(container).unwrap()
    }

    #[test]
    fn the_hosts_file_has_the_pod_and_its_aliases() {
        let aliases = json!([{"ip": "192.0.2.9", "hostnames": ["db", "db.old"]}, {"ip": "bad", "hostnames": ["x"]}]);
        let pod: Pod = serde_json::from_value(json!({
            "metadata": {"name": "web"}, "spec": {"containers": [], "hostAliases": aliases},
        }))
        .unwrap();
        let files = own_files(&pod, &container(json!({})), IpAddr::from([10, 64, 0, 2]).into());
        let names: Vec<_> = files.iter().map(|(path, _)| path.as_str()).collect();
        assert_eq!(names, ["/etc/hosts", "/etc/hostname", "/dev/termination-log"]);
        assert!(files[0].1.ends_with("\n10.64.0.2\tweb\n192.0.2.9\tdb\tdb.old\nbad\tx\n"), "{}", files[0].1);
        assert_eq!(files[1].1, "web\n");
        let own: IpAddr = [10, 64, 0, 2].into();
        let ip: IpAddr = [192, 0, 2, 9].into();
        assert_eq!(host_names(&pod, own.into()), [("db".to_owned(), ip), ("db.old".to_owned(), ip)]);
    }

    #[test]
    fn programs_find_their_limits_where_linux_has_them() {
        for (resources, wanted) in [
            (json!({}), None),
            (json!({"requests": {"cpu": "500m"}}), Some(["max 100000", "20", "max"])),
            (
                json!({"requests": {"cpu": "2"}, "limits": {"cpu": "2500m", "memory": "64Mi"}}),
                Some(["250000 100000", "79", "67108864"]),
            ),
            (json!({"requests": {"memory": "1Gi"}, "limits": {"cpu": "1m"}}), Some(["1000 100000", "1", "max"])),
        ] {
            let container = container(json!({"resources": resources}));
            let pod = serde_json::from_value(json!({"spec": {"containers": [container]}})).unwrap();
            let files = own_files(&pod, &container, IpAddr::from([10, 64, 0, 2]).into());
            let found =
                files.iter().filter_map(|(path, text)| path.strip_prefix("/sys/fs/cgroup/").map(|_| text.trim()));
            assert_eq!(found.collect::<Vec<_>>(), wanted.map(Vec::from).unwrap_or_default(), "{resources}");
        }
    }

    #[test]
    fn a_pod_with_a_subdomain_has_a_full_name() {
        let full = "a.sub.team.svc.cluster.local";
        for (spec, hostname, line) in [
            (json!({}), "web", "10.64.0.2\tweb".to_owned()),
            (json!({"hostname": "a", "subdomain": "sub"}), "a", format!("10.64.0.2\t{full}\ta")),
            (
                json!({"hostname": "a", "subdomain": "sub", "setHostnameAsFQDN": true}),
                full,
                format!("10.64.0.2\t{full}\ta"),
            ),
            (json!({"setHostnameAsFQDN": true}), "web", "10.64.0.2\tweb".to_owned()),
            (json!({"hostnameOverride": "b", "subdomain": "sub"}), "b", "10.64.0.2\tb".to_owned()),
        ] {
            let mut pod = json!({"metadata": {"name": "web", "namespace": "team"}, "spec": {"containers": []}});
            pod["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
            let pod: Pod = serde_json::from_value(pod).unwrap();
            let ip: IpAddr = [10, 64, 0, 2].into();
            let files = own_files(&pod, &container(json!({})), ip.into());
            assert_eq!(files[0].1.lines().last(), Some(line.as_str()), "{spec}");
            assert_eq!(files[1].1, format!("{hostname}\n"), "{spec}");
            let names = host_names(&pod, ip.into());
            assert_eq!(names.iter().any(|name| *name == (full.to_owned(), ip)), line.contains(full), "{spec}");
        }
    }

    #[test]
    fn the_file_is_preferred_and_the_log_stands_in_for_it_when_asked() {
        let exit = Exit {
            code: 1,
            reason: ExitReason::Error,
            message: "trap".to_owned(),
            started_at: Time::from_ms(0),
            finished_at: Time::from_ms(0),
        };
        for (left, log, expected) in [("left", "log", "left"), ("", "log", "log"), ("", "", "trap")] {
            assert_eq!(message(&exit, left.to_owned(), log.to_owned()), expected);
        }
        for (policy, expected) in [("FallbackToLogsOnError", true), ("File", false)] {
            let container = container(json!({"terminationMessagePolicy": policy}));
            assert_eq!(falls_back_to_log(&container), expected, "{policy}");
        }
    }
}
