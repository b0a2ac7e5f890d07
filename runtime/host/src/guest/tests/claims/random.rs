//! Runs the same random operations in a plain directory and in a claim.

use std::process::Command;

use dhow_types::Rng;
use dhow_volume::{Frame, Limits, Position, Replica, catch_up};

use super::*;

const SEEDS: u64 = 24;
const OPERATIONS: usize = 400;

/// Defines `named`, which makes one of the calls that WASI 0.2 and 0.3 share, with the types and the `call!` in scope.
macro_rules! named_operations {
    ($time:ident) => {
        pub(super) async fn named(of: &mut Instance, rng: &mut Rng) -> String {
            let (dir, to, any) = (of.pick(rng, true), of.pick(rng, true), of.pick(rng, false));
            let (path, to_path) = (random_path(rng), random_path(rng));
            let follow = if rng.chance(1, 2) { PathFlags::SYMLINK_FOLLOW } else { PathFlags::empty() };
            let time = NewTimestamp::Timestamp($time { seconds: rng.below(1 << 30) as _, nanoseconds: 7 });
            let (kind, arguments) = (rng.below(20), format!("{dir:?} {path:?} {to:?} {to_path:?} {any:?} {follow:?}"));
            let result = match kind {
                0..=5 => {
                    let (mut open, mut flags) = (OpenFlags::empty(), DescriptorFlags::empty());
                    for (flag, odds) in [
                        (OpenFlags::CREATE, 2),
                        (OpenFlags::TRUNCATE, 4),
                        (OpenFlags::EXCLUSIVE, 6),
                        (OpenFlags::DIRECTORY, 12),
                    ] {
                        open |= if rng.chance(1, odds) { flag } else { OpenFlags::empty() };
                    }
                    for (flag, odds) in [
                        (DescriptorFlags::READ, 2),
                        (DescriptorFlags::WRITE, 2),
                        (DescriptorFlags::DATA_INTEGRITY_SYNC, 40),
                    ] {
                        flags |= if rng.chance(1, odds) { flag } else { DescriptorFlags::empty() };
                    }
                    call!(of, open_at(dir, follow, path, open, flags)).map(|fd| of.fds.push(fd.rep()))
                }
                6..=8 => call!(of, create_directory_at(dir, path)),
                9 => call!(of, symlink_at(dir, to_path, path)),
                10 => call!(of, link_at(dir, follow, path, to, to_path)),
                11..=13 => call!(of, rename_at(dir, path, to, to_path)),
                14 => call!(of, unlink_file_at(dir, path)),
                15 => call!(of, remove_directory_at(dir, path)),
                16 => call!(of, set_size(any, rng.below(100_000))),
                17 => call!(of, set_times(any, NewTimestamp::NoChange, time)),
                18 => call!(of, set_times_at(dir, follow, path, NewTimestamp::Now, time)),
                _ if rng.chance(1, 8) => call!(of, sync(any)),
                _ => call!(of, stat(any)).map(drop),
            };
            format!("{kind} {arguments}: {:?}", result.map_err(|error| error.downcast().unwrap()))
        }
    };
}

mod p2 {
    use super::{Instance, Rng, random_path};
    use wasmtime_wasi::p2::bindings::clocks::wall_clock::Datetime;
    use wasmtime_wasi::p2::bindings::filesystem::types::*;

    macro_rules! call {
        ($of:ident, $name:ident $args:tt) => { $of.files().$name $args.await };
    }
    named_operations!(Datetime);
}

mod p3 {
    use super::{Instance, Rng, random_path};
    use crate::files::view::Filesystem;
    use crate::guest::Guest;
    use wasmtime_wasi::p3::bindings::clocks::system_clock::Instant;
    use wasmtime_wasi::p3::bindings::filesystem::types::*;

    macro_rules! call {
        ($of:ident, $name:ident($($arg:expr),*)) => {
            $of.store
                .run_concurrent(async |store| {
                    Filesystem::$name(&store.with_getter::<Filesystem>(Guest::guarded_files), $($arg),*).await
                })
                .await
                .unwrap()
        };
    }
    named_operations!(Instant);
}

/// Few names, so that operations meet.
fn random_path(rng: &mut Rng) -> String {
    let odd = ["..", ".", "", "/a", "a/", "b/", "a/.", "a/..", "a//b", "./c", "../a", "a/../b", "a/b/", "a\0"];
    let name = |rng: &mut Rng| ["a", "b", "c", "d", "sub"][rng.below(5) as usize];
    match rng.below(8) {
        0 => odd[rng.below(odd.len() as u64) as usize].to_owned(),
        1 | 2 => format!("{}/{}", name(rng), name(rng)),
        _ => name(rng).to_owned(),
    }
}

/// Writes, reads or closes. The streams of 0.3 are those of 0.2.
async fn transfer(of: &mut Instance, rng: &mut Rng) -> String {
    let (fd, offset) = (of.pick(rng, false), rng.below(70_000));
    let len = if rng.chance(1, 30) { 300_000 } else { rng.below(5000) };
    let (bytes, kind) = (vec![rng.below(255) as u8 + 1; len as usize], rng.below(6));
    let result = match kind {
        0 | 1 => of.files().write(fd, bytes, offset).await.map(|written| written.to_string()),
        2 | 3 => {
            let stream =
                if kind == 2 { of.files().append_via_stream(fd) } else { of.files().write_via_stream(fd, offset) };
            match stream.map(|stream| of.files().inner.table.delete(stream).unwrap()) {
                Ok(mut stream) => {
                    stream.write(bytes.into()).unwrap();
                    let written = stream.blocking_write_and_flush("end".into()).await;
                    Ok(format!("{:?}", written.map_err(|error| error.to_string())))
                }
                Err(error) => Err(error),
            }
        }
        4 => of.files().read(fd, 64, offset).await.map(|read| format!("{read:?}")),
        // As preview 1 does it, without telling the view.
        _ if !of.fds[..MOUNTS].contains(&fd.rep()) => {
            of.fds.retain(|open| *open != fd.rep());
            Ok(of.files().inner.table.delete(Resource::<Descriptor>::new_own(fd.rep())).is_ok().to_string())
        }
        _ => Ok(String::new()),
    };
    format!("transfer {kind}: {:?}", result.map_err(|error| error.downcast().unwrap()))
}

async fn step(of: &mut Instance, seed: u64) -> String {
    let rng = &mut Rng::new(seed);
    match rng.below(3) {
        0 => p2::named(of, rng).await,
        1 => p3::named(of, rng).await,
        _ => transfer(of, rng).await,
    }
}

/// Lists all names with their types, link counts, modes and targets, and the times that a guest has set.
fn describe(dir: &Path) -> Vec<String> {
    let format = "( -newermt 2020-01-01 -printf %p:%y:%n:%m:%l\\n ) -o -printf %p:%y:%n:%m:%l:%T@\\n";
    let found = Command::new("find").args([".", "-mindepth", "1"]).args(format.split(' ')).current_dir(dir).output();
    let mut lines: Vec<_> = String::from_utf8(found.unwrap().stdout).unwrap().lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

fn difference(expected: &Path, found: &Path) -> Option<String> {
    let (left, right) = (describe(expected), describe(found));
    let diff = Command::new("diff").args(["-rq", "--no-dereference"]).args([expected, found]).output().unwrap();
    (left != right || !diff.status.success()).then(|| format!("{}: {left:?} != {right:?}: {diff:?}", found.display()))
}

#[tokio::test]
async fn a_claim_and_its_promoted_copy_equal_a_plain_directory() {
    let (mut succeeded, mut names, limits) = (0, 0, Limits::new(1 << 30));
    let mut faults = Vec::new();
    'seeds: for seed in 0..SEEDS {
        let (root, volumes, rng) = (tempfile::tempdir().unwrap(), Volumes::default(), &mut Rng::new(seed));
        let [plain, primary, copy, promoted] =
            ["plain", "primary", "copy", "promoted"].map(|name| root.path().join(name));
        let mut expected = Instance::new(&plain, &volumes);
        let volume = if seed % 2 == 0 { volumes.open(&primary) } else { replicated(&volumes, &primary) };
        let mut found = Instance::new(&primary, &volumes);
        let confirming = tokio::spawn(confirm_all(volume.clone()));

        let (attach_at, mut replica, mut subscription) =
            (rng.below(150) as usize, Replica::open(&copy, limits).unwrap(), None);
        for number in 0..OPERATIONS {
            // The guest has files open by now, also some without a name.
            if number == attach_at {
                let changes = volume.subscribe().unwrap();
                let (from, manifest) = (Position { epoch: 1, seq: changes.start() }, replica.manifest().unwrap());
                let send = |frame| replica.append(&frame).map_err(io::Error::other);
                catch_up(&primary, &manifest, from, limits, || Ok(changes.take_all().unwrap()), send).unwrap();
                subscription = Some(changes);
            }
            let operation = rng.next_u64();
            let result = step(&mut expected, operation).await;
            let in_claim = step(&mut found, operation).await;
            if in_claim != result {
                faults.push(format!("seed {seed}, operation {number}: expected {result}, got {in_claim}"));
                continue 'seeds;
            }
            succeeded += usize::from(result.contains(": Ok("));
            for record in subscription.iter().flat_map(|changes| changes.take_all().unwrap()) {
                replica.append(&Frame::Change(record.into())).unwrap();
            }
        }
        confirming.abort();
        replica.sync().unwrap();
        replica.promote(&promoted).unwrap();
        let differences = [primary, promoted].into_iter().filter_map(|found| difference(&plain, &found));
        faults.extend(differences.map(|difference| format!("seed {seed}: {difference}")));
        names += describe(&plain).len();
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    assert!(succeeded > SEEDS as usize * OPERATIONS / 5 && names > SEEDS as usize * 5, "{succeeded} {names}");
}
