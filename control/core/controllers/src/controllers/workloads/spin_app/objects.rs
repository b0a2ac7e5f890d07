//! Translates a SpinApp into a Deployment and a Service, with the names, labels and ports that SpinKube's operator uses.

use super::definition;
use dhow_api::{Tree, meta};
use serde_json::json;

const NAME_LABEL: &str = "core.spinkube.dev/app-name";
const PORT_NAME: &str = "http-app";
const PORT: u16 = 80;
/// SpinKube's default. Its other defaults for probes are those of Kubernetes.
const INITIAL_DELAY_S: u32 = 10;
/// The options of `llmCompute`, and the environment variables that they become.
const LLM_OPTIONS: [(&str, &str); 2] = [("url", "DHOW_LLM_URL"), ("auth_token", "DHOW_LLM_API_KEY")];
const STORES: &str = "spec.runtimeConfig.keyValueStores";

/// A sentence for each field that Dhow cannot honor.
pub(super) fn unsupported(app: &Tree, executor: Option<&Tree>) -> Vec<String> {
    let mut found = Vec::new();
    // A later version of SpinKube's definition may have more fields.
    let known = definition::spec();
    for (path, known) in [("spec", &known), ("spec.runtimeConfig", &known["properties"]["runtimeConfig"])] {
        let fields = meta::map(app, path).into_iter().flatten().map(|(field, _)| field);
        let unknown = fields.filter(|field| known["properties"].get(field.as_str()).is_none());
        found.extend(unknown.map(|field| format!("`{path}.{field}` is not supported")));
    }
    for (path, hint) in [
        ("spec.components", "push an image with only these components"),
        ("spec.invocationLimits", "limit the container with `spec.resources.limits`"),
        ("spec.runtimeConfig.loadFromSecret", "use `spec.variables` and `spec.volumes`"),
    ] {
        if meta::at(app, path).is_some_and(is_set) {
            found.push(format!("`{path}` is not supported: {hint}"));
        }
    }
    let is_local = |store: &Tree| meta::text(store, "type") == "spin" && meta::list(store, "options").is_empty();
    for (path, also) in [(STORES, " and `redis` with `url`"), ("spec.runtimeConfig.sqliteDatabases", "")] {
        let is_supported = |store: &Tree| is_local(store) || (path == STORES && redis_url(store).is_some());
        for store in meta::list(app, path).iter().filter(|store| !is_supported(store)) {
            let name = meta::text(store, "name");
            found.push(format!(
                "`{path}` supports only the type `spin` without options{also}: mount a volume named `{name}`"
            ));
        }
    }
    if meta::at(app, "spec.runtimeConfig.llmCompute").is_some_and(|llm| !is_open_ai(llm)) {
        let supported = "the type `remote_http` with the options `api_type: open_ai`, `url` and `auth_token`";
        found.push(format!("`spec.runtimeConfig.llmCompute` supports only {supported}"));
    }
    if meta::truth(app, "spec.enableAutoscaling") && meta::int(app, "spec.replicas").is_some_and(|count| count != 0) {
        found.push("`spec.replicas` cannot be combined with `spec.enableAutoscaling`".to_owned());
    }
    for (path, hint) in [
        ("spec.deploymentConfig.otel", "start the nodes with `--otlp-endpoint`"),
        ("spec.deploymentConfig.caCertSecret", "use a Deployment that sets `SSL_CERT_FILE`"),
    ] {
        if executor.and_then(|executor| meta::at(executor, path)).is_some_and(is_set) {
            found.push(format!("the executor's `{path}` is not supported: {hint}"));
        }
    }
    found
}

fn is_set(value: &Tree) -> bool {
    ![Tree::Null, json!(""), json!([]), json!({})].contains(value)
}

/// Returns the only option of a store of the type `redis`.
fn redis_url(store: &Tree) -> Option<&Tree> {
    let [url] = meta::list(store, "options") else { return None };
    (store["type"] == "redis" && url["name"] == "url").then_some(url)
}

fn is_open_ai(llm: &Tree) -> bool {
    let options = meta::list(llm, "options");
    let is_api = |option: &Tree| option["name"] == "api_type" && option["value"] == "open_ai";
    let is_known = |option: &Tree| is_api(option) || LLM_OPTIONS.iter().any(|(name, _)| option["name"] == *name);
    llm["type"] == "remote_http" && options.iter().any(is_api) && options.iter().all(is_known)
}

pub(super) fn deployment(app: &Tree) -> Tree {
    let name = meta::name(app);
    let ports = json!([{"name": PORT_NAME, "containerPort": PORT}]);
    let mut container = json!({"name": name, "ports": ports, "env": env(app)});
    copy(app, &mut container, &[("image", "image"), ("resources", "resources"), ("volumeMounts", "volumeMounts")]);
    for kind in ["liveness", "readiness"] {
        if let Some(mut probe) = meta::at(app, &format!("spec.checks.{kind}")).cloned() {
            meta::set(&mut probe, "httpGet.port", PORT);
            meta::set_default(&mut probe, "initialDelaySeconds", INITIAL_DELAY_S);
            container[format!("{kind}Probe")] = probe;
        }
    }
    let mut template = json!({"spec": {"containers": [container]}});
    let fields = [
        ("podLabels", "metadata.labels"),
        ("podAnnotations", "metadata.annotations"),
        ("serviceAccountName", "spec.serviceAccountName"),
        ("imagePullSecrets", "spec.imagePullSecrets"),
        ("volumes", "spec.volumes"),
    ];
    copy(app, &mut template, &fields);
    meta::set_label(&mut template, NAME_LABEL, name);
    meta::set_label(&mut template, &status_label(app), "ready");
    let selector = json!({"matchLabels": {NAME_LABEL: name, status_label(app): "ready"}});
    let mut deployment = object(app, ["apps/v1", "Deployment"], json!({"selector": selector, "template": template}));
    copy(app, &mut deployment, &[("deploymentAnnotations", "metadata.annotations")]);
    if !meta::truth(app, "spec.enableAutoscaling") {
        meta::set(&mut deployment, "spec.replicas", meta::int(app, "spec.replicas").unwrap_or(1));
    }
    deployment
}

pub(super) fn service(app: &Tree) -> Tree {
    let spec = json!({"selector": {status_label(app): "ready"}, "ports": [{"port": PORT, "targetPort": PORT_NAME}]});
    let mut service = object(app, ["v1", "Service"], spec);
    copy(app, &mut service, &[("serviceAnnotations", "metadata.annotations")]);
    service
}

fn object(app: &Tree, [api_version, kind]: [&str; 2], spec: Tree) -> Tree {
    let name = meta::name(app);
    let namespace = meta::namespace(app);
    let metadata = json!({"name": name, "namespace": namespace, "labels": {NAME_LABEL: name}});
    json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec})
}

fn status_label(app: &Tree) -> String {
    format!("core.spinkube.dev/app.{}.status", meta::name(app))
}

/// Copies fields of the app's spec to paths in `to`.
fn copy(app: &Tree, to: &mut Tree, fields: &[(&str, &str)]) {
    for (field, path) in fields {
        if let Some(value) = app["spec"].get(field) {
            meta::set(to, path, value.clone());
        }
    }
}

/// Variables and options have the fields of an environment variable.
fn env(app: &Tree) -> Vec<Tree> {
    let renamed = |entry: &Tree, name: &str| {
        let mut entry = entry.clone();
        meta::set(&mut entry, "name", name);
        entry
    };
    let variables = meta::list(app, "spec.variables").iter();
    let variables =
        variables.map(|entry| renamed(entry, &format!("SPIN_VARIABLE_{}", meta::text(entry, "name").to_uppercase())));
    let llm = meta::list(app, "spec.runtimeConfig.llmCompute.options").iter().filter_map(|option| {
        LLM_OPTIONS.iter().find(|(name, _)| option["name"] == *name).map(|(_, variable)| renamed(option, variable))
    });
    let stores = meta::list(app, STORES).iter().filter_map(|store| {
        let name = meta::text(store, "name").replace(|c: char| !c.is_ascii_alphanumeric(), "_").to_uppercase();
        Some(renamed(redis_url(store)?, &format!("DHOW_KEYVALUE_URL_{name}")))
    });
    variables.chain(llm).chain(stores).collect()
}
