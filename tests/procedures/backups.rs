//! Tests the restore from an S3 bucket, and backups across a rotation of the encryption key.

use crate::harness::eventually;
use crate::machine::Machine;
use crate::seaweed::{ACCESS_KEY, SECRET_KEY, Seaweed};

/// More than one part of an upload.
const LARGE_IMAGE_BYTES: usize = 9 << 20;

#[test]
fn a_lost_cluster_is_restored_from_s3() {
    let dir = tempfile::tempdir().unwrap();
    let Some(s3) = Seaweed::start(&dir.path().join("s3")) else { return };
    let mut a = Machine::server(dir.path(), "a", &["--backups-kept", "2"]);
    a.options.extend(["--backup-s3-url".to_owned(), format!("{}/prod", s3.url())]);
    a.env = vec![("AWS_ACCESS_KEY_ID", ACCESS_KEY.into()), ("AWS_SECRET_ACCESS_KEY", "wrong".into())];
    a.start();
    let status = a.shows(&["status"], "control node a: uploading a backup failed");
    assert!(status.contains("SignatureDoesNotMatch") && status.contains("last backup: never"), "{status}");
    let mut agent = a.agent("n1").started();
    a.push_image(LARGE_IMAGE_BYTES);
    a.write("kept");
    let folder =
        format!("prod/a-{}", &a.dhow(&["get", "namespace", "kube-system", "-o", "jsonpath={.metadata.uid}"])[..8]);
    let [oldest, older, future, manual] =
        ["20260101T000000Z", "20260102T000000Z", "29990101T000000Z", "before-upgrade"]
            .map(|name| format!("{folder}/{name}.dhow-backup"));
    let foreign = "prod/a-other/20260101T000000Z.dhow-backup".to_owned();
    for key in [&oldest, &older, &future, &manual, &foreign] {
        eventually(|| s3.curl(key, &["--request", "PUT", "--data-binary", "x"]));
    }

    a.env[1].1 = SECRET_KEY.into();
    a.start();
    a.shows(&["status"], &format!("{}/{folder}/2", s3.url()));
    let keys = eventually(|| Some(s3.keys()).filter(|keys| !keys.contains(&oldest)).ok_or("not pruned".to_owned()));
    let latest = keys[1].clone();
    assert_eq!(keys, [older, latest.clone(), future, manual, foreign]);
    a.is_healthy_with(&[&a]);
    a.destroy();

    let file = dir.path().join("download").display().to_string();
    s3.curl(&latest, &["--output", &file]).unwrap();
    assert!(std::fs::metadata(&file).unwrap().len() > LARGE_IMAGE_BYTES as u64);
    let mut new = Machine::server(dir.path(), "new", &[]);
    new.dhow(&["restore", &file, "--data-dir", new.dir()]);
    new.start();
    new.has("kept");
    agent.set_options(&["--server", &new.url()]);
    agent.start();
    new.runs_pod("restored", &agent);
}

#[test]
fn backups_survive_rotations_of_a_separate_key_file() {
    let dir = tempfile::tempdir().unwrap();
    let [key, before] = ["key", "before"].map(|name| dir.path().join(name).display().to_string());
    let with_key = ["--encryption-key-file", key.as_str()];
    let mut a = Machine::server(dir.path(), "a", &with_key).started();
    a.write("kept");
    a.dhow(&["backup", &before]);
    a.dhow(&["encryption", "rotate"]);
    let after = a.logs("wrote a backup of the state, without images file=");
    a.dhow(&["encryption", "rotate"]);
    a.kill();
    assert_eq!(std::fs::read_to_string(&key).unwrap().matches("\n# retired: ").count(), 2);

    for (name, backup) in [("from-before", &before), ("from-after", &after)] {
        let restored = Machine::server(dir.path(), name, &with_key);
        restored.dhow(&[&["restore", backup, "--data-dir", restored.dir()][..], &with_key].concat());
        restored.started().has("kept");
    }
    a.dhow(&[&["recover", "--data-dir", a.dir()][..], &with_key].concat());
    a.start();
    a.has("kept");
}
