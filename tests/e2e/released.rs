//! Tests that this version opens the data of an earlier release.

use crate::harness::{Cluster, http_get};
use std::path::{Path, PathBuf};

fn fixture(name: &str) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    root.join("tests/fixtures/released-9f16163").join(name)
}

/// Files of a store in which the sample's secret can be read.
fn leaks(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(leaks(&path));
        } else if std::fs::read(&path).unwrap().windows(8).any(|part| part == b"czNjcmV0") {
            found.push(path);
        }
    }
    found
}

/// The objects that are no part of a sample.
fn check_objects(cluster: &Cluster) {
    let settings = cluster.dhow(&["get", "configmap", "settings", "-n", "old", "-o", "jsonpath={.data.a} {.data.b}"]);
    assert_eq!(settings.trim(), "1 zwei ü");
    let secret = cluster.dhow(&["get", "secret", "pass", "-n", "old", "-o", "jsonpath={.data.k}"]);
    assert_eq!(secret.trim(), "czNjcmV0");
}

#[test]
fn a_data_directory_of_an_earlier_version_opens_whole() {
    let dir = tempfile::tempdir().unwrap();
    let archive = zstd::Decoder::new(std::fs::File::open(fixture("data.tar.zst")).unwrap()).unwrap();
    tar::Archive::new(archive).unpack(dir.path()).unwrap();
    let cluster = Cluster::start(&dir.path().join("data"), &[]);
    check_objects(&cluster);
    assert!(http_get(cluster.node_port("hello-http"), "/x").contains("you asked for /x"));
    assert!(http_get(cluster.node_port("visits"), "/").contains("visit 4"), "its volume is as it was");
    // Its secrets were not encrypted, and are once everything is written anew.
    let store = dir.path().join("data/server/store");
    assert!(!leaks(&store).is_empty());
    cluster.dhow(&["encryption", "rotate"]);
    assert_eq!(leaks(&store), Vec::<PathBuf>::new());
    // The images are there for other nodes, too.
    let backup = dir.path().join("backup");
    cluster.dhow(&["backup", backup.to_str().unwrap()]);
    assert!(cluster.stop().success());
    let restored = dhow_server::restore(&backup, &dir.path().join("restored"), None).unwrap();
    assert_eq!((restored.images, restored.missing_images.len()), (3, 0));
}

#[test]
fn a_backup_of_an_earlier_version_is_restored_and_says_which_images_it_lacks() {
    let dir = tempfile::tempdir().unwrap();
    let restored = dhow_server::restore(&fixture("cluster.dhow-backup"), &dir.path().join("server"), None).unwrap();
    assert_eq!(restored.missing_images, ["counter:1.0", "hello-http:1.0", "visits:1.0"]);
    let cluster = Cluster::start(dir.path(), &[]);
    check_objects(&cluster);
    cluster.push_samples();
    assert!(http_get(cluster.node_port("hello-http"), "/x").contains("you asked for /x"));
    assert!(cluster.stop().success());
}
