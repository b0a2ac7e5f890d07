//! Subcommands, grouped by purpose. Each has a file with an `Args` type and a `run` function.

#[cfg(feature = "control")]
pub(crate) mod about;
#[cfg(feature = "control")]
pub(crate) mod admin;
#[cfg(feature = "control")]
pub(crate) mod debug;
#[cfg(feature = "control")]
pub(crate) mod develop;
#[cfg(feature = "control")]
pub(crate) mod objects;
pub(crate) mod serve;
