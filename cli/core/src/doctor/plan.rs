//! Turns a project's objects into single Pods of one namespace, which have no access to the machine.
//!
//! Only known kinds and fields are kept. A webhook, another image or a permission could reach beyond the sandbox.

use crate::project::objects::{CONTAINER_LISTS, images_of, is_before_rollout};
use dhow_api::meta;
use serde_json::{Value as Tree, json};

const POD_FIELDS: &str = "hostname subdomain hostAliases securityContext enableServiceLinks";
const CONTAINER_FIELDS: &str = "name image command args workingDir env envFrom ports volumeMounts securityContext \
    restartPolicy stdin tty terminationMessagePath resources.limits.memory";

/// The fields that refer to a Secret or a ConfigMap.
const REFERENCES: [(&str, [&str; 3]); 2] = [
    ("Secret", ["secret", "secretRef", "secretKeyRef"]),
    ("ConfigMap", ["configMap", "configMapRef", "configMapKeyRef"]),
];

/// The contents of the sandbox.
#[derive(Default)]
pub struct Plan {
    /// ConfigMaps, Secrets, Services and empty claims.
    pub objects: Vec<Tree>,
    pub runs: Vec<Run>,
}

/// A component that was built.
#[derive(Clone, Default)]
pub struct Program {
    pub name: String,
    /// The reference by which the objects name it.
    pub image: String,
    /// It runs none of its code before its first request.
    pub is_handler: bool,
    /// The absolute paths of its own files in a container.
    pub packed: Vec<String>,
    /// The ports that `dhow init` writes for it, which are therefore no edits of a user.
    pub guessed_ports: Vec<u16>,
}

/// One start of a workload.
#[derive(Default)]
pub struct Run {
    /// The workload, such as `deployment/shop`.
    pub label: String,
    /// That object for validation, if it is of a built-in kind with a Pod template.
    pub workload: Option<Tree>,
    pub pod: Tree,
    /// That of its first container with a built image.
    pub program: Option<Program>,
    /// It is meant to exit.
    pub is_job: bool,
    /// It runs to its end before the others start.
    pub is_first: bool,
    /// The port and path of a readiness probe that is a plain HTTP request.
    pub probe: Option<(u16, String)>,
    /// The TCP ports that its containers declare.
    pub ports: Vec<u16>,
    /// The ports without which it gets no clients: those of its probes, and the first one of each Service.
    pub needed_ports: Vec<u16>,
    /// The parts of the manifest that it runs without.
    pub lacks: Vec<String>,
}

impl Plan {
    /// Plans a run for each workload that has the image of one of the programs.
    pub fn new(objects: &[Tree], programs: &[Program]) -> Self {
        let built = &Vec::from_iter(programs.iter().map(|program| program.image.as_str()));
        let mut plan = Self::default();
        for object in objects {
            if matches!(meta::kind(object), "ConfigMap" | "Secret" | "Service") && object["apiVersion"] == "v1" {
                plan.objects.push(select(object, "apiVersion kind metadata.name type data stringData binaryData spec"));
            }
            let places = ["spec.jobTemplate.spec.template", "spec.template"];
            let template = places.iter().find_map(|place| meta::at(object, place)).unwrap_or(object);
            if let Some(program) = images_of(template).find_map(|image| programs.iter().find(|it| it.image == image)) {
                let mut run = plan.run(object, template, built);
                run.program = Some(program.clone());
                // Otherwise the port may be that of a container that was left out.
                if run.lacks.is_empty() && !run.is_job {
                    run.needed_ports.extend(objects.iter().filter_map(|it| target_port(it, template)));
                }
                make_optional(&mut run.pod["spec"], objects, &mut run.lacks, None);
                let account = template["spec"]["serviceAccountName"].as_str().unwrap_or("default");
                if objects.iter().flat_map(|binding| meta::list(binding, "subjects")).any(|it| it["name"] == account) {
                    run.lacks.push("permissions for the cluster's API".to_owned());
                }
                plan.runs.push(run);
            }
        }
        plan
    }

    fn run(&mut self, object: &Tree, template: &Tree, built: &[&str]) -> Run {
        let name = meta::name(object);
        let spec = &template["spec"];
        let ordinal = self.runs.iter().filter(|run| run.label.ends_with(&format!("/{name}"))).count();
        let mut run = Run {
            label: format!("{}/{name}", meta::kind(object).to_lowercase()),
            pod: json!({"apiVersion": "v1", "kind": "Pod", "spec": select(spec, POD_FIELDS),
                "metadata": select(&template["metadata"], "labels annotations")}),
            workload: matches!(meta::api_version(object), "apps/v1" | "batch/v1")
                .then(|| select(object, "apiVersion kind metadata.name metadata.annotations spec")),
            is_job: matches!(meta::text(spec, "restartPolicy"), "Never" | "OnFailure"),
            is_first: is_before_rollout(object),
            ..Run::default()
        };
        meta::set_name(&mut run.pod, &format!("{name}-{ordinal}"));
        if let Some(Tree::Object(annotations)) = meta::at_mut(&mut run.pod, "metadata.annotations") {
            annotations.retain(|key, _| !key.starts_with("dhow.dev/per-"));
        }
        run.pod["spec"]["restartPolicy"] = "Never".into();
        for list in CONTAINER_LISTS {
            run.pod["spec"][list] = meta::list(spec, list).iter().filter_map(|it| run.container(it, built)).collect();
        }
        let claims = meta::list(object, "spec.volumeClaimTemplates").iter();
        let claims = claims.map(|claim| json!({"name": meta::name(claim), "ephemeral": {}}));
        let volumes = meta::list(spec, "volumes").iter().cloned().chain(claims);
        run.pod["spec"]["volumes"] = volumes.map(|volume| self.volume(&volume, &mut run)).collect();
        run
    }

    fn volume(&mut self, volume: &Tree, run: &mut Run) -> Tree {
        let name = meta::text(volume, "name");
        let has = |source: &&str| volume[*source].is_object();
        if let Some(source) = ["configMap", "secret", "projected", "downwardAPI"].into_iter().find(has) {
            return json!({"name": name, source: volume[source]});
        }
        if !["persistentVolumeClaim", "ephemeral"].iter().any(has) {
            run.lacks.extend(volume.get("emptyDir").is_none().then(|| format!("the files of the volume `{name}`")));
            return json!({"name": name, "emptyDir": {}});
        }
        let own = format!("{name}-{}", meta::name(&run.pod));
        let claim = volume["persistentVolumeClaim"]["claimName"].as_str().unwrap_or(&own);
        self.objects.push(json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": claim},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "256Mi"}}}}));
        json!({"name": name, "persistentVolumeClaim": {"claimName": claim}})
    }
}

impl Run {
    /// Whether the Pod has only a handler.
    pub(super) fn is_handler(&self) -> bool {
        self.program.as_ref().is_some_and(|it| it.is_handler) && meta::list(&self.pod, "spec.containers").len() == 1
    }

    /// The path of the request to a port.
    pub fn path(&self, port: u16) -> &str {
        self.probe.as_ref().filter(|probe| probe.0 == port).map_or("/", |probe| &probe.1)
    }

    fn container(&mut self, container: &Tree, built: &[&str]) -> Option<Tree> {
        let image = meta::text(container, "image");
        if !built.contains(&image) && image.trim_end_matches(":latest") != "dhow.dev/toolbox" {
            self.lacks.push(format!("the container with the image `{image}`"));
            return None;
        }
        let resources = meta::map(container, "resources.limits").into_iter().flatten();
        self.lacks.extend(resources.filter(|(name, _)| name.contains('/')).map(|it| format!("the device `{}`", it.0)));
        let mut kept = select(container, CONTAINER_FIELDS);
        for port in kept.get_mut("ports").and_then(Tree::as_array_mut).into_iter().flatten() {
            *port = select(port, "name containerPort protocol");
            self.ports.extend(number(&port["containerPort"]).filter(|_| port["protocol"] != "UDP"));
        }
        let port_of = |action: &Tree| {
            let port = action.get("port")?;
            number(
                meta::list(container, "ports")
                    .iter()
                    .find(|it| it["name"] == *port)
                    .map_or(port, |it| &it["containerPort"]),
            )
        };
        let probes = ["readinessProbe", "livenessProbe", "startupProbe"].map(|probe| container[probe].as_object());
        self.needed_ports.extend(probes.into_iter().flatten().flat_map(|probe| probe.values()).filter_map(port_of));
        let get = &container["readinessProbe"]["httpGet"];
        if let Some(port) = port_of(get).filter(|_| get["scheme"] != "HTTPS" && get["httpHeaders"].is_null()) {
            self.probe = Some((port, format!("/{}", meta::text(get, "path").trim_start_matches('/'))));
        }
        // A limit alone would also be the request, which the machine may not have.
        meta::set(&mut kept, "resources.requests.memory", "0");
        Some(kept)
    }
}

/// The first target port of a Service that selects the Pod, if it is a number.
fn target_port(service: &Tree, pod: &Tree) -> Option<u16> {
    let port = &service["spec"]["ports"][0];
    let is_relevant = selects(service, pod) && port["protocol"] != "UDP";
    number(port.get("targetPort").unwrap_or(&port["port"])).filter(|_| is_relevant)
}

/// Checks for a Service that selects the Pod.
pub(super) fn selects(service: &Tree, pod: &Tree) -> bool {
    let selector = meta::map(service, "spec.selector").filter(|it| service["kind"] == "Service" && !it.is_empty());
    selector.is_some_and(|it| it.iter().all(|(key, value)| pod["metadata"]["labels"][key] == *value))
}

fn number(port: &Tree) -> Option<u16> {
    port.as_u64()?.try_into().ok()
}

/// Lets a Pod start without the Secrets and ConfigMaps that the project does not define, and names them.
fn make_optional(tree: &mut Tree, objects: &[Tree], lacks: &mut Vec<String>, variable: Option<&str>) {
    let own = tree.get("valueFrom").map(|_| meta::text(tree, "name").to_owned());
    for (kind, fields) in REFERENCES {
        let Some(field) = fields.into_iter().find(|field| tree[field].is_object()) else { continue };
        let name = tree[field]["secretName"].as_str().unwrap_or(meta::text(&tree[field], "name"));
        if tree[field]["optional"] != true && !objects.iter().any(|it| it["kind"] == kind && meta::name(it) == name) {
            let part = variable.map(|it| format!("the variable {it} from ")).unwrap_or_default();
            lacks.push(format!("{part}the {kind} `{name}`"));
            tree[field]["optional"] = true.into();
        }
    }
    let visit = |inner: &mut Tree| make_optional(inner, objects, lacks, own.as_deref());
    match tree {
        Tree::Array(items) => items.iter_mut().for_each(visit),
        Tree::Object(fields) => fields.values_mut().for_each(visit),
        _ => {}
    }
}

/// Copies the fields at some paths, which are separated by spaces.
fn select(tree: &Tree, paths: &str) -> Tree {
    let mut selected = json!({});
    paths.split(' ').for_each(|path| meta::copy(&mut selected, tree, path));
    selected
}
