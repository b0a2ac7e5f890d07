//! Adds arguments, volumes, Secrets, limits and host names to the objects of `dhow run`.

use super::{Application, RunError};
use dhow_api::quantity::Quantity;
use serde_json::{Value as Tree, json};
use sha2::{Digest as _, Sha256};

/// The size of a claim that is created for a named volume. The default storage class does not enforce it.
const CLAIM_SIZE: &str = "1Gi";

/// The label and the value that mark the Ingress of `dhow run`.
const MANAGED_BY: (&str, &str) = ("app.kubernetes.io/managed-by", "dhow-run");

/// Optional parts of an application. Those that are not given keep the values of an earlier run.
#[derive(Clone, Debug, Default)]
pub struct Extras {
    /// The program's arguments.
    pub args: Vec<String>,
    /// Claims to mount.
    pub volumes: Vec<Mount>,
    /// Secrets to mount, or to set as variables if they have no path.
    pub secrets: Vec<Mount>,
    /// The memory limit.
    pub memory: Option<String>,
    /// The CPU limit.
    pub cpu: Option<String>,
    /// The host names of the Ingress.
    pub hosts: Vec<String>,
}

/// A claim or a Secret, and its place in the container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// The name of the object.
    pub name: String,
    path: Option<String>,
    is_read_only: bool,
}

impl Mount {
    /// Parses `NAME:PATH[:ro]`.
    pub fn parse_volume(text: &str) -> Result<Self, String> {
        if text.starts_with(['.', '/', '~']) {
            return Err("a volume has a name, as in `data:/data`; directories of this machine cannot be mounted".into());
        }
        let (rest, is_read_only) = text.strip_suffix(":ro").map_or((text, false), |rest| (rest, true));
        let (name, path) = rest.split_once(':').ok_or("expected NAME:PATH, as in `data:/data`")?;
        Self::new(name, Some(path), is_read_only)
    }

    /// Parses `NAME[:PATH]`.
    pub fn parse_secret(text: &str) -> Result<Self, String> {
        let (name, path) = text.split_once(':').map_or((text, None), |(name, path)| (name, Some(path)));
        Self::new(name, path, true)
    }

    fn new(name: &str, path: Option<&str>, is_read_only: bool) -> Result<Self, String> {
        if !dhow_api::validate::is_subdomain(name) {
            return Err(format!("`{name}` is not a valid name: use lowercase letters, digits, `-` and `.`"));
        }
        if let Some(path) = path.filter(|path| !path.starts_with('/') || path.contains(':')) {
            return Err(format!("`{path}` is not an absolute path without `:`"));
        }
        Ok(Self { name: name.to_owned(), path: path.map(str::to_owned), is_read_only })
    }
}

impl Extras {
    /// Returns the Deployment of a first run.
    pub fn deployment(&self, application: &Application) -> Tree {
        let mut deployment = application.deployment();
        self.add_to(&mut deployment["spec"]["template"]["spec"], &Tree::Null);
        deployment
    }

    /// Returns the strategic merge patch for the Deployment of an earlier run.
    pub fn deployment_patch(&self, application: &Application, current: &Tree) -> Result<Tree, RunError> {
        let mut patch = application.deployment_patch(current)?;
        self.add_to(&mut patch["spec"]["template"]["spec"], &current["spec"]["template"]["spec"]);
        Ok(patch)
    }

    /// Returns the claims of the volumes.
    pub fn claims(&self) -> Vec<Tree> {
        let names: std::collections::BTreeSet<_> = self.volumes.iter().map(|volume| &volume.name).collect();
        let claim = |name| json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": claim_spec()});
        names.into_iter().map(claim).collect()
    }

    /// Returns the Ingress for a Service, if one is needed. Without new hosts, those of the current one are kept.
    pub fn ingress(&self, service: &Tree, current: Option<&Tree>) -> Result<Option<Tree>, RunError> {
        let name = service["metadata"]["name"].as_str().unwrap_or_default();
        let own = current.filter(|ingress| is_own_ingress(ingress));
        let hosts: Vec<_> = match (own, current) {
            (Some(own), _) if self.hosts.is_empty() => {
                list(&own["spec"]["rules"]).iter().map(|rule| rule["host"].clone()).collect()
            }
            (None, _) if self.hosts.is_empty() => return Ok(None),
            (None, Some(_)) => return Err(RunError::ForeignIngress(name.to_owned())),
            _ => self.hosts.iter().map(|host| json!(host)).collect(),
        };
        let backend = json!({"service": {"name": name, "port": {"number": service["spec"]["ports"][0]["port"]}}});
        let http = json!({"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]});
        Ok(Some(json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "metadata": {"name": name, "labels": {"app": name, MANAGED_BY.0: MANAGED_BY.1}},
            "spec": {"rules": hosts.iter().map(|host| json!({"host": host, "http": http})).collect::<Tree>()},
        })))
    }

    /// Returns whether a Pod has all of these settings, and so is not from an earlier run.
    pub fn are_in(&self, pod: &Tree) -> bool {
        let mut wanted = json!({"containers": [{}]});
        self.add_to(&mut wanted, &Tree::Null);
        let has_args = self.args.is_empty() || pod["spec"]["containers"][0]["args"] == json!(self.args);
        has_args && contains(&pod["spec"], &wanted)
    }

    /// Returns the paths at which volumes and Secrets are mounted.
    pub(super) fn mount_paths(&self) -> impl Iterator<Item = &str> {
        self.volumes.iter().chain(&self.secrets).filter_map(|mount| mount.path.as_deref())
    }

    pub(super) fn add_to(&self, pod: &mut Tree, current: &Tree) {
        let container = &mut pod["containers"][0];
        if !self.args.is_empty() {
            container["args"] = json!(self.args);
        }
        for (resource, limit) in [("memory", &self.memory), ("cpu", &self.cpu)] {
            if let Some(limit) = limit {
                container["resources"]["limits"][resource] = json!(limit);
            }
        }
        // A patch replaces this list as a whole.
        let mut sources = list(&current["containers"][0]["envFrom"]).to_vec();
        for secret in self.secrets.iter().filter(|secret| secret.path.is_none()) {
            let source = json!({"secretRef": {"name": secret.name}});
            sources.extend((!sources.contains(&source)).then_some(source));
            container["envFrom"] = json!(sources);
        }
        let claims = self.volumes.iter().map(|it| (it, json!({"persistentVolumeClaim": {"claimName": it.name}})));
        let secrets = self.secrets.iter().map(|it| (it, json!({"secret": {"secretName": it.name}})));
        let mut volumes = Vec::new();
        let mut mounts = Vec::new();
        for (mount, mut volume) in claims.chain(secrets).filter(|(mount, _)| mount.path.is_some()) {
            // Programs find a claim by its volume's name. That of a Secret must differ from those of all claims.
            volume["name"] = json!(if volume["secret"].is_null() {
                mount.name.replace('.', "-")
            } else {
                let digest = Sha256::digest(&mount.name);
                format!("secret-{:08x}", u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]]))
            });
            mounts.push(json!({"name": volume["name"], "mountPath": mount.path, "readOnly": mount.is_read_only}));
            volumes.extend((!volumes.contains(&volume)).then_some(volume));
        }
        if !volumes.is_empty() {
            volumes.extend(displaced(current, &mounts).map(|name| json!({"name": name, "$patch": "delete"})));
            container["volumeMounts"] = json!(mounts);
            pod["volumes"] = json!(volumes);
        }
    }
}

/// Returns the names of the volumes that lose their last mount to `new` ones. Such a volume would keep its claim in
/// use, and hold the Pod on the claim's node.
fn displaced<'a>(pod: &'a Tree, new: &'a [Tree]) -> impl Iterator<Item = &'a Tree> {
    let is_replaced = |old: &&Tree| new.iter().any(|mount| mount["mountPath"] == old["mountPath"]);
    let (replaced, mut kept): (Vec<_>, Vec<_>) =
        list(&pod["containers"][0]["volumeMounts"]).iter().partition(is_replaced);
    kept.extend(list(&pod["initContainers"]).iter().flat_map(|init| list(&init["volumeMounts"])).chain(new));
    list(&pod["volumes"]).iter().map(|volume| &volume["name"]).filter(move |name| {
        replaced.iter().any(|mount| mount["name"] == **name) && kept.iter().all(|mount| mount["name"] != **name)
    })
}

/// Returns whether `dhow run` created an Ingress.
pub fn is_own_ingress(ingress: &Tree) -> bool {
    ingress["metadata"]["labels"][MANAGED_BY.0] == MANAGED_BY.1
}

/// Returns the spec of a claim for a named volume.
pub(crate) fn claim_spec() -> Tree {
    json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": CLAIM_SIZE}}})
}

/// Parses a CPU limit, and returns its canonical form.
pub fn parse_cpu(text: &str) -> Result<String, &'static str> {
    let limit = Quantity::parse(text).ok().filter(|limit| limit.milli() > 0);
    limit.map(|limit| limit.to_canonical()).ok_or("expected a number of CPUs, as in `500m` or `2`")
}

/// Parses a memory limit, and returns its canonical form. Docker's `64m` is a fraction of a byte in Kubernetes.
pub fn parse_memory(text: &str) -> Result<String, &'static str> {
    /// The size of one page of a WebAssembly memory.
    const BYTES_MIN: i128 = 64 << 10;
    let limit = Quantity::parse(text).ok().filter(|limit| limit.value() >= BYTES_MIN);
    limit.map(|limit| limit.to_canonical()).ok_or("expected a size of at least 64Ki, as in `64Mi` or `1Gi`")
}

/// Parses the host of an Ingress rule.
pub fn parse_host(text: &str) -> Result<String, &'static str> {
    let host = text.to_ascii_lowercase();
    let is_valid = dhow_api::validate::is_subdomain(host.strip_prefix("*.").unwrap_or(&host))
        && host.parse::<std::net::IpAddr>().is_err();
    is_valid.then_some(host).ok_or("expected a host name without a scheme, port or path, as in `shop.example.com`")
}

/// Returns whether `tree` has every field and list entry of `part`. A stored object omits `false`.
fn contains(tree: &Tree, part: &Tree) -> bool {
    match part {
        Tree::Object(fields) => fields.iter().all(|(key, value)| contains(&tree[key], value)),
        Tree::Array(items) => items.iter().all(|item| list(tree).iter().any(|own| contains(own, item))),
        Tree::Bool(false) => tree != true,
        scalar => tree == scalar,
    }
}

fn list(tree: &Tree) -> &[Tree] {
    tree.as_array().map_or(&[], Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_flags_are_explained() {
        for (result, says) in [
            (Mount::parse_volume("./data:/data").err(), "directories of this machine"),
            (Mount::parse_volume("data").err(), "NAME:PATH"),
            (Mount::parse_volume("data:relative").err(), "absolute path"),
            (Mount::parse_volume("data:/data:z").err(), "absolute path"),
            (Mount::parse_secret("A=b").err(), "not a valid name"),
            (parse_memory("64m").err().map(str::to_owned), "`64Mi`"),
            (parse_cpu("-1").err().map(str::to_owned), "`500m`"),
            (parse_host("http://shop").err().map(str::to_owned), "without a scheme"),
        ] {
            assert!(result.as_ref().is_some_and(|message| message.contains(says)), "{says}: {result:?}");
        }
    }

    #[test]
    fn a_volume_is_removed_with_its_last_mount() {
        let run = |flags: &str, current: &Tree| {
            let volumes = flags.split(' ').map(|flag| Mount::parse_volume(flag).unwrap()).collect();
            let mut pod = json!({"containers": [{}]});
            Extras { volumes, ..Extras::default() }.add_to(&mut pod, current);
            pod
        };
        for (first, second, expected) in [
            ("old:/data", "new:/data", json!(["old"])),
            ("old:/a old:/b", "new:/a new:/b", json!(["old"])),
            ("old:/data", "old:/data", json!([])),
            ("old:/data", "new:/other", json!([])),
            ("old:/data", "new:/data old:/backup", json!([])),
            ("old:/a old:/b", "new:/a", json!([])),
        ] {
            let patch = run(second, &run(first, &Tree::Null));
            let removed = list(&patch["volumes"]).iter().filter(|volume| volume["$patch"] == "delete");
            assert_eq!(removed.map(|volume| volume["name"].clone()).collect::<Tree>(), expected, "{first}; {second}");
        }
    }

    #[test]
    fn a_pod_of_an_earlier_run_is_recognized() {
        let extras = Extras { args: vec!["a".to_owned()], memory: parse_memory("0.5Gi").ok(), ..Extras::default() };
        let pod = |args: Tree, memory: &str| json!({"spec": {"containers": [{"args": args, "resources": {"limits": {"memory": memory}}}]}});
        assert!(extras.are_in(&pod(json!(["a"]), "512Mi")));
        assert!(!extras.are_in(&pod(json!(["a", "b"]), "512Mi")));
        assert!(!extras.are_in(&pod(json!(["a"]), "1Mi")));
    }
}
