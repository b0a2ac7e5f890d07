//! Replays the seeds, and the inputs that once found a fault.

use std::path::{Path, PathBuf};

use crate::Outcome;

macro_rules! replay {
    ($($target:ident),*) => {
        $(#[test]
        fn $target() {
            check(stringify!($target), crate::$target::run);
        })*
    };
}

replay!(cel, cron, dns, http1, image, jsonpath, patch, protobuf, quic_header, socks, spdy, tree, volume);

#[test]
#[should_panic(expected = "the future hangs")]
fn a_hang_is_detected() {
    crate::executor::finish(&crate::executor::runtime(), b"", std::future::pending::<()>());
}

fn check(target: &str, harness: fn(&[u8]) -> Outcome) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let run = |path: &Path| {
        // The test harness shows this line if the input panics.
        println!("replaying {}", path.display());
        harness(&std::fs::read(path).unwrap())
    };
    assert_eq!(harness(b"\xff"), Outcome::Rejected);
    let seeds = files(&root.join("seeds").join(target));
    assert!(!seeds.is_empty(), "`{target}` has no seeds");
    for seed in seeds {
        assert_eq!(run(&seed), Outcome::Parsed, "{}", seed.display());
    }
    let regressions = root.join("regressions").join(target);
    if regressions.exists() {
        for input in files(&regressions) {
            run(&input);
        }
    }
}

fn files(dir: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect()
}
