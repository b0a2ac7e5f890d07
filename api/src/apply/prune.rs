//! Removes the fields that a manager no longer applies, unless another manager owns them in any version.

use std::collections::BTreeMap;

use super::set::Set;
use super::walk::{self, Shape};
use crate::decode::{self, Whole};
use crate::kinds::{Conversions, Kind};
use crate::status::ApiError;
use crate::{Tree, meta};

/// Fields, and the API version that their paths refer to.
pub(super) type Owned<'a> = (&'a str, &'a Set);

/// Prunes `merged`, an object of `kind`. `last` is the manager's previous apply; `owned` are the current entries of all
/// managers, including its own.
pub(super) fn prune<'a>(
    kind: &Kind,
    merged: Tree,
    last: Owned<'_>,
    owned: impl Iterator<Item = Owned<'a>>,
    conversions: &Conversions,
) -> Result<Tree, ApiError> {
    let Some(applied) = kind.in_version(last.0) else { return Ok(merged) };
    let mut by_version: BTreeMap<&str, Set> = BTreeMap::new();
    for (version, fields) in owned {
        by_version.entry(version).or_default().unite(fields.clone());
    }
    let shape = Shape::of(applied.schema());
    let whole = conversions.convert(&merged, kind, &applied)?;
    let last = walk::with_parents(last.1, shape);
    let convert_part = |part: Tree, from: &Kind, to: &Kind| match from == to {
        true => Ok(part),
        false => conversions.convert(&convertible(part, &merged), from, to),
    };
    let mut pruned = walk::without(&whole, &last, shape);
    let mut pruned_as = applied.clone();
    for (version, fields) in by_version {
        let Some(version) = kind.in_version(version) else { continue };
        let [whole, part] = [conversions.convert(&merged, kind, &version), convert_part(pruned, &pruned_as, &version)];
        pruned = add_back(&whole?, &part?, &fields, Shape::of(version.schema()));
        pruned_as = version;
    }
    let pruned = convert_part(pruned, &pruned_as, &applied)?;
    // A field that went only with its parent, and was never the manager's, stays.
    let gone = all_fields(&whole, shape).difference(&all_fields(&pruned, shape)).intersection(&last);
    let mut rest = walk::without(&whole, &gone, shape);
    if applied == *kind {
        return Ok(rest);
    }
    if gone.is_empty() {
        return Ok(merged);
    }
    decode::normalize(&mut rest, applied.schema(), Whole::Yes);
    conversions.convert(&rest, &applied, kind)
}

/// Returns the fields of `whole` that are in `part` or in `owned`.
fn add_back(whole: &Tree, part: &Tree, owned: &Set, shape: Shape<'_>) -> Tree {
    let mut kept = all_fields(part, shape);
    kept.unite(walk::with_parents(owned, shape));
    walk::without(whole, &all_fields(whole, shape).difference(&kept), shape)
}

fn all_fields(tree: &Tree, shape: Shape<'_>) -> Set {
    walk::with_parents(&walk::fields_of(tree, shape), shape)
}

/// Prepares a part of an object for a conversion webhook, which expects a name and no nulls in place of emptied fields.
fn convertible(mut part: Tree, whole: &Tree) -> Tree {
    drop_nulls(&mut part);
    for path in ["metadata.name", "metadata.namespace", "metadata.uid"] {
        if let Some(value) = meta::at(whole, path) {
            meta::set(&mut part, path, value.clone());
        }
    }
    part
}

fn drop_nulls(tree: &mut Tree) {
    match tree {
        Tree::Object(map) => {
            map.retain(|_, value| !value.is_null());
            map.values_mut().for_each(drop_nulls);
        }
        Tree::Array(list) => list.iter_mut().for_each(drop_nulls),
        _ => {}
    }
}
