//! The frames that a primary sends to a copy of a volume.
//!
//! The input is a sequence of frames, each after its length in two bytes.

use std::fs;

use dhow_volume::{CopyError, Frame, Limits, Replica, Scrub, clone_dir};

use crate::Outcome;

const LIMITS: Limits = Limits { bytes: 1 << 20, names: 32 };

/// Checks that frames survive a round trip, and that a copy stays sound and within its limits whatever it accepts.
pub fn run(mut input: &[u8]) -> Outcome {
    // In memory if possible: a run makes a dozen syncs.
    let root = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("a temporary directory");
    let (dir, plain) = (root.path().join("copy"), root.path().join("plain"));
    let open = || Replica::open(&dir, LIMITS).expect("a copy opens after any frames");
    let (mut replica, mut outcome) = (open(), Outcome::Parsed);
    while let Some((len, rest)) = input.split_first_chunk() {
        let (body, rest) = rest.split_at(rest.len().min(u16::from_le_bytes(*len).into()));
        input = rest;
        let appended = Frame::decode(body).and_then(|frame| {
            let mut encoded = Vec::new();
            frame.encode(&mut encoded);
            assert_eq!(encoded, body);
            replica.append(&frame)
        });
        match appended {
            Ok(()) => {}
            Err(error @ (CopyError::Io(_) | CopyError::Damaged(_))) => panic!("a frame broke the copy: {error}"),
            Err(_) => outcome = Outcome::Rejected,
        }
    }
    replica.sync().expect("the log is written");
    let (position, bytes) = (replica.position(), replica.bytes());
    assert!(bytes <= LIMITS.bytes);
    drop(replica);

    let mut replica = open();
    assert_eq!((replica.position(), replica.bytes()), (position, bytes));
    if position.is_none() {
        return Outcome::Rejected;
    }
    assert_eq!(replica.scrub(u64::MAX).expect("the checksums match"), Scrub::Done);
    replica.promote(&plain).expect("a complete copy can be promoted");
    assert_eq!(fs::read_dir(root.path()).expect("the directory is readable").count(), 1);
    match clone_dir(&plain, &root.path().join("clone"), LIMITS) {
        // The frames may have made a file unreadable.
        Err(CopyError::Io(error)) if error.kind() == std::io::ErrorKind::PermissionDenied => {}
        cloned => {
            let manifest = cloned.expect("the directory is within the limits");
            dhow_volume::verify_dir(&root.path().join("clone"), &manifest, &mut |_| Ok(()))
                .expect("the clone matches its checksums");
            let [original, clone] = [plain, root.path().join("clone")].map(|dir| {
                dhow_files::walk(&dir).flatten().filter(|meta| meta.is_file()).map(|meta| meta.len()).sum::<u64>()
            });
            assert_eq!(clone, original);
        }
    }
    outcome
}
