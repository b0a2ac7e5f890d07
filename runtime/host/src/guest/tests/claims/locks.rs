//! Tests the locks of a program's own SQLite, and those of `flock` and `fcntl`.

use std::fs;

use wasmtime_wasi::p2::bindings::filesystem::types::Advice;

use super::*;
use crate::files::claims::file_locks::{OF_DESCRIPTOR, OF_INSTANCE, RANGES_MAX, START_BITS};
use crate::files::claims::locks::REQUEST_OFFSET;

const ROLLBACK: &[u8] = b"SQLite format 3\0\x10\0\x01\x01";
const WAL: &[u8] = b"SQLite format 3\0\x10\0\x02\x02";

impl Instance {
    async fn with_database(dir: &Path, volumes: &Volumes) -> Self {
        let mut guest = Self::new(dir, volumes);
        guest.create(0, "db").await;
        guest
    }

    async fn lock(&mut self) -> Result<(), ErrorCode> {
        let dir = self.fd(0);
        code(self.files().create_directory_at(dir, "db.lock".into()).await)
    }

    async fn unlock(&mut self) {
        let dir = self.fd(0);
        self.files().remove_directory_at(dir, "db.lock".into()).await.unwrap();
    }

    async fn request(&mut self, request: u64) -> ErrorCode {
        let file = self.fd(MOUNTS);
        code(self.files().advise(file, REQUEST_OFFSET, request, Advice::Normal).await).unwrap_err()
    }
}

#[tokio::test]
async fn only_the_lock_directory_of_an_open_database_can_be_stale() {
    let exists = Err(ErrorCode::Exist);
    // The file, whether it is open, another file, the result, and whether the directory exists afterward.
    let cases: [(&[u8], _, _, _, _); 9] = [
        (ROLLBACK, true, "other", Ok(()), true),
        (ROLLBACK, true, "db-journal", Ok(()), false),
        (b"", true, "db-journal", Ok(()), false),
        (WAL, true, "db-wal", Ok(()), true),
        (ROLLBACK, true, "db-wal", Err(ErrorCode::Unsupported), true),
        (ROLLBACK, true, "db.lock/owner", exists, true),
        (ROLLBACK, false, "other", exists, true),
        (b"", true, "other", exists, true),
        (b"some text", true, "db-journal", exists, true),
    ];
    for (row, (content, is_open, other, expected, remains)) in cases.into_iter().enumerate() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("db.lock")).unwrap();
        fs::write(dir.path().join("db"), content).unwrap();
        fs::write(dir.path().join(other), "x").unwrap();
        let mut guest = Instance::new(dir.path(), &Volumes::default());
        guest.create(0, if is_open { "db" } else { "other" }).await;
        assert_eq!((guest.lock().await, dir.path().join("db.lock").exists()), (expected, remains), "{row}");
    }
}

#[tokio::test]
async fn locks_exclude_each_other_until_their_instance_ends() {
    let (dir, volumes) = (tempfile::tempdir().unwrap(), Volumes::default());
    let _claim = volumes.open(dir.path());
    fs::write(dir.path().join("db"), ROLLBACK).unwrap();
    let start = || Instance::with_database(dir.path(), &volumes);
    let (mut first, mut second, mut levels) = (start().await, start().await, [start().await, start().await]);
    first.lock().await.unwrap();
    assert_eq!([first.lock().await, second.lock().await], [Err(ErrorCode::Exist); 2]);
    assert_eq!(levels[0].request(1).await, ErrorCode::Busy);
    drop(first);
    second.lock().await.unwrap();
    second.unlock().await;

    let (yes, no) = (ErrorCode::Already, ErrorCode::Busy);
    let writer_waits = [(0, 1, yes), (0, 2, yes), (1, 1, yes), (1, 6, no), (1, 2, no), (0, 4, no)];
    let writer_commits = [(1, 0, yes), (1, 1, no), (0, 4, yes), (0, 5, yes), (1, 1, yes), (1, 6, yes)];
    for (step, (who, request, answer)) in writer_waits.into_iter().chain(writer_commits).enumerate() {
        assert_eq!(levels[who].request(request).await, answer, "{step}");
    }
    assert_eq!(second.lock().await, Err(ErrorCode::Exist));
    drop(levels);
    second.lock().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_unconfirmed_commit_is_confirmed_before_it_is_read() {
    let (dir, volumes) = (tempfile::tempdir().unwrap(), Volumes::default());
    let volume = replicated(&volumes, dir.path());
    let start = || Instance::with_database(dir.path(), &volumes);
    let (mut guest, mut other) = (start().await, start().await);
    guest.create(0, "db-journal").await;
    volume.confirm(volume.request_sync());
    let mount = guest.fd(0);
    guest.files().unlink_file_at(mount, "db-journal".into()).await.unwrap_err();
    assert_eq!((other.lock().await, guest.request(1).await), (Err(ErrorCode::Io), ErrorCode::Io));
    volume.confirm(volume.last());
    assert_eq!(guest.request(1).await, ErrorCode::Already);
}

impl Instance {
    /// Makes a request such as `flock exclusive`, `posix write 0 10` or `close`.
    async fn ask(&mut self, file: usize, request: &str) -> ErrorCode {
        let fd = self.fd(file);
        let (offset, len, advice) = match request.split(' ').collect::<Vec<_>>()[..] {
            ["close"] => {
                HostDescriptor::drop(&mut self.files(), Resource::new_own(fd.rep())).unwrap();
                return ErrorCode::Already;
            }
            ["flock", "shared"] => (REQUEST_OFFSET, 8, Advice::Normal),
            ["flock", "exclusive"] => (REQUEST_OFFSET, 9, Advice::Normal),
            ["flock", "unlock"] => (REQUEST_OFFSET, 10, Advice::Normal),
            [owner, action, start, len] => {
                let tag = if owner == "posix" { OF_INSTANCE } else { OF_DESCRIPTOR };
                let advice = match action {
                    "read" => Advice::Sequential,
                    "write" => Advice::Random,
                    "test" => Advice::DontNeed,
                    _ => Advice::Normal,
                };
                (tag << START_BITS | start.parse::<u64>().unwrap(), len.parse().unwrap(), advice)
            }
            _ => unreachable!(),
        };
        code(self.files().advise(fd, offset, len, advice).await).unwrap_err()
    }

    async fn open_for_reading(&mut self, mount: usize, name: &str) -> usize {
        let dir = self.fd(mount);
        let opened =
            self.files().open_at(dir, PathFlags::empty(), name.into(), OpenFlags::empty(), DescriptorFlags::READ).await;
        self.fds.push(opened.unwrap().rep());
        self.fds.len() - 1
    }
}

#[tokio::test]
async fn file_locks_follow_the_rules_of_linux() {
    // Each instance has a file open twice (0, 1), and then for reading (2) and its directory (3). `!` marks a conflict.
    for steps in [
        "a0 flock exclusive, b0 flock shared!, a1 flock shared!, a0 flock shared, b2 flock shared, a0 flock exclusive!",
        "a2 flock exclusive, b0 flock exclusive!, a2 close, b0 flock exclusive, b0 flock unlock, a0 flock exclusive",
        "a3 flock exclusive, b3 flock exclusive!, a3 close, b3 flock exclusive",
        "a0 posix write 0 10, a1 posix write 5 10, b0 posix read 14 1!, b0 posix test 9 1!, b0 posix write 15 0",
        "a2 posix read 0 0, a0 posix write 0 0, b0 posix read 99 1!, a1 close, b0 posix write 0 0",
        "a0 ofd write 0 10, a1 ofd write 9 1!, a1 close, b0 ofd read 0 1!, a0 ofd unlock 0 5, b0 ofd read 0 5, b0 ofd read 5 1!",
        "a0 flock exclusive, b0 posix write 0 0",
    ] {
        let (dir, volumes) = (tempfile::tempdir().unwrap(), Volumes::default());
        let mut guests = [(); 2].map(|()| Instance::new(dir.path(), &volumes));
        for guest in &mut guests {
            guest.create(0, "f").await;
            guest.create(0, "f").await;
            guest.open_for_reading(0, "f").await;
            guest.open_for_reading(0, ".").await;
        }
        for step in steps.split(", ") {
            let guest = &mut guests[usize::from(step.starts_with('b'))];
            let file = MOUNTS + step[1..2].parse::<usize>().unwrap();
            let expected = if step.ends_with('!') { ErrorCode::Busy } else { ErrorCode::Already };
            assert_eq!(guest.ask(file, step[3..].trim_end_matches('!')).await, expected, "{step} in: {steps}");
        }
        drop(guests);
        let mut next = Instance::new(dir.path(), &volumes);
        let file = next.create(0, "f").await;
        for request in ["flock exclusive", "posix write 0 0"] {
            assert_eq!(next.ask(file, request).await, ErrorCode::Already, "after: {steps}");
        }
    }
}

#[tokio::test]
async fn locks_of_ranges_have_a_limit_and_need_the_right_mode() {
    let dir = tempfile::tempdir().unwrap();
    let mut guest = Instance::new(dir.path(), &Volumes::default());
    let file = guest.create(0, "f").await;
    let reader = guest.open_for_reading(0, "f").await;
    assert_eq!(guest.ask(reader, "posix write 0 0").await, ErrorCode::BadDescriptor);
    assert_eq!(guest.ask(0, "flock shared").await, ErrorCode::NoLock, "a preopened directory");
    let shared = guest.open_for_reading(2, "f").await;
    assert_eq!(guest.ask(shared, "flock exclusive").await, ErrorCode::NoLock, "it could be an image volume");
    assert_eq!(guest.ask(shared, "flock shared").await, ErrorCode::Already);
    for number in 0..=RANGES_MAX {
        let expected = if number < RANGES_MAX { ErrorCode::Already } else { ErrorCode::NoLock };
        assert_eq!(guest.ask(file, &format!("ofd write {} 3", number * 4)).await, expected, "{number}");
    }
    for (request, expected) in [
        ("ofd unlock 1 1", ErrorCode::NoLock),
        ("ofd unlock 0 8", ErrorCode::Already),
        ("posix read 0 1", ErrorCode::Already),
    ] {
        assert_eq!(guest.ask(file, request).await, expected, "{request}");
    }
}
