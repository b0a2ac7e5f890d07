//! The object model: JSON trees guided by one schema table and one table of kinds.
//!
//! An object is a [`Tree`] in normal form: the fields that Go's types preserve, in key order. `schema` describes all
//! built-in types. It drives validation and normalization in `decode`, transcoding in `protobuf`, field ownership in
//! `apply`, strategic merge patches and the `openapi` documents. `kinds` holds each kind's specific rules (names,
//! defaults, validation, status strategy, columns, field selectors); `discovery`, `table`, `index`, `selector` and
//! `patch` are generic over that table. For custom kinds, `structural` replaces the schema table. `status` and `field`
//! hold Kubernetes' error messages; `jsonpath` and `goform` reproduce `kubectl`'s output.
//!
//! Invariants: pure, with no clock, randomness or I/O; `now` is an argument. Nothing panics on bad input. Knows nothing
//! about HTTP, storage or users.
//!
//! * An object that a client writes back unchanged stays the same, because typed clients keep the normal form
//!   (`decode/normal.rs`).
//! * Typed structs serve controllers and agents, never storage.

#![warn(missing_docs)]

pub mod apply;
pub mod bucket;
mod compat;
pub mod cron;
pub mod decode;
pub mod discovery;
pub mod enrollment;
pub mod feed;
pub mod field;
mod full;
pub mod goform;
pub mod images;
pub mod index;
pub mod jsonpath;
pub mod kinds;
pub mod meta;
pub mod openapi;
pub mod patch;
pub mod protobuf;
pub mod quantity;
pub mod quota;
pub mod references;
pub mod regexp;
pub mod schema;
pub mod selector;
pub mod site;
pub mod status;
pub mod structural;
pub mod table;
pub mod validate;

/// An object or a part of it: a JSON value that keeps the order of its keys and the form of its numbers.
pub type Tree = serde_json::Value;
