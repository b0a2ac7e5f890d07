//! `dhow agent`: runs a node that joins a control node.

mod updates;

use crate::flags::node::NodeArgs;
use crate::flags::spans::SpanArgs;
use crate::verbs::serve::Permanent;
use crate::verbs::serve::restart::Restarts;
use crate::{output, paths, signals};
use anyhow::Context as _;
use dhow_node::update::{Invocation, Role, StarterLink, Updates};
use dhow_node::{Builder, Node};
use dhow_spans::Tracer;
use futures_util::future::OptionFuture;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

/// How long a node may take to be ready before the user is told. It takes milliseconds.
const READY_SOON: Duration = Duration::from_secs(10);

/// Delay before the note that containers are still exiting.
const STOPPED_SOON: Duration = Duration::from_secs(1);

/// The time for exporting spans when another agent is waiting to start.
const LAST_SPANS: Duration = Duration::from_millis(200);

/// Which cluster to join, and as whom.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The control node's API address
    #[arg(long, value_name = "https://HOST:PORT")]
    server: String,
    /// A token from `dhow token create --agent`; required only on the first start
    #[arg(long, env = "DHOW_TOKEN", value_name = "TOKEN")]
    token: Option<String>,
    /// Read the token from this file; it can also be a preset token (`dhow server --agent-token-file`)
    #[arg(long, value_name = "FILE", conflicts_with = "token")]
    token_file: Option<PathBuf>,
    /// The node's name, in which {hostname}, {serial}, {mac} and {machine-id} are replaced at the first start [default:
    /// the saved name, or the hostname]
    #[arg(long)]
    name: Option<String>,
    /// The directory for the node's identity, images, logs and volumes [default: $XDG_DATA_HOME/dhow/agent or
    /// ~/.local/share/dhow/agent]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    node: NodeArgs,
    #[cfg(feature = "compiler")]
    #[command(flatten)]
    compile_limits: crate::flags::compile::CompileArgs,
    #[command(flatten)]
    updates: updates::UpdateArgs,
    #[command(flatten)]
    spans: SpanArgs,
}

impl Args {
    fn data_dir(&self) -> anyhow::Result<PathBuf> {
        self.data_dir.clone().map_or_else(paths::agent_data_dir, Ok)
    }

    /// Returns a builder with the cluster, the node's name and its token.
    fn identity(&self) -> anyhow::Result<Builder> {
        let mut node = Builder::new(&self.server, self.data_dir()?);
        node = self.name.iter().fold(node, Builder::name);
        node = self.token.iter().fold(node, Builder::token);
        Ok(self.token_file.iter().fold(node, Builder::token_file))
    }

    /// Returns an exit code if this process had another role than the agent's, such as the starter's.
    pub(crate) fn run_other_role(&self, agent: &Invocation) -> anyhow::Result<Option<u8>> {
        self.updates.run_other_role(&self.data_dir()?, self.node.shutdown_grace(), agent)
    }
}

pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    if Role::of_process() == Role::Probe {
        std::process::exit(i32::from(!args.identity()?.probe().await?));
    }
    // From here on, a signal that killed the process would close the inherited sockets.
    let mut stop_signal = pin!(signals::stop_signal());
    let (updates, restarts) = args.updates.connect().await?;
    let spans = args.spans.start()?;
    let grace = args.node.shutdown_grace();
    let node = tokio::select! {
        started = start(&args, updates, &restarts, spans.tracer.clone()) => started?,
        signal = &mut stop_signal => return restarts.abandon_start(signal).await,
    };
    let serve = async {
        let name = node.name();
        ready(&node, name).await;
        let metrics = node.metrics_addr().map(|address| format!(", metrics at http://{address}/metrics"));
        let proxy = node.proxy_addr().map(|address| format!(", proxy at http://{address}"));
        output::announce(format!("ready: node {name}{}{}", metrics.unwrap_or_default(), proxy.unwrap_or_default()));
        std::future::pending().await
    };
    let replaced = OptionFuture::from(restarts.starter().map(StarterLink::replaced));
    let ended = tokio::select! {
        biased;
        signal = stop_signal => Some(signal.context("waiting for signals")),
        Some(()) = replaced => None,
        why = node.revoked() => Some(Err(Permanent(anyhow::anyhow!(why)).into())),
        failed = serve => Some(failed),
    };
    if let Some(result) = ended {
        let nodes = vec![node];
        if let Ok(signal) = result {
            restarts.handle_signal(signal, &nodes, grace).await;
        }
        stop(nodes, grace).await;
        spans.stop().await;
        return result.map(drop);
    }
    args.updates.make_way(node, &restarts, grace).await;
    let _in_time = tokio::time::timeout(LAST_SPANS, spans.stop()).await;
    // Dropping the runtime would wait for its blocking tasks, while the Pods are down.
    std::process::exit(0)
}

/// Joins the cluster if necessary, and returns the running node.
async fn start(args: &Args, updates: Updates, restarts: &Restarts, spans: Tracer) -> anyhow::Result<Node> {
    let node = args.node.give_machine(args.node.configure(args.identity()?)?)?;
    #[cfg(feature = "compiler")]
    let node = args.node.choose_compiler(node, &args.compile_limits);
    #[cfg(feature = "compiler")]
    if !args.node.compiles_here() && args.compile_limits.is_set() {
        tracing::warn!(
            "`--compile-memory` and `--compile-timeout` have no effect with `--compile control-node`; set them on the \
             control nodes"
        );
    }
    let node = node.spans(spans).updates(updates).inherit(restarts.inherited());
    node.start().await.with_context(|| format!("starting a node of `{}`", args.server))
}

/// Stops nodes, and gives their containers time to exit unless another signal arrives.
pub(crate) async fn stop(nodes: Vec<Node>, grace: Duration) {
    let note = async {
        tokio::time::sleep(STOPPED_SOON).await;
        output::note(format!("waiting up to {} s for containers to exit; press Ctrl-C to kill them", grace.as_secs()));
        std::future::pending().await
    };
    tokio::select! {
        _ = futures_util::future::join_all(nodes.iter().map(|node| node.stop_containers(grace))) => {}
        _ = signals::stop_requested() => {}
        () = note => {}
    }
    for node in nodes {
        node.stop_now().await;
    }
}

/// Waits until the node is ready, and says so if that takes long.
async fn ready(node: &Node, name: &str) {
    if tokio::time::timeout(READY_SOON, node.ready()).await.is_err() {
        let how = format!("dhow describe node {name}");
        tracing::warn!(node = name, how, "the node is not ready yet");
        node.ready().await;
    }
}
