//! Volumes that are cheap to make, but whose lengths, depth or number of names are large.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

use dhow_types::Rng;
use rustix::fs::OFlags;
use rustix::io::Errno;

use super::guest::{Guest, State};
use super::{BLOCK_BYTES, LIMITS, follow, in_memory, level, promoted, seeds};
use crate::copy::survey::{Walk, survey};
use crate::shape::{FILE_BYTES_MAX, HARD_LINKS_MAX, NAMES_MAX, Names, TEXT_BYTES_MAX};
use crate::{
    CopyError, Limits, Offset, PAGE_BYTES, Position, Replica, Replicated, Scrub, Usage, Volumes, clone_dir,
    read_archive, snapshot, write_archive,
};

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

fn errno<T>(result: std::io::Result<T>) -> Option<Errno> {
    result.err().map(|error| Errno::from_io_error(&error).unwrap())
}

fn replicated(dir: &Path, seed: u64) -> Guest {
    let mut guest = Guest::new(dir, seed);
    guest.volume = Volumes::default().open_replicated(dir, Replicated::default()).unwrap();
    guest
}

#[test]
fn the_longest_file_takes_only_its_data_in_every_kind_of_copy() {
    const TWO_PAGES: Limits = Limits::new(2 * PAGE_BYTES);
    let disk = tempfile::tempdir().unwrap();
    let [primary, copy, plain, frozen, restored] = ["a", "b", "c", "d", "e"].map(|name| disk.path().join(name));
    let (mut guest, mut replica) = (Guest::new(&primary, 0), Replica::open(&copy, TWO_PAGES).unwrap());
    guest.write("sparse", 1 << 40, 1);
    level(&mut guest, &mut replica);
    let (volume, file) = (guest.volume.clone(), guest.open("sparse").unwrap());
    volume.write(&file, Offset::At(FILE_BYTES_MAX - 3), b"end").unwrap();
    assert_eq!(errno(volume.set_len(&file, FILE_BYTES_MAX + 1)), Some(Errno::FBIG));
    for at in [Offset::At(FILE_BYTES_MAX), Offset::End] {
        assert_eq!(errno(volume.write(&file, at, b"x")), Some(Errno::FBIG));
    }
    follow(&mut guest, &mut replica).unwrap();
    assert!(replica.manifest().unwrap().len() < 1000);

    let mut archive = Vec::new();
    snapshot(&volume, &frozen, TWO_PAGES).unwrap();
    write_archive(&frozen, &mut archive, TWO_PAGES).unwrap();
    assert!(archive.len() < 10_000);
    read_archive(&archive[..], &restored, TWO_PAGES).unwrap();

    level(&mut guest, &mut replica);
    guest.write("sparse", 0, 1);
    assert!(matches!(follow(&mut guest, &mut replica), Err(CopyError::TooLarge { .. })), "filling a hole is free");
    replica.promote(&plain).unwrap();
    for dir in [plain, frozen, restored] {
        let mut end = [0; 4];
        let read = File::open(dir.join("sparse")).unwrap().read_at(&mut end, FILE_BYTES_MAX - 3).unwrap();
        assert!(end[..read] == *b"end" && Usage::of(&dir).unwrap().allocated < BLOCK_BYTES);
    }
}

#[test]
fn a_copy_counts_what_its_disk_holds_and_never_more_than_its_primary() {
    for seed in seeds(3) {
        let (memory, mut rng) = (in_memory(), Rng::new(seed));
        let [primary, copy] = ["primary", "copy"].map(|name| memory.path().join(name));
        let (mut guest, mut replica) = (Guest::new(&primary, seed), Replica::open(&copy, LIMITS).unwrap());
        let file = guest.open("file").unwrap();
        for round in 0..30 {
            level(&mut guest, &mut replica);
            for _ in 0..8 {
                let [offset, len] =
                    [150, 9].map(|max| rng.below(max) * PAGE_BYTES + rng.below(2) * rng.below(PAGE_BYTES));
                match rng.below(5) {
                    0 => guest.volume.set_len(&file, offset).unwrap(),
                    1 => guest.volume.write(&file, Offset::At(offset), &vec![0; len as usize]).unwrap(),
                    _ => guest.write("file", offset, len),
                }
            }
            if round % 2 == 0 {
                follow(&mut guest, &mut replica).unwrap();
            } else {
                level(&mut guest, &mut replica);
            }
            let counted = replica.bytes();
            drop(replica);
            replica = Replica::open(&copy, LIMITS).unwrap();
            let [original, stored] = [&primary, &copy.join("files")].map(|dir| Usage::of(dir).unwrap().allocated);
            assert_eq!((replica.bytes(), stored), (counted, counted.next_multiple_of(PAGE_BYTES)), "{seed} {round}");
            assert!(stored <= original, "seed {seed}, round {round}");
            assert_eq!(replica.scrub(u64::MAX).unwrap(), Scrub::Done);
        }
        assert_eq!(promoted(replica), State::read(&primary));
    }
}

#[test]
fn a_primary_keeps_count_of_its_names() {
    for seed in seeds(4) {
        let memory = in_memory();
        let mut guest = replicated(memory.path(), seed);
        for round in 0..40 {
            guest.run(10);
            let [from, to] = [["a", "longer"], ["longer", "b"]][round % 2];
            if round % 3 == 0 {
                guest.volume.link(&guest.root, from, &guest.root, to).ok();
            }
            guest.volume.rename(&guest.root, from, &guest.root, to).ok();
            let counted = replicated(memory.path(), 0).volume.state.lock().names;
            assert_eq!(guest.volume.state.lock().names, counted, "seed {seed}, round {round}");
        }
    }
}

#[test]
fn a_primary_refuses_the_names_that_a_copy_would_and_stays_writable() {
    for full in [Names { count: NAMES_MAX, text_bytes: 2 }, Names { count: 2, text_bytes: TEXT_BYTES_MAX }] {
        let memory = in_memory();
        let mut guest = replicated(memory.path(), 0);
        let (volume, root) = (guest.volume.clone(), &guest.root.try_clone().unwrap());
        guest.write("f", 0, 1);
        volume.create_dir(root, "d").unwrap();
        volume.state.lock().names = full;
        let attempts = [
            guest.open("n").map(drop),
            volume.create_dir(root, "n"),
            volume.symlink("f", root, "n"),
            volume.link(root, "f", root, "n"),
        ];
        assert_eq!(attempts.map(errno), [Some(Errno::NOSPC); 4]);
        assert!(!volume.take_disk_full());
        volume.create_dirs(root, "d").unwrap();
        assert_eq!(volume.rename(root, "d", root, "longer").is_ok(), full.text_bytes < TEXT_BYTES_MAX);
        guest.write("f", 1, 1);
        volume.rename(root, "f", root, "g").unwrap();
        volume.remove_file(root, "g").unwrap();
        guest.write("n", 0, 1);
    }
}

#[test]
fn a_file_gets_no_more_links_than_a_copy_accepts() {
    let memory = in_memory();
    let guest = Guest::new(memory.path(), 0);
    guest.open("0").unwrap();
    let link = |index: u64| errno(guest.volume.link(&guest.root, "0", &guest.root, index.to_string()));
    let refused = (1..=HARD_LINKS_MAX).find_map(|index| Some((index, link(index)?)));
    assert_eq!(refused, Some((HARD_LINKS_MAX, Errno::MLINK)));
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
    let tree = survey(&root, LIMITS, || Ok(Vec::new()), &mut |_, _, error| Err(error)).unwrap();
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
