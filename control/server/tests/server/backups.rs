//! Clusters that are restored from a backup.

use crate::rig::{CONFIG_MAPS, admin, anywhere, push, start};
use crate::trio::{Trio, acknowledged, answered, config, join, roles, start_patiently};
use dhow_server::Server;
use http::Method;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_does_not_mix_with_the_one_that_it_comes_from() {
    let mut trio = Trio::start().await;
    let leader = trio.leader(0).await;
    let client = admin(trio.server(leader));
    let backup = client.request(Method::GET, "/dhow/v1/backup", "*/*", None).await.unwrap().body;
    // Where one of the old members was, another cluster is now, with the same CA and the same numbers.
    let noted = |status: &Value| status["lastBackup"]["bytes"] == backup.len();
    trio.until_at(leader, "/dhow/v1/status", "a backup is noted a moment after its last byte", noted).await;
    let bind = trio.server(0).local_addr();
    trio.servers[0].take().unwrap().stop().await;
    let dir = tempfile::tempdir().unwrap();
    dhow_store::restore(&backup[..], &dir.path().join("store"), 1).unwrap();
    let restored = start_patiently(config(dir.path(), "m1", bind)).await.unwrap();
    acknowledged(trio.server(1), "old").await;
    acknowledged(&restored, "new").await;
    for (server, name) in [(&restored, "old"), (trio.server(2), "new")] {
        let (client, path) = (admin(server), format!("{CONFIG_MAPS}/{name}"));
        assert!(answered(name, async || client.get(&path).await).await.unwrap_err().is(404));
    }
    let list = admin(&restored).get("/dhow/v1/members").await.unwrap();
    assert_eq!(roles(&list), ["leader"], "{list}");
    // It is heard no more; who was heard a moment ago still counts as reachable.
    trio.until(2, "the first member is gone", |list| list["members"][0]["reachable"] == false).await;
    restored.stop().await;
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_of_three_becomes_a_cluster_of_one_that_its_nodes_know() {
    let trio = Trio::start().await;
    let client = admin(trio.server(1));
    acknowledged(trio.server(1), "kept").await;
    let backup = client.request(Method::GET, "/dhow/v1/backup", "*/*", None).await.unwrap();
    assert!(backup.status.is_success());
    let ca = trio.server(0).ca_pem().to_owned();
    trio.stop().await;
    let dir = tempfile::tempdir().unwrap();
    dhow_store::restore(&backup.body[..], &dir.path().join("store"), 1).unwrap();
    let restored = Server::start(config(dir.path(), "r1", anywhere())).await.unwrap();
    assert_eq!(restored.ca_pem(), ca, "nodes and kubeconfigs go on trusting it");
    let client = admin(&restored);
    client.get(&format!("{CONFIG_MAPS}/kept")).await.unwrap();
    let list = client.get("/dhow/v1/members").await.unwrap();
    assert_eq!((list["members"].as_array().unwrap().len(), &list["members"][0]["name"]), (1, &json!("r1")), "{list}");
    // Names of members that were are free, their numbers are not.
    let more = tempfile::tempdir().unwrap();
    let joined = join(&restored, more.path(), "m2", false).await.unwrap();
    let list = client.get("/dhow/v1/members").await.unwrap();
    assert!(list["members"][1]["id"].as_u64().unwrap() > 3, "{list}");
    joined.stop().await;
    restored.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn images_come_back_with_a_backup_unless_they_were_left_out() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(&dir.path().join("first")).await;
    let client = admin(&server);
    let digest = push(&client, "team/hello", "1.0", b"\0asm one").await;
    let images = client.get("/dhow/v1/images").await.unwrap();
    assert_eq!(images, json!({"images": [{"name": "team/hello", "tag": "1.0", "digest": digest, "bytes": 10}]}));
    for (query, restored_images, missing, status) in
        [("", 1, vec![], 200), ("?images=false", 0, vec!["team/hello:1.0".to_owned()], 404)]
    {
        let path = format!("/dhow/v1/backup{query}");
        let backup = client.request(Method::GET, &path, "*/*", None).await.unwrap().body;
        let (file, data) = (dir.path().join("backup"), dir.path().join(format!("data{status}")));
        // One whose state is cut is refused, and nothing is left of it. A later cut is named.
        for end in [3, 15, backup.len() / 2, backup.len() - 1] {
            std::fs::write(&file, &backup[..end]).unwrap();
            let restored = dhow_server::restore(&file, &data, None);
            if restored_images > 0 && end == backup.len() - 1 {
                assert!(restored.unwrap().damage[0].contains("it is truncated"));
                std::fs::remove_dir_all(&data).unwrap();
            } else {
                assert!(restored.is_err() && !data.exists(), "cut at {end}");
            }
        }
        std::fs::write(&file, &backup).unwrap();
        let restored = dhow_server::restore(&file, &data, None).unwrap();
        assert_eq!((restored.images, restored.missing_images), (restored_images, missing));
        let second = start(&data).await;
        let path = "/v2/team/hello/manifests/1.0";
        let manifest = admin(&second).request(Method::GET, path, "*/*", None).await.unwrap();
        assert_eq!(manifest.status, status);
        second.stop().await;
    }
    server.stop().await;
}
