//! Searches the logs of this node's Pods, running and deleted.
//!
//! The newest files are read first, each from its end. A search therefore stops as soon as its page is full, and one that
//! reaches a limit has covered the most recently written files.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use dhow_agent::k8s::Pod;
use dhow_logs::record::{Record, first_boundary, records, stamp};
use dhow_logs::{Around, Filter, Line, Newest, NodePage, NodeSearch, QueryError, Scope, Source};
use dhow_tasks::now;
use dhow_types::{ColdSort, Time, Uid};

use crate::layout::Layout;
use crate::logs::Logs;
use crate::logs::files::{self, LogFile};

/// Searches that run at the same time, each on a thread; one caller gets three. Further ones wait for [`WAIT_MAX`].
pub(super) const SEARCHES_MAX: usize = 4;
const WAIT_MAX: Duration = Duration::from_secs(3);
const WAIT_STEP: Duration = Duration::from_millis(20);
/// The time and the bytes after which a search returns what it has, marked as incomplete.
const TIME_MAX: Duration = Duration::from_secs(10);
const BYTES_MAX: u64 = 1 << 30;
/// The unit in which files are read. It holds the longest record, with room to spare.
const BLOCK_BYTES: u64 = 128 << 10;
/// The part of a file that is read for the lines after a line. The bisection ends up to five blocks after its timestamp,
/// which all lines of one write share.
const NEIGHBORS_BYTES: u64 = 16 * BLOCK_BYTES;
/// A file's modification time is rounded, so its last line may be newer by this much.
const MODIFIED_SLACK_MS: u64 = 3000;

/// The reason why a search did not run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SearchError {
    #[error(transparent)]
    Query(#[from] QueryError),
    #[error("too many searches are running")]
    Busy,
    #[error("the search panicked")]
    Panicked,
}

/// Sets its flag when it is dropped.
#[derive(Default)]
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Searches the logs of `pods` and the retained ones, and returns a [`NodePage`] as JSON.
/// Dropping the future ends the search.
pub(crate) async fn run(
    logs: Arc<Logs>,
    layout: Layout,
    pods: impl FnOnce() -> Vec<(Uid, Arc<Pod>)> + Send + 'static,
    search: NodeSearch,
) -> Result<String, SearchError> {
    let NodeSearch { query, scopes, caller } = search;
    let filter = Filter::new(query)?;
    let asked = Instant::now();
    let share = loop {
        match logs.searches.take(&caller) {
            Some(share) => break share,
            None if asked.elapsed() > WAIT_MAX => return Err(SearchError::Busy),
            None => tokio::time::sleep(WAIT_STEP).await,
        }
    };
    let cancel = CancelOnDrop::default();
    let cancelled = cancel.0.clone();
    let work = dhow_tasks::spawn_blocking(move || {
        let _share = share;
        let scan = Scan::new(&filter, Instant::now() + TIME_MAX, BYTES_MAX, &cancelled);
        let page = scan.run(select(&logs, &layout, pods(), &filter, &scopes), logs.retained.dir());
        serde_json::to_string(&page).expect("a page is serializable")
    });
    work.await.map_err(|_| SearchError::Panicked)
}

/// Lists the files of the matching Pods. Retained ones come last, so that a Pod that is deleted meanwhile is not missed.
fn select(
    logs: &Logs,
    layout: &Layout,
    pods: Vec<(Uid, Arc<Pod>)>,
    filter: &Filter,
    scopes: &[Scope],
) -> Vec<(Arc<Source>, LogFile)> {
    let sources = pods.into_iter().map(|(_, pod)| logs.namespaces.source(&pod));
    let sources = sources.filter(|source| filter.selects(source, scopes));
    let live: BTreeMap<_, _> = sources.map(|source| (source.uid.clone(), Arc::new(source))).collect();
    let dirs: BTreeSet<_> = live.keys().filter_map(|uid| layout.log_dir(uid)).collect();
    let files = dirs.iter().flat_map(|dir| files::list(dir, |uid| live.contains_key(uid)));
    let mut selected: Vec<_> = files.map(|file| (live[&file.uid].clone(), file)).collect();
    for pod in logs.retained.pods(now()).iter().filter(|pod| filter.selects(&pod.source, scopes)) {
        let source = Arc::new(pod.source.clone());
        selected.extend(pod.files.iter().map(|file| (source.clone(), file.clone())));
    }
    selected.retain(|(_, file)| filter.selects_container(&file.container));
    selected
}

/// The state of one search.
struct Scan<'a> {
    filter: &'a Filter,
    newest: Newest,
    /// Only lines whose ID sorts before it are wanted.
    before: Option<String>,
    deadline: Instant,
    bytes_left: u64,
    cancelled: &'a AtomicBool,
}

/// The reason why a file was not read to the end.
enum Halt {
    Limit,
    Io(io::Error),
}

impl<'a> Scan<'a> {
    fn new(filter: &'a Filter, deadline: Instant, bytes_max: u64, cancelled: &'a AtomicBool) -> Self {
        let before = filter.query.before.clone();
        Self { filter, newest: Newest::new(filter.query.limit), before, deadline, bytes_left: bytes_max, cancelled }
    }

    fn must_stop(&self) -> bool {
        self.cancelled.load(Ordering::Relaxed) || Instant::now() >= self.deadline
    }

    fn run(mut self, mut files: Vec<(Arc<Source>, LogFile)>, retained: &Path) -> NodePage {
        files.cold_sort_by_key(|(_, file)| (Reverse(file.modified), file.rotation));
        let around = self.filter.query.around.clone();
        let narrowed = around.as_ref().map_or(Ok(()), |around| self.narrow(around, &mut files, retained));
        let mut incomplete = None;
        if narrowed.is_err() {
            return NodePage {
                incomplete: Some("reading the following lines failed".to_owned()),
                ..NodePage::default()
            };
        }
        for (source, log) in &files {
            if self.is_too_old(&stamp(log.modified + MODIFIED_SLACK_MS)) {
                break;
            }
            match self.scan_file(source, log, retained) {
                Ok(()) => {}
                Err(Halt::Io(err)) => {
                    incomplete = Some(format!("reading the log of Pod {} failed: {err}", source.name))
                }
                Err(Halt::Limit) => {
                    let seconds = TIME_MAX.as_secs();
                    let mebibytes = BYTES_MAX >> 20;
                    incomplete = Some(format!(
                        "it reached its limit of {seconds} s or {mebibytes} MiB; search fewer Pods or a shorter time"
                    ));
                    break;
                }
            }
        }
        let NodePage { lines, cut, .. } = self.newest.finish();
        NodePage { lines, cut: cut.filter(|_| around.is_none()), incomplete }
    }

    /// Limits the search to the container of a line, and makes it end after the line's following neighbors.
    fn narrow(
        &mut self,
        around: &Around,
        files: &mut Vec<(Arc<Source>, LogFile)>,
        retained: &Path,
    ) -> Result<(), Halt> {
        let (time, uid, container) = around.parts().unwrap_or_default();
        files.retain(|(_, log)| log.uid == uid && log.container == container);
        let mut later = BTreeSet::new();
        for (_, log) in &*files {
            let Some(file) = log.open(retained).map_err(Halt::Io)? else { continue };
            let end = self.find_end(&file, log.bytes, Some(time))?;
            let begin = end.saturating_sub(NEIGHBORS_BYTES);
            let block = self.read(&file, begin, end)?;
            let skipped = if begin == 0 { 0 } else { first_boundary(&block) };
            let records = records(&block[skipped..]);
            let id = |record: &Record<'_>| line_id(log, begin + (skipped + record.offset) as u64, record);
            later.extend(records.iter().map(id).filter(|id| *id > around.id).map(|id| (id, false)));
            // If the file goes on, the lines of newer files would follow after a gap.
            later.extend(records.last().filter(|_| end < log.bytes).map(|last| (id(last), true)));
        }
        let following: Vec<_> = later.into_iter().take_while(|(_, is_gap)| !is_gap).take(around.lines).collect();
        self.before = Some(format!("{}/", following.last().map_or(&around.id, |(id, _)| id)));
        self.newest = Newest::new(around.lines.saturating_add(1 + following.len()));
        Ok(())
    }

    fn scan_file(&mut self, source: &Source, log: &LogFile, retained: &Path) -> Result<(), Halt> {
        let Some(file) = log.open(retained).map_err(Halt::Io)? else { return Ok(()) };
        let mut end = self.find_end(&file, log.bytes, self.before.clone().as_deref())?;
        while end > 0 {
            let begin = end.saturating_sub(BLOCK_BYTES);
            let block = self.read(&file, begin, end)?;
            let skipped = if begin == 0 { 0 } else { first_boundary(&block) };
            // A block without a line break holds no record.
            end = if skipped == block.len() { begin } else { begin + skipped as u64 };
            let records = records(&block[skipped..]);
            for record in records.iter().rev() {
                self.consider(source, log, end + record.offset as u64, record)?;
            }
            if records.first().is_some_and(|first| self.is_too_old(first.stamp)) {
                break;
            }
        }
        Ok(())
    }

    /// Finds by bisection a position after which all lines are too new. It errs by a block, because lines are only
    /// roughly in time order.
    fn find_end(&mut self, file: &File, length: u64, before: Option<&str>) -> Result<u64, Halt> {
        let Some(before) = before else { return Ok(length) };
        let mut low = 0;
        let mut high = length;
        while high - low > 2 * BLOCK_BYTES {
            let middle = low.midpoint(high);
            let block = self.read(file, middle, middle + BLOCK_BYTES)?;
            if records(&block[first_boundary(&block)..]).first().is_some_and(|first| first.stamp > before) {
                high = middle;
            } else {
                low = middle;
            }
        }
        Ok(length.min(high + 2 * BLOCK_BYTES))
    }

    fn read(&mut self, file: &File, begin: u64, end: u64) -> Result<Vec<u8>, Halt> {
        let left = self.bytes_left.checked_sub(end - begin).filter(|_| !self.must_stop());
        self.bytes_left = left.ok_or(Halt::Limit)?;
        let mut block = vec![0; (end - begin) as usize];
        file.read_exact_at(&mut block, begin).map_err(Halt::Io)?;
        Ok(block)
    }

    fn consider(&mut self, source: &Source, log: &LogFile, position: u64, record: &Record<'_>) -> Result<(), Halt> {
        let before = self.before.as_deref();
        if self.is_too_old(record.stamp) || before.is_some_and(|before| record.stamp >= before) {
            return Ok(());
        }
        // One block can take seconds with an expensive pattern.
        if self.filter.query.grep.is_some() && self.must_stop() {
            return Err(Halt::Limit);
        }
        let text = String::from_utf8_lossy(&record.text);
        // A control node would reject the whole page for one damaged timestamp.
        if !self.filter.matches(&text) || Time::parse(record.stamp).is_err() {
            return Ok(());
        }
        let id = line_id(log, position, record);
        if before.is_none_or(|before| *id < *before) {
            self.newest.push(Line {
                id,
                time: record.stamp.to_owned(),
                namespace: source.namespace.clone(),
                pod: source.name.clone(),
                uid: source.uid.clone(),
                container: log.container.clone(),
                stream: record.stream.to_owned(),
                text: text.into_owned(),
                ..Line::default()
            });
        }
        Ok(())
    }

    /// Checks that no line with this timestamp or an earlier one can enter the page.
    fn is_too_old(&self, stamp: &str) -> bool {
        let cut = self.newest.cut().and_then(|id| Some(id.split_once('/')?.0));
        self.filter.query.since.as_deref().max(cut).is_some_and(|earliest| stamp < earliest)
    }
}

fn line_id(log: &LogFile, position: u64, record: &Record<'_>) -> String {
    format!("{}/{}/{}/{}/{position:08x}", record.stamp, log.uid, log.container, log.attempt)
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_logs::Query;

    const LINES: usize = 12_000;

    fn time_of(number: usize) -> String {
        // Seven lines share a timestamp, as those of one write do.
        stamp(Time::from_secs(number as i64 / 7))
    }

    /// Writes a log of two files, in which every line has two parts.
    fn write_log(dir: &Path) {
        let line = |number| format!("{0} stdout P line\n{0} stdout F  {number}\n", time_of(number));
        let split = 7 * 1000;
        for (name, numbers) in [("n_p_u_c.0.log.1", 0..split), ("n_p_u_c.0.log", split..LINES)] {
            std::fs::write(dir.join(name), numbers.map(line).collect::<String>()).unwrap();
        }
    }

    fn search(files: &[LogFile], query: Query, bytes_max: u64) -> NodePage {
        search_until(files, query, bytes_max, &AtomicBool::new(false))
    }

    fn search_until(files: &[LogFile], query: Query, bytes_max: u64, cancelled: &AtomicBool) -> NodePage {
        let filter = Filter::new(query).unwrap();
        let files = files.iter().map(|file| (Arc::default(), file.clone())).collect();
        let scan = Scan::new(&filter, Instant::now() + Duration::from_secs(600), bytes_max, cancelled);
        let page = scan.run(files, Path::new("retained"));
        assert_eq!(page.check(&filter.query, |_| true), Ok(()));
        page
    }

    fn assert_lines(lines: &[Line], numbers: impl Iterator<Item = usize>) {
        let texts: Vec<_> = lines.iter().map(|line| line.text.clone()).collect();
        assert_eq!(texts, numbers.map(|number| format!("line {number}")).collect::<Vec<_>>());
    }

    #[test]
    fn pages_cover_a_log_that_was_rotated_after_its_listing() {
        let dir = tempfile::tempdir().unwrap();
        write_log(dir.path());
        let files = files::list(dir.path(), |_| true);
        for (from, to) in [("log.1", "log.2"), ("log", "log.1")] {
            let path = |end: &str| dir.path().join(format!("n_p_u_c.0.{end}"));
            std::fs::rename(path(from), path(to)).unwrap();
        }
        let mut lines = Vec::new();
        let mut before = None;
        loop {
            let page = search(&files, Query { limit: 2500, before, ..Query::default() }, BYTES_MAX);
            before = Some(page.lines[0].id.clone());
            lines.splice(..0, page.lines);
            if page.cut.is_none() {
                break;
            }
        }
        assert_lines(&lines, 0..LINES);
    }

    #[test]
    fn a_search_reads_little_more_than_it_needs_and_reports_its_limit() {
        let dir = tempfile::tempdir().unwrap();
        write_log(dir.path());
        let files = files::list(dir.path(), |_| true);
        let all = Query { limit: 100, ..Query::default() };
        let last = search(&files, Query { limit: 3, ..all.clone() }, 2 * BLOCK_BYTES);
        assert_lines(&last.lines, LINES - 3..LINES);
        assert_eq!(last.incomplete, None);
        let window = Query { since: Some(time_of(70)), before: Some(time_of(84)), ..all.clone() };
        assert_lines(&search(&files, window, BYTES_MAX).lines, 70..84);
        let rare = Query { grep: Some("^line (5|11999)$".into()), ..all };
        assert_lines(&search(&files, rare.clone(), BYTES_MAX).lines, [5, 11_999].into_iter());
        let limited = search(&files, rare, BLOCK_BYTES);
        assert!(limited.incomplete.unwrap().contains("reached its limit") && limited.lines.len() < 2);
    }

    #[test]
    fn a_search_skips_damaged_timestamps_and_ends_when_its_request_is_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let log = format!("{} stdout F line 0\n{} stdout F line 1\n", time_of(0), "x".repeat(30));
        std::fs::write(dir.path().join("n_p_u_c.0.log"), log).unwrap();
        let files = files::list(dir.path(), |_| true);
        let cancel = CancelOnDrop::default();
        let cancelled = cancel.0.clone();
        let lines = || search_until(&files, Query { limit: 9, ..Query::default() }, BYTES_MAX, &cancelled).lines;
        assert_lines(&lines(), 0..1);
        drop(cancel);
        assert_lines(&lines(), 0..0);
    }

    #[test]
    fn the_neighbors_of_a_line_come_from_its_container_and_cross_rotations() {
        let dir = tempfile::tempdir().unwrap();
        write_log(dir.path());
        std::fs::write(dir.path().join("n_p_u_d.0.log"), format!("{} stdout F other\n", time_of(7000))).unwrap();
        let files = files::list(dir.path(), |_| true);
        for (number, lines, expected) in
            [(1, 3, 0..5), (3000, 0, 3000..3001), (6998, 9, 6989..7008), (11_998, 3, 11_995..LINES)]
        {
            let query =
                Query { before: Some(time_of(number + 7)), container: Some("c".into()), limit: 7, ..Query::default() };
            let found = search(&files, query, BYTES_MAX).lines;
            let id = found.into_iter().find(|line| line.text == format!("line {number}")).unwrap().id;
            let query = Query { around: Some(Around { id, lines }), limit: 2 * lines + 1, ..Query::default() };
            assert_lines(&search(&files, query, BYTES_MAX).lines, expected);
        }
    }
}
