//! Keeps preset tokens and the chart's Secrets current while this control node leads, and stores its options.

use super::{chart, tokens};
use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_client::Client;
use dhow_pki::Identity;
use dhow_server::Server;
use serde_json::{Value as Tree, json};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Interval between checks of the leadership, and between attempts after a failure.
const RETRY: Duration = Duration::from_secs(2);
/// Interval between rounds, and the timeout of one. A change of the members or the CA starts one at once.
const ROUND: Duration = Duration::from_secs(30);

/// The administrator's access to this control node.
pub(super) struct Admin {
    pub(super) client: Client,
    pub(super) config: dhow_client::Config,
    /// The CA bundle, in base64.
    pub(super) ca_data: Tree,
    /// The `user` of a kubeconfig.
    pub(super) user: Tree,
}

impl Admin {
    /// Does not read the kubeconfig file, whose current context may be another cluster.
    pub(super) fn of(server: &Server) -> anyhow::Result<Self> {
        let kubeconfig = dhow_cli_core::yaml::read(&server.admin_kubeconfig())?.pop().context("no kubeconfig")?;
        let ca_data = kubeconfig["clusters"][0]["cluster"]["certificate-authority-data"].clone();
        let user = kubeconfig["users"][0]["user"].clone();
        let pair = decode(&user["client-certificate-data"]).zip(decode(&user["client-key-data"]));
        let config = dhow_client::Config {
            server: server.url(),
            others: Vec::new(),
            ca_pem: decode(&ca_data),
            identity: pair.map(|(cert_pem, key_pem)| Identity { cert_pem, key_pem }),
            token: None,
            namespace: String::new(),
        };
        Ok(Self { client: Client::new(config.clone())?, config, ca_data, user })
    }
}

/// Decodes a text in base64.
pub(super) fn decode(value: &Tree) -> Option<String> {
    String::from_utf8(STANDARD.decode(value.as_str()?).ok()?).ok()
}

/// Keeps the keys of the configuration file in a ConfigMap, so that every backup has them. `None` removes it.
pub(super) async fn store_options(server: &Server, options: Option<&str>) {
    const CONFIG_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
    let name = format!("{}{}", dhow_server::OPTIONS_PREFIX, server.name());
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {crate::paths::CONFIG: options}});
    let store = async || {
        let client = Admin::of(server)?.client;
        let path = format!("{CONFIG_MAPS}/{name}");
        match (client.get(&path).await, options) {
            (Err(error), None) if error.is(404) => return anyhow::Ok(()),
            (Err(error), _) if error.is(404) => client.create(CONFIG_MAPS, &map).await?,
            (Err(error), _) => return Err(error.into()),
            (Ok(_), None) => client.delete(&path, None).await?,
            (Ok(_), Some(_)) => client.update(&path, &map).await?,
        };
        Ok(())
    };
    while let Err(error) = store().await {
        if options.is_some() && server.outage().is_none() {
            server.duties().note_failure("storing the configuration file for backups", format_args!("{error:#}"));
        }
        sleep(ROUND).await;
    }
}

/// Never ends.
pub(super) async fn run(server: &Server, tokens: &tokens::TokenArgs, mut chart: Option<chart::Chart>) {
    if chart.is_none() && !tokens.has_files() {
        return std::future::pending().await;
    }
    let mut changes = server.kubeconfigs();
    let duty = "updating join tokens or Secrets";
    loop {
        while !server.replica().status().await.is_ok_and(|status| status.leader == Some(status.member)) {
            sleep(RETRY).await;
        }
        let round = async {
            let admin = Admin::of(server)?;
            let given = tokens.read()?;
            match &mut chart {
                Some(chart) => chart.publish(&admin, given).await,
                None => given.store(&admin.client).await,
            }
        };
        if let Err(error) = timeout(ROUND, round).await.unwrap_or_else(|late| Err(late.into())) {
            server.duties().note_failure(duty, format_args!("{error:#}"));
            sleep(RETRY).await;
        } else {
            server.duties().clear(duty);
            tokio::select! {
                Ok(()) = changes.changed() => {}
                () = sleep(ROUND) => {}
            }
        }
    }
}
