//! The decision-making half of a kubelet: it manages the Pods that are bound to a node.
//!
//! [`Agent`] takes inputs (a Pod appeared, an image was pulled, a container exited, a probe returned, time passed) and
//! emits actions ([`Out`]): set up a sandbox, pull, start, stop, probe, run a hook, write the status, delete the Pod.
//! The shell (`dhow-node`) executes them and reports the results.
//!
//! `pod` is the state machine of one Pod and `container` that of one container; `status` turns their state into the
//! Pod's status. [`k8s`] has the API types. [`probe`] schedules probes and [`backoff`] retries. [`ephemeral`] lets
//! ephemeral containers be handled like the others. [`env`], [`volumes`], [`files`] and [`spec`] compute a container's
//! configuration. [`ipam`] allocates Pod addresses, and [`images`] selects the images to remove when the disk is full.
//! [`eviction`] selects the Pods to evict when resources run low, [`volume_health`] reports volumes that exceed their
//! capacity, and [`rate`] computes usage rates. [`exits`] keeps how containers ended across a restart of the agent, and
//! [`renewal`] schedules the renewal of the node's certificate. [`capacity`] computes how many Pods the node accepts.
//! [`heartbeat`] is a second machine, which decides when the node writes its own status and Lease.
//!
//! Invariants: no clock, randomness, I/O or tasks. Every decision follows from the inputs so far. A container that the
//! agent considers running was reported as started and not yet as exited. A Pod is deleted from the API only after all
//! its containers have exited and its sandbox is removed. Deliberately absent: Wasm (here an image is a name and a
//! digest), HTTP, the layout of the data directory.
//!
//! * A Pod's own node decides whether it is ready (`readiness`). The nodes of a Site tell each other the result.
//! * A CronJob has one scheduler: the controller or, for offline runs, the node (`pod/timetable.rs`).
//! * A node offers only as many Pods as it could run as commands. `allocatable.pods` starts at the limit that memory
//!   mappings set, and grows with each Pod that needs none (`capacity`).

pub mod agent;
pub mod backoff;
pub mod capacity;
pub mod code;
mod container;
pub mod entry;
pub mod env;
pub mod ephemeral;
pub mod eviction;
pub mod exits;
pub mod files;
pub mod heartbeat;
pub mod images;
pub mod ipam;
pub mod k8s;
mod message;
mod pod;
pub mod probe;
pub mod rate;
pub mod readiness;
pub mod renewal;
pub mod shim;
pub mod spec;
mod status;
pub mod stuck;
pub mod volume_health;
pub mod volumes;

pub use agent::{Agent, Config, InitResults};
pub use message::{
    ContainerRef, Degradation, EventKind, HookKind, In, Keep, Out, PodEvent, PodRef, ProbeKind, ProbeOutcome,
    PullFault, PulledImage, Remedy, StartFault, Written,
};
pub use pod::resize::granted;
