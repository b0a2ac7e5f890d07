//! The checks of the `baseline` and `restricted` levels, with upstream's names and messages, by the release that added
//! them.

use super::{Level, Version, Violations, Wanted};
use dhow_api::{Tree, meta};
use std::collections::BTreeSet;

/// What of a pod, or of a template, does not fit a level.
pub(super) fn of(wanted: Wanted, pod: &Tree) -> Violations {
    let mut found = Violations::new();
    if wanted.level == Level::Privileged {
        return found;
    }
    let pod = &Pod::new(pod, wanted);
    let strict = wanted.level == Level::Restricted;
    for check in BASELINE {
        found.extend((!strict || !check.replaced).then(|| (check.run)(pod)).flatten());
    }
    for check in RESTRICTED.iter().filter(|_| strict) {
        found.extend(check(pod));
    }
    found
}

type Found = Option<(&'static str, String)>;

struct Baseline {
    run: fn(&Pod<'_>) -> Found,
    /// Whether `restricted` has a stricter check for the same field.
    replaced: bool,
}

const fn check(run: fn(&Pod<'_>) -> Found) -> Baseline {
    Baseline { run, replaced: false }
}

const fn replaced(run: fn(&Pod<'_>) -> Found) -> Baseline {
    Baseline { run, replaced: true }
}

const BASELINE: [Baseline; 13] = [
    check(app_armor),
    replaced(added_capabilities),
    check(host_namespaces),
    replaced(host_path_volumes),
    check(host_ports),
    check(host_probes),
    check(privileged),
    replaced(shown_proc_mount),
    check(se_linux),
    replaced(seccomp),
    check(sysctls),
    check(windows_host_process),
    check(seccomp_annotations),
];

const RESTRICTED: [fn(&Pod<'_>) -> Found; 7] =
    [privilege_escalation, dropped_capabilities, proc_mount, restricted_volumes, non_root, root_user, required_seccomp];

/// A pod as the checks look at it.
struct Pod<'a> {
    metadata: &'a Tree,
    spec: &'a Tree,
    containers: Vec<&'a Tree>,
    version: Version,
}

impl<'a> Pod<'a> {
    fn new(pod: &'a Tree, wanted: Wanted) -> Pod<'a> {
        let spec = pod.get("spec").unwrap_or(&Tree::Null);
        let lists = ["initContainers", "containers", "ephemeralContainers"];
        let containers = lists.into_iter().flat_map(|list| meta::list(spec, list)).collect();
        Pod { metadata: pod, spec, containers, version: wanted.version }
    }

    /// The names of the containers that are bad, in words: `container "a"`, `containers "a", "b"`.
    fn bad(&self, is_bad: impl Fn(&Tree) -> bool) -> Option<String> {
        let names = self.containers.iter().filter(|container| is_bad(container));
        let names: Vec<&str> = names.map(|container| meta::text(container, "name")).collect();
        (!names.is_empty()).then(|| format!("{} {}", plural("container", &names), quoted(&names)))
    }

    /// Who sets a field of the security context to a bad value, the pod or its containers, and those values.
    fn setters(&self, path: &str, is_bad: impl Fn(&Tree) -> bool) -> Option<(String, Vec<String>)> {
        let path = format!("securityContext.{path}");
        let value = |tree: &Tree| meta::at(tree, &path).filter(|value| is_bad(value)).cloned();
        let of_pod = value(self.spec);
        let mut setters: Vec<String> = of_pod.iter().map(|_| "pod".to_owned()).collect();
        setters.extend(self.bad(|container| value(container).is_some()));
        let values = of_pod.into_iter().chain(self.containers.iter().filter_map(|container| value(container)));
        let values: BTreeSet<String> = values.map(|value| value.as_str().unwrap_or_default().to_owned()).collect();
        (!setters.is_empty()).then(|| (setters.join(" and "), Vec::from_iter(values)))
    }

    fn is_windows(&self) -> bool {
        self.version.has(25) && meta::text(self.spec, "os.name") == "windows"
    }

    /// Users of a namespace of their own are nobody outside of it.
    fn has_own_users(&self) -> bool {
        self.version.has(35) && meta::at(self.spec, "hostUsers") == Some(&Tree::Bool(false))
    }
}

fn plural<T>(word: &str, things: &[T]) -> String {
    if things.len() == 1 { word.to_owned() } else { format!("{word}s") }
}

fn quoted<T: AsRef<str>>(words: &[T]) -> String {
    words.iter().map(|word| format!("\"{}\"", word.as_ref())).collect::<Vec<_>>().join(", ")
}

/// All different texts in a list of each container.
fn texts<'a>(pod: &Pod<'a>, path: &str, is_bad: impl Fn(&str) -> bool) -> Vec<&'a str> {
    let all = pod.containers.iter().copied().flat_map(|container| meta::list(container, path)).filter_map(Tree::as_str);
    Vec::from_iter(all.filter(|text| is_bad(text)).collect::<BTreeSet<_>>())
}

// ------------------------------------------------------------------------------------------------------------ baseline

fn app_armor(pod: &Pod<'_>) -> Found {
    const PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";
    let is_bad = |value: &Tree| value != "RuntimeDefault" && value != "Localhost";
    let (mut setters, mut values) = match pod.setters("appArmorProfile.type", is_bad) {
        Some((setters, values)) => (vec![setters], values),
        None => (Vec::new(), Vec::new()),
    };
    let annotations = meta::annotations(pod.metadata).filter(|(key, value)| {
        let allowed = value.is_empty() || *value == "runtime/default" || value.starts_with("localhost/");
        key.starts_with(PREFIX) && !allowed
    });
    let annotations: Vec<String> = annotations.map(|(key, value)| format!("{key}=\"{value}\"")).collect();
    if !annotations.is_empty() {
        setters.push(plural("annotation", &annotations));
        values.extend(annotations);
    }
    let reason = if values.len() == 1 { "forbidden AppArmor profile" } else { "forbidden AppArmor profiles" };
    let words = || format!("{} must not set AppArmor profile type to {}", setters.join(" and "), quoted(&values));
    (!setters.is_empty()).then(|| (reason, words()))
}

const CAPABILITIES: [&str; 13] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];
const ADDED: &str = "securityContext.capabilities.add";

fn added_capabilities(pod: &Pod<'_>) -> Found {
    let words = forbidden_capabilities(pod, |name| !CAPABILITIES.contains(&name))?;
    Some(("non-default capabilities", words))
}

fn forbidden_capabilities(pod: &Pod<'_>, is_bad: impl Fn(&str) -> bool) -> Option<String> {
    let adds = |container: &Tree| meta::strings(container, ADDED).any(&is_bad);
    let setters = pod.bad(adds)?;
    Some(format!("{setters} must not include {} in {ADDED}", quoted(&texts(pod, ADDED, &is_bad))))
}

fn host_namespaces(pod: &Pod<'_>) -> Found {
    let shared = ["hostNetwork", "hostPID", "hostIPC"].into_iter().filter(|field| meta::truth(pod.spec, field));
    let shared: Vec<String> = shared.map(|field| format!("{field}=true")).collect();
    (!shared.is_empty()).then(|| ("host namespaces", shared.join(", ")))
}

fn host_path_volumes(pod: &Pod<'_>) -> Found {
    let volumes = meta::list(pod.spec, "volumes").iter().filter(|volume| meta::at(volume, "hostPath").is_some());
    let names: Vec<&str> = volumes.map(|volume| meta::text(volume, "name")).collect();
    (!names.is_empty()).then(|| ("hostPath volumes", format!("{} {}", plural("volume", &names), quoted(&names))))
}

fn host_ports(pod: &Pod<'_>) -> Found {
    let ports = |container: &Tree| -> Vec<String> {
        let ports = meta::list(container, "ports").iter().filter_map(|port| meta::int(port, "hostPort"));
        ports.filter(|port| *port != 0).map(|port| port.to_string()).collect()
    };
    let users = pod.bad(|container| !ports(container).is_empty())?;
    let used: BTreeSet<String> = pod.containers.iter().flat_map(|container| ports(container)).collect();
    let used = Vec::from_iter(used);
    let verb = if users.starts_with("containers") { "use" } else { "uses" };
    Some(("hostPort", format!("{users} {verb} {} {}", plural("hostPort", &used), used.join(", "))))
}

fn host_probes(pod: &Pod<'_>) -> Found {
    const HANDLERS: [&str; 5] =
        ["livenessProbe", "readinessProbe", "startupProbe", "lifecycle.postStart", "lifecycle.preStop"];
    let hosts = |container: &Tree| -> Vec<String> {
        let paths =
            HANDLERS.iter().flat_map(|handler| ["httpGet", "tcpSocket"].map(|by| format!("{handler}.{by}.host")));
        let hosts = paths.map(|path| meta::text(container, &path).to_owned());
        hosts.filter(|host| !host.is_empty()).collect()
    };
    if !pod.version.has(34) {
        return None;
    }
    let users = pod.bad(|container| !hosts(container).is_empty())?;
    let used: BTreeSet<String> = pod.containers.iter().flat_map(|container| hosts(container)).collect();
    let used = Vec::from_iter(used);
    let verb = if users.starts_with("containers") { "use" } else { "uses" };
    let words = format!("{users} {verb} {} {}", plural("probe or lifecycle host", &used), quoted(&used));
    Some(("probe or lifecycle host", words))
}

fn privileged(pod: &Pod<'_>) -> Found {
    let bad = pod.bad(|container| meta::truth(container, "securityContext.privileged"))?;
    Some(("privileged", format!("{bad} must not set securityContext.privileged=true")))
}

/// Users of a namespace of their own may see more.
fn shown_proc_mount(pod: &Pod<'_>) -> Found {
    if pod.has_own_users() { None } else { proc_mount(pod) }
}

fn proc_mount(pod: &Pod<'_>) -> Found {
    const PATH: &str = "securityContext.procMount";
    let value = |container: &Tree| meta::text(container, PATH).to_owned();
    let is_bad = |value: &str| !value.is_empty() && value != "Default";
    let bad = pod.bad(|container| is_bad(&value(container)))?;
    let values: BTreeSet<String> =
        pod.containers.iter().map(|container| value(container)).filter(|value| is_bad(value)).collect();
    Some(("procMount", format!("{bad} must not set {PATH} to {}", quoted(&Vec::from_iter(values)))))
}

fn se_linux(pod: &Pod<'_>) -> Found {
    let is_type = |ty: &str| {
        matches!(ty, "" | "container_t" | "container_init_t" | "container_kvm_t")
            || (ty == "container_engine_t" && pod.version.has(31))
    };
    let has = |options: &Tree, field: &str| !meta::text(options, field).is_empty();
    let is_bad = |options: &Tree| !is_type(meta::text(options, "type")) || has(options, "user") || has(options, "role");
    let (setters, _) = pod.setters("seLinuxOptions", is_bad)?;
    let all = std::iter::once(&pod.spec).chain(&pod.containers);
    let all: Vec<&Tree> = all.filter_map(|tree| meta::at(tree, "securityContext.seLinuxOptions")).collect();
    let types: BTreeSet<&str> =
        all.iter().map(|options| meta::text(options, "type")).filter(|ty| !is_type(ty)).collect();
    let types = Vec::from_iter(types);
    let mut words = Vec::new();
    if !types.is_empty() {
        words.push(format!("{} {}", plural("type", &types), quoted(&types)));
    }
    for field in ["user", "role"] {
        if all.iter().any(|options| has(options, field)) {
            words.push(format!("{field} may not be set"));
        }
    }
    Some(("seLinuxOptions", format!("{setters} set forbidden securityContext.seLinuxOptions: {}", words.join("; "))))
}

const SECCOMP: &str = "seccompProfile.type";

fn seccomp(pod: &Pod<'_>) -> Found {
    if !pod.version.has(19) {
        return None;
    }
    let (setters, values) = pod.setters(SECCOMP, |value| value != "RuntimeDefault" && value != "Localhost")?;
    Some(("seccompProfile", format!("{setters} must not set securityContext.{SECCOMP} to {}", quoted(&values))))
}

/// What there was before the field.
fn seccomp_annotations(pod: &Pod<'_>) -> Found {
    if pod.version.has(19) {
        return None;
    }
    let of_containers = pod
        .containers
        .iter()
        .map(|container| format!("container.seccomp.security.alpha.kubernetes.io/{}", meta::text(container, "name")));
    let keys = std::iter::once("seccomp.security.alpha.kubernetes.io/pod".to_owned()).chain(of_containers);
    let bad: Vec<String> = keys
        .filter_map(|key| {
            let value = meta::annotation(pod.metadata, &key)?;
            let allowed = matches!(value, "runtime/default" | "docker/default") || value.starts_with("localhost/");
            (!allowed).then(|| format!("{key}=\"{value}\""))
        })
        .collect();
    let words = || format!("forbidden {} {}", plural("annotation", &bad), bad.join(", "));
    (!bad.is_empty()).then(|| ("seccompProfile", words()))
}

/// The settings of the kernel that concern the pod alone, each with the release since which it may be set.
const SYSCTLS: [(&str, u32); 12] = [
    ("kernel.shm_rmid_forced", 0),
    ("net.ipv4.ip_local_port_range", 0),
    ("net.ipv4.tcp_syncookies", 0),
    ("net.ipv4.ping_group_range", 0),
    ("net.ipv4.ip_unprivileged_port_start", 0),
    ("net.ipv4.ip_local_reserved_ports", 27),
    ("net.ipv4.tcp_keepalive_time", 29),
    ("net.ipv4.tcp_fin_timeout", 29),
    ("net.ipv4.tcp_keepalive_intvl", 29),
    ("net.ipv4.tcp_keepalive_probes", 29),
    ("net.ipv4.tcp_rmem", 32),
    ("net.ipv4.tcp_wmem", 32),
];

fn sysctls(pod: &Pod<'_>) -> Found {
    let allowed = |name: &str| SYSCTLS.iter().any(|(known, since)| *known == name && pod.version.has(*since));
    let names = meta::list(pod.spec, "securityContext.sysctls").iter().map(|sysctl| meta::text(sysctl, "name"));
    let bad: Vec<&str> = names.filter(|name| !allowed(name)).collect();
    (!bad.is_empty()).then(|| ("forbidden sysctls", bad.join(", ")))
}

fn windows_host_process(pod: &Pod<'_>) -> Found {
    let (setters, _) = pod.setters("windowsOptions.hostProcess", |value| *value == true)?;
    Some(("hostProcess", format!("{setters} must not set securityContext.windowsOptions.hostProcess=true")))
}

// ---------------------------------------------------------------------------------------------------------- restricted

fn privilege_escalation(pod: &Pod<'_>) -> Found {
    const PATH: &str = "securityContext.allowPrivilegeEscalation";
    if !pod.version.has(8) || pod.is_windows() {
        return None;
    }
    let bad = pod.bad(|container| meta::at(container, PATH) != Some(&Tree::Bool(false)))?;
    Some(("allowPrivilegeEscalation != false", format!("{bad} must set {PATH}=false")))
}

fn dropped_capabilities(pod: &Pod<'_>) -> Found {
    const DROPPED: &str = "securityContext.capabilities.drop";
    if !pod.version.has(22) {
        return added_capabilities(pod);
    }
    if pod.is_windows() {
        return None;
    }
    let keeps = |container: &Tree| !meta::list(container, DROPPED).iter().any(|name| name == "ALL");
    let words = [
        pod.bad(keeps).map(|bad| format!("{bad} must set {DROPPED}=[\"ALL\"]")),
        forbidden_capabilities(pod, |name| name != "NET_BIND_SERVICE"),
    ];
    let words: Vec<String> = words.into_iter().flatten().collect();
    (!words.is_empty()).then(|| ("unrestricted capabilities", words.join("; ")))
}

const VOLUMES: [&str; 9] = [
    "configMap",
    "csi",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];

fn restricted_volumes(pod: &Pod<'_>) -> Found {
    let volumes = meta::list(pod.spec, "volumes").iter();
    let bad = volumes.filter(|volume| VOLUMES.iter().all(|source| meta::at(volume, source).is_none()));
    let source = |volume: &Tree| {
        let sources = volume.as_object().into_iter().flatten();
        sources.map(|(field, _)| field.clone()).find(|field| field != "name").unwrap_or_else(|| "unknown".to_owned())
    };
    let bad: Vec<(&str, String)> = bad.map(|volume| (meta::text(volume, "name"), source(volume))).collect();
    let names: Vec<&str> = bad.iter().map(|(name, _)| *name).collect();
    let types = Vec::from_iter(bad.iter().map(|(_, source)| source.as_str()).collect::<BTreeSet<_>>());
    let verb = if names.len() == 1 { "uses" } else { "use" };
    let words = || {
        let volumes = plural("volume", &names);
        let types_of = plural("restricted volume type", &types);
        format!("{volumes} {} {verb} {types_of} {}", quoted(&names), quoted(&types))
    };
    (!bad.is_empty()).then(|| ("restricted volume types", words()))
}

fn non_root(pod: &Pod<'_>) -> Found {
    const REASON: &str = "runAsNonRoot != true";
    const PATH: &str = "securityContext.runAsNonRoot";
    if pod.has_own_users() {
        return None;
    }
    if let Some((setters, _)) = pod.setters("runAsNonRoot", |value| *value == false) {
        return Some((REASON, format!("{setters} must not set {PATH}=false")));
    }
    if meta::truth(pod.spec, PATH) {
        return None;
    }
    let bad = pod.bad(|container| meta::at(container, PATH).is_none())?;
    Some((REASON, format!("pod or {bad} must set {PATH}=true")))
}

fn root_user(pod: &Pod<'_>) -> Found {
    if !pod.version.has(23) || pod.has_own_users() {
        return None;
    }
    let (setters, _) = pod.setters("runAsUser", |value| value.as_i64() == Some(0))?;
    Some(("runAsUser=0", format!("{setters} must not set runAsUser=0")))
}

fn required_seccomp(pod: &Pod<'_>) -> Found {
    if !pod.version.has(19) || pod.is_windows() {
        return None;
    }
    if let Some(found) = seccomp(pod) {
        return Some(found);
    }
    let says = |tree: &Tree| meta::at(tree, "securityContext.seccompProfile").is_some();
    if says(pod.spec) {
        return None;
    }
    let bad = pod.bad(|container| !says(container))?;
    let words = format!("pod or {bad} must set securityContext.{SECCOMP} to \"RuntimeDefault\" or \"Localhost\"");
    Some(("seccompProfile", words))
}
