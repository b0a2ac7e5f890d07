//! Request-level tests of the registry, without sockets.

mod tenants;

use super::*;
use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, SystemTime};

struct Answer {
    status: u16,
    headers: http::HeaderMap,
    body: Vec<u8>,
}

impl Answer {
    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map(|value| value.to_str().unwrap()).unwrap_or_default()
    }

    fn code(&self) -> String {
        let tree: serde_json::Value = serde_json::from_slice(&self.body).unwrap();
        tree["errors"][0]["code"].as_str().unwrap().to_owned()
    }
}

async fn ask(registry: &Registry, method: &str, path: &str, body: &[u8]) -> Answer {
    send(registry, Request::builder(), method, path, body).await
}

async fn send(registry: &Registry, request: http::request::Builder, method: &str, path: &str, body: &[u8]) -> Answer {
    let request = request.method(method).uri(path).header("content-type", MANIFEST);
    let response = registry.handle(request.body(Full::new(Bytes::copy_from_slice(body))).unwrap()).await;
    let (head, body) = response.into_parts();
    let body = body.collect().await.unwrap().to_bytes().to_vec();
    Answer { status: head.status.as_u16(), headers: head.headers, body }
}

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

async fn push_blob(registry: &Registry, name: &str, bytes: &[u8]) -> Digest {
    let digest = Digest::of(bytes);
    let begun = ask(registry, "POST", &format!("/v2/{name}/blobs/uploads/"), b"").await;
    assert_eq!(begun.status, 202);
    let put = ask(registry, "PUT", &format!("{}?digest={digest}", begun.header("location")), bytes).await;
    assert_eq!((put.status, put.header("docker-content-digest")), (201, digest.as_str()));
    digest
}

#[tokio::test]
async fn what_the_disk_has_damaged_can_be_pushed_again() {
    let dir = tempfile::tempdir().unwrap();
    let registry = Registry::open(dir.path()).unwrap();
    let digest = push_blob(&registry, "a/b", b"\0asm").await;
    let path = format!("/v2/a/b/blobs/{digest}");
    assert_eq!(ask(&registry, "HEAD", &path, b"").await.status, 200);
    let blob = std::fs::read_dir(dir.path().join("blobs")).unwrap().next().unwrap().unwrap().path();
    for (method, query) in [("HEAD", ""), ("GET", ""), ("GET", "?offset=1")] {
        std::fs::write(&blob, b"\0bsm").unwrap();
        assert_eq!(ask(&registry, method, &format!("{path}{query}"), b"").await.status, 404, "{method} {query}");
        push_blob(&registry, "a/b", b"\0asm").await;
        assert_eq!(ask(&registry, "GET", &path, b"").await.body, b"\0asm");
    }
}

#[tokio::test]
async fn what_is_pushed_is_pulled_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let registry = Registry::open(dir.path()).unwrap();
    let layer = push_blob(&registry, "a/b", b"\0asm").await;
    let config = push_blob(&registry, "a/b", b"{}").await;
    let manifest =
        json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": {"digest": config.as_str()}, "layers": [{"digest": layer.as_str()}]})
            .to_string();
    let put = ask(&registry, "PUT", "/v2/a/b/manifests/1.0", manifest.as_bytes()).await;
    assert_eq!(put.status, 201);

    let registry = Registry::open(dir.path()).unwrap();
    for reference in ["1.0", put.header("docker-content-digest")] {
        let got = ask(&registry, "GET", &format!("/v2/a/b/manifests/{reference}"), b"").await;
        assert_eq!((got.status, got.header("content-type"), got.body.as_slice()), (200, MANIFEST, manifest.as_bytes()));
    }
    let got = ask(&registry, "GET", &format!("/v2/a/b/blobs/{layer}"), b"").await;
    assert_eq!((got.status, got.header("content-length"), got.body.as_slice()), (200, "4", b"\0asm".as_slice()));
    let absent = ask(&registry, "HEAD", "/v2/a/b/manifests/2.0", b"").await;
    assert_eq!((absent.status, absent.body.len()), (404, 0));
    let head = ask(&registry, "HEAD", &format!("/v2/a/b/blobs/{layer}"), b"").await;
    assert_eq!((head.status, head.header("content-length"), head.body.len()), (200, "4", 0));
    assert_eq!(ask(&registry, "GET", "/v2/a/b/tags/list", b"").await.body, br#"{"name":"a/b","tags":["1.0"]}"#);
    assert_eq!(ask(&registry, "GET", "/v2/_catalog", b"").await.body, br#"{"repositories":["a/b"]}"#);
    assert_eq!(ask(&registry, "GET", "/v2/", b"").await.status, 200);

    assert_eq!(ask(&registry, "DELETE", "/v2/a/b/manifests/1.0", b"").await.status, 202);
    assert_eq!(ask(&registry, "GET", "/v2/a/b/manifests/1.0", b"").await.code(), "MANIFEST_UNKNOWN");
}

#[tokio::test]
async fn a_blob_may_come_in_chunks() {
    let dir = tempfile::tempdir().unwrap();
    let registry = Registry::open(dir.path()).unwrap();
    let begun = ask(&registry, "POST", "/v2/a/blobs/uploads/", b"").await;
    let place = begun.header("location").to_owned();
    let first = ask(&registry, "PATCH", &place, b"one").await;
    assert_eq!((first.status, first.header("range")), (202, "0-2"));
    let digest = Digest::of(b"onetwo");
    assert_eq!(ask(&registry, "PUT", &format!("{place}?digest={digest}"), b"two").await.status, 201);
    assert_eq!(ask(&registry, "GET", &format!("/v2/a/blobs/{digest}"), b"").await.body, b"onetwo");
    assert_eq!(ask(&registry, "PATCH", &place, b"more").await.code(), "BLOB_UPLOAD_UNKNOWN");
}

#[tokio::test]
async fn what_is_wrong_is_refused_by_its_code() {
    let dir = tempfile::tempdir().unwrap();
    let registry = Registry::open(dir.path()).unwrap();
    let absent = Digest::of(b"absent");
    let dangling = json!({"mediaType": MANIFEST, "layers": [{"digest": absent.as_str()}]}).to_string();
    for (method, path, body, status, code) in [
        ("GET", "/v2/UPPER/manifests/1", "", 400, "NAME_INVALID"),
        ("GET", "/v2/a/../b/manifests/1", "", 400, "NAME_INVALID"),
        ("GET", "/v2/a/manifests/..", "", 400, "MANIFEST_INVALID"),
        ("GET", "/v2/a/manifests/none", "", 404, "MANIFEST_UNKNOWN"),
        ("GET", "/v2/a/tags/list", "", 404, "NAME_UNKNOWN"),
        ("GET", "/v2/a/blobs/sha256:zz", "", 400, "DIGEST_INVALID"),
        ("GET", &format!("/v2/a/blobs/{absent}"), "", 404, "BLOB_UNKNOWN"),
        ("PUT", "/v2/a/manifests/1", "no json", 400, "MANIFEST_INVALID"),
        ("PUT", "/v2/a/manifests/1", &dangling, 404, "MANIFEST_BLOB_UNKNOWN"),
        ("PUT", "/v2/a/blobs/uploads/../../x?digest=y", "", 404, "NAME_UNKNOWN"),
        ("PUT", "/v2/a/blobs/uploads/x?digest=y", "", 404, "BLOB_UPLOAD_UNKNOWN"),
        ("POST", &format!("/v2/a/blobs/uploads/?digest={absent}"), "present", 400, "DIGEST_INVALID"),
        ("DELETE", "/v2/_catalog", "", 405, "UNSUPPORTED"),
        ("GET", "/v2/a", "", 404, "NAME_UNKNOWN"),
    ] {
        let answer = ask(&registry, method, path, body.as_bytes()).await;
        assert_eq!((answer.status, answer.code().as_str()), (status, code), "{method} {path}");
    }
    assert_eq!(std::fs::read_dir(dir.path().join("uploads")).unwrap().count(), 0, "refused uploads leave nothing");
}

#[tokio::test]
async fn uploads_are_bounded_and_forgotten_ones_make_room() {
    let dir = tempfile::tempdir().unwrap();
    let registry = Registry::open(dir.path()).unwrap();
    let begin = || ask(&registry, "POST", "/v2/a/blobs/uploads/", b"");
    for _ in 0..disk::UPLOADS_MAX {
        assert_eq!(begin().await.status, 202);
    }
    let refused = begin().await;
    assert_eq!((refused.status, refused.code().as_str()), (429, "TOOMANYREQUESTS"));
    let forgotten = std::fs::read_dir(dir.path().join("uploads")).unwrap().next().unwrap().unwrap().path();
    let long_ago = SystemTime::now() - 2 * disk::UPLOAD_IDLE_MAX;
    std::fs::File::options().write(true).open(&forgotten).unwrap().set_modified(long_ago).unwrap();
    assert_eq!(begin().await.status, 202);
    assert!(!forgotten.exists());
}

/// Pushes an image of one layer; gives the manifest's digest.
async fn push_image(registry: &Registry, name: &str, tag: &str, layer: &[u8]) -> String {
    let (layer, config) = (push_blob(registry, name, layer).await, push_blob(registry, name, b"{}").await);
    let manifest =
        json!({"mediaType": MANIFEST, "config": {"digest": config.as_str()}, "layers": [{"digest": layer.as_str()}]});
    let put = ask(registry, "PUT", &format!("/v2/{name}/manifests/{tag}"), manifest.to_string().as_bytes()).await;
    assert_eq!(put.status, 201);
    put.header("docker-content-digest").to_owned()
}

/// Lets time pass for every file of the registry.
fn age(dir: &Path, by: Duration) {
    for entry in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap()) {
        if entry.file_type().unwrap().is_dir() {
            age(&entry.path(), by);
        } else {
            let modified = entry.metadata().unwrap().modified().unwrap();
            fs::File::open(entry.path()).unwrap().set_modified(modified.checked_sub(by).unwrap()).unwrap();
        }
    }
}

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test]
async fn a_sweep_removes_what_nothing_names_and_nothing_else() {
    let dir = tempfile::tempdir().unwrap();
    let registry = Registry::open(dir.path()).unwrap();
    let untagged = Duration::from_secs(24 * 3600);
    let sweep = |used: &[&String]| {
        let used: BTreeSet<String> = used.iter().map(|digest| (*digest).clone()).collect();
        registry.sweep(Keep { used: &used, untagged }).unwrap()
    };
    let mut versions = Vec::new();
    for version in ["one", "two", "three"] {
        versions.push(push_image(&registry, "a/dev", "latest", version.as_bytes()).await);
        age(dir.path(), HOUR);
    }
    let under_way = push_blob(&registry, "a/dev", b"its manifest comes soon").await;
    assert_eq!(sweep(&[]), Swept::default(), "two lost their tag a short time ago");
    age(dir.path(), 24 * HOUR);
    // A pod still runs the second version. The third one's blobs are about to be used by another image.
    let swept = sweep(&[&format!("a/dev@{}", versions[1]), &format!("b/dev@{}", versions[0])]);
    assert_eq!(
        (&swept.manifests[..], swept.blobs),
        (&versions[..1], 3),
        "manifest, layer, and what never got a manifest"
    );
    assert_eq!(ask(&registry, "GET", &format!("/v2/a/dev/blobs/{under_way}"), b"").await.status, 404);
    for (digest, status) in versions.iter().zip([404, 200, 200]) {
        assert_eq!(ask(&registry, "GET", &format!("/v2/a/dev/manifests/{digest}"), b"").await.status, status);
    }
    assert_eq!(sweep(&[&versions[1]]), Swept::default());
    // Whoever asks for a blob is about to push an image with it.
    let layer = Digest::of(b"two");
    assert_eq!(ask(&registry, "HEAD", &format!("/v2/a/dev/blobs/{layer}"), b"").await.status, 200);
    assert_eq!(
        (sweep(&[]).manifests, ask(&registry, "GET", &format!("/v2/a/dev/blobs/{layer}"), b"").await.status),
        (vec![versions[1].clone()], 200)
    );
    // Who removes the last tag wants the space at once.
    assert_eq!(ask(&registry, "DELETE", "/v2/a/dev/manifests/latest", b"").await.status, 202);
    registry.sweep_wanted().await;
    age(dir.path().join("blobs").as_path(), 2 * HOUR);
    assert_eq!(
        (sweep(&[]).manifests, fs::read_dir(dir.path().join("blobs")).unwrap().count()),
        (vec![versions[2].clone()], 0)
    );
    assert_eq!(ask(&registry, "GET", "/v2/_catalog", b"").await.body, br#"{"repositories":[]}"#);
}

#[tokio::test]
async fn an_archive_brings_the_images_to_another_registry() {
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let registry = Registry::open(dir.path()).unwrap();
    let old = push_image(&registry, "a", "1", b"old").await;
    let digest = push_image(&registry, "a", "1", b"new").await;
    let archive = registry.archive(&BTreeSet::new()).unwrap();
    age(dir.path(), 48 * HOUR);
    let keep = Keep { used: &BTreeSet::new(), untagged: Duration::ZERO };
    assert_eq!(registry.sweep(keep).unwrap(), Swept::default(), "nothing goes while an archive is read");
    for (name, path) in archive.files() {
        unpack(other.path(), name, fs::File::open(path).unwrap()).unwrap();
    }
    drop(archive);
    assert_eq!(registry.sweep(keep).unwrap().manifests, [old]);
    let restored = Registry::open(other.path()).unwrap();
    let manifest = ask(&restored, "GET", "/v2/a/manifests/1", b"").await;
    assert_eq!(
        (manifest.header("docker-content-digest"), manifest.header("content-type")),
        (digest.as_str(), MANIFEST)
    );
    assert_eq!(ask(&restored, "GET", &format!("/v2/a/blobs/{}", Digest::of(b"new")), b"").await.body, b"new");
    let hex = Digest::of(b"x").hex().to_owned();
    for name in [
        "blobs/../../x",
        "../x",
        "repositories/a/../../_tags/1",
        "repositories/a/_tags/sha256:1",
        "repositories/a/_manifests/1",
        "uploads/x",
        &format!("blobs/{hex}"),
    ] {
        assert!(unpack(other.path(), name, &b"y"[..]).is_err(), "{name}");
        assert!(!other.path().join(name).exists(), "{name}");
    }
}

#[tokio::test]
async fn an_archive_leaves_out_only_the_images_that_a_damaged_file_belongs_to() {
    let damages: [fn(&Path); 3] = [
        |file| fs::write(file, [&b"\xff"[..], &fs::read(file).unwrap()[1..]].concat()).unwrap(),
        |file| fs::write(file, "").unwrap(),
        |file| fs::remove_file(file).unwrap(),
    ];
    for (damage, is_manifest) in damages.into_iter().flat_map(|damage| [(damage, false), (damage, true)]) {
        let dir = tempfile::tempdir().unwrap();
        let registry = Registry::open(dir.path()).unwrap();
        push_image(&registry, "a", "good", b"good").await;
        let manifest = push_image(&registry, "a", "bad", b"bad").await;
        let digest = if is_manifest { manifest.parse().unwrap() } else { Digest::of(b"bad") };
        damage(&dir.path().join("blobs").join(digest.hex()));
        let archive = registry.archive(&BTreeSet::new()).unwrap();
        assert_eq!(archive.broken.iter().map(ToString::to_string).collect::<Vec<_>>(), ["a:bad"]);
        let tags: Vec<&str> = archive.files().map(|(name, _)| name).filter(|name| name.contains("_tags")).collect();
        assert_eq!(tags, ["repositories/a/_tags/good"]);
        archive.files().for_each(|(name, path)| verify(name, fs::File::open(path).unwrap()).unwrap());
        damages[0](&dir.path().join("repositories/a/_tags/good"));
        assert!(registry.archive(&BTreeSet::new()).unwrap().broken.iter().any(|image| image.reference == "good"));
    }
}

#[tokio::test]
async fn lists_come_in_pages() {
    let dir = tempfile::tempdir().unwrap();
    let registry = Registry::open(dir.path()).unwrap();
    for (name, tag) in [("a/b", "1"), ("a/b", "2"), ("a/b", "3"), ("c", "1")] {
        push_image(&registry, name, tag, b"x").await;
    }
    for (path, want, link) in [
        ("/v2/a/b/tags/list", r#"{"name":"a/b","tags":["1","2","3"]}"#, ""),
        (
            "/v2/a/b/tags/list?n=2",
            r#"{"name":"a/b","tags":["1","2"]}"#,
            r#"</v2/a/b/tags/list?n=2&last=2>; rel="next""#,
        ),
        ("/v2/a/b/tags/list?n=2&last=2", r#"{"name":"a/b","tags":["3"]}"#, ""),
        ("/v2/a/b/tags/list?n=0", r#"{"name":"a/b","tags":[]}"#, ""),
        ("/v2/a/b/tags/list?last=9", r#"{"name":"a/b","tags":[]}"#, ""),
        ("/v2/_catalog?n=1", r#"{"repositories":["a/b"]}"#, r#"</v2/_catalog?n=1&last=a%2Fb>; rel="next""#),
        ("/v2/_catalog?n=1&last=a%2Fb", r#"{"repositories":["c"]}"#, ""),
    ] {
        let page = ask(&registry, "GET", path, b"").await;
        assert_eq!((std::str::from_utf8(&page.body).unwrap(), page.header("link")), (want, link), "{path}");
    }
    assert_eq!(ask(&registry, "GET", "/v2/c/tags/list?n=x", b"").await.code(), "PAGINATION_NUMBER_INVALID");
    // A repository whose last tag is gone is there until its manifests are.
    assert_eq!(ask(&registry, "DELETE", "/v2/c/manifests/1", b"").await.status, 202);
    assert_eq!(ask(&registry, "GET", "/v2/c/tags/list", b"").await.body, br#"{"name":"c","tags":[]}"#);
}

#[tokio::test]
async fn blobs_are_removed_unless_an_image_needs_them() {
    let dir = tempfile::tempdir().unwrap();
    let registry = Registry::open(dir.path()).unwrap();
    push_image(&registry, "a", "1", b"needed").await;
    for (blob, status) in
        [(Digest::of(b"needed"), 405), (push_blob(&registry, "a", b"alone").await, 202), (Digest::of(b"none"), 404)]
    {
        assert_eq!(ask(&registry, "DELETE", &format!("/v2/a/blobs/{blob}"), b"").await.status, status);
    }
    assert_eq!(ask(&registry, "GET", &format!("/v2/a/blobs/{}", Digest::of(b"alone")), b"").await.status, 404);
}

#[tokio::test]
async fn a_full_disk_refuses_pushes_and_serves_pulls() {
    let dir = tempfile::tempdir().unwrap();
    push_image(&Registry::open(dir.path()).unwrap(), "a", "1", b"x").await;
    let mut disk = Disk::open(dir.path()).unwrap();
    disk.reserve_bytes = u64::MAX;
    let registry = Registry { disk: Arc::new(disk) };
    let refused = ask(&registry, "POST", "/v2/a/blobs/uploads/", b"").await;
    assert_eq!((refused.status, refused.code().as_str()), (507, "DENIED"));
    registry.sweep_wanted().await;
    assert_eq!(ask(&registry, "GET", "/v2/a/manifests/1", b"").await.status, 200);
}

#[tokio::test]
async fn a_chunk_must_begin_where_the_upload_ends() {
    let dir = tempfile::tempdir().unwrap();
    let registry = Registry::open(dir.path()).unwrap();
    let begun = ask(&registry, "POST", "/v2/a/blobs/uploads/", b"").await;
    let digest = Digest::of(b"onetwo");
    let place = format!("{}?digest={digest}", begun.header("location"));
    for (method, path, range, body, status) in [
        ("PATCH", begun.header("location"), "0-2", "one", 202),
        ("PATCH", begun.header("location"), "4-6", "two", 416),
        ("PUT", &place, "2-4", "two", 416),
        ("PUT", &place, "3-5", "two", 201),
    ] {
        let request = Request::builder().method(method).uri(path).header("content-range", range);
        let answer = registry.handle(request.body(Full::new(Bytes::from(body))).unwrap()).await;
        assert_eq!(answer.status(), status, "{method} {range}");
    }
}

#[tokio::test]
async fn a_blob_is_served_only_under_a_repository_that_has_it() {
    let dir = tempfile::tempdir().unwrap();
    let image = push_image(&Registry::open(dir.path()).unwrap(), "a/x", "1", b"private").await;
    let (registry, layer) = (Registry::open(dir.path()).unwrap(), Digest::of(b"private"));
    let borrowing = json!({"layers": [{"digest": layer.as_str()}]}).to_string();
    let index = json!({"manifests": [{"digest": image}]}).to_string();
    let (own, foreign) = (format!("/v2/a/x/blobs/{layer}"), format!("/v2/b/x/blobs/{layer}"));
    for (method, path, body, status) in [
        ("GET", &own, "", 200),
        ("PUT", &"/v2/b/x/manifests/1".to_owned(), &borrowing, 404),
        ("PUT", &"/v2/b/x/manifests/1".to_owned(), &index, 201),
        ("GET", &foreign, "", 404),
        ("HEAD", &foreign, "", 404),
        ("DELETE", &foreign, "", 404),
        ("GET", &format!("/v2/b/x/blobs/{image}"), "", 404),
        ("GET", &format!("/v2/b/x/manifests/{image}"), "", 404),
        // A client that has the content can upload it, and delete it again without harm to the others.
        ("POST", &format!("/v2/b/x/blobs/uploads/?digest={layer}"), "private", 201),
        ("GET", &foreign, "", 200),
        ("DELETE", &foreign, "", 202),
        ("GET", &foreign, "", 404),
        ("GET", &own, "", 200),
    ] {
        assert_eq!(ask(&registry, method, path, body.as_bytes()).await.status, status, "{method} {path}");
    }
}

/// Pushes a manifest by its digest that refers to `subject` and has these further fields; returns its list entry.
async fn attach(registry: &Registry, subject: &str, mut manifest: serde_json::Value) -> serde_json::Value {
    let config = push_blob(registry, "a", b"{}").await;
    manifest["config"] = json!({"mediaType": "x/config", "digest": config.as_str()});
    manifest["subject"] = json!({"digest": subject});
    let text = manifest.to_string();
    let digest = Digest::of(text.as_bytes());
    let put = ask(registry, "PUT", &format!("/v2/a/manifests/{digest}"), text.as_bytes()).await;
    assert_eq!((put.status, put.header("oci-subject")), (201, subject));
    json!({"mediaType": MANIFEST, "digest": digest.as_str(), "size": text.len()})
}

async fn referrers(registry: &Registry, path: &str) -> (Answer, Vec<serde_json::Value>) {
    let answer = ask(registry, "GET", path, b"").await;
    assert_eq!((answer.status, answer.header("content-type")), (200, "application/vnd.oci.image.index.v1+json"));
    let index: serde_json::Value = serde_json::from_slice(&answer.body).unwrap();
    (answer, index["manifests"].as_array().unwrap().clone())
}

#[tokio::test]
async fn referrers_are_listed_filtered_and_paged() {
    let dir = tempfile::tempdir().unwrap();
    let registry = Registry::open(dir.path()).unwrap();
    let image = push_image(&registry, "a", "1", b"one").await;
    let path = format!("/v2/a/referrers/{image}");
    assert!(referrers(&registry, &path).await.1.is_empty());
    assert_eq!(ask(&registry, "GET", "/v2/a/referrers/latest", b"").await.status, 400);

    let mut typed = attach(&registry, &image, json!({"artifactType": "x/sig+json", "annotations": {"k": "v"}})).await;
    (typed["artifactType"], typed["annotations"]) = ("x/sig+json".into(), json!({"k": "v"}));
    let mut untyped = attach(&registry, &image, json!({"annotations": {"k": 1}})).await;
    untyped["artifactType"] = "x/config".into();
    let (answer, all) = referrers(&registry, &path).await;
    assert!(all.len() == 2 && all.contains(&typed) && all.contains(&untyped), "{all:?}");
    assert_eq!(answer.header("oci-filters-applied"), "");
    let (answer, some) = referrers(&registry, &format!("{path}?artifactType=x%2Fsig%2Bjson")).await;
    assert_eq!((answer.header("oci-filters-applied"), some), ("artifactType", vec![typed]));
    assert!(referrers(&registry, &format!("/v2/b/referrers/{image}")).await.1.is_empty());

    for letter in ["x", "y"] {
        let annotations = json!({"k": letter.repeat(referrers::PAGE_BYTES_MAX)});
        attach(&registry, &image, json!({"artifactType": "x/large", "annotations": annotations})).await;
    }
    let (answer, first) = referrers(&registry, &format!("{path}?artifactType=x/large")).await;
    let (answer, second) = referrers(&registry, answer.header("link").split(['<', '>']).nth(1).unwrap()).await;
    assert_eq!((first.len(), second.len(), answer.header("link")), (1, 1, ""));
    assert_ne!(first[0]["digest"], second[0]["digest"]);
}

#[tokio::test]
async fn a_referrer_stays_as_long_as_its_subject() {
    let dir = tempfile::tempdir().unwrap();
    let registry = Registry::open(dir.path()).unwrap();
    let image = push_image(&registry, "a", "1", b"one").await;
    let sbom = attach(&registry, &image, json!({})).await;
    attach(&registry, sbom["digest"].as_str().unwrap(), json!({})).await;
    age(dir.path(), 48 * HOUR);
    let sweep = || registry.sweep(Keep { used: &BTreeSet::new(), untagged: 24 * HOUR }).unwrap();
    assert_eq!(sweep(), Swept::default());
    assert_eq!(ask(&registry, "DELETE", "/v2/a/manifests/1", b"").await.status, 202);
    assert_eq!(sweep().manifests.len(), 3);
}
