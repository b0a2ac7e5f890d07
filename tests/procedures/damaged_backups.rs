//! Tests which backups count, and the backups of a volume with a damaged file.

use crate::harness::eventually;
use crate::machine::{Machine, runtime};
use crate::relay::{Fault, Relay};
use crate::volumes::{agent, claim, client_of, run};
use dhow_client::Method;
use dhow_testing::Seaweed;
use http_body_util::BodyExt as _;
use serde_json::Value;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;

const NOT_ELSEWHERE: &str = "No recent backup has left the control nodes";

#[test]
fn a_backup_counts_once_it_is_stored_and_damage_replaces_no_intact_copy() {
    let dir = tempfile::tempdir().unwrap();
    let Some(s3) = Seaweed::start(&dir.path().join("s3")) else { return };
    let relay = Relay::start(&s3);
    let mut server = Machine::server(dir.path(), "a", &[]).started();
    server.env =
        vec![("AWS_ACCESS_KEY_ID", Seaweed::ACCESS_KEY.into()), ("AWS_SECRET_ACCESS_KEY", Seaweed::SECRET_KEY.into())];
    let node = agent(&server, "n1");
    server.apply(&claim("shop", "local", Value::Null));
    run(&server, ("shop", "n1"), "seq 5000 > /v/bad; seq 5000 > /v/good");
    let file = dir.path().join("backup").display().to_string();
    let url = format!("{}/manual", relay.url());

    let refused = [("PUT", Fault::Refuse(403, "AccessDenied"))];
    relay.spoil(&refused, || server.try_dhow(&["backup", &url, "--volumes"]).unwrap_err());
    server.dhow(&["backup", "/dev/null"]);
    server.shows(&["status"], "last backup: never");
    server.dhow(&["backup", &file, "--volumes"]);
    assert!(server.shows(&["status"], "by `dhow backup`").contains(NOT_ELSEWHERE));
    server.dhow(&["backup", &url, "--volumes"]);
    assert!(!server.shows(&["status"], "by `dhow backup`").contains(NOT_ELSEWHERE));
    let uid = server.dhow(&["get", "namespace", "kube-system", "-o", "jsonpath={.metadata.uid}"]);
    let automatic = |day: u8| format!("auto/a-{}/2026010{day}T000000Z.dhow-backup", &uid[..8]);
    for day in [1, 2] {
        s3.curl(&automatic(day), &["--upload-file", &file]).unwrap();
    }

    // A bad sector changes no modification time.
    let volume = server.dhow(&["get", "pvc", "shop", "-o", "jsonpath={.spec.volumeName}"]);
    let bad = File::options().write(true).open(node.data.join("volumes").join(volume.trim()).join("bad")).unwrap();
    let modified = bad.metadata().unwrap().modified().unwrap();
    bad.write_all_at(b"x", 5000).unwrap();
    bad.set_modified(modified).unwrap();
    let named = "claim default/shop has 1 damaged file: `bad`";
    for place in [&file, &url] {
        let error = server.try_dhow(&["backup", place, "--volumes"]).unwrap_err();
        assert!(error.contains(named) && error.contains("was not replaced"), "{error}");
        server.dhow(&["backup", "verify", place]);
        server.dhow(&["backup", place, "--volumes", "--skip-unavailable"]);
        let error = server.try_dhow(&["backup", "verify", place]).unwrap_err();
        assert!(error.contains("only earlier data for 1 of") && !error.contains(named), "{error}");
        for beside in ["incomplete", "after-damage"].map(|extension| format!("{place}.{extension}")) {
            assert!(server.try_dhow(&["backup", "verify", &beside]).unwrap_err().contains(named));
            assert!(server.dhow(&["backup", "verify", &beside, "--skip-unavailable"]).contains("1 volumes"));
        }
    }
    // A client of 0.6 would put its earlier archive behind the damaged one, which a restore must not accept.
    let backup = runtime().block_on(async {
        let client = client_of(&server);
        let path = "/dhow/v1/backup?volumes=available&replaces=true";
        let response = client.stream(Method::GET, path, "application/octet-stream", None).await.unwrap();
        response.into_body().collect().await.unwrap().to_bytes()
    });
    assert!(dhow_server::VolumeList::read(&mut &backup[..], 1).unwrap().has_withheld());
    let reported = "1 damaged file of default/shop (`bad`)";
    server.shows(&["status"], reported);

    // An automatic upload keeps the last intact copy, although it keeps only one backup.
    s3.curl(&automatic(3), &["--upload-file", &format!("{file}.incomplete")]).unwrap();
    server.kill();
    fs::remove_file(server.data.join("server/backups/with-volumes.json")).unwrap();
    server.set_options(&["--backup-s3-url", &format!("{}/auto", s3.url()), "--backup-volumes", "--backups-kept", "1"]);
    server.start();
    server.shows(&["status"], reported);
    let keys = eventually(|| {
        let keys: Vec<_> = s3.keys().into_iter().filter(|key| key.starts_with("auto/")).collect();
        if keys.len() == 3 { Ok(keys) } else { Err(format!("{keys:?}")) }
    });
    assert_eq!((&keys[0], &keys[2]), (&automatic(2), &format!("{}.summary", keys[1])));
    assert!(s3.curl(&keys[2], &[]).unwrap().contains(r#"{"count":1,"paths":["bad"]}"#));
}
