//! Builds the objects of `dhow run` (a single-container Deployment and a Service) and the patches that update them, and
//! interprets a Pod's startup status.

pub mod extras;
pub mod job;

use std::collections::BTreeMap;

use serde_json::{Value as Tree, json};

/// The port on which an HTTP component serves when nothing else is said.
const PORT_DEFAULT: u16 = 8080;

/// The longest name of a Service.
const NAME_BYTES_MAX: usize = 63;

/// The annotation of `rollout restart`: another value replaces the pods.
const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";

/// Options given by the user. Unset options keep the values of an earlier run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunOptions {
    /// The port of the program and the Service.
    pub port: Option<u16>,
    /// The number of pods.
    pub replicas: Option<u32>,
    /// Whether the Service is for the cluster only.
    pub is_internal: bool,
}

/// An application of `dhow run`.
#[derive(Clone, Debug)]
pub struct Application {
    /// The name of its objects, its container and the value of their label `app`.
    pub name: String,
    /// The image of its container.
    pub image: String,
    /// What else the user asked for.
    pub shape: RunOptions,
    /// Environment variables to set. Others from an earlier run stay.
    pub env: BTreeMap<String, String>,
    /// The time of this run, if the pods have to be replaced to get the image's present content.
    pub restarted_at: Option<String>,
}

/// Why an application cannot be run under a name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RunError {
    /// No Service can have it.
    #[error(
        "`{0}` is not a valid Service name: it must have at most 63 lowercase letters, digits and `-`, and start \
         with a letter"
    )]
    Name(String),
    /// Something else has it.
    #[error("deployment `{0}` was not created by `dhow run`: choose another name, or update it with `dhow apply`")]
    Foreign(String),
    /// An Ingress of that name exists.
    #[error("ingress `{0}` was not created by `dhow run`: omit `--host`, or choose another name")]
    ForeignIngress(String),
}

/// A Pod's startup progress, according to its status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartupState {
    /// It is on its way, or runs, or belongs to an earlier version.
    Nothing,
    /// It waits for something that may still come.
    Waiting(String),
    /// It does not start as it is.
    Failure(String),
}

impl Application {
    /// Refuses a name that the API server would refuse later.
    pub fn check_name(name: &str) -> Result<(), RunError> {
        let good = name.len() <= NAME_BYTES_MAX
            && name.starts_with(|c: char| c.is_ascii_lowercase())
            && !name.ends_with('-')
            && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
        if good { Ok(()) } else { Err(RunError::Name(name.to_owned())) }
    }

    fn port(&self) -> u16 {
        self.shape.port.unwrap_or(PORT_DEFAULT)
    }

    fn labels(&self) -> Tree {
        json!({"app": self.name})
    }

    fn template_metadata(&self) -> Tree {
        let mut metadata = json!({"labels": self.labels()});
        if let Some(time) = &self.restarted_at {
            metadata["annotations"] = json!({RESTARTED_AT: time});
        }
        metadata
    }

    fn container(&self) -> Tree {
        let mut container = json!({"name": self.name, "image": self.image});
        if !self.env.is_empty() {
            container["env"] = self.env.iter().map(|(name, value)| json!({"name": name, "value": value})).collect();
        }
        if self.restarted_at.is_some() {
            container["imagePullPolicy"] = json!("Always");
        }
        container
    }

    /// The Deployment of a first run.
    pub fn deployment(&self) -> Tree {
        let mut container = self.container();
        container["ports"] = json!([{"containerPort": self.port()}]);
        json!({
            "apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": {"name": self.name, "labels": self.labels()},
            "spec": {
                "replicas": self.shape.replicas.unwrap_or(1), "selector": {"matchLabels": self.labels()},
                "template": {"metadata": self.template_metadata(), "spec": {"containers": [container]}},
            },
        })
    }

    /// The strategic merge patch for the Deployment of an earlier run.
    pub fn deployment_patch(&self, current: &Tree) -> Result<Tree, RunError> {
        let containers = current["spec"]["template"]["spec"]["containers"].as_array().map(Vec::as_slice);
        let is_own = matches!(containers, Some([only]) if only["name"] == *self.name)
            && current["spec"]["selector"]["matchLabels"] == self.labels();
        if !is_own {
            return Err(RunError::Foreign(self.name.clone()));
        }
        let mut container = self.container();
        for variable in container.get_mut("env").and_then(Tree::as_array_mut).into_iter().flatten() {
            variable["valueFrom"] = Tree::Null;
        }
        if let Some(port) = self.shape.port {
            container["ports"] = json!([{"$patch": "replace"}, {"containerPort": port}]);
        }
        let mut patch = json!({"spec": {"template": {
            "metadata": self.template_metadata(), "spec": {"containers": [container]},
        }}});
        if let Some(replicas) = self.shape.replicas {
            patch["spec"]["replicas"] = json!(replicas);
        }
        Ok(patch)
    }

    fn service_type(&self) -> &'static str {
        if self.shape.is_internal { "ClusterIP" } else { "NodePort" }
    }

    /// The Service of a first run.
    pub fn service(&self) -> Tree {
        json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": {"name": self.name, "labels": self.labels()},
            "spec": {
                "type": self.service_type(), "selector": self.labels(),
                "ports": [{"port": self.port(), "targetPort": self.port()}],
            },
        })
    }

    /// The strategic merge patch for the Service of an earlier run. Its node port stays.
    pub fn service_patch(&self, current: &Tree) -> Tree {
        let mut patch = json!({"spec": {"type": self.service_type(), "selector": self.labels()}});
        if let Some(port) = self.shape.port {
            let mut entry = json!({"port": port, "targetPort": port, "protocol": "TCP"});
            if let Some(node_port) = current["spec"]["ports"][0].get("nodePort").filter(|_| !self.shape.is_internal) {
                entry["nodePort"] = node_port.clone();
            }
            patch["spec"]["ports"] = json!([{"$patch": "replace"}, entry]);
        }
        patch
    }

    /// Returns the startup progress of a Pod of this version.
    pub fn startup_state(&self, pod: &Tree) -> StartupState {
        let annotation = pod["metadata"]["annotations"][RESTARTED_AT].as_str();
        let container = &pod["spec"]["containers"][0];
        let has = |(name, value): (&String, &String)| {
            let mut variables = container["env"].as_array().into_iter().flatten();
            variables.any(|it| it["name"] == **name && it["value"].as_str().unwrap_or_default() == value)
        };
        let is_current = container["image"] == *self.image
            && self.env.iter().all(has)
            && (self.restarted_at.is_none() || annotation == self.restarted_at.as_deref());
        if !is_current || !pod["metadata"]["deletionTimestamp"].is_null() {
            return StartupState::Nothing;
        }
        let name = pod["metadata"]["name"].as_str().unwrap_or_default();
        let conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        if let Some(unscheduled) = conditions.into_iter().find(|condition| condition["reason"] == "Unschedulable") {
            return StartupState::Waiting(format!(
                "pod {name}: {}",
                unscheduled["message"].as_str().unwrap_or_default()
            ));
        }
        let status = &pod["status"]["containerStatuses"][0];
        if status["state"]["terminated"].is_object() {
            return StartupState::Failure(ended(name, &status["state"]["terminated"]));
        }
        let waiting = &status["state"]["waiting"];
        let message = waiting["message"].as_str().unwrap_or_default();
        match waiting["reason"].as_str().unwrap_or_default() {
            // The message says that the image is queued or being compiled, which is the same for all replicas.
            "ContainerCreating" | "PodInitializing" if !message.is_empty() => StartupState::Waiting(message.to_owned()),
            "" | "ContainerCreating" | "PodInitializing" => StartupState::Nothing,
            "CrashLoopBackOff" => StartupState::Failure(ended(name, &status["lastState"]["terminated"])),
            reason => StartupState::Failure(format!("pod {name} cannot start: {reason}: {message}")),
        }
    }
}

/// Says how a program ended that a Deployment starts again and again.
fn ended(pod: &str, terminated: &Tree) -> String {
    let code = terminated["exitCode"].as_i64().unwrap_or(-1);
    let message = terminated["message"].as_str().unwrap_or_default().trim_end();
    if code == 0 {
        return format!(
            "the program in pod {pod} exited successfully and keeps being restarted: `dhow run` is for \
             long-running programs such as servers; run this one with `dhow run --job`"
        );
    }
    let reason = terminated["reason"].as_str().unwrap_or("Error");
    let message = if message.is_empty() { String::new() } else { format!(": {message}") };
    format!("the program in pod {pod} exited with code {code} ({reason}){message}; see `dhow logs {pod} --previous`")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn application(shape: RunOptions) -> Application {
        Application {
            name: "web".to_owned(),
            image: "web:2".to_owned(),
            shape,
            env: BTreeMap::new(),
            restarted_at: None,
        }
    }

    #[test]
    fn names_are_those_of_services() {
        for (name, good) in [
            ("web", true),
            ("web-1", true),
            ("Web_1", false),
            ("1web", false),
            ("web-", false),
            ("", false),
            ("a.b", false),
        ] {
            assert_eq!(Application::check_name(name).is_ok(), good, "{name}");
        }
        assert!(Application::check_name(&"a".repeat(64)).is_err());
    }

    #[test]
    fn a_second_run_changes_only_what_it_names() {
        let first = application(RunOptions::default());
        let patch = first.deployment_patch(&first.deployment()).unwrap();
        let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "web", "image": "web:2"}]}});
        assert_eq!(patch, json!({"spec": {"template": template}}));
        assert_eq!(first.service_patch(&first.service())["spec"].get("ports"), None);

        let next = application(RunOptions { port: Some(9), replicas: Some(3), is_internal: false });
        assert_eq!(next.deployment_patch(&first.deployment()).unwrap()["spec"]["replicas"], 3);
        let mut service = first.service();
        service["spec"]["ports"][0]["nodePort"] = json!(30001);
        let ports = &next.service_patch(&service)["spec"]["ports"];
        assert_eq!(ports[1], json!({"port": 9, "targetPort": 9, "protocol": "TCP", "nodePort": 30001}));
    }

    #[test]
    fn the_failure_of_a_pod_without_the_new_variables_is_not_reported() {
        let own = Application { env: [("A".to_owned(), "1".to_owned())].into(), ..application(RunOptions::default()) };
        let mut pod = own.deployment()["spec"]["template"].clone();
        pod["status"] = json!({"containerStatuses": [{"state": {"terminated": {"exitCode": 1}}}]});
        assert!(matches!(own.startup_state(&pod), StartupState::Failure(_)));
        pod["spec"]["containers"][0]["env"][0]["value"] = json!("0");
        assert_eq!(own.startup_state(&pod), StartupState::Nothing);
    }

    #[test]
    fn a_deployment_of_somebody_else_is_left_alone() {
        let own = application(RunOptions::default());
        for (path, value) in [
            ("/spec/selector/matchLabels", json!({"app": "shop"})),
            ("/spec/template/spec/containers/0/name", json!("nginx")),
            ("/spec/template/spec/containers", json!([{"name": "web"}, {"name": "sidecar"}])),
        ] {
            let mut other = own.deployment();
            *other.pointer_mut(path).unwrap() = value;
            assert_eq!(own.deployment_patch(&other), Err(RunError::Foreign("web".to_owned())), "{path}");
        }
    }

    #[test]
    fn a_pod_that_does_not_start_says_why() {
        let pod = |image: &str, status: Tree| json!({"metadata": {"name": "p"}, "spec": {"containers": [{"image": image}]}, "status": status});
        let waiting = |reason: &str, message: &str| {
            json!({"containerStatuses": [{"state": {"waiting": {"reason": reason, "message": message}},
                "lastState": {"terminated": {"exitCode": 3, "reason": "Error"}}}]})
        };
        let own = application(RunOptions::default());
        let unschedulable = json!({"conditions": [{"reason": "Unschedulable", "message": "no room"}]});
        for (pod, expected) in [
            (
                pod("web:2", waiting("ImagePullBackOff", "it was not found")),
                "cannot start: ImagePullBackOff: it was not found",
            ),
            (pod("web:2", waiting("CrashLoopBackOff", "")), "exited with code 3 (Error); see `dhow logs p --previous`"),
            (
                pod("web:2", json!({"containerStatuses": [{"state": {"terminated": {"exitCode": 0}}}]})),
                "exited successfully",
            ),
            (pod("web:2", unschedulable), "no room"),
            (pod("web:2", waiting("ContainerCreating", "")), ""),
            (pod("web:2", waiting("ContainerCreating", "Compiling image")), "Compiling image"),
            (pod("web:1", waiting("ImagePullBackOff", "old")), ""),
            (pod("web:2", json!({})), ""),
        ] {
            let found = match own.startup_state(&pod) {
                StartupState::Nothing => String::new(),
                StartupState::Waiting(why) | StartupState::Failure(why) => why,
            };
            assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{found}");
        }
    }
}
