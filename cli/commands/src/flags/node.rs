//! The options of a node, for `dhow agent` and `dhow up`.

#[cfg(feature = "compiler")]
use super::compile::CompileArgs;
use super::ingress::IngressArgs;
use super::node_logs::NodeLogArgs;
use dhow_engine::Code;
use dhow_image::Registries;
use dhow_node::{Builder, KeepSecrets, Thresholds};
use std::path::PathBuf;
use std::time::Duration;

#[derive(clap::Args)]
pub(crate) struct NodeArgs {
    /// Labels to set on the Node, for selection by Pods and node groups
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = dhow_node::parse_label)]
    node_labels: Vec<(String, String)>,
    /// The address for node ports and for traffic from other nodes [default: that of the node's interface, or for `dhow up` that of --bind]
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
    /// Allow Pods to use Wasm files on this machine as images (file:///…); always on for `dhow up`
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
    pub(crate) allow_loopback_ports: Vec<u16>,
    /// Offer this serial device to Pods that request the resource serial.dhow.dev/NAME; can be repeated
    #[arg(long = "serial-port", value_name = "NAME=DEVICE", value_parser = dhow_node::parse_serial_port)]
    serial_ports: Vec<dhow_node::HostInterface>,
    /// Offer this GPIO line to Pods that request the resource gpio.dhow.dev/NAME; can be repeated. OPTIONS is
    /// `output,safe=low|high` or `input[,pull-up|pull-down][,debounce=PERIOD]`
    #[arg(long = "gpio-line", value_name = "NAME=CHIP:NUMBER,OPTIONS")]
    gpio_lines: Vec<dhow_node::GpioLine>,
    /// Offer this I2C device to Pods that request the resource i2c.dhow.dev/NAME, e.g. thermometer=/dev/i2c-1:0x48; can
    /// be repeated
    #[arg(long = "i2c-device", value_name = "NAME=BUS:ADDRESS,...")]
    i2c_devices: Vec<dhow_node::I2cDevice>,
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
    /// The interval at which the node reads its volumes, snapshots and images to find damage [default: 24h]
    #[arg(long, value_name = "DURATION", value_parser = scrub_period)]
    scrub_period: Option<Duration>,
    /// The longest time that containers get to exit when the agent stops, whatever their Pods' grace periods
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    shutdown_grace_seconds: u32,
    /// YAML file that configures registry mirrors, CAs, credentials, signature keys and image garbage collection
    #[arg(long, value_name = "FILE")]
    registry_config: Option<PathBuf>,
    /// Where to compile programs: on this machine, on a control node, or (auto) large ones once for the cluster
    #[cfg(feature = "compiler")]
    #[arg(long, value_name = "WHERE", default_value = "auto")]
    compile: CompileWhere,
    #[command(flatten)]
    logs: NodeLogArgs,
    /// Run programs in an interpreter instead of as native code: 4 to 11 times slower, but works on any processor
    #[arg(long)]
    pulley: bool,
    /// Accept TCP connections on this port once the node is ready, for a readiness probe
    #[arg(long, value_name = "PORT")]
    ready_port: Option<u16>,
}

/// The place where programs are compiled.
#[cfg(feature = "compiler")]
#[derive(Clone, Copy, clap::ValueEnum)]
enum CompileWhere {
    /// A control node for large programs that several nodes can share, and otherwise this machine
    Auto,
    /// This machine
    Here,
    /// The control node
    ControlNode,
}

fn scrub_period(text: &str) -> Result<Duration, &'static str> {
    let ms = dhow_types::duration_ms(text).filter(|ms| *ms >= 1000);
    ms.map(Duration::from_millis).ok_or("expected a duration of at least 1s, such as 24h or 168h")
}

impl NodeArgs {
    pub(crate) fn shutdown_grace(&self) -> Duration {
        Duration::from_secs(self.shutdown_grace_seconds.into())
    }

    /// Returns the node's address, if an option decides it.
    #[cfg(feature = "control")]
    pub(crate) async fn address(&self, data_dir: &std::path::Path) -> Option<std::net::IpAddr> {
        match &self.node_interface {
            Some(interface) => Some(dhow_node::address_of_interface(interface, data_dir).await),
            None => self.node_ip,
        }
    }

    /// Applies the options that every node of the process has.
    pub(crate) fn configure(&self, mut node: Builder) -> anyhow::Result<Builder> {
        let shares = dhow_node::Shares::new(&self.shares, &self.allow_host_paths);
        node = node.shares(shares.map_err(|why| anyhow::anyhow!("--share: {why}"))?);
        node = node.logs(self.logs.config()?);
        node = node.eviction(self.eviction_hard.clone().unwrap_or_default());
        node = node.code(if self.pulley { Code::Pulley } else { Code::Native });
        node = self.node_labels.iter().fold(node, |node, (key, value)| node.label(key, value));
        node = self.node_interface.iter().fold(node, Builder::network_interface);
        node = self.node_ip.into_iter().fold(node, Builder::node_ip);
        node = self.ingress_http_port.into_iter().fold(node, |node, port| node.ingress_port(80, port));
        node = self.ingress_https_port.into_iter().fold(node, |node, port| node.ingress_port(443, port));
        node = self.deny_egress.iter().copied().fold(node, Builder::deny_egress);
        node = self.allow_loopback_ports.iter().copied().fold(node, Builder::allow_loopback_port);
        node = self.file_image_dirs.iter().fold(node, Builder::file_image_dir);
        node = self.allow_host_paths.iter().fold(node, Builder::allow_host_path);
        node = self.scrub_period.into_iter().fold(node, Builder::scrub_period);
        if self.allow_file_images {
            node = node.allow_file_images();
        }
        if self.keep_secrets {
            let key_file = self.keep_secrets_key_file.clone();
            node = node.keep_secrets(key_file.map_or(KeepSecrets::KeyInDataDir, KeepSecrets::KeyFile));
        }
        if let Some(path) = &self.registry_config {
            node = node.registries(Registries::load(path)?);
        }
        Ok(node)
    }

    /// Gives a node what its machine has only once: the ports, the proxy and the devices.
    pub(crate) fn give_machine(&self, mut node: Builder) -> anyhow::Result<Builder> {
        node = node.ingress(self.ingress.settings()?);
        node = self.metrics_bind_address.into_iter().fold(node, Builder::metrics_address);
        node = self.proxy_bind_address.into_iter().fold(node, Builder::proxy_address);
        node = self.serial_ports.iter().cloned().fold(node, Builder::interface);
        let devices = dhow_node::device_interfaces(&self.gpio_lines, &self.i2c_devices).map_err(anyhow::Error::msg)?;
        node = devices.into_iter().fold(node, Builder::interface);
        if let Some(port) = self.ready_port {
            node = node.ready_address((self.node_ip.unwrap_or([0; 4].into()), port).into());
        }
        Ok(node)
    }

    #[cfg(feature = "compiler")]
    pub(crate) fn compiles_here(&self) -> bool {
        !matches!(self.compile, CompileWhere::ControlNode)
    }

    /// Selects where the node's programs are compiled.
    #[cfg(feature = "compiler")]
    pub(crate) fn choose_compiler(&self, node: Builder, limits: &CompileArgs) -> Builder {
        let dhow_node::CompilerLimits { memory_bytes, time } = limits.limits();
        match self.compile {
            CompileWhere::Auto => node.compile_limits(memory_bytes, time),
            CompileWhere::Here => node.compile_limits(memory_bytes, time).compile_only_here(),
            CompileWhere::ControlNode => node.compile_on_control_node(),
        }
    }
}
