//! Reads YAML as Kubernetes does, following YAML 1.1: an unquoted `yes` is true, `0644` is octal, `<<` merges a map,
//! and keys are always strings.
//!
//! `events` parses the syntax with libyaml, from which Kubernetes' parser descends. `load` builds a tree of [`Node`]s,
//! in which `scalar` gives each text its meaning. A node keeps its position and its original text, and becomes a JSON
//! tree ([`read`]) or a Rust type ([`from_str`]).
//!
//! Invariants: pure. The limits in `load` bound the time and memory that any text costs. An error has a line, and never
//! quotes a string value, which may be a secret. Knows nothing about schemas or files, and writes no YAML.

#![warn(missing_docs)]

mod deserialize;
mod events;
mod load;
mod node;
mod read;
mod scalar;

pub use load::{Dialect, Document, Duplicate, MERGE_TAGS};
pub use node::{Entry, Node, Position, Value};
pub use read::{YamlError, document, documents, from_str, read, read_as};
pub use scalar::Scalar;

#[cfg(test)]
mod tests;
