//! Parses `spin.toml`, in versions 2 and 1, and converts it to a lock file. Unknown keys are errors.

use std::collections::BTreeMap;

use dhow_spin::{VERSION_1_HOSTS, from_http_hosts, is_variable_name};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};
use toml::{Table, Value};

/// The keys of each type of trigger besides `id` and `component`, and its keys for the whole application.
const TRIGGER_KEYS: [(&str, &[&str], &[&str]); 5] = [
    ("http", &["route", "executor", "static_response", "dependencies"], &["base"]),
    ("redis", &["channel", "address"], &["address"]),
    ("mqtt", &["topic", "qos"], &["address", "username", "password", "keep_alive_interval"]),
    ("cron", &["cron_expression"], &[]),
    ("command", &["executor"], &[]),
];

/// A manifest of version 2. After [`Self::parse`], each trigger has an ID and refers to its component by name.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AppManifest {
    #[serde(rename = "spin_manifest_version")]
    _version: IgnoredAny,
    application: Application,
    #[serde(default)]
    variables: BTreeMap<String, Variable>,
    #[serde(rename = "trigger")]
    triggers: BTreeMap<String, Vec<Table>>,
    #[serde(default, rename = "component")]
    pub(super) components: BTreeMap<String, Component>,
}

/// Here and below, a field whose name starts with `_` is for the tools that build an application.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Application {
    name: String,
    #[serde(default)]
    version: String,
    #[serde(default)]
    description: String,
    #[serde(default)]
    authors: Vec<String>,
    #[serde(default)]
    trigger: BTreeMap<String, Table>,
    #[serde(default, rename = "targets")]
    _targets: IgnoredAny,
    #[serde(default, rename = "tool")]
    _tool: IgnoredAny,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Variable {
    description: Option<String>,
    #[serde(default)]
    required: bool,
    default: Option<String>,
    #[serde(default)]
    secret: bool,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Component {
    pub(super) source: Option<Source>,
    description: String,
    variables: BTreeMap<String, String>,
    environment: BTreeMap<String, String>,
    pub(super) files: Vec<FileMount>,
    pub(super) exclude_files: Vec<String>,
    allowed_http_hosts: Vec<String>,
    allowed_outbound_hosts: Vec<String>,
    key_value_stores: Vec<String>,
    sqlite_databases: Vec<String>,
    ai_models: Vec<String>,
    pub(super) dependencies: BTreeMap<String, Value>,
    pub(super) dependencies_inherit_configuration: Option<bool>,
    /// The entries of its trigger's `dependencies.middleware`.
    #[serde(skip)]
    pub(super) middleware: Vec<Value>,
    pub(super) build: Table,
    #[serde(rename = "targets")]
    _targets: IgnoredAny,
    #[serde(rename = "tool")]
    _tool: IgnoredAny,
    #[serde(rename = "profile")]
    _profile: IgnoredAny,
}

#[derive(Clone, Deserialize)]
#[serde(untagged, deny_unknown_fields, expecting = "expected a path, or a table with `url` and `digest`")]
pub(super) enum Source {
    Path(String),
    Url {
        url: String,
        digest: String,
    },
    Package {
        package: String,
        version: String,
        #[serde(default, rename = "registry")]
        _registry: IgnoredAny,
    },
}

#[derive(Clone, Deserialize)]
#[serde(untagged, deny_unknown_fields, expecting = "expected a pattern, or a table with `source` and `destination`")]
pub(super) enum FileMount {
    Pattern(String),
    Placed { source: String, destination: String },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table with `middleware`")]
struct TriggerDependencies {
    #[serde(default)]
    middleware: Vec<Value>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Version1 {
    #[serde(rename = "spin_manifest_version", alias = "spin_version")]
    _version: IgnoredAny,
    name: String,
    #[serde(default)]
    version: String,
    #[serde(default)]
    description: String,
    #[serde(default)]
    authors: Vec<String>,
    trigger: Table,
    #[serde(default)]
    variables: BTreeMap<String, Variable>,
    #[serde(default)]
    component: Vec<Table>,
}

impl AppManifest {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let syntax = |error: toml::de::Error| error.to_string().trim_end().to_owned();
        let document: Table = toml::from_str(text).map_err(syntax)?;
        let mut manifest = match document.get("spin_manifest_version").or_else(|| document.get("spin_version")) {
            Some(Value::Integer(2)) => toml::from_str(text).map_err(syntax)?,
            Some(Value::String(version)) if version == "1" => Self::upgrade(toml::from_str(text).map_err(syntax)?)?,
            _ => return Err("`spin_manifest_version` must be 2, or \"1\" for the older format".to_owned()),
        };
        manifest.normalize_triggers()?;
        manifest.move_middleware()?;
        manifest.check_names()?;
        Ok(manifest)
    }

    fn upgrade(old: Version1) -> Result<Self, String> {
        let Version1 { _version, name, version, description, authors, mut trigger, variables, component } = old;
        let Some(Value::String(kind)) = trigger.remove("type") else { return Err("`trigger` has no `type`".into()) };
        let mut triggers = Vec::new();
        let mut components = BTreeMap::new();
        for mut table in component {
            let (Some(Value::String(id)), Some(Value::Table(mut own))) = (table.remove("id"), table.remove("trigger"))
            else {
                return Err("each `[[component]]` needs an `id` and a `trigger`".to_owned());
            };
            let id = if is_component_id(&id) { id } else { id.replace('_', "-").to_lowercase() };
            if let Some(config) = table.remove("config") {
                table.insert("variables".to_owned(), config);
            }
            table.entry("allowed_outbound_hosts").or_insert_with(|| VERSION_1_HOSTS.to_vec().into());
            own.insert("component".to_owned(), id.clone().into());
            triggers.push(own);
            add_component(&mut components, id, table)?;
        }
        let trigger = BTreeMap::from([(kind.clone(), trigger)]);
        let _targets = IgnoredAny;
        let _tool = IgnoredAny;
        let application = Application { name, version, description, authors, trigger, _targets, _tool };
        Ok(Self { _version, application, variables, triggers: [(kind, triggers)].into(), components })
    }

    fn normalize_triggers(&mut self) -> Result<(), String> {
        for (kind, triggers) in &mut self.triggers {
            // The checks of the lock file reject the other types.
            let Some((_, keys, shared)) = TRIGGER_KEYS.iter().find(|(known, ..)| known == kind) else { continue };
            if let Some(settings) = self.application.trigger.get(kind) {
                check_keys(settings, shared, &format!("application.trigger.{kind}"))?;
            }
            for (number, trigger) in (1..).zip(triggers) {
                check_keys(trigger, &[&["id", "component"], *keys].concat(), &format!("trigger.{kind}"))?;
                if let Some(Value::Table(response)) = trigger.get("static_response") {
                    check_keys(response, &["status_code", "headers", "body"], "trigger.http.static_response")?;
                }
                let id = trigger.entry("id").or_insert_with(|| format!("{kind}-trigger{number}").into());
                let name = format!("{}-component", id.as_str().ok_or("the `id` of a trigger must be a string")?);
                if let Some(Value::Table(inline)) = trigger.get("component") {
                    let name = if is_component_id(&name) { name } else { format!("inline-{kind}{number}") };
                    add_component(&mut self.components, name.clone(), inline.clone())?;
                    trigger.insert("component".to_owned(), name.into());
                }
            }
        }
        Ok(())
    }

    /// Moves each trigger's middleware to its component, or as in Spin to a copy if the component has other triggers.
    fn move_middleware(&mut self) -> Result<(), String> {
        let component_of = |trigger: &Table| trigger.get("component")?.as_str().map(str::to_owned);
        let triggered: Vec<String> = self.triggers.values().flatten().filter_map(component_of).collect();
        for (number, trigger) in (1..).zip(self.triggers.get_mut("http").into_iter().flatten()) {
            let Some(dependencies) = trigger.remove("dependencies") else { continue };
            let invalid = |error: toml::de::Error| format!("`trigger.http.dependencies`: {}", error.message());
            let TriggerDependencies { middleware } = dependencies.try_into().map_err(invalid)?;
            if middleware.is_empty() {
                continue;
            }
            let mut id = component_of(trigger).ok_or("a trigger with middleware needs a `component`")?;
            // The checks of the lock file reject an unknown component.
            let Some(component) = self.components.get(&id) else { continue };
            let component = Component { middleware, ..component.clone() };
            if triggered.iter().filter(|other| **other == id).count() > 1 {
                id = format!("{id}-for-http-trigger{number}");
                if self.components.contains_key(&id) {
                    return Err(format!(
                        "the ID `{id}` is needed for a trigger with middleware; rename that component"
                    ));
                }
                trigger.insert("component".to_owned(), id.clone().into());
            }
            self.components.insert(id, component);
        }
        Ok(())
    }

    fn check_names(&self) -> Result<(), String> {
        if let Some(id) = self.components.keys().find(|id| !is_component_id(id)) {
            return Err(format!("the component ID `{id}` must consist of words that are joined by `-`"));
        }
        let own = self.components.values().flat_map(|component| component.variables.keys());
        if let Some(name) = self.variables.keys().chain(own).find(|name| !is_variable_name(name)) {
            return Err(format!("the variable name `{name}` must consist of lowercase words that are joined by `_`"));
        }
        match self.variables.iter().find(|(_, variable)| variable.required == variable.default.is_some()) {
            Some((name, _)) => Err(format!("`variables.{name}` needs either `required = true` or a `default`")),
            None => Ok(()),
        }
    }

    /// The lock file, without the sources and files of the components, which are in the order of their IDs.
    pub(super) fn lock(&self) -> Json {
        let Application { name, version, description, authors, trigger, .. } = &self.application;
        let variables = self.variables.iter().map(|(name, Variable { description, default, secret, .. })| {
            (name, json!({"description": description, "default": default, "secret": secret}))
        });
        let triggers = self.triggers.iter().flat_map(|(kind, triggers)| {
            triggers.iter().map(move |trigger| {
                let mut config = trigger.clone();
                let id = config.remove("id").unwrap_or_else(|| kind.clone().into());
                json!({"id": id, "trigger_type": kind, "trigger_config": config})
            })
        });
        let components = self.components.iter().map(|(id, component)| {
            let hosts = [component.allowed_outbound_hosts.clone(), from_http_hosts(&component.allowed_http_hosts)];
            let metadata = json!({
                "description": component.description, "allowed_outbound_hosts": hosts.concat(),
                "key_value_stores": component.key_value_stores, "databases": component.sqlite_databases,
                "ai_models": component.ai_models,
            });
            json!({"id": id, "metadata": metadata, "env": component.environment, "config": component.variables})
        });
        json!({
            "spin_lock_version": 0,
            "metadata": {
                "name": name, "version": version, "description": description, "authors": authors, "triggers": trigger,
            },
            "variables": variables.collect::<BTreeMap<_, _>>(),
            "triggers": triggers.collect::<Vec<_>>(),
            "components": components.collect::<Vec<_>>(),
        })
    }
}

fn add_component(components: &mut BTreeMap<String, Component>, id: String, table: Table) -> Result<(), String> {
    let invalid = |error: toml::de::Error| format!("component `{id}`: {}", error.to_string().trim_end());
    match components.insert(id.clone(), table.try_into().map_err(invalid)?) {
        Some(_) => Err(format!("two components have the ID `{id}`")),
        None => Ok(()),
    }
}

fn check_keys(table: &Table, known: &[&str], path: &str) -> Result<(), String> {
    match table.keys().find(|key| !known.contains(&key.as_str())) {
        Some(key) if known.is_empty() => Err(format!("unknown key `{key}` in `{path}`")),
        Some(key) => Err(format!("unknown key `{key}` in `{path}`; expected one of `{}`", known.join("`, `"))),
        None => Ok(()),
    }
}

fn is_component_id(id: &str) -> bool {
    id.split('-').all(|word| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric()))
}
