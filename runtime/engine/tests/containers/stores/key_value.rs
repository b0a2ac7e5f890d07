//! Tests the key-value, blobstore and secrets interfaces of Spin and wasmCloud.

use std::os::unix::fs::symlink;
use std::sync::Arc;

use dhow_runtime_contract::{ContainerSpec, SpinComponent};

use super::{lines, with};

#[tokio::test]
async fn every_version_of_spins_interface_sees_the_same_store() {
    let root = tempfile::tempdir().unwrap();
    for label in ["data", "default", "", "in_memory"] {
        let run = |guest, command| lines(guest, with(root.path(), "data", false, &["x", command, label]));
        let expected = ["Ok(None)", "[Ok(()), Ok(())]", "Ok(()) Ok(false) Ok([\"kept\"])"];
        assert_eq!(run("spin_stores", "kv").await, expected, "{label}");
        let expected =
            ["Ok([49]) Err(Error::NoSuchKey)", "Ok(()) Ok(())", "Ok(true) Ok([\"new\"])", "Err(Error::InvalidStore)"];
        assert_eq!(run("spin_stores", "kv-unversioned").await, expected, "{label}");
        let expected = [
            "Ok([\"new\"])",
            "(Ok(()), Ok(()), Ok(()))",
            "Ok(()) Ok(false) Ok(Some([49]))",
            "Ok([\"a\", \"c\", \"new\"])",
        ];
        assert_eq!(run("async_stores", "spin-kv").await, expected, "{label}");
    }
    assert!(root.path().join("data/.dhow/keyvalue/new").exists());
}

#[tokio::test]
async fn a_spin_component_opens_only_the_stores_that_it_was_granted() {
    let root = tempfile::tempdir().unwrap();
    let spin = Arc::new(SpinComponent { key_value_stores: vec!["data".into()], ..Default::default() });
    for (guest, command) in
        [("spin_stores", "kv"), ("spin_stores", "kv-unversioned"), ("async_stores", "spin-kv"), ("stores", "get")]
    {
        for (label, denied) in [("data", false), ("default", true)] {
            let args = ["x", command, label, "key"];
            let spec = with(root.path(), "data", false, &args[..if guest == "stores" { 4 } else { 3 }]);
            let output = lines(guest, ContainerSpec { spin: Some(spin.clone()), ..spec }).await;
            assert_eq!(
                output.iter().any(|line| line == "Error::AccessDenied"),
                denied,
                "{command} {label}: {output:?}"
            );
        }
    }
}

#[tokio::test]
async fn stores_keys_and_blobs_can_have_any_name() {
    let (root, store) = (tempfile::tempdir().unwrap(), "键/".repeat(256));
    for command in ["key-names", "blob-names"] {
        assert_eq!(lines("stores", with(root.path(), "default", false, &["x", command, &store])).await, ["ok"]);
    }
}

#[tokio::test]
async fn a_spin_component_gets_all_keys_in_one_page() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("data/.dhow/keyvalue");
    std::fs::create_dir_all(&dir).unwrap();
    (0..1001).for_each(|key| std::fs::write(dir.join(key.to_string()), "").unwrap());
    let spin = Arc::new(SpinComponent { key_value_stores: vec!["data".into()], ..Default::default() });
    for (spin, expected) in [(None, "Ok((1000, true))"), (Some(spin), "Ok((1001, false))")] {
        let spec = ContainerSpec { spin, ..with(root.path(), "data", true, &["x", "first-page", "data"]) };
        assert_eq!(lines("stores", spec).await, [expected]);
    }
}

#[tokio::test]
async fn wasmclouds_buckets_have_conditional_writes() {
    let root = tempfile::tempdir().unwrap();
    let expected = [
        "Ok(()) Err(Error::PreconditionFailed)",
        "Err(Error::Other(\"`ttl-ms` is not supported\"))",
        "swapped, swapped",
        "stale Some([1]), stale Some([1]), Error::InvalidArgument",
        "Ok([Some((\"a/1\", [7])), None])",
        "Ok(([\"a/1\", \"a/3\"], None))",
        "Ok(-2)",
        "Ok(false) Ok(None)",
    ];
    assert_eq!(lines("async_stores", with(root.path(), "data", false, &["x", "kv", ""])).await, expected);
}

#[tokio::test]
async fn wasmclouds_blobs_are_streams() {
    let root = tempfile::tempdir().unwrap();
    let expected = [
        "Some(Error::NoSuchContainer)",
        "Some(Error::ContainerAlreadyExists)",
        "Ok(\"photos\") Ok(\"photos\")",
        "Ok(()) 0 Ok(200000)",
        "true [1, 2, 3] []",
        "[\"d\", \"e\"]",
        "Ok(false) Some(Error::NoSuchObject)",
        "Ok(false)",
    ];
    assert_eq!(lines("async_stores", with(root.path(), "data", false, &["x", "blobs", "photos"])).await, expected);
}

#[tokio::test]
async fn secrets_come_from_the_environment_and_from_their_volume_only() {
    let root = tempfile::tempdir().unwrap();
    let spec = with(root.path(), "secrets", true, &["x", "secrets", "NAME", "key", "missing", "out", "../outside"]);
    std::fs::write(root.path().join("outside"), "host").unwrap();
    std::fs::write(root.path().join("secrets/..data"), [255]).unwrap();
    symlink("..data", root.path().join("secrets/key")).unwrap();
    symlink(root.path().join("outside"), root.path().join("secrets/out")).unwrap();
    let output = lines("async_stores", spec).await;
    assert_eq!(output[..3], ["SecretValue::String(\"value\")", "SecretValue::Bytes([255])", "SecretsError::NotFound"]);
    assert!(output[3..].iter().all(|line| line.starts_with("SecretsError::Io")) && output.len() == 5, "{output:?}");
}
