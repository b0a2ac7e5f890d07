//! Prometheus metrics pages, for nodes and control nodes.
//!
//! A [`Page`] is built for each scrape from values that the caller keeps, so there is no global registry.

pub mod cgroup;
mod format;
mod histogram;
mod page;
pub mod process;

pub use format::{in_accepted_format, plain_text};
pub use histogram::Histogram;
pub use page::{Family, Labels, Page, plain};
