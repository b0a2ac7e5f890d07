//! Volume snapshots, restores and clones of the drivers `local` and `replicated`.
//!
//! [`snapshot`] binds a VolumeSnapshot to its content, [`content`] has the nodes create and remove the data, [`restore`]
//! fills the volume of a claim with a data source, and [`protection`] keeps a source claim until it has been read.
//!
//! Invariants:
//! * The objects of other drivers are left to their own controllers.
//! * A volume's data is complete before its PersistentVolume exists, so no Pod can see a part of it.
//! * A snapshot is taken once. If its data is lost or damaged, it is not ready, and is never filled with later data.
//! * A claim gets only the data of its own namespace, or of a content that names its namespace.

pub(crate) mod content;
pub(crate) mod data;
mod name;
pub(crate) mod protection;
pub(crate) mod restore;
pub(crate) mod snapshot;

use crate::cache::{Cache, Seen, Side};
use crate::io::Write;
use crate::plan::{Ctx, Plan, Planned};
use crate::views::{Claim, Viewed, Volume};
use data::VolumeData;
use dhow_api::{Tree, meta};
use dhow_replication::transfer::Source;
use dhow_state::{Key, Object};
use serde_json::json;
use std::sync::Arc;

/// Transfers that one controller has under way. Each loads the disks of one or two nodes; further ones wait.
const TRANSFERS_MAX: usize = 8;
/// The delay before a waiting transfer asks again.
const BUSY_MS: u64 = 1_000;
/// The delay before a snapshot that cannot be taken is tried again.
const AGAIN_MS: u64 = 15_000;

/// Plans a write that includes a transfer, unless too many are under way.
fn start(ctx: &Ctx<'_>, planned: Planned, plan: &mut Plan) {
    if !ctx.may_start(TRANSFERS_MAX) {
        plan.again_in(BUSY_MS);
    } else {
        plan.writes.push(planned);
    }
}

/// Returns the volume that a claim is bound to.
fn volume_of<'a>(cache: &'a Cache, claim: &Key) -> Result<(&'a Arc<Claim>, &'a Arc<Volume>), String> {
    let name = &claim.name;
    let claim = cache.get::<Claim>(claim).ok_or_else(|| format!("persistentvolumeclaim \"{name}\" not found"))?;
    let volume = claim.volume.as_deref().and_then(|name| cache.named::<Volume>(name));
    let volume = volume.filter(|volume| volume.is_of(claim));
    Ok((claim, volume.ok_or_else(|| format!("persistentvolumeclaim \"{name}\" is not bound to a volume"))?))
}

/// Returns the node that has a volume's directory, and the directory.
fn data_of(volume: &Volume) -> Result<(String, Source), String> {
    let unsupported =
        || format!("volume \"{}\" cannot be copied: only local and replicated volumes can", volume.name());
    let data = VolumeData::of_view(volume).ok_or_else(unsupported)?;
    Ok((data.node()?.to_owned(), data.source))
}

/// Returns the views before and after a change, if the object is of this kind.
fn sides<T: Viewed>(seen: &Seen) -> impl Iterator<Item = &Arc<T>> {
    seen.old.iter().chain(&seen.new).filter_map(Side::get::<T>)
}

fn has_finalizer(object: &Object, finalizer: &str) -> bool {
    meta::finalizers(&object.metadata()).contains(&finalizer)
}

/// Returns the object with these finalizers present or absent, or `None` if that changes nothing. An object that is
/// being deleted gets no new ones.
fn with_finalizers(object: &Object, wanted: &[(&str, bool)]) -> Option<Tree> {
    let mut tree = object.tree();
    let old = meta::list(&tree, "metadata.finalizers");
    let mut new = old.to_vec();
    for &(finalizer, is_wanted) in wanted {
        if !is_wanted {
            new.retain(|entry| entry != finalizer);
        } else if !object.index.deleting && !new.iter().any(|entry| entry == finalizer) {
            new.push(finalizer.into());
        }
    }
    (new != old).then(|| {
        meta::set(&mut tree, "metadata.finalizers", new);
        tree
    })
}

/// Builds the write that marks a snapshot or a content as not ready, with an error.
fn with_error(ctx: &Ctx<'_>, mut tree: Tree, message: &str) -> Write {
    meta::set(&mut tree, "status.readyToUse", false);
    meta::set(&mut tree, "status.error", json!({"time": ctx.now.to_rfc3339(), "message": message}));
    Write::UpdateStatus { tree }
}
