//! The node's membership in the cluster: its identity, its Node object, its Site and its links to the control nodes.

pub(crate) mod capacity;
pub(crate) mod control_nodes;
pub(crate) mod disconnection;
pub(crate) mod feed;
pub(crate) mod join;
pub(crate) mod reconnects;
pub(crate) mod register;
pub(crate) mod renew;
pub(crate) mod server_choice;
pub(crate) mod site;

use dhow_pki::Identity;
use dhow_quic::Tls;

/// Returns the TLS settings for links to other nodes.
pub(crate) fn tls(ca_pem: &str, identity: &Identity) -> Tls {
    let Identity { cert_pem, key_pem } = identity.clone();
    Tls { ca_pem: ca_pem.to_owned(), cert_pem, key_pem }
}
