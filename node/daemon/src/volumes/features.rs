//! The volume features that this agent announces on its Node. The scheduler keeps Pods that need others away.

use super::shares::Shares;

pub(crate) const ANNOTATION: &str = "dhow.dev/volume-features";

/// Returns the value of the annotation.
pub(crate) fn announced(shares: &Shares) -> String {
    let built_in = cfg!(feature = "services").then(|| "external-stores".to_owned());
    built_in.into_iter().chain(shares.features()).collect::<Vec<_>>().join(",")
}
