//! The configuration of a node. `Config` and `options` are the API of 0.1 to 0.6; a node starts from `member` and
//! `settings`.

mod features;
pub(crate) mod member;
pub(crate) mod options;
pub(crate) mod settings;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use dhow_agent::eviction::Thresholds;
use dhow_api::validate;
use dhow_engine::{Code, Compiler, HostInterface};
use dhow_image::Registries;
use dhow_pki::Identity;
use dhow_spans::Tracer;
use dhow_types::NodeName;

use crate::address::address_of_node;
use crate::cluster::join::{JoinError, JoinedIdentity, join, join_with_retry};
use member::Member;

/// The settings of a node. Create them with [`Config::join`] or [`Config::new`], and then change the fields.
///
/// New programs should use a [`Builder`](crate::Builder), which has the defaults of `dhow agent` and all later settings.
#[derive(Clone)]
pub struct Config {
    /// The name of the Node object.
    pub name: NodeName,
    /// The API server's address, and the node's credentials for it.
    pub client: dhow_client::Config,
    /// This node's key and certificate, for QUIC.
    pub identity: Identity,
    /// The cluster's CA, in PEM.
    pub ca_pem: String,
    /// The `host:port` on which the control node accepts QUIC connections from agents.
    pub control_quic: String,
    /// The directory for images, compiled code, volumes and logs. Only one node can use it at a time.
    pub data_dir: PathBuf,
    /// Allows Pods to run `file://` images. Off by default.
    pub allow_file_images: bool,
    /// If not empty, `file://` images are allowed below these directories and nowhere else.
    pub file_image_dirs: Vec<PathBuf>,
    /// The directories below which Pods may mount `hostPath` volumes. Empty by default.
    pub allow_host_paths: Vec<PathBuf>,
    /// The address at which other nodes reach this one. An unspecified address selects that of the default route.
    pub node_ip: IpAddr,
    /// The address on which node ports and Ingress ports listen. The default, `None`, opens none.
    pub node_port_ip: Option<IpAddr>,
    /// Maps the Ingress ports 80 and 443 to ports of the host; 0 picks a free one. By default the node uses 80 and 443,
    /// and falls back to 8080 and 8443. They open on `node_port_ip` when an Ingress needs them.
    pub ingress_ports: BTreeMap<u16, u16>,
    /// Trusted load balancers, HSTS and the access log of Ingresses and Gateways.
    pub ingress: dhow_ingress::Settings,
    /// The address on which the `hostPort`s of Pods listen. The default, `None`, opens none.
    pub host_port_ip: Option<IpAddr>,
    /// Serves the node's metrics on this address, over HTTP and without authentication. With `None`, they are available
    /// only through the API server.
    pub metrics_address: Option<SocketAddr>,
    /// Serves a SOCKS5 and HTTP proxy into the cluster on this address, which must be a loopback address.
    pub proxy_address: Option<SocketAddr>,
    /// The levels of free memory and disk space below which the node evicts Pods.
    pub eviction: Thresholds,
    /// The settings for external registries, and the thresholds for removing unused images.
    pub registries: Registries,
    /// Selects whether this node or a control node compiles programs.
    pub compile: Compile,
    /// Selects native code or interpreted bytecode.
    pub code: Code,
    /// Additional interfaces that programs on this node can import.
    pub interfaces: Vec<HostInterface>,
    /// Additional labels of the Node object, for node selectors and affinities.
    pub labels: BTreeMap<String, String>,
    /// The tracer that receives the spans of requests. The default records nothing.
    pub spans: Tracer,
}

/// The place where a node's programs are compiled. The default is the node itself with the feature `compiler`, and
/// a control node without it.
#[derive(Clone, Debug)]
pub enum Compile {
    /// This node compiles them.
    Here(Compiler),
    /// A control node compiles them. If it cannot generate code for this node's processor, they run in the Pulley
    /// interpreter.
    ControlNode,
}

impl Default for Compile {
    fn default() -> Self {
        match Compiler::default() {
            Compiler::Nowhere => Self::ControlNode,
            compiler => Self::Here(compiler),
        }
    }
}

impl Config {
    /// Joins the cluster at `server` (`https://host:port`), and returns the defaults of [`new`](Self::new).
    ///
    /// The first call needs a token from `dhow token create --agent`, and a reachable control node. It saves the node's
    /// identity in `data_dir`. Later calls use that identity and ignore the token. The node's address is chosen by
    /// [`address_of_node`].
    ///
    /// # Errors
    ///
    /// Fails if [`join()`] does.
    pub async fn join(
        server: &str,
        token: Option<&str>,
        name: &str,
        data_dir: impl Into<PathBuf>,
    ) -> Result<Self, JoinError> {
        let data_dir = data_dir.into();
        let joined = join(server, token, name, &data_dir).await?;
        let address = address_of_node(server, &data_dir).await;
        Ok(Self::new(name, joined, data_dir, address))
    }

    /// Joins as [`join`](Self::join) does, but waits for a control node as `dhow agent` does.
    ///
    /// A first join is retried without a time limit, with pauses of up to 30 s, and logs each new reason as a warning.
    /// Drop the future to give up. A node that has joined needs no network, and returns at once.
    ///
    /// # Errors
    ///
    /// Fails on an error that is not [transient](JoinError::is_transient), such as a refused token.
    pub async fn join_with_retry(
        server: &str,
        token: Option<&str>,
        name: &str,
        data_dir: impl Into<PathBuf>,
    ) -> Result<Self, JoinError> {
        let data_dir = data_dir.into();
        let joined = join_with_retry(server, || Ok::<_, JoinError>(token.map(str::to_owned)), name, &data_dir).await?;
        let address = address_of_node(server, &data_dir).await;
        Ok(Self::new(name, joined, data_dir, address))
    }

    /// Returns the default settings for a node that has joined a cluster.
    ///
    /// They allow no `file://` images or host paths, and open no node ports, host ports or Ingress ports. QUIC
    /// connections go to the API server's host and port. If an approval has given the node another name, that applies.
    pub fn new(name: &str, joined: JoinedIdentity, data_dir: impl Into<PathBuf>, node_ip: IpAddr) -> Self {
        let data_dir = data_dir.into();
        let Member { name, client, identity, ca_pem, control_quic } = Member::new(name, joined, &data_dir);
        Self {
            name,
            client,
            identity,
            ca_pem,
            control_quic,
            data_dir,
            allow_file_images: false,
            file_image_dirs: Vec::new(),
            allow_host_paths: Vec::new(),
            node_ip,
            node_port_ip: None,
            ingress_ports: BTreeMap::new(),
            ingress: dhow_ingress::Settings::default(),
            host_port_ip: None,
            metrics_address: None,
            proxy_address: None,
            eviction: Thresholds::default(),
            registries: Registries::default(),
            compile: Compile::default(),
            code: Code::default(),
            interfaces: Vec::new(),
            labels: BTreeMap::new(),
            spans: Tracer::default(),
        }
    }
}

/// Parses and validates a node label of the form `KEY=VALUE`.
pub fn parse_label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("a label must have the form KEY=VALUE")?;
    match validate::qualified_name(key).into_iter().chain(validate::label_value(value)).next() {
        Some(fault) => Err(fault),
        None => Ok((key.to_owned(), value.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_is_a_key_and_a_value() {
        let read = |text| parse_label(text).ok();
        assert_eq!(read("dhow.dev/node-group=small"), Some(("dhow.dev/node-group".into(), "small".into())));
        assert_eq!(read("spare="), Some(("spare".into(), String::new())));
        for wrong in ["small", "=small", "a b=c", "a=b c"] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
