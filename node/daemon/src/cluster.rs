//! The node's membership in the cluster: its identity, its Node object, its Site and its links to the control nodes.

pub(crate) mod control_nodes;
pub(crate) mod disconnection;
pub(crate) mod join;
pub(crate) mod reconnects;
pub(crate) mod register;
pub(crate) mod renew;
pub(crate) mod server_choice;
pub(crate) mod site;

use dhow_api::enrollment::refusal::Refusal;
use dhow_client::ClientError;
use dhow_pki::Identity;
use dhow_quic::Tls;

/// Returns the TLS settings for links to other nodes.
pub(crate) fn tls(ca_pem: &str, identity: &Identity) -> Tls {
    let Identity { cert_pem, key_pem } = identity.clone();
    Tls { ca_pem: ca_pem.to_owned(), cert_pem, key_pem }
}

/// Returns the reason if a request failed because the cluster refuses this node's key.
pub(crate) fn refusal_of(err: &ClientError) -> Option<Refusal> {
    Refusal::of_status(err.status()?.tree.as_ref()?)
}
