//! Frames that no honest primary sends, and links that lead out of a volume.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::time::UNIX_EPOCH;

use super::guest::{Guest, State};
use super::{LIMITS, in_memory, level, promoted};
use crate::{Change, CopyError, Entry, FileId, Frame, Kind, Limits, Position, Record, Replica, catch_up, clone_dir};

const SMALL: Limits = Limits { bytes: 1000, names: 5 };
const ROOT: FileId = FileId(1);
const DIR: FileId = FileId(2);
const INNER: FileId = FileId(3);
const FILE: FileId = FileId(4);
const LINK: FileId = FileId(5);
const NEW: FileId = FileId(6);
const BEGIN: Frame = Frame::Begin { root: ROOT, mode: 0o755 };

fn entry(dir: FileId, name: &str) -> Entry {
    Entry { dir, name: name.into() }
}

fn create(dir: FileId, name: &str, file: FileId, kind: Kind) -> Change {
    Change::Create { entry: entry(dir, name), file, kind, mode: 0o6755 }
}

fn write(file: FileId, offset: u64, len: usize) -> Change {
    Change::Write { file, offset, bytes: vec![1; len].into() }
}

fn fill(change: Change) -> Frame {
    Frame::Fill { modified: UNIX_EPOCH, change }
}

fn numbered(seq: u64, change: Change) -> Frame {
    Frame::Change(Record { seq, modified: UNIX_EPOCH, change }.into())
}

fn first_catch_up() -> Vec<Frame> {
    vec![
        BEGIN,
        fill(create(ROOT, "dir", DIR, Kind::Directory)),
        fill(create(DIR, "inner", INNER, Kind::Directory)),
        fill(create(ROOT, "file", FILE, Kind::File)),
        fill(create(ROOT, "link", LINK, Kind::Symlink { target: "dir".into() })),
        fill(write(FILE, 0, 10)),
        Frame::Commit { epoch: 1, seq: 0 },
    ]
}

/// Sends `frames` to a level copy. Returns the error that ends them, and the state that the copy is left in.
fn outcome(frames: impl IntoIterator<Item = Frame>) -> (Option<String>, State) {
    let memory = in_memory();
    let mut replica = Replica::open(memory.path(), SMALL).unwrap();
    let error = first_catch_up().into_iter().chain(frames).try_for_each(|frame| replica.append(&frame)).err();
    if error.is_some() {
        assert_eq!(replica.sync().unwrap(), None, "a refused connection can still confirm");
    }
    assert!(fs::read_dir(memory.path().join("files")).unwrap().count() == 1);
    (error.map(|error| error.to_string()), promoted(replica))
}

#[test]
fn an_invalid_frame_is_refused_and_changes_nothing() {
    let new_file = |dir, name: &str| create(dir, name, NEW, Kind::File);
    let new_link = |target: &str| create(ROOT, "new", NEW, Kind::Symlink { target: target.into() });
    let rename = |name, file, to| Change::Rename { from: entry(ROOT, name), to, file };
    let bad_names = ["", ".", "..", "../escaped", "link/x", "a\0", &"n".repeat(256)].map(|name| new_file(ROOT, name));
    let changes = [
        (new_file(LINK, "x"), "unknown directory"),
        (new_file(FILE, "x"), "unknown directory"),
        (new_file(ROOT, "link"), "a new name is in use"),
        (create(ROOT, "new", ROOT, Kind::Directory), "number that is in use"),
        (new_link(""), "invalid target"),
        (new_link(&"t".repeat(4096)), "invalid target"),
        (Change::Link { entry: entry(INNER, "loop"), file: DIR }, "a link to an unknown file"),
        (Change::Remove { entry: entry(ROOT, "dir"), file: DIR }, "not empty"),
        (Change::Remove { entry: entry(ROOT, "dir"), file: FILE }, "unknown name"),
        (rename("dir", DIR, entry(INNER, "x")), "moved into itself"),
        (rename("file", FILE, entry(DIR, "inner")), "cannot replace"),
        (rename("file", FILE, entry(ROOT, "file")), "cannot replace"),
        (rename("file", FILE, entry(ROOT, "..")), "single path component"),
        (write(LINK, 0, 1), "not a regular file"),
        (write(FILE, 0, 0), "empty or too long"),
        (write(FILE, 1000, 1), "limit of 1000 bytes"),
        (write(FILE, u64::MAX, 2), "limit of 1000 bytes"),
        (Change::SetLen { file: FILE, len: 1 << 60 }, "limit of 1000 bytes"),
    ];
    let changes = changes.into_iter().chain(bad_names.map(|change| (change, "single path component")));
    let (reuse, second) = (Frame::Reuse { file: NEW, base: FILE }, fill(new_file(ROOT, "new")));
    let staged = |frames: &[Frame]| [&[BEGIN, second.clone(), fill(write(NEW, 0, 5))], frames].concat();
    let many = |index: u64| fill(create(ROOT, &index.to_string(), FileId(10 + index), Kind::Directory));
    let sequences = [
        (vec![numbered(2, write(FILE, 0, 1))], "out of sequence"),
        (vec![fill(write(FILE, 0, 1))], "out of order"),
        (vec![Frame::Commit { epoch: 2, seq: 0 }], "out of order"),
        (staged(&[numbered(1, write(FILE, 0, 1))]), "out of order"),
        (staged(&[Frame::Reuse { file: NEW, base: LINK }]), "an unknown file is reused"),
        (staged(&[reuse.clone(), fill(write(NEW, 20, 5)), reuse.clone()]), "reused twice"),
        (staged(&(0..5).map(many).collect::<Vec<_>>()), "limit of 5 names"),
        (staged(&[vec![reuse], vec![fill(write(NEW, 0, 1000)); 13_000]].concat()), "changes during a catch-up"),
    ];
    let (_, intact) = outcome([]);
    for (frames, expected) in changes.map(|(change, error)| (vec![numbered(1, change)], error)).chain(sequences) {
        let (error, state) = outcome(frames);
        assert!(error.as_ref().is_some_and(|error| error.contains(expected)), "{expected}: {error:?}");
        assert_eq!(state, intact, "{expected}");
    }
}

#[test]
fn endless_changes_use_bounded_space_and_make_no_set_user_id_file() {
    let memory = in_memory();
    let (dir, plain) = (memory.path().join("copy"), memory.path().join("plain"));
    let mut replica = Replica::open(&dir, SMALL).unwrap();
    let remove = Change::Remove { entry: entry(ROOT, "new"), file: NEW };
    let churn = [create(ROOT, "new", NEW, Kind::File), write(NEW, 0, 990), remove].into_iter().cycle();
    for frame in first_catch_up().into_iter().chain((1..6000).zip(churn).map(|(seq, change)| numbered(seq, change))) {
        replica.append(&frame).unwrap();
    }
    assert!(fs::metadata(dir.join("log")).unwrap().len() <= 512 << 10);
    assert!(fs::read_dir(dir.join("files")).unwrap().count() <= 2);
    replica.promote(&plain).unwrap();
    assert_eq!(fs::metadata(plain.join("file")).unwrap().mode() & 0o7777, 0o755);
}

#[test]
fn links_are_copied_and_never_followed() {
    let (primary, outside, memory) = (in_memory(), in_memory(), in_memory());
    fs::write(outside.path().join("secret"), "secret").unwrap();
    symlink(outside.path(), primary.path().join("dir")).unwrap();
    symlink(outside.path().join("secret"), primary.path().join("file")).unwrap();
    let (before, expected) = (State::read(outside.path()), State::read(primary.path()));
    let (dir, plain) = (memory.path().join("copy"), memory.path().join("plain"));
    clone_dir(primary.path(), &plain, LIMITS).unwrap();
    let mut replica = Replica::demote(&plain, &dir, Position::default(), LIMITS).unwrap();
    assert_eq!(level(&mut Guest::new(primary.path(), 0), &mut replica), 0);
    assert_eq!((promoted(replica), State::read(outside.path())), (expected, before));
}

#[test]
fn a_scan_does_not_follow_a_link_that_replaces_a_directory() {
    let (primary, outside, memory) = (in_memory(), in_memory(), in_memory());
    let dir = primary.path().join("dir");
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("file"), "secret").unwrap();
    let manifest = Replica::open(memory.path(), LIMITS).unwrap().manifest().unwrap();
    let send = |frame: Frame| {
        assert!(!matches!(frame.change(), Some(Change::Write { .. })), "a file outside the volume was read");
        if matches!(frame, Frame::Begin { .. }) {
            fs::rename(&dir, outside.path().join("dir"))?;
            symlink(outside.path().join("dir"), &dir)?;
        }
        Ok(())
    };
    let error = catch_up(primary.path(), &manifest, Position::default(), LIMITS, || Ok(Vec::new()), send).unwrap_err();
    assert!(matches!(error, CopyError::Io(_)), "{error}");
}
