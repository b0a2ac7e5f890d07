//! Turns the selected services of a project into a plan: their objects, in the order of their dependencies.

use super::image::{EXTERNAL_KEY, Image, image};
use super::mounts::Mounts;
use super::network::{self, Network, PublishedPort};
use super::node::{Node, Report};
use super::select::{Condition, Dependency, Selected, enabled, select};
use super::shared::SharedVolume;
use super::{Diagnostic, HASH_ANNOTATION, PROJECT_LABEL, Project, Reader, SERVICE_LABEL};
use super::{anonymous, container, is_label, object_name};
use crate::project::host_ports::HostPort;
use serde_json::{Map, Value as Tree, json};
use sha2::{Digest as _, Sha256};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// Compose's default for `stop_grace_period`.
const GRACE_SECONDS_DEFAULT: u32 = 10;

/// The command line's choice of services.
pub struct Selection<'a> {
    /// The services to start with their dependencies; all if empty.
    pub services: &'a [String],
    /// `--profile`.
    pub profiles: &'a [String],
    /// Returns whether the cluster's registry has an image.
    pub is_pushed: &'a dyn Fn(&str) -> bool,
}

/// The objects of a project.
#[derive(Debug, Default)]
pub struct Plan {
    /// All objects except [`Service::objects`]: Services, claims, Secrets, ConfigMaps and NetworkPolicies.
    pub objects: Vec<Tree>,
    /// The NetworkPolicies of the services that share a network with all others. Only orphans make them necessary.
    pub spare_policies: Vec<Tree>,
    /// The services that run in the cluster, each after its dependencies.
    pub services: Vec<Service>,
    /// The names of the selected services, including external ones.
    pub selected: Vec<String>,
    /// The names of all services in the files.
    pub defined: Vec<String>,
    /// The kinds and names of the `external` claims, Secrets and ConfigMaps.
    pub required: Vec<(&'static str, String)>,
    /// The volumes that other projects can have too.
    pub shared: BTreeSet<SharedVolume>,
    /// The ports of this machine that the services use, including services that are not selected.
    pub host_ports: BTreeSet<HostPort>,
    /// Keys that have no effect, or another one than in Docker.
    pub warnings: Vec<Diagnostic>,
}

/// A service that runs in the cluster.
#[derive(Debug)]
pub struct Service {
    /// Its name in the Compose file.
    pub name: String,
    /// Its program.
    pub image: Image,
    /// Its Deployment or Job, with an `emptyDir` for each anonymous volume.
    pub workload: Tree,
    /// The objects that run it: the workload, or the claims and the workload of each replica.
    pub objects: Vec<Tree>,
    pub(super) anonymous: Vec<anonymous::Volume>,
    /// The number of its Pods.
    pub replicas: usize,
    /// The services to wait for.
    pub dependencies: Vec<Dependency>,
    /// Its ports outside the cluster.
    pub published: Vec<PublishedPort>,
    /// The time that its health check has to pass, if it has one.
    pub health_seconds: Option<u64>,
    /// A hash of the files that it mounts.
    files_hash: String,
}

impl Plan {
    /// Sets the built or pinned images by service, and updates the hash of each Pod template.
    pub fn set_images(&mut self, images: &BTreeMap<String, String>) {
        let mut hashes = BTreeMap::new();
        for service in &mut self.services {
            let template = &mut service.workload["spec"]["template"];
            if let Some(image) = images.get(&service.name) {
                template["spec"]["containers"][0]["image"] = json!(image);
            }
            let restarting = service.dependencies.iter().filter(|dependency| dependency.restarts);
            let others: Vec<Option<&String>> = restarting.map(|dependency| hashes.get(&dependency.service)).collect();
            template["metadata"]["annotations"][HASH_ANNOTATION] = Tree::Null;
            let own = hash(&json!([template, service.files_hash, others]));
            template["metadata"]["annotations"][HASH_ANNOTATION] = json!(own);
            hashes.insert(service.name.clone(), own);
            service.attach(&[]);
        }
    }

    /// Returns all objects, in the order of their creation.
    pub fn all_objects(&self) -> impl Iterator<Item = &Tree> {
        self.objects.iter().chain(self.services.iter().flat_map(|service| &service.objects))
    }
}

/// The state that the conversions of all services share.
pub(super) struct Context<'a> {
    pub(super) project: &'a Project,
    pub(super) read: Reader<'a>,
    pub(super) selection: &'a Selection<'a>,
    pub(super) root: Node<'a>,
    /// All services in the files, without dependencies. Faults that are found through these nodes are not reported.
    pub(super) defined: &'a [Selected<'a>],
    /// The services of the active profiles, in the same form.
    pub(super) enabled: &'a [Selected<'a>],
    /// The top-level volumes, secrets, configs and networks that converted services use.
    pub(super) used: RefCell<Vec<Node<'a>>>,
}

impl Context<'_> {
    /// Returns an object without content, labelled as the project's and optionally as one service's.
    pub(super) fn object(&self, kind: &str, name: &str, service: Option<&str>) -> Tree {
        let version = match kind {
            "Deployment" => "apps/v1",
            "Job" => "batch/v1",
            "NetworkPolicy" => "networking.k8s.io/v1",
            _ => "v1",
        };
        let labels = json!({PROJECT_LABEL: self.project.name, SERVICE_LABEL: service});
        json!({"apiVersion": version, "kind": kind, "metadata": {"name": name, "labels": labels}})
    }
}

/// Converts a project, or returns all of its faults.
pub fn convert(project: &Project, selection: &Selection<'_>, read: Reader<'_>) -> Result<Plan, Vec<Diagnostic>> {
    let report = Report::default();
    let unreported = Report::default();
    let root = Node::root(&project.model, &report);
    root.get("name").text();
    root.get("version").ignore("the key is obsolete");
    let mut profiles = selection.profiles.to_vec();
    if let Some(list) = project.environment.get("COMPOSE_PROFILES").filter(|_| profiles.is_empty()) {
        profiles.extend(list.split(',').map(|profile| profile.trim().to_owned()));
    }
    let services = select(&root.get("services"), selection, &profiles);
    if services.is_empty() {
        root.get("services").error("no service is selected");
    }
    // Policies come from all services, and aliases from all enabled ones, so that `up SERVICE` does not change them.
    let all = Node::root(&project.model, &unreported).get("services");
    let [defined, enabled] = [all.entries(), enabled(&all, selection, &profiles)].map(|services| -> Vec<_> {
        services.into_iter().map(|(name, node)| Selected { name, node, dependencies: Vec::new() }).collect()
    });
    let defined = &defined[..];
    let enabled = &enabled[..];
    let context = Context { project, read, selection, root: root.clone(), defined, enabled, used: RefCell::default() };
    let mut plan = Plan {
        selected: services.iter().map(|service| service.name.to_owned()).collect(),
        defined: root.get("services").entries().iter().map(|(name, _)| (*name).to_owned()).collect(),
        host_ports: network::all_host_ports(&context),
        ..Plan::default()
    };
    let (external, inside): (Vec<_>, Vec<_>) = services.iter().partition(|it| it.node.get(EXTERNAL_KEY).is_set());
    let mut hosts = Vec::new();
    for service in enabled.iter().filter(|service| service.node.get(EXTERNAL_KEY).is_set()) {
        hosts.extend(network::external(&context, service, &service.node.get(EXTERNAL_KEY)).1);
    }
    for service in defined {
        if !service.node.get(EXTERNAL_KEY).is_set() && is_label(service.name) {
            match network::policy(&context, service) {
                (policy, true) => add_objects(&mut plan, &root.get("services").get(service.name), vec![policy]),
                (policy, false) => plan.spare_policies.push(policy),
            }
        }
    }
    for service in external {
        let (objects, _) = network::external(&context, service, &service.node.get(EXTERNAL_KEY));
        add_objects(&mut plan, &service.node, objects);
        service
            .node
            .warn("runs outside the cluster: only its names and ports are used, and other services do not wait for it");
        service.node.skip();
    }
    for service in inside {
        match image(&context, service.name, &service.node) {
            Some(image) => add_service(&mut plan, &context, service, image, &hosts),
            None => service.node.skip(),
        }
    }
    network::check_published(&context, &plan.services);
    for (kind, name) in &plan.required {
        if plan.objects.iter().any(|object| object["kind"] == *kind && object["metadata"]["name"] == *name) {
            root.get("services").error(format!("the {kind} `{name}` is both external and the project's: rename one"));
        }
    }
    context.used.borrow().iter().for_each(Node::report_unread);
    for section in ["volumes", "secrets", "configs", "networks"].map(|key| root.get(key)) {
        section.entries();
        section.skip();
    }
    root.report_unread();
    plan.warnings = [project.warnings.clone(), report.warnings.take()].concat();
    plan.set_images(&BTreeMap::new());
    let errors = report.errors.take();
    if errors.is_empty() { Ok(plan) } else { Err(errors) }
}

fn add_service(plan: &mut Plan, context: &Context<'_>, service: &Selected<'_>, image: Image, hosts: &[Tree]) {
    let Selected { name, node, dependencies } = service;
    if !is_label(name) {
        node.error(
            "a service's name has at most 63 letters, digits, `-`, `_` and `.`, with a letter or digit at each end",
        );
    }
    let mut mounts = Mounts::of(context, name, node);
    let network = Network::of(context, service);
    let health = container::health(node);
    let mut container = container::container(context, node);
    container["name"] = json!(object_name(name));
    container["image"] = json!(image.name);
    container["ports"] = json!(network.container_ports);
    container["volumeMounts"] = json!(mounts.mounts);
    container["readinessProbe"] = json!(health.as_ref().map(|health| &health.probe));
    let pod = json!({
        "containers": [container],
        "volumes": mounts.volumes,
        "hostname": node.get("hostname").text().map(|name| object_name(&name)),
        "hostAliases": group_by_address(hosts.iter().chain(&network::extra_hosts(node))),
        "terminationGracePeriodSeconds": node.get("stop_grace_period").seconds().unwrap_or(GRACE_SECONDS_DEFAULT),
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
    });
    let replicas = replicas(node);
    if replicas > 1 && network.published.iter().any(|port| port.host_ip.is_some()) {
        node.get("ports").error("a port with a host address allows only one replica: remove the address");
    }
    for dependency in dependencies.iter().filter(|dependency| dependency.condition == Condition::Healthy) {
        if plan.services.iter().any(|other| other.name == dependency.service && other.health_seconds.is_none()) {
            node.get("depends_on")
                .get(&dependency.service)
                .error("`service_healthy` needs a `healthcheck` in that service");
        }
    }
    if replicas > anonymous::REPLICAS_MAX && !mounts.anonymous.is_empty() {
        let max = anonymous::REPLICAS_MAX;
        node.get("volumes").warn(format!("with more than {max} replicas, each update empties anonymous volumes"));
        mounts.anonymous.clear();
    }
    let mut workload = without_unset(workload(context, service, replicas, pod));
    for label in &network.labels {
        workload["spec"]["template"]["metadata"]["labels"][label] = json!("true");
    }
    plan.required.extend(mounts.required);
    plan.shared.extend(mounts.shared);
    let files_hash = hash(&json!(mounts.objects));
    add_objects(plan, node, [mounts.objects, network.objects].concat());
    plan.services.push(Service {
        name: (*name).to_owned(),
        image,
        workload,
        objects: Vec::new(),
        anonymous: mounts.anonymous,
        replicas,
        dependencies: dependencies.clone(),
        published: network.published,
        health_seconds: health.map(|health| health.deadline_seconds),
        files_hash,
    });
}

/// Adds objects. Services can share one, but two different ones cannot have the same name.
fn add_objects(plan: &mut Plan, service: &Node<'_>, objects: Vec<Tree>) {
    for object in objects.into_iter().map(without_unset) {
        let name = &object["metadata"]["name"];
        match plan.objects.iter().find(|known| known["kind"] == object["kind"] && known["metadata"]["name"] == *name) {
            None => plan.objects.push(object),
            Some(known) if *known == object => {}
            Some(_) => {
                let kind = object["kind"].as_str().unwrap_or_default();
                let name = name.as_str().unwrap_or_default();
                service.error(format!("two names both become the {kind} `{name}`: rename one"));
            }
        }
    }
}

fn replicas(service: &Node<'_>) -> usize {
    let deploy = service.get("deploy");
    deploy.get("mode").parse("`replicated`, the only supported mode", |text| (text == "replicated").then_some(()));
    let replicas = deploy.get("replicas").count();
    let scale = service.get("scale").count();
    if replicas.is_some() && scale.is_some() && replicas != scale {
        service.get("scale").error("differs from `deploy.replicas`: set only one");
    }
    replicas.or(scale).and_then(|count| count.try_into().ok()).unwrap_or(1)
}

/// Returns a Job for a service that is allowed to end, and otherwise a Deployment.
fn workload(context: &Context<'_>, service: &Selected<'_>, replicas: usize, pod: Tree) -> Tree {
    let retries = retries(context, service);
    let kind = if retries.is_some() { "Job" } else { "Deployment" };
    let mut object = context.object(kind, &object_name(service.name), Some(service.name));
    let selector = object["metadata"]["labels"].clone();
    let mut template = json!({"metadata": pod_metadata(&service.node, &selector), "spec": pod});
    object["spec"] = match retries {
        Some(retries) => {
            template["spec"]["restartPolicy"] = json!(if retries == 0 { "Never" } else { "OnFailure" });
            json!({"completions": replicas, "parallelism": replicas, "backoffLimit": retries, "template": template})
        }
        // As in Compose, two versions never run at the same time.
        None => json!({
            "replicas": replicas, "selector": {"matchLabels": selector}, "strategy": {"type": "Recreate"},
            "template": template,
        }),
    };
    object
}

/// Returns the number of restarts after a failure, or `None` for a service that is always restarted.
fn retries(context: &Context<'_>, service: &Selected<'_>) -> Option<i32> {
    let restart = service.node.get("restart");
    let short = restart.parse("no, always, unless-stopped or on-failure[:COUNT]", |text| match text {
        "no" | "false" => Some(Some(0)),
        "always" | "unless-stopped" => Some(None),
        "on-failure" => Some(Some(i32::MAX)),
        _ => text.strip_prefix("on-failure:")?.parse().ok().filter(|count| *count >= 0).map(Some),
    });
    let policy = service.node.get("deploy").get("restart_policy");
    let attempts = policy.get("max_attempts");
    let long = policy.get("condition").parse("none, on-failure or any", |text| match text {
        "none" => Some(Some(0)),
        "on-failure" => Some(Some(attempts.count().unwrap_or(i32::MAX))),
        "any" => Some(None),
        _ => None,
    });
    if long.flatten().is_none() {
        attempts.ignore("it needs `condition: on-failure`");
    }
    if long.is_some() && short.is_some() && long != short {
        restart.ignore("`deploy.restart_policy` differs, and takes precedence");
    }
    for key in ["delay", "window"] {
        policy.get(key).ignore("the node chooses the delay of a restart");
    }
    // Services that are not selected count too, so that the kind does not depend on the command line.
    let mut all = context.root.raw()["services"].as_object().into_iter().flatten();
    let is_awaited = all.any(|(_, it)| it["depends_on"][service.name]["condition"] == "service_completed_successfully");
    if is_awaited && long.or(short) == Some(None) {
        restart.error("another service waits for this one to complete, so it cannot always restart");
    }
    long.or(short).unwrap_or(is_awaited.then_some(0))
}

/// Converts `labels` and `annotations`. A label that Kubernetes does not allow becomes an annotation.
fn pod_metadata(service: &Node<'_>, selector: &Tree) -> Tree {
    let mut metadata = json!({"labels": {}, "annotations": {}});
    for section in ["labels", "annotations"] {
        for (key, node) in service.get(section).entries() {
            let value = node.text().unwrap_or_default();
            let (prefix, name) = key.split_once('/').unwrap_or(("a", key));
            if !is_label(name)
                || !prefix
                    .split('.')
                    .all(|label| is_label(label) && !label.contains(|c: char| c == '_' || c.is_uppercase()))
            {
                node.ignore("Kubernetes does not allow this key");
            } else if value.is_empty() || is_label(&value) {
                metadata[section][key] = json!(value);
            } else {
                metadata["annotations"][key] = json!(value);
            }
        }
    }
    for key in [PROJECT_LABEL, SERVICE_LABEL] {
        metadata["labels"][key] = selector[key].clone();
    }
    metadata
}

/// Joins host aliases with the same address, which is their merge key.
fn group_by_address<'a>(aliases: impl Iterator<Item = &'a Tree>) -> Tree {
    let mut names: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for alias in aliases {
        names.entry(alias["ip"].as_str()).or_default().extend(alias["hostnames"].as_array().into_iter().flatten());
    }
    names.iter().map(|(ip, names)| json!({"ip": ip, "hostnames": names})).collect()
}

/// Removes nulls, and lists and maps that are left empty. An empty `emptyDir` has a meaning.
fn without_unset(tree: Tree) -> Tree {
    let is_set = |(key, value): &(String, Tree)| {
        key == "emptyDir" || !(value.is_null() || *value == json!([]) || *value == json!({}))
    };
    match tree {
        Tree::Array(items) => items.into_iter().map(without_unset).collect(),
        Tree::Object(fields) => Tree::Object(
            fields.into_iter().map(|(key, value)| (key, without_unset(value))).filter(is_set).collect::<Map<_, _>>(),
        ),
        scalar => scalar,
    }
}

pub(super) fn hash(tree: &Tree) -> String {
    let digest = Sha256::digest(crate::goform::json(tree));
    hex::encode(&digest[..8])
}
