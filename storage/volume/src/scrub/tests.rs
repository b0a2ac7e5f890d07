use std::sync::Arc;

use super::*;
use crate::{Crossing, Damage, Offset, Volumes};

const FILE_BYTES: u64 = 600 * PAGE_BYTES + 100;

/// An agent with one volume, which has the file `f`.
struct Node {
    volumes: Volumes,
    volume: Arc<Volume>,
    root: tempfile::TempDir,
}

impl Node {
    fn new() -> Self {
        let root = tempfile::tempdir_in("/dev/shm").unwrap();
        fs::create_dir(root.path().join("v")).unwrap();
        let mut node = Self { volumes: Volumes::default(), volume: Volume::unmanaged(), root };
        node.restart(1);
        // Appends that end within pages.
        for part in vec![7; FILE_BYTES as usize].chunks(30_000) {
            node.volume.write(node.open(), Offset::End, part).unwrap();
        }
        node
    }

    /// Loses all that is not stored.
    fn restart(&mut self, generation: u64) {
        self.volumes = Volumes::default();
        self.volumes.keep_records_in(self.root.path().to_owned(), generation);
        self.volume = self.volumes.open(&self.path("v"));
    }

    fn path(&self, path: &str) -> PathBuf {
        self.root.path().join(path)
    }

    fn open(&self) -> File {
        self.volume.open(File::open(self.path("v")).unwrap(), "f", OFlags::RDWR | OFlags::CREATE).unwrap()
    }

    fn write(&self, offset: u64, len: u64) {
        self.volume.write(self.open(), Offset::At(offset), &vec![9; len as usize]).unwrap();
    }

    fn write_outside(&self, path: &str, offset: u64) {
        File::options().write(true).open(self.path(path)).unwrap().write_all_at(&[0x55], offset).unwrap();
    }

    fn save(&self) {
        self.volumes.save_checksums();
    }

    fn finds_damage(&self) -> bool {
        self.volumes.scrub(self.volume.dir(), &mut |_| Ok(())).unwrap();
        self.volumes.damage(self.volume.dir()) == [("f".into(), Damage::File)]
    }

    fn rename(&self, from: &str, to: &str) {
        let other = Volume::unmanaged();
        let sides = [self.volume.cross().unwrap(), other.cross().unwrap()];
        fs::rename(self.path(from), self.path(to)).unwrap();
        Crossing::renamed(sides, File::open(self.root.path()).unwrap(), to);
    }
}

type History = fn(&mut Node);

#[test]
fn a_changed_byte_is_found_wherever_its_checksum_is_known() {
    let cases: [(&[&str], u64, bool); 10] = [
        (&[], 30_000, true),
        (&[], FILE_BYTES - 1, true),
        (&["write a page"], 5, true),
        (&["write a byte"], 5, true),
        (&["truncate"], 5, true),
        (&["save", "restart"], 5, true),
        (&["save", "write a byte", "restart"], 2 << 20, true),
        (&["save", "write a byte", "restart"], 5000, false),
        (&["save", "run an earlier release"], 5, false),
        (&["save", "run an earlier release", "scrub"], 5, true),
    ];
    for (history, offset, is_found) in cases {
        let mut node = Node::new();
        for step in history {
            match *step {
                "write a page" => node.write(0, PAGE_BYTES),
                "write a byte" => node.write(10, 1),
                "truncate" => node.volume.set_len(node.open(), 100).unwrap(),
                "scrub" => assert!(!node.finds_damage()),
                "save" => node.save(),
                "restart" => node.restart(1),
                _ => node.restart(2),
            }
        }
        node.write_outside("v/f", offset);
        assert_eq!(node.finds_damage(), is_found, "{history:?} {offset}");
    }
}

#[test]
fn a_write_to_a_part_of_a_damaged_page_does_not_hide_the_damage() {
    for flags in [OFlags::RDWR, OFlags::WRONLY] {
        let node = Node::new();
        let file = node.volume.open(File::open(node.path("v")).unwrap(), "f", flags).unwrap();
        node.volume.write(&file, Offset::At(PAGE_BYTES - 2), b"across").unwrap();
        assert!(!node.finds_damage());
        node.write_outside("v/f", 500);
        node.volume.write(&file, Offset::At(0), b"header").unwrap();
        assert!(node.finds_damage());
        node.volume.write(&file, Offset::At(0), b"again").unwrap();
        assert_eq!(node.volume.damage().len(), 1);
    }
}

#[test]
fn a_file_that_has_lost_its_end_is_damaged() {
    for len in [100, 64 * PAGE_BYTES] {
        let node = Node::new();
        node.open().set_len(len).unwrap();
        assert!(node.finds_damage(), "{len}");
        assert!(!node.volume.repairs().iter_mut().any(|repair| repair.offer(vec![vec![7; PAGE]])), "{len}");
    }
}

#[test]
fn damage_is_reported_until_the_page_is_written_or_the_file_is_gone() {
    let ends: [History; 3] = [
        |node| node.write(0, PAGE_BYTES),
        |node| node.volume.set_len(node.open(), 0).unwrap(),
        |node| node.volume.remove_file(File::open(node.path("v")).unwrap(), "f").unwrap(),
    ];
    for end in ends {
        let mut node = Node::new();
        node.write_outside("v/f", 5);
        assert!(node.finds_damage());
        node.restart(1);
        node.write(PAGE_BYTES, PAGE_BYTES);
        assert_eq!(node.volume.damage().len(), 1);
        end(&mut node);
        assert_eq!(node.volume.damage(), []);
    }
}

#[test]
fn known_damage_outlasts_the_loss_of_its_checksum_unless_the_page_was_written() {
    for (written, generation, remains) in [(5, 1, true), (5, 2, true), (0, 1, false)] {
        let mut node = Node::new();
        node.write_outside("v/f", 5);
        assert!(node.finds_damage());
        node.write(written * PAGE_BYTES, PAGE_BYTES);
        node.restart(generation);
        assert_eq!((node.finds_damage(), node.volume.repairs().len()), (remains, remains.into()), "{written}");
    }
}

#[test]
fn a_damaged_file_that_is_renamed_is_soon_found_again() {
    let node = Node::new();
    node.write_outside("v/f", 5);
    assert!(node.finds_damage() && !node.volumes.needs_checksums(node.volume.dir()));
    let dir = File::open(node.path("v")).unwrap();
    node.volume.rename(&dir, "f", &dir, "g").unwrap();
    assert!(node.volumes.needs_checksums(node.volume.dir()) && !node.finds_damage());
    assert!(node.volume.damage() == [("g".into(), Damage::File)] && !node.volumes.needs_checksums(node.volume.dir()));
}

#[test]
fn no_lost_or_damaged_checksum_looks_like_damage() {
    const LOG: &str = ".replication/checksums/v";
    let mut node = Node::new();
    node.save();
    node.write(0, PAGE_BYTES);
    let stored = fs::read(node.path(LOG)).unwrap();
    // The last bytes are the mark of that write.
    for offset in (0..stored.len()).step_by(97).chain(stored.len() - 55..stored.len()) {
        let mut damaged = stored.clone();
        damaged[offset] ^= 4;
        fs::write(node.path(LOG), damaged).unwrap();
        node.restart(1);
        assert!(node.volumes.needs_checksums(node.volume.dir()) && !node.finds_damage(), "{offset}");
    }
    // While the agent runs, it loses only the damaged part, and stores it again.
    node.write_outside(LOG, 100);
    assert!(!node.finds_damage());
    node.restart(1);
    node.write_outside("v/f", 5);
    assert!(!node.volumes.needs_checksums(node.volume.dir()) && node.finds_damage());
}

#[test]
fn many_scattered_writes_cost_few_marks() {
    let mut node = Node::new();
    let dir = File::open(node.path("v")).unwrap();
    let write_all = |node: &Node, byte| {
        for name in 0..200 {
            let file = node.volume.open(&dir, name.to_string(), OFlags::WRONLY | OFlags::CREATE).unwrap();
            node.volume.write(file, Offset::At(0), &[byte]).unwrap();
        }
    };
    let log_bytes = |node: &Node| node.path(".replication/checksums/v").metadata().unwrap().len();
    write_all(&node, 1);
    node.save();
    let before = log_bytes(&node);
    write_all(&node, 2);
    assert_eq!(log_bytes(&node) - before, 64 * 55);
    node.restart(1);
    assert!(!node.finds_damage() && node.volume.damage().is_empty());
}

#[test]
fn a_file_that_can_change_outside_the_volume_has_no_checksums() {
    let histories: [History; 3] = [
        |node| {
            node.rename("v/f", "out");
            node.write_outside("out", 5);
            node.rename("out", "v/f");
        },
        |node| {
            node.rename("v/f", "out");
            let writer = File::options().write(true).open(node.path("out")).unwrap();
            node.rename("out", "v/f");
            assert!(!node.finds_damage());
            writer.write_all_at(&[1], 5).unwrap();
        },
        |node| {
            fs::hard_link(node.path("v/f"), node.path("out")).unwrap();
            node.volume.cross().unwrap().expose();
            node.write(0, PAGE_BYTES);
            assert!(!node.finds_damage());
            node.write_outside("out", 5);
        },
    ];
    for (index, history) in histories.into_iter().enumerate() {
        let mut node = Node::new();
        node.save();
        history(&mut node);
        node.restart(1);
        assert!(!node.finds_damage(), "{index}");
    }
}

#[test]
fn a_read_error_is_reported_until_a_scrub_has_read_the_file() {
    let node = Node::new();
    assert!(!node.finds_damage());
    node.volume.report_read_error(node.open(), &Errno::BADF.into());
    assert_eq!(node.volume.damage(), []);
    node.volume.report_read_error(node.open(), &Errno::IO.into());
    assert!(node.volume.damage().len() == 1 && node.volumes.needs_checksums(node.volume.dir()));
    assert!(!node.finds_damage() && !node.volumes.needs_checksums(node.volume.dir()));
}
