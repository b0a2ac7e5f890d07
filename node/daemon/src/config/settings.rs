//! The settings that a node starts with. They are private, so they can grow.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use dhow_agent::eviction::Thresholds;
use dhow_engine::{Code, HostInterface};
use dhow_image::Registries;
use dhow_logs::Retention;
use dhow_mesh::Cidr;
use dhow_spans::Tracer;
use dhow_switch::InheritedSockets;

use super::Compile;
use super::member::TokenSource;
use crate::last_known::secret_key::KeepSecrets;
use crate::logs::LogConfig;
use crate::update::Updates;
use crate::volumes::shares::Shares;

/// The defaults of `--log-retention` and `--log-retention-size`.
const LOG_RETENTION: Retention = Retention { time: Duration::from_secs(24 * 3600), bytes_max: 256 << 20 };

/// The settings that need neither the cluster nor the network. The methods of `Builder` describe them.
pub(crate) struct Settings {
    pub(crate) data_dir: PathBuf,
    pub(crate) token: TokenSource,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) interfaces: Vec<HostInterface>,
    pub(crate) compile: Compile,
    /// Whether a node with a compiler also takes code from control nodes.
    pub(crate) shares_code: bool,
    pub(crate) code: Code,
    pub(crate) allow_file_images: bool,
    pub(crate) file_image_dirs: Vec<PathBuf>,
    pub(crate) allow_host_paths: Vec<PathBuf>,
    pub(crate) loopback_ports: Vec<u16>,
    pub(crate) deny_egress: Vec<Cidr>,
    pub(crate) ingress_ports: BTreeMap<u16, u16>,
    pub(crate) ingress: dhow_ingress::Settings,
    pub(crate) metrics_address: Option<SocketAddr>,
    pub(crate) proxy_address: Option<SocketAddr>,
    pub(crate) ready_address: Option<SocketAddr>,
    pub(crate) eviction: Thresholds,
    pub(crate) registries: Registries,
    pub(crate) shares: Shares,
    pub(crate) keep_secrets: KeepSecrets,
    pub(crate) scrub_period: Option<Duration>,
    pub(crate) logs: LogConfig,
    pub(crate) spans: Tracer,
    pub(crate) updates: Updates,
    pub(crate) inherited: Option<InheritedSockets>,
}

impl Settings {
    /// Returns the defaults of `dhow agent`.
    pub(crate) fn new(data_dir: PathBuf) -> Self {
        Self {
            data_dir,
            token: TokenSource::None,
            labels: BTreeMap::new(),
            interfaces: Vec::new(),
            compile: Compile::ControlNode,
            shares_code: true,
            code: Code::default(),
            allow_file_images: false,
            file_image_dirs: Vec::new(),
            allow_host_paths: Vec::new(),
            loopback_ports: Vec::new(),
            deny_egress: Vec::new(),
            ingress_ports: BTreeMap::new(),
            ingress: dhow_ingress::Settings::default(),
            metrics_address: None,
            proxy_address: None,
            ready_address: None,
            eviction: Thresholds::default(),
            registries: Registries::default(),
            shares: Shares::default(),
            keep_secrets: KeepSecrets::default(),
            scrub_period: None,
            logs: LogConfig { retention: LOG_RETENTION, export: None },
            spans: Tracer::default(),
            updates: Updates::default(),
            inherited: None,
        }
    }
}

/// The addresses on which a node serves. The fields of `Config` and `StartOptions` describe them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Addresses {
    pub(crate) node_ip: IpAddr,
    pub(crate) node_port_ip: Option<IpAddr>,
    pub(crate) host_port_ip: Option<IpAddr>,
    pub(crate) move_ports: bool,
}
