//! Tests the S3 client and `wasi:blobstore` against a real S3 server, which `curl` inspects.

use crate::harness::{Cluster, eventually};
use crate::relay::{Fault, Relay};
use bytes::Bytes;
use dhow_s3::Bucket;
use dhow_testing::Seaweed;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::json;

#[test]
fn programs_keep_their_blobs_in_s3() {
    let dir = tempfile::tempdir().unwrap();
    let Some(s3) = Seaweed::start(&dir.path().join("s3")) else { return };
    eventually(|| s3.curl("theirs/logo.txt", &["--request", "PUT", "--data-binary", "from curl"]));
    let relay = Relay::start(&s3);
    let url = relay.url().replace("127.0.0.1", "host.dhow.internal");
    let port = url.rsplit_once(':').unwrap().1.split_once('/').unwrap().0;
    let cluster = Cluster::start(&dir.path().join("cluster"), &["--allow-loopback-port", port]);
    for guest in ["stores", "async_stores"] {
        cluster.dhow(&["push", &format!("tests/guests/{guest}.wasm"), &format!("{guest}:1.0")]);
    }
    let apply =
        |object: serde_json::Value| cluster.dhow(&["apply", "-f", &cluster.manifest("o.json", &object.to_string())]);
    let keys = json!({"AWS_ACCESS_KEY_ID": Seaweed::ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": Seaweed::SECRET_KEY});
    apply(json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": keys}));
    let mut pods = (0..).map(|number| format!("pod-{number}"));
    let mut run = |guest: &str, args: &[&str], variables: &[(&str, &str)]| {
        let name = pods.next().unwrap();
        let env: Vec<_> = variables.iter().map(|(name, value)| json!({"name": name, "value": value})).collect();
        let container = json!({"name": "c", "image": format!("{guest}:1.0"), "args": args, "env": env,
            "envFrom": [{"secretRef": {"name": "s3"}}]});
        let spec = json!({"restartPolicy": "Never", "containers": [container]});
        apply(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}));
        eventually(|| {
            let phase = cluster.dhow(&["get", "pod", &name, "-o", "jsonpath={.status.phase}"]);
            if ["Succeeded", "Failed"].contains(&phase.trim()) { Ok(()) } else { Err(format!("{name}: {phase}")) }
        });
        cluster.dhow(&["logs", &name])
    };

    let all = ("DHOW_BLOBSTORE_URL", url.as_str());
    for (guest, container) in [("stores", "../photos"), ("async_stores", "videos")] {
        let on_disk = run(guest, &["blobs", container], &[]);
        let put = if guest == "stores" { "PUT /backups/%252e" } else { "PUT /backups/videos/" };
        let faults = [(put, Fault::LoseRequest), (put, Fault::FlipRequest)];
        assert_eq!(relay.spoil(&faults, || run(guest, &["blobs", container], &[all])), on_disk, "{guest}");
    }
    assert_eq!(s3.keys(), ["%2e.%2fphotos/d", ".containers/%2e.%2fphotos", "theirs/logo.txt"]);

    let (theirs, no_bucket) = (format!("{url}/theirs"), format!("{url}-none"));
    let own = ("DHOW_BLOBSTORE_URL_MY_FILES", theirs.as_str());
    for (container, object, variables, want) in [
        ("theirs", "logo.txt", &[all][..], "Ok(\"from curl\")"),
        ("my-files", "logo.txt", &[own], "Ok(\"from curl\")"),
        ("my-files", "../theirs/logo.txt", &[own], "does not exist"),
        ("my-files", "logo.txt", &[own, ("AWS_SECRET_ACCESS_KEY", "wrong")], "403 Forbidden SignatureDoesNotMatch"),
        ("theirs", "logo.txt", &[(all.0, &no_bucket)], "NoSuchBucket"),
    ] {
        let output = run("stores", &["blob", container, object], variables);
        assert!(output.contains(want), "{container} {object}: {output}");
    }
    assert_eq!(run("stores", &["blob-names", &"键/".repeat(256)], &[all]), "ok\n");
    let policy = json!({"podSelector": {}, "policyTypes": ["Egress"]});
    apply(
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "p"}, "spec": policy}),
    );
    eventually(|| {
        let output = run("stores", &["blob", "theirs", "logo.txt"], &[all]);
        if output.contains("the request failed") { Ok(()) } else { Err(output) }
    });

    // The client's own checks share the server, which is slow to start.
    tokio::runtime::Runtime::new().unwrap().block_on(check_client(&s3));
}

/// Transfers objects of several parts, and lists more than a page of keys.
async fn check_client(s3: &Seaweed) {
    let env = |name: &str| match name {
        "AWS_ACCESS_KEY_ID" => Some(Seaweed::ACCESS_KEY.to_owned()),
        "AWS_SECRET_ACCESS_KEY" => Some(Seaweed::SECRET_KEY.to_owned()),
        _ => None,
    };
    let bucket = Bucket::new(&format!("{}/client", s3.url()), env).unwrap();
    let text: Bytes = (0..1_200_000).flat_map(|number| format!("{number:07}\n").into_bytes()).collect();
    let pieces = text.chunks(1_000_001).map(|piece| Ok(text.slice_ref(piece)));
    assert_eq!(bucket.upload("large", stream::iter(pieces)).await.unwrap(), 9_600_000);
    assert!(s3.curl("client/large", &[]).unwrap() == text);
    bucket.upload("empty", stream::empty()).await.unwrap();
    for (key, range, want) in [
        ("large", 0..u64::MAX, &text[..]),
        ("large", 5..9_000_000, &text[5..9_000_000]),
        ("large", 7..7, &[]),
        ("large", 9_600_000..u64::MAX, &[]),
        ("large", u64::MAX..u64::MAX, &[]),
        ("empty", 0..u64::MAX, &[]),
    ] {
        let (mut download, mut got) = (bucket.download(key, range.clone()).await.unwrap().unwrap(), Vec::new());
        while let Some(piece) = download.next().await.unwrap() {
            got.extend_from_slice(&piece);
        }
        assert!(got == want, "{key} {range:?}: {} bytes", got.len());
    }
    let mut download = bucket.download("large", 0..u64::MAX).await.unwrap().unwrap();
    download.next().await.unwrap();
    bucket.upload("large", stream::iter([Ok(text.slice(1..)), Ok("x".into())])).await.unwrap();
    assert!(download.next().await.unwrap_err().to_string().contains("changed while it was read"));

    let odd = [" a b ", "a+b", "100%", "%41", "<&>", "ü?#"].map(|name| format!("many/{name}"));
    let mut keys: Vec<_> = (0..1000).map(|number| format!("many/{number}")).chain(odd).collect();
    let uploads = stream::iter(&keys).map(|key| bucket.upload(key, stream::empty())).buffer_unordered(8);
    uploads.try_collect::<Vec<_>>().await.unwrap();
    keys.sort();
    assert_eq!(bucket.list("many/", usize::MAX).await.unwrap(), keys);
}
