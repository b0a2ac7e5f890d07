//! `dhow agent`: runs a node that joins a control node.

mod first_start;
mod updates;

use crate::flags::ingress::IngressArgs;
use crate::flags::node_logs::NodeLogArgs;
use crate::flags::spans::SpanArgs;
use crate::verbs::serve::Permanent;
#[cfg(feature = "compiler")]
use crate::verbs::serve::compile_worker;
use crate::{output, paths, signals};
use anyhow::Context as _;
use dhow_engine::Code;
use dhow_image::Registries;
use dhow_node::update::{Invocation, Role, StarterLink};
use dhow_node::{Compile, KeepSecrets, Node, StartOptions, Thresholds};
use futures_util::future::OptionFuture;
use std::collections::BTreeMap;
use std::path::PathBuf;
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
    /// Accept TCP connections on this port once the node is ready, for a readiness probe
    #[arg(long, value_name = "PORT")]
    ready_port: Option<u16>,
    /// The node's name, in which {hostname}, {serial}, {mac} and {machine-id} are replaced at the first start [default:
    /// the saved name, or the hostname]
    #[arg(long)]
    name: Option<String>,
    /// Labels to set on the Node, for selection by Pods and node groups
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = dhow_node::parse_label)]
    node_labels: Vec<(String, String)>,
    /// The directory for the node's identity, images, logs and volumes [default: $XDG_DATA_HOME/dhow/agent or
    /// ~/.local/share/dhow/agent]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The address for node ports and for traffic from other nodes [default: that of the node's interface]
    #[arg(long, value_name = "IP")]
    node_ip: Option<std::net::IpAddr>,
    /// The network interface to serve on, whatever its address [default: the one used before; at first that of the route
    /// to the server, or a LAN if that route uses a modem]
    #[arg(long, value_name = "NAME", conflicts_with = "node_ip")]
    node_interface: Option<String>,
    /// HTTP port for Ingresses; 0 picks a free port [default: 80, falling back to 8080]
    #[arg(long, value_name = "PORT")]
    ingress_http_port: Option<u16>,
    /// HTTPS port for Ingresses [default: 443, falling back to 8443]
    #[arg(long, value_name = "PORT")]
    ingress_https_port: Option<u16>,
    #[command(flatten)]
    ingress: IngressArgs,
    /// Serve the node's metrics on this address over plain HTTP without authentication, for a local Prometheus
    #[arg(long, value_name = "IP:PORT")]
    metrics_bind_address: Option<std::net::SocketAddr>,
    /// Serve a SOCKS5 and HTTP proxy on this address, so that local programs can reach Services by name and Pods by
    /// address
    #[arg(long, value_name = "IP:PORT")]
    proxy_bind_address: Option<std::net::SocketAddr>,
    /// Keep this node's Pods from reaching these address ranges outside the cluster, except for the API and the Services
    /// that the control nodes list with --outer-services
    #[arg(long, value_name = "CIDR,...", value_delimiter = ',')]
    deny_egress: Vec<dhow_node::Cidr>,
    /// Allow Pods to use Wasm files on this machine as images (file:///…)
    #[arg(long)]
    allow_file_images: bool,
    /// Allow Wasm files as images (file:///…) only under this directory; can be repeated
    #[arg(long = "file-image-dir", value_name = "DIR")]
    file_image_dirs: Vec<PathBuf>,
    /// Allow Pods to mount paths under this directory (hostPath); can be repeated
    #[arg(long = "allow-host-path", value_name = "DIR")]
    allow_host_paths: Vec<PathBuf>,
    /// Serve volumes of dhow.dev/shared from this mounted network file system; can be repeated
    #[arg(long = "share", value_name = "NAME=DIR")]
    shares: Vec<String>,
    /// Allow Pods to reach this TCP port of this machine's loopback as host.dhow.internal; can be repeated
    #[arg(long = "allow-loopback-port", value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    allow_loopback_ports: Vec<u16>,
    /// Offer this serial device to Pods that request the resource serial.dhow.dev/NAME; can be repeated
    #[arg(long = "serial-port", value_name = "NAME=DEVICE", value_parser = dhow_node::parse_serial_port)]
    serial_ports: Vec<dhow_node::HostInterface>,
    /// Keep the Secrets of Pods, Ingresses and Gateways on disk, encrypted, for use while offline; a start without
    /// this flag removes them
    #[arg(long)]
    keep_secrets: bool,
    /// An existing file with 32 to 4096 random bytes, the key for --keep-secrets [default: a generated key in the data
    /// directory]
    #[arg(long, value_name = "FILE", requires = "keep_secrets")]
    keep_secrets_key_file: Option<PathBuf>,
    /// Memory and disk thresholds that trigger Pod eviction, e.g. memory.available<100Mi,nodefs.available<5%
    #[arg(long, value_name = "THRESHOLDS", value_parser = Thresholds::parse)]
    eviction_hard: Option<Thresholds>,
    /// The longest time that containers get to exit when the agent stops, whatever their Pods' grace periods
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    shutdown_grace_seconds: u32,
    #[command(flatten)]
    updates: updates::UpdateArgs,
    /// YAML file that configures registry mirrors, CAs, credentials, signature keys and image garbage collection
    #[arg(long, value_name = "FILE")]
    registry_config: Option<PathBuf>,
    /// Where to compile programs: on this machine, or on the control node to save local resources
    #[cfg(feature = "compiler")]
    #[arg(long, value_name = "WHERE", default_value = "here")]
    compile: CompileWhere,
    #[command(flatten)]
    spans: SpanArgs,
    #[command(flatten)]
    logs: NodeLogArgs,
    /// Run programs in an interpreter instead of as native code: 4 to 11 times slower, but works on any processor
    #[arg(long)]
    pulley: bool,
}

/// Who compiles programs.
#[cfg(feature = "compiler")]
#[derive(Clone, Copy, clap::ValueEnum)]
enum CompileWhere {
    /// This machine
    Here,
    /// The control node
    ControlNode,
}

impl Args {
    fn data_dir(&self) -> anyhow::Result<PathBuf> {
        self.data_dir.clone().map_or_else(paths::agent_data_dir, Ok)
    }

    /// Returns an exit code if this process had another role than the agent's, such as the starter's.
    pub(crate) fn run_other_role(&self, agent: &Invocation) -> anyhow::Result<Option<u8>> {
        self.updates.run_other_role(&self.data_dir()?, Duration::from_secs(self.shutdown_grace_seconds.into()), agent)
    }

    #[cfg(feature = "compiler")]
    fn compile(&self) -> Compile {
        match self.compile {
            CompileWhere::Here => Compile::Here(compile_worker::compiler()),
            CompileWhere::ControlNode => Compile::ControlNode,
        }
    }

    #[cfg(not(feature = "compiler"))]
    #[allow(clippy::unused_self, reason = "the variant with a compiler uses it")]
    fn compile(&self) -> Compile {
        Compile::ControlNode
    }
}

/// The ports that were chosen for 80 and 443.
pub(crate) fn ingress_ports(http: Option<u16>, https: Option<u16>) -> BTreeMap<u16, u16> {
    let ports = [(80, http), (443, https)];
    ports.into_iter().filter_map(|(port, chosen)| Some((port, chosen?))).collect()
}

/// Reads the values of `--share`.
pub(crate) fn shares(settings: &[String], host_paths: &[PathBuf]) -> anyhow::Result<dhow_node::Shares> {
    dhow_node::Shares::new(settings, host_paths).map_err(|why| anyhow::anyhow!("--share: {why}"))
}

pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    if Role::of_process() == Role::Probe {
        std::process::exit(i32::from(!probe(&args).await?));
    }
    let (updates, link) = args.updates.connect().await?;
    let (compile, grace) = (args.compile(), Duration::from_secs(args.shutdown_grace_seconds.into()));
    let (spans, logs) = (args.spans.start()?, args.logs.config()?);
    let shares = shares(&args.shares, &args.allow_host_paths)?;
    let data_dir = args.data_dir()?;
    let name = first_start::name(args.name.as_deref(), &data_dir)?;
    let joined = first_start::join(&args.server, args.token.as_deref(), args.token_file.as_deref(), &name, &data_dir)
        .await
        .with_context(|| format!("joining `{}` as node `{name}`", args.server))?;
    let node_ip = match (args.node_ip, &args.node_interface) {
        (Some(ip), _) => ip,
        (None, Some(interface)) => dhow_node::address_of_interface(interface, &data_dir).await,
        (None, None) => dhow_node::address_of_node(&args.server, &data_dir).await,
    };
    let mut config = dhow_node::Config::new(&name, joined, data_dir, node_ip);
    let name = config.name.to_string();
    config.node_port_ip = Some(node_ip);
    config.ingress_ports = ingress_ports(args.ingress_http_port, args.ingress_https_port);
    config.ingress = args.ingress.settings()?;
    config.host_port_ip = Some(node_ip);
    config.metrics_address = args.metrics_bind_address;
    config.proxy_address = args.proxy_bind_address;
    config.allow_file_images = args.allow_file_images;
    config.file_image_dirs = args.file_image_dirs;
    config.allow_host_paths = args.allow_host_paths;
    config.eviction = args.eviction_hard.unwrap_or_default();
    config.labels = args.node_labels.into_iter().collect();
    config.interfaces = args.serial_ports;
    config.compile = compile;
    config.spans = spans.tracer.clone();
    config.code = if args.pulley { Code::Pulley } else { Code::Native };
    if let Some(path) = &args.registry_config {
        config.registries = Registries::load(path)?;
    }
    let mut options = StartOptions::default();
    (options.logs, options.shares) = (logs, shares);
    options.deny_egress = args.deny_egress;
    options.updates = updates;
    options.ready_address = args.ready_port.map(|port| (args.node_ip.unwrap_or([0; 4].into()), port).into());
    options.move_ports = args.node_ip.is_none();
    if args.keep_secrets {
        options.keep_secrets = args.keep_secrets_key_file.map_or(KeepSecrets::KeyInDataDir, KeepSecrets::KeyFile);
    }
    let node = Node::start_with(config, options).await.with_context(|| format!("starting node `{name}`"))?;
    node.allow_loopback_ports(&args.allow_loopback_ports);
    let serve = async {
        ready(&node, &name).await;
        let metrics = node.metrics_addr().map(|address| format!(", metrics at http://{address}/metrics"));
        let proxy = node.proxy_addr().map(|address| format!(", proxy at http://{address}"));
        output::announce(format!("ready: node {name}{}{}", metrics.unwrap_or_default(), proxy.unwrap_or_default()));
        std::future::pending::<anyhow::Result<()>>().await
    };
    let replaced = OptionFuture::from(link.as_ref().map(StarterLink::replaced));
    let ended = tokio::select! {
        biased;
        signal = signals::stop_requested() => Some(signal.context("waiting for signals")),
        Some(()) = replaced => None,
        why = node.revoked() => Some(Err(Permanent(anyhow::anyhow!(why)).into())),
        failed = serve => Some(failed),
    };
    if let Some(result) = ended {
        stop(vec![node], grace).await;
        spans.stop().await;
        return result;
    }
    args.updates.make_way(node, link.clone(), grace).await;
    let _in_time = tokio::time::timeout(LAST_SPANS, spans.stop()).await;
    // Dropping the runtime would wait for its blocking tasks, while the Pods are down.
    std::process::exit(0)
}

/// Tells the starter whether this version would reach a control node, while another one runs.
async fn probe(args: &Args) -> anyhow::Result<bool> {
    let data_dir = args.data_dir()?;
    let name = first_start::name(args.name.as_deref(), &data_dir)?;
    let joined = dhow_node::join(&args.server, None, &name, &data_dir).await?;
    let config = dhow_node::Config::new(&name, joined, data_dir, std::net::Ipv4Addr::UNSPECIFIED.into());
    Ok(Node::probe(&config).await)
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
