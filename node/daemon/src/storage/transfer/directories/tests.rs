use dhow_volume::{Position, Replica};

use super::*;

struct Node {
    root: tempfile::TempDir,
    directories: Directories,
}

fn volume(handle: &str) -> Place {
    Place::Volume(handle.to_owned())
}

fn used(place: Place) -> Source {
    Source { place, is_unused: false }
}

impl Node {
    /// A node with the volume `a`.
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("volumes/a/app.db.lock")).unwrap();
        fs::write(root.path().join("volumes/a/app.db"), b"SQLite format 3\0pages").unwrap();
        Self { directories: Directories::new(Layout::new(root.path()), Volumes::default()), root }
    }

    fn run(&self, request: &Request, room: u64, input: impl Read) -> Result<Outcome, String> {
        let outcome = self.directories.run(request, &|_| room, input, io::sink());
        for dir in ["transfers", "volumes/.replication/transfers"] {
            assert_eq!(self.names(dir), [""; 0], "{request:?} leaves no scratch data");
        }
        outcome
    }

    fn copy(&self, from: Source, to: Place) -> Result<Outcome, String> {
        self.run(&Request::Copy { from, to }, u64::MAX, io::empty())
    }

    fn archive(&self) -> Vec<u8> {
        let mut archive = Vec::new();
        self.directories.run(&Request::Export(used(volume("a"))), &|_| u64::MAX, io::empty(), &mut archive).unwrap();
        archive
    }

    fn names(&self, dir: &str) -> Vec<String> {
        let entries = fs::read_dir(self.root.path().join(dir)).into_iter().flatten();
        let names: BTreeSet<String> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.into_iter().collect()
    }
}

#[test]
fn a_snapshot_is_taken_once_and_restored_without_stale_locks() {
    let (node, snapshot) = (Node::new(), || Place::Snapshot("s".to_owned()));
    assert_eq!(node.copy(used(volume("a")), snapshot()), Ok(Outcome::Done));
    fs::write(node.root.path().join("volumes/a/later"), "").unwrap();
    assert_eq!(node.copy(used(volume("a")), snapshot()), Ok(Outcome::Present));
    assert_eq!(node.copy(used(snapshot()), volume("b")), Ok(Outcome::Done));
    assert_eq!(node.names("volumes/b"), ["app.db"]);
    for _ in 0..2 {
        assert_eq!(node.run(&Request::RemoveSnapshot("s".to_owned()), 0, io::empty()), Ok(Outcome::Done));
    }
    assert_eq!(node.copy(used(snapshot()), volume("c")).unwrap_err(), "the data of snapshot \"s\" is missing");
    assert_eq!(node.names("volumes"), [".replication", "a", "b"]);
}

#[test]
fn a_sparse_volume_on_a_separate_disk_needs_room_only_for_its_data() {
    let (node, disk) = (Node::new(), tempfile::tempdir_in("/dev/shm").unwrap());
    let volumes = node.root.path().join("volumes");
    fs::remove_dir_all(&volumes).unwrap();
    std::os::unix::fs::symlink(disk.path(), &volumes).unwrap();
    fs::create_dir(volumes.join("a")).unwrap();
    let mut file = fs::File::create(volumes.join("a/sparse")).unwrap();
    file.write_all(b"data").and_then(|()| file.set_len(2000 << 30)).unwrap();

    let (room, mut archive) = (|path: &Path| if path.starts_with(&volumes) { 4096 } else { 0 }, Vec::new());
    node.directories.run(&Request::Export(used(volume("a"))), &room, io::empty(), &mut archive).unwrap();
    node.directories.run(&Request::Import(volume("b")), &room, &archive[..], io::sink()).unwrap();
    let snapshot = Place::Snapshot("s".to_owned());
    for (from, to) in [(volume("b"), snapshot.clone()), (snapshot, volume("c"))] {
        assert_eq!(node.run(&Request::Copy { from: used(from), to }, 4096, io::empty()), Ok(Outcome::Done));
    }
    let copied = volumes.join("c/sparse").metadata().unwrap();
    assert_eq!((copied.len(), copied.blocks()), (2000 << 30, file.metadata().unwrap().blocks()));
}

#[test]
fn only_an_unused_volume_is_copied_as_an_empty_one() {
    let node = Node::new();
    assert!(node.copy(used(volume("lost")), volume("b")).unwrap_err().contains("is missing"));
    assert_eq!(node.copy(Source { place: volume("new"), is_unused: true }, volume("c")), Ok(Outcome::Done));
    assert_eq!(node.copy(Source { place: volume("a"), is_unused: true }, volume("d")), Ok(Outcome::Done));
    assert_eq!(node.names("volumes"), [".replication", "a", "c", "d"]);
    assert_eq!([node.names("volumes/c").len(), node.names("volumes/d").len()], [0, 1]);
}

#[test]
fn a_faulty_import_creates_nothing() {
    struct Interrupted;
    impl Read for Interrupted {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::Error::other("interrupted"))
        }
    }
    let node = Node::new();
    let (archive, import) = (node.archive(), Request::Import(volume("b")));
    let mut flipped = archive.clone();
    flipped[archive.len() / 2] ^= 1;
    let cases: [(Box<dyn Read>, u64, &str); 5] = [
        (Box::new(&archive[..archive.len() - 1]), u64::MAX, "is damaged"),
        (Box::new(&flipped[..]), u64::MAX, "is damaged"),
        (Box::new(archive.chain(Interrupted)), u64::MAX, "interrupted"),
        (Box::new(archive.chain(&b"x"[..])), u64::MAX, "data follows"),
        (Box::new(&archive[..]), 10, "the disk has no room"),
    ];
    for (input, room, want) in cases {
        let error = node.run(&import, room, input).unwrap_err();
        assert!(error.contains(want), "{want}: {error}");
        assert_eq!(node.names("volumes"), [".replication", "a"]);
    }
    assert_eq!(node.run(&import, u64::MAX, &archive[..]), Ok(Outcome::Done));
    assert_eq!(node.names("volumes/b"), ["app.db"]);
}

#[test]
fn only_a_replica_with_data_prevents_an_import() {
    let node = Node::new();
    let (archive, limits) = (node.archive(), Limits::new(u64::MAX));
    let [whole, unfinished] = ["b", "c"].map(|handle| node.directories.layout.replica(handle).unwrap());
    Replica::demote(&node.root.path().join("volumes/a"), &whole, Position::default(), limits).unwrap();
    Replica::open(&unfinished, limits).unwrap().manifest().unwrap();
    assert_eq!(node.run(&Request::Import(volume("b")), u64::MAX, &archive[..]), Ok(Outcome::Present));
    assert_eq!(node.run(&Request::Import(volume("c")), u64::MAX, &archive[..]), Ok(Outcome::Done));
    assert_eq!(node.names("volumes"), [".replication", "c"]);
}

#[test]
fn concurrent_copies_share_the_free_space() {
    let node = Node::new();
    let has_data = |dir: &String| node.root.path().join("transfers").join(dir).join("data").exists();
    // The disk has room for one copy.
    let room = |_: &Path| {
        if node.names("transfers").iter().any(has_data) || !node.names("snapshots").is_empty() { 0 } else { 99 }
    };
    std::thread::scope(|scope| {
        for name in ["s", "t", "u", "v"] {
            let (node, request) = (&node, Request::Copy { from: used(volume("a")), to: Place::Snapshot(name.into()) });
            scope.spawn(move || node.directories.run(&request, &room, io::empty(), io::sink()));
        }
    });
    assert_eq!(node.names("snapshots").len(), 1);

    let left = std::cell::Cell::new(u64::MAX);
    let import = Request::Import(volume("b"));
    let filled = node.directories.run(&import, &|_| left.replace(0), &node.archive()[..], io::sink());
    assert!(filled.unwrap_err().contains("the disk has no room"));
}

#[test]
fn a_source_that_moves_during_the_copy_fails_it() {
    let node = Node::new();
    let moved = node.directories.read(&volume("a"), |dir| {
        fs::rename(dir, dir.with_extension("deleted"))?;
        Ok(fs::create_dir(dir)?)
    });
    assert!(matches!(moved, Err(Fault::Moved(_))), "{moved:?}");
}

#[test]
fn a_name_cannot_leave_its_directory() {
    let node = Node::new();
    for place in ["..", "../identity", ".replication", ""]
        .map(volume)
        .into_iter()
        .chain([Place::Snapshot("../volumes/a".into())])
    {
        assert!(node.copy(used(place.clone()), volume("b")).unwrap_err().contains("invalid name"), "{place}");
        assert!(node.copy(used(volume("a")), place.clone()).unwrap_err().contains("invalid name"), "{place}");
    }
}
