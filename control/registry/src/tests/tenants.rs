//! One namespace's use of the registry does not stop another.

use super::*;

/// A request of a namespace that may store 1 MiB.
async fn ask_limited(registry: &Registry, method: &str, path: &str, body: &[u8]) -> Answer {
    send(registry, Request::builder().extension(Owner::Namespace { bytes_max: Some(1 << 20) }), method, path, body)
        .await
}

/// Pushes a blob of 400 KiB, and returns the status.
async fn push_large(registry: &Registry, name: &str, byte: u8) -> u16 {
    let blob = vec![byte; 400 << 10];
    ask_limited(registry, "POST", &format!("/v2/{name}/blobs/uploads/?digest={}", Digest::of(&blob)), &blob)
        .await
        .status
}

#[tokio::test]
async fn uploads_and_recent_blobs_leave_room_for_other_namespaces() {
    let dir = tempfile::tempdir().unwrap();
    let registry = Registry::open(dir.path()).unwrap();
    for number in 0..=disk::UPLOADS_MAX {
        let begun = ask_limited(&registry, "POST", &format!("/v2/noisy/{number}/blobs/uploads/"), b"").await;
        assert_eq!(begun.status, if number < disk::UPLOADS_MAX { 202 } else { 429 });
    }
    assert_eq!(push_large(&registry, "quiet/x", 0).await, 201);
    push_image(&registry, "quiet/x", "1", b"layer").await;
    let blob = push_blob(&registry, "quiet/x", b"its manifest comes soon").await;
    (0..holdings::RECENT_MAX).for_each(|number| registry.disk.remember(&format!("noisy/{number}"), &blob));
    assert!(registry.disk.holds("quiet/x", &blob).unwrap() && !registry.disk.holds("noisy/0", &blob).unwrap());
}

#[tokio::test]
async fn images_uploads_and_loose_blobs_count_until_they_are_removed() {
    let dir = tempfile::tempdir().unwrap();
    let before_restart = Registry::open(dir.path()).unwrap();
    for name in ["a/x", "a/copy", "b/x"] {
        push_image(&before_restart, name, "1", &vec![0; 400 << 10]).await;
    }
    let registry = Registry::open(dir.path()).unwrap();
    let begun = ask_limited(&registry, "POST", "/v2/a/x/blobs/uploads/", b"").await;
    assert_eq!(ask_limited(&registry, "PATCH", begun.header("location"), &vec![1; 400 << 10]).await.status, 202);
    assert_eq!(push_large(&registry, "a/y", 2).await, 403);
    assert_eq!(ask(&registry, "DELETE", begun.header("location"), b"").await.status, 204);
    for (name, byte, status) in [("a/y", 2, 201), ("a/z", 3, 403), ("b/x", 3, 201)] {
        assert_eq!(push_large(&registry, name, byte).await, status, "{name}");
    }
    let manifest = json!({"annotations": {"k": "x".repeat(400 << 10)}}).to_string();
    let refused = ask_limited(&registry, "PUT", "/v2/a/x/manifests/2", manifest.as_bytes()).await;
    assert!(String::from_utf8_lossy(&refused.body).contains("`a` would exceed the limit of 1048576 bytes"));
    assert!(String::from_utf8_lossy(&refused.body).contains("`dhow image remove --unused -n a`"));
    let space = registry.space("a", Some(1 << 20)).unwrap().unwrap();
    assert!((800 << 10..1 << 20).contains(&space.bytes) && space.bytes_max == 1 << 20, "{space:?}");
    assert_eq!(registry.space("none", None).unwrap(), None);
    // A copy from another control node is never refused.
    push_blob(&registry, "a/x", &vec![4; 400 << 10]).await;
    for name in ["a/x", "a/copy"] {
        assert_eq!(ask_limited(&registry, "DELETE", &format!("/v2/{name}/manifests/1"), b"").await.status, 202);
    }
    age(&dir.path().join("blobs"), 2 * HOUR);
    registry.sweep(Keep { used: &BTreeSet::new(), untagged: HOUR }).unwrap();
    for (byte, status) in [(5, 201), (6, 201), (7, 403)] {
        assert_eq!(push_large(&registry, "a/x", byte).await, status, "{byte}");
    }
}

#[test]
fn a_namespace_gets_three_quarters_of_what_the_disk_has_left() {
    let dir = tempfile::tempdir().unwrap();
    let disk = Disk { reserve_bytes: u64::MAX, ..Disk::open(dir.path()).unwrap() };
    assert!(matches!(disk.budget("a/x", None), Ok(Budget::ShareOfDisk(0))));
    disk.usage.charge("a/x", Path::new("old"), 40_000, Budget::Unlimited).unwrap();
    let budget = disk.budget("a/x", Some(1 << 30)).unwrap();
    assert!(disk.usage.charge("a/x", Path::new("old"), 40_000, budget).is_ok());
    assert!(disk.usage.charge("a/x", Path::new("new"), 1, budget).unwrap_err().message.contains("30000 bytes"));
}

#[tokio::test]
async fn an_upload_belongs_to_one_repository_and_one_request_at_a_time() {
    let dir = tempfile::tempdir().unwrap();
    let registry = Registry::open(dir.path()).unwrap();
    let in_use = registry.disk.begin("a/x", "a").unwrap();
    let rest = format!("blobs/uploads/{}?digest={}", in_use.id, Digest::of(b""));
    assert_eq!(ask(&registry, "PUT", &format!("/v2/a/x/{rest}"), b"").await.status, 409);
    drop(in_use);
    for (name, status) in [("b/x", 404), ("a/x", 201)] {
        assert_eq!(ask(&registry, "PUT", &format!("/v2/{name}/{rest}"), b"").await.status, status);
    }
}

#[tokio::test]
async fn an_index_cannot_name_a_file_outside_the_blobs() {
    let dir = tempfile::tempdir().unwrap();
    let registry = Registry::open(dir.path()).unwrap();
    let index = json!({"manifests": [{"digest": "sha256:../uploads"}]}).to_string();
    assert_eq!(ask(&registry, "PUT", "/v2/a/x/manifests/1", index.as_bytes()).await.status, 201);
    assert!(registry.archive(&BTreeSet::new()).unwrap().files().all(|(name, _)| !name.contains("..")));
}

#[tokio::test]
async fn a_referrers_request_reads_a_bounded_part_of_its_repository() {
    let dir = tempfile::tempdir().unwrap();
    let registry = Registry::open(dir.path()).unwrap();
    let image = push_image(&registry, "a", "1", b"one").await;
    for letter in ["x", "y", "z"] {
        attach(&registry, &image, json!({"padding": letter.repeat(2 << 20)})).await;
    }
    let (answer, first) = referrers(&registry, &format!("/v2/a/referrers/{image}")).await;
    // Reading the image's own manifest again would now fail.
    let unrelated = registry.disk.blob_path(&image.parse().unwrap());
    fs::remove_file(&unrelated).and_then(|()| fs::create_dir(&unrelated)).unwrap();
    let (answer, second) = referrers(&registry, answer.header("link").split(['<', '>']).nth(1).unwrap()).await;
    assert_eq!((first.len(), second.len(), answer.header("link")), (2, 1, ""));
}
