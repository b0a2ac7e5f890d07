//! Replaces the bad pages of a primary with those of a copy, without a failover.
//!
//! The primary accepts a page only if it has the expected checksum, so the copy may be stale, or damaged elsewhere.
//!
//! It opens a stream with the epoch [`QUESTION`], which an earlier release refuses, and sends a path and the offsets. The
//! copy answers with one message for each page. Each of these messages follows its length in four bytes.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use dhow_agent::EventKind;
use dhow_quic::BiStream;
use dhow_tasks::boxed;
use dhow_types::NodeName;
use dhow_volume::{Comparison, Repair};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::super::blocking;
use super::comparisons::TASKS_MAX;
use super::sender::Sender;
use super::{Context, Driver, Event};
use crate::events::record_node_event;

/// No record has this epoch.
pub(super) const QUESTION: u64 = u64::MAX;
/// The longest message: the offsets of 1,024 pages. A longer one ends the stream.
const MESSAGE_BYTES_MAX: u32 = 8 << 10;
/// The time for the pages of one file. Then the next copy is asked.
const TIMEOUT: Duration = Duration::from_secs(10);

impl Sender {
    /// Repairs the damaged files that this or another copy has the pages for. Returns the state of the comparison, in
    /// whose round all known damage has been tried.
    pub(super) async fn repair(&self, to: &NodeName) -> io::Result<Comparison> {
        let mut tried = BTreeSet::new();
        loop {
            let round = self.volume.comparison().round;
            let volume = self.volume.clone();
            let status = self.status.clone();
            let list = move || {
                if !volume.has_uncompared_damage() {
                    return Vec::new();
                }
                // The copy counts as being compared, and so stays in sync.
                status.rebuild_bytes.store(1, Relaxed);
                volume.repairs()
            };
            let mut repairs = dhow_tasks::spawn_blocking(list).await.map_err(io::Error::other)?;
            repairs.retain(|repair| tried.insert((repair.path.clone(), repair.offsets())));
            let is_done = repairs.is_empty();
            for repair in repairs {
                self.repair_file(repair, to).await;
            }
            if is_done {
                let volume = self.volume.clone();
                dhow_tasks::spawn_blocking(move || volume.end_repair()).await.map_err(io::Error::other)?;
            }
            // A scrub can find more damage meanwhile.
            let comparison = self.volume.comparison();
            if is_done && comparison.round == round {
                return Ok(comparison);
            }
        }
    }

    async fn repair_file(&self, mut repair: Repair, to: &NodeName) {
        let mut source = None;
        for node in std::iter::once(to).chain(&self.others) {
            if !repair.offsets().is_empty()
                && let Ok(Ok(pages)) = timeout(TIMEOUT, ask(&self.context, node, &repair)).await
                && repair.offer(pages)
            {
                source = Some(node);
            }
        }
        if let Some(node) = source {
            self.write_pages(repair, node).await;
        }
    }

    async fn write_pages(&self, repair: Repair, from: &NodeName) {
        let name = &self.context.settings.volume;
        let path = repair.path.clone();
        if repair.was_read {
            self.context.restart_containers();
        }
        let volume = self.volume.clone();
        match blocking(move || volume.repair(&repair)).await {
            Ok(true) => {
                tracing::warn!(volume = name, ?path, copy = %from, "repaired a damaged file from a copy");
                let message = format!(
                    "the file {path:?} of volume {name} was damaged on this node, and was repaired from node {from}; \
                     if this recurs, replace the disk"
                );
                let storage = &self.context.storage;
                let event =
                    record_node_event(&storage.client, &storage.node, EventKind::Warning, "VolumeRepaired", &message);
                // Changes are still held, and the node may be offline.
                let _offline = timeout(super::TICK, event).await;
            }
            Ok(false) => {}
            Err(error) => tracing::warn!(volume = name, ?path, %error, "repairing a damaged file in place failed"),
        }
    }
}

async fn ask(context: &Context, node: &NodeName, repair: &Repair) -> io::Result<Vec<Vec<u8>>> {
    let (mut stream, _) =
        context.fabric.open_volume(node, &context.handle, QUESTION).await.map_err(io::Error::other)?;
    write(&mut stream, repair.path.as_os_str().as_bytes()).await?;
    write(&mut stream, &repair.offsets().into_iter().flat_map(u64::to_be_bytes).collect::<Vec<u8>>()).await?;
    let mut pages = Vec::new();
    for _ in repair.offsets() {
        pages.push(read(&mut stream).await?);
    }
    Ok(pages)
}

impl Driver {
    /// Answers only the volume's primary.
    pub(super) fn give_pages(&mut self, peer: &NodeName, stream: BiStream) {
        if self.member.record().is_some_and(|record| record.primary == *peer) && self.tasks.len() < TASKS_MAX {
            let answer = timeout(TIMEOUT, answer(self.context.clone(), stream));
            self.tasks.spawn(boxed(async move {
                let _ended = answer.await;
                Event::Wake
            }));
        }
    }
}

async fn answer(context: Arc<Context>, mut stream: BiStream) -> io::Result<()> {
    let path = PathBuf::from(OsString::from_vec(read(&mut stream).await?));
    let offsets: Vec<u64> = read(&mut stream).await?.as_chunks().0.iter().copied().map(u64::from_be_bytes).collect();
    let pages = context.on_disk(move |disk| disk.pages(&path, &offsets)).await.map_err(io::Error::other)?;
    if pages.is_empty() {
        return Ok(());
    }
    for page in pages {
        write(&mut stream, &page).await?;
    }
    // Dropping the stream may discard what has not arrived.
    stream.read_u8().await.map(drop)
}

async fn write(stream: &mut BiStream, message: &[u8]) -> io::Result<()> {
    stream.write_u32(u32::try_from(message.len()).map_err(io::Error::other)?).await?;
    stream.write_all(message).await
}

async fn read(stream: &mut BiStream) -> io::Result<Vec<u8>> {
    let len =
        Some(stream.read_u32().await?).filter(|len| *len <= MESSAGE_BYTES_MAX).ok_or(io::ErrorKind::InvalidData)?;
    let mut message = vec![0; len as usize];
    stream.read_exact(&mut message).await.map(|_| message)
}
