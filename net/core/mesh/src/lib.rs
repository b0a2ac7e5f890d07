//! The service network's decisions: which endpoint answers for a service address, on which node a pod address
//! lives, what a name means, which connections the policies allow, which requests are sent again, by which path two nodes
//! exchange packets.
//!
//! [`Update`]s are made from the trees of Services, EndpointSlices, Nodes, Namespaces and NetworkPolicies; [`Tables`] takes
//! them in and answers.
//! Every look-up costs at most the logarithm of the table's size; the first for a service also goes through its endpoints. An
//! answer holds an `Arc` to immutable [`Backends`], so that whoever keeps the tables behind a lock needs it only for the look-up
//! itself.
//!
//! Invariants: nothing here opens a socket, reads a clock or draws from an unseeded source of chance. The tables do
//! not know which pods run on this node: the switch asks its own pods first. A malformed object is refused whole and
//! leaves the tables as they were.

mod affinity;
mod backends;
mod calls;
mod conversations;
mod flows;
mod guard;
mod health;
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

pub use backends::{Backends, Call, Endpoint, Exchange, Load, LoadGuard, Origin, Pick, Reach};
pub use calls::{CallGuard, Calls, CallsReading};
pub use conversations::{ConversationState, Conversations, Pair};
pub use dhow_net_types::{Cidr, CidrError, EjectionRule, Proto, RetryRule, ServiceId, TrafficPolicy};
pub use flows::{Caller, Flow, Flows, Mask};
pub use guard::{Direction, Guard, Peer};
pub use names::Answer;
pub use path::{PathFinder, PathIn, PathOut};
pub use policy::PolicySpec;
pub use records::{Record, RecordKind, Records};
pub use retries::{Attempts, KEPT_BODY_MAX, Outcome, RetryBudget};
pub use tables::{Config, HealthCheck, Route, Tables};
pub use update::{
    Addresses, Hints, LoadBalancer, MeshError, NodeSpec, ServicePort, ServiceSpec, SliceEndpoint, SliceSpec, Update,
};
pub use workload::{NamedPort, Workload};
