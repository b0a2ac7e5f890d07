//! The object model: JSON trees guided by one schema table, and one table of kinds.
//!
//! An object is a [`Tree`] in normal form: what Go's types keep of it, in the order of its keys. `schema` holds the facts
//! of all built-in types: `decode` checks bodies against it and settles them, `protobuf` transcodes by it, `apply` tells by
//! it which fields belong to whom, strategic merge patches and the documents of `openapi` follow from it. `kinds` says what each
//! kind adds by hand (names, defaults, validation, status rule, columns, field selectors); everything else here is
//! generic and loops over that table: `discovery`, `table`, `index`, `selector`, `patch`. `structural` is what a definition says
//! of a custom kind, in the place of the schema table. `status` and `field` hold the words in which Kubernetes says no;
//! `jsonpath` and `goform` are those of `kubectl`.
//!
//! Invariants: pure, so no clock, no chance, no I/O; `now` is an argument. Nothing panics on bad input. Does not know
//! about HTTP, storage or users.

#![warn(missing_docs)]

pub mod apply;
pub mod bucket;
pub mod cron;
pub mod decode;
pub mod discovery;
pub mod field;
pub mod goform;
pub mod index;
pub mod jsonpath;
pub mod kinds;
pub mod meta;
pub mod openapi;
pub mod patch;
pub mod protobuf;
pub mod quantity;
pub mod quota;
pub mod regexp;
pub mod schema;
pub mod selector;
pub mod status;
pub mod structural;
pub mod table;
pub mod validate;

/// An object or a part of it: a JSON value that keeps the order of its keys and the form of its numbers.
pub type Tree = serde_json::Value;
