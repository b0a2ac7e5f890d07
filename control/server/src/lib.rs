//! The control node: the API server, the loop around the controllers, and the membership of the cluster.
//!
//! [`Server::start`] opens the store, creates or joins a cluster, binds TCP and UDP on one address, and starts the
//! tasks below.
//!
//! # Layers
//!
//! A module imports only modules of lower layers; `xtask/tests/repository/modules.rs` checks that. Each part
//! keeps its own state, and a handler receives only the part that it needs.
//!
//! | layer | module | state | purpose |
//! |---|---|---|---|
//! | 0 | `clock`, `error`, `protocol` | | time, its plausibility, and seeds; errors; requests, bodies and responses |
//! | 1 | `store` | `Store` | the replica, read barriers and the write loop |
//! | 2 | `audit` | `Audit` | the audit log |
//! | 2 | `pki` | `Certs`, `Holders` | the CA, key files, certificates and their revocation |
//! | 3 | `access` | `Access` | authentication, tokens, access reviews, priority and fairness |
//! | 3 | `streams` | `Streams` | logs, `exec`, `attach`, port-forwards and proxies, over the connections of agents |
//! | 4 | `admission` | `Admission` | admission and conversion webhooks, as hooks of the write loop |
//! | 5 | `api` | `Feeds` | handlers for stored resources; the feeds of the nodes of sites |
//! | 5 | `acme` | `Authority` | certificates for Ingresses |
//! | 5 | `aggregation` | `Aggregation` | aggregated API servers |
//! | 5 | `membership` | `Membership` | joining, leaving, links between control nodes, renewal of certificates, rotation of the CA, health |
//! | 6 | `images` | `Images`, `Compiled` | the cluster's registry; compiled code for agents |
//! | 6 | `metrics` | `Metrics` | resource usage, measurements for autoscalers, Prometheus |
//! | 7 | `backup` | `Backups` | backup, restore and recovery |
//! | 7 | `controllers` | `Executor` | runs the controllers; their writes take the same path as a client's |
//! | 7 | `leader` | `Leader` | the leader's other duties: default objects, promotion of learners |
//! | 7 | `startable` | `Examinations` | whether admission and the registry would let workloads start again |
//! | 8 | `config` | `Config` | the settings |
//! | 8 | `router` | `App` | TLS, HTTP, authorization and dispatch |
//! | 9 | `server` | `Server` | start-up and shutdown |
//!
//! # Tasks
//!
//! | kind | ends | on failure |
//! |---|---|---|
//! | accept | at stop | logs, waits, continues |
//! | connection | with its socket; at stop it drains | the client dials again |
//! | node connections, node connection | at stop or when the node disconnects | the agent dials again |
//! | forwarding, forwarding connection | at stop or when the member leaves | dials again |
//! | sender, link, snapshot (`links`) | at stop | see `membership/links.rs` |
//! | controllers, lead | at stop; idle while another member leads | restart from the current state |
//! | audit log (a thread) | at stop, when its queue is written | reports lost events as a failing duty; a full queue drops events |
//! | feeds | at stop; idle until a node of a site connects | rebuilds its catalog; the nodes resume |
//! | expiry sweep | at stop | the next sweep retries |
//! | members, health, peers, addresses, removal, foreign peers, images, pushed images, backups, restore, certificate, CA, encryption, hardening, priority levels, kubeconfig, webhooks, APIServices, aggregated servers | at stop | retry after a delay |
//! | stream to a node, port-forward, connection to a webhook, connection to an aggregated server | with their request; at stop | the client retries |
//!
//! # Invariants
//!
//! * Nothing is decided here that the gate or the controllers could decide.
//! * The store's lock is held for a lookup or a walk, never across an `await` and never while a response is built.
//! * A GET of stored objects parses nothing unless another format was requested.
//! * A read shows every write that was acknowledged by any member before it, unless it allows stale data.
//! * The leader's duties are safe if two members perform them at once: every write has a precondition.
//! * A member that cannot follow the leader serves no stale state. It ends its watches and answers 503
//!   (`membership/health.rs`).
//! * A restored or recovered cluster has a higher generation. A member that meets a higher one stops permanently
//!   (`membership/peers.rs`).
//! * A member whose clock differs from the majority's signs no certificates.
//! * The Lease is the only record of a node's liveness that outlasts a leader. A node of a site sends heartbeats on its
//!   links, and any control node that receives one renews the Lease (`membership/heartbeats.rs`).
//! * One link is enough to reach a node from every control node: the others forward over one hop
//!   (`membership/forwarding.rs`).
//! * Restores and the verification of backups share one reader (`backup/verify.rs`). Older backups are deleted only
//!   after a new one is verified, and the last backup of a volume that still exists is never deleted. A bad volume
//!   affects no other part of a backup.
//! * If a handler panics, its request is answered with 500.
//! * Shutdown is ordered: no new connections, watches end, requests drain, controllers stop, the store closes, links
//!   end, the audit log is flushed.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests have no tenants"))]

mod clock;
mod error;

mod protocol;

mod store;

mod audit;
mod pki;

mod access;
mod streams;

mod admission;

mod acme;
mod aggregation;
mod api;
mod membership;

mod images;
mod metrics;

mod backup;
mod controllers;
mod leader;
mod startable;

mod config;
mod router;

mod server;

pub use access::issuers::{AuthenticationConfig, OidcConfig};
pub use acme::{AcmeConfig, LETS_ENCRYPT, parse_directory, parse_email};
pub use audit::AuditConfig;
pub use backup::file::index::{IfDamaged, Located, VolumeIndex};
pub use backup::file::{DamagedFiles, VolumeName, VolumePart, VolumeReader};
pub use backup::pieces::{PieceReader, PieceWriter};
pub use backup::receipt::Receipt;
pub use backup::restore::awaited::{Origin, VolumeCopy};
pub use backup::restore::{Restored, Staged, damage_in, identify, restore, restore_from, unfinished};
pub use backup::stopped::{Recovered, StoppedNode};
pub use backup::stored::{StoredBackup, cluster_of};
pub use backup::summary::BackupSummary;
pub use backup::verify::{Contents, VolumeList, verify};
pub use backup::{BEGAN_HEADER, BackupConfig, VOLUMES_HEADER};
pub use config::{Config, NODE_PREFIXES, parse_pool, pools_overlap};
pub use dhow_gate::access::defaults::check as check_defaults;
pub use dhow_health::restore::AWAITED_ANNOTATION;
pub use dhow_net_types::{
    DEFAULTS_LABEL, HARDENED_LABEL, HARDENED_NAMESPACE, INGRESS_NODE_LABEL, NO_DEFAULTS, OuterServices,
    VOLUME_NODE_LABEL,
};
pub use dhow_s3::Bucket;
pub use error::{Rebuild, ServerError};
pub use images::compiled::{Compile, CompileJob, CompileRefusal};
pub use membership::admit::CONFIRMED_CONTROL;
pub use membership::directory::{ClusterIdentity, mark_superseded};
pub use membership::join::Join;
pub use membership::member::OPTIONS_PREFIX;
pub use membership::status::boot_id;
pub use server::Server;
