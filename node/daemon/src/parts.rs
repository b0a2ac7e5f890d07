//! The parts that the feature `minimal` leaves out, unless their own features add them back.
//!
//! A build without any feature has them all, and their types are in the public API. So they are always compiled: a
//! constant guards the entry point of each, and the linker drops the unreachable code.

/// The parts of this build.
pub(crate) const BUILT: Parts = Parts {
    ingress: cfg!(any(feature = "ingress", not(feature = "minimal"))),
    traces: cfg!(any(feature = "traces", not(feature = "minimal"))),
    proxy: cfg!(any(feature = "proxy", not(feature = "minimal"))),
    toolbox: cfg!(any(feature = "toolbox", not(feature = "minimal"))),
};

/// Which parts a build has, by the names of their features.
#[derive(Clone, Copy)]
pub(crate) struct Parts {
    pub(crate) ingress: bool,
    pub(crate) traces: bool,
    pub(crate) proxy: bool,
    pub(crate) toolbox: bool,
}
