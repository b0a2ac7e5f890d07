//! Writes audit events on a dedicated thread, so that a slow disk does not stall requests.

use dhow_tasks::{Duties, Share, Shares};
use parking_lot::Mutex;
use std::io;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tokio::sync::oneshot;
use tracing::error;

/// Maximum size of one caller's events that wait for the disk: some 60,000 events at the level `Metadata`, or five of the
/// largest ones. An event that does not fit is dropped and its request proceeds. The server's log reports the first
/// dropped event at once, and their number when the disk has caught up.
pub(super) const QUEUE_BYTES_MAX: usize = 64 << 20;

const DUTY: &str = "writing events to the audit log";

/// The sending side of the queue. Dropping it lets the thread finish the queue and exit.
pub(super) struct Writer {
    /// `None` once the writer is closed.
    open: Mutex<Option<Open>>,
    counts: Arc<Counts>,
    bytes_max: usize,
    /// In bytes, because events differ in size by four orders of magnitude.
    room: Shares,
    duties: Duties,
}

struct Open {
    lines: mpsc::Sender<(String, Share)>,
    finished: oneshot::Receiver<()>,
}

#[derive(Default)]
struct Counts {
    /// The size of the events that are queued or being written.
    queued_bytes: AtomicUsize,
    /// The number of dropped events that have not been reported yet.
    dropped: AtomicU64,
}

impl Writer {
    /// Starts the thread, which passes each line to `write` in order.
    pub(super) fn spawn(
        bytes_max: usize,
        duties: Duties,
        mut write: impl FnMut(&str) -> io::Result<()> + Send + 'static,
    ) -> io::Result<Writer> {
        #[expect(clippy::disallowed_methods, reason = "each line holds a part of its caller's share")]
        let (lines, queue) = mpsc::channel::<(String, Share)>();
        let (finish, finished) = oneshot::channel();
        let counts = Arc::new(Counts::default());
        let shared = counts.clone();
        let losses = duties.clone();
        std::thread::Builder::new().name("audit-log".to_owned()).spawn(move || {
            for (line, _share) in queue {
                if let Err(error) = write(&line) {
                    losses.note_loss(DUTY, format_args!("{error}; events are lost"));
                }
                if shared.queued_bytes.fetch_sub(line.len(), Ordering::Relaxed) == line.len() {
                    shared.report_dropped();
                }
            }
            // The receiver is gone if the writer was dropped without being closed.
            let _unobserved = finish.send(());
        })?;
        Ok(Writer {
            open: Mutex::new(Some(Open { lines, finished })),
            counts,
            bytes_max,
            room: Shares::new(bytes_max * 4 / 3),
            duties,
        })
    }

    /// Queues a line. Never waits for the disk.
    pub(super) fn push(&self, tenant: &str, line: String) {
        let bytes = line.len();
        // An empty queue accepts an event of any size.
        let Some(share) = self.room.take_many(tenant, bytes.min(self.bytes_max)) else {
            if self.counts.dropped.fetch_add(1, Ordering::Relaxed) == 0 {
                self.duties.note_loss(DUTY, format_args!("its queue is full, so events of {tenant} are lost"));
            }
            return;
        };
        self.counts.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
        let open = self.open.lock();
        if open.as_ref().is_none_or(|open| open.lines.send((line, share)).is_err()) {
            self.counts.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
            error!("the audit log is closed; the event is lost");
        }
    }

    /// Waits up to `timeout` until all queued events are written. Later events are reported as lost.
    pub(super) async fn close(&self, timeout: Duration) {
        let open = self.open.lock().take();
        let Some(Open { lines, finished }) = open else { return };
        drop(lines);
        if !matches!(tokio::time::timeout(timeout, finished).await, Ok(Ok(()))) {
            let bytes = self.counts.queued_bytes.load(Ordering::Relaxed);
            error!(bytes, "flushing the audit log did not finish; queued events may be lost");
        }
        self.counts.report_dropped();
    }
}

impl Counts {
    fn report_dropped(&self) {
        let events = self.dropped.swap(0, Ordering::Relaxed);
        if events > 0 {
            error!(events, "dropped audit events because the disk did not keep up");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// Returns a writer whose disk is stalled until the sender is dropped, and the lines that it has written.
    fn stalled(bytes_max: usize) -> (Writer, mpsc::Sender<()>, mpsc::Receiver<String>) {
        let (resume, stall) = mpsc::channel();
        let (written, lines) = mpsc::channel();
        let writer = Writer::spawn(bytes_max, Duties::default(), move |line| {
            let _resumed = stall.recv();
            if line == "fail" {
                return Err(io::ErrorKind::StorageFull.into());
            }
            written.send(line.to_owned()).map_err(io::Error::other)
        });
        (writer.unwrap(), resume, lines)
    }

    #[tokio::test]
    async fn a_full_queue_counts_dropped_events_and_close_flushes_the_rest() {
        let cases: [(&[&str], &[&str], u64); 4] = [
            (&["one", "two", "four"], &["one", "two", "four"], 0),
            (&["one", "two", "three", "four", "x"], &["one", "two", "four"], 2),
            (&["larger than the queue", "x"], &["larger than the queue"], 1),
            (&["one", "fail", "two"], &["one", "two"], 0),
        ];
        for (pushed, expected, dropped) in cases {
            let (writer, resume, lines) = stalled(10);
            pushed.iter().for_each(|line| writer.push("a", (*line).to_owned()));
            assert_eq!(writer.counts.dropped.load(Ordering::Relaxed), dropped, "{pushed:?}");
            drop(resume);
            writer.close(TIMEOUT).await;
            assert_eq!(lines.try_iter().collect::<Vec<_>>(), expected);
            assert_eq!(writer.counts.queued_bytes.load(Ordering::Relaxed), 0, "written events free their space");
            assert_eq!(writer.duties.failing().contains_key(DUTY), pushed != expected, "{pushed:?}");
        }
    }

    #[tokio::test]
    async fn close_gives_up_on_a_stalled_disk() {
        let (writer, _resume, lines) = stalled(10);
        writer.push("a", "one".to_owned());
        writer.close(Duration::from_millis(1)).await;
        assert!(lines.try_recv().is_err());
    }

    #[tokio::test]
    async fn a_flood_of_events_does_not_drop_those_of_another_caller() {
        let (writer, resume, lines) = stalled(10);
        (0..20).for_each(|_| writer.push("a", "x".to_owned()));
        writer.push("b", "one".to_owned());
        drop(resume);
        writer.close(TIMEOUT).await;
        assert_eq!(lines.try_iter().collect::<String>(), "xxxxxxxxxxone");
    }
}
