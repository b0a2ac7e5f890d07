//! Drives the machines of `dhow_fleet::update`, for `dhow agent --update-key`. This is not a stable API.
//!
//! `starter` is the parent process. In the agent, `link` talks to it, `driver` follows the Node, and `prepare` gets a
//! release ready. `sockets` passes listening sockets between processes, `systemd` stores them across a restart of the
//! service, and `installed` finds the binary that runs then. In an embedded node, `firmware` takes the starter's place.

mod channel;
mod child;
pub(crate) mod contact;
pub(crate) mod driver;
pub(crate) mod firmware;
mod installed;
mod link;
pub(crate) mod prepare;
mod sockets;
mod starter;
pub mod systemd;
pub(crate) mod versions;

use std::time::Duration;

use dhow_fleet::update::{Binary, Description};
use dhow_fleet::{Report, Unable, Version};
use dhow_image::release::{ReleaseKey, Variant};

pub use child::Invocation;
pub use dhow_switch::InheritedSockets;
pub use installed::{Installed, Successor};
pub use link::{StarterLink, describe};
pub use starter::run_starter;

/// Set for the starter's child, to the starter's process ID.
const STARTER_ENV: &str = "DHOW_STARTER";
/// Asks `dhow agent` to describe its binary and exit.
const DESCRIBE_ENV: &str = "DHOW_DESCRIBE";
/// Asks it to exit with 0 if it reaches a control node.
const PROBE_ENV: &str = "DHOW_PROBE";

/// The longest wait of a restart for running requests, while new connections already wait for the next process.
pub(crate) const LAST_REQUESTS_MAX: Duration = Duration::from_secs(5);

/// The newest level of the data directory that this release reads. A new format of any file there raises it;
/// `xtask/tests/repository/data_level.rs` checks that.
const DATA_LEVEL: u32 = 2;
/// The oldest level to which this release can limit its writes. It may be lower than [`DATA_LEVEL`] only if the
/// writers of the newer formats wait for `Record::data_level`. Nodes below it refuse this release.
const DATA_LEVEL_MIN: u32 = 1;

/// Why this process was started.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A user or a service manager started it.
    First,
    /// It is a starter's agent.
    Child,
    /// It must only call [`describe`].
    Describe,
    /// It must only try to reach a control node.
    Probe,
}

impl Role {
    /// Reads the role from the environment.
    pub fn of_process() -> Self {
        let roles = [(DESCRIBE_ENV, Self::Describe), (PROBE_ENV, Self::Probe), (STARTER_ENV, Self::Child)];
        roles.into_iter().find(|(name, _)| std::env::var_os(name).is_some()).map_or(Self::First, |(_, role)| role)
    }
}

/// Whether a node updates itself.
pub enum Updates {
    /// It only reports its version.
    Off(Unable),
    /// It accepts releases of this variant that one of the keys has signed.
    On(StarterLink, Variant, Vec<ReleaseKey>),
}

impl Default for Updates {
    fn default() -> Self {
        Self::Off(Unable::Embedded)
    }
}

impl Updates {
    /// Tells whether the formats of [`DATA_LEVEL`] may be written.
    pub(crate) fn allows_new_formats(&self) -> bool {
        if let Self::On(link, ..) = self { link.allows_new_formats() } else { true }
    }

    /// Returns the report of a node that does not update itself.
    pub(crate) fn fixed_report(&self) -> Option<String> {
        let Self::Off(unable) = self else { return None };
        Some(to_json(&Report::new(own_version(), Some(*unable))))
    }
}

fn own_version() -> Version {
    dhow_metrics::process::version().parse().expect("a build has a semantic version")
}

fn own_binary() -> Binary {
    Binary { version: own_version(), sha256: String::new(), data_level: DATA_LEVEL, attempt: 0 }
}

fn own_description() -> Description {
    Description {
        version: own_version(),
        arch: std::env::consts::ARCH.to_owned(),
        protocol_min: 1,
        data_level_min: DATA_LEVEL_MIN,
        data_level: DATA_LEVEL,
    }
}

fn to_json(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).expect("these types have only text keys")
}
