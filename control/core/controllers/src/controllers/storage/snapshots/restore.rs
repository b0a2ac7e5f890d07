//! Fills the volume of a claim from its data source: a VolumeSnapshot, or another claim.

use super::{VolumeData, data_of, sides, start, volume_of};
use crate::cache::{Cache, Seen};
use crate::drivers::Driver;
use crate::events::Note;
use crate::io::Write;
use crate::plan::{Ctx, Plan, Planned};
use crate::views::{Claim, DataSource, Node, Snapshot, SnapshotContent};
use dhow_api::quantity::Quantity;
use dhow_api::{Tree, meta};
use dhow_replication::transfer::{Place, Source, Transfer};
use dhow_state::Key;

/// The data that a new volume starts with.
pub(crate) struct Origin {
    pub(crate) node: String,
    source: Source,
}

/// Wakes the pending claims whose data source has changed.
pub(crate) fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if sides::<Claim>(seen).next().is_some() || sides::<Snapshot>(seen).next().is_some() {
        let waiting =
            cache.unbound_claims().filter(|it| it.source.as_ref().and_then(DataSource::key) == Some(&seen.key));
        waiting.for_each(|claim| wake(claim.object.key.clone()));
    }
}

/// Finds the data of a claim's source, if it has one. The error is the event that says why the claim must wait.
pub(crate) fn origin(cache: &Cache, claim: &Claim, driver: &Driver) -> Result<Option<Origin>, Note> {
    let found = match &claim.source {
        None => return Ok(None),
        Some(DataSource::Foreign(kind)) => {
            let message = format!("waiting for a volume populator of {kind} to provide the volume");
            return Err(Note::normal(&claim.object, "Provisioning", message));
        }
        Some(DataSource::Refused(why)) => Err((*why).to_owned()),
        Some(_) if !driver.on_node_disk => Err(format!("{} supports no data source; use another class", driver.name)),
        Some(DataSource::Claim(key)) => {
            volume_of(cache, key).and_then(|(_, volume)| Ok((data_of(volume)?, volume.offered.bytes)))
        }
        Some(DataSource::Snapshot(key)) => of_snapshot(cache, key),
    };
    let fitting = found.and_then(|((node, source), bytes)| {
        if claim.wanted.bytes < bytes {
            let size = Quantity::from_bytes(bytes).to_canonical();
            return Err(format!("the claim is smaller than its data source; request at least {size}"));
        }
        Ok(Some(Origin { node, source }))
    });
    fitting
        .map_err(|why| Note::warning(&claim.object, "ProvisioningFailed", format!("cannot use the data source: {why}")))
}

/// Returns the data of a snapshot, and the least size of a volume for it.
fn of_snapshot(cache: &Cache, key: &Key) -> Result<((String, Source), i64), String> {
    let name = &key.name;
    let snapshot = cache.get::<Snapshot>(key).ok_or_else(|| format!("VolumeSnapshot \"{name}\" not found"))?;
    let content = cache.get::<SnapshotContent>(&snapshot.content).filter(|it| it.is_of(snapshot) && it.is_ready);
    let content = content.ok_or_else(|| format!("VolumeSnapshot \"{name}\" is not ready"))?;
    let handle = content.handle.clone().filter(|_| content.is_ours);
    let handle = handle.ok_or_else(|| format!("VolumeSnapshot \"{name}\" belongs to another driver"))?;
    let source = Source { place: Place::Snapshot(handle.name), is_unused: false };
    Ok(((handle.node, source), content.restore_bytes.unwrap_or(0)))
}

/// Plans to copy the data to `node`, and only then to create the volume.
pub(crate) fn fill(
    ctx: &Ctx<'_>,
    origin: Origin,
    node: Option<&Node>,
    (mut volume, done): (Tree, Note),
    plan: &mut Plan,
) {
    let to_node = node.expect("a driver that takes a data source always gets a node").object.key.name.to_string();
    VolumeData::mark_created(&mut volume, ctx.now);
    let to = Place::Volume(meta::text(&volume, "spec.csi.volumeHandle").to_owned());
    let transfer = Transfer::Copy { from_node: origin.node, from: origin.source, to_node, to };
    let write = Write::AfterTransfer { transfer: Box::new(transfer), then: Box::new(Write::Create { tree: volume }) };
    let refused = Some(Note::warning(&done.about, "ProvisioningFailed", "copying the data source failed: "));
    start(ctx, Planned { write, done: Some(done), refused }, plan);
}
