//! The gate: parses an API request, authorizes it, and plans its effect on the stored state.
//!
//! The modules form layers. Outside of tests, each uses only modules listed before it:
//!
//! 1. [`request`] parses the method, path and query, [`media`] negotiates encodings, and [`options`] parses parameters.
//! 2. [`view`] gives read-only access to the state.
//! 3. [`access`] identifies and authorizes the user: RBAC, service account tokens, OIDC, impersonation, access reviews and
//!    certificate signing requests. [`audit`], [`fairness`] and [`aggregation`] classify and route the request.
//! 4. `dynamic_admission`, [`policies`] and [`webhook`] let CEL policies and webhooks mutate or reject a write.
//! 5. [`list`](mod@list) and [`watch`] serve reads. [`write`](mod@write) plans a write (defaults, validation, addresses, grace
//!    periods, finalizers) as one value that the store accepts or rejects atomically. [`bucket`] plans batches of writes.
//! 6. [`conditions`] derives the status of FlowSchemas and ServiceCIDRs. [`feed`] selects the objects of a site.
//!
//! # Invariants
//!
//! * Pure: no sockets, clock or randomness. Time and seeds are arguments; the same inputs give the same plan.
//! * A plan records the revisions that it was based on. Nothing is decided twice and nothing is written here.
//! * Kinds are data (`dhow_api::kinds`). Logic that a kind's file cannot express (unique addresses, extra verbs) is in one
//!   place: `write/admission/`, for example `network/service.rs` and `pods/pod.rs` there.
//! * Node authorization caches no decision. Its search starts at the Pod that last answered the same question, but
//!   reads that Pod from the current state and tests it again (`access/pods.rs`).
//! * Hardening is one label of `kube-system` (`access/hardening.rs`), so that it reaches Sites and offline starts. The
//!   address ranges are annotations of that namespace for the same reason.
//! * A Pod in a site gets its policies first: one ordered feed carries both.
//!
//! Deliberately absent: HTTP, sockets, TLS and keys (see the server), and relationships between objects (see the controllers).

pub mod access;
pub mod aggregation;
pub mod audit;
pub mod bucket;
mod compat;
pub mod conditions;
mod dynamic_admission;
pub mod fairness;
pub mod feed;
pub mod list;
pub mod media;
pub mod options;
pub mod policies;
pub mod request;
pub mod view;
pub mod watch;
pub mod webhook;
pub mod write;

pub use access::authorize::{authorize, authorize_request};
pub use access::user::User;
pub use access::{authorize, certificates, devices, impersonation, keys, oidc, rbac, review, token, user};
pub use request::{Query, RequestInfo, ResourceRequest, Target, Verb};
