//! Tests the locks of a program's own SQLite.

use std::fs;

use wasmtime_wasi::p2::bindings::filesystem::types::Advice;

use super::*;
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
