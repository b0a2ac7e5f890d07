//! Runs a control node as a Pod of the Helm chart in `deploy/chart`.
//!
//! The chart renders empty Secrets, and the leader fills them through the outer cluster's API. One of them records that
//! the cluster exists. It outlives the claims, so a Pod with an empty claim never creates a second cluster.

mod outer;
mod plan;
mod publish;
mod restore;

use anyhow::{Context as _, bail, ensure};
use dhow_node::Cidr;
use dhow_server::{ClusterIdentity, Config, Join, Server, ServerError};
use futures_util::future::join_all;
use outer::Outer;
use plan::{Facts, Step};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Delay between attempts to join.
const RETRY: Duration = Duration::from_secs(1);
/// Timeout of a request to another Pod.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// The private interface between the chart and the binary of the same version.
#[derive(clap::Args)]
pub(super) struct ChartArgs {
    /// The release, whose name is the prefix of its Secrets
    #[arg(long, hide = true, requires_all = ["name", "chart_namespace", "chart_url", "chart_admin_url"])]
    #[arg(conflicts_with_all = ["join", "token", "witness"])]
    chart_release: Option<String>,
    #[arg(long, hide = true)]
    chart_namespace: Option<String>,
    /// The API's Service
    #[arg(long, hide = true)]
    chart_url: Option<String>,
    /// The server in the administrator's kubeconfig
    #[arg(long, hide = true)]
    chart_admin_url: Option<String>,
    /// The URLs of all possible control nodes but the first
    #[arg(long, hide = true)]
    chart_peer: Vec<String>,
    #[arg(long, hide = true)]
    chart_flux_namespace: Option<String>,
    #[arg(long, hide = true)]
    chart_argocd_namespace: Option<String>,
    #[arg(long, hide = true, default_value = "cluster-admin")]
    chart_gitops_role: String,
    /// A backup, or the data directory of a control node
    #[arg(long, hide = true, requires = "chart_restore_number")]
    chart_restore_from: Option<PathBuf>,
    /// A restore happens only if its number exceeds those of all earlier ones
    #[arg(long, hide = true, requires = "chart_restore_from")]
    chart_restore_number: Option<u64>,
    #[arg(long, hide = true, default_value = "/var/run/secrets/kubernetes.io/serviceaccount")]
    chart_account_dir: PathBuf,
}

pub(super) struct Chart {
    args: ChartArgs,
    outer: Outer,
    namespace: String,
    url: String,
    data_dir: PathBuf,
    /// The token for Flux and Argo CD, and the time of its renewal.
    gitops_token: Option<(String, dhow_types::Time)>,
}

impl Chart {
    /// Returns `None` outside the chart.
    pub(super) fn new(args: ChartArgs, data_dir: &Path) -> anyhow::Result<Option<Self>> {
        let (Some(release), Some(namespace), Some(url)) =
            (&args.chart_release, args.chart_namespace.clone(), args.chart_url.clone())
        else {
            return Ok(None);
        };
        let outer = Outer::new(release, &args.chart_account_dir)?;
        Ok(Some(Self { args, outer, namespace, url, data_dir: data_dir.to_owned(), gitops_token: None }))
    }

    /// Creates, restores, resumes or joins the cluster. Waits for as long as none of these is safe.
    pub(super) async fn start(
        &self,
        config: &Config,
        kubeconfig: &Path,
        token: Option<&str>,
    ) -> anyhow::Result<Server> {
        check_ranges(config, self.outer.host())?;
        let mut reported = String::new();
        loop {
            let why = match self.attempt(config.clone(), kubeconfig, token).await? {
                Ok(server) => return Ok(server),
                Err(why) => why,
            };
            if why != reported {
                tracing::warn!(why, "this control node cannot start yet; retrying");
                reported = why;
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// The inner error is a reason to wait.
    async fn attempt(
        &self,
        mut config: Config,
        kubeconfig: &Path,
        token: Option<&str>,
    ) -> anyhow::Result<Result<Server, String>> {
        let record = match self.outer.secret(&self.namespace, "control").await {
            Ok(record) => record,
            Err(error) => return Ok(Err(format!("{error:#}"))),
        };
        let is_first = config.name.as_deref().is_some_and(|name| name.ends_with("-0"));
        let own = ClusterIdentity::of_directory(&config.data_dir)?;
        let may_create = is_first && (own.is_none() || self.args.chart_restore_from.is_some());
        let facts = Facts {
            is_first,
            own,
            recorded: record.cluster(),
            has_peers: may_create && self.has_peers().await,
            restore_wanted: self.args.chart_restore_number.unwrap_or(0),
            restore_done: restore::number_of(&config.data_dir),
            restore_recorded: record.number("restored"),
        };
        let token = token.map(str::to_owned).or_else(|| record.text("token"));
        let join = Join { server: self.url.clone(), token: token.unwrap_or_default() };
        match plan::plan(&facts) {
            Step::Create => {}
            Step::Restore => {
                let from = self.args.chart_restore_from.as_deref().context("restore.from is not set")?;
                restore::run(from, facts.restore_wanted, &self.data_dir, &config).await?;
            }
            Step::Join => config.join = Some(join),
            Step::Rejoin => {
                dhow_server::mark_superseded(&config.data_dir, &self.url)?;
                config.join = Some(join);
            }
            Step::Wait(why) => return Ok(Err(why.to_owned())),
            Step::Refuse => bail!(
                "this Pod's claim belongs to another cluster than the one in the Secret `{}`: delete the claim and \
                 the Pod to join that cluster, or replace that cluster with the chart's `restore` values",
                record.name
            ),
        }
        match super::start(config, kubeconfig).await {
            Err(error) if matches!(error.downcast_ref(), Some(ServerError::Join { .. })) => Ok(Err(format!(
                "{error:#}. This Pod has no usable data and will not create a second cluster. If most control nodes \
                 are lost, set the chart's `restore` values; to start over, uninstall the chart and delete its claims \
                 and the Secret `{}`",
                record.name
            ))),
            started => started.map(Ok),
        }
    }

    async fn has_peers(&self) -> bool {
        let asked = self.args.chart_peer.iter().map(|url| dhow_client::bootstrap_get(url, "/livez"));
        let answers = join_all(asked.map(|request| tokio::time::timeout(PEER_TIMEOUT, request))).await;
        answers.iter().any(|answer| matches!(answer, Ok(Ok(_))))
    }
}

/// Refuses ranges that hide the outer cluster's Services. The server itself checks the Pod's own address.
fn check_ranges(config: &Config, outer_api: &str) -> anyhow::Result<()> {
    let Ok(outer_api) = outer_api.parse::<IpAddr>() else { return Ok(()) };
    for range in config.cluster_cidr.iter().chain(&config.service_cidr).flat_map(|list| list.split(',')) {
        ensure!(
            !range.parse::<Cidr>().is_ok_and(|range| range.contains(outer_api)),
            "the range {range} overlaps the outer cluster's Services: choose other `network` values"
        );
    }
    Ok(())
}
