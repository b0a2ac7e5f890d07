//! Commands that describe `dhow` itself.

pub(crate) mod completion;
pub(crate) mod reference;
pub(crate) mod version;
