//! The settings of a control node.

use crate::access::issuers::AuthenticationConfig;
use crate::acme::AcmeConfig;
use crate::audit::AuditConfig;
use crate::backup::BackupConfig;
use crate::images::compiled::Compile;
use crate::membership::join::Join;
use crate::pki;
use dhow_s3::Bucket;
use dhow_spans::Tracer;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// What a control node must be told.
#[derive(Clone, Debug)]
pub struct Config {
    /// Where everything lasting lives: `member.json`, `pki/`, `store/`, `registry/`, `backups/`,
    /// `compiled/`.
    pub data_dir: PathBuf,
    /// Where the API listens (TCP) and agents and other control nodes dial (UDP).
    pub bind: SocketAddr,
    /// The range of ClusterIPs, and behind a comma that of IPv6. `None`: the cluster's, or the default.
    pub service_cidr: Option<String>,
    /// The ranges of Pod addresses, separated by commas. `None`: the cluster's, or the default.
    pub cluster_cidr: Option<String>,
    /// The prefix length of a new node's Pod range. That of the leader counts.
    pub node_mask: Option<u8>,
    /// What this control node is called among the others; the machine's name if none is given. A data directory keeps
    /// the name that it began with.
    pub name: Option<String>,
    /// The cluster to join, if the data directory does not belong to a member already.
    pub join: Option<Join>,
    /// A file outside the data directory that records that this machine has been a member. While it exists, no new
    /// cluster is created.
    pub membership_file: Option<PathBuf>,
    /// Vote and hold the end of the log, but no objects. Only who joins can be one.
    pub witness: bool,
    /// Backups on this member's own disk.
    pub backups: BackupConfig,
    /// The destination of automatic backup uploads.
    pub backup_bucket: Option<Bucket>,
    /// How long certificates are valid that this member issues. They are renewed after two thirds of it.
    pub certificate_life: Duration,
    /// Names and IP addresses for the API server's certificate, besides the machine's own: those of a load balancer or of
    /// a router that forwards a port. A witness cannot have any.
    pub tls_sans: Vec<String>,
    /// The addresses for Services of type LoadBalancer: networks, ranges (`192.0.2.10-192.0.2.20`) or single ones; those of the
    /// nodes if there are none. That of the leader counts.
    pub load_balancer_pool: Vec<String>,
    /// Addresses for Gateways, in the same forms. Without any, Gateways share the nodes' addresses.
    pub gateway_address_pool: Vec<String>,
    /// Who issues certificates for Ingresses and Gateways that ask for them; nobody is asked if nothing is said.
    pub acme: Option<AcmeConfig>,
    /// Let pods fill few nodes instead of spreading them.
    pub packs_pods: bool,
    /// Adopts this version of the safe defaults for the whole cluster. `None` leaves them as they are.
    pub defaults: Option<String>,
    /// Turns hardening on for the whole cluster. `false` leaves it as it is.
    pub hardened: bool,
    /// The Services of the outer cluster, which this member publishes while it leads. `None` leaves the list as it is.
    pub outer_services: Option<dhow_net_types::OuterServices>,
    /// Where the keys lie that encrypt what is stored, if not in the data directory. They are then in no backup either.
    pub encryption_key_file: Option<PathBuf>,
    /// Where it is written down who does what; nowhere if nothing is said.
    pub audit: Option<AuditConfig>,
    /// Whose credentials count beside the cluster's own.
    pub authentication: AuthenticationConfig,
    /// Compiles programs for agents; `None` refuses that.
    pub compile: Option<Compile>,
    /// The most that stored objects may take. By default it is an eighth of the memory: with the store's caches and
    /// log, deleting large objects takes four times their size.
    pub store_bytes_max: usize,
    /// Who is told of requests.
    pub spans: Tracer,
}

impl Config {
    /// The usual ranges, and a cluster of its own.
    pub fn new(data_dir: impl Into<PathBuf>, bind: SocketAddr) -> Self {
        Self {
            data_dir: data_dir.into(),
            bind,
            service_cidr: None,
            cluster_cidr: None,
            node_mask: None,
            name: None,
            join: None,
            membership_file: None,
            witness: false,
            backups: BackupConfig::default(),
            backup_bucket: None,
            certificate_life: Duration::from_millis(pki::VALID_MS),
            tls_sans: Vec::new(),
            load_balancer_pool: Vec::new(),
            gateway_address_pool: Vec::new(),
            acme: None,
            packs_pods: false,
            defaults: None,
            hardened: false,
            outer_services: None,
            encryption_key_file: None,
            audit: None,
            authentication: AuthenticationConfig::default(),
            compile: None,
            store_bytes_max: usize::try_from(dhow_metrics::cgroup::memory_capacity() / 8).unwrap_or(usize::MAX / 8),
            spans: Tracer::default(),
        }
    }
}

/// The values of [`Config::node_mask`].
pub use dhow_net_types::NODE_PREFIXES;

pub use dhow_controllers::pools_overlap;

/// Checks one entry of [`Config::load_balancer_pool`] or [`Config::gateway_address_pool`].
pub fn parse_pool(text: &str) -> Result<String, String> {
    match dhow_controllers::is_pool(text) {
        true => Ok(text.to_owned()),
        false => Err("expected a network, range or address, such as 192.0.2.0/28, 192.0.2.10-192.0.2.20 or \
             2001:db8::/64"
            .to_owned()),
    }
}
