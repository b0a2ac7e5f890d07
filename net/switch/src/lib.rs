//! The user-space Pod network of one node. A Pod's traffic reaches the kernel only when it leaves the cluster.
//!
//! A [`Switch`] holds the node's Pods and the service network's tables. Each Pod gets a [`PodNet`] for listening,
//! connecting, sending datagrams and resolving names; guest sockets are built on it alone. The switch is involved only
//! in setting up a connection. A connection to a local Pod is a pair of bounded in-memory queues ([`Stream`]), one to
//! another node is a stream of the [`Remote`], and an external one is a host socket, if [`Egress`] allows it.
//! [`NodePorts`] accepts traffic from the host.
//!
//! Invariants: every buffer, queue and list is bounded. A node-local stream has no task. Removing a Pod resets all its
//! connections and wakes all tasks that wait on them. A Pod can never reach the host's loopback or link-local
//! addresses, or an unassigned cluster address, except for the ports that are opened to it. Locks are held for lookups
//! and for moving bytes, never across an await. Only a stream to another node calls wakers under a lock, its own or the
//! link's, so a waker that is given to a [`Stream`] must not use or drop any stream. The crate knows nothing about WASI
//! or QUIC, and only observes HTTP, for the [`ClientRecord`].
//!
//! * A tenant's listening socket on the host needs a lease from `Switch::open_port`. A lint forbids other ways.
//! * Connection buffers outside the memory limits of containers are measured in the background, and the namespace with
//!   the most loses connections first (`census`).

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests have no tenants"))]

mod address;
mod buffers;
mod census;
pub mod descriptors;
mod dial;
mod dns;
mod edges;
mod error;
pub mod idle;
mod node_ports;
mod pod;
mod policy;
mod record;
mod stream;
mod switch;

pub use census::{BufferGauge, CountedSocket};
pub use dhow_mesh::Proto;
pub use dial::held::{ServiceWatch, Waiting};
pub use dial::intercept::{Handler, Interceptor};
pub use edges::{Edge, EdgeReading, WORKLOAD_NAME_BYTES_MAX, WorkloadName};
pub use error::{NetError, ReadError, Reset};
pub use node_ports::{
    ForwardedRequest, HostListener, HostPort, HostPortEvent, HostPorts, InheritedSockets, LATE_REQUESTS_GRACE,
    NodePort, NodePortEvent, NodePorts, PortHold, PortLease, RelayedClient, VacantPort, close_on_drop, reset_on_drop,
};
pub use pod::listener::Listener;
pub use pod::pod_dns::{DnsPolicy, PodDns};
pub use pod::udp::UdpSocket;
pub use pod::{Bound, Connections, PodIdentity, PodNet, Refusal, Traffic};
pub use policy::Verifier;
pub use policy::denials::Denial;
pub use policy::egress::Egress;
pub use policy::loopback::LoopbackRoutes;
pub use record::{ClientReading, ClientRecord, Demand, Failure, OpenRequest, Outcome, PATIENCE_MIN, STALL_MIN};
pub use stream::coalescing::coalesce_writes;
pub use stream::peer::Peer;
pub use stream::remote_stream::{Accepted, LINK_WINDOW_BYTES};
pub use stream::splice::splice;
pub use stream::{KeepAlive, Stream};
pub use switch::{BoxFuture, Config, Connecting, Duplex, Remote, Resolving, Switch};
