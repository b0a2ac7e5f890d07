//! Runs Pods: their setup, containers, probes and hooks.
//!
//! `runner` is the main loop and dispatches each of the agent's actions to another module. `set_up` and `start` (using
//! `prepare` and `images`) start a container, `sandbox` tracks running containers, and `container_files` builds a
//! container's file system. `exec` and `toolbox` run commands alongside it.

mod built_in;
pub(crate) mod compact_pod;
pub(crate) mod container_files;
mod env_files;
pub(crate) mod exec;
mod hooks;
mod host_ports;
pub(crate) mod image_access;
pub(crate) mod images;
mod limit_files;
mod linking;
mod panics;
mod prefetch;
mod prepare;
mod probes;
pub(crate) mod runner;
pub(crate) mod sandbox;
mod saved_exits;
mod set_up;
mod set_up_queue;
pub(crate) mod slots;
mod start;
mod termination_message;
pub(crate) mod toolbox;
pub(crate) mod workload;
