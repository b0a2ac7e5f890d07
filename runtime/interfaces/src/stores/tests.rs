//! Tests the directories of stores.

use dhow_host::Quotas;

use super::*;
use std::os::unix::fs::symlink;
use std::path::Path;

fn place(root: &Path, read_only: bool) -> StoreLocation {
    StoreLocation {
        root: root.to_owned(),
        below: PathBuf::new(),
        read_only,
        account: Arc::default(),
        claim: None,
        is_own: false,
    }
}

#[test]
fn names_come_back_as_they_were() {
    for name in ["", "a", "a.b", ".", "..", "../../etc/passwd", "a/b", "%", "ü", "A_b-9", "\0\n", "..a"] {
        let file = encode(name).unwrap();
        assert!(!file.contains('/') && !file.starts_with('.') && !file.contains('\0'), "{file}");
        assert_eq!(decode(&file).as_deref(), Some(name), "{file}");
    }
    assert_eq!(encode(&"x".repeat(240)).unwrap(), "x".repeat(240), "the longest name of earlier releases");
    assert_eq!(decode(&encode(&"x".repeat(241)).unwrap()), None);
    assert_eq!([decode(".lock"), decode("%zz"), decode("%a"), decode("%ff")], [None, None, None, None]);
}

#[test]
fn what_is_written_is_there_and_what_was_begun_is_not() {
    let root = tempfile::tempdir().unwrap();
    assert!(place(&root.path().join("no"), true).dir(&["kv"]).is_err());
    assert!(place(root.path(), true).dir(&["kv"]).unwrap().is_none(), "what may only be read is not made");
    let dir = place(root.path(), false).dir(&["kv"]).unwrap().unwrap();
    let locked = dir.try_lock().unwrap().unwrap();
    dir.write("a/b", &b"one"[..], &locked).unwrap();
    dir.write("a/b", &b"two"[..], &locked).unwrap();
    dir.write("c", &b""[..], &locked).unwrap();
    drop(locked);
    std::fs::write(root.path().join(".dhow/kv/.new.9"), "half").unwrap();
    let dir = place(root.path(), false).dir(&["kv"]).unwrap().unwrap();
    assert_eq!(dir.names().unwrap(), ["a/b", "c"]);
    assert!(!root.path().join(".dhow/kv/.new.9").exists());
    assert_eq!(dir.read("a/b", 3).unwrap().unwrap(), b"two");
    assert!(dir.read("a/b", 2).is_err());
    let locked = dir.try_lock().unwrap().unwrap();
    dir.remove("a/b", &locked).unwrap();
    dir.remove("a/b", &locked).unwrap();
    assert_eq!(dir.read("a/b", 3).unwrap(), None);
}

#[test]
fn long_names_are_stored_listed_and_removed() {
    let root = tempfile::tempdir().unwrap();
    let (dir, path) = (place(root.path(), false).dir(&["kv"]).unwrap().unwrap(), root.path().join(".dhow/kv"));
    let (locked, long) = (dir.try_lock().unwrap().unwrap(), "x".repeat(241));
    let mut all = [file_name(&long), long.clone(), "x".repeat(NAME_BYTES_MAX), "键".repeat(27), "/\0🦀".repeat(200)];
    all.sort();
    for name in &all {
        assert_eq!(dir.read(name, 0).unwrap(), None);
        dir.write(name, &b"old"[..], &locked).unwrap();
        dir.write(name, name.as_bytes(), &locked).unwrap();
    }
    assert_eq!(dir.names().unwrap(), all);

    let too_long = "x".repeat(NAME_BYTES_MAX + 1);
    assert!(dir.write(&too_long, io::empty(), &locked).unwrap_err().to_string().contains("at most 16384 bytes"));
    assert_eq!(dir.read(&too_long, 0).unwrap(), None);
    for name in [&long, &"y".repeat(241)] {
        let unreadable = File::open(&path).unwrap();
        dir.write(name, unreadable, &locked).unwrap_err();
    }
    assert_eq!(dir.names().unwrap(), all, "a failed write changes nothing");
    std::fs::write(path.join(name_file(&file_name(&long)).unwrap()), "other").unwrap();
    assert!(dir.names().unwrap_err().to_string().contains("is damaged"));

    for name in &all {
        assert_eq!(dir.read(name, NAME_BYTES_MAX).unwrap().unwrap(), name.as_bytes());
        dir.remove(name, &locked).unwrap();
    }
    assert_eq!(dir.file_names().unwrap(), [LOCK]);
}

#[test]
fn only_a_listing_reads_the_directory() {
    use rustix::fs::inotify::{self, CreateFlags, WatchFlags};

    let root = tempfile::tempdir().unwrap();
    let (open, path) = (|| place(root.path(), false).dir(&["kv"]).unwrap().unwrap(), root.path().join(".dhow/kv"));
    open();
    let events = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).unwrap();
    inotify::add_watch(&events, &path, WatchFlags::ACCESS).unwrap();
    let was_listed = || {
        let mut buffer = [std::mem::MaybeUninit::uninit(); 4096];
        let mut reader = inotify::Reader::new(&events, &mut buffer);
        std::iter::from_fn(|| Some(reader.next().ok()?.file_name().is_none())).any(|is_directory| is_directory)
    };
    for name in ["a".to_owned(), "a".repeat(1024)] {
        std::fs::write(path.join(UNFINISHED), "left by a crash").unwrap();
        let dir = open();
        assert!(!dir.has_unfinished());
        std::fs::write(path.join(UNFINISHED), "left by a crash of another node").unwrap();
        let locked = dir.try_lock().unwrap().unwrap();
        dir.write(&name, &b"1"[..], &locked).unwrap();
        assert_eq!(dir.read(&name, 1).unwrap().unwrap(), b"1");
        dir.remove(&name, &locked).unwrap();
    }
    assert!(!was_listed());
    open().names().unwrap();
    assert!(was_listed());
}

#[test]
fn a_store_on_a_volume_in_memory_can_be_full() {
    let root = tempfile::tempdir().unwrap();
    let account = Arc::new(FileAccount::new(&Quotas::default(), &[(root.path().to_owned(), 64 << 10)]));
    let dir = StoreLocation { account, ..place(root.path(), false) }.dir(&["kv"]).unwrap().unwrap();
    let locked = dir.try_lock().unwrap().unwrap();
    let error = dir.write("a", &[1; 100_000][..], &locked).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    assert!(dir.names().unwrap().is_empty());
    dir.write("a", &[1; 20_000][..], &locked).unwrap();
}

#[test]
fn handles_of_a_store_share_its_directory_and_open_stores_are_limited() {
    let root = tempfile::tempdir().unwrap();
    let stores = Stores::new([], Some(root.path().to_owned()), Arc::default());
    let first = stores.open("kv", "").unwrap().unwrap();
    stores.open.lock().extend((1..OPEN_STORES_MAX).map(|n| ((None, "kv", n.to_string()), Arc::downgrade(&first))));
    assert!(Arc::ptr_eq(&first, &stores.open("kv", "").unwrap().unwrap()));
    assert!(stores.open("kv", "another").unwrap_err().to_string().contains("at most 256"));
    drop(first);
    assert!(stores.open("kv", "another").is_ok());
}

#[test]
fn links_are_not_followed() {
    let (root, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    std::fs::write(outside.path().join("secret"), "secret").unwrap();
    symlink(outside.path(), root.path().join(".dhow")).unwrap();
    assert!(place(root.path(), false).dir(&["kv"]).is_err());
    std::fs::remove_file(root.path().join(".dhow")).unwrap();
    let dir = place(root.path(), false).dir(&["kv"]).unwrap().unwrap();
    symlink(outside.path().join("secret"), root.path().join(".dhow/kv/key")).unwrap();
    assert!(dir.read("key", 100).is_err());
    let locked = dir.try_lock().unwrap().unwrap();
    dir.write("key", &b"mine"[..], &locked).unwrap();
    assert_eq!(std::fs::read_to_string(outside.path().join("secret")).unwrap(), "secret");
    assert_eq!(dir.read("key", 100).unwrap().unwrap(), b"mine");
}

#[test]
fn who_waits_for_others_takes_no_thread_and_has_an_end() {
    let root = tempfile::tempdir().unwrap();
    let dir = Arc::new(place(root.path(), false).dir(&["kv"]).unwrap().unwrap());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .max_blocking_threads(1)
        .build()
        .unwrap();
    runtime.block_on(async {
        let locked = dir.try_lock().unwrap().unwrap();
        let write = |dir: &Dir, locked: &Locked| dir.write("a", &b"1"[..], locked).unwrap();
        let late = change(&dir, write).await.unwrap_err();
        assert_eq!(late.to_string(), "timed out after 30 s waiting for other writers");
        let of = dir.clone();
        let waits = tokio::spawn(async move { change(&of, write).await });
        sleep(Duration::from_millis(WRITE_RETRY.delay_ms(0))).await;
        let of = dir.clone();
        assert_eq!(blocking(move || of.read("a", 1)).await.unwrap(), None);
        drop(locked);
        waits.await.unwrap().unwrap();
    });
    assert_eq!(dir.read("a", 1).unwrap().unwrap(), b"1");
}
