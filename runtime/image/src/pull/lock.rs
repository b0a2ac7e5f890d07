//! Reads the lock file of a Spin application: its components, their triggers and what they may use.

use std::collections::BTreeMap;

use dhow_runtime_contract::{MqttTrigger, SpinComponent, SpinTrigger, StaticResponse};
use http::{HeaderName, HeaderValue};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

/// The routes of an application, which a request is compared with in turn. An application with more is rejected.
const ROUTES_MAX: usize = 500;
/// Its triggers other than HTTP, and its components that have a trigger.
const TRIGGERS_MAX: usize = 500;
const COMPONENTS_MAX: usize = 500;
/// The total size of the defaults and addresses that are copied to its components: that of the largest lock file.
const COPIED_BYTES_MAX: usize = 4 << 20;
/// The `argv` of a Wagi trigger. Each placeholder copies a part of every request's URL. A larger one is rejected.
const WAGI_ARGV_BYTES_MAX: usize = 4096;
const WAGI_PLACEHOLDERS_MAX: usize = 8;
const MQTT_KEEP_ALIVE_SECS_DEFAULT: u16 = 60;
/// The host features that a component may require. Spin composes middleware when it pushes an application, and leaves
/// the requirement in the lock file.
const FEATURES: [&str; 2] = ["middleware", "local_service_chaining"];

#[derive(Deserialize)]
pub(crate) struct LockedApp {
    #[serde(default)]
    metadata: Value,
    #[serde(default)]
    host_requirements: BTreeMap<String, Value>,
    #[serde(default)]
    variables: BTreeMap<String, Variable>,
    #[serde(default)]
    triggers: Vec<Trigger>,
    components: Vec<Component>,
}

#[derive(Deserialize)]
struct Variable {
    default: Option<String>,
}

#[derive(Deserialize)]
struct Trigger {
    #[serde(default)]
    id: String,
    trigger_type: String,
    #[serde(default)]
    trigger_config: Value,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Component {
    pub(crate) id: String,
    pub(crate) source: Source,
    pub(crate) env: BTreeMap<String, String>,
    pub(crate) files: Vec<ContentPath>,
    /// Directories that exist even without a file. Spin's format has no entry for them.
    #[serde(rename = "dhow_directories")]
    pub(crate) directories: Vec<String>,
    metadata: Grants,
    /// The templates of its variables.
    config: BTreeMap<String, String>,
    /// Components and middleware that it has not been composed with.
    dependencies: BTreeMap<String, IgnoredAny>,
    trigger_dependencies: BTreeMap<String, IgnoredAny>,
    host_requirements: BTreeMap<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Grants {
    allowed_outbound_hosts: Vec<String>,
    /// The older form, in images from Spin 1.
    allowed_http_hosts: Vec<String>,
    key_value_stores: Vec<String>,
    databases: Vec<String>,
    ai_models: Vec<String>,
}

#[derive(Default, Deserialize)]
pub(crate) struct Source {
    pub(crate) digest: Option<String>,
}

/// A file of a component.
#[derive(Deserialize)]
pub(crate) struct ContentPath {
    /// Relative to the root that the component sees.
    pub(crate) path: String,
    /// The content of a small file, in base64 without padding. Such a file needs no layer.
    pub(crate) inline: Option<String>,
    pub(crate) digest: Option<String>,
}

#[derive(Deserialize)]
struct Response {
    status_code: Option<u16>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    body: Option<String>,
}

/// The target of a public route.
enum Target<'a> {
    Component(&'a str),
    Response(StaticResponse),
}

/// The components' settings that come from the triggers.
#[derive(Default)]
struct Triggered<'a> {
    components: BTreeMap<&'a str, SpinComponent>,
    routes: BTreeMap<&'a str, Target<'a>>,
    others: usize,
    mqtt: usize,
    copied_bytes: usize,
}

impl LockedApp {
    /// The components that can run, at least one, each with its description. An error is a clause about the image.
    pub(crate) fn describe(mut self) -> Result<Vec<(Component, SpinComponent)>, String> {
        check_requirements(&self.host_requirements).map_err(|why| format!("the Spin application {why}"))?;
        let components = std::mem::take(&mut self.components);
        let mut triggered = Triggered::default();
        for trigger in &self.triggers {
            let added = match trigger.trigger_type.as_str() {
                "command" if components.len() == 1 && self.triggers.len() == 1 => Ok(()),
                "command" => Err("is a command, which must be the only trigger and component".to_owned()),
                _ => triggered.add(&self, trigger),
            };
            added.map_err(|why| format!("the trigger `{}` of the Spin application {why}", trigger.id))?;
        }
        let mut static_responses = triggered.settle_routes()?;
        let is_command = components.len() == 1 && self.triggers.iter().all(|it| it.trigger_type == "command");
        let mut described = Vec::new();
        for mut component in components {
            let found = triggered.components.remove(component.id.as_str());
            let Some(mut spin) = found.or_else(|| is_command.then(SpinComponent::default)) else { continue };
            let completed = self.complete(&mut component, &mut spin, &mut triggered.copied_bytes);
            completed.map_err(|why| format!("the component `{}` {why}", component.id))?;
            if spin.serves_http() {
                spin.static_responses = std::mem::take(&mut static_responses);
            }
            described.push((component, spin));
        }
        if let Some(id) = triggered.components.keys().next() {
            return Err(format!("a trigger of the Spin application refers to the unknown component `{id}`"));
        }
        if !static_responses.is_empty() {
            return Err("the Spin application has a `static_response` but no component with an HTTP trigger".to_owned());
        }
        match described.len() {
            0 => Err("the Spin application has no trigger for a component".to_owned()),
            1..=COMPONENTS_MAX => Ok(described),
            count => Err(format!("the Spin application has {count} components; the limit is {COMPONENTS_MAX}")),
        }
    }

    /// A setting for all triggers of a type.
    fn trigger_setting(&self, kind: &str, name: &str) -> Option<&str> {
        self.trigger_value(kind, name).as_str()
    }

    fn trigger_value(&self, kind: &str, name: &str) -> &Value {
        let only = &self.metadata["trigger"];
        let of_kind = &self.metadata["triggers"][kind][name];
        if of_kind.is_null() && only["type"] == kind { &only[name] } else { of_kind }
    }

    /// Moves the grants and variables of a component into its description.
    fn complete(&self, component: &mut Component, spin: &mut SpinComponent, copied: &mut usize) -> Result<(), String> {
        if let Some(name) = component.dependencies.keys().chain(component.trigger_dependencies.keys()).next() {
            return Err(format!("is not composed with `{name}`; `spin registry push` can compose them"));
        }
        check_requirements(&component.host_requirements)?;
        let grants = std::mem::take(&mut component.metadata);
        spin.id.clone_from(&component.id);
        spin.variables = std::mem::take(&mut component.config);
        spin.allowed_outbound_hosts = grants.allowed_outbound_hosts;
        spin.allowed_outbound_hosts.extend(dhow_spin::from_http_hosts(&grants.allowed_http_hosts));
        spin.key_value_stores = grants.key_value_stores;
        spin.sqlite_databases = grants.databases;
        spin.ai_models = grants.ai_models;
        let settings = spin.triggers.iter().flat_map(|trigger| match trigger {
            SpinTrigger::Redis { address, channel } => vec![address, channel],
            SpinTrigger::Mqtt(mqtt) => vec![&mqtt.address, &mqtt.username, &mqtt.password, &mqtt.topic],
            SpinTrigger::Cron { .. } => Vec::new(),
        });
        for template in spin.variables.values().chain(&spin.allowed_outbound_hosts).chain(settings) {
            for name in dhow_spin::references(template).map_err(|error| format!("is invalid: {error}"))? {
                let undeclared = || format!("uses the variable `{name}`, which the application does not declare");
                let default = &self.variables.get(name).ok_or_else(undeclared)?.default;
                if !spin.application_variables.contains_key(name) {
                    count_copy(copied, default.as_deref().unwrap_or_default())?;
                    spin.application_variables.insert(name.to_owned(), default.clone());
                }
            }
        }
        Ok(())
    }
}

fn count_copy(copied: &mut usize, text: &str) -> Result<(), String> {
    *copied += text.len();
    match *copied > COPIED_BYTES_MAX {
        true => Err(format!("brings the settings of all components to more than {COPIED_BYTES_MAX} bytes")),
        false => Ok(()),
    }
}

fn check_requirements(requirements: &BTreeMap<String, Value>) -> Result<(), String> {
    match requirements.iter().find(|(name, need)| *need != "optional" && !FEATURES.contains(&name.as_str())) {
        Some((name, _)) => Err(format!("needs Spin's `{name}`, which no node provides")),
        None => Ok(()),
    }
}

impl<'a> Triggered<'a> {
    fn add(&mut self, app: &LockedApp, trigger: &'a Trigger) -> Result<(), String> {
        let config = &trigger.trigger_config;
        let text = |name: &str| config[name].as_str().ok_or_else(|| format!("has no `{name}`"));
        let other = match trigger.trigger_type.as_str() {
            "http" if app.trigger_setting("http", "base").is_some_and(|base| base != "/") => {
                return Err("has a `base` other than `/`; put it in front of each route instead".to_owned());
            }
            "http" => return self.add_http(config),
            "redis" => {
                let address = text("address").or_else(|why| app.trigger_setting("redis", "address").ok_or(why))?;
                count_copy(&mut self.copied_bytes, address)?;
                SpinTrigger::Redis { address: address.to_owned(), channel: text("channel")?.to_owned() }
            }
            "mqtt" => SpinTrigger::Mqtt(self.mqtt_trigger(app, config)?),
            "cron" => SpinTrigger::Cron { expression: text("cron_expression")?.to_owned() },
            kind => {
                return Err(format!(
                    "has the unsupported type `{kind}`; use `http`, `redis`, `mqtt`, `cron` or `command`"
                ));
            }
        };
        self.others += 1;
        if self.others > TRIGGERS_MAX {
            return Err(format!("exceeds the limit of {TRIGGERS_MAX} triggers other than HTTP"));
        }
        self.components.entry(text("component")?).or_default().triggers.push(other);
        Ok(())
    }

    fn mqtt_trigger(&mut self, app: &LockedApp, config: &Value) -> Result<MqttTrigger, String> {
        let mut setting = |name: &str| match app.trigger_value("mqtt", name) {
            Value::String(text) => count_copy(&mut self.copied_bytes, text).map(|()| text.clone()),
            Value::Null if name != "address" => Ok(String::new()),
            _ => Err(format!("needs a string as `{name}` in `[application.trigger.mqtt]`")),
        };
        // Spin's plugin has its numbers in strings.
        let digits = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let keep_alive_secs = match app.trigger_value("mqtt", "keep_alive_interval") {
            Value::Null => MQTT_KEEP_ALIVE_SECS_DEFAULT,
            value => digits(value).parse::<u16>().map_err(|_| "needs a `keep_alive_interval` of 0 to 65535 seconds")?,
        };
        let trigger = MqttTrigger {
            address: setting("address")?,
            username: setting("username")?,
            password: setting("password")?,
            keep_alive_secs,
            topic: config["topic"].as_str().ok_or("has no `topic`")?.to_owned(),
            qos: digits(&config["qos"])
                .parse::<u8>()
                .ok()
                .filter(|qos| *qos <= 2)
                .ok_or("needs a `qos` of 0, 1 or 2")?,
            index: self.mqtt,
            home: Default::default(),
        };
        self.mqtt += 1;
        Ok(trigger)
    }

    fn add_http(&mut self, config: &'a Value) -> Result<(), String> {
        if config["executor"]["type"] == "wagi" {
            self.add_wagi(config)?;
        }
        let route = config["route"].as_str();
        if route.is_none() && config["route"]["private"] != true {
            return Err("needs a `route` that is a path or `{ private = true }`".to_owned());
        }
        let target = match (config["component"].as_str(), &config["static_response"]) {
            (Some(id), Value::Null) => Target::Component(id),
            (None, response) if !response.is_null() => Target::Response(static_response(response)?),
            _ => return Err("needs either a `component` or a `static_response`".to_owned()),
        };
        match (route, target) {
            // Of equal routes the last one wins. The component of an earlier one can still be called by its name.
            (Some(route), target) => {
                if let Some(Target::Component(id)) = self.routes.insert(route, target) {
                    self.components.entry(id).or_default().private_route = true;
                }
            }
            (None, Target::Component(id)) => self.components.entry(id).or_default().private_route = true,
            (None, Target::Response(_)) => return Err("has a `static_response` that no route leads to".to_owned()),
        }
        Ok(())
    }

    fn add_wagi(&mut self, config: &'a Value) -> Result<(), String> {
        let executor = &config["executor"];
        if let Some(name) = executor["entrypoint"].as_str().filter(|name| *name != "_start") {
            return Err(format!("is for Wagi with the `entrypoint` `{name}`; only `_start` can be called"));
        }
        let argv = executor["argv"].as_str().unwrap_or("${SCRIPT_NAME} ${ARGS}");
        if argv.len() > WAGI_ARGV_BYTES_MAX || argv.matches("${").count() > WAGI_PLACEHOLDERS_MAX {
            return Err(format!(
                "has an `argv` with more than {WAGI_ARGV_BYTES_MAX} bytes or {WAGI_PLACEHOLDERS_MAX} placeholders"
            ));
        }
        let id = config["component"].as_str().ok_or("is for Wagi, but has no `component`")?;
        match self.components.entry(id).or_default().wagi_argv.replace(argv.to_owned()) {
            Some(other) if other != argv => Err(format!("gives `{id}` a second `argv`; use a component for each")),
            _ => Ok(()),
        }
    }

    /// Gives each component its routes, and returns the routes that have no component.
    fn settle_routes(&mut self) -> Result<Vec<StaticResponse>, String> {
        if self.routes.len() > ROUTES_MAX {
            return Err(format!("the Spin application has {} routes; the limit is {ROUTES_MAX}", self.routes.len()));
        }
        let mut responses = Vec::new();
        for (route, target) in std::mem::take(&mut self.routes) {
            match target {
                Target::Component(id) => self.components.entry(id).or_default().routes.push(route.to_owned()),
                Target::Response(response) => responses.push(StaticResponse { route: route.to_owned(), ..response }),
            }
        }
        Ok(responses)
    }
}

fn static_response(config: &Value) -> Result<StaticResponse, String> {
    let invalid = |why: String| format!("has an invalid `static_response`: {why}");
    let Response { status_code, headers, body } = Response::deserialize(config).map_err(|e| invalid(e.to_string()))?;
    let status = status_code.unwrap_or(200);
    if !(200..1000).contains(&status) {
        return Err(invalid(format!("{status} is not the status code of a response")));
    }
    for (name, value) in &headers {
        if HeaderName::try_from(name).is_err() || HeaderValue::from_bytes(value.as_bytes()).is_err() {
            return Err(invalid(format!("the header `{}` is malformed", name.escape_debug())));
        }
    }
    let headers = headers.into_iter().collect();
    let body = body.unwrap_or_default();
    Ok(StaticResponse { route: String::new(), status, headers, body })
}
