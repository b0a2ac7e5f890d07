//! A component of a Spin application, as its manifest describes it.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// One component. The image store keeps it on disk, so its field names are fixed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SpinComponent {
    /// Its name in the application.
    pub id: String,
    /// Its variables. Each value is a template, in which `{{ name }}` stands for a variable of the application.
    pub variables: BTreeMap<String, String>,
    /// Values that the Pod gives to some of these variables directly, in place of their templates.
    #[serde(skip)]
    pub overrides: BTreeMap<String, String>,
    /// The variables of the application that its templates use, with their defaults. One without a default is required.
    pub application_variables: BTreeMap<String, Option<String>>,
    /// The destinations that it may connect to. Each is a template.
    pub allowed_outbound_hosts: Vec<String>,
    /// The key-value stores that it may open.
    pub key_value_stores: Vec<String>,
    /// The SQLite databases that it may open.
    pub sqlite_databases: Vec<String>,
    /// The language models that it may use.
    pub ai_models: Vec<String>,
    /// Its public HTTP routes.
    pub routes: Vec<String>,
    /// Whether it has an HTTP trigger that only the application's components can reach.
    pub private_route: bool,
    /// The application's routes that need no component. Only the first component that serves HTTP has them.
    pub static_responses: Vec<StaticResponse>,
    /// The template of its arguments, if it is a command that Wagi runs for each request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wagi_argv: Option<String>,
    /// Its triggers other than HTTP.
    pub triggers: Vec<SpinTrigger>,
}

impl SpinComponent {
    /// Whether it has an HTTP trigger, public or private.
    pub fn serves_http(&self) -> bool {
        self.private_route || !self.routes.is_empty()
    }

    /// Returns its MQTT triggers.
    pub fn mqtt_triggers(&self) -> impl Iterator<Item = &MqttTrigger> {
        self.triggers.iter().filter_map(|trigger| match trigger {
            SpinTrigger::Mqtt(trigger) => Some(trigger),
            _ => None,
        })
    }
}

/// A source of events for a component.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SpinTrigger {
    /// The messages of a Redis channel.
    Redis {
        /// A template for the server's URL.
        address: String,
        /// A template for the channel's name.
        channel: String,
    },
    /// A timer.
    Cron {
        /// The schedule: six or seven fields, seconds first.
        expression: String,
    },
    /// The messages of an MQTT topic.
    Mqtt(MqttTrigger),
}

/// A subscription at an MQTT broker. Its strings are templates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MqttTrigger {
    /// The broker's URL.
    pub address: String,
    /// Empty if the address has the credentials, or none are needed.
    pub username: String,
    pub password: String,
    pub keep_alive_secs: u16,
    /// A topic filter.
    pub topic: String,
    pub qos: u8,
    /// The number of MQTT triggers before it in the application. Release 0.4 named its session after that.
    pub index: usize,
    /// Set by the node.
    #[serde(skip)]
    pub home: MqttHome,
}

/// The part of an MQTT session that outlives Pods: its name, and its files on the node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MqttHome {
    /// The client ID, unless the address has one.
    pub client_id: String,
    pub dir: PathBuf,
    /// The directory of all sessions of its namespace on this node, three levels above `dir`.
    pub namespace_dir: PathBuf,
    /// Whether the default client IDs of release 0.4 cannot be this container's. They may be another cluster's.
    pub skips_old_ids: bool,
}

impl MqttHome {
    /// The annotation of `kube-system` that ends the default client IDs of new workloads. A new cluster gets a random one.
    pub const SUFFIX_ANNOTATION: &str = "dhow.dev/mqtt-suffix";
    /// The total size of the messages that are set aside. Beyond it, a failing message stays at the broker.
    pub const SET_ASIDE_BYTES_MAX: u64 = 64 << 20;
    /// The path of those messages in the toolbox.
    pub const SET_ASIDE_PATH: &str = "/var/run/set-aside";

    /// The directory of those messages.
    pub fn set_aside(&self) -> PathBuf {
        self.dir.join("set-aside")
    }
}

/// A fixed response to the requests for a route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StaticResponse {
    /// The route.
    pub route: String,
    /// The status code.
    pub status: u16,
    /// The names and values of the headers.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: String,
}
