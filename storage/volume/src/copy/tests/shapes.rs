//! Volumes that are cheap to make, but whose lengths, depth or number of names are large.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

use rustix::fs::OFlags;

use super::guest::{Guest, State};
use super::{BLOCK_BYTES, LIMITS, in_memory, level, promoted};
use crate::copy::survey::{Walk, survey};
use crate::{CopyError, Limits, Position, Replica, Scrub, clone_dir};

/// Returns the bytes that this thread has read so far.
fn bytes_read() -> u64 {
    let counters = fs::read_to_string("/proc/thread-self/io").unwrap();
    counters.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse().unwrap()
}

#[test]
fn holes_are_neither_read_nor_filled() {
    const PAGES: u64 = 16;
    let memory = in_memory();
    let [primary, plain, dir] = ["primary", "plain", "copy"].map(|name| memory.path().join(name));
    let mut guest = Guest::new(&primary, 0);
    let offsets = (0..PAGES).map(|page| page * (LIMITS.bytes / PAGES) + 3 * 4096);
    offsets.clone().for_each(|offset| guest.write("sparse", offset, 1));
    let original = guest.open("sparse").unwrap();
    guest.volume.set_len(&original, LIMITS.bytes).unwrap();

    let before = bytes_read();
    clone_dir(&primary, &plain, LIMITS).unwrap();
    let mut replica = Replica::demote(&plain, &dir, Position::default(), LIMITS).unwrap();
    assert_eq!(level(&mut guest, &mut replica), 0);
    assert_eq!(replica.scrub(2 * PAGES * BLOCK_BYTES).unwrap(), Scrub::Done);
    assert!(bytes_read() - before < 16 * PAGES * BLOCK_BYTES);

    replica.promote(&plain).unwrap();
    let copied = File::open(plain.join("sparse")).unwrap();
    let [expected, found] = [&original, &copied].map(|file| {
        let byte = |offset| {
            let mut byte = [0];
            file.read_exact_at(&mut byte, offset).map(|()| byte).unwrap()
        };
        let metadata = file.metadata().unwrap();
        (metadata.len(), metadata.blocks(), offsets.clone().map(byte).collect::<Vec<_>>())
    });
    assert_eq!(found, expected);
}

#[test]
fn a_hole_is_compared_with_data_on_the_other_side() {
    let memory = in_memory();
    let mut guest = Guest::new(&memory.path().join("primary"), 0);
    let mut replica = Replica::open(&memory.path().join("copy"), LIMITS).unwrap();
    guest.write("file", 2 * BLOCK_BYTES, 10);
    level(&mut guest, &mut replica);
    let file = guest.open("file").unwrap();
    [0, 9 * BLOCK_BYTES].into_iter().for_each(|len| guest.volume.set_len(&file, len).unwrap());
    level(&mut guest, &mut replica);

    let stored = fs::read_dir(memory.path().join("copy/files")).unwrap().next().unwrap().unwrap().path();
    File::options().write(true).open(stored).unwrap().write_all_at(b"damage", 5 * BLOCK_BYTES).unwrap();
    assert!(matches!(replica.scrub(u64::MAX), Err(CopyError::Damaged(_))));
    assert_eq!(level(&mut guest, &mut replica), BLOCK_BYTES);
    assert_eq!(promoted(replica), State::read(guest.volume.dir()));
}

#[test]
fn a_former_primary_beyond_the_limits_becomes_a_copy_again() {
    const FEW: Limits = Limits { bytes: 1000, names: 2 };
    type Excess = fn(&Path);
    let cases: [Excess; 2] = [
        |dir| ["a", "b", "c"].into_iter().for_each(|name| fs::write(dir.join(name), name).unwrap()),
        |dir| File::create(dir.join("file")).unwrap().set_len(16 << 40).unwrap(),
    ];
    for excess in cases {
        let memory = in_memory();
        let plain = memory.path().join("plain");
        fs::create_dir(&plain).unwrap();
        excess(&plain);
        let mut guest = Guest::new(&memory.path().join("primary"), 0);
        guest.write("file", 0, 10);
        let mut replica = Replica::demote(&plain, &memory.path().join("copy"), Position::default(), FEW).unwrap();
        let (manifest, from) = (replica.manifest().unwrap(), guest.subscribe());
        let send = |frame| replica.append(&frame).map_err(std::io::Error::other);
        crate::catch_up(guest.volume.dir(), &manifest, from, FEW, || Ok(Vec::new()), send).unwrap();
        assert_eq!(promoted(replica), State::read(guest.volume.dir()));
    }
}

/// A walk that started at the root for each of these files would be quadratic in the depth.
#[test]
fn a_walk_returns_to_a_directory_from_below() {
    let memory = in_memory();
    fs::create_dir_all(memory.path().join("z/z/z/z")).unwrap();
    ["z/a", "z/z/a", "z/z/z/a", "z/z/z/z/a"].iter().for_each(|file| fs::write(memory.path().join(file), "").unwrap());
    let root = File::open(memory.path()).unwrap();
    let tree = survey(&root, LIMITS, || Ok(Vec::new())).unwrap();
    let (mut walk, mut opened) = (Walk::new(&root, tree.root), BTreeMap::new());
    while let Some(step) = walk.next() {
        opened.insert(step.file, walk.open(&step, OFlags::PATH).unwrap().is_some());
        walk.descend(&step, &tree.node(step.file).entries);
        if step.name == "a" && memory.path().join("z").exists() {
            fs::rename(memory.path().join("z"), memory.path().join("moved")).unwrap();
        }
    }
    assert_eq!(opened.into_values().collect::<Vec<_>>(), [true; 9]);
}
