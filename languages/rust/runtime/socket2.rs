//! Stands in for socket2 0.5. The few methods that 0.6 has renamed fail to compile.

pub use next::*;
