//! Adds the ports and the written folders that were seen to a project's manifests.
//!
//! Nothing is removed, and the only value that is replaced is a port that `dhow init` has guessed. Only the
//! Deployment with the name of its program is changed, with its Service and its migrations: those that `dhow init` makes.

use super::observation::Observation;
use super::plan::{Program, Run, selects};
use crate::project::objects::{CONTAINER_LISTS, is_before_rollout};
use crate::yaml;
use crate::yaml::edit::{Edit, Text};
use dhow_api::meta;
use serde_json::{Value as Tree, json};
use std::collections::{BTreeMap, BTreeSet};

const POD: &str = "/spec/template/spec";
const CONTAINER: &str = "/spec/template/spec/containers/0";

/// The volume and the size of the claim that `dhow init` writes.
const VOLUME: &str = "claim";
const STORAGE: &str = "100Mi";

/// The manifests after the edits.
pub struct Fix {
    /// By path.
    files: BTreeMap<String, Text>,
    /// The additions that were made, for messages.
    pub added: Vec<String>,
    /// The instructions for those that could not be made safely.
    pub left: Vec<String>,
}

/// An object in a file.
#[derive(Clone)]
struct Document {
    file: String,
    index: usize,
    object: Tree,
}

/// Edits and new objects that are valid only together.
#[derive(Default)]
struct Change {
    edits: Vec<(Document, Edit)>,
    /// Each with the name of its file, which is beside the first edited one.
    objects: Vec<(&'static str, Tree)>,
}

impl Fix {
    /// `files` has the text of each manifest by its path.
    pub fn new(files: &BTreeMap<String, String>, seen: &[(&Run, Observation)], programs: &[Program]) -> Self {
        let files = files.iter().map(|(path, text)| (path.clone(), Text::existing(text))).collect();
        let mut fix = Self { files, added: Vec::new(), left: Vec::new() };
        for program in programs {
            let own = seen.iter().filter(|(run, _)| run.program.as_ref().is_some_and(|it| it.name == program.name));
            let mut workloads = Vec::new();
            let mut folders = BTreeSet::new();
            for (run, seen) in own {
                let Some(workload) = fix.workload(run) else { continue };
                fix.add_ports(&workload, run, seen, program);
                if run.is_first || is_from_init(&workload, program) {
                    folders.extend(seen.unsaved_folders(run));
                    workloads.extend(fix.workload(run));
                }
            }
            if workloads.iter().any(|it| is_from_init(it, program)) {
                fix.add_mounts(&workloads, &folders, program);
            }
        }
        fix
    }

    /// The path, new text and difference of each file that has changed.
    pub fn changed_files(&self) -> impl Iterator<Item = (&str, String, String)> {
        let all = self.files.iter().map(|(path, text)| (path.as_str(), text.text(), text.difference()));
        all.filter(|(_, _, difference)| !difference.is_empty())
    }

    fn documents(&self, kind: &str) -> Vec<Document> {
        let mut found = Vec::new();
        for (file, text) in &self.files {
            let objects = yaml::read(&text.text()).unwrap_or_default().into_iter().enumerate();
            let objects = objects.filter(|(_, object)| object["kind"] == kind);
            found.extend(objects.map(|(index, object)| Document { file: file.clone(), index, object }));
        }
        found
    }

    /// Finds the Deployment or migration of a run, which are the kinds that `dhow init` writes.
    fn workload(&self, run: &Run) -> Option<Document> {
        let wanted = run.workload.as_ref().filter(|it| it["kind"] == "Deployment" || is_before_rollout(it))?;
        let mut found = self.documents(meta::kind(wanted));
        found.retain(|it| meta::name(&it.object) == meta::name(wanted));
        // Ports and files are seen for the Pod as a whole.
        let containers = |it: &Document| {
            CONTAINER_LISTS.iter().flat_map(|list| meta::list(&it.object["spec"]["template"]["spec"], list)).count()
        };
        found.pop().filter(|it| found.is_empty() && containers(it) == 1)
    }

    fn add_ports(&mut self, workload: &Document, run: &Run, seen: &Observation, program: &Program) {
        let mut ports = seen.undeclared_ports(run);
        let Some(lowest) = ports.first().copied() else { return };
        let what = format!("port {}", ports.iter().map(u16::to_string).collect::<Vec<_>>().join(", "));
        let container = &workload.object["spec"]["template"]["spec"]["containers"][0];
        let mut change = Change::default();
        let is_first = container["ports"].is_null();
        if let Some(closed) = run.ports.first().filter(|port| !seen.listens_on(**port)) {
            // It may open that port once it has connected.
            if !seen.unreached.is_empty() {
                return;
            }
            if !program.guessed_ports.contains(closed) || !self.has_only_named_port(workload, *closed) {
                let file = &workload.file;
                return self
                    .left
                    .push(format!("change port {closed} in {file}, and its uses, because it opens {what}"));
            }
            change.edit(workload, &format!("{CONTAINER}/ports/0"), "containerPort", json!(lowest));
            ports.remove(0);
        }
        let name = |port: u16| if is_first && port == lowest { "http".to_owned() } else { format!("tcp-{port}") };
        let declared = ports.iter().map(|port| json!({"name": name(*port), "containerPort": port}));
        change.edit(workload, CONTAINER, "ports", declared.collect());
        if is_first && container["readinessProbe"].is_null() {
            let probe = json!({"tcpSocket": {"port": "http"}, "periodSeconds": 5});
            change.edit(workload, CONTAINER, "readinessProbe", probe);
        }
        let exposed = |port: &u16| {
            let number = if is_first && *port == lowest { 80 } else { *port };
            json!({"name": name(*port), "port": number, "targetPort": name(*port)})
        };
        self.expose(workload, ports.iter().map(exposed).collect(), is_first, &mut change);
        if is_from_init(workload, program) {
            self.apply(change, what);
        } else {
            self.left.push(format!("{} does not declare {what}. If it has clients there, add:\n{change}", run.label));
        }
    }

    /// Checks that the first port is named as by `dhow init`, and that no probe or Service has its number.
    fn has_only_named_port(&self, workload: &Document, port: u16) -> bool {
        let template = &workload.object["spec"]["template"];
        let container = &template["spec"]["containers"][0];
        let probes = ["readinessProbe", "livenessProbe", "startupProbe"].map(|probe| container[probe].as_object());
        let mut actions = probes.into_iter().flatten().flat_map(|probe| probe.values());
        let services = self.documents("Service");
        let selecting = services.iter().filter(|it| selects(&it.object, template));
        let mut targets = selecting.flat_map(|it| meta::list(&it.object, "spec.ports"));
        container["ports"][0]["name"] == "http"
            && !actions.any(|action| action["port"] == port)
            && !targets.any(|it| *it.get("targetPort").unwrap_or(&it["port"]) == port)
    }

    /// Adds ports to the Service of `dhow init`. One that is open to the outside gets none, and a deleted one stays so.
    fn expose(&self, workload: &Document, mut ports: Vec<Tree>, may_create: bool, change: &mut Change) {
        let services = self.documents("Service");
        let name = meta::name(&workload.object);
        let own = services.iter().find(|it| meta::name(&it.object) == name);
        let template = &workload.object["spec"]["template"];
        if let Some(service) = own.filter(|it| selects(&it.object, template)) {
            let present = meta::list(&service.object, "spec.ports");
            let is_extensible = matches!(meta::text(&service.object, "spec.type"), "" | "ClusterIP")
                && present.first().is_some_and(|port| port["name"] == "http" && port["targetPort"] == "http");
            let is_new = |new: &Tree| present.iter().all(|it| it["name"] != new["name"] && it["port"] != new["port"]);
            ports.retain(|port| is_extensible && is_new(port));
            change.edit(service, "/spec", "ports", ports.into());
        } else if may_create && own.is_none() && !services.iter().any(|it| selects(&it.object, template)) {
            let spec = json!({"selector": workload.object["spec"]["selector"]["matchLabels"], "ports": ports});
            change.objects.push(("service", object("Service", name, workload, spec)));
        }
    }

    /// Gives a Deployment and its migrations the same mounts, because a migration writes the files of the server.
    fn add_mounts(&mut self, workloads: &[Document], folders: &BTreeSet<&str>, program: &Program) {
        let Some(first) = workloads.first().filter(|_| !folders.is_empty()) else { return };
        let what = format!("a claim at {}", Vec::from_iter(folders.iter().copied()).join(", "));
        let volume_of = |it: &Document| {
            meta::list(&it.object, "spec.template.spec.volumes").iter().find(|it| it["name"] == VOLUME).cloned()
        };
        let autoscalers = self.documents("HorizontalPodAutoscaler");
        let is_unsuitable = |it: &Document| {
            meta::int(&it.object, "spec.replicas") > Some(1)
                || autoscalers.iter().any(|by| by.object["spec"]["scaleTargetRef"]["name"] == meta::name(&it.object))
                || volume_of(it).is_some_and(|volume| volume["persistentVolumeClaim"].is_null())
        };
        if let Some(workload) = workloads.iter().find(|it| is_unsuitable(it)) {
            let reason = format!("it has several replicas, or another volume named `{VOLUME}`");
            return self.left.push(format!("mount {what} in {} yourself, because {reason}", workload.file));
        }
        let mut change = Change::default();
        let volume = workloads.iter().find_map(volume_of).unwrap_or_else(|| {
            let claims = self.documents("PersistentVolumeClaim");
            let mut name = program.name.clone();
            while claims.iter().any(|it| meta::name(&it.object) == name) {
                name += "-files";
            }
            let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": STORAGE}}});
            change.objects.push(("claim", object("PersistentVolumeClaim", &name, first, spec)));
            json!({"name": VOLUME, "persistentVolumeClaim": {"claimName": name}})
        });
        for workload in workloads {
            let present = workload.object.pointer(CONTAINER).map_or(&[][..], |it| meta::list(it, "volumeMounts"));
            let missing = folders.iter().filter(|folder| present.iter().all(|it| it["mountPath"] != **folder));
            let mounts = missing.map(|it| json!({"name": VOLUME, "mountPath": it, "subPath": format!("files{it}")}));
            change.edit(workload, CONTAINER, "volumeMounts", mounts.collect());
            if volume_of(workload).is_none() {
                change.edit(workload, POD, "volumes", json!([volume]));
            }
            // The application may expect to be the only user of its files.
            if workload.object["kind"] == "Deployment" && workload.object["spec"]["strategy"].is_null() {
                change.edit(workload, "/spec", "strategy", json!({"type": "Recreate"}));
            }
        }
        self.apply(change, what);
    }

    fn apply(&mut self, change: Change, what: String) {
        if change.edits.is_empty() {
            return;
        }
        match change.applied_to(self.files.clone()) {
            Some(files) => {
                self.files = files;
                self.added.push(what);
            }
            None => {
                self.left.push(format!("add {what} yourself, because the files cannot be edited safely:\n{change}"))
            }
        }
    }
}

impl Change {
    fn edit(&mut self, document: &Document, map: &str, key: &'static str, value: Tree) {
        if value != json!([]) {
            self.edits.push((document.clone(), Edit { map: map.to_owned(), key, value }));
        }
    }

    fn applied_to(&self, mut files: BTreeMap<String, Text>) -> Option<BTreeMap<String, Text>> {
        for (document, edit) in &self.edits {
            let text = files.get_mut(&document.file)?;
            *text = text.edited(document.index, edit)?;
        }
        let (folder, _) = self.edits.first()?.0.file.rsplit_once('/')?;
        for (name, object) in &self.objects {
            let paths = [format!("{folder}/{name}.yaml"), format!("{folder}/{}-{name}.yaml", meta::name(object))];
            let path = paths.into_iter().find(|path| !files.contains_key(path))?;
            files.insert(path, Text::created(&yaml::write_in_order(object)));
        }
        Some(files)
    }
}

impl std::fmt::Display for Change {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (document, edit) in &self.edits {
            let place = edit.map.trim_start_matches('/').replace("/0", "[0]").replace('/', ".");
            writeln!(f, "# {}, under `{place}`\n{}", document.file, edit.lines().join("\n"))?;
        }
        self.objects.iter().try_for_each(|(_, object)| write!(f, "# a new file\n{}", yaml::write_in_order(object)))
    }
}

fn is_from_init(workload: &Document, program: &Program) -> bool {
    workload.object["kind"] == "Deployment" && meta::name(&workload.object) == program.name
}

/// Makes an object with the namespace and labels of a workload.
fn object(kind: &str, name: &str, workload: &Document, spec: Tree) -> Tree {
    let mut object = json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    for path in ["metadata.namespace", "metadata.labels"] {
        meta::copy(&mut object, &workload.object, path);
    }
    object
}

#[cfg(test)]
mod tests;
