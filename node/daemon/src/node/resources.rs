//! The steps of start-up that can fail: they open the data directory, the API client, the engine and the sockets.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dhow_client::Client;
use dhow_engine::{Compiler, Engine};
use dhow_files::{Lock, LockError};
use dhow_image::Downloads;
use dhow_pki::KeyId;
use dhow_quic::{Endpoint, Fabric, KubeletStream, QuicError};
use dhow_switch::Switch;
use dhow_types::NodeName;
use tokio::sync::{mpsc, watch};

use crate::address::{self, addresses_of};
use crate::cluster::control_nodes::{ControlNodes, JoinedServer};
use crate::cluster::disconnection::LastDisconnection;
use crate::cluster::feed::Feed;
use crate::cluster::site::Site;
use crate::cluster::{server_choice, tls};
use crate::code::compiled::by_control_node;
use crate::config::Compile;
use crate::config::member::Member;
use crate::config::settings::Settings;
use crate::error::NodeError;
use crate::guests::api_access::AccessFiles;
use crate::guests::buckets::Buckets;
use crate::guests::cluster_api::ApiCalls;
use crate::guests::credentials::LateCredentials;
use crate::last_known::LastKnown;
use crate::last_known::secret_key::KeepSecrets;
use crate::layout::Layout;
use crate::status::faults::Faults;
use crate::storage::checksums;
use crate::update::Updates;

/// Maximum wait for peers to acknowledge the shutdown. Those that are gone never do.
const DRAIN_MAX: Duration = Duration::from_millis(500);
/// Maximum wait for a killed agent to release the data directory. A large process takes that long to exit.
const PREDECESSOR: Duration = Duration::from_secs(2);
/// The delay between attempts to lock it.
const PREDECESSOR_REST: Duration = Duration::from_millis(50);
/// Kubelet streams that wait to be served; then QUIC's own flow control holds the control node back.
const KUBELET_QUEUE_MAX: usize = 64;

/// The locked data directory.
pub(super) struct DataDir {
    pub(super) layout: Layout,
    pub(super) last_known: Arc<LastKnown>,
    pub(super) lock: Lock,
    pub(super) checksums_generation: u64,
}

impl DataDir {
    pub(super) async fn open(path: &Path, keep_secrets: &KeepSecrets) -> Result<Self, NodeError> {
        let layout = Layout::new(path);
        layout.create().map_err(|source| NodeError::DataDir { path: path.to_owned(), source })?;
        let predecessor = checksums::last_owner(path);
        let lock = own(path).await?;
        let checksums_generation = checksums::generation(path, &predecessor);
        let last_known = LastKnown::open(&layout, keep_secrets)
            .map_err(|source| NodeError::SecretsKey { path: keep_secrets.path(path), source })?;
        Ok(Self { layout, last_known: Arc::new(last_known), lock, checksums_generation })
    }
}

/// The node's view of the control plane.
pub(super) struct ControlPlane {
    pub(super) client: Client,
    pub(super) nodes: ControlNodes,
    pub(super) feed: Feed,
    pub(super) site: Site,
    pub(super) disconnection: LastDisconnection,
    pub(super) faults: Faults,
    /// The CA bundle that the node trusts.
    pub(super) trusted: watch::Sender<String>,
}

impl ControlPlane {
    /// Creates the list of control nodes and the API client that uses it.
    pub(super) fn new(member: &Member, layout: &Layout) -> Result<Self, NodeError> {
        let (client, nodes) = api_client(member, layout)?;
        Ok(Self {
            feed: Feed::new(client.clone()),
            client,
            nodes,
            site: Site::default(),
            disconnection: LastDisconnection::default(),
            faults: Faults::default(),
            trusted: watch::Sender::new(member.ca_pem.clone()),
        })
    }
}

/// Returns a client of all control nodes that the last start knew.
pub(super) fn api_client(member: &Member, layout: &Layout) -> Result<(Client, ControlNodes), NodeError> {
    let joined = JoinedServer { url: member.client.server.clone(), quic: member.control_quic.clone() };
    let nodes = ControlNodes::new(member.name.clone(), joined, &layout.servers());
    let client = Client::new(member.client.clone())?;
    // Before any of them has been reached: the one that the node joined through may be gone.
    client.set_servers(&nodes.urls())?;
    client.require_generation(server_choice::saved_generation(&layout.generation()));
    Ok((client, nodes))
}

/// The Pod network and the links to other nodes.
#[derive(Clone)]
pub(super) struct Network {
    /// The node's address at start-up.
    pub(super) ip: IpAddr,
    pub(super) key: KeyId,
    pub(super) endpoint: Endpoint,
    pub(super) fabric: Fabric,
    pub(super) switch: Switch,
}

impl Network {
    /// Binds the QUIC endpoint. Also returns the incoming streams for the kubelet API.
    pub(super) async fn open(
        member: &Member,
        configured_ip: IpAddr,
        ip: IpAddr,
        data_dir: &Path,
        client: &Client,
    ) -> Result<(Self, mpsc::Receiver<KubeletStream>), NodeError> {
        let tls = tls(&member.ca_pem, &member.identity);
        let endpoint = address::bind(configured_ip, ip, &tls, data_dir)?;
        let key = KeyId::of_certificate_pem(&tls.cert_pem).map_err(|err| QuicError::Identity(err.to_string()))?;
        let switch = Switch::new(switch_config(&member.name, ip, addresses_of(client.server()).await));
        #[expect(clippy::disallowed_methods, reason = "each stream is handed to a task at once")]
        let (accepted, streams) = mpsc::channel(KUBELET_QUEUE_MAX);
        let fabric = Fabric::start(endpoint.clone(), switch.clone(), accepted);
        Ok((Self { ip, key, endpoint, fabric, switch }, streams))
    }

    pub(super) async fn close(self) {
        self.fabric.stop().await;
        self.switch.close();
        self.endpoint.close();
        if tokio::time::timeout(DRAIN_MAX, self.endpoint.drained()).await.is_err() {
            tracing::debug!("some peers were not notified of the shutdown; their connections will time out");
        }
    }
}

pub(super) fn start_engine(
    config: &Settings,
    control: &ControlPlane,
    late: &LateCredentials,
    layout: &Layout,
    downloads: Downloads,
) -> Result<Engine, NodeError> {
    let remote = by_control_node(control.client.clone(), control.trusted.subscribe(), downloads);
    let (compiler, cluster_compiler) = match config.compile.clone() {
        Compile::Here(compiler) => (compiler, config.shares_code.then_some(remote)),
        Compile::ControlNode => (Compiler::Remote(remote), None),
    };
    Ok(Engine::new(dhow_engine::Config {
        compiler,
        cluster_compiler,
        code: config.code,
        keep_other_code: matches!(config.updates, Updates::On(..)),
        interfaces: config.interfaces.clone(),
        buckets: Some(Arc::new(Buckets::new(control.client.clone()))),
        api_access: Some(Arc::new(AccessFiles::new(late.clone()))),
        cluster_api: Some(Arc::new(ApiCalls::new(late.clone()))),
        spans: config.spans.clone(),
        workers: usize::try_from(crate::accounting::host::millicores().div_ceil(1000)).ok(),
        threads_max: crate::accounting::host::threads_max(),
        ..dhow_engine::Config::new(layout.compiled())
    })?)
}

/// Locks the data directory. An agent that was just killed may still hold it.
async fn own(data_dir: &Path) -> Result<Lock, NodeError> {
    let deadline = tokio::time::Instant::now() + PREDECESSOR;
    loop {
        match Lock::take(data_dir) {
            Ok(lock) => return Ok(lock),
            Err(LockError::InUse(_)) if tokio::time::Instant::now() < deadline => {
                tokio::time::sleep(PREDECESSOR_REST).await;
            }
            Err(LockError::InUse(owner)) => return Err(NodeError::InUse { path: data_dir.to_owned(), owner }),
            Err(LockError::Io(source)) => return Err(NodeError::DataDir { path: data_dir.to_owned(), source }),
        }
    }
}

/// Allows Pods to reach the API server, the endpoint of the Service `kubernetes`. In a cluster on one machine that is a
/// loopback address, which is otherwise closed to them.
fn switch_config(node: &NodeName, node_ip: IpAddr, api_server: Vec<SocketAddr>) -> dhow_switch::Config {
    let mut config = dhow_switch::Config::new(node.clone(), node_ip);
    config.egress.allow.extend(api_server);
    config
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use dhow_mesh::Update;
    use dhow_switch::{NetError, PodIdentity};
    use dhow_types::Uid;
    use serde_json::json;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_data_directory_has_one_agent_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let first = own(dir.path()).await.unwrap();
        let refused = own(dir.path()).await.unwrap_err().to_string();
        assert!(refused.contains(&format!("(process {})", std::process::id())), "{refused}");
        let (successor, ()) = tokio::join!(own(dir.path()), async { drop(first) });
        successor.unwrap();
    }

    #[tokio::test]
    async fn a_pod_reaches_the_api_server_by_its_service_and_nothing_else_of_the_host() {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = server.local_addr().unwrap();
        let ports = |port: u16| json!([{"name": "https", "protocol": "TCP", "port": port}]);
        let meta = json!({"name": "kubernetes", "namespace": "default", "uid": "k",
            "labels": {"kubernetes.io/service-name": "kubernetes"}});
        let service = json!({"metadata": meta, "spec": {"type": "ClusterIP", "clusterIP": "10.43.0.1",
            "clusterIPs": ["10.43.0.1"], "ports": ports(443)}});
        let slice = json!({"metadata": meta, "addressType": "IPv4", "ports": ports(addr.port()),
            "endpoints": [{"addresses": ["127.0.0.1"], "conditions": {"ready": true}}]});
        let connect = async |api_server: Vec<SocketAddr>, control_nodes: Vec<SocketAddr>| {
            let switch = Switch::new(switch_config(&NodeName::new("n"), addr.ip(), api_server));
            switch.set_control_nodes(control_nodes);
            switch.apply(Update::service(&service).unwrap());
            switch.apply(Update::slice(&slice).unwrap());
            let pod = switch.add_pod(PodIdentity {
                uid: Uid::new("u"),
                namespace: "default".to_owned(),
                name: "p".to_owned(),
                ips: "10.42.0.2".parse::<IpAddr>().unwrap().into(),
                hostname: "p".to_owned(),
                service_account: "default".to_owned(),
            });
            pod.connect("10.43.0.1:443".parse().unwrap()).await.err()
        };
        assert_eq!(connect(vec![addr], vec![]).await, None);
        let other = SocketAddr::new(addr.ip(), addr.port() ^ 1);
        assert_eq!(connect(vec![other], vec![]).await, Some(NetError::Denied));
        let balancer = TcpListener::bind("127.0.0.1:0").await.unwrap();
        drop(server);
        assert_eq!(connect(vec![balancer.local_addr().unwrap()], vec![addr]).await, None);
    }
}
