//! The reasons for which a node refuses a Pod.

use std::borrow::Cow;
use std::fmt;

/// One reason, shown in the words of Kubernetes' event. Thousands of nodes may refuse one Pod, so few reasons allocate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::scheduler) enum Reason {
    /// The node lacks room for this resource.
    Insufficient(Cow<'static, str>),
    UntoleratedTaint,
    /// The claim is for one Pod, which may leave.
    ClaimInUse,
    PodAffinityUnmet,
    TopologyLabelMissing,
    /// A reason on which no decision depends.
    Other(Cow<'static, str>),
}

impl From<&'static str> for Reason {
    fn from(text: &'static str) -> Self {
        Self::Other(text.into())
    }
}

impl From<String> for Reason {
    fn from(text: String) -> Self {
        Self::Other(text.into())
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Insufficient(resource) => write!(f, "Insufficient {resource}"),
            Self::UntoleratedTaint => f.write_str("node(s) had untolerated taint(s)"),
            Self::ClaimInUse => f.write_str(
                "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by \
                 another pod",
            ),
            Self::PodAffinityUnmet => f.write_str("node(s) didn't match pod affinity rules"),
            Self::TopologyLabelMissing => {
                f.write_str("node(s) didn't match pod topology spread constraints (missing required label)")
            }
            Self::Other(text) => f.write_str(text),
        }
    }
}
