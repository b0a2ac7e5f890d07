use std::cell::Cell;
use std::fs::File;
use std::io::Write;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use dhow_logs::record::{records, stamp};
use dhow_types::Time;
use parking_lot::Mutex;

use super::*;
use crate::last_known::journal::Journal;
use crate::logs::export::store::Store;
use crate::logs::files::FILES_MAX;
use crate::logs::retained::Retained;

const WEB: &str = "shop_web_u1_c.0.log";
const JOB: &str = "shop_job_u2_c.0.log";
const OTHER: &str = "zoo_app_u3_c.0.log";
/// Holds 64 numbered lines.
const BUFFER_BYTES: u64 = 64 << 10;

struct Node {
    dir: tempfile::TempDir,
    layout: Layout,
    store: Store,
    backlog: Mutex<Backlog>,
    clock: Cell<i64>,
}

impl Node {
    fn new() -> Self {
        Self::start(tempfile::tempdir().unwrap(), Cell::new(0))
    }

    fn start(dir: tempfile::TempDir, clock: Cell<i64>) -> Self {
        let layout = Layout::new(dir.path());
        let (store, saved) = Store::open(&layout.log_export(), dhow_tasks::Duties::default());
        let backlog = Mutex::new(Backlog::open(layout.clone(), BUFFER_BYTES, saved, &|_| None));
        store.save(&backlog);
        Self { dir, layout, store, backlog, clock }
    }

    fn save(&self) {
        self.backlog.lock().sweep();
        self.store.save(&self.backlog);
    }

    fn crash(self) -> Self {
        Self::start(self.dir, self.clock)
    }

    fn restart(self) -> Self {
        self.save();
        self.crash()
    }

    fn path(&self, log: &str, rotation: u32) -> PathBuf {
        self.layout.log_dir(&source(log).uid).unwrap().join(rotated_name(log, rotation))
    }

    fn append(&self, log: &str, parts: &[&str]) {
        let time = stamp(Time::from_secs(self.clock.replace(self.clock.get() + 1)));
        let text: String = parts.iter().map(|part| format!("{time} stdout {part}\n")).collect();
        let path = self.path(log, 0);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        File::options().create(true).append(true).open(path).unwrap().write_all(text.as_bytes()).unwrap();
        self.backlog.lock().scan(log, source(log), Scan::Running);
    }

    /// Writes lines that take 1 KiB each.
    fn write(&self, log: &str, numbers: Range<u32>) {
        let parts: Vec<_> = numbers.map(|number| format!("F {number:<983}")).collect();
        self.append(log, &parts.iter().map(String::as_str).collect::<Vec<_>>());
    }

    fn rotate(&self, log: &str) {
        for from in (0..FILES_MAX - 1).rev().filter(|from| self.path(log, *from).exists()) {
            fs::rename(self.path(log, from), self.path(log, from + 1)).unwrap();
        }
    }

    /// Deletes a Pod, of whose log so many KiB are retained.
    fn delete(&self, log: &str, retained_kib: u64) {
        let files = files::list(self.path(log, 0).parent().unwrap(), |_| true);
        let retention = Retention { time: Duration::from_secs(retained_kib), bytes_max: (retained_kib + 4) << 12 };
        Retained::new(self.layout.retained_logs(), retention).retain(source(log), files.clone(), Time::from_secs(0));
        self.backlog.lock().release(&files);
        files.iter().for_each(|file| remove(fs::remove_file(&file.path), &file.path));
    }

    fn take(&self) -> Vec<String> {
        let batch = self.backlog.lock().take();
        batch.iter().for_each(|chunk| assert_eq!(records(&chunk.bytes).len() as u64, chunk.records));
        let all = batch.iter().flat_map(|chunk| records(&chunk.bytes));
        all.map(|record| String::from_utf8_lossy(&record.text).trim_end().to_owned()).collect()
    }

    fn send(&self) -> Vec<String> {
        let texts = self.take();
        self.backlog.lock().confirm();
        texts
    }

    fn drain(&self) -> Vec<String> {
        let texts = std::iter::repeat_with(|| self.send()).take_while(|texts| !texts.is_empty()).flatten().collect();
        assert_eq!([self.count(|all| &all.pending_bytes), self.count(|all| &all.buffer_bytes)], [0, 0]);
        assert!(files::list(&self.layout.log_export(), |_| true).is_empty());
        texts
    }

    fn count(&self, which: fn(&Counters) -> &AtomicU64) -> u64 {
        which(&self.backlog.lock().counters).load(Ordering::Relaxed)
    }
}

fn source(log: &str) -> Source {
    discover(log, &|_| None).source
}

fn lines(numbers: Range<u32>) -> Vec<String> {
    numbers.map(|number| number.to_string()).collect()
}

#[test]
fn each_record_is_sent_once_and_whole() {
    let node = Node::new();
    node.append(WEB, &["F a", "P b"]);
    assert_eq!(node.drain(), ["a"]);
    node.append(WEB, &["F c", "damaged"]);
    node.rotate(WEB);
    node.append(WEB, &["P d", "F e"].repeat(3000));
    assert_eq!(node.drain().join(","), format!("bc{}", ",de".repeat(3000)));
    (0..2).for_each(|rotation| fs::remove_file(node.path(WEB, rotation)).unwrap());
    node.append(WEB, &["P f"]);
    node.backlog.lock().scan(WEB, source(WEB), Scan::Ended);
    assert_eq!((node.drain(), node.count(|all| &all.gaps)), (vec!["f".to_owned()], 1));
}

#[test]
fn a_restart_continues_at_the_confirmed_position() {
    let node = Node::new();
    node.write(WEB, 0..600);
    assert_eq!([node.send(), node.take()], [lines(0..512), lines(512..600)]);
    node.save();
    node.rotate(WEB);
    node.write(WEB, 600..610);
    let node = node.crash();
    assert_eq!(node.drain(), lines(512..610));

    // The saved state has never heard of these two.
    node.save();
    for (log, numbers, retained_kib) in [(JOB, 0..3, 100), (OTHER, 3..6, 0)] {
        node.write(log, numbers);
        node.delete(log, retained_kib);
    }
    let node = node.crash();
    assert_eq!(node.drain(), lines(0..6));

    // A power cut takes confirmed lines, and the same run starts again.
    File::options().write(true).open(node.path(WEB, 0)).unwrap().set_len(1024).unwrap();
    let node = node.restart();
    node.write(WEB, 700..720);
    assert_eq!(node.drain(), lines(700..720));

    node.save();
    let positions = node.layout.log_export().join("positions");
    let saved = fs::read(&positions).unwrap();
    let node = node.restart().restart();
    assert!(node.drain().is_empty() && fs::read(&positions).unwrap() == saved, "an idle export writes nothing");
}

#[test]
fn a_crash_after_a_deletion_loses_nothing() {
    let node = Node::new();
    node.write(WEB, 0..550);
    node.send();
    node.save();
    node.delete(WEB, 0);
    assert_eq!(node.crash().drain(), lines(512..550));
}

#[test]
fn lines_that_rotation_removes_are_counted() {
    let node = Node::new();
    node.write(WEB, 0..3);
    assert_eq!(node.take(), lines(0..3));
    node.write(WEB, 3..10);
    for file in 1..7 {
        node.rotate(WEB);
        node.write(WEB, file * 10..file * 10 + 10);
    }
    assert_eq!(node.count(|all| &all.rotated), 17);
    node.backlog.lock().confirm();
    node.rotate(WEB);
    assert_eq!((node.drain(), node.count(|all| &all.rotated)), (lines(30..70), 27));
}

#[test]
fn a_deleted_pod_is_sent_as_far_as_it_is_on_disk() {
    for (written, retained_kib, first) in [(50, 0, 10), (200, 400, 10), (200, 100, 100), (200, 8, 136), (200, 0, 136)] {
        let node = Node::new();
        node.write(WEB, 0..10);
        node.drain();
        node.write(WEB, 10..written - 20);
        node.rotate(WEB);
        node.write(WEB, written - 20..written);
        node.delete(WEB, retained_kib);
        let node = node.restart();
        let expected = (lines(first..written), u64::from(first) - 10);
        assert_eq!((node.drain(), node.count(|all| &all.removed)), expected, "{written} {retained_kib}");
        let node = node.restart();
        assert_eq!(node.drain(), lines(0..0));
        files::paths(&node.layout.retained_logs()).for_each(|path| fs::remove_file(path).unwrap());
        node.save();
        assert_eq!(Journal::open(&node.layout.log_export().join("positions")).keys(""), ["version"]);
    }
}

#[test]
fn a_flood_neither_delays_nor_displaces_others() {
    let node = Node::new();
    node.write(WEB, 0..1000);
    node.append(JOB, &["F neighbor"]);
    assert!(node.send().contains(&"neighbor".to_owned()));
    node.append(OTHER, &["F quiet"]);
    node.delete(OTHER, 0);
    for log in (10..20).map(|number| format!("shop_flood_{number}_c.0.log")) {
        node.write(&log, 0..100);
        node.delete(&log, 0);
        assert!(node.count(|all| &all.buffer_bytes) <= BUFFER_BYTES);
    }
    let sent = node.drain();
    assert_eq!(sent[0], "quiet");
    assert_eq!(sent.len() as u64 + node.count(|all| &all.removed), 1 + (1000 - 512) + 1000);
}

#[test]
fn an_unreadable_log_is_retried() {
    let node = Node::new();
    node.write(WEB, 0..3);
    let (path, aside) = (node.path(WEB, 0), node.dir.path().join("aside"));
    fs::rename(&path, &aside).unwrap();
    std::os::unix::fs::symlink(&path, &path).unwrap();
    node.write(JOB, 3..4);
    assert_eq!(node.send(), ["3"]);
    fs::rename(aside, path).unwrap();
    node.save();
    assert_eq!(node.drain(), lines(0..3));
}

#[test]
fn missing_positions_skip_old_lines_and_unusable_ones_repeat_them() {
    const LOG: &str = concat!(
        r#"{"isReleased":false,"files":[{"stamp":"1970-01-01T00:00:00.000000000Z","rotation":0,"length":2048,"#,
        r#""progress":{"confirmed":{"bytes":1024,"records":1},"counted":{"bytes":2048,"records":2}}}]}"#
    );
    const POD: &str = r#"{"namespace":"shop","name":"web","uid":"u1","labels":{},"owners":[]}"#;
    for (saved, first) in [(None, 3), (Some(("1", LOG)), 1), (Some(("2", LOG)), 0), (Some(("1", "{")), 0)] {
        let node = Node::new();
        node.write(WEB, 0..3);
        if let Some((version, log)) = saved {
            let values = [("version".to_owned(), version), (format!("log/{WEB}"), log), (format!("pod/{WEB}"), POD)];
            let batch = values.map(|(key, value)| (key, Some(value.to_owned()))).into();
            Journal::open(&node.layout.log_export().join("positions")).write(batch, |_| false).unwrap();
        } else {
            fs::remove_dir_all(node.layout.log_export()).unwrap();
        }
        let node = node.crash();
        node.write(WEB, 3..5);
        assert_eq!(node.crash().drain(), lines(first..5), "{saved:?}");
    }
}
