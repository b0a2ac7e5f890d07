//! Reads and fills the release's Secrets in the outer cluster.

use crate::verbs::serve::server::duties::decode;
use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_client::{Client, PatchType};
use dhow_server::ClusterIdentity;
use serde_json::{Value as Tree, json};
use std::path::{Path, PathBuf};
use std::time::Duration;

const READ_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Outer {
    host: String,
    port: String,
    release: String,
    account_dir: PathBuf,
}

/// A Secret as it was last read or written.
pub(super) struct Secret {
    /// `NAMESPACE/NAME`, for messages.
    pub(super) name: String,
    path: String,
    tree: Tree,
    client: Client,
}

impl Outer {
    pub(super) fn new(release: &str, account_dir: &Path) -> anyhow::Result<Self> {
        let variable = |name: &str| std::env::var(name).with_context(|| format!("reading {name}, which a Pod has"));
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let port = variable("KUBERNETES_SERVICE_PORT")?;
        Ok(Self { host, port, release: release.to_owned(), account_dir: account_dir.to_owned() })
    }

    pub(super) fn host(&self) -> &str {
        &self.host
    }

    /// Reads the Secret `RELEASE-suffix`.
    pub(super) async fn secret(&self, namespace: &str, suffix: &str) -> anyhow::Result<Secret> {
        let name = format!("{namespace}/{}-{suffix}", self.release);
        let path = format!("/api/v1/namespaces/{namespace}/secrets/{}-{suffix}", self.release);
        let client = self.client()?;
        let reading = || format!("reading the Secret `{name}` of the outer cluster, which `helm upgrade` creates");
        let answer = tokio::time::timeout(READ_TIMEOUT, client.get(&path)).await;
        let tree = answer.with_context(reading)?.with_context(reading)?;
        Ok(Secret { name, path, tree, client })
    }

    /// Reads the files each time, because the kubelet replaces the token.
    fn client(&self) -> anyhow::Result<Client> {
        let read = |name: &str| {
            let file = self.account_dir.join(name);
            std::fs::read_to_string(&file).with_context(|| format!("reading `{}`", file.display()))
        };
        let Self { host, port, .. } = self;
        Ok(Client::new(dhow_client::Config {
            server: if host.contains(':') {
                format!("https://[{host}]:{port}")
            } else {
                format!("https://{host}:{port}")
            },
            others: Vec::new(),
            ca_pem: Some(read("ca.crt")?),
            identity: None,
            token: Some(read("token")?.trim().to_owned()),
            namespace: String::new(),
        })?)
    }
}

impl Secret {
    pub(super) fn text(&self, key: &str) -> Option<String> {
        decode(&self.tree["data"][key]).filter(|text| !text.is_empty())
    }

    pub(super) fn number(&self, key: &str) -> u64 {
        self.text(key).and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    pub(super) fn cluster(&self) -> Option<ClusterIdentity> {
        Some(ClusterIdentity { id: self.text("cluster")?, generation: self.number("generation") })
    }

    /// Writes the values that differ. Fails if the Secret has changed since it was read.
    pub(super) async fn set(&mut self, values: &[(&str, String)]) -> anyhow::Result<()> {
        let mut patch = json!({"metadata": {"resourceVersion": self.tree["metadata"]["resourceVersion"]}});
        for (key, value) in values.iter().filter(|(key, value)| self.text(key).as_ref() != Some(value)) {
            patch["data"][*key] = STANDARD.encode(value).into();
        }
        if patch.get("data").is_some() {
            let written = self.client.patch(&self.path, PatchType::Merge, &patch).await;
            self.tree = written.with_context(|| format!("writing the Secret `{}` of the outer cluster", self.name))?;
        }
        Ok(())
    }
}
