//! Makes `cargo test -p CRATE` reuse the Wasmtime that `cargo test --workspace` has compiled.
//!
//! Cargo enables the features that the selected packages ask for, and another feature in any of Wasmtime's
//! dependencies compiles it again. This crate's manifest asks for the features that the whole workspace does. Every
//! crate that uses Wasmtime has it as a dev-dependency, and `xtask/tests/repository/features.rs` names what is missing.
//!
//! **Invariants.** It has no code, and is never a normal dependency, so it changes no released binary.
