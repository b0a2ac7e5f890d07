//! Pure logic of the client commands: transforms text and JSON values, without a cluster or a terminal.
//!
//! | module | purpose |
//! |---|---|
//! | `words`, `selector`, `ports`, `hosts`, `images` | arguments: types and names, labels, ports, hosts, `CONTAINER=IMAGE` |
//! | `columns`, `sort` | templates, tables and sorting for `get` |
//! | `yaml` | YAML as `kubectl` reads and writes it |
//! | `describe`, `members`, `usage`, `volumes` | output of `describe`, `member`, `status`, `certificate`, `top` and `volume` |
//! | `run`, `secret`, `kubeconfig` | objects for `run`, Secrets for `apply`, the file that `up` writes |
//! | `application` | existing applications: the files that `init` writes |
//! | `doctor` | the Pods that `doctor` starts, and its report on them |
//! | `project` | builds, objects and rollouts of `build`, `deploy` and `dev` |
//! | `compose`, `variables` | Compose files as Kubernetes objects; env files and interpolation |
//! | `copy`, `session` | archives for `cp`, the exit status of `exec` |
//!
//! Invariants: no clock, randomness or I/O; `now` is an argument. Where `kubectl` defines a behavior, this crate
//! matches it. Compose keeps anonymous volumes across updates, and named ones across projects (`compose`).

pub mod application;
pub mod columns;
mod compat;
pub mod compose;
pub mod copy;
pub mod describe;
pub mod doctor;
pub mod hosts;
pub mod images;
pub mod kubeconfig;
pub mod log_lines;
pub mod members;
pub mod ports;
pub mod project;
pub mod run;
pub mod secret;
pub mod selector;
pub mod session;
pub mod sort;
pub mod usage;
pub mod variables;
pub mod volumes;
pub mod words;
pub mod yaml;

pub use dhow_api::{goform, jsonpath};
