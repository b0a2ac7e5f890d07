//! Tests the restore from an S3 bucket, backups across a change of the encryption key, and damaged backups.

use crate::harness::eventually;
use crate::machine::{Machine, form, three};
use crate::relay::{Fault, Relay};
use dhow_testing::Seaweed;

/// More than one part of an upload.
const LARGE_IMAGE_BYTES: usize = 9 << 20;

/// Returns the keys of the backups and late copies.
pub fn backups_in(s3: &Seaweed) -> Vec<String> {
    s3.keys().into_iter().filter(|key| !key.ends_with(".summary")).collect()
}

#[test]
fn a_lost_cluster_is_restored_from_s3() {
    let dir = tempfile::tempdir().unwrap();
    let Some(s3) = Seaweed::start(&dir.path().join("s3")) else { return };
    let relay = Relay::start(&s3);
    let mut a = Machine::server(dir.path(), "a", &["--backups-kept", "2"]);
    a.options.extend(["--backup-s3-url".to_owned(), format!("{}/prod", relay.url())]);
    a.env = vec![("AWS_ACCESS_KEY_ID", Seaweed::ACCESS_KEY.into()), ("AWS_SECRET_ACCESS_KEY", "wrong".into())];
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

    a.env[1].1 = Seaweed::SECRET_KEY.into();
    let (before, read_back) = (backups_in(&s3), "GET /backups/prod/");
    let mut start = |faults: &[_], awaited: &str| {
        relay.spoil(faults, || {
            a.start();
            a.shows(&["status"], awaited)
        })
    };
    start(&[(read_back, Fault::FlipResponse)], "was damaged and has been deleted");
    assert_eq!(backups_in(&s3), before);
    start(&[(read_back, Fault::Refuse(403, "AccessDenied"))], "it is unverified and older backups are kept");
    s3.curl(&backups_in(&s3)[2], &["--request", "DELETE"]).unwrap();
    assert_eq!(backups_in(&s3), before);
    let temporary = [
        ("POST", Fault::Refuse(429, "SlowDown")),
        ("partNumber=1", Fault::Refuse(400, "RequestTimeout")),
        ("partNumber=2", Fault::LoseRequest),
        ("partNumber=2", Fault::FlipRequest),
        ("POST", Fault::Refuse(200, "InternalError")),
        ("POST", Fault::LoseResponse),
        (read_back, Fault::LoseResponse),
    ];
    start(&temporary, &format!("{}/{folder}/2", relay.url()));
    let keys =
        eventually(|| Some(backups_in(&s3)).filter(|keys| !keys.contains(&oldest)).ok_or("not pruned".to_owned()));
    let latest = keys[1].clone();
    assert_eq!(keys, [older, latest.clone(), future, manual, foreign]);
    a.is_healthy_with(&[&a]);
    a.destroy();
    a.env.push(("AWS_ENDPOINT_URL_S3", format!("http://127.0.0.1:{}", s3.port()).into()));
    assert!(a.dhow(&["backup", "verify", &format!("s3://backups/{latest}")]).contains("1 images"));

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
    let after = a.logs("wrote a backup of the state, without images and the data of claims file=");
    a.dhow(&["encryption", "rotate"]);
    a.kill();
    assert_eq!(std::fs::read_to_string(&key).unwrap().matches("\n# retired: ").count(), 2);

    for (name, backup) in [("from-before", &before), ("from-after", &after)] {
        let error = a.try_dhow(&["backup", "verify", backup]).unwrap_err();
        assert!(error.contains("encrypted with the key") && error.contains(with_key[0]), "{error}");
        a.dhow(&[&["backup", "verify", backup][..], &with_key].concat());
        let restored = Machine::server(dir.path(), name, &with_key);
        restored.dhow(&[&["restore", backup, "--data-dir", restored.dir()][..], &with_key].concat());
        restored.started().has("kept");
    }
    a.dhow(&[&["recover", "--data-dir", a.dir()][..], &with_key].concat());
    a.start();
    a.has("kept");
}

#[test]
fn a_key_file_that_lacks_the_key_is_refused_and_a_new_one_takes_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut a = Machine::server(dir.path(), "a", &[]).started();
    a.write("kept");
    let [foreign, new] = ["foreign", "new"].map(|name| dir.path().join(name).display().to_string());
    let usual = format!("{}/server/pki/encryption.key", a.dir());
    std::fs::write(&foreign, format!("{}=\n", "A".repeat(43))).unwrap();
    a.set_options(&["--encryption-key-file", &foreign]);
    let error = a.start_and_fail();
    assert!(error.contains("it lacks the key that the store is encrypted with"), "{error}");
    for (file, stays) in [(&usual, true), (&new, false)] {
        a.set_options(&["--encryption-key-file", file]);
        a.start();
        a.has("kept");
        assert_eq!(std::fs::exists(&usual).unwrap(), stays, "{file}");
    }
}

#[test]
fn a_damaged_image_is_repaired_or_costs_only_itself() {
    let dir = tempfile::tempdir().unwrap();
    let members = form(three(dir.path()));
    let [a, ..] = &members;
    a.push_image(1 << 20);
    a.write("kept");
    let flip = |file: &std::path::Path| {
        let mut bytes = std::fs::read(file).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(file, bytes).unwrap();
    };
    let layers = members.each_ref().map(|member| {
        eventually(|| {
            let mut blobs = std::fs::read_dir(format!("{}/server/registry/blobs", member.dir())).unwrap().flatten();
            blobs
                .find(|blob| blob.metadata().unwrap().len() > 1 << 20)
                .map(|blob| blob.path())
                .ok_or("no layer".to_owned())
        })
    });
    let [repaired, lacking] = ["repaired", "lacking"].map(|name| dir.path().join(name).display().to_string());
    // The other members may not have the whole image yet.
    eventually(|| {
        layers[0].exists().then(|| flip(&layers[0]));
        a.dhow(&["backup", &repaired]);
        Some(a.dhow(&["backup", "verify", &repaired]))
            .filter(|it| it.contains(" 1 images"))
            .ok_or("no image".to_owned())
    });
    layers.iter().for_each(|layer| flip(layer));
    a.dhow(&["backup", &lacking]);
    assert!(a.dhow(&["backup", "verify", &lacking]).contains(" 0 images"));

    // Most of the file is the image.
    flip(repaired.as_ref());
    assert!(a.try_dhow(&["backup", "verify", &repaired]).unwrap_err().contains("damaged"));
    let restored = Machine::server(dir.path(), "restored", &[]);
    let error = restored.try_dhow(&["restore", &repaired, "--data-dir", restored.dir()]).unwrap_err();
    assert!(error.contains("can be started, but lacks") && error.contains("push them again"), "{error}");
    restored.started().has("kept");
}

#[test]
fn the_backups_of_all_releases_are_verified_without_a_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let (none, file) = (Machine::server(dir.path(), "none", &[]), dir.path().join("backup"));
    let verify = |bytes: &[u8]| {
        std::fs::write(&file, bytes).unwrap();
        none.try_dhow(&["backup", "verify", file.to_str().unwrap(), "--skip-unavailable"])
    };
    let fixture = |name| std::fs::read(format!("{}/../tests/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    for mut backup in [
        fixture("released-9f16163/cluster.dhow-backup"),
        fixture("released-3ec4ece/cluster.dhow-backup"),
        fixture("released-3ec4ece/no-images.dhow-backup"),
        fixture("released-c112e4f/volumes.dhow-backup"),
        fixture("released-cae00e0/volumes.dhow-backup"),
        fixture("released-448ede4/volumes.dhow-backup"),
        fixture("released-d64f74a/volumes.dhow-backup"),
        zstd::decode_all(&fixture("volumes.dhow-backup.zst")[..]).unwrap(),
    ] {
        assert!(verify(&backup).unwrap().starts_with("verified: "));
        assert!(verify(&backup[..backup.len() - 1]).unwrap_err().contains("truncated"));
        *backup.iter_mut().nth_back(20).unwrap() ^= 1;
        assert!(verify(&backup).unwrap_err().contains("damaged"));
    }
}
