//! Types that all crates share: time, durations, back-off, revisions, identifiers, a seeded random number generator,
//! a compact sort, varints, the decoding of text, and the state machine trait.
//!
//! Invariants: nothing here reads a clock, uses system randomness or does I/O. The caller supplies `Time` and the seed
//! of an [`Rng`]. A type belongs here only if two crates must agree on it.

mod backoff;
mod chain;
pub mod clocks;
mod duration;
mod ip_pair;
mod machine;
mod rng;
mod share;
mod sort;
mod text;
mod time;
mod varint;

pub use backoff::Backoff;
pub use chain::Chain;
pub use duration::{duration_ms, duration_ns};
pub use ip_pair::IpPair;
pub use machine::Machine;
pub use rng::Rng;
pub use share::is_within_share;
pub use sort::ColdSort;
pub use text::{TextError, decode_text};
pub use time::{Time, TimeError};
pub use varint::{put_varint, read_varint};

use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// The domain behind all names of the cluster.
pub const CLUSTER_DOMAIN: &str = "cluster.local";

/// The store's one global revision: it grows by one with every committed change and is what clients see as
/// `metadata.resourceVersion`. Zero means "nothing written yet".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Revision(pub u64);

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

macro_rules! text_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(from = "Arc<str>", into = "Arc<str>")]
        pub struct $name {
            /// How the text begins, as a number of the same order: a map of thousands is searched without a look at the
            /// text, elsewhere in memory, of each key on the way.
            head: u64,
            text: Arc<str>,
        }

        impl $name {
            /// Takes the text as it is; the API server is what checks names and makes UIDs.
            pub fn new(text: impl Into<Arc<str>>) -> Self {
                let text: Arc<str> = text.into();
                Self { head: head(&text), text }
            }

            /// The identity as text.
            pub fn as_str(&self) -> &str {
                &self.text
            }
        }

        impl From<Arc<str>> for $name {
            fn from(text: Arc<str>) -> Self {
                Self::new(text)
            }
        }

        impl From<$name> for Arc<str> {
            fn from(id: $name) -> Self {
                id.text
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_tuple(stringify!($name)).field(&self.text).finish()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.text.fmt(f)
            }
        }
    };
}

/// The first eight bytes of a text, such that texts with different ones have the order of these numbers.
fn head(text: &str) -> u64 {
    let mut first = [0; 8];
    first.iter_mut().zip(text.bytes()).for_each(|(to, byte)| *to = byte);
    u64::from_be_bytes(first)
}

text_id! {
    /// The identity of one life of an object (`metadata.uid`): never used twice.
    Uid
}
text_id! {
    /// The name of a node object.
    NodeName
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identities_have_the_order_of_their_texts() {
        let texts =
            ["", "\0", "a", "a\0", "ab", "abcdefgh", "abcdefgh\0", "abcdefgha", "abcdefghb", "abcdefgi", "b", "ä"];
        for one in texts {
            for other in texts {
                assert_eq!(Uid::new(one).cmp(&Uid::new(other)), one.cmp(other), "{one:?} {other:?}");
            }
        }
    }
}
