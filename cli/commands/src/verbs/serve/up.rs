//! `dhow up`: runs a control node and a node in this process.

use crate::apply::DryRun;
use crate::flags::node::NodeArgs;
use crate::kube::{Global, items};
use crate::signals::StopSignal;
use crate::verbs::objects::apply;
use crate::verbs::serve::restart::Restarts;
use crate::verbs::serve::server::ControlArgs;
use crate::verbs::serve::{Permanent, agent, background, server};
use crate::{hardening, kubeconfig, output, paths, signals};
use anyhow::{Context as _, ensure};
use clap::builder::RangedU64ValueParser;
use dhow_client::{Client, Event};
use dhow_node::{Builder, JoinedIdentity, Node};
use dhow_server::Server;
use dhow_spans::Tracer;
use serde_json::Value as Tree;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::pin::pin;

/// More agents than this in one process show nothing that fewer don't.
const NODES_MAX: u64 = 100;

#[derive(clap::Args)]
pub(crate) struct Args {
    /// Run in the background and return when the cluster is ready; stop it with `dhow down`
    #[arg(short, long)]
    detach: bool,
    #[command(flatten)]
    control: ControlArgs,
    /// Number of node agents to run in this process
    #[arg(long, default_value_t = 1, value_parser = RangedU64ValueParser::<u64>::new().range(1..=NODES_MAX))]
    nodes: u64,
    /// Apply these manifests once the cluster is ready
    #[arg(long, value_name = "PATH")]
    apply: Vec<PathBuf>,
    #[command(flatten)]
    node: NodeArgs,
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let data_dir = args.control.data_dir()?;
    let kubeconfig = kubeconfig::checked_path(global.kubeconfig.as_ref(), &data_dir)?;
    if args.detach && std::env::var_os(paths::FOREGROUND_ENV).is_none() {
        return background::start(&data_dir).await;
    }
    // From here on, a signal that killed the process would close the inherited sockets.
    let mut stop = pin!(signals::stop_signal());
    let restarts = Restarts::new(dhow_node::update::systemd::take_sockets(), None);
    let spans = args.control.spans.start()?;
    // A mistake in the options is reported before the control node starts.
    drop(args.node.configure(Builder::new("", &data_dir))?);
    let config = args.control.config(&data_dir, &spans.tracer)?;
    dhow_switch::descriptors::split_with_server();
    let bind = config.bind;
    let mut nodes = Vec::new();
    let address = server::address::Address::of(&config);
    let server = tokio::select! {
        server = args.control.start(config, &data_dir, &kubeconfig) => server?,
        signal = &mut stop => return restarts.abandon_start(signal).await,
    };
    let places =
        Places { data_dir, kubeconfig, spans: spans.tracer.clone(), ip: bind.ip(), inherited: restarts.inherited() };
    let served = tokio::select! {
        signal = stop => signal.context("waiting for signals"),
        served = serve(&args, global, &places, &server, &mut nodes) => served,
        () = args.control.attend(&server, global, address) => Ok(StopSignal::Terminate),
        () = server::keep_kubeconfig(&server, &places.kubeconfig) => Ok(StopSignal::Terminate),
        why = server.ended() => Err(Permanent::mark_if(why.is_permanent(), why.into())),
    };
    if let Ok(signal) = served {
        restarts.handle_signal(signal, &nodes, args.node.shutdown_grace()).await;
    }
    // The agents go first, so that they can still tell the API server what became of their pods.
    agent::stop(nodes, args.node.shutdown_grace()).await;
    server.stop().await;
    spans.stop().await;
    served.map(drop).map_err(|err| server::with_hint(err, &places.data_dir, bind))
}

/// The cluster's files, the destination of its spans, the address of its API, and its earlier sockets.
struct Places {
    data_dir: PathBuf,
    kubeconfig: PathBuf,
    spans: Tracer,
    ip: IpAddr,
    inherited: Option<dhow_node::update::InheritedSockets>,
}

async fn serve(
    args: &Args,
    global: &Global,
    places: &Places,
    server: &Server,
    nodes: &mut Vec<Node>,
) -> anyhow::Result<StopSignal> {
    let Places { kubeconfig, .. } = places;
    server::announce(server, kubeconfig)?;
    let session =
        Global { kubeconfig: Some(kubeconfig.clone()), namespace: global.namespace.clone(), ..Global::default() }
            .session()?;
    let names = node_names(args, places, server);
    for name in &names {
        // A new key for the name would lock that machine out.
        if !places.data_dir.join("nodes").join(name).exists() && name == server.name() {
            let node = session.client.get(&format!("/api/v1/nodes/{name}")).await;
            ensure!(
                node.as_ref().map_or(true, hardening::is_built_in),
                "an agent is already the node `{name}`: stop it and run `dhow node remove {name}`, or keep it and \
                 run `dhow server` here"
            );
        }
        let first = nodes.is_empty();
        nodes.push(start_node(args, server, places, name, first).await?);
    }
    // Its nodes cannot become ready before the other control nodes start, which may wait for this command to return.
    let lacks_majority = server.outage().is_some();
    if lacks_majority {
        output::announce(format!("ready: {}", server.url()));
    }
    all_ready(&session.client, &names).await;
    if let Err(err) = hardening::trust_own_nodes(&session.client, &names).await.context("labeling the trusted nodes") {
        output::error(&err);
    }
    if let Some(address) = nodes.iter().find_map(Node::proxy_addr) {
        output::announce(format!("proxy: http://{address} and socks5h://{address}"));
    }
    if !lacks_majority {
        output::announce("dashboard: run `dhow ui`");
        output::announce(format!("ready: {}", server.url()));
    }
    if !args.apply.is_empty()
        && let Err(err) = apply::apply(&session, &args.apply, DryRun::None).await
    {
        output::error(&err);
    }
    trust_when_hardened(&session.client, &names).await;
    Ok(StopSignal::Terminate)
}

/// Labels the nodes if the cluster is hardened while it runs, so that its Ingresses stay up. Never ends.
async fn trust_when_hardened(client: &Client, names: &BTreeSet<String>) {
    let mut watcher = client.watch("/api/v1/namespaces?fieldSelector=metadata.name%3Dkube-system").quiet();
    loop {
        watcher.next().await;
        if let Err(error) = hardening::trust_own_nodes(client, names).await {
            tracing::warn!(%error, "labeling the trusted nodes failed");
        }
    }
}

/// The nodes of a lone machine are `dhow-1` and so on. Where there are several, each needs names of its own, so they
/// follow the control node's. A data directory keeps the names that it has.
fn node_names(args: &Args, Places { data_dir, .. }: &Places, server: &Server) -> BTreeSet<String> {
    let dirs =
        std::fs::read_dir(data_dir.join("nodes")).into_iter().flatten().flatten().filter(|it| it.path().is_dir());
    let names = dirs.filter_map(|dir| dir.file_name().into_string().ok());
    // Whatever else is there, such as `lost+found` or an operator's copy, `dhow-1` was a node of every earlier release.
    let kept = names
        .filter(|name| dhow_api::validate::dns1123_subdomain(name).is_empty())
        .min_by_key(|name| (name != "dhow-1", name.clone()));
    let is_named = args.control.is_one_of_several() || !server.is_founder();
    let first = kept.as_deref().unwrap_or(if is_named { server.name() } else { "dhow-1" });
    let name = |number: u64| match (first, number) {
        (_, 1) => first.to_owned(),
        ("dhow-1", _) => format!("dhow-{number}"),
        _ => format!("{first}.{number}"),
    };
    (1..=args.nodes).map(name).collect()
}

async fn start_node(args: &Args, server: &Server, places: &Places, name: &str, first: bool) -> anyhow::Result<Node> {
    let identity = server.issue_node_identity(name).with_context(|| format!("the identity of node `{name}`"))?;
    let joined = JoinedIdentity { server: server.url(), ca_pem: server.ca_pem().to_owned(), identity };
    let dir = places.data_dir.join("nodes").join(name);
    let ip = args.node.address(&dir).await.unwrap_or(places.ip);
    let mut node = args.node.configure(Builder::new(server.url(), dir))?.joined(name, joined).node_ip(ip);
    node = args.node.choose_compiler(node, &args.control.compile_limits);
    // All agents of the process share its addresses: one of them opens the node ports for all.
    node = if first { args.node.give_machine(node)? } else { node.only_host_ports() };
    node = node.spans(places.spans.clone()).allow_file_images().inherit(places.inherited.clone());
    node = node.updates(dhow_node::update::Updates::Off(dhow_fleet::Unable::ControlNode));
    let node = node.start().await.with_context(|| format!("starting node `{name}`"))?;
    let routes = crate::project::host_ports::routes(&places.data_dir, &args.node.allow_loopback_ports)?;
    node.route_loopback_ports(Box::new(routes));
    Ok(node)
}

/// Waits until each of these nodes is Ready, by a watch.
async fn all_ready(client: &Client, names: &BTreeSet<String>) {
    let mut watcher = client.watch("/api/v1/nodes");
    let mut ready: BTreeSet<String> = BTreeSet::new();
    while !names.is_subset(&ready) {
        match watcher.next().await {
            Event::Restarted(nodes) => {
                let list = serde_json::json!({ "items": nodes });
                ready = items(&list).iter().filter(|node| dhow_api::meta::is_ready(node)).map(name).collect();
            }
            Event::Applied(node) if dhow_api::meta::is_ready(&node) => {
                ready.insert(name(&node));
            }
            Event::Applied(node) | Event::Deleted(node) => {
                ready.remove(&name(&node));
            }
        }
    }
}

fn name(node: &Tree) -> String {
    crate::kube::name_of(node).to_owned()
}
