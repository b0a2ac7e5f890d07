//! Simulates power loss. This program overrides the sync calls to record the contents of each file and directory when
//! it was synced, including those of the object database. A power cut keeps that data and a random subset of later
//! changes to file sectors and directory entries. Every acknowledged write must survive.
//!
//! `DHOW_POWER_CUTS` overrides the number of cuts for each value size.

#![allow(clippy::unwrap_used, reason = "tests may panic on unexpected values")]

use dhow_state::{Expect, Key, Op, Txn};
use dhow_store::{Alone, Config, DataKey, Encryption, OpenError, Replica};
use dhow_testing::{CommandExt as _, Deadline};
use dhow_types::Rng;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ffi::{OsString, c_int};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

dhow_testing::open_files_per_test!(1024);

/// The disks that are looked after.
static DISKS: Mutex<Vec<Arc<Disk>>> = Mutex::new(Vec::new());

/// Takes the place of the system's, in this program only.
///
/// # Safety
///
/// As the system's: any number may be given.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fsync(fd: c_int) -> c_int {
    synced(fd)
}

/// As [`fsync`].
///
/// # Safety
///
/// As the system's: any number may be given.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fdatasync(fd: c_int) -> c_int {
    synced(fd)
}

fn synced(fd: c_int) -> c_int {
    let Ok(path) = fs::read_link(format!("/proc/self/fd/{fd}")) else { return 0 };
    let disk = DISKS.lock().unwrap().iter().find(|disk| path.starts_with(&disk.root)).cloned();
    if let Some(disk) = disk {
        disk.syncs.fetch_add(1, Ordering::SeqCst);
        // Through the descriptor: the file may have another name by now, or none.
        // A sync that goes unrecorded would look like a loss of data. The panic aborts this program.
        disk.sync_despite_shortage(&open_path(fd)).expect("the test must record every sync");
    }
    0
}

/// Sets the soft limit of open files, and returns the previous one.
fn limit_open_files(limit: u64) -> u64 {
    let (soft, hard) = rlimit::Resource::NOFILE.get().unwrap();
    rlimit::Resource::NOFILE.set(limit, hard).unwrap();
    soft
}

/// A directory and what of it would be there after a power cut.
struct Disk {
    root: PathBuf,
    syncs: AtomicU64,
    durable: Mutex<Durable>,
    /// The usual limit of open files, while a test has lowered it to zero.
    shortage: Mutex<Option<u64>>,
}

/// By number. What has a number that is known is held open, so that the number is not given to something else.
#[derive(Default)]
struct Durable {
    files: HashMap<u64, (Arc<Vec<u8>>, File)>,
    dirs: HashMap<u64, (Names, File)>,
}

impl Durable {
    /// Closes what has no name, neither now nor after a power cut.
    fn forget_removed(&mut self) {
        let named: HashSet<Entry> = self.dirs.values().flat_map(|(names, _)| names.values().copied()).collect();
        let is_needed = |entry, open: &File| named.contains(&entry) || open.metadata().unwrap().nlink() > 0;
        self.files.retain(|number, (_, open)| is_needed(Entry::File(*number), open));
        self.dirs.retain(|number, (_, open)| is_needed(Entry::Dir(*number), open));
    }
}

/// What is in a directory.
type Names = BTreeMap<OsString, Entry>;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Entry {
    Dir(u64),
    File(u64),
}

impl Disk {
    fn watch(root: &Path) -> Arc<Self> {
        let root = root.canonicalize().unwrap();
        let open = File::open(&root).unwrap();
        let mut durable = Durable::default();
        durable.dirs.insert(open.metadata().unwrap().ino(), (Names::new(), open));
        let disk =
            Arc::new(Self { root, syncs: AtomicU64::new(0), durable: Mutex::new(durable), shortage: Mutex::default() });
        DISKS.lock().unwrap().push(disk.clone());
        disk
    }

    fn sync_despite_shortage(&self, open: &Path) -> io::Result<()> {
        let shortage = self.shortage.lock().unwrap();
        let lowered = shortage.map(limit_open_files);
        let result = self.sync(open);
        lowered.map(limit_open_files);
        result
    }

    fn sync(&self, open: &Path) -> io::Result<()> {
        let mut durable = self.durable.lock().unwrap();
        let meta = fs::metadata(open)?;
        if meta.is_dir() {
            let names = names(open, &mut durable)?;
            durable.dirs.insert(meta.ino(), (names, File::open(open)?));
            durable.forget_removed();
        } else {
            let content = Arc::new(fs::read(open)?);
            durable.files.insert(meta.ino(), (content, File::open(open)?));
        }
        Ok(())
    }

    /// Writes to `target` what a power cut at this moment leaves.
    fn cut(&self, target: &Path, rng: &mut Rng) -> io::Result<()> {
        let mut durable = self.durable.lock().unwrap();
        cut_dir(fs::metadata(&self.root)?.ino(), target, &mut durable, rng)
    }
}

fn names(dir: &Path, durable: &mut Durable) -> io::Result<Names> {
    let mut names = Names::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        // What is gone meanwhile has no name to be kept.
        let open = match File::open(entry.path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            open => open?,
        };
        let meta = open.metadata()?;
        let found = if meta.is_dir() {
            durable.dirs.entry(meta.ino()).or_insert_with(|| (Names::new(), open));
            Entry::Dir(meta.ino())
        } else {
            durable.files.entry(meta.ino()).or_insert_with(|| (Arc::default(), open));
            Entry::File(meta.ino())
        };
        names.insert(entry.file_name(), found);
    }
    Ok(names)
}

fn cut_dir(dir: u64, target: &Path, durable: &mut Durable, rng: &mut Rng) -> io::Result<()> {
    fs::create_dir_all(target)?;
    let (mut left, open) = durable.dirs.get(&dir).map(|(names, open)| (names.clone(), open_path(fd(open)))).unwrap();
    // Names that were given or taken since may be so already, or not yet. A directory's new name comes as the old one
    // goes.
    let now = names(&open, durable)?;
    let all: BTreeSet<OsString> = left.keys().chain(now.keys()).cloned().collect();
    let mut moved: HashMap<Entry, bool> = HashMap::new();
    for name in all {
        let (before, after) = (left.get(&name).copied(), now.get(&name).copied());
        let is_so = match after.or(before) {
            _ if before == after => continue,
            Some(entry @ Entry::Dir(_)) => *moved.entry(entry).or_insert_with(|| rng.chance(1, 2)),
            _ => rng.chance(1, 2),
        };
        match after {
            Some(entry) if is_so => drop(left.insert(name, entry)),
            None if is_so => drop(left.remove(&name)),
            _ => {}
        }
    }
    for (name, entry) in left {
        let target = target.join(name);
        match entry {
            Entry::Dir(number) => cut_dir(number, &target, durable, rng)?,
            Entry::File(number) => {
                let (synced, open) = &durable.files[&number];
                let mut now = Vec::new();
                io::Read::read_to_end(&mut &File::open(open_path(fd(open)))?, &mut now)?;
                fs::write(target, torn(synced, &now, rng))?;
            }
        }
    }
    Ok(())
}

/// Where something is that is open, whatever its name is by now.
fn open_path(fd: c_int) -> PathBuf {
    format!("/proc/self/fd/{fd}").into()
}

fn fd(file: &File) -> c_int {
    std::os::fd::AsRawFd::as_raw_fd(file)
}

const SECTOR: usize = 512;

/// What was synced, with some of the sectors that were written since.
fn torn(synced: &[u8], now: &[u8], rng: &mut Rng) -> Vec<u8> {
    if synced == now {
        return synced.to_vec();
    }
    let len = if rng.chance(1, 2) { synced.len() } else { now.len() };
    let mut out = vec![0; len];
    let often = rng.below(4);
    for at in (0..len).step_by(SECTOR) {
        let source = if rng.below(3) < often { now } else { synced };
        let end = source.len().min(at + SECTOR).min(len);
        if at < end {
            out[at..end].copy_from_slice(&source[at..end]);
        }
    }
    out
}

fn open(dir: &Path, encryption: &Encryption) -> Result<Replica, OpenError> {
    let (flush_every, load_timeout) = (Duration::from_millis(20), Duration::from_secs(20));
    let encryption = Some(encryption.clone());
    let config = Config { segment_bytes: 256 << 10, flush_every, load_timeout, encryption, ..Config::new(dir) };
    Replica::open(config, Arc::new(Alone))
}

fn encryption(keys: &[DataKey]) -> Encryption {
    Encryption::new(keys.to_vec(), &["configmaps"]).unwrap()
}

/// The keys that would be in a file beside the store, as a control node keeps them.
type KeyFile = Arc<Mutex<Vec<DataKey>>>;

/// Changes the key and writes everything anew until it is told to stop.
async fn change_keys(replica: Replica, encryption: Encryption, file: KeyFile, stop: Arc<AtomicBool>) -> u64 {
    let mut changes = 0;
    while !stop.load(Ordering::Relaxed) {
        let key = DataKey::random().unwrap();
        file.lock().unwrap().insert(0, key.clone());
        encryption.change_key(key).unwrap();
        replica.rewrite().await.unwrap();
        file.lock().unwrap().truncate(1);
        changes += 1;
    }
    changes
}

fn key(name: &str) -> Key {
    Key::new("configmaps", "default", name)
}

fn put(name: &str, number: u64, bytes: usize) -> Txn {
    let padding: String = format!("{number:x}").repeat(bytes / 8);
    let value = format!(r#"{{"metadata":{{"name":"{name}"}},"data":{{"n":{number},"v":"{padding}"}}}}"#).into();
    Txn::one(Op::Put { key: key(name), value, expect: Expect::Any, expires: None })
}

type Acknowledged = Arc<Mutex<BTreeMap<String, u64>>>;

/// Writes until it is told to stop, and notes what was acknowledged.
async fn load(replica: Replica, task: u64, bytes: usize, acknowledged: Acknowledged, stop: Arc<AtomicBool>) {
    let mut number = 0;
    while !stop.load(Ordering::Relaxed) {
        number += 1;
        let name = format!("t{task}-{}", number % 7);
        replica.write(put(&name, number, bytes)).await.unwrap();
        acknowledged.lock().unwrap().insert(name, number);
    }
}

fn assert_holds(replica: &Replica, acknowledged: &BTreeMap<String, u64>, what: &str) {
    for (name, number) in acknowledged {
        let found = replica.state().get(&key(name)).map(|object| object.tree()["data"]["n"].as_u64().unwrap());
        assert!(found >= Some(*number), "{what}: `{name}` is {found:?}, {number} was acknowledged");
    }
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else if fs::metadata(&path).unwrap().len() > 0 {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// What happens to the keys meanwhile.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Keys {
    Stay,
    Change,
}

/// Cuts the power `cuts` times while values of this size are written; every fourth time a byte is flipped, too.
fn cut_and_look(cuts: u64, bytes: usize, keys: Keys) {
    // What is below it is new, so nothing has to be synced before.
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("store");
    fs::create_dir(&root).unwrap();
    let disk = Disk::watch(&root);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let file = KeyFile::new(Mutex::new(vec![DataKey::random().unwrap()]));
    let used = encryption(&file.lock().unwrap());
    let replica = open(&root, &used).unwrap();
    let (acknowledged, stop) = (Acknowledged::default(), Arc::new(AtomicBool::new(false)));
    let tasks: Vec<_> = (0..8)
        .map(|task| runtime.spawn(load(replica.clone(), task, bytes, acknowledged.clone(), stop.clone())))
        .collect();
    let changing = (keys == Keys::Change)
        .then(|| runtime.spawn(change_keys(replica.clone(), used.clone(), file.clone(), stop.clone())));
    let mut rng = Rng::new(bytes as u64);
    let mut refused = 0;
    let mut wanted = 0;
    for cut in 0..cuts {
        // Somewhere between two writes and in the middle of a flush or two.
        wanted += rng.below(40) * 8_000 / (bytes as u64 + 2_000);
        let deadline = Deadline::new("more writes to be acknowledged");
        while acknowledged.lock().unwrap().values().sum::<u64>() < wanted {
            deadline.check();
            std::thread::sleep(Duration::from_micros(200));
        }
        let before = acknowledged.lock().unwrap().clone();
        wanted = before.values().sum();
        let target = dir.path().join(format!("cut-{cut}"));
        let known = {
            let file = file.lock().unwrap();
            disk.cut(&target, &mut rng).unwrap();
            encryption(&file)
        };
        let flip = cut % 4 == 3;
        let mut what = format!("cut {cut} with values of {bytes} bytes");
        if flip {
            let found = files(&target);
            let path = &found[rng.below(found.len() as u64) as usize];
            let mut content = fs::read(path).unwrap();
            let at = rng.below(content.len() as u64) as usize;
            content[at] ^= 1 << rng.below(8);
            fs::write(path, content).unwrap();
            what = format!("{what} and byte {at} of {} flipped", path.display());
        }
        match open(&target, &known) {
            Ok(copy) => {
                assert_holds(&copy, &before, &what);
                runtime.block_on(copy.close());
            }
            Err(error) if flip => {
                assert!(matches!(error, OpenError::Damaged { .. } | OpenError::OtherMember { .. }), "{what}: {error}");
                refused += 1;
            }
            Err(error) => panic!("{what}: {error}"),
        }
        fs::remove_dir_all(target).unwrap();
    }
    stop.store(true, Ordering::Relaxed);
    tasks.into_iter().for_each(|task| runtime.block_on(task).unwrap());
    if let Some(changing) = changing {
        assert!(runtime.block_on(changing).unwrap() > 2, "the keys change between the cuts");
    }
    runtime.block_on(replica.close());
    assert!(refused <= cuts / 4);
    let mut disks = DISKS.lock().unwrap();
    disks.retain(|other| !Arc::ptr_eq(other, &disk));
}

/// A hundred nodes renew their leases every ten seconds: in the three seconds that a lazy write may wait, 30 come
/// together and cost one sync. A flush of the object database costs a few more, every half minute.
#[test]
fn heartbeats_share_syncs() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("store");
    fs::create_dir(&root).unwrap();
    let disk = Disk::watch(&root);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    // The first flush makes the database, which costs more.
    let first = Replica::open(Config::new(&root), Arc::new(Alone)).unwrap();
    runtime.block_on(first.write(put("first", 1, 100))).unwrap();
    runtime.block_on(first.close());
    let replica = Replica::open(Config::new(&root), Arc::new(Alone)).unwrap();
    let beat = |n: u64| {
        let replica = replica.clone();
        runtime.spawn(async move {
            replica.write_prepared(put(&format!("node-{n}"), n, 100).prepare().unwrap(), true).await.unwrap().revision
        })
    };
    // Whoever is not lazy takes those along who are.
    let before = disk.syncs.load(Ordering::SeqCst);
    let beats: Vec<_> = (0..30).map(beat).collect();
    let waiting = || 30 - beats.iter().filter(|beat| beat.is_finished()).count();
    let deadline = Deadline::new("the lazy writes to be queued");
    while runtime.block_on(replica.status()).unwrap().lazy < 30 {
        deadline.check();
        assert_eq!(waiting(), 30, "nobody else has synced");
    }
    let applied = runtime.block_on(replica.write(put("eager", 1, 100))).unwrap();
    for beat in beats {
        assert!(runtime.block_on(beat).unwrap() > applied.revision);
    }
    assert_eq!(disk.syncs.load(Ordering::SeqCst), before + 1);
    // And if nobody comes, they go together.
    let beats: Vec<_> = (0..30).map(beat).collect();
    for beat in beats {
        runtime.block_on(beat).unwrap();
    }
    assert_eq!(disk.syncs.load(Ordering::SeqCst), before + 2);
    runtime.block_on(replica.close());
    let flush = disk.syncs.load(Ordering::SeqCst) - before - 2;
    assert!(flush <= 12, "a flush of little costs {flush} syncs");
}

#[test]
fn nothing_is_lost_when_the_store_runs_out_of_descriptors() {
    // The limit applies to a whole process, so the test needs one of its own.
    const IS_ALONE: &str = "DHOW_POWER_ALONE";
    if std::env::var_os(IS_ALONE).is_none() {
        let mut child = std::process::Command::new(std::env::current_exe().unwrap());
        child.args(["--exact", std::thread::current().name().unwrap()]).env(IS_ALONE, "1");
        let output = child.output_in_time().unwrap();
        return assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    for round in 0..12 {
        let [root, cut] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (disk, keys) = (Disk::watch(root.path()), encryption(&[DataKey::random().unwrap()]));
        let replica = open(root.path(), &keys).unwrap();
        let mut acknowledged = BTreeMap::new();
        let is_refused = (0..2_000).any(|number| {
            if number == 1 + round * 7 {
                disk.shortage.lock().unwrap().get_or_insert_with(|| limit_open_files(0));
            }
            let name = format!("t{}", number % 7);
            let rewritten =
                if round % 2 == 1 && number % 10 == 0 { runtime.block_on(replica.rewrite()) } else { Ok(()) };
            let written = rewritten.and_then(|()| runtime.block_on(replica.write(put(&name, number, 40 << 10))));
            written.map(|_| acknowledged.insert(name, number)).is_err()
        });
        disk.shortage.lock().unwrap().take().map(limit_open_files).expect("no write fails before the shortage");
        assert!(is_refused, "round {round}: the store never needed a descriptor");
        disk.cut(cut.path(), &mut Rng::new(round)).unwrap();
        runtime.block_on(replica.close());
        DISKS.lock().unwrap().clear();
        for (dir, what) in [(root, "a restart"), (cut, "a power cut")] {
            let what = format!("round {round}, after {what}");
            let replica = open(dir.path(), &keys).expect(&what);
            assert_holds(&replica, &acknowledged, &what);
            runtime.block_on(replica.close());
        }
    }
}

/// How often the power is cut for each size of values.
fn cuts() -> u64 {
    std::env::var("DHOW_POWER_CUTS").map_or(34, |cuts| cuts.parse().unwrap())
}

#[test]
fn no_power_cut_loses_small_values() {
    cut_and_look(cuts(), 200, Keys::Stay);
}

#[test]
fn no_power_cut_loses_values_of_20_kib() {
    cut_and_look(cuts(), 20 << 10, Keys::Stay);
}

#[test]
fn no_power_cut_loses_values_of_200_kib() {
    cut_and_look(cuts(), 200 << 10, Keys::Stay);
}

#[test]
fn no_power_cut_loses_anything_while_the_keys_change() {
    cut_and_look(cuts(), 2 << 10, Keys::Change);
}
