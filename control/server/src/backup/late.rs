//! Fetches the volumes that the last upload has skipped, each to an object of its own, as their nodes return.

use crate::backup::missed::Attempts;
use crate::backup::verify::VolumeList;
use crate::backup::volumes::describe_failures;
use crate::backup::{Backups, VolumeAccess, file, pieces, s3, stored};
use crate::clock::now;
use crate::store::health::FETCHING_SKIPPED;
use dhow_s3::Bucket;
use dhow_types::Time;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tracing::{info, warn};

/// Volumes that are fetched at a time, each with a thread and 8 MiB. Further ones wait.
const FETCHES_MAX: usize = 8;

/// The interval for comparing the connected nodes with the awaited volumes, which sends no request.
const POLL: Duration = Duration::from_secs(10);

/// Runs until no volume is awaited. The next upload cancels it.
pub(super) async fn fetch_all(backups: &Backups, folder: &Bucket, access: &VolumeAccess) {
    let mut missed = backups.missed().unwrap_or_default();
    let mut awaited: BTreeMap<_, _> = missed.awaited().map(|name| (name.clone(), Attempts::default())).collect();
    // The volumes whose nodes are connected, and those that are being fetched.
    let mut online = BTreeSet::new();
    let mut busy = BTreeSet::new();
    let find_corrupt = || access.damaged(Some(dhow_health::damage::CORRUPT));
    let mut corrupt = find_corrupt();
    let mut fetches = FuturesUnordered::new();
    let mut polls = tokio::time::interval(POLL);
    polls.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let problems: Vec<_> = awaited.values().filter_map(Attempts::problem).map(str::to_owned).collect();
        let describe = || format!("the last uploaded backup is incomplete: {}", describe_failures(&problems));
        access.streams.store.health.report(FETCHING_SKIPPED, (!problems.is_empty()).then(describe));
        if awaited.is_empty() {
            return;
        }
        for (volume, attempts) in &awaited {
            if busy.len() < FETCHES_MAX
                && online.contains(volume)
                && attempts.is_due(now())
                && busy.insert(volume.clone())
            {
                let volume = volume.clone();
                fetches.push(async move { (fetch(backups, folder, access, &volume).await, volume) });
            }
        }
        tokio::select! {
            _ = polls.tick() => {
                online = access.online(awaited.keys());
                let before = std::mem::replace(&mut corrupt, find_corrupt());
                for (volume, attempts) in &mut awaited {
                    let is_repaired = before.contains_key(volume) && !corrupt.contains_key(volume);
                    if is_repaired || !online.contains(volume) {
                        *attempts = Attempts::offline();
                    }
                }
            }
            Some((fetched, volume)) = fetches.next() => {
                busy.remove(&volume);
                match fetched {
                    Ok(copy) => {
                        awaited.remove(&volume);
                        missed.settle(&volume, copy);
                        backups.note_missed(missed.clone()).await;
                    }
                    Err(why) => {
                        warn!(why, "fetching a skipped volume failed");
                        awaited.entry(volume).or_default().fail(now(), why);
                    }
                }
            }
        }
    }
}

/// Returns the time of the verified copy, or `None` if the volume has no data.
async fn fetch(
    backups: &Backups,
    folder: &Bucket,
    access: &VolumeAccess,
    volume: &str,
) -> Result<Option<Time>, String> {
    // Retention trusts the time in the name.
    access.streams.store.clock.fault().map_or(Ok(()), Err)?;
    let at = now();
    let Some((name, archive)) = access.find_one(volume).await? else { return Ok(None) };
    let key = stored::late_key(volume, at);
    let label = name.to_string();
    let content = pieces::encode(move |out| file::write_late(out, &name, archive));
    let (bytes, crc) = s3::upload(folder, &key, content).await.map_err(|why| format!("{label}: {why}"))?;
    let why = match s3::verify(folder, &key, crc, |input| VolumeList::read(input, usize::MAX)).await {
        Ok(mut held) => match held.lacking.pop() {
            Some((_, why)) => why,
            None => {
                info!(volume = label, url = format!("{}/{key}", folder.url()), bytes, "uploaded a skipped volume");
                s3::record(&mut backups.catalog(), &key, &held);
                if let Some((_, files)) = held.damaged.pop() {
                    warn!(volume = label, %files, "a late copy has damaged files");
                    backups.note_late_damage(volume, files);
                }
                return Ok(Some(at));
            }
        },
        Err(fault) => fault.to_string(),
    };
    // If it stays, retention and restores check it before they rely on it.
    let _stays = folder.delete(&key).await;
    Err(format!("{label}: reading its copy back failed: {why}"))
}
