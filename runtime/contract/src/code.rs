//! The formats of compiled code that this release produces for agents.

use std::fmt;
use std::ops::RangeInclusive;

/// The annotation of a Node that says whether it can compile programs: `here`, or else [`NO_COMPILER`].
pub const COMPILE_ANNOTATION: &str = "dhow.dev/compile";
/// Its value if the node depends on control nodes for all code.
pub const NO_COMPILER: &str = "control-node";
/// The annotation of a Node with the settings of the code that it takes from control nodes. Empty if it takes none.
pub const SETTINGS_ANNOTATION: &str = "dhow.dev/code-settings";
/// The file size from which a program is large. Optimizing takes about one processor second for each MiB.
pub const LARGE_PROGRAM_BYTES: u64 = 2 << 20;

const SERIES: &str = "48.0";
/// The linked patch release of Wasmtime.
const PATCH: u32 = 12;

/// A generation of engine settings and program transformations, with the versions of Wasmtime that load its code.
///
/// Wasmtime checks only the major version of compiled code, although a patch release can change its encoding. A test
/// pins the encoding of each format, so a new patch that passes it joins the current one. The format's name, such as
/// `48.0.12-2`, includes the patch, so that code from before a fix of the compiler is compiled again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CodeFormat {
    /// Dhow 0.1 and 0.2: only components, without garbage collection, exceptions or atomic instructions.
    First = 1,
    /// Dhow 0.3 and later.
    Second = 2,
}

impl CodeFormat {
    pub const ALL: [Self; 2] = [Self::First, Self::Second];
    /// The format that this release runs.
    pub const CURRENT: Self = Self::Second;

    /// Returns the versions of Wasmtime that load it, the oldest first.
    pub fn versions(self) -> impl Iterator<Item = String> {
        self.patches().map(|patch| format!("{SERIES}.{patch}"))
    }

    /// Returns the names by which agents request it.
    pub fn names(self) -> impl Iterator<Item = String> {
        self.versions().map(move |version| format!("{version}-{}", self as u8))
    }

    fn patches(self) -> RangeInclusive<u32> {
        match self {
            Self::First => 8..=8,
            Self::Second => 11..=PATCH,
        }
    }
}

impl fmt::Display for CodeFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SERIES}.{}-{}", self.patches().end(), *self as u8)
    }
}
