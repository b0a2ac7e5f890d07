//! The rules for retaining, searching and exporting container logs, shared by nodes, control nodes and the client.
//!
//! [`record`] parses log files, and a [`Source`] describes the Pod that wrote one. A control node turns a request into a
//! [`Query`] and sends it to each node in a [`NodeSearch`], with the [`Scope`]s that the caller may read. Nodes apply a
//! [`Filter`], and both sides keep the newest lines in a [`Newest`]. [`Follower`] turns repeated searches into a stream.
//! [`Retention`] limits the logs of deleted Pods, [`FairQueue`] shares a budget between namespaces, and [`otlp`] encodes
//! logs for a collector. [`Progress`] is the position of the export in a file.
//!
//! Invariants: no clock, I/O or tasks. The ID of a line sorts in time order, and does not change when its file is
//! rotated or retained. Deliberately absent: an index, and the parsing of structured log lines.

mod fair_queue;
mod follow;
pub mod otlp;
mod page;
mod progress;
mod query;
pub mod record;
mod retention;
mod runs;
mod source;
mod visible;

pub use fair_queue::FairQueue;
pub use follow::Follower;
pub use page::{Line, Newest, NodePage, PAGE_BYTES_MAX, PAGE_LINES_MAX, Page, Warning, WarningReason};
pub use progress::{Mark, Progress};
pub use query::{
    Around, CONTEXT_LINES_MAX, Filter, NODE_SEARCH_PATH, NodeSearch, Query, QueryError, Scope, parse_time,
};
pub use retention::{Retention, plan_tails};
pub use runs::plan_kept_runs;
pub use source::{Owner, Source, WORKLOAD_KINDS};
pub use visible::visible;
