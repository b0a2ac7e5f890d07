//! The identity of a Pod apart from its address: the attributes that policies select on, and its owner and
//! ServiceAccount.

use dhow_net_types::Proto;
use serde::{Deserialize, Serialize};

/// What the pods of one workload have in common. Equal pods share one value.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Workload {
    /// `metadata.namespace`.
    pub namespace: String,
    /// The name of what made the pod (a Deployment, for one), or the pod's own.
    pub name: String,
    /// `spec.serviceAccountName`.
    pub service_account: String,
    /// `metadata.labels`, by key.
    pub labels: Vec<(String, String)>,
    /// The ports that its containers have given a name.
    pub ports: Vec<NamedPort>,
}

/// A port that policies may call by its name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NamedPort {
    /// `name`.
    pub name: String,
    /// `protocol`.
    pub proto: Proto,
    /// `containerPort`.
    pub port: u16,
}

impl Workload {
    /// As nodes tell each other.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a workload has text keys only")
    }

    /// What another node has told; `None` if it makes no sense.
    pub fn decode(bytes: &[u8]) -> Option<Workload> {
        serde_json::from_slice(bytes).ok()
    }

    /// The cluster's DNS server, as policies written for other clusters select it.
    pub fn dns() -> Workload {
        let port = |name: &str, proto| NamedPort { name: name.to_owned(), proto, port: 53 };
        Workload {
            namespace: "kube-system".to_owned(),
            name: "kube-dns".to_owned(),
            service_account: String::new(),
            labels: vec![("k8s-app".to_owned(), "kube-dns".to_owned())],
            ports: vec![port("dns", Proto::Udp), port("dns-tcp", Proto::Tcp)],
        }
    }
}
