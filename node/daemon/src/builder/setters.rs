//! The settings of a [`Builder`]. Each names the flag of `dhow agent` that it corresponds to.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use dhow_agent::eviction::Thresholds;
use dhow_engine::{Code, HostInterface};
use dhow_image::Registries;
use dhow_mesh::Cidr;
use dhow_spans::Tracer;
use dhow_switch::InheritedSockets;

use super::{Address, Builder, CompileChoice, Ports};
use crate::cluster::join::JoinedIdentity;
use crate::code::compiler::Limits;
use crate::config::Compile;
use crate::config::member::{Member, TokenSource};
use crate::last_known::secret_key::KeepSecrets;
use crate::logs::{LogConfig, LogExport};
use crate::node::Node;
use crate::update::Updates;
use crate::update::firmware::Firmware;
use crate::volumes::shares::Shares;

/// # Identity
impl Builder {
    /// Sets the join token, from `dhow token create --agent` (`--token`). Only the first start needs one.
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.settings.token = TokenSource::Text(token.into());
        self
    }

    /// Reads the join token from a file at each attempt (`--token-file`). A node that has joined does not need the file.
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.settings.token = TokenSource::File(path.into());
        self
    }

    /// Sets the node's name (`--name`). The first start replaces `{hostname}`, `{serial}`, `{mac}` and `{machine-id}`
    /// in it. The default is `{hostname}`.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Adds a label to the Node (`--node-labels`).
    pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.settings.labels.insert(key.into(), value.into());
        self
    }
}

/// # Your program
impl Builder {
    /// Adds an interface that programs on this node can import.
    pub fn interface(mut self, interface: impl Into<HostInterface>) -> Self {
        self.settings.interfaces.push(interface.into());
        self
    }

    /// Lets the cluster update your program or its device, in waves.
    pub fn firmware(mut self, firmware: Firmware) -> Self {
        self.firmware = Some(firmware);
        self
    }

    /// Calls `on_start` once the node has joined and started, for example to get [`Node::watch`]. It must not block.
    pub fn on_start(mut self, on_start: impl FnOnce(&Node) + Send + 'static) -> Self {
        self.on_start = Some(Box::new(on_start));
        self
    }

    /// Limits the time that containers get to exit when [`run`](Self::run) stops the node (`--shutdown-grace-seconds`).
    /// The default is 30 s.
    pub fn shutdown_grace(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }
}

/// # Compilation
impl Builder {
    /// Has a control node compile programs, even after [`enable_compiler`](crate::enable_compiler)
    /// (`--compile control-node`).
    pub fn compile_on_control_node(mut self) -> Self {
        self.compile = CompileChoice::Fixed(Compile::ControlNode);
        self
    }

    /// Makes a node with a compiler take no code from control nodes (`--compile here`). By default, it takes that of
    /// large programs, which are then compiled once for the cluster.
    pub fn compile_only_here(mut self) -> Self {
        self.settings.shares_code = false;
        self
    }

    /// Limits the memory in bytes and the time of a compiler on this node (`--compile-memory`, `--compile-timeout`).
    /// `None` keeps the default: 2 GiB and 5 minutes, or more for a large program.
    pub fn compile_limits(mut self, memory_bytes: Option<u64>, time: Option<Duration>) -> Self {
        if let CompileChoice::Child(limits) = &mut self.compile {
            *limits = Limits { memory_bytes, time };
        }
        self
    }

    /// Selects native code, the default, or interpreted bytecode (`--pulley`).
    pub fn code(mut self, code: Code) -> Self {
        self.settings.code = code;
        self
    }
}

/// # Network
impl Builder {
    /// Serves on this address (`--node-ip`). By default, the node follows the address of the network interface through
    /// which it first reached the server.
    pub fn node_ip(mut self, ip: IpAddr) -> Self {
        self.address = Address::Fixed(ip);
        self
    }

    /// Serves on this network interface, whatever its address (`--node-interface`).
    pub fn network_interface(mut self, name: impl Into<String>) -> Self {
        self.address = Address::OfInterface(name.into());
        self
    }

    /// Opens no node ports, host ports or Ingress ports. A Pod with a `hostPort` gets the Event `HostPortUnavailable`.
    pub fn close_ports(mut self) -> Self {
        self.ports = Ports::None;
        self
    }

    /// Serves the Ingress port 80 or 443 on another port of the machine; 0 picks a free one (`--ingress-http-port`,
    /// `--ingress-https-port`).
    pub fn ingress_port(mut self, port: u16, host_port: u16) -> Self {
        self.settings.ingress_ports.insert(port, host_port);
        self
    }

    /// Sets the trusted load balancers, HSTS and the access log of Ingresses and Gateways (`--ingress-*`).
    pub fn ingress(mut self, settings: dhow_ingress::Settings) -> Self {
        self.settings.ingress = settings;
        self
    }

    /// Serves a SOCKS5 and HTTP proxy into the cluster on a loopback address (`--proxy-bind-address`).
    pub fn proxy_address(mut self, address: SocketAddr) -> Self {
        self.settings.proxy_address = Some(address);
        self
    }

    /// Keeps Pods from reaching an address range outside the cluster (`--deny-egress`).
    pub fn deny_egress(mut self, range: Cidr) -> Self {
        self.settings.deny_egress.push(range);
        self
    }

    /// Lets Pods reach a TCP port of the machine's loopback as `host.dhow.internal` (`--allow-loopback-port`).
    pub fn allow_loopback_port(mut self, port: u16) -> Self {
        self.settings.loopback_ports.push(port);
        self
    }
}

/// # Files
impl Builder {
    /// Lets Pods run Wasm files of this machine as `file://` images (`--allow-file-images`).
    pub fn allow_file_images(mut self) -> Self {
        self.settings.allow_file_images = true;
        self
    }

    /// Allows `file://` images below this directory, and only below such directories (`--file-image-dir`).
    pub fn file_image_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.settings.file_image_dirs.push(dir.into());
        self
    }

    /// Lets Pods mount `hostPath` volumes below this directory (`--allow-host-path`).
    pub fn allow_host_path(mut self, dir: impl Into<PathBuf>) -> Self {
        self.settings.allow_host_paths.push(dir.into());
        self
    }

    /// Serves shared volumes from mounted network file systems (`--share`).
    pub fn shares(mut self, shares: Shares) -> Self {
        self.settings.shares = shares;
        self
    }

    /// Keeps the Pods' Secrets on disk, encrypted, for use while the node is offline (`--keep-secrets`).
    pub fn keep_secrets(mut self, keep: KeepSecrets) -> Self {
        self.settings.keep_secrets = keep;
        self
    }

    /// Sets the levels of free memory and disk space below which the node evicts Pods (`--eviction-hard`).
    pub fn eviction(mut self, thresholds: Thresholds) -> Self {
        self.settings.eviction = thresholds;
        self
    }

    /// Configures external registries, and the removal of unused images (`--registry-config`).
    pub fn registries(mut self, registries: Registries) -> Self {
        self.settings.registries = registries;
        self
    }

    /// Sets the interval at which the node verifies its volumes, snapshots and images (`--scrub-period`). The default
    /// is 24 hours, and the minimum a second.
    pub fn scrub_period(mut self, period: Duration) -> Self {
        self.settings.scrub_period = Some(period);
        self
    }
}

/// # Monitoring
impl Builder {
    /// Limits the time and the disk space for which the logs of deleted Pods are retained (`--log-retention`,
    /// `--log-retention-size`). The default is 24 hours and 256 MiB.
    pub fn log_retention(mut self, time: Duration, bytes_max: u64) -> Self {
        self.settings.logs.retention = dhow_logs::Retention { time, bytes_max };
        self
    }

    /// Exports container logs by OTLP, and keeps up to `buffer_bytes` of unsent lines (`--otlp-logs-endpoint`,
    /// `--otlp-logs-buffer`).
    pub fn log_export(mut self, collector: dhow_spans::Settings, buffer_bytes: u64) -> Self {
        self.settings.logs.export = Some(LogExport { collector, buffer_bytes });
        self
    }

    /// Sends the spans of requests to the tracer of a [`SpanExporter`](crate::types::SpanExporter) (`--otlp-endpoint`).
    pub fn spans(mut self, tracer: Tracer) -> Self {
        self.settings.spans = tracer;
        self
    }

    /// Serves the node's metrics on this address, over HTTP and without authentication (`--metrics-bind-address`).
    pub fn metrics_address(mut self, address: SocketAddr) -> Self {
        self.settings.metrics_address = Some(address);
        self
    }
}

/// The settings of the `dhow` binary, which are not a stable API.
#[doc(hidden)]
impl Builder {
    /// Uses an identity that the control node in this process has issued.
    pub fn joined(mut self, name: &str, joined: JoinedIdentity) -> Self {
        self.member = Some(Member::new(name, joined, &self.settings.data_dir));
        self
    }

    /// Leaves the node ports and Ingress ports to another node of this process.
    pub fn only_host_ports(mut self) -> Self {
        self.ports = Ports::OnlyHost;
        self
    }

    /// Sets both the retention and the export of logs.
    pub fn logs(mut self, logs: LogConfig) -> Self {
        self.settings.logs = logs;
        self
    }

    /// Accepts connections on this address once the node is ready.
    pub fn ready_address(mut self, address: SocketAddr) -> Self {
        self.settings.ready_address = Some(address);
        self
    }

    /// Connects the node to its starter, or says why it has none.
    pub fn updates(mut self, updates: Updates) -> Self {
        self.settings.updates = updates;
        self
    }

    /// Takes the listening sockets of the process that this one replaces.
    pub fn inherit(mut self, sockets: Option<InheritedSockets>) -> Self {
        self.settings.inherited = sockets;
        self
    }
}
