use std::fs;
use std::path::Path;

use futures_util::FutureExt as _;
use tokio::time::Instant;

use super::*;

fn open(dir: &Path, keep: &KeepSecrets) -> Arc<LastKnown> {
    Arc::new(LastKnown::open(&Layout::new(dir), keep).unwrap())
}

fn pod(name: &str) -> Arc<Pod> {
    let spec = json!({"volumes": [{"name": "v", "secret": {"secretName": name}}]});
    Arc::new(serde_json::from_value(json!({"metadata": {"name": name, "namespace": "ns"}, "spec": spec})).unwrap())
}

fn on_disk(dir: &Path) -> String {
    ["last-known", "last-known.copy"].map(|name| fs::read_to_string(dir.join(name)).unwrap()).concat()
}

#[test]
fn a_released_state_file_opens_and_the_first_list_replaces_it() {
    let dir = tempfile::tempdir().unwrap();
    let released = "networkpolicy/ns/old\t{}\nobject/ns/api/v1/x\t{\"data\":1}\npod/a\t{\"metadata\":{\"name\":\"a\"}}\n\
        range\t\"10.64.1.0/24\"\npod/b\t{\"metadata\":{\"name\":\"b\"}}\npod/a\t\npod/c\t{\"meta";
    fs::write(dir.path().join("last-known"), released).unwrap();
    let known = open(dir.path(), &KeepSecrets::No);
    assert_eq!(known.pods().iter().map(|pod| pod.metadata.name.as_deref()).collect::<Vec<_>>(), [Some("b")]);
    assert_eq!(known.object::<Tree>("object/ns/api/v1/x"), Some(json!({"data": 1})));
    known.put_pod("d", &pod("d"));
    known.put_object("object/ns/x\t1\nnetworkpolicy/other/y".to_owned(), &Tree::Null);
    known.answered();
    known.write().unwrap();
    assert_eq!(Vec::from_iter(open(dir.path(), &KeepSecrets::No).keys("")), ["object/ns/api/v1/x", "pod/d", "range"]);
}

#[test]
fn a_claim_keeps_the_directory_of_its_present_volume() {
    let dir = tempfile::tempdir().unwrap();
    let known = open(dir.path(), &KeepSecrets::No);
    for name in ["a", "b", "c"] {
        let csi = json!({"driver": dhow_agent::volumes::LOCAL_DRIVER, "volumeHandle": name});
        let spec = json!({"csi": csi, "claimRef": {"namespace": "ns", "name": "ledger"}});
        known.put_object(sources::Source::Volume.key("", name), &json!({"metadata": {"name": name}, "spec": spec}));
    }
    known.put_object(sources::Source::Claim.key("ns", "ledger"), &json!({"spec": {"volumeName": "b"}}));
    assert_eq!(Vec::from_iter(known.local_volumes()), [("ns/ledger".to_owned(), "b".to_owned())]);

    let listed: Arc<str> = json!({"spec": {"csi": {"volumeHandle": "b"}}}).to_string().into();
    let volumes = Arc::new(BTreeMap::from([("b".to_owned(), listed)]));
    let feed = BTreeMap::from([("persistentvolumes".to_owned(), volumes)]);
    known.put_object(format!("{NODES}till"), &json!({}));
    known.notice(1);
    known.complete(feed.clone(), 0);
    assert_eq!(known.former_volume("ns/ledger").as_deref(), Some("b"), "the feed is from before the restore");
    known.put_object(sources::Source::Claim.key("ns", "ledger"), &json!({"spec": {"volumeName": "c"}}));
    known.notice(2);
    assert_eq!(known.former_volume("ns/ledger").as_deref(), Some("b"), "no Pod has taken the data over");
    known.complete(feed, 2);
    assert_eq!(known.former_volume("ns/ledger"), None, "the store has the volume");
}

#[test]
fn secrets_are_encrypted_and_leave_the_disk_with_their_pod_their_key_or_the_flag() {
    let (dir, secret) = (tempfile::tempdir().unwrap(), json!({"data": {"word": "plain-word"}}));
    let (dir, key_file) = (dir.path(), dir.path().join("other.key"));
    let (own, other) = (KeepSecrets::KeyInDataDir, KeepSecrets::KeyFile(key_file.clone()));
    assert!(LastKnown::open(&Layout::new(dir), &other).is_err());
    fs::write(&key_file, [7; 31]).unwrap();
    assert!(LastKnown::open(&Layout::new(dir), &other).is_err());
    fs::write(&key_file, [7; 32]).unwrap();
    for (keep, next) in [(&own, &KeepSecrets::No), (&own, &other), (&other, &own)] {
        let known = open(dir, keep);
        for key in ["secret/ns/a", "secret/ns/b", "route-secret/ns/c"] {
            known.put_object(key.to_owned(), &secret);
        }
        known.write().unwrap();
        let before = on_disk(dir);
        assert!(before.contains("secret/ns/b") && !before.contains("word"));

        let known = open(dir, keep);
        assert_eq!(known.object::<Tree>("secret/ns/b").as_ref(), Some(&secret));
        known.put_object("secret/ns/b".to_owned(), &secret);
        known.write().unwrap();
        assert_eq!(on_disk(dir), before);
        known.answered();
        known.remove_unused(|| vec![(Uid::new("a"), pod("a"))]);
        known.write().unwrap();
        assert!(on_disk(dir).contains("secret/ns/a") && !on_disk(dir).contains("secret/ns/b"));

        open(dir, next);
        assert!(!on_disk(dir).contains("secret/"));
        assert_eq!(dir.join("secrets.key").exists(), *next == own);
    }
    let known = open(dir, &KeepSecrets::No);
    known.put_object("secret/ns/a".to_owned(), &secret);
    assert!(known.keys("").is_empty());
}

#[test]
fn only_an_edge_node_marks_init_containers_and_hurries_their_next_start_and_a_deletion() {
    for (keep, is_edge) in [(KeepSecrets::No, false), (KeepSecrets::KeyInDataDir, true)] {
        let (dir, uid) = (tempfile::tempdir().unwrap(), Uid::new("a"));
        let known = open(dir.path(), &keep);
        known.put_initialized(&uid);
        assert_eq!(known.is_initialized(&uid), is_edge);
        known.reinitialize(&uid);
        assert!(!known.is_initialized(&uid));
        let is_hurried = || known.hurry.notified().now_or_never().is_some();
        assert_eq!(is_hurried(), is_edge);
        known.put_pod("a", &pod("a"));
        assert!(!is_hurried());
        let deleted = json!({"metadata": {"name": "a", "deletionTimestamp": "2026-01-01T00:00:00Z"}});
        known.put_pod("a", &Arc::new(serde_json::from_value(deleted).unwrap()));
        assert_eq!(is_hurried(), is_edge);
        known.remove_pod(&uid);
        assert_eq!(is_hurried(), is_edge);
    }
}

#[tokio::test(start_paused = true)]
async fn the_saved_state_is_used_after_a_wait_that_depends_on_the_contact() {
    let (plain, site) = ("range\t\"10.64.1.0/24\"\n", "range\t\"10.64.1.0/24\"\nnode//n\t{}\n");
    // The saved state, the circumstances, and the seconds until the fallback.
    for (saved, case, want) in [
        (site, "", Some(1)),
        (site, "linked", Some(10)),
        (site, "linked registered", Some(10)),
        (site, "refused", None),
        (site, "refused unknown", Some(1)),
        (site, "revoked", None),
        (site, "revoked restarted", None),
        (plain, "secrets", Some(1)),
        (plain, "", Some(10)),
        (plain, "linked", Some(10)),
        (plain, "registered", Some(10)),
        (plain, "linked registered", None),
        (plain, "refused", None),
        ("", "secrets", None),
    ] {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("last-known"), saved).unwrap();
        let keep = if case.contains("secrets") { KeepSecrets::KeyInDataDir } else { KeepSecrets::No };
        let mut known = open(dir.path(), &keep);
        known.set_unknown(case.contains("unknown"));
        if case.contains("revoked") {
            known.revoke().unwrap();
            known.put_range("10.64.1.0/24");
            known.write().unwrap();
        }
        if case.contains("restarted") {
            known = open(dir.path(), &keep);
        }
        // A slow start of the agent is not time in which a control node could have responded.
        tokio::time::advance(Duration::from_secs(30)).await;
        if case.contains("registered") {
            known.put_range("10.64.1.0/24");
        }
        let links = watch::Sender::new(usize::from(case.contains("linked")));
        let (refused, began) = (watch::Sender::new(case.contains("refused")), Instant::now());
        let task = tokio::spawn(known.clone().follow_links(links.subscribe(), refused.subscribe()));
        let waited = known.fallback_range().map(|_| began.elapsed().as_secs());
        assert_eq!(tokio::time::timeout(Duration::from_secs(60), waited).await.ok(), want, "{saved} {case}");
        assert_eq!(known.is_offline(), want.is_some());
        known.answered();
        known.set_unknown(false);
        assert!(!known.is_disconnected());
        let had_link = links.send_replace(0) > 0;
        tokio::task::yield_now().await;
        assert_eq!(known.is_disconnected(), had_link);
        task.abort();
    }
}
