//! Routing decisions of the service network: endpoint selection, the node of a Pod address, name resolution, network
//! policies, retries, and the path between two nodes. [`http1`] reads the outcomes of requests from a connection's bytes.
//!
//! [`Update`]s are parsed from Services, EndpointSlices, Nodes, Namespaces and NetworkPolicies. [`Tables`] applies them
//! and answers lookups. A lookup is at most logarithmic in the table's size; the first one for a Service also iterates
//! over its endpoints. A result holds an `Arc` to immutable [`Backends`], so a lock around the tables is needed only
//! for the lookup itself.
//!
//! Invariants: no sockets, no clock and no unseeded randomness. The tables do not know which Pods run on this node: the
//! switch checks its own Pods first. A malformed object is rejected as a whole and leaves the tables unchanged.

mod affinity;
mod backends;
mod calls;
mod conversations;
mod flows;
mod guard;
mod health;
pub mod http1;
mod names;
mod path;
mod policies;
mod policy;
mod records;
mod retries;
mod selector;
mod tables;
mod topology;
mod update;
mod workload;

pub use backends::{Backends, Call, Endpoint, Exchange, Load, LoadGuard, Origin, Pick, Reach, Reachability};
pub use calls::{CallGuard, Calls, CallsReading};
pub use conversations::{ConversationState, Conversations, Pair};
pub use dhow_net_types::{
    Cidr, CidrError, EjectionRule, Frontend, METADATA_ADDRESSES, Proto, RetryRule, ServiceId, TrafficPolicy, claims,
};
pub use flows::{Caller, Flow, Flows, Mask};
pub use guard::{Direction, Guard, Peer};
pub use names::{Answer, HOST_IP, HOST_NAME, host_alias};
pub use path::{PathFinder, PathIn, PathOut};
pub use policy::PolicySpec;
pub use records::{Record, RecordKind, Records};
pub use retries::{Attempts, KEPT_BODY_MAX, Outcome, RetryBudget};
pub use tables::{Config, HealthCheck, Route, Tables};
pub use update::{
    Addresses, Hints, LoadBalancer, MeshError, NodeSpec, ServicePort, ServiceSpec, SliceEndpoint, SliceSpec, Update,
};
pub use workload::{NamedPort, Workload};
