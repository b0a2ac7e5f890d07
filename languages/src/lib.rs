//! What Dhow knows about each programming language: its templates, its build, its adapter and its libraries.
//!
//! Each folder that `list.rs` names describes itself with a [`Language`]. The modules here hold what they share.
//!
//! | module | purpose |
//! |---|---|
//! | `templates` | the files that `dhow new`, `init`, `refresh` and `wit` write |
//! | `settings`, `recipe`, `tools` | `dhow.toml`, the commands of a build, and the programs that they need |
//! | `selection`, `packing`, `docker` | the files that `include` matches, and those that stay out because Git or Docker ignores them |
//! | `sources`, `libraries` | the source files that `dhow init` reads, and the dependencies that `dhow doctor` looks up |
//!
//! Invariants: no clock, randomness or I/O; the caller reads a project's files. The shared modules reach a language only
//! through [`ALL`]. Agents do not link this crate.

#![allow(clippy::mod_module_files, reason = "a language's module is inside its folder")]

#[macro_use]
mod macros;

pub mod docker;
mod language;
pub mod libraries;
pub mod packing;
pub mod recipe;
pub mod selection;
pub mod settings;
pub mod sources;
pub mod templates;
pub mod tools;

include!("../list.rs");

pub use language::{Applications, Language, enumerate};
