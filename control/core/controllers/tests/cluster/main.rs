//! Tests the controllers and the scheduler against an in-memory cluster: the real state and kinds, a simulated API
//! server and agents, and a seed that determines the order of delivery.
#![allow(clippy::unwrap_used, reason = "a test stops at the first surprise")]

mod acme;
mod autoscaling;
mod budgets;
mod certificates;
mod churn;
mod code_replacement;
mod code_wait;
mod collection;
mod daemons;
mod definitions;
mod ingresses;
mod jobs;
mod leaders;
mod node_groups;
mod nodes;
mod per_device;
mod pinned_images;
mod promises;
mod quotas;
mod replication;
mod roles;
mod rollouts;
mod scheduling;
mod services;
mod sets;
mod shares;
mod sites;
mod snapshots;
mod spin_apps;
mod stateful;
mod steps;
mod storage;
mod versions;
mod waves;
mod world;
