//! Interprets the Pods and Services of a running project, for `up` and `ps`.

use super::{Condition, HASH_ANNOTATION, SERVICE_LABEL, Service, external_hint};
use dhow_api::table;
use dhow_types::Time;
use serde_json::Value as Tree;

/// The time after which a container without a health check counts as healthy, so that one that fails at once does not.
/// Its start time is rounded down to a second.
const SETTLE_MS: u64 = 2000;

/// The progress of a service towards a condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// It is on its way; with the reason, if the cluster gives one.
    Pending(Option<String>),
    /// The condition holds.
    Reached,
    /// The condition will not hold without a change.
    Failed(String),
}

/// Returns the progress of a service, given its Deployment or Job and its Pods as they are now.
pub fn progress(service: &Service, condition: Condition, workload: &Tree, pods: &[Tree], now: Time) -> Progress {
    let is_job = service.workload["kind"] == "Job";
    let is_current = |pod: &&Tree| hash_of(pod) == template_hash(&service.workload) && !is_deleted(pod);
    let mut reached = 0;
    let mut reason = None;
    for pod in pods.iter().filter(is_current) {
        match pod_progress(service, condition, pod, is_job, now) {
            Progress::Reached => reached += 1,
            Progress::Pending(why) => reason = reason.or(why),
            failed @ Progress::Failed(_) => return failed,
        }
    }
    let is_failure = |it: &&Tree| (it["type"] == "Failed" || it["type"] == "ReplicaFailure") && it["status"] == "True";
    match list(&workload["status"]["conditions"]).iter().find(is_failure) {
        _ if reached >= service.replicas => Progress::Reached,
        Some(failure) => Progress::Failed(format!("failed: {}", text(&failure["message"]))),
        None => Progress::Pending(reason),
    }
}

/// Returns whether an object must be deleted before it is applied again. A Job cannot be changed, and one that has
/// ended runs again. A Service cannot become or stop being headless, and with other ports its old status would
/// be taken for the new one.
pub fn needs_replacement(current: &Tree, wanted: &Tree) -> bool {
    let has_ended = |it: &Tree| (it["type"] == "Complete" || it["type"] == "Failed") && it["status"] == "True";
    match text(&wanted["kind"]) {
        "Job" => {
            template_hash(current) != template_hash(wanted)
                || current["spec"]["completions"] != wanted["spec"]["completions"]
                || list(&current["status"]["conditions"]).iter().any(has_ended)
        }
        "Service" if wanted["spec"]["type"] == "LoadBalancer" => port_names(current) != port_names(wanted),
        "Service" => (current["spec"]["clusterIP"] == "None") != (wanted["spec"]["clusterIP"] == "None"),
        _ => false,
    }
}

/// Returns the hash of the Pod template of a Deployment or a Job.
pub(super) fn template_hash(workload: &Tree) -> &Tree {
    hash_of(&workload["spec"]["template"])
}

/// Returns the Compose service that an object belongs to, or an empty string.
pub fn service_of(object: &Tree) -> &str {
    text(&object["metadata"]["labels"][SERVICE_LABEL])
}

/// Returns whether a Pod's container has run, and so has a log.
pub fn has_run(pod: &Tree) -> bool {
    let status = &pod["status"]["containerStatuses"][0];
    status["state"]["running"].is_object() || exit(status).is_object()
}

/// Returns whether a Pod has ended for good.
pub fn has_ended(pod: &Tree) -> bool {
    matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed")
}

/// Returns the published ports of a Kubernetes Service as `ADDRESS:PORT->TARGET/PROTOCOL`, none while the nodes have
/// not reported them, or the port that no node could open.
pub fn open_ports(service: &Tree) -> Result<Vec<String>, String> {
    let mut open = Vec::new();
    for (index, port) in list(&service["spec"]["ports"]).iter().enumerate() {
        if service["spec"]["type"] == "NodePort" {
            open.push(mapping("*", &port["nodePort"], &port["targetPort"], port));
        }
        for ingress in list(&service["status"]["loadBalancer"]["ingress"]) {
            let status = &ingress["ports"][index];
            if !status["error"].is_null() {
                return Err(format!("port {}/{}", port["port"], text(&port["protocol"]).to_lowercase()));
            }
            // A node that may not open a port below 1024 reports the one that it uses instead.
            let number = if status.is_null() { &port["port"] } else { &status["port"] };
            open.push(mapping(text(&ingress["ip"]), number, &port["targetPort"], port));
        }
    }
    Ok(open)
}

/// Returns the host ports of a Pod or a Pod template, in the form of [`open_ports`].
pub fn host_ports(pod: &Tree) -> Vec<String> {
    let bound = list(&pod["spec"]["containers"][0]["ports"]).iter().filter(|port| !port["hostPort"].is_null());
    bound.map(|port| mapping(text(&port["hostIP"]), &port["hostPort"], &port["containerPort"], port)).collect()
}

/// Returns whether a Pod has a port of the nodes as a host port, or a Service has it as a load balancer.
pub fn holds_port(object: &Tree, number: u16, protocol: &str) -> bool {
    let has = |ports: &Tree, key: &str| list(ports).iter().any(|it| it[key] == number && it["protocol"] == protocol);
    let is_open = open_ports(object).is_ok_and(|ports| !ports.is_empty()) && object["spec"]["type"] == "LoadBalancer";
    let is_fallback = list(&object["status"]["loadBalancer"]["ingress"]).iter().any(|it| has(&it["ports"], "port"));
    (is_open && (is_fallback || has(&object["spec"]["ports"], "port")))
        || (!has_ended(object) && has(&object["spec"]["containers"][0]["ports"], "hostPort"))
}

/// Returns whether a Deployment or a Job mounts a Secret or a ConfigMap.
pub fn mounts(workload: &Tree, kind: &str, name: &str) -> bool {
    let (source, key) = if kind == "Secret" { ("secret", "secretName") } else { ("configMap", "name") };
    list(&workload["spec"]["template"]["spec"]["volumes"]).iter().any(|volume| volume[source][key] == name)
}

/// Returns the table of `ps`, with its heading.
pub fn rows(pods: &[Tree], services: &[Tree], now: Time) -> Vec<Vec<String>> {
    let mut rows = vec![["NAME", "SERVICE", "STATUS", "RESTARTS", "AGE", "PORTS"].map(str::to_owned).into()];
    for pod in pods {
        let container = &pod["spec"]["containers"][0];
        let status = &pod["status"]["containerStatuses"][0];
        let own = services.iter().filter(|service| service_of(service) == service_of(pod));
        let mut ports: Vec<_> = own
            .flat_map(|service| open_ports(service).unwrap_or_else(|port| vec![format!("{port} is in use")]))
            .collect();
        ports.extend(host_ports(pod));
        let state = &status["state"];
        let state = match (state["running"].is_object(), container["readinessProbe"].is_object()) {
            _ if is_deleted(pod) => "Stopping".to_owned(),
            (true, false) => "Up".to_owned(),
            (true, true) => format!("Up ({})", if status["ready"] == true { "healthy" } else { "not healthy" }),
            _ if state["terminated"].is_object() => format!("Exited ({})", state["terminated"]["exitCode"]),
            _ => state["waiting"]["reason"].as_str().unwrap_or("Pending").to_owned(),
        };
        let name = text(&pod["metadata"]["name"]);
        let restarts = status["restartCount"].as_u64().unwrap_or(0);
        let age = text(&table::age(pod, now)).to_owned();
        rows.push(vec![
            name.to_owned(),
            service_of(pod).to_owned(),
            state,
            restarts.to_string(),
            age,
            ports.join(", "),
        ]);
    }
    rows
}

fn pod_progress(service: &Service, condition: Condition, pod: &Tree, is_job: bool, now: Time) -> Progress {
    let status = &pod["status"]["containerStatuses"][0];
    let see_log = format!("hint: see `dhow compose logs {}`", service.name);
    if condition == Condition::Started && has_run(pod) {
        return Progress::Reached;
    }
    if let Ok(started) = Time::parse(text(&status["state"]["running"]["startedAt"])) {
        let is_settled = service.health_seconds.is_some() || now.ms_since(started) >= SETTLE_MS;
        let is_late = service.health_seconds.is_some_and(|seconds| now.ms_since(started) / 1000 > seconds);
        return match condition {
            Condition::Healthy if status["ready"] == true && is_settled => Progress::Reached,
            Condition::Healthy if is_late => {
                Progress::Failed(format!("is unhealthy: its health check fails\n{see_log}"))
            }
            _ => Progress::Pending(None),
        };
    }
    if let Some(code) = exit(status)["exitCode"].as_i64() {
        return match code {
            0 if is_job => Progress::Reached,
            0 => Progress::Failed("exits and is restarted\nhint: set `restart: \"no\"` to run it once".to_owned()),
            _ if is_job && !has_ended(pod) && pod["spec"]["restartPolicy"] == "OnFailure" => {
                Progress::Pending(Some(format!("exited with code {code}, and is restarted")))
            }
            _ => Progress::Failed(format!("exited with code {code}\n{see_log}")),
        };
    }
    let waiting = &status["state"]["waiting"];
    let unschedulable = list(&pod["status"]["conditions"]).iter().find(|it| it["reason"] == "Unschedulable");
    let message = text(&unschedulable.unwrap_or(waiting)["message"]);
    match text(&waiting["reason"]) {
        "" | "ContainerCreating" => Progress::Pending(Some(message.to_owned()).filter(|it| !it.is_empty())),
        "ErrImagePull" | "ImagePullBackOff" => {
            Progress::Failed(format!("has no usable image: {message}\nhint: {}", external_hint(&service.name)))
        }
        reason => Progress::Failed(format!("cannot start: {reason}: {message}")),
    }
}

fn port_names(service: &Tree) -> Vec<&Tree> {
    list(&service["spec"]["ports"]).iter().map(|port| &port["name"]).collect()
}

/// Returns the latest termination of a container.
fn exit(status: &Tree) -> &Tree {
    status["state"].get("terminated").unwrap_or(&status["lastState"]["terminated"])
}

fn mapping(ip: &str, published: &Tree, target: &Tree, port: &Tree) -> String {
    let ip = if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() };
    format!("{ip}:{published}->{target}/{}", text(&port["protocol"]).to_lowercase())
}

fn hash_of(pod: &Tree) -> &Tree {
    &pod["metadata"]["annotations"][HASH_ANNOTATION]
}

fn is_deleted(pod: &Tree) -> bool {
    !pod["metadata"]["deletionTimestamp"].is_null()
}

fn text(tree: &Tree) -> &str {
    tree.as_str().unwrap_or_default()
}

fn list(tree: &Tree) -> &[Tree] {
    tree.as_array().map_or(&[], Vec::as_slice)
}
