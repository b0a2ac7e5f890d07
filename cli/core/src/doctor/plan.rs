//! Turns a project's objects into single Pods of one namespace, which have no access to the machine.
//!
//! Only known kinds and fields are kept. A webhook, another image or a permission could reach beyond the sandbox.

use crate::project::objects::{CONTAINER_LISTS, is_before_rollout};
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

/// One start of a workload.
#[derive(Default)]
pub struct Run {
    /// The workload, such as `deployment/shop`.
    pub label: String,
    pub pod: Tree,
    /// It is meant to exit.
    pub is_job: bool,
    /// It runs to its end before the others start.
    pub is_first: bool,
    /// The path of the request: that of a readiness probe, or `/`.
    pub path: String,
    /// The TCP ports that the manifest names, beginning with that probe's.
    pub ports: Vec<u16>,
    /// The parts of the manifest that it runs without.
    pub lacks: Vec<String>,
}

impl Plan {
    /// Plans a run for each workload that has one of the `built` images.
    pub fn new(objects: &[Tree], built: &[&str]) -> Self {
        let mut plan = Self::default();
        for object in objects {
            if matches!(meta::kind(object), "ConfigMap" | "Secret" | "Service") && object["apiVersion"] == "v1" {
                plan.objects.push(select(object, "apiVersion kind metadata.name type data stringData binaryData spec"));
            }
            let places = ["spec.jobTemplate.spec.template", "spec.template"];
            let template = places.iter().find_map(|place| meta::at(object, place)).unwrap_or(object);
            if crate::project::objects::images_of(template).any(|image| built.contains(&image)) {
                let mut run = plan.run(object, template, built);
                make_optional(&mut run.pod["spec"], objects, &mut run.lacks, None);
                if objects.iter().any(|it| meta::kind(it).ends_with("RoleBinding")) {
                    run.lacks.push("permissions for the cluster's API".to_owned());
                }
                plan.runs.push(run);
            }
        }
        plan
    }

    fn run(&mut self, object: &Tree, template: &Tree, built: &[&str]) -> Run {
        let (name, spec) = (meta::name(object), &template["spec"]);
        let ordinal = self.runs.iter().filter(|run| run.label.ends_with(&format!("/{name}"))).count();
        let mut run = Run {
            label: format!("{}/{name}", meta::kind(object).to_lowercase()),
            pod: json!({"apiVersion": "v1", "kind": "Pod", "spec": select(spec, POD_FIELDS),
                "metadata": select(&template["metadata"], "labels annotations")}),
            is_job: matches!(meta::text(spec, "restartPolicy"), "Never" | "OnFailure"),
            is_first: is_before_rollout(object),
            path: "/".to_owned(),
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
        let (name, has) = (meta::text(volume, "name"), |source: &&str| volume[*source].is_object());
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
    fn container(&mut self, container: &Tree, built: &[&str]) -> Option<Tree> {
        let image = meta::text(container, "image");
        if !built.contains(&image) && image.trim_end_matches(":latest") != "dhow.dev/toolbox" {
            self.lacks.push(format!("the container with the image `{image}`"));
            return None;
        }
        let resources = meta::map(container, "resources.limits").into_iter().flatten();
        self.lacks.extend(resources.filter(|(name, _)| name.contains('/')).map(|it| format!("the device `{}`", it.0)));
        let (probe, mut kept) = (&container["readinessProbe"]["httpGet"], select(container, CONTAINER_FIELDS));
        for port in kept.get_mut("ports").and_then(Tree::as_array_mut).into_iter().flatten() {
            *port = select(port, "name containerPort protocol");
            let number = port["containerPort"].as_u64().and_then(|number| u16::try_from(number).ok());
            let Some(number) = number.filter(|_| port["protocol"] != "UDP") else { continue };
            match probe["path"].as_str().filter(|_| probe["port"] == number || probe["port"] == port["name"]) {
                Some(path) => {
                    self.path = format!("/{}", path.trim_start_matches('/'));
                    self.ports.insert(0, number);
                }
                None => self.ports.push(number),
            }
        }
        // A limit alone would also be the request, which the machine may not have.
        meta::set(&mut kept, "resources.requests.memory", "0");
        Some(kept)
    }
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
