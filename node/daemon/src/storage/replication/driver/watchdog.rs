//! Notices a disk that is full, slow or hung. It runs beside the driver, which may be waiting for that disk.

use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use dhow_replication::DISK_FULL;
use tokio::sync::watch;
use tokio::time::Instant;

use super::super::{View, blocking};
use super::{Context, TICK};
use crate::accounting::host;

/// An operation that takes this long starts a test of the disk. It may be slow only because it is large.
const STALL: Duration = Duration::from_secs(1);
/// A disk fails the test unless it completes this many small syncs within [`TEST_TIME`].
const TEST_SYNCS: usize = 5;
const TEST_TIME: Duration = Duration::from_secs(10);
/// The time for which a passed test counts for all volumes, and the interval at which free space is measured.
const TEST_REST: Duration = Duration::from_secs(5);
/// A disk with less free space is full: a copy on it could not become the primary.
const FREE_BYTES_MIN: u64 = 1 << 20;
/// The time for which a disk counts as full after it was, because a failed transaction frees its space again.
const FULL_FOR: Duration = Duration::from_secs(15);

pub(super) async fn run(context: &Context, views: &watch::Receiver<View>) -> Infallible {
    let mut is_slow = false;
    let mut full_at = None;
    let mut measured_at = Instant::now();
    loop {
        tokio::time::sleep(TICK).await;
        let volume = context.gate.borrow().volume.clone();
        let of_guests = volume.as_ref().map_or(Duration::ZERO, |volume| volume.stalled_for());
        if is_slow || of_guests.max(context.disk.busy.elapsed()).max(context.saving.elapsed()) >= STALL {
            is_slow = !matches!(tokio::time::timeout(TEST_TIME, test(context)).await, Ok(Ok(())));
        } else if measured_at.elapsed() >= TEST_REST {
            measured_at = Instant::now();
            full_at = is_full(context).await.then_some(measured_at).or(full_at);
        }
        if volume.as_ref().is_some_and(|volume| volume.take_disk_full()) {
            full_at = Some(Instant::now());
        }
        let is_replaced = matches!(&*views.borrow(), View::Live(record) if record.primary != context.storage.node);
        if let Some(volume) = volume.filter(|volume| is_slow && is_replaced && volume.is_replicated()) {
            volume.fail(&io::ErrorKind::TimedOut.into());
        }
        let slow = (is_slow || of_guests >= 2 * dhow_volume::WAIT_MAX).then_some("its disk is too slow, or hangs");
        let full = full_at.filter(|at| at.elapsed() < FULL_FOR).map(|_| DISK_FULL);
        context.facts.lock().disk_fault = slow.or(full);
    }
}

/// Runs one test at a time on this node, so that a hung disk holds one thread.
async fn test(context: &Context) -> io::Result<()> {
    let mut passed_at = context.storage.replication.disk_passed_at.clone().lock_owned().await;
    if passed_at.is_some_and(|at| at.elapsed() < TEST_REST) {
        return Ok(());
    }
    let path = context.storage.layout.volume_copies().with_file_name("disk-test");
    blocking(move || {
        let began = Instant::now();
        // Only the time counts here. The volume's own operations report errors.
        let _failed = File::create(path)
            .and_then(|file| (0..TEST_SYNCS).try_for_each(|_| file.write_all_at(&[0], 0).and(file.sync_data())));
        *passed_at = (began.elapsed() < TEST_TIME).then(Instant::now);
        Ok(())
    })
    .await
}

async fn is_full(context: &Context) -> bool {
    let dir = context.storage.layout.local_volumes();
    let measured = tokio::time::timeout(STALL, dhow_tasks::spawn_blocking(move || host::file_system(&dir))).await;
    let Ok(Ok(Some(disk))) = measured else { return false };
    [(disk.bytes, FREE_BYTES_MIN), (disk.inodes, 1)].iter().any(|(it, least)| it.capacity > 0 && it.available < *least)
}
