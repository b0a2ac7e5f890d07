//! The format of a kubeconfig file. Every field is optional, so that an incomplete entry affects only those who use it.

use crate::SERVERS_EXTENSION;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The fields that Dhow does not use.
pub(super) type Others = BTreeMap<String, Option<IgnoredAny>>;

#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct File {
    pub(super) current_context: Option<String>,
    pub(super) clusters: Option<Vec<Named<Cluster>>>,
    pub(super) contexts: Option<Vec<Named<Context>>>,
    pub(super) users: Option<Vec<Named<User>>>,
}

#[derive(Deserialize)]
pub(super) struct Named<T> {
    #[serde(default)]
    pub(super) name: String,
    #[serde(alias = "cluster", alias = "context", alias = "user")]
    pub(super) value: Option<T>,
    /// The directory of its file, where its relative paths start.
    #[serde(skip)]
    pub(super) dir: PathBuf,
}

#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Cluster {
    pub(super) server: Text,
    pub(super) certificate_authority: Text,
    pub(super) certificate_authority_data: Text,
    pub(super) insecure_skip_tls_verify: Option<bool>,
    pub(super) tls_server_name: Text,
    pub(super) proxy_url: Text,
    extensions: Option<Vec<Extension>>,
    #[serde(flatten)]
    pub(super) others: Others,
}

#[derive(Clone, Deserialize)]
struct Extension {
    name: String,
    #[serde(default)]
    extension: serde_json::Value,
}

#[derive(Clone, Default, Deserialize)]
pub(super) struct Context {
    pub(super) cluster: Text,
    pub(super) user: Text,
    pub(super) namespace: Text,
    #[serde(flatten)]
    pub(super) others: Others,
}

#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct User {
    pub(super) client_certificate: Text,
    pub(super) client_certificate_data: Text,
    pub(super) client_key: Text,
    pub(super) client_key_data: Text,
    pub(super) token: Text,
    #[serde(rename = "tokenFile")]
    pub(super) token_file: Text,
    pub(super) exec: Option<Exec>,
    #[serde(rename = "as")]
    pub(super) as_name: Text,
    pub(super) as_uid: Text,
    pub(super) as_groups: Option<Vec<String>>,
    pub(super) as_user_extra: Option<BTreeMap<String, Vec<String>>>,
    #[serde(flatten)]
    pub(super) others: Others,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Exec {
    pub(super) api_version: Text,
    pub(super) command: Text,
    pub(super) args: Option<Vec<String>>,
    pub(super) env: Option<Vec<Variable>>,
    pub(super) install_hint: Text,
    pub(super) provide_cluster_info: Option<bool>,
    pub(super) interactive_mode: Text,
    #[serde(flatten)]
    pub(super) others: Others,
}

#[derive(Clone, PartialEq, Deserialize)]
pub(super) struct Variable {
    pub(super) name: String,
    pub(super) value: Text,
}

/// A string for which missing, null and empty mean the same, as they do in Go.
#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(transparent)]
pub(super) struct Text(pub(super) Option<String>);

impl Text {
    pub(super) fn get(&self) -> Option<&str> {
        self.0.as_deref().filter(|text| !text.is_empty())
    }
}

impl Cluster {
    pub(super) fn extension(&self, name: &str) -> Option<&serde_json::Value> {
        self.extensions.iter().flatten().find(|noted| noted.name == name).map(|noted| &noted.extension)
    }

    /// Returns the API's further addresses, in the order of the file.
    pub(super) fn servers_besides(&self, server: &str) -> Vec<String> {
        // Earlier releases wrote the list without an object around it.
        let list = self.extension(SERVERS_EXTENSION).and_then(|noted| noted.get("servers").unwrap_or(noted).as_array());
        let urls = list.into_iter().flatten().filter_map(serde_json::Value::as_str);
        urls.map(|url| url.trim_end_matches('/')).filter(|url| *url != server).map(str::to_owned).collect()
    }
}
