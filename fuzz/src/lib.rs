//! Fuzz targets for Dhow's own parsers.
//!
//! Each public module is a harness: its `run` takes arbitrary bytes and panics if a property of the parser does not hold.
//! The binary of the same name calls it from libFuzzer, or on files in an ordinary build. The unit tests replay
//! `seeds/<target>` and `regressions/<target>`.
//!
//! Invariants: a harness opens no host socket and writes only to a temporary directory. It reads no clock, so a failing
//! input fails on any machine. The crate depends on neither Wasmtime nor a TLS stack, which keeps instrumented builds short.

pub mod cel;
pub mod cron;
pub mod dns;
pub mod http1;
pub mod image;
pub mod jsonpath;
pub mod patch;
pub mod protobuf;
pub mod quic_header;
pub mod socks;
pub mod spdy;
pub mod tree;
pub mod volume;

mod executor;
mod included;
mod target;
#[cfg(test)]
mod tests;

pub use target::{Outcome, replay};

// The included files expect these names at the root of their crate.
use included::image::{IMAGE_BYTES_MAX, manifest};
use included::outbound::{settings, stagger};
use included::proxy::{Refusal, Target};
use included::quic::error;
