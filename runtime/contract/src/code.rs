//! The formats of compiled code that this release produces for agents.

use std::fmt;

/// The annotation of a Node that says where its programs are compiled: `here` or `control-node`.
pub const COMPILE_ANNOTATION: &str = "dhow.dev/compile";

/// A version of Wasmtime with a generation of engine settings and program transformations. As text, `48.0.11-2`.
///
/// Wasmtime checks only the major version of compiled code, although patch releases change its encoding. Every format is
/// therefore listed, and a released one never changes. `docs/internals/compiled-code.md` explains how to add one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CodeFormat {
    /// Dhow 0.1 and 0.2: only components, without garbage collection, exceptions or atomic instructions.
    First = 1,
    /// Dhow 0.3 and 0.4.
    Second = 2,
}

impl CodeFormat {
    pub const ALL: [Self; 2] = [Self::First, Self::Second];
    /// The format that this release runs.
    pub const CURRENT: Self = Self::Second;

    /// Returns the version of Wasmtime that loads it.
    pub fn wasmtime(self) -> &'static str {
        match self {
            Self::First => "48.0.8",
            Self::Second => "48.0.11",
        }
    }
}

impl fmt::Display for CodeFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.wasmtime(), *self as u8)
    }
}
