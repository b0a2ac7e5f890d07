//! Measures the volumes on this node's disk, and reports their usage and damage when they change. The control node
//! writes both into their claims.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dhow_agent::volumes::{CREATED_ANNOTATION, PersistentVolume, size};
use dhow_client::Event;
use dhow_health::claim::{Measurement, REPEAT_MS};
use dhow_health::damage::DamagedFiles;
use dhow_tasks::Stop;
use dhow_types::Chain;
use dhow_volume::Damage;
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use crate::accounting::host;
use crate::storage::Storage;
use crate::volumes::local::PATH;

const TICK: Duration = Duration::from_secs(5);
const EVERY: Duration = Duration::from_secs(30);
/// After a measurement, a volume rests at least this many times as long as that took.
const REST_FACTOR: u32 = 200;
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// A volume counts as refusing writes for this long after the last refusal, unless room is made.
const REFUSING: Duration = Duration::from_secs(120);

/// The volumes that this node reports on, by name.
#[derive(Default)]
pub(crate) struct Reported(Mutex<BTreeMap<String, Volume>>);

#[derive(Clone)]
struct Volume {
    dir: PathBuf,
    size: u64,
    limit: Option<u64>,
    /// Whether its directory has ever been created.
    is_created: bool,
}

impl Reported {
    pub(super) fn observe(&self, storage: &Storage, event: &Event<PersistentVolume>) {
        let name = |volume: &PersistentVolume| volume.metadata.name.clone().unwrap_or_default();
        let entry = |volume: &PersistentVolume| {
            let (handle, size) =
                size(volume, storage.node.as_str()).filter(|_| volume.is_led_by(storage.node.as_str()))?;
            let limit = volume.is_size_enforced().then_some(size);
            let annotations = volume.metadata.annotations.as_ref();
            let is_created = annotations.is_some_and(|all| all.contains_key(CREATED_ANNOTATION));
            Some((name(volume), Volume { dir: storage.layout.local_volume(&handle)?, size, limit, is_created }))
        };
        let mut all = self.0.lock();
        match event {
            Event::Restarted(list) => *all = list.iter().filter_map(entry).collect(),
            Event::Applied(volume) => {
                all.remove(&name(volume));
                all.extend(entry(volume));
            }
            Event::Deleted(volume) => drop(all.remove(&name(volume))),
        }
    }
}

#[derive(Default)]
struct Meter {
    /// The end of the last measurement, and the time that it took.
    measured: Option<(Instant, Duration)>,
    refusal: Option<Refusal>,
    reported: Option<(Instant, Measurement)>,
    /// The damage in that report.
    damage: DamagedFiles,
}

/// The last write that found no room.
struct Refusal {
    at: Instant,
    /// Whether the disk refused it, and not the claim's size.
    is_by_disk: bool,
    /// The room that was left after it.
    left: Option<u64>,
}

/// Reports until told to stop.
pub(crate) async fn report_usage(storage: Arc<Storage>, stop: Stop) {
    let mut meters: BTreeMap<String, Meter> = BTreeMap::new();
    while stop.or(sleep(TICK)).await.is_some() {
        let volumes = storage.reported.0.lock().clone();
        let refused = storage.engine.quotas().take_refused();
        let out_of_space = storage.engine.volumes().take_out_of_space();
        meters.retain(|name, _| volumes.contains_key(name));
        for (name, volume) in volumes {
            let meter = meters.entry(name.clone()).or_default();
            let is_by_disk = out_of_space.contains(&volume.dir);
            // Quotas know directories by paths without links.
            if is_by_disk || refused.iter().any(|dir| dir.file_name() == volume.dir.file_name()) {
                meter.refusal = Some(Refusal { at: Instant::now(), is_by_disk, left: None });
            }
            if stop.or(meter.update(&storage, &name, volume)).await.is_none() {
                return;
            }
        }
    }
}

impl Meter {
    fn is_due(&self, volume: &Volume) -> bool {
        let is_news = |(_, told): (Instant, Measurement)| {
            told.missing || told.limit != volume.limit || (self.refusal.is_some() && !told.refused)
        };
        let interval = if self.reported.is_some_and(is_news) { Duration::ZERO } else { EVERY };
        self.measured.is_none_or(|(at, took)| at.elapsed() >= interval.max(took * REST_FACTOR))
    }

    async fn update(&mut self, storage: &Storage, name: &str, volume: Volume) {
        let Some(damage) = find_damage(storage, volume.dir.clone()).await else { return };
        let news = if self.is_due(&volume) { self.measure(volume).await } else { None };
        // Damage and loss are repeated, because a restored control plane has forgotten them.
        let is_due = |(at, told): &(Instant, Measurement)| {
            let is_faulty = told.missing || !damage.is_empty();
            damage != self.damage || (is_faulty && at.elapsed() >= Duration::from_millis(REPEAT_MS))
        };
        let Some(usage) = news.or(self.reported.filter(is_due).map(|(_, usage)| usage)) else { return };
        let report = json!({"name": name, "usage": usage, "damage": damage});
        match timeout(REPORT_TIMEOUT, storage.client.create(PATH, &report)).await {
            Ok(Err(err)) if !err.is(400) && !err.is(403) => {
                tracing::debug!(volume = name, err = %Chain(&err), "reporting a volume's usage failed");
            }
            // A refusal would only be repeated.
            Ok(_) => (self.reported, self.damage) = (Some((Instant::now(), usage)), damage),
            Err(_) => {}
        }
    }

    /// Returns the usage if it is to be reported.
    async fn measure(&mut self, Volume { dir, size, limit, is_created }: Volume) -> Option<Measurement> {
        let walk = dhow_tasks::spawn_blocking(move || {
            let begun = Instant::now();
            let usage = dir.try_exists().and_then(|exists| exists.then(|| dhow_volume::Usage::of(&dir)).transpose());
            (usage, host::file_system(&dir), begun.elapsed())
        });
        let (usage, disk, took) = walk.await.ok()?;
        self.measured = Some((Instant::now(), took));
        // A directory that cannot be read keeps its last size, because the report also carries its damage.
        let last_bytes = self.reported.map_or(0, |(_, told)| told.bytes);
        let Some(bytes) = usage.map_or(Some(last_bytes), |usage| usage.map(|usage| usage.size())) else {
            // The directory is created for the first Pod.
            let usage = Measurement { limit, missing: true, ..Measurement::default() };
            return (is_created && self.reported.is_none_or(|(_, told)| told != usage)).then_some(usage);
        };
        self.refusal.take_if(|Refusal { at, is_by_disk, left }| {
            let room = if *is_by_disk { disk.map_or(0, |it| it.bytes.available) } else { size.saturating_sub(bytes) };
            at.elapsed() >= REFUSING || room > *left.get_or_insert(room) + size / 50
        });
        self.refusal.take_if(|_| self.reported.is_some_and(|(_, told)| told.limit < limit));
        let disk_full = self.refusal.as_ref().is_some_and(|refusal| refusal.is_by_disk);
        let usage = Measurement { bytes, limit, refused: self.refusal.is_some(), disk_full, missing: false };
        let is_known = |(at, told): (Instant, Measurement)| {
            !usage.is_news(told, size) && (!usage.refused || at.elapsed() + EVERY < Duration::from_millis(REPEAT_MS))
        };
        (!self.reported.is_some_and(is_known)).then_some(usage)
    }
}

async fn find_damage(storage: &Storage, dir: PathBuf) -> Option<DamagedFiles> {
    let volumes = storage.engine.volumes().clone();
    let mut files = DamagedFiles::default();
    for (path, damage) in dhow_tasks::spawn_blocking(move || volumes.damage(&dir)).await.ok()? {
        let paths = match damage {
            Damage::Database => &mut files.databases,
            Damage::Log => &mut files.logs,
            Damage::File => &mut files.files,
        };
        paths.push(path.display().to_string());
    }
    Some(files)
}
