//! A Service in front of a port on the host's loopback, which Pods cannot reach directly.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU16, AtomicUsize, Ordering};

use dhow_mesh::{Update, Workload};
use serde_json::json;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::rig::Net;

/// A Pod that forwards connections. Dropping it resets them.
pub(crate) struct Forwarder {
    connections: Arc<AtomicUsize>,
    endpoint: SocketAddr,
    host_port: Arc<AtomicU16>,
    _task: JoinSet<()>,
}

impl Forwarder {
    /// Sends new connections to another port and keeps the open ones, as a load balancer does.
    pub(crate) fn redirect(&self, host_port: u16) {
        self.host_port.store(host_port, Ordering::Relaxed);
    }

    /// The number of connections that it has accepted.
    pub(crate) fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }
}

impl Net {
    /// Makes `name:port` lead to `host_port` on 127.0.0.1, through a Pod with the label `app: NAME`.
    pub(crate) fn forward(&self, name: &str, port: u16, host_port: u16) -> Forwarder {
        static NEXT: AtomicU8 = AtomicU8::new(0);
        let last = 200 + NEXT.fetch_add(1, Ordering::Relaxed) % 50;
        let pod = self.pod(last);
        let labels = vec![("app".to_owned(), name.to_owned())];
        let workload = Workload { namespace: "default".into(), name: name.into(), labels, ..Workload::default() };
        self.switch.set_workload(&pod.identity().uid, workload);

        let meta = json!({"name": name, "namespace": "default", "labels": {"kubernetes.io/service-name": name}});
        let spec = json!({"clusterIP": IpAddr::from([10, 43, 0, last]), "ports": [{"port": port}]});
        self.switch.apply(Update::service(&json!({"metadata": meta, "spec": spec})).unwrap());

        let (endpoint, host_port) = (SocketAddr::new(pod.ip(), port), Arc::new(AtomicU16::new(host_port)));
        // A guest can open hundreds of connections before this task runs, and a full backlog refuses them.
        let listener = pod.listen(endpoint, 4096).unwrap();
        let connections = Arc::new(AtomicUsize::new(0));
        let (count, target, mut task) = (connections.clone(), host_port.clone(), JoinSet::new());
        task.spawn(async move {
            let mut splices = JoinSet::new();
            while let Ok(stream) = listener.accept().await {
                count.fetch_add(1, Ordering::Relaxed);
                let host_port = target.load(Ordering::Relaxed);
                splices.spawn(async move {
                    let socket = TcpStream::connect(("127.0.0.1", host_port)).await.inspect_err(|_| stream.reset())?;
                    socket.set_nodelay(true)?;
                    dhow_switch::splice(stream, socket).await
                });
            }
        });
        let forwarder = Forwarder { connections, endpoint, host_port, _task: task };
        self.point(name, &forwarder);
        forwarder
    }

    /// Makes a forwarder the only endpoint of the Service `name`.
    pub(crate) fn point(&self, name: &str, Forwarder { endpoint, .. }: &Forwarder) {
        let meta = json!({"name": name, "namespace": "default", "labels": {"kubernetes.io/service-name": name}});
        let ports = json!([{"name": "", "port": endpoint.port()}]);
        let slice = json!({"metadata": meta, "ports": ports, "endpoints": [{"addresses": [endpoint.ip()]}]});
        self.switch.apply(Update::slice(&slice).unwrap());
    }

    /// Applies a network policy that admits no connection to the Pods with the label `app: NAME`.
    pub(crate) fn deny_ingress(&self, name: &str) {
        let spec = json!({"podSelector": {"matchLabels": {"app": name}}, "policyTypes": ["Ingress"]});
        let policy = json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec});
        self.switch.apply(Update::policy(&policy).unwrap());
    }
}
