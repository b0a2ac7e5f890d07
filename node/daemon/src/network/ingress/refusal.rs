//! Closes the connections from Pods to Services with routes, on a node without the feature `ingress`.
//!
//! Connecting straight to an endpoint would bypass the routes, and could reach a backend that they exclude.

use std::collections::BTreeSet;
use std::sync::Arc;

use dhow_mesh::{ServiceId, ServicePort};
use dhow_routes::{MeshCall, Table};
use dhow_switch::{Handler, Interceptor, PodNet, Switch};
use parking_lot::Mutex;

/// Closes new connections that the routes of `table` apply to. Replaces the previous table.
pub(super) fn install(switch: &Switch, table: Table) {
    switch.set_interceptor(table.has_mesh().then(|| Arc::new(Refusal { table, logged: Mutex::default() }) as _));
}

struct Refusal {
    table: Table,
    /// The Services of the table whose refusal has been logged.
    logged: Mutex<BTreeSet<ServiceId>>,
}

impl Interceptor for Refusal {
    fn handler(&self, caller: &PodNet, service: &ServiceId, port: &ServicePort) -> Option<Handler> {
        let namespace = &*caller.identity().namespace;
        let app_protocol = port.app_protocol.as_deref();
        let call = MeshCall { namespace, service, port: port.port, port_name: &port.name, app_protocol };
        if self.table.mesh_scopes(&call).is_empty() {
            return None;
        }
        if self.logged.lock().insert(service.clone()) {
            tracing::error!(%service, "closing connections to a Service with routes: this agent was built without the feature `ingress`");
        }
        Some(Box::new(drop))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_mesh::Update;
    use dhow_routes::gateway::{AssumeResolved, RouteKind};
    use dhow_routes::{Kind, Objects};
    use dhow_switch::{Config, PodIdentity};
    use dhow_types::{NodeName, Uid};
    use futures_util::FutureExt as _;
    use serde_json::json;
    use std::net::IpAddr;
    use tokio::io::AsyncReadExt as _;

    #[tokio::test]
    async fn only_connections_with_routes_are_closed() {
        let switch = Switch::new(Config::new(NodeName::new("n"), [127, 0, 0, 1].into()));
        let pod = switch.add_pod(PodIdentity {
            uid: Uid::new("p"),
            namespace: "a".to_owned(),
            name: "p".to_owned(),
            ips: IpAddr::from([10, 64, 0, 2]).into(),
            hostname: "p".to_owned(),
            service_account: "default".to_owned(),
        });
        let _listener = pod.listen("0.0.0.0:80".parse().unwrap(), 8).unwrap();
        for (name, ip) in [("routed", "10.43.0.2"), ("plain", "10.43.0.3")] {
            let meta = json!({"name": name, "namespace": "a", "labels": {"kubernetes.io/service-name": name}});
            let ports = json!([{"name": "http", "port": 80}]);
            let endpoints = json!([{"addresses": ["10.64.0.2"]}]);
            switch
                .apply(Update::service(&json!({"metadata": meta, "spec": {"clusterIP": ip, "ports": ports}})).unwrap());
            switch.apply(Update::slice(&json!({"metadata": meta, "ports": ports, "endpoints": endpoints})).unwrap());
        }
        let is_closed = async |to: &str| {
            let mut stream = pod.connect(to.parse().unwrap()).await.unwrap();
            stream.read_u8().now_or_never().is_some()
        };
        let route = json!({"metadata": {"name": "r", "namespace": "a"}, "spec": {
            "parentRefs": [{"group": "", "kind": "Service", "name": "routed", "port": 80}],
            "rules": [{"backendRefs": [{"name": "plain", "port": 80}]}]}});
        let mut objects = Objects::default();
        objects.put(Kind::Route(RouteKind::Http), &route);
        install(&switch, objects.build_mesh(&AssumeResolved).table);
        assert!(is_closed("10.43.0.2:80").await);
        assert!(!is_closed("10.43.0.3:80").await);
        install(&switch, Table::default());
        assert!(!is_closed("10.43.0.2:80").await);
    }
}
