//! Starts a node from a [`Config`], as programs for Dhow 0.1 to 0.6 do.

use futures_util::future::BoxFuture;

use super::{Address, Builder, CompileChoice};
use crate::config::Config;
use crate::config::member::Member;
use crate::config::options::StartOptions;
use crate::config::settings::{Addresses, Settings};
use crate::error::NodeError;
use crate::logs::LogConfig;
use crate::node::Node;
use crate::volumes::shares::Shares;

/// # Starting from a `Config`
///
/// New programs should use a [`Builder`], which has the defaults of `dhow agent` and all later settings.
impl Node {
    /// Starts a node on the current Tokio runtime.
    ///
    /// Returns without waiting for the cluster. The node registers and runs its Pods in the background, and keeps
    /// retrying while no control node is reachable. Use [`ready`](Self::ready) to wait for it.
    ///
    /// # Errors
    ///
    /// Fails if a setting is invalid, or the data directory or a socket cannot be opened.
    pub fn start(config: Config) -> BoxFuture<'static, Result<Node, NodeError>> {
        Self::start_with_logs(config, LogConfig::default())
    }

    /// Starts the agent as [`start`](Self::start) does, and lets it retain or export container logs.
    pub fn start_with_logs(config: Config, logs: LogConfig) -> BoxFuture<'static, Result<Node, NodeError>> {
        Self::start_with_shares(config, logs, Shares::default())
    }

    /// Starts the agent as [`start_with_logs`](Self::start_with_logs) does, and lets it mount volumes from shares.
    pub fn start_with_shares(
        config: Config,
        logs: LogConfig,
        shares: Shares,
    ) -> BoxFuture<'static, Result<Node, NodeError>> {
        Self::start_with(config, StartOptions { logs, shares, ..StartOptions::default() })
    }

    /// Starts the agent as [`start`](Self::start) does, with further options.
    pub fn start_with(config: Config, options: StartOptions) -> BoxFuture<'static, Result<Node, NodeError>> {
        builder(config, options).start()
    }
}

fn builder(config: Config, options: StartOptions) -> Builder {
    let StartOptions { logs, shares, keep_secrets, move_ports, deny_egress, scrub_period } = options;
    let Config {
        name,
        client,
        identity,
        ca_pem,
        control_quic,
        data_dir,
        allow_file_images,
        file_image_dirs,
        allow_host_paths,
        node_ip,
        node_port_ip,
        ingress_ports,
        ingress,
        host_port_ip,
        metrics_address,
        proxy_address,
        eviction,
        registries,
        compile,
        code,
        interfaces,
        labels,
        spans,
    } = config;
    let defaults = Builder::new(client.server.clone(), data_dir);
    Builder {
        member: Some(Member { name, client, identity, ca_pem, control_quic }),
        address: Address::Complete(Addresses { node_ip, node_port_ip, host_port_ip, move_ports }),
        compile: CompileChoice::Fixed(compile),
        settings: Settings {
            labels,
            interfaces,
            shares_code: false,
            code,
            allow_file_images,
            file_image_dirs,
            allow_host_paths,
            deny_egress,
            ingress_ports,
            ingress,
            metrics_address,
            proxy_address,
            eviction,
            registries,
            shares,
            keep_secrets,
            scrub_period,
            logs,
            spans,
            ..defaults.settings
        },
        ..defaults
    }
}
