//! Runs the install script, the Debian package and the operating guides under a real systemd, starting from 0.4.
//!
//! See "Services" in `docs/internals/release-test.md`.
#![allow(missing_docs, unreachable_pub, clippy::unwrap_used, clippy::print_stdout)]

mod guides;
mod installers;
mod machine;
mod manual;
mod restart;
mod up;
