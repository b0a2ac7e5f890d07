//! Reasons why a container cannot be set up.

use dhow_spin::HostError;

/// A container that cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// A mount's host side cannot be opened as a directory. Where that lies is not for the Pod's owner to know.
    #[error("mounting `{guest}` failed: its directory on the node cannot be opened: {detail}")]
    Mount {
        /// The path in the guest.
        guest: String,
        /// What the host said.
        detail: String,
    },
    /// The variables or allowed hosts of a Spin component cannot be resolved.
    #[error("the component `{id}` cannot start: {problem}")]
    Component {
        /// The component's name.
        id: String,
        /// The cause.
        problem: HostError,
    },
    /// The variables and allowed hosts of a Spin component exceed the container's memory.
    #[error("the variables and allowed hosts of the component `{id}` do not fit into the container's memory limit")]
    SettingsTooLarge {
        /// The component's name.
        id: String,
    },
}
