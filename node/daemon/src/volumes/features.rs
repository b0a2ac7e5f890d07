//! The kinds of volumes that this build of the agent supports, as its Node announces them to the scheduler.

use super::shares::Shares;

/// The annotation of a Node that lists the features.
pub(crate) const FEATURES_ANNOTATION: &str = "dhow.dev/volume-features";

/// The suffix of the runtime version in a Node's status, without which the control plane ignores the annotation. An
/// agent of an earlier release leaves the annotation in place after a rollback, but overwrites the status.
pub(crate) const RUNTIME_SUFFIX: &str = "+volumes";

/// Announced once the agent writes data level 2, which may begin while it runs.
pub(crate) const FORMATS_FEATURE: &str = "data-level-2";

const FEATURES: &[(&str, bool)] = &[
    // Not kinds of volumes, but they must be withdrawn at a rollback in the same way.
    (dhow_api::site::PREFETCH_FEATURE, true),
    (dhow_api::site::SCHEDULE_FEATURE, true),
    (dhow_net_types::HARDENING_FEATURE, true),
    ("replication", cfg!(feature = "replication")),
    ("snapshots", cfg!(feature = "snapshots")),
    ("external-stores", cfg!(feature = "services")),
];

/// Returns the value of [`FEATURES_ANNOTATION`], without [`FORMATS_FEATURE`].
pub(crate) fn announced(shares: &Shares) -> String {
    let built = FEATURES.iter().filter(|(_, is_built)| *is_built);
    built.map(|(name, _)| (*name).to_owned()).chain(shares.features()).collect::<Vec<_>>().join(",")
}
