//! Creates each template of `dhow new`, lints it, runs its own tests, builds it with its real toolchain, and checks its
//! behavior in a cluster. The builds download packages from their registries.
#![allow(missing_docs, unreachable_pub, clippy::unwrap_used)]

mod behaviours;
mod cache;
mod files;
mod gateway;
#[allow(dead_code, reason = "the end-to-end tests use the rest")]
#[path = "../../tests/e2e/harness.rs"]
mod harness;
mod notes;
mod project;
mod running;
mod sample;
mod tools;
mod tree;

/// Declares each language's `tests/mod.rs`, and a test that runs its `check`.
macro_rules! languages {
    ($($language:ident),+ $(,)?) => {$(
        mod $language {
            pub mod tests;

            #[test]
            fn check() {
                crate::tools::run_check(stringify!($language));
            }
        }
    )+};
}

include!("../list.rs");
