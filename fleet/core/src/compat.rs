//! Converters for the data and peers of earlier releases.

use dhow_api::{Tree, meta};

/// Returns whether a Node's agent is from 0.1 to 0.3, which register without a version or as 0.1.0.
pub fn predates_reports(node: &Tree) -> bool {
    matches!(meta::text(node, "status.nodeInfo.kubeletVersion").split_once("+dhow"), Some((_, "" | ".0.1.0")))
}
