//! The client side of the proxy: listeners, and the connections and datagrams that arrive at them.

pub(crate) mod accept;
pub(crate) mod balancer;
pub(crate) mod client;
pub(crate) mod connections;
pub(crate) mod datagrams;
mod departure;
pub(crate) mod mesh;
pub(crate) mod stream;
