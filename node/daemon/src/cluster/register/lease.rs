//! Renews the node's Lease, and creates it if it is missing.

use dhow_client::{ClientError, Method, refusal, resource_path};
use dhow_tasks::now;
use dhow_types::Time;
use serde_json::json;

use super::{NO_BODY, Registration};

/// Duration of the Lease outside a Site, as for a kubelet.
const LEASE_S: u32 = 40;

impl Registration {
    /// Renews the Lease, and returns the server's time.
    pub(super) async fn renew_lease(&self) -> Result<Option<Time>, ClientError> {
        let path = |name| resource_path("coordination.k8s.io", "v1", "leases", Some("kube-node-lease"), name);
        let renewed = now().to_rfc3339_micro();
        let grace_s = self.site.profile().borrow().as_ref().map(|profile| profile.grace_ms() / 1000);
        let duration_s = grace_s.unwrap_or(LEASE_S.into());
        let patch = json!({"spec": {"renewTime": renewed, "leaseDurationSeconds": duration_s}});
        let body = Some(("application/merge-patch+json", patch.to_string().into()));
        let own = path(Some(self.node.as_str())) + NO_BODY;
        let response = self.client.request(Method::PATCH, &own, "application/json", body).await?;
        match response.status.as_u16() {
            200 | 204 => return Ok(response.date()),
            404 => {}
            status => return Err(refusal(status, &response.body)),
        }
        let node = self.client.get(&self.path()).await?;
        let owner =
            json!({"apiVersion": "v1", "kind": "Node", "name": self.node.as_str(), "uid": dhow_api::meta::uid(&node)});
        let lease = json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": {"name": self.node.as_str(), "namespace": "kube-node-lease", "ownerReferences": [owner]},
            "spec": {"holderIdentity": self.node.as_str(), "leaseDurationSeconds": duration_s, "renewTime": renewed},
        });
        self.client.create(&path(None), &lease).await.map(|_| None)
    }
}
