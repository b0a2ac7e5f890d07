//! Tests the order of records, the bound on queues, confirmations, fences and failures.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::pin::pin;
use std::sync::mpsc;
use std::task::{Context, Waker};
use std::thread;

use rustix::fs::OFlags;
use tempfile::TempDir;

use super::*;
use crate::{FileId, Offset, Volumes, WRITE_BYTES_MAX};

fn open(replicated: Option<Replicated>) -> (TempDir, Arc<Volume>, File) {
    let dir = tempfile::tempdir().unwrap();
    let volume = Volume::new(dir.path().to_owned(), replicated);
    let file = create(&volume, "file");
    (dir, volume, file)
}

fn create(volume: &Volume, name: &str) -> File {
    volume.open(File::open(volume.dir()).unwrap(), name, OFlags::CREATE | OFlags::RDWR).unwrap()
}

fn is_pending(future: std::pin::Pin<&mut impl Future>) -> bool {
    future.poll(&mut Context::from_waker(Waker::noop())).is_pending()
}

#[test]
fn a_subscriber_that_attaches_during_writes_misses_none() {
    let (dir, volume, file) = open(None);
    let (path, done) = (dir.path().join("file"), AtomicBool::new(false));
    let (mut content, records) = thread::scope(|threads| {
        for writer in 1..=4 {
            let (volume, file, done) = (&volume, &file, &done);
            threads.spawn(move || {
                while !done.load(Ordering::Relaxed) {
                    let at = if writer == 1 { Offset::At(3) } else { Offset::End };
                    volume.write(file, at, &vec![writer; writer.into()]).ok();
                }
            });
        }
        while file.metadata().unwrap().len() < 1000 {
            thread::yield_now();
        }
        let paused = volume.pause();
        let (content, subscription) = (fs::read(&path).unwrap(), paused.subscribe().unwrap());
        drop(paused);
        while volume.last() < 2000 {
            thread::yield_now();
        }
        let last = volume.close();
        done.store(true, Ordering::Relaxed);
        let records = subscription.take_all().unwrap();
        assert!(records.iter().map(|record| record.seq).eq(1..=last));
        assert_eq!(subscription.try_next(), Err(Ended::Closed));
        (content, records)
    });
    for record in records {
        let Change::Write { offset, bytes, .. } = record.change else { panic!("{record:?}") };
        let range = offset as usize..offset as usize + bytes.len();
        content.resize(content.len().max(range.end), 0);
        content[range].copy_from_slice(&bytes);
    }
    assert!(content == fs::read(path).unwrap());
}

#[test]
fn a_descriptor_is_followed_through_a_rename_and_until_its_last_name_is_gone() {
    let (dir, volume, file) = open(None);
    let (root, subscription) = (File::open(dir.path()).unwrap(), volume.subscribe().unwrap());
    let written = || {
        subscription.take_all().unwrap();
        volume.write(&file, Offset::End, b"x").unwrap();
        subscription.take_all().unwrap().pop().map(|record| match record.change {
            Change::Write { file, .. } => file,
            other => panic!("{other:?}"),
        })
    };
    let id = Some(FileId(file.metadata().unwrap().ino()));
    volume.rename(&root, "file", &root, "moved").unwrap();
    assert_eq!(written(), id);
    volume.link(&root, "moved", &root, "second").unwrap();
    let before = volume.last();
    volume.rename(&root, "moved", &root, "second").unwrap();
    assert_eq!(volume.last(), before, "both names stay");
    volume.remove_file(&root, "moved").unwrap();
    assert_eq!(written(), id);
    volume.remove_file(&root, "second").unwrap();
    assert_eq!(written(), None);
}

#[test]
fn a_full_queue_stops_writers_until_it_is_drained_dropped_or_fenced() {
    for (release, replicated) in
        [("drain", None), ("drop", None), ("fence", None), ("drop", Some(Replicated::default()))]
    {
        let (_dir, volume, file) = open(replicated);
        let (subscription, piece) = (volume.subscribe().unwrap(), vec![1; WRITE_BYTES_MAX]);
        thread::scope(|threads| {
            let pieces = 2 * QUEUE_BYTES_MAX / WRITE_BYTES_MAX + 8;
            let (volume, file, piece) = (&volume, &file, &piece);
            let writer = threads.spawn(move || (0..pieces).try_for_each(|_| volume.write(file, Offset::At(0), piece)));
            // `notify_one` is true once the writer waits.
            while !volume.writers.threads.notify_one() {
                assert!(!writer.is_finished());
                thread::yield_now();
            }
            assert!(!volume.has_room() && subscription.queued_bytes() <= 2 * QUEUE_BYTES_MAX + WRITE_BYTES_MAX);
            assert_eq!(volume.stalled_for(), Duration::ZERO, "back-pressure is not a stall");
            match release {
                "drain" => {
                    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
                    (0..pieces).for_each(|_| drop(runtime.block_on(subscription.next()).unwrap()));
                }
                "drop" => drop(subscription),
                _ => volume.fence(),
            }
            let error = writer.join().unwrap().err().map(|error| Errno::from_io_error(&error));
            assert_eq!(error, (release == "fence").then_some(Some(Errno::IO)), "{release}");
        });
    }
}

#[tokio::test]
async fn a_confirmation_covers_only_changes_that_exist() {
    let (_dir, volume, file) = open(Some(Replicated::default()));
    let subscription = volume.subscribe().unwrap();
    volume.confirm(Seq::MAX);
    volume.write(&file, Offset::End, b"x").unwrap();
    let seq = volume.request_sync();
    assert_eq!((subscription.next().await.unwrap().seq, *volume.wanted().borrow()), (seq, Some(seq)));
    let mut confirmed = pin!(volume.confirmed(seq));
    assert!(is_pending(confirmed.as_mut()));
    volume.confirm(seq);
    confirmed.await.unwrap();

    let mut fenced = pin!(volume.confirmed(seq + 1));
    assert!(is_pending(fenced.as_mut()));
    volume.fence();
    assert_eq!(Errno::from_io_error(&fenced.await.unwrap_err()), Some(Errno::IO));
}

#[tokio::test]
async fn the_state_at_open_needs_a_confirmation_too() {
    let volume = Volume::new(PathBuf::new(), Some(Replicated::default()));
    assert!(is_pending(pin!(volume.confirmed(volume.request_sync()))));
}

#[tokio::test]
async fn a_failed_sync_is_final() {
    let (_dir, volume, file) = open(Some(Replicated::default()));
    let subscription = volume.subscribe().unwrap();
    volume.confirm(volume.request_sync());
    assert!(volume.sync_with(|| Err(Errno::NOSPC)).is_err());
    volume.unfence();
    assert!(volume.sync_local(&file, Flush::All).is_err() && volume.confirmed(0).await.is_err());
    assert!(volume.write(&file, Offset::End, b"x").is_err() && volume.subscribe().is_err());
    assert_eq!(subscription.try_next(), Err(Ended::Failed));
    assert!(volume.failure().borrow().as_ref().unwrap().contains("No space"));
}

#[test]
fn a_broken_disk_fails_a_replicated_volume_and_a_full_one_is_reported() {
    type Attempt = fn(&Volume, &File) -> io::Result<()>;
    // The attempt, and if it is a fault, whether the disk is full.
    let cases: [(Attempt, Option<bool>); 8] = [
        (|volume, _| volume.write(File::options().write(true).open("/dev/full")?, Offset::At(0), b"x"), Some(true)),
        (|volume, _| volume.change(|_| Err(Errno::DQUOT.into())), Some(true)),
        (|volume, _| volume.change(|_| Err(Errno::IO.into())), Some(false)),
        (|volume, _| volume.change(|_| Err(Errno::ROFS.into())), Some(false)),
        (|volume, file| volume.write(file, Offset::At(u64::MAX), b"x"), None),
        (|volume, _| volume.set_len(File::open(volume.dir().join("file"))?, 1), None),
        (|volume, _| volume.create_dir(File::open(volume.dir())?, "n".repeat(256)), None),
        (
            |volume, file| {
                volume.fence();
                volume.set_len(file, 1).inspect_err(|_| volume.unfence())
            },
            None,
        ),
    ];
    for (row, (attempt, fault)) in cases.into_iter().enumerate() {
        for replicated in [Some(Replicated::default()), None] {
            let (_dir, volume, file) = open(replicated);
            let subscription = volume.subscribe().unwrap();
            attempt(&volume, &file).unwrap_err();
            let has_failed = replicated.is_some() && fault == Some(false);
            assert_eq!(volume.failure().borrow().is_some(), has_failed, "row {row}");
            assert_eq!([volume.take_disk_full(), volume.take_disk_full()], [fault == Some(true), false], "row {row}");
            assert_eq!([volume.set_len(&file, 1).is_err(), subscription.try_next().is_err()], [has_failed; 2]);
        }
    }
}

#[test]
fn a_change_is_published_only_after_its_number_is_kept() {
    let kept = tempfile::NamedTempFile::new().unwrap();
    for (path, is_writable) in [(kept.path(), true), (Path::new("/dev/full"), true), (kept.path(), false)] {
        let (_dir, volume, file) = open(Some(Replicated::default()));
        volume.keep_last_in(File::options().read(true).write(is_writable).open(path).unwrap(), 1);
        assert_eq!([volume.set_len(&file, 1).is_ok(), volume.check().is_ok(), volume.last() == 2], [is_writable; 3]);
    }
    assert_eq!(fs::read(kept).unwrap()[1..], 2u64.to_le_bytes());
}

#[test]
fn a_hung_disk_is_visible_and_does_not_block_a_failover() {
    for is_sync in [false, true] {
        let (_dir, volume, file) = open(Some(Replicated::default()));
        let subscription = volume.subscribe().unwrap();
        thread::scope(|threads| {
            let ((enter, entered), (_release, released)) = (mpsc::channel(), mpsc::channel::<()>());
            let hang = move || {
                enter.send(()).unwrap();
                released.recv().map_err(|_| Errno::INVAL)
            };
            threads.spawn(|| if is_sync { volume.sync_with(hang) } else { volume.change(|_| Ok(hang()?)) });
            entered.recv().unwrap();
            let began = Instant::now();
            volume.sync_local(&file, Flush::Data).unwrap();
            assert!(began.elapsed() <= volume.stalled_for(), "a later call hides the hung one");
            volume.confirm(volume.request_sync());
            volume.fail(&io::ErrorKind::TimedOut.into());
            assert!(subscription.try_next().is_err() && volume.set_len(&file, 1).is_err());
            drop(subscription);
            assert_eq!(volume.close_within(Duration::ZERO).is_some(), is_sync);
        });
        assert_eq!((volume.stalled_for(), volume.close_within(Duration::ZERO)), (Duration::ZERO, Some(1)));
    }
}

#[tokio::test]
async fn settling_needs_the_local_disk_and_the_copies() {
    let (_dir, volume, _) = open(Some(Replicated { hold_responses: true }));
    // The second round has more files than stay open.
    for count in [1, 100] {
        (0..count).for_each(|name| volume.write(create(&volume, &name.to_string()), Offset::End, b"x").unwrap());
        volume.confirm(volume.last());
        assert!(!volume.is_settled());
        volume.clone().settle().await.unwrap();
        assert!(volume.is_settled());
    }
    create(&volume, "unconfirmed");
    let (settling, last) = (tokio::spawn(volume.clone().settle()), volume.last());
    volume.wanted().wait_for(|wanted| *wanted == Some(last)).await.unwrap();
    volume.fence();
    assert!(settling.await.unwrap().is_err());
}

#[tokio::test]
async fn a_response_does_not_rely_on_the_unconfirmed_state_at_open() {
    let volume = Volume::new(PathBuf::new(), Some(Replicated { hold_responses: true }));
    let mut settled = pin!(volume.clone().settle());
    assert!(is_pending(settled.as_mut()));
    volume.confirm(0);
    settled.await.unwrap();
}

#[test]
fn a_volume_that_holds_responses_keeps_no_removed_file_open() {
    let (dir, volume, _) = open(Some(Replicated { hold_responses: true }));
    let root = File::open(dir.path()).unwrap();
    let has_removed_file = || {
        let targets = fs::read_dir("/proc/self/fd").unwrap().filter_map(|fd| fd.ok()?.path().read_link().ok());
        targets.filter(|path| path.starts_with(dir.path())).any(|path| !path.exists())
    };
    for name in ["file", "new"] {
        volume.write(create(&volume, name), Offset::End, b"x").unwrap();
    }
    volume.rename(&root, "new", &root, "file").unwrap();
    assert!(!has_removed_file());
    volume.remove_file(&root, "file").unwrap();
    assert!(!has_removed_file());
}

#[test]
fn a_closed_replicated_volume_is_not_reopened_as_a_local_one() {
    let (dir, volumes) = (tempfile::tempdir().unwrap(), Volumes::default());
    let local = volumes.open(dir.path());
    assert!(Arc::ptr_eq(&local, &volumes.open(dir.path())));
    fs::write(dir.path().join("app.db"), "").unwrap();
    fs::create_dir(dir.path().join("app.db.lock")).unwrap();
    let replicated = volumes.open_replicated(dir.path(), Replicated::default()).unwrap();
    assert!(local.check().is_err() && replicated.check().is_ok() && !dir.path().join("app.db.lock").exists());
    replicated.close();
    assert!(volumes.open(dir.path()).check().is_err());
    drop(replicated);
    assert!(volumes.find(dir.path()).is_none());
}
