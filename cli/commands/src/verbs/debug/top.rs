//! `dhow top`: shows the current usage of nodes and pods.

use crate::kube::{Global, Session, checked_name, escape, items};
use crate::listing::Format;
use crate::output;
use anyhow::bail;
use clap::{Subcommand, ValueEnum};
use dhow_cli_core::usage::{NODE_HEADING, Order, PodTable, nodes};
use dhow_client::resource_path;
use serde_json::Value as Tree;

/// Of what.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Show the usage of nodes, also as a percentage of their allocatable resources
    #[command(visible_aliases = ["nodes", "no"])]
    Node(Common),
    /// Show the usage of Pods
    #[command(visible_aliases = ["pods", "po"])]
    Pod(PodArgs),
}

#[derive(clap::Args)]
struct Common {
    /// Show only the object with this name
    name: Option<String>,
    /// Filter by label selector
    #[arg(short = 'l', long, default_value = "", conflicts_with = "name")]
    selector: String,
    /// The resource to sort by
    #[arg(long, value_enum)]
    sort_by: Option<SortBy>,
    /// Do not print headers
    #[arg(long)]
    no_headers: bool,
    #[command(flatten)]
    format: Format,
}

#[derive(clap::Args)]
struct PodArgs {
    #[command(flatten)]
    common: Common,
    /// Include Pods in all namespaces
    #[arg(short = 'A', long, conflicts_with = "name")]
    all_namespaces: bool,
    /// Show each container separately
    #[arg(long)]
    containers: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum SortBy {
    Cpu,
    Memory,
}

impl Common {
    fn order(&self) -> Order {
        match self.sort_by {
            None => Order::Name,
            Some(SortBy::Cpu) => Order::Cpu,
            Some(SortBy::Memory) => Order::Memory,
        }
    }

    /// Fetches the named object, or all that the selector matches.
    async fn fetch(
        &self,
        session: &Session,
        GroupVersion { group, version }: GroupVersion,
        plural: &str,
        namespace: Option<&str>,
    ) -> anyhow::Result<Vec<Tree>> {
        if let Some(name) = &self.name {
            let name = checked_name("resource", name.clone())?;
            return Ok(vec![session.client.get(&resource_path(group, version, plural, namespace, Some(&name))).await?]);
        }
        let mut path = resource_path(group, version, plural, namespace, None);
        if !self.selector.is_empty() {
            path.push_str(&format!("?labelSelector={}", escape(&self.selector)));
        }
        Ok(items(&session.client.get(&path).await?).to_vec())
    }

    fn show(&self, heading: Vec<String>, rows: Vec<Vec<String>>) {
        let heading = (!self.no_headers).then_some(heading);
        output::table(&heading.into_iter().chain(rows).collect::<Vec<_>>());
    }
}

struct GroupVersion {
    group: &'static str,
    version: &'static str,
}

const CORE: GroupVersion = GroupVersion { group: "", version: "v1" };
const METRICS: GroupVersion = GroupVersion { group: "metrics.k8s.io", version: "v1beta1" };

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let session = global.session()?;
    match args.what {
        What::Node(args) => of_nodes(&args, &session).await,
        What::Pod(args) => of_pods(&args, &session).await,
    }
}

async fn of_nodes(args: &Common, session: &Session) -> anyhow::Result<()> {
    let all = args.fetch(session, CORE, "nodes", None).await?;
    let metrics = args.fetch(session, METRICS, "nodes", None).await?;
    if args.format.print_items(&metrics) {
        return Ok(());
    }
    if all.is_empty() {
        output::note("No resources found");
        return Ok(());
    }
    let heading = NODE_HEADING.map(str::to_owned).to_vec();
    args.show(heading, nodes(&metrics, &all, args.order()));
    Ok(())
}

async fn of_pods(args: &PodArgs, session: &Session) -> anyhow::Result<()> {
    let namespace = (!args.all_namespaces).then_some(session.namespace.as_str());
    let table = PodTable { namespaces: args.all_namespaces, containers: args.containers, order: args.common.order() };
    let metrics = args.common.fetch(session, METRICS, "pods", namespace).await?;
    if args.common.format.print_items(&metrics) {
        return Ok(());
    }
    if !metrics.is_empty() {
        args.common.show(table.heading(), table.rows(&metrics));
        return Ok(());
    }
    if !args.common.fetch(session, CORE, "pods", namespace).await?.is_empty() {
        bail!("metrics not available yet: a pod's usage is reported a few seconds after it starts");
    }
    match namespace {
        Some(namespace) => output::note(format!("No resources found in {namespace} namespace.")),
        None => output::note("No resources found"),
    }
    Ok(())
}
