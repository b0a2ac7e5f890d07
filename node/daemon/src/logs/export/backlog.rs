//! Tracks the export of every log on the node's disk, and chooses what to send next. All calls block.
//!
//! A log is read wherever it is: in its Pod's directory, or among the retained logs. If the node removes a log with unsent
//! records instead of retaining it, they are copied to the export's own directory, the buffer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, io};

use dhow_logs::otlp::Chunk;
use dhow_logs::{FairQueue, Retention, Source, plan_tails};
use dhow_types::ColdSort;

use super::log::{Log, Loss, Places, Scan, Segment};
use crate::layout::{Layout, remove};
use crate::logs::files::{self, LogFile, LogName, copy_from, rotated_name};

/// A request takes no further piece once it has this many bytes of logs. Others wait for the next request.
const BATCH_BYTES: u64 = 512 << 10;

/// The export's metrics.
#[derive(Default)]
pub(super) struct Counters {
    pub(super) exported: AtomicU64,
    pub(super) rejected: AtomicU64,
    /// Unsent records that rotation has removed.
    pub(super) rotated: AtomicU64,
    /// Unsent records that neither the retained logs nor the buffer have kept.
    pub(super) removed: AtomicU64,
    pub(super) gaps: AtomicU64,
    pub(super) pending_bytes: AtomicU64,
    pub(super) buffer_bytes: AtomicU64,
}

/// All logs, by the name of their newest file. Each collection holds a log at most once, so the disk bounds them.
pub(super) struct Backlog {
    pub(super) counters: Arc<Counters>,
    layout: Layout,
    logs: BTreeMap<String, Log>,
    /// The logs with records to send. Namespaces take turns, and so do the logs within each.
    turns: FairQueue<String>,
    queued: BTreeSet<String>,
    in_request: BTreeSet<String>,
    changed: BTreeSet<String>,
    /// The logs that could not be read. The next sweep retries them.
    unreadable: BTreeSet<String>,
    buffer: FairQueue<LogFile>,
    buffer_bytes_max: u64,
    unreported_losses: u64,
}

impl Backlog {
    /// Compares the saved logs with the disk. Without saved ones, the export starts after the existing records: they are
    /// from before it was enabled, or a release without positions has sent them.
    pub(super) fn open(
        layout: Layout,
        buffer_bytes_max: u64,
        saved: Option<BTreeMap<String, Log>>,
        find_pod: &dyn Fn(&str) -> Option<Source>,
    ) -> Self {
        let scan = if saved.is_some() { Scan::Ended } else { Scan::Skip };
        let mut logs = saved.unwrap_or_default();
        let live = layout.log_files().filter_map(|path| LogFile::at(path, |_| true));
        let live: BTreeSet<_> = live.map(|file| file.log_name().to_owned()).collect();
        let [mut buffered, retained] =
            [layout.log_export(), layout.retained_logs()].map(|dir| files::list(&dir, |_| true));
        for name in live.iter().map(String::as_str).chain(buffered.iter().chain(&retained).map(LogFile::log_name)) {
            logs.entry(name.to_owned()).or_insert_with(|| discover(name, find_pod));
        }
        let pending_bytes = AtomicU64::new(logs.values().map(Log::pending_bytes).sum());
        let mut backlog = Self {
            counters: Arc::new(Counters { pending_bytes, ..Counters::default() }),
            layout,
            logs,
            turns: FairQueue::default(),
            queued: BTreeSet::new(),
            in_request: BTreeSet::new(),
            changed: BTreeSet::new(),
            unreadable: BTreeSet::new(),
            buffer: FairQueue::default(),
            buffer_bytes_max,
            unreported_losses: 0,
        };
        for name in backlog.logs.keys().cloned().collect::<Vec<_>>() {
            backlog.apply(&name, |log, places, loss| {
                log.is_released &= !live.contains(&name);
                log.scan(places, scan, loss).map(|()| log.is_released = !live.contains(&name))
            });
        }
        buffered.cold_sort_by_key(|file| file.modified);
        buffered.into_iter().for_each(|file| backlog.add_to_buffer(file));
        backlog.trim_buffer();
        backlog
    }

    /// Counts the records that a container has written since the last call.
    pub(super) fn scan(&mut self, name: &str, source: Source, scan: Scan) {
        let log = self.logs.entry(name.to_owned()).or_default();
        // A restored backup can bring back a deleted Pod, whose log then has the same name.
        (log.source, log.is_released) = (source, false);
        self.apply(name, |log, places, loss| log.scan(places, scan, loss));
    }

    /// Reads the records of the next request.
    pub(super) fn take(&mut self) -> Vec<Chunk> {
        let mut batch = Vec::new();
        let mut size = 0;
        while size < BATCH_BYTES
            && let Some(name) = self.turns.pop()
        {
            self.queued.remove(&name);
            let piece = self
                .apply(&name, |log, places, loss| Ok(log.take(places, loss)?.map(|piece| (piece, log.source.clone()))));
            if let Some((((bytes, records), source), parts)) = piece.flatten().zip(LogName::parse(&name)) {
                size += bytes.len() as u64 + source.bytes();
                batch.push(Chunk {
                    source,
                    container: parts.container.to_owned(),
                    attempt: parts.attempt,
                    bytes,
                    records,
                });
            }
            self.in_request.insert(name);
        }
        // Damaged lines may have been skipped, for which no answer will come.
        if batch.is_empty() && !self.in_request.is_empty() {
            self.confirm();
        }
        batch
    }

    /// Notes that the collector has answered the last request.
    pub(super) fn confirm(&mut self) {
        for name in std::mem::take(&mut self.in_request) {
            self.apply(&name, |log, _, _| {
                log.files.iter_mut().for_each(|file| file.progress.confirmed = file.progress.taken);
                Ok(())
            });
        }
        self.trim_buffer();
    }

    /// Copies the unsent records of files that are about to be removed, as far as they have not been retained.
    pub(super) fn release(&mut self, files: &[LogFile]) {
        for name in files.iter().map(LogFile::log_name).collect::<BTreeSet<_>>() {
            self.logs.entry(name.to_owned()).or_insert_with(|| discover(name, &|_| None));
            self.apply(name, |log, places, loss| log.scan(places, Scan::Ended, loss).map(|()| log.is_released = true));
        }
        let buffer = self.layout.log_export();
        let retained = self.layout.retained_logs();
        let name = |file: &LogFile| rotated_name(file.log_name(), file.rotation);
        let retained_bytes = |file: &LogFile| fs::metadata(retained.join(name(file))).map_or(0, |found| found.len());
        let unsent = files.iter().filter_map(|file| {
            let Segment { length, progress, .. } = pending(&self.logs, file)?;
            let bytes = length.saturating_sub(progress.confirmed.bytes);
            (bytes > retained_bytes(file)).then_some((file, *length, bytes))
        });
        let mut unsent: Vec<_> = unsent.collect();
        unsent.cold_sort_by_key(|(file, _, bytes)| (file.rotation, *bytes));
        // Files are displaced whole, so a larger copy would mostly displace itself.
        let room = self.buffer_bytes_max.saturating_sub(self.buffer.cost()).max(self.buffer_bytes_max / 2);
        let plan = plan_tails(room, unsent.iter().map(|(.., bytes)| *bytes));
        for ((file, length, _), bytes) in unsent.into_iter().zip(plan).rev() {
            if bytes <= retained_bytes(file) {
                continue;
            }
            let to = buffer.join(name(file));
            if let Err(err) = copy_from(&file.path, length - bytes, &to) {
                tracing::warn!(path = %file.path.display(), %err, "keeping a log for the export failed");
                remove(fs::remove_file(&to), &to);
            }
            LogFile::at(to, |_| true).into_iter().for_each(|copy| self.add_to_buffer(copy));
        }
        self.trim_buffer();
    }

    /// Forgets released logs whose files are gone, retries unreadable ones, and reports losses.
    pub(super) fn sweep(&mut self) {
        let mut names = std::mem::take(&mut self.unreadable);
        let kept = [self.layout.retained_logs(), self.layout.log_export()].map(|dir| files::paths(&dir));
        let kept: BTreeSet<_> =
            kept.into_iter().flatten().filter_map(|path| Some(path.file_name()?.to_str()?.to_owned())).collect();
        let is_kept =
            |name: &str, log: &Log| log.files.iter().all(|file| kept.contains(&rotated_name(name, file.rotation)));
        let gone = self.logs.iter().filter(|(name, log)| log.is_released && !is_kept(name, log));
        names.extend(gone.map(|(name, _)| name.clone()));
        for name in names {
            self.apply(&name, |log, places, loss| log.scan(places, Scan::Running, loss));
        }
        if let records @ 1.. = std::mem::take(&mut self.unreported_losses) {
            tracing::warn!(records, "log records were removed from the disk before they could be exported");
        }
    }

    /// Returns the logs that may have changed since the last call, with `None` for a forgotten one.
    pub(super) fn take_changes(&mut self) -> impl Iterator<Item = (String, Option<&Log>)> {
        let logs = &self.logs;
        std::mem::take(&mut self.changed).into_iter().map(move |name| {
            let log = logs.get(&name);
            (name, log)
        })
    }

    /// Runs an operation on a log, and brings the queue and the counters up to date.
    fn apply<T>(
        &mut self,
        name: &str,
        operation: impl FnOnce(&mut Log, &Places<'_>, &mut Loss) -> io::Result<T>,
    ) -> Option<T> {
        let log = self.logs.get_mut(name)?;
        let mut loss = Loss::default();
        let places = Places::new(&self.layout, name, &log.source.uid);
        let before = log.pending_bytes();
        let result = operation(log, &places, &mut loss);
        let Counters { rotated, removed, gaps, pending_bytes, .. } = &*self.counters;
        let dropped = if log.is_released { removed } else { rotated };
        dropped.fetch_add(loss.records, Ordering::Relaxed);
        gaps.fetch_add((loss.has_gap || result.is_err()).into(), Ordering::Relaxed);
        pending_bytes.fetch_add(log.pending_bytes().wrapping_sub(before), Ordering::Relaxed);
        self.unreported_losses += loss.records;
        self.changed.insert(name.to_owned());
        if let Err(err) = &result
            && self.unreadable.insert(name.to_owned())
        {
            tracing::warn!(log = name, %err, "reading a log for export failed; retrying");
        }
        if log.has_untaken() && !self.unreadable.contains(name) && self.queued.insert(name.to_owned()) {
            self.turns.push(&log.source.namespace, 0, name.to_owned());
        }
        if log.files.is_empty() && result.is_ok() {
            self.logs.remove(name);
        } else if log.is_released && log.pending_bytes() == 0 {
            // The entry only keeps a retained log from being sent again.
            log.source.labels.clear();
        }
        result.ok()
    }

    fn add_to_buffer(&mut self, file: LogFile) {
        let source = self.logs.get(file.log_name()).map(|log| &log.source);
        let cost = Retention::disk_bytes([file.bytes].into_iter()).max(source.map_or(0, Source::bytes));
        self.buffer.push(source.map_or("", |source| source.namespace.as_str()), cost, file);
    }

    /// Removes the copies that have been sent, and then those that exceed the limit.
    fn trim_buffer(&mut self) {
        let sent = self.buffer.extract(|file| pending(&self.logs, file).is_none());
        for file in sent.into_iter().chain(self.buffer.shrink_to(self.buffer_bytes_max)) {
            remove(fs::remove_file(&file.path), &file.path);
        }
        self.counters.buffer_bytes.store(self.buffer.cost(), Ordering::Relaxed);
    }
}

/// Returns the state of a file, if it has records that the collector has not answered for.
fn pending<'a>(logs: &'a BTreeMap<String, Log>, file: &LogFile) -> Option<&'a Segment> {
    let mut segments = logs.get(file.log_name())?.files.iter();
    segments.find(|segment| segment.rotation == file.rotation && segment.progress.pending_bytes() > 0)
}

/// Starts to track a log that was found on the disk. If its Pod is unknown, the file's name describes it.
fn discover(name: &str, find_pod: &dyn Fn(&str) -> Option<Source>) -> Log {
    let LogName { namespace, pod, uid, .. } = LogName::parse(name).expect("a listed log has a valid name");
    let named = || Source { namespace: namespace.into(), name: pod.into(), uid: uid.into(), ..Source::default() };
    Log { source: find_pod(uid).unwrap_or_else(named), ..Log::default() }
}

#[cfg(test)]
mod tests;
