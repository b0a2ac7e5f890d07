//! Merges a configuration into an object without tracking field ownership.

use super::walk::{self, Shape};
use crate::Tree;
use crate::decode::{self, Whole};
use crate::kinds::Kind;

/// Puts a configuration over an object, both in the form of this kind. What can only be replaced as a whole may not be in it, for
/// whatever it leaves out there would be lost.
pub fn merge(kind: &Kind, live: &Tree, config: &Tree) -> Result<Tree, String> {
    let shape = Shape::of(kind.schema());
    walk::fields(config, shape)?;
    let mut atomic = Vec::new();
    walk::find_atomic(config, shape, "", &mut atomic);
    if !atomic.is_empty() {
        return Err(format!("may not mutate atomic arrays, maps or structs: {}", atomic.join(", ")));
    }
    let mut merged = walk::merge(Some(live), config, shape);
    decode::normalize(&mut merged, kind.schema(), Whole::Yes);
    Ok(merged)
}
