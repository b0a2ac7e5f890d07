//! Restores of the control nodes, after which the devices of Sites know more than the store.
//!
//! A device *keeps* each Pod of a DaemonSet that the restored store does not have, and *withholds* the store's Pod for
//! it. `report` tells administrators so, `verdict` decides when the device follows the store again, and `adopt` turns
//! what devices keep into changes of the store. No controller acts on a report.

mod adopt;
mod report;
mod verdict;

pub use adopt::{AdoptError, Adoption, Evidence, Stored, Witness, adopt, changes};
pub use report::{BYTES_MAX, Kept, can_keep};
pub use verdict::{Mark, Verdict, Version, judge, sources, stand_in};

/// The annotation in which an agent lists the Pods that it has [`Kept`].
pub const KEPT: &str = "dhow.dev/kept-pods";
/// The annotation of a Node that lists, as `NAMESPACE/NAME`, the DaemonSets whose kept Pods it must stop.
pub const DISCARD: &str = "dhow.dev/discard-kept";
/// The condition of a Pod that its node has not started. The status is that of the kept Pod.
pub const WITHHELD: &str = "dhow.dev/Withheld";
/// The label of a Pod that identifies its template.
pub const REVISION_HASH: &str = "controller-revision-hash";

#[cfg(test)]
mod tests;
